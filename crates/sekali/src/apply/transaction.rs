//! The apply transaction: effects, entity positions, attempt rows and inbox marks of a batch commit together.
//!
//! The entities' rows are locked first, in the order of their keys. Each event is then held against its entity as the
//! events before it in the batch left it. Where a statement is a round trip, the writes of events that have nothing to do
//! with each other go to the database together. An effect that fails takes the whole transaction with it; the worker has it
//! run again in parts, one for each event, of which only the failing one is undone.

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use super::batch::{Batch, RolledBack, kept};
use super::messages::PendingMessage;
use super::prepare::Prepared;
use crate::db::{Conn, StatementBatch, Transaction};
use crate::model::error::{DbErrorKind, Error, Failure, Result, StepContext as _, storable};
use crate::model::event::{EntityKey, StoredAnswer};
use crate::model::order::TieRule;
use crate::model::reason::Reason;
use crate::sources::effect::Effect;
use crate::store::{AttemptResults, Leases, Settlement, lock_entities, write_messages};

/// How long all that is not an effect may take in one transaction, waiting for locks included.
const OWN_STATEMENTS_WITHIN: Duration = Duration::from_secs(10);

/// Applies a range of prepared events.
pub(super) struct Apply {
    pub(super) events: Arc<[Prepared]>,
    pub(super) range: Range<usize>,
    /// What the worker holds, these events among it.
    pub(super) taken: Leases,
    /// Whether an event that fails is undone alone.
    pub(super) uses_savepoints: bool,
    /// After how long the transaction takes no further event.
    pub(super) budget: Duration,
    /// The same for the time that effects take of it.
    pub(super) effects_within: Duration,
    /// How long the leases of its parcels go on.
    pub(super) lease_ms: i64,
    /// After how long the statements of one event are interrupted.
    pub(super) effect_timeout: Duration,
    /// The longest that any of them may take, where effects have limits of their own.
    pub(super) longest_effect: Duration,
    /// The destinations that get messages about one entity one after the other.
    pub(super) in_order: Arc<HashSet<Arc<str>>>,
    /// After how long they are interrupted while deliveries wait.
    pub(super) gives_way_after: Duration,
}

/// What became of one event.
pub(super) struct EventOutcome {
    /// Its place in the transaction.
    pub(super) index: usize,
    pub(super) settlement: Settlement,
    pub(super) has_version_conflict: bool,
    pub(super) is_version_regressed: bool,
    pub(super) tie: Option<TieRule>,
    /// How long the event took, with its share of what was done for several.
    pub(super) took: Duration,
}

/// What became of the events of one transaction.
pub(super) struct Applied {
    /// In order; with those that were undone, fewer than asked for where the budget was used up.
    pub(super) done: Vec<EventOutcome>,
    /// Those that failed, and are still held.
    pub(super) rolled_back: Vec<RolledBack>,
    /// What their senders are answered, where they wait for that.
    pub(super) answers: Vec<(i64, StoredAnswer)>,
    /// Whether there are messages for the relay.
    pub(super) has_messages: bool,
    /// Whether waiting events became due.
    pub(super) has_woken: bool,
    /// What could not be made of events for destinations, as it is logged.
    pub(super) unmade: Vec<String>,
    /// How long their effects took.
    pub(super) took: Duration,
}

impl Transaction for Apply {
    type Output = Applied;
    const STEP: &'static str = "apply events";

    fn within(&self) -> Duration {
        // It takes no further event after its budget.
        self.budget + self.longest_effect + OWN_STATEMENTS_WITHIN
    }

    fn statement_timeout(&self) -> Duration {
        // The margin lets Sekali's own statements wait for a lock, however short the effects' limit is.
        self.longest_effect + OWN_STATEMENTS_WITHIN / 2
    }

    fn routines(&self) -> impl Iterator<Item = &StatementBatch> + Send {
        self.events[self.range.clone()]
            .iter()
            .flat_map(|prepared| {
                prepared
                    .plans
                    .iter()
                    .map(|(effect, _)| &prepared.source.effects[*effect])
            })
            .flat_map(Effect::routines)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Applied> {
        let started = Instant::now();
        let now = conn.now_ms().await.step(Self::STEP)?;
        let events = &self.events[self.range.clone()];
        let keys: Vec<Option<EntityKey>> = events
            .iter()
            .map(|prepared| prepared.event.entity())
            .collect();
        let mut states = lock_entities(conn, keys.iter().flatten().cloned(), now).await?;
        let mut batch = Batch::begin(self, conn, (events, &keys), now).await?;
        for (index, prepared) in events.iter().enumerate() {
            let is_full =
                started.elapsed() >= self.budget || batch.writes.took() >= self.effects_within;
            if index > 0 && is_full {
                break;
            }
            let entity = keys[index]
                .as_ref()
                .and_then(|key| Some((key, states.get_mut(key)?)));
            batch.take(conn, (index, prepared), entity).await?;
        }
        batch.flush(conn).await?;
        let done: HashSet<i64> = batch
            .done
            .iter()
            .map(|done| events[done.index].event.seq)
            .collect();
        let answers = batch.answers();
        let kept = kept(&answers);
        let waited_for = batch.waited_for(events, &self.taken, &answers);
        let messages: Vec<_> = batch
            .handed
            .iter()
            .map(|handed| handed.message(&self.in_order))
            .collect();
        let messages = write_messages(conn, &messages, now)
            .await
            .map_err(narrowed)?;
        let ended = AttemptResults {
            kept: &kept,
            answers: &waited_for,
            messages: &messages,
            settlements: batch.unsettled().collect(),
            attempts: &batch.attempts,
            entities: Some(&states),
            positions: batch.unsaved_positions(),
            left: &self.taken.left_after(|seq| done.contains(&seq)),
            until: now.saturating_add(self.lease_ms),
        };
        ended.write(conn, now).await?;
        Ok(Applied {
            answers,
            has_messages: !messages.is_empty(),
            has_woken: batch.woken > 0,
            unmade: batch
                .handed
                .iter()
                .filter_map(PendingMessage::problem)
                .collect(),
            took: batch.writes.took(),
            rolled_back: batch.rolled_back,
            done: batch.done,
        })
    }
}

/// Has a message that the database refuses fail its event, and not the events beside it for ever.
fn narrowed(error: Error) -> Error {
    match error {
        Error::Store { source, .. }
            if source.kind().refuses_row() || source.kind() == DbErrorKind::Other =>
        {
            let message = storable(&format!("write messages: {source}"));
            Error::Together {
                places: Vec::new(),
                failure: Failure {
                    reason: Reason::EffectFailed,
                    message,
                    is_permanent: false,
                    retry_after: None,
                },
            }
        }
        other => other,
    }
}
