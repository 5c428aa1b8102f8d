//! Sends the demo's requests. Like a real provider, it sends a request again if the server is too busy to answer it.

use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use indicatif::ProgressBar;
use sekali_http::client::Transport;
use sekali_model::clock::Clock;

use super::patience::Patience;
use super::requests::{DemoRequest, DemoSigner, DemoTraffic, RequestKind};
use crate::traffic::{SendReply, SendTarget, progress, send_one};

const CONNECTIONS: usize = 8;
const RETRY_AFTER: Duration = Duration::from_secs(1);

struct DemoProvider {
    target: SendTarget,
    transport: Transport,
    signer: DemoSigner,
    /// Counts the answered requests.
    progress: ProgressBar,
}

/// Sends all requests to the server at `url`. Returns the kind of each request with its final answer.
pub(super) async fn send(
    url: &str,
    traffic: &DemoTraffic,
) -> anyhow::Result<Vec<(RequestKind, SendReply)>> {
    let target = SendTarget::parse(url)?;
    let provider = DemoProvider {
        transport: target.transport(),
        target,
        signer: DemoSigner::new()?,
        progress: progress(Some(traffic.requests().count())),
    };

    let mut answers = Vec::new();
    for requests in [&traffic.first, &traffic.later] {
        let mut sending = stream::iter(requests)
            .map(|request| provider.deliver(request))
            .buffer_unordered(CONNECTIONS);
        while let Some(answer) = sending.try_next().await? {
            answers.push(answer);
        }
    }
    provider.progress.finish_and_clear();
    Ok(answers)
}

impl DemoProvider {
    async fn deliver(&self, request: &DemoRequest) -> anyhow::Result<(RequestKind, SendReply)> {
        let mut patience = Patience::new(self.progress.position(), Instant::now());
        loop {
            let signed = self.signer.sign(request, Clock::System.now_ms())?;
            let reply = send_one(&self.transport, &self.target, &signed).await;
            if reply.status.is_some_and(|status| status < 500) {
                self.progress.inc(1);
                return Ok((request.kind, reply));
            }

            patience
                .check(self.progress.position(), Instant::now())
                .with_context(|| format!("the server accepts no requests: {}", reply.outcome))?;
            tokio::time::sleep(RETRY_AFTER).await;
        }
    }
}
