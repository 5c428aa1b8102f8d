//! Keeps events from queueing up behind locks that only a try can find: those on rows, and on tables behind triggers.
//!
//! Each such try costs a worker up to the effect's timeout. So after a try has waited, the events that would probably wait
//! too are held for a moment without one. Those have the same effects, and the same entity.
//!
//! Say a backfill has locked all rows of `orders`. The events of orders 1, 2 and 3 wait a second each. From then on, one
//! event with those effects is tried after each [`PAUSE`], until one is applied. One locked row never holds other entities.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use sekali_model::event::EntityKey;

use crate::apply::prepare::MatchedEvent;

/// How long a wait counts for other events.
const PAUSE: Duration = Duration::from_secs(5);
/// If this many entities have waited and no event was applied in between, the lock is taken to cover all of them.
const MANY_ENTITIES: usize = 3;
/// A held event is tried again within this time, so older waits are over.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(120);

/// A source, and the indexes of the effects that an event runs.
type EffectSet = (Arc<str>, Vec<usize>);

/// What an event is about. One without an entity stands for itself.
#[derive(PartialEq, Eq, Hash)]
enum LockSubject {
    Entity(EntityKey),
    Event(i64),
}

/// The recent waits of events with the same effects.
struct RecentLockWaits {
    /// When the last one ended, and for which lock.
    last: (Instant, String),
    /// When each subject last waited.
    subjects: HashMap<LockSubject, Instant>,
    /// How many subjects were added since such an event was applied.
    in_a_row: usize,
}

/// The recent waits of an engine's events.
#[derive(Default)]
pub(crate) struct LockedRows(Mutex<HashMap<EffectSet, RecentLockWaits>>);

impl LockedRows {
    /// Records that an event has waited for the lock that `cause` describes.
    pub(crate) fn note_wait(&self, prepared: &MatchedEvent, cause: &str, now: Instant) {
        let mut all = self.recent(now);
        let waits = all
            .entry(effects(prepared))
            .or_insert_with(|| RecentLockWaits {
                last: (now, String::new()),
                subjects: HashMap::new(),
                in_a_row: 0,
            });
        waits.last = (now, cause.to_owned());
        waits.subjects.retain(|_, at| now - *at < FORGOTTEN_AFTER);
        waits.in_a_row += usize::from(waits.subjects.insert(subject(prepared), now).is_none());
    }

    /// Records that these events did not wait.
    pub(crate) fn note_applied(&self, events: &[MatchedEvent]) {
        let mut all = self.recent(Instant::now());
        if all.is_empty() {
            return;
        }
        for prepared in events {
            if let Some(waits) = all.get_mut(&effects(prepared)) {
                waits.in_a_row = 0;
                waits.subjects.remove(&subject(prepared));
            }
        }
        all.retain(|_, waits| !waits.subjects.is_empty());
    }

    /// Describes the lock that an event would probably wait for.
    pub(crate) fn likely_lock(&self, prepared: &MatchedEvent, now: Instant) -> Option<String> {
        let all = self.recent(now);
        if all.is_empty() {
            return None;
        }
        let waits = all.get(&effects(prepared))?;
        let (last_at, cause) = &waits.last;
        let waited_at = if waits.in_a_row >= MANY_ENTITIES {
            last_at
        } else {
            waits.subjects.get(&subject(prepared))?
        };
        (now - *waited_at < PAUSE).then(|| cause.clone())
    }

    /// Returns whether an event may still be held for such a lock.
    pub(crate) fn is_any_held(&self) -> bool {
        !self.recent(Instant::now()).is_empty()
    }

    fn recent(&self, now: Instant) -> MutexGuard<'_, HashMap<EffectSet, RecentLockWaits>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|_, waits| now - waits.last.0 < FORGOTTEN_AFTER);
        all
    }
}

fn effects(prepared: &MatchedEvent) -> EffectSet {
    let indexes = prepared.plans.iter().map(|(index, _)| *index);
    (prepared.source.id.clone(), indexes.collect())
}

fn subject(prepared: &MatchedEvent) -> LockSubject {
    let event = &prepared.event;
    event
        .entity()
        .map_or(LockSubject::Event(event.seq), LockSubject::Entity)
}
