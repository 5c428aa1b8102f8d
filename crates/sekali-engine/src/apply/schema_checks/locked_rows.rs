//! Keeps events from queueing up behind locks that only a try can find: those on rows, and on
//! tables behind triggers.
//!
//! Each such try costs a worker up to the effect's timeout. So after an event has waited for a
//! lock, the events that would probably wait too are held for a moment without a try. Those are the
//! events with the same effects and the same entity. If several entities have waited one after
//! another, the entity no longer matters. A single locked row never holds the events of other
//! entities.
//!
//! Example: a backfill has locked all rows of `orders`. The events of orders 1, 2 and 3 wait a
//! second each. From then on, one event with those effects is tried after each [`PAUSE`], until one
//! is applied.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_model::event::EntityKey;

use crate::apply::prepare::MatchedEvent;

/// For how long after a wait similar events are held.
const PAUSE: Duration = Duration::from_secs(5);
/// If this many entities have waited and no event was applied in between, the lock is taken to
/// cover all of them.
const MANY_ENTITIES: usize = 3;
/// A held event is tried again within this time.
/// So if no event has waited for this long, the lock is gone.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(120);

/// A source, and the indexes of the effects that an event runs.
type EffectSet = (Arc<str>, Vec<usize>);

/// Whose rows may be locked: those of an entity, or those of a single event that has no entity.
#[derive(PartialEq, Eq, Hash)]
enum LockSubject {
    Entity(EntityKey),
    Event(i64),
}

/// The recent waits of events with the same effects.
struct RecentLockWaits {
    /// When the last wait ended.
    last_waited_at: Instant,
    /// Describes the lock of the last wait.
    last_lock: String,
    /// When each subject last waited.
    subjects: HashMap<LockSubject, Instant>,
    /// How many new subjects have waited since an event with these effects was last applied.
    in_a_row: usize,
}

/// The recent waits of an engine's events.
#[derive(Default)]
pub(crate) struct LockedRows(Mutex<HashMap<EffectSet, RecentLockWaits>>);

impl LockedRows {
    /// Records that an event has waited for the lock with this description.
    pub(crate) fn note_wait(&self, matched: &MatchedEvent, lock: &str, now: Instant) {
        let mut all = self.recent(now);
        let waits = all
            .entry(effects(matched))
            .or_insert_with(|| RecentLockWaits {
                last_waited_at: now,
                last_lock: String::new(),
                subjects: HashMap::new(),
                in_a_row: 0,
            });
        waits.last_waited_at = now;
        waits.last_lock = lock.to_owned();

        waits
            .subjects
            .retain(|_, waited_at| now - *waited_at < FORGOTTEN_AFTER);
        let is_new_subject = waits.subjects.insert(subject(matched), now).is_none();
        if is_new_subject {
            waits.in_a_row += 1;
        }
    }

    /// Records that these events ran without waiting for a lock.
    /// So no lock covers all entities of their effects.
    pub(crate) fn note_applied(&self, events: &[MatchedEvent]) {
        let mut all = self.recent(Instant::now());
        if all.is_empty() {
            return;
        }

        for matched in events {
            if let Some(waits) = all.get_mut(&effects(matched)) {
                waits.in_a_row = 0;
                waits.subjects.remove(&subject(matched));
            }
        }
        all.retain(|_, waits| !waits.subjects.is_empty());
    }

    /// Describes the lock that an event would probably wait for.
    /// Returns `None` if the event should be tried.
    pub(crate) fn likely_lock(&self, matched: &MatchedEvent, now: Instant) -> Option<String> {
        let all = self.recent(now);
        if all.is_empty() {
            return None;
        }

        let waits = all.get(&effects(matched))?;
        let waited_at = if waits.in_a_row >= MANY_ENTITIES {
            waits.last_waited_at
        } else {
            *waits.subjects.get(&subject(matched))?
        };
        if now - waited_at < PAUSE {
            Some(waits.last_lock.clone())
        } else {
            None
        }
    }

    /// Returns whether an event may still be held for such a lock.
    pub(crate) fn is_any_held(&self) -> bool {
        !self.recent(Instant::now()).is_empty()
    }

    /// Locks the waits, and drops those that are older than [`FORGOTTEN_AFTER`].
    fn recent(&self, now: Instant) -> MutexGuard<'_, HashMap<EffectSet, RecentLockWaits>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, waits| now - waits.last_waited_at < FORGOTTEN_AFTER);
        all
    }
}

fn effects(matched: &MatchedEvent) -> EffectSet {
    let indexes = matched.plans.iter().map(|(index, _)| *index);
    (matched.source.id.clone(), indexes.collect())
}

fn subject(matched: &MatchedEvent) -> LockSubject {
    let event = &matched.event;
    event
        .entity()
        .map_or(LockSubject::Event(event.seq), LockSubject::Entity)
}
