//! Reloads the configuration on SIGHUP or `sekali reload`.
//!
//! `sekali reload` reaches a node through its row in `webhook_nodes`, so it needs no process id and
//! works across machines. The command writes a request number, which the node reads with its next
//! heartbeat. The node then answers in its report: `answered` is the number of the request, and
//! `lag` says why the file is not in effect, if it is not.
//!
//! If the new file is invalid, the old configuration stays. If the file is valid but its effects do
//! not match their tables yet, it waits, and is loaded as soon as they do. No request is lost:
//! connections stay open, and each request uses the configuration that is active when it arrives.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use futures_util::FutureExt as _;
use sekali_db::error::Error;
use sekali_model::clock::Clock;
use sekali_model::error::storable;
use sekali_sources::Sources;
use sekali_status::nodes::{ConfigLag, NodeConfig};
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinSet;

use super::config_file::ConfigFile;
use super::serving::{ProcessState, RunningServices};
use crate::config::Config;

/// How often the file is compared with the running configuration, and a waiting configuration is
/// checked against the database.
const TICK: Duration = Duration::from_secs(1);

/// The SIGHUP handler, and the function that reads the configuration.
pub struct Reload {
    hangup: Signal,
    read: Arc<dyn Fn() -> anyhow::Result<Config> + Send + Sync>,
    /// The read in progress. It has its own thread, because reading a pipe can block and must not
    /// delay a shutdown.
    reading: Option<oneshot::Receiver<anyhow::Result<Config>>>,
}

impl Reload {
    /// Starts listening for SIGHUP.
    pub fn new(
        read: impl Fn() -> anyhow::Result<Config> + Send + Sync + 'static,
    ) -> anyhow::Result<Self> {
        let hangup = signal(SignalKind::hangup()).context("could not listen for signals")?;
        Ok(Self {
            hangup,
            read: Arc::new(read),
            reading: None,
        })
    }

    /// Waits for SIGHUP or a request, and reads the configuration.
    /// Sets `request_number` to the last request that this read answers.
    ///
    /// The caller cancels this at every tick. The next call then goes on waiting for the same read.
    async fn next(
        &mut self,
        requests: &mut watch::Receiver<i64>,
        request_number: &mut i64,
    ) -> anyhow::Result<Config> {
        let reading = if let Some(reading) = &mut self.reading {
            reading
        } else {
            tokio::select! {
                _ = self.hangup.recv() => {}
                Ok(()) = requests.changed() => {}
            }
            *request_number = *requests.borrow_and_update();
            let (done, reading) = oneshot::channel();
            let read = self.read.clone();
            std::thread::Builder::new().spawn(move || drop(done.send(read())))?;
            self.reading.insert(reading)
        };

        let config = reading.await;
        self.reading = None;
        config.context("reading the configuration panicked")?
    }
}

/// A valid configuration that has not replaced the running one yet.
struct CandidateConfig {
    config: Config,
    sources: Sources,
    needs_restart: Vec<&'static str>,
}

/// The running configuration, and how it relates to the file.
pub(super) struct Reloader {
    reload: Option<Reload>,
    config: Config,
    file: ConfigFile,
    requests: watch::Receiver<i64>,
    /// The number of the request that is being answered.
    request_number: i64,
    report: NodeConfig,
    needs_restart: Vec<&'static str>,
    /// Why the last reload did not succeed, and the digest that the file had then.
    refused: Option<(ConfigLag, Option<String>)>,
    /// A valid configuration whose effects have not passed the schema check yet.
    waiting: Option<CandidateConfig>,
}

impl Reloader {
    /// Creates the reloader for the configuration that the process has started with.
    pub(super) async fn new(
        reload: Option<Reload>,
        config: Config,
        process: &ProcessState,
    ) -> Self {
        let mut reloader = Self {
            reload,
            file: ConfigFile::new(config.path()),
            requests: process.node.reload_requests(),
            request_number: 0,
            report: NodeConfig {
                path: config.path().display().to_string(),
                digest: config.shared_digest(),
                ..NodeConfig::default()
            },
            needs_restart: Vec::new(),
            refused: None,
            waiting: None,
            config,
        };
        reloader.report(process).await;
        reloader
    }

    /// Replaces `serving` at each reload, and adds the old engine's shutdown to `stopping`.
    /// This never returns: the caller drops it when the process stops.
    ///
    /// So at every `await`, each engine has to be in `serving` or in `stopping`. The process would
    /// not wait for any other, whose events would then stay leased and lose an attempt.
    pub(super) async fn run(
        &mut self,
        process: &ProcessState,
        serving: &mut RunningServices,
        stopping: &mut JoinSet<()>,
    ) {
        loop {
            let Some(reload) = &mut self.reload else {
                return std::future::pending().await;
            };
            let read = tokio::time::timeout(
                TICK,
                reload.next(&mut self.requests, &mut self.request_number),
            )
            .await;
            if let Ok(read) = read {
                self.take(process, read).await;
            }

            self.try_waiting(process, serving, stopping).await;
            self.report(process).await;
        }
    }

    /// Validates a configuration that was just read.
    /// If it is valid, it becomes the waiting configuration.
    async fn take(&mut self, process: &ProcessState, read: anyhow::Result<Config>) {
        self.file.look().await;
        self.report.answered = self.request_number;
        self.refused = None;
        self.waiting = None;

        let candidate = read.and_then(|read| {
            let (config, needs_restart) = read.replacing(&self.config);
            process.role.check(&config)?;
            let sources = config.sources()?;
            config.enforce(&sources)?;
            Ok(CandidateConfig {
                sources,
                config,
                needs_restart,
            })
        });
        match candidate {
            Ok(candidate) => self.waiting = Some(candidate),
            Err(error) => self.fail(&error),
        }
    }

    /// Switches to the waiting configuration if its effects match their tables.
    async fn try_waiting(
        &mut self,
        process: &ProcessState,
        serving: &mut RunningServices,
        stopping: &mut JoinSet<()>,
    ) {
        let Some(candidate) = self.waiting.take() else {
            return;
        };
        let checked = serving.check_successor(process, &candidate.config, &candidate.sources);
        if let Err(error) = checked.await {
            self.wait(candidate.config.placed(error));
            self.waiting = Some(candidate);
            return;
        }

        let CandidateConfig {
            config,
            sources,
            needs_restart,
        } = candidate;
        let next = match RunningServices::start(process, &config, sources).await {
            Ok(next) => next,
            Err(error) => return self.fail(&error),
        };

        // The check for orphaned work runs after the old engine has ended, because that engine may
        // add work until then.
        let ended = std::mem::replace(serving, next).end();
        let orphans = serving.report_orphaned_work(process, &config);
        stopping.spawn(ended.then(|()| orphans));
        serving.record_names(process).await;

        if !needs_restart.is_empty() {
            let settings = needs_restart.join(" ");
            tracing::warn!(
                target: "sekali::run::reload",
                event = "config.restart_required",
                settings,
                "these settings need a restart to take effect"
            );
        }
        tracing::info!(target: "sekali::run::reload", event = "config.reloaded", "configuration reloaded");

        self.report.digest = config.shared_digest();
        self.report.reloaded_at = Some(Clock::System.now_ms());
        self.config = config;
        self.needs_restart = needs_restart;
        self.refused = None;
    }

    /// Logs and records that a reload has failed.
    fn fail(&mut self, error: &anyhow::Error) {
        let error = storable(&format!("{error:#}"));
        tracing::error!(
            target: "sekali::run::reload",
            event = "config.reload_failed",
            error,
            "reload failed; keeping the previous configuration"
        );
        self.refused = Some((
            ConfigLag::Failed { error },
            self.file.digest().map(str::to_owned),
        ));
    }

    /// Records why the waiting configuration cannot be loaded yet.
    /// This runs at every tick, but logs only the first time.
    fn wait(&mut self, error: Error) {
        let error = storable(&format!("{:#}", anyhow::Error::new(error)));
        if self.refused.is_none() {
            tracing::error!(
                target: "sekali::run::reload",
                event = "config.reload_failed",
                error,
                "reload failed; keeping the previous configuration until the new one fits the database"
            );
        }
        let digest = self.refused.take().map_or_else(
            || self.file.digest().map(str::to_owned),
            |(_, digest)| digest,
        );
        self.refused = Some((ConfigLag::Waiting { error }, digest));
    }

    /// Compares the file with the running configuration, and updates the node's report.
    async fn report(&mut self, process: &ProcessState) {
        self.file.look().await;
        let on_disk = self.file.digest();
        // If the file has changed since it was refused, as after a rollback, forget the failure and
        // the waiting configuration.
        if on_disk.is_some()
            && self
                .refused
                .take_if(|(_, digest)| digest.as_deref() != on_disk)
                .is_some()
        {
            self.waiting = None;
        }

        let has_changed = on_disk.is_some_and(|digest| digest != self.config.digest());
        let is_overdue = has_changed && self.file.is_reload_overdue();
        // A file that has just changed is probably about to be reloaded.
        if has_changed && !is_overdue {
            process.node.expect_reload_request();
        }

        let settings = Vec::from_iter(self.needs_restart.iter().map(ToString::to_string));
        self.report.is_comparable = on_disk.is_some();
        self.report.lag = match &self.refused {
            Some((lag, _)) => Some(lag.clone()),
            None if is_overdue => Some(ConfigLag::Changed),
            None => (!settings.is_empty()).then_some(ConfigLag::NeedsRestart { settings }),
        };
        process.node.set_config(self.report.clone());
    }
}
