//! `sekali events replay --wait`: shows progress on standard error, then the outcome on standard
//! output.

use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use sekali_db::Store;
use sekali_engine::store::{BulkOutcome, NotedAction, OutcomeCounter};
use sekali_model::reason::ReplayStatus;
use sekali_model::text::counted;
use sekali_status::reports::replays::ShowReplay;
use sekali_terminal::exit_code::{DONE, FAILED};
use sekali_terminal::output;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long to wait without progress before printing a note.
/// Without a terminal, also the time between progress lines.
const PATIENCE: Duration = Duration::from_secs(10);

pub(super) async fn for_replay(store: &Store, id: &str) -> anyhow::Result<u8> {
    let mut progress = WaitProgress::new();
    let mut counter = OutcomeCounter::default();
    loop {
        let replay = store.read(ShowReplay::new(id)).await?;
        let (status, total) = (replay.status, replay.total);
        let outcome = counter.of_replay(store, &replay).await?;

        match status {
            ReplayStatus::Cancelled => {
                progress.finish(&outcome);
                anyhow::bail!("the replay {id} was cancelled");
            }
            ReplayStatus::Done if outcome.pending == 0 => return Ok(progress.finish(&outcome)),
            ReplayStatus::Paused => progress.explain(&format!(
                "the replay is paused; waiting for `sekali replays resume {id}`"
            )),
            ReplayStatus::Running | ReplayStatus::Done => {
                progress.show(&format!("{}: {outcome}", counted(total, "event")));
            }
        }

        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn for_event(store: &Store, id: &str, action: NotedAction) -> anyhow::Result<u8> {
    let mut progress = WaitProgress::new();
    let mut counter = OutcomeCounter::default();
    loop {
        let outcome = counter.of_action(store, &action).await?;
        if outcome.pending == 0 {
            return Ok(progress.finish(&outcome));
        }
        progress.show(&format!("waiting for {id}"));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

struct WaitProgress {
    spinner: ProgressBar,

    /// When the progress last changed, or the lack of progress was last explained.
    moved_at: Instant,
    logged_at: Instant,
    /// The last explanation of the current standstill.
    explanation: String,
}

impl WaitProgress {
    fn new() -> Self {
        Self {
            spinner: ProgressBar::new_spinner(),
            moved_at: Instant::now(),
            logged_at: Instant::now(),
            explanation: String::new(),
        }
    }

    fn show(&mut self, text: &str) {
        self.spinner.tick();
        if self.spinner.message() != text {
            self.spinner.set_message(text.to_owned());
            self.moved_at = Instant::now();
            self.explanation.clear();
            if self.spinner.is_hidden() && self.logged_at.elapsed() >= PATIENCE {
                self.logged_at = Instant::now();
                output::note(text);
            }
        } else if self.moved_at.elapsed() >= PATIENCE {
            self.explain(
                "the replay makes no progress: no server may be running, or events and their \
                 messages are waiting; see `sekali status`. Still waiting",
            );
        }
    }

    /// Prints why there is no progress, unless that explanation has just been printed.
    fn explain(&mut self, text: &str) {
        self.moved_at = Instant::now();
        if self.explanation != text {
            text.clone_into(&mut self.explanation);
            self.spinner.suspend(|| output::note(text));
        }
    }

    /// Prints the outcome, and returns the exit code.
    /// It does not wait for retries, which may take days.
    fn finish(&self, outcome: &BulkOutcome) -> u8 {
        self.spinner.finish_and_clear();
        output::line(&outcome.to_string());
        if let Some(first) = outcome.failed_events.first() {
            output::note(&format!(
                "`sekali events show '#{first}'` prints the first error"
            ));
        }

        if outcome.failed + outcome.retrying == 0 {
            DONE
        } else {
            FAILED
        }
    }
}
