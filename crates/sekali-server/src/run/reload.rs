//! Reloads the configuration on SIGHUP.
//!
//! If the new file is invalid, the error is logged and the old configuration stays. No request is lost: connections
//! stay open, and each request uses the configuration that is active when it arrives.

use std::sync::Arc;

use anyhow::Context as _;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use super::serving::{ProcessState, Serving};
use crate::config::Config;

/// The SIGHUP handler, and the function that reads the configuration.
pub(crate) struct Reload {
    hangup: Signal,
    read: Arc<dyn Fn() -> anyhow::Result<Config> + Send + Sync>,
    /// The read in progress. It has its own thread, because reading a pipe can block and must not delay a shutdown.
    reading: Option<oneshot::Receiver<anyhow::Result<Config>>>,
}

impl Reload {
    /// Starts listening for SIGHUP.
    pub(crate) fn new(
        read: impl Fn() -> anyhow::Result<Config> + Send + Sync + 'static,
    ) -> anyhow::Result<Self> {
        let hangup = signal(SignalKind::hangup()).context("could not listen for signals")?;
        Ok(Self {
            hangup,
            read: Arc::new(read),
            reading: None,
        })
    }
}

/// Waits for SIGHUP, and reads the configuration.
pub(super) async fn next(reload: &mut Option<Reload>) -> anyhow::Result<Config> {
    let Some(reload) = reload else {
        return std::future::pending().await;
    };
    let reading = if let Some(reading) = &mut reload.reading {
        reading
    } else {
        reload.hangup.recv().await;
        let (done, reading) = oneshot::channel();
        let read = reload.read.clone();
        std::thread::Builder::new().spawn(move || drop(done.send(read())))?;
        reload.reading.insert(reading)
    };
    let config = reading.await;
    reload.reading = None;
    config.context("reading the configuration panicked")?
}

impl Serving {
    /// Switches to a new configuration. Returns a future that shuts down the old engine, or `None` if the reload
    /// failed.
    pub(super) async fn change(
        &mut self,
        process: &ProcessState,
        config: &mut Config,
        read: anyhow::Result<Config>,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let started = async {
            let (next, needs_restart) = read?.replacing(config);
            process.role.check(&next)?;
            anyhow::Ok((Self::start(process, &next).await?, next, needs_restart))
        };
        match started.await {
            Ok((serving, next, needs_restart)) => {
                if !needs_restart.is_empty() {
                    let settings = needs_restart.join(" ");
                    tracing::warn!(
                        event = "config.restart_required",
                        settings,
                        "these settings need a restart to take effect"
                    );
                }
                *config = next;
                tracing::info!(event = "config.reloaded", "configuration reloaded");
                let ended = std::mem::replace(self, serving).end();
                let orphans = self.report_orphaned_work(process, config);
                Some(async move {
                    ended.await;
                    orphans.await;
                })
            }
            Err(error) => {
                let error = format!("{error:#}");
                tracing::error!(
                    event = "config.reload_failed",
                    error,
                    "reload failed; keeping the previous configuration"
                );
                None
            }
        }
    }
}
