//! Changing the configuration of a process that serves.
//!
//! The file is read anew where the process is asked for it (SIGHUP). What is wrong with it is told, and everything goes on
//! as before. No request is lost on the way: connections stay open, and each request is answered by whatever counts when it
//! arrives.

use std::sync::Arc;

use anyhow::Context as _;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::oneshot;

use super::serving::{Base, Serving};
use crate::config::Config;

/// How a process changes its configuration.
pub(crate) struct Reload {
    asked: Signal,
    read: Arc<dyn Fn() -> anyhow::Result<Config> + Send + Sync>,
    /// The result of a read that has begun. A pipe may take long, and must not delay a shutdown.
    reading: Option<oneshot::Receiver<anyhow::Result<Config>>>,
}

impl Reload {
    /// Listens from now on for the signal that asks for it.
    pub(crate) fn new(
        read: impl Fn() -> anyhow::Result<Config> + Send + Sync + 'static,
    ) -> anyhow::Result<Self> {
        let asked = signal(SignalKind::hangup()).context("could not listen for signals")?;
        Ok(Self {
            asked,
            read: Arc::new(read),
            reading: None,
        })
    }
}

/// Waits until the configuration is to be changed, and reads it.
pub(super) async fn next(reload: &mut Option<Reload>) -> anyhow::Result<Config> {
    let Some(reload) = reload else {
        return std::future::pending().await;
    };
    let reading = if let Some(reading) = &mut reload.reading {
        reading
    } else {
        reload.asked.recv().await;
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
    /// Goes on by what was read; returns the end of what served until now, unless that goes on.
    pub(super) async fn change(
        &mut self,
        base: &Base,
        config: &mut Config,
        read: anyhow::Result<Config>,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let started = async {
            let (next, left) = read?.after(config);
            base.role.check(&next)?;
            anyhow::Ok((Self::start(base, &next).await?, next, left))
        };
        match started.await {
            Ok((serving, next, left)) => {
                if !left.is_empty() {
                    let settings = left.join(" ");
                    tracing::warn!(settings, "these settings change with the next start");
                }
                *config = next;
                tracing::info!("the configuration was read anew, and counts from now on");
                let ended = std::mem::replace(self, serving).end();
                let left = self.left_over(base, config);
                Some(async move {
                    ended.await;
                    left.await;
                })
            }
            Err(error) => {
                let error = format!("{error:#}");
                tracing::error!(
                    error,
                    "the configuration stays as it was: the new one cannot be used"
                );
                None
            }
        }
    }
}
