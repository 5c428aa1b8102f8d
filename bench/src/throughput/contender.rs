//! One interface for measuring Sekali or a peer: start it, send load, and count its rows.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::error::Result;
use crate::event::{Ids, Shape};
use crate::latencies::Latencies;
use crate::load::{Load, LoadResult};
use crate::peer::{Kind, Peer};
use crate::processes::Processes;
use crate::product::{Mode, Product};
use crate::quiet::{Usage, UsageDelta};
use crate::servers::{BenchDatabase, Servers};
use crate::session::Session;

/// The longest stretch of sending without a pause.
const BURST: Duration = Duration::from_secs(10);

/// Node.js needs this long under load to compile its code. Until then it is a third slower.
const COMPILE_TIME: Duration = Duration::from_secs(8);

/// The receiver to measure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ContenderKind {
    Product(Mode),
    Peer(Kind),
    /// Sekali, with handlers in Express behind it.
    Handlers,
    /// The same, but the sender waits for the handlers.
    Forward,
}

impl ContenderKind {
    /// Returns the shape of its usual events.
    pub(crate) fn shape(self) -> Shape {
        match self {
            Self::Product(Mode::Orders) | Self::Peer(Kind::ExpressOrders) => Shape::Order,
            _ => Shape::Document,
        }
    }
}

/// A running receiver.
pub(crate) enum Contender {
    Product(Product),
    Peer(Peer),
    Handlers(Product, Peer),
}

/// The load of one measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Traffic {
    pub(crate) ids: Ids,
    pub(crate) shape: Shape,
    /// The percentage of deliveries that repeat an earlier event.
    pub(crate) duplicates: usize,
    /// How long to send.
    pub(crate) within: Duration,
    /// The number of the first event.
    pub(crate) first: usize,
}

/// The results of one measurement.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Figures {
    /// Deliveries per second. The time includes applying, if the contender applies events.
    pub(crate) rate: f64,
    /// Whether answers were timed. A case that only sends messages has no answers.
    pub(crate) has_latencies: bool,
    pub(crate) p50: f64,
    pub(crate) p99: f64,
    /// Processor microseconds per delivery, for the receiver and for its database servers.
    pub(crate) receiver: f64,
    pub(crate) servers: f64,
    /// The receiver's resident megabytes at the end.
    pub(crate) memory: f64,
    /// Whether other processes disturbed the measurement.
    pub(crate) is_disturbed: bool,
    /// The share of processor time that the hypervisor stole.
    pub(crate) stolen: f64,
}

impl Figures {
    pub(crate) fn new(used: &UsageDelta, deliveries: usize, latencies: &Latencies) -> Self {
        let cost = |seconds: f64| seconds * 1e6 / deliveries as f64;
        let within = |share: f64| latencies.quantile(share).as_secs_f64() * 1e3;
        Self {
            rate: deliveries as f64 / used.took,
            has_latencies: latencies.len() > 0,
            p50: within(0.5),
            p99: within(0.99),
            receiver: cost(used.receiver),
            servers: cost(used.servers),
            memory: used.resident_bytes as f64 / 1e6,
            is_disturbed: used.is_disturbed,
            stolen: used.stolen,
        }
    }

    /// Returns the total processor time per delivery.
    pub(crate) fn cost(&self) -> f64 {
        self.receiver + self.servers
    }
}

impl Contender {
    pub(crate) async fn start(
        who: ContenderKind,
        db: &BenchDatabase,
        servers: &mut Servers,
    ) -> Result<Self> {
        Ok(match who {
            ContenderKind::Product(mode) => Self::Product(Product::start(mode, db.clone(), 0)?),
            ContenderKind::Peer(kind) => Self::Peer(Peer::start(kind, db.clone(), servers).await?),
            ContenderKind::Handlers | ContenderKind::Forward => {
                let application = Peer::start(Kind::ExpressHandlers, db.clone(), servers).await?;
                let port = application.address.port();
                let mode = match who {
                    ContenderKind::Forward => Mode::Forward(port),
                    _ => Mode::Handlers(port),
                };
                Self::Handlers(Product::start(mode, db.clone(), 0)?, application)
            }
        })
    }

    pub(crate) fn address(&self) -> SocketAddr {
        match self {
            Self::Product(product) | Self::Handlers(product, _) => product.address,
            Self::Peer(peer) => peer.address,
        }
    }

    /// Opens a session with its database.
    pub(crate) fn session(&self) -> Result<Session> {
        match self {
            Self::Product(product) | Self::Handlers(product, _) => product.session(),
            Self::Peer(peer) => peer.db.session(),
        }
    }

    /// Checks the number of stored events, and of deliveries if given.
    pub(crate) async fn count(&self, events: usize, deliveries: Option<usize>) -> Result<()> {
        self.wait_until_done().await?;
        match self {
            Self::Product(product) => product.count(events, deliveries),
            Self::Peer(peer) => peer.count(events),
            Self::Handlers(product, application) => product
                .count(events, deliveries)
                .and(application.count(events)),
        }
    }

    pub(crate) async fn wait_until_done(&self) -> Result<()> {
        match self {
            Self::Product(product) | Self::Handlers(product, _) => product.wait_until_done().await,
            Self::Peer(peer) => peer.wait_until_done().await,
        }
    }

    pub(crate) fn usage(&self) -> Usage {
        match self {
            Self::Product(product) => product.usage(),
            Self::Peer(peer) => peer.usage(),
            Self::Handlers(product, application) => product.usage_with(application.pid()),
        }
    }

    /// Returns the most memory that the receiver has had.
    pub(crate) fn peak_bytes(&self) -> u64 {
        Processes::now().peak_bytes(match self {
            Self::Product(product) | Self::Handlers(product, _) => product.pid(),
            Self::Peer(peer) => peer.pid(),
        })
    }

    fn sources(&self) -> usize {
        match self {
            Self::Product(product) | Self::Handlers(product, _) => product.mode.sources(),
            Self::Peer(_) => 1,
        }
    }

    /// Warms up, measures, and counts the rows. Also returns the next event number.
    pub(crate) async fn measure(&self, traffic: Traffic) -> Result<(Figures, usize)> {
        let within = match self {
            Self::Product(_)
            | Self::Peer(Peer {
                kind: Kind::Limit, ..
            }) => traffic.within / 10,
            Self::Peer(_) | Self::Handlers(..) => COMPILE_TIME,
        };
        let warm = Traffic { within, ..traffic };
        let (_, mut done) = self.run(warm).await?;
        let first = traffic.first + done.deliveries();
        let (figures, measured) = self.run(Traffic { first, ..traffic }).await?;
        done.join(&measured);
        self.count(done.events, Some(done.deliveries())).await?;
        Ok((figures, traffic.first + done.deliveries()))
    }

    /// Sends in bursts and waits after each until everything is applied, which bounds the backlog.
    pub(crate) async fn run(&self, traffic: Traffic) -> Result<(Figures, LoadResult)> {
        let (started, before) = (Instant::now(), self.usage());
        let mut done = LoadResult::default();
        while let Some(rest) = traffic.within.checked_sub(started.elapsed()) {
            let load = Load {
                within: Some(rest.min(BURST)),
                ids: traffic.ids,
                sources: 0..self.sources(),
                duplicates: traffic.duplicates,
                shape: traffic.shape,
                first: traffic.first + done.deliveries(),
                ..Load::new(self.address(), usize::MAX)
            };
            done.join(&load.run().await?);
            self.wait_until_done().await?;
        }
        let used = before.until(&self.usage());
        let figures = Figures::new(&used, done.deliveries(), &done.latencies);
        Ok((figures, done))
    }
}
