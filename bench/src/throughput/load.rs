//! The load generator. It sends signed events over keep-alive connections, at full speed or at a
//! fixed rate.

use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use sekali_model::clock::Clock;

use crate::error::Result;
use crate::event::{Event, Ids, Shape, source};
use crate::latencies::Latencies;
use crate::request::{Connection, Signer};

const CONNECTIONS: usize = 64;
/// The requests between an event and its duplicate, so that the original has been answered by then.
const REPEAT_AFTER: usize = 512;

/// One run of requests.
#[derive(Clone, Debug)]
pub(crate) struct Load {
    pub(crate) address: SocketAddr,
    pub(crate) connections: usize,
    /// The maximum number of requests.
    pub(crate) requests: usize,
    /// Stops sending after this time.
    pub(crate) within: Option<Duration>,
    /// Stops sending once set.
    pub(crate) stop: Arc<AtomicBool>,
    pub(crate) ids: Ids,
    /// The sources to send to, round-robin.
    pub(crate) sources: Range<usize>,
    /// The percentage of requests that repeat an earlier event.
    pub(crate) duplicates: usize,
    pub(crate) shape: Shape,
    /// `None` sends as fast as possible.
    pub(crate) per_second: Option<f64>,
    /// The number of the first event.
    pub(crate) first: usize,
}

/// The result of a load run.
#[derive(Clone, Debug, Default)]
pub(crate) struct LoadResult {
    /// Requests that were not duplicates.
    pub(crate) events: usize,
    pub(crate) latencies: Latencies,
}

impl LoadResult {
    pub(crate) fn deliveries(&self) -> usize {
        self.latencies.len()
    }

    /// Adds the result of a later run.
    pub(crate) fn join(&mut self, later: &Self) {
        self.events += later.events;
        self.latencies.join(&later.latencies);
    }
}

impl Load {
    /// Creates a load of new events with rising ids, sent as fast as possible.
    pub(crate) fn new(address: SocketAddr, requests: usize) -> Self {
        Self {
            address,
            connections: CONNECTIONS,
            requests,
            within: None,
            stop: Arc::default(),
            ids: Ids::Rising,
            sources: 0..1,
            duplicates: 0,
            shape: Shape::Document,
            per_second: None,
            first: 0,
        }
    }

    /// Sends all requests; any answer but 2xx is an error.
    pub(crate) async fn run(self) -> Result<LoadResult> {
        let (next, started) = (Arc::new(AtomicUsize::new(0)), Instant::now());
        let mut senders = tokio::task::JoinSet::new();
        for _ in 0..self.connections {
            let (load, next) = (self.clone(), next.clone());
            senders.spawn(async move {
                load.sender(&next, started)
                    .await
                    .map_err(|error| error.to_string())
            });
        }
        let mut latencies = Latencies::default();
        while let Some(sender) = senders.join_next().await {
            latencies.join(&sender??);
        }
        Ok(LoadResult {
            events: (0..latencies.len()).filter(|at| !self.repeats(*at)).count(),
            latencies,
        })
    }

    async fn sender(self, next: &AtomicUsize, started: Instant) -> Result<Latencies> {
        let mut connection = Connection::open(self.address).await?;
        let signer = Signer::new(self.shape)?;
        let (mut latencies, mut request) = (Latencies::default(), Vec::with_capacity(2048));
        loop {
            let is_late = self
                .within
                .is_some_and(|within| started.elapsed() >= within);
            // Every index that is taken must be sent, so that the sent ones have no gaps.
            let index = if is_late || self.stop.load(Ordering::Relaxed) {
                self.requests
            } else {
                next.fetch_add(1, Ordering::Relaxed)
            };
            if index >= self.requests {
                return Ok(latencies);
            }
            let mut from = Instant::now();
            if let Some(per_second) = self.per_second {
                from = started + Duration::from_secs_f64(index as f64 / per_second);
                tokio::time::sleep_until(from.into()).await;
            }
            let number = self.number(index);
            let mut event = Event::new(number, self.ids, self.shape);
            if self.shape.preset().is_none() {
                event.source = source(self.sources.start + number % self.sources.len());
            }
            signer.write(&mut request, &event, Clock::System.now_ms());
            let status = connection.exchange(&request).await?;
            if status / 100 != 2 {
                return Err(format!("answered {status}").into());
            }
            latencies.add(from.elapsed());
        }
    }

    /// Returns whether a request repeats an earlier event.
    fn repeats(&self, index: usize) -> bool {
        index >= REPEAT_AFTER && (index * self.duplicates) % 100 < self.duplicates
    }

    /// Returns the number of the event that a request carries.
    fn number(&self, index: usize) -> usize {
        let mut event = index;
        if self.repeats(index) {
            event -= REPEAT_AFTER;
            while self.repeats(event) {
                event -= 1;
            }
        }
        self.first + event
    }
}
