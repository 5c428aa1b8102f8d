//! Sends the demo's requests. Like a real provider, it sends a request again if the server is too
//! busy to answer it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use indicatif::ProgressBar;
use sekali_http::client::Transport;
use sekali_model::clock::Clock;

use super::patience::Patience;
use super::requests::{DemoRequest, DemoSigner, RequestKind};
use sekali_try::traffic::{SendReply, SendTarget, progress, send_one};

/// How many customers or documents get their requests at the same time.
const PARALLEL_SUBJECTS: usize = 8;
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The kind of a request, with its final answer.
pub(super) type DemoAnswer = (RequestKind, SendReply);

pub(super) struct DemoSender {
    target: SendTarget,
    transport: Transport,
    signer: DemoSigner,
}

impl DemoSender {
    /// Creates a sender to the server at `url`.
    pub(super) fn new(url: &str) -> anyhow::Result<Self> {
        let target = SendTarget::parse(url)?;
        Ok(Self {
            transport: target.transport(),
            target,
            signer: DemoSigner::new()?,
        })
    }

    /// Sends requests, with a progress bar.
    ///
    /// The requests about one subject keep their order, so only the planned ones are late.
    pub(super) async fn send(&self, requests: &[DemoRequest]) -> anyhow::Result<Vec<DemoAnswer>> {
        let mut by_subject = BTreeMap::<&str, Vec<&DemoRequest>>::new();
        for request in requests {
            let subject = &request.event.subject;
            by_subject.entry(subject).or_default().push(request);
        }

        let progress = progress(Some(requests.len()));
        let answers = stream::iter(by_subject.values())
            .map(|requests| self.deliver_in_order(requests, &progress))
            .buffer_unordered(PARALLEL_SUBJECTS)
            .try_concat()
            .await;
        progress.finish_and_clear();
        answers
    }

    /// Sends one request after another. Neighbours with the same event go at the same time.
    async fn deliver_in_order(
        &self,
        requests: &[&DemoRequest],
        progress: &ProgressBar,
    ) -> anyhow::Result<Vec<DemoAnswer>> {
        let mut answers = Vec::new();
        for twins in requests.chunk_by(|one, next| one.event.id == next.event.id) {
            let deliveries = twins.iter().map(|request| self.deliver(request, progress));
            answers.extend(try_join_all(deliveries).await?);
        }
        Ok(answers)
    }

    /// Sends one request until it is answered, and counts it in `progress`.
    pub(super) async fn deliver(
        &self,
        request: &DemoRequest,
        progress: &ProgressBar,
    ) -> anyhow::Result<DemoAnswer> {
        let mut patience = Patience::new(progress.position(), Instant::now());
        loop {
            let signed = self.signer.sign(request, Clock::System.now_ms())?;
            let reply = send_one(&self.transport, &self.target, &signed).await;
            if reply.status.is_some_and(|status| status < 500) {
                progress.inc(1);
                return Ok((request.kind, reply));
            }

            patience
                .check(progress.position(), Instant::now())
                .with_context(|| format!("the server accepts no requests: {}", reply.outcome))?;
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}
