//! Notes the customers that have to be read after a claim's events, for `fetch_customers`.
//!
//! The note is committed before the events run, and whatever becomes of them. So a crash cannot
//! lose it, and an effect that fails does not keep a payment from the handlers.

use sekali_db::error::Result;
use sekali_model::facts::AllowedEffects;
use sekali_model::reason::Reason;
use tokio::sync::watch;

use crate::apply::prepare::MatchedEvent;
use crate::apply::worker::Worker;
use crate::queue::wake::WakeSignal;
use crate::store::customer_reads::{AskForReads, NewRead};

/// Connects the reader of a source's customers, or of its mirror, with the workers of its process.
#[derive(Clone)]
pub struct ReaderSignals {
    pub(crate) reads_due: watch::Sender<()>,
    pub(crate) workers: WakeSignal,
}

impl ReaderSignals {
    /// Returns a receiver that changes whenever this process has asked for a read.
    pub fn asked(&self) -> watch::Receiver<()> {
        self.reads_due.subscribe()
    }

    /// Announces that a read was asked for.
    pub fn announce_read(&self) {
        self.reads_due.send_replace(());
    }

    /// Announces that a state was stored.
    pub fn announce_state(&self) {
        self.workers.announce();
    }
}

impl Worker {
    /// Stores a due read for each customer that one of these events concerns.
    pub(crate) async fn ask_for_customers(&self, events: &[MatchedEvent]) -> Result<()> {
        let mut reads = Vec::new();
        for matched in events.iter().filter(|matched| is_news(matched)) {
            let MatchedEvent { source, event, .. } = matched;
            for cause in source.read_causes(&event.event_type, &matched.body) {
                reads.push(NewRead {
                    source: source.id.clone(),
                    scope: event.scope.clone(),
                    inbox_seq: Some(event.seq),
                    cause,
                });
            }
        }

        if !reads.is_empty() {
            self.claims.store.write(AskForReads(reads)).await?;
            self.reads_due.send_replace(());
        }
        Ok(())
    }
}

/// Returns whether an event reports a change for which no read may have been asked yet.
fn is_news(matched: &MatchedEvent) -> bool {
    let event = &matched.event;
    // An event that waits is tried again and again, and each read counts against a quota.
    let has_waited = matches!(
        event.waited_for,
        Some(Reason::WaitingForRow | Reason::EffectFailed)
    );
    matched.excluded.is_none()
        && event.allowed_effects == AllowedEffects::All
        && event.before_replay.is_none()
        && !has_waited
}
