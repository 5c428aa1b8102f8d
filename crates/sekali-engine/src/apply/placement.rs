//! Gives an event the sort key by which an application's `latest` handlers order it.
//!
//! The key follows from the event alone, except if the gate overrules its position or payloads order a tie. An event
//! can then show that others were ordered wrongly. Those get higher keys and are sent again.

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::{ClaimedEvent, EntityKey};
use sekali_model::order::sort_key::{Generation, SortKey, TiePlace, revise};
use sekali_model::order::tick::{MAX_CHAIN, SequenceValue};
use sekali_model::order::{Position, Standing, Tie};
use sekali_model::placed::Placed;
use sekali_model::reason::{Reason, Status};

use super::chain::{moment, order_tied};
use super::gate::{Comparison, compare_with_entity};
use super::inherit::inherit;
use super::prepare::{Prepared, is_first_attempt};
use super::untimed::{is_restored, remap};
use crate::sources::effect::Effect;
use crate::store::{
    EntityState, EventSummary, PastAttempt, RECENT_EVENTS, has_message, history, read_attempts,
    read_entity, recent_events, recent_until,
};

/// An event's entity before the event is applied, and how the two compare.
#[derive(Clone)]
pub(super) struct Compared {
    pub(super) last: Option<Position>,
    pub(super) last_reset: Option<i64>,
    pub(super) comparison: Comparison,
}

impl Compared {
    /// Keeps the gate's comparison, if the source has messages that need a sort key.
    pub(super) fn if_for_app(
        prepared: &Prepared,
        entity: Option<(&EntityKey, &EntityState)>,
        last_reset: Option<i64>,
        comparison: Comparison,
    ) -> Option<Self> {
        prepared
            .source
            .effects
            .iter()
            .any(Effect::is_for_app)
            .then(|| Self {
                last: entity.and_then(|(_, state)| state.position.clone()),
                last_reset,
                comparison,
            })
    }

    /// Compares an event that a replay only delivers. It belongs to the time before a reset, unless it was applied since.
    pub(super) async fn read_finished(conn: &mut Conn<'_>, prepared: &Prepared) -> Result<Self> {
        let (mut compared, event) = (Self::read(conn, prepared).await?, &prepared.event);
        if let Some(reset) = compared
            .last_reset
            .filter(|reset| event.received_at <= *reset)
        {
            let attempts = read_attempts(conn, event.seq).await?;
            compared.comparison.precedes_reset |= !attempts.iter().any(|attempt| {
                attempt.was_newest && !attempt.is_replay && attempt.started_at > reset
            });
        }
        Ok(compared)
    }

    /// Compares an event outside of its apply transaction, without locking or changing its entity.
    pub(super) async fn read(conn: &mut Conn<'_>, prepared: &Prepared) -> Result<Self> {
        let Some(key) = prepared.event.entity() else {
            return Self::with(conn, prepared, None).await;
        };
        let state = read_entity(conn, &key).await?;
        Self::with(conn, prepared, Some((&key, state))).await
    }

    /// Does the same with an entity that the caller has read.
    pub(super) async fn with(
        conn: &mut Conn<'_>,
        prepared: &Prepared,
        entity: Option<(&EntityKey, EntityState)>,
    ) -> Result<Self> {
        let Some((key, mut state)) = entity else {
            return Ok(Self {
                last: None,
                last_reset: None,
                comparison: Comparison::NEWER,
            });
        };
        inherit(conn, prepared, key, &mut state).await?;
        let last_reset = state.origins(key)?.epoch;
        let comparison = compare_with_entity(conn, prepared, (key, &state), last_reset).await?;
        Ok(Self {
            last: state.position,
            last_reset,
            comparison,
        })
    }
}

/// The keys that follow from one event.
pub(super) struct Placement {
    /// The event's own key.
    pub(super) sort_key: SortKey,
    /// The other events that got a higher key.
    pub(super) raised: Vec<(EventSummary, Placed)>,
}

/// Why an event is placed. That shows which other events of its entity the application has keys for.
#[derive(Clone, Copy)]
pub(super) enum Occasion<'k> {
    /// It is being applied. The list has the events that its transaction has finished so far.
    Apply(&'k [i64]),
    /// It is forwarded, before it is applied. Others may be on their way at the same time.
    Forward,
    /// A replay sends it to this destination, which may have had any of the others.
    Replay(&'k str),
}

impl Occasion<'_> {
    fn has_finished(self, event: &EventSummary) -> bool {
        matches!(self, Self::Apply(seqs) if seqs.contains(&event.seq))
            || event.status.is_some_and(Status::is_applied)
    }
}

/// One event that is being placed.
pub(super) struct Placing<'p> {
    pub(super) prepared: &'p Prepared,
    pub(super) compared: &'p Compared,
    pub(super) occasion: Occasion<'p>,
}

impl Placing<'_> {
    /// Places the event. If its source links events, the caller must hold the entity's lock.
    pub(super) async fn place(&self, conn: &mut Conn<'_>) -> Result<Placement> {
        let (event, mapping) = (&self.prepared.event, &self.prepared.source.mapping);
        let key = event
            .entity()
            .filter(|_| !self.compared.comparison.precedes_reset);
        let others = match &key {
            Some(key) if mapping.orders_by_history() => self.others(conn, key).await?,
            _ => Vec::new(),
        };
        let floor = self.floor(conn, others.clone()).await?;
        let mut own = self.own_key(floor);
        let mut raised = Vec::new();
        if let Some(key) = key.filter(|_| mapping.links_events() && event.position.is_placed()) {
            for at in self.ties_to_revise(&others) {
                for (tied, tie) in self.revise_tie(conn, &key, at).await? {
                    if tied.seq == event.seq {
                        own.tie = tie;
                    } else if self.has_key(&tied) {
                        let position = tied.position.clone();
                        let sort_key = SortKey {
                            position,
                            tie,
                            ..own.clone()
                        }
                        .to_string();
                        raised.push((
                            tied,
                            Placed {
                                sort_key,
                                replayed_at: None,
                                is_latest_only: true,
                            },
                        ));
                    }
                }
            }
        }
        Ok(Placement {
            sort_key: own,
            raised,
        })
    }

    /// Reads the entity's other recent events that the application may have keys for, newest first.
    ///
    /// The entity's stored position is not enough. Events that matched no effect did not move it, but a replay can send them.
    async fn others(&self, conn: &mut Conn<'_>, key: &EntityKey) -> Result<Vec<EventSummary>> {
        let Prepared {
            event,
            remapped,
            source,
            ..
        } = self.prepared;
        let mut recent = recent_events(conn, key).await?;
        // This event's key must pass every event without a time that arrived after its date. The recent ones may not reach back that far.
        let arrived_later = |other: &EventSummary| {
            Some(other.received_at.saturating_mul(1_000_000)) >= event.position.occurred_at
        };
        if source.mapping.rules.have_untimed()
            && !(remapped.is_untimed || self.compared.comparison.is_late())
            && recent.len() == RECENT_EVENTS
            && recent.iter().all(arrived_later)
        {
            recent = history(conn, key).await?;
            recent.reverse();
        }
        recent.retain(|other| other.seq != event.seq && self.has_key(other));
        Ok(recent)
    }

    /// Returns whether the application may have a key for an event that still counts.
    fn has_key(&self, other: &EventSummary) -> bool {
        let follows_reset = self
            .compared
            .last_reset
            .is_none_or(|reset| other.received_at > reset);
        follows_reset
            && (matches!(self.occasion, Occasion::Forward) || self.occasion.has_finished(other))
    }

    /// Returns the key of the last event without a time that this one follows, which may be itself.
    ///
    /// Such a key has the event's arrival, so that it depends on nothing that a restore or a request in flight could hide.
    /// Say a deletion arrives at 12:00, and then a restore that is dated 11:59. The restore's key starts with the deletion's.
    async fn floor(
        &self,
        conn: &mut Conn<'_>,
        mut earlier: Vec<EventSummary>,
    ) -> Result<Option<SortKey>> {
        let (event, last) = (&self.prepared.event, self.last());
        if self.compared.comparison.is_late() {
            return Ok(None);
        }
        // A replay to a destination retells the story in the order of arrival. So do forwards that are still on their way.
        let is_replay = matches!(self.occasion, Occasion::Replay(_));
        earlier.retain(|other| {
            other.seq < event.seq || !is_replay && self.occasion.has_finished(other)
        });
        let mut untimed = self.prepared.remapped.is_untimed.then_some((
            event.seq,
            event.received_at,
            &event.position,
        ));
        for other in earlier.iter().filter(|other| !other.position.is_placed()) {
            if untimed.is_none_or(|(seq, ..)| seq < other.seq)
                && self.follows_untimed(conn, other, &earlier).await?
            {
                untimed = Some((other.seq, other.received_at, &other.position));
            }
        }
        Ok(untimed.map(|(seq, received_at, position)| {
            // The sender's clock may be ahead.
            let passed = earlier
                .iter()
                .filter(|other| other.seq < seq)
                .map(|other| &other.position)
                .chain(last.filter(|last| seq == event.seq || last.event_id == position.event_id));
            let position = Position {
                version: last.unwrap_or(&event.position).version,
                occurred_at: passed
                    .filter_map(|passed| passed.occurred_at)
                    .chain([received_at.saturating_mul(1_000_000)])
                    .max(),
                rank: i64::MAX,
                event_id: position.event_id.clone(),
            };
            self.key(position, None, TiePlace::Arrival { received_at, seq })
        }))
    }

    /// Returns whether the event, which the gate finds newer, follows one without a time.
    ///
    /// The gate knows nothing of an event that is on its way or matched no effect, so this decides as the gate would have.
    async fn follows_untimed(
        &self,
        conn: &mut Conn<'_>,
        untimed: &EventSummary,
        earlier: &[EventSummary],
    ) -> Result<bool> {
        let Prepared {
            event,
            remapped,
            source,
            ..
        } = self.prepared;
        let is_known =
            self.occasion.has_finished(untimed) && untimed.status != Some(Status::IgnoredUnmatched);
        if is_known || remapped.restores {
            return Ok(true);
        }
        let is_older = earlier.iter().any(|other| {
            other.seq < untimed.seq && moment(&other.position) > moment(&event.position)
        });
        let is_behind = is_older || remap(conn, source, untimed.seq).await?.deletes;
        Ok(!is_behind || is_restored(conn, source, untimed.seq, earlier).await?)
    }

    /// Returns the position of the entity's last event, if this one can be compared with it.
    fn last(&self) -> Option<&Position> {
        let Compared {
            last, comparison, ..
        } = self.compared;
        last.as_ref()
            .filter(|last| last.is_placed() && !comparison.precedes_reset)
    }

    /// Returns the key that agrees with the gate's decision, before any tie is revised.
    fn own_key(&self, floor: Option<SortKey>) -> SortKey {
        let (prepared, comparison) = (self.prepared, &self.compared.comparison);
        let (own, arrival) = (&prepared.event.position, arrival(&prepared.event));
        let usual = if !own.is_placed() {
            // Neither a version nor a time: the rank must not decide either.
            self.key(
                Position {
                    rank: 0,
                    ..own.clone()
                },
                prepared.sequence,
                arrival,
            )
        } else if prepared.source.tie == Tie::Id {
            self.key(own.clone(), prepared.sequence, TiePlace::Id)
        } else {
            self.key(own.clone(), prepared.sequence, arrival)
        };
        let is_overruled = |last| {
            comparison.is_late() && moment(own) > moment(last)
                || comparison.standing == Standing::Stale(Reason::EqualVersion)
        };
        match (
            floor.filter(|floor| moment(own) < moment(&floor.position)),
            self.last(),
        ) {
            (Some(floor), _) if floor.tie == arrival => floor,
            (Some(floor), _) => SortKey {
                after: Some(Box::new(floor)),
                ..usual
            },
            (None, Some(last)) if !comparison.is_late() && moment(own) < moment(last) => {
                self.key(own.behind(last), None, arrival)
            }
            (None, Some(last)) if is_overruled(last) => {
                let position = Position {
                    event_id: own.event_id.clone(),
                    ..*last
                };
                self.key(position, None, TiePlace::Overruled(own.occurred_at))
            }
            (None, _) => usual,
        }
    }

    fn key(&self, position: Position, sequence: Option<SequenceValue>, tie: TiePlace) -> SortKey {
        let Compared {
            last_reset,
            comparison,
            ..
        } = self.compared;
        SortKey {
            after: None,
            epoch: last_reset.filter(|_| !comparison.precedes_reset),
            outranks_versions: self.prepared.remapped.drops_version,
            position,
            sequence,
            tie,
        }
    }

    /// Returns the positions at which the event may change the order of tied events: its own, and the entity's newest.
    fn ties_to_revise<'s>(&'s self, others: &'s [EventSummary]) -> Vec<&'s Position> {
        let own = &self.prepared.event.position;
        let positions = others.iter().map(|other| &other.position);
        match positions
            .chain(&self.compared.last)
            .max_by_key(|other| moment(other))
        {
            // A late event may be the one that the newest events follow.
            Some(newest) if moment(newest) > moment(own) => vec![own, newest],
            Some(newest) if moment(newest) == moment(own) => vec![own],
            _ => Vec::new(),
        }
    }

    /// Orders the events that are tied with `at`, without the new event and with it. Returns the places that change.
    async fn revise_tie(
        &self,
        conn: &mut Conn<'_>,
        key: &EntityKey,
        at: &Position,
    ) -> Result<Vec<(EventSummary, TiePlace)>> {
        let (event, source) = (&self.prepared.event, &self.prepared.source);
        // As for the gate, an event that waits or has failed still shows the order of the others.
        let recent = recent_until(conn, key, at).await?;
        let is_tied = |other: &&EventSummary| moment(&other.position) == moment(at);
        let generation = Generation {
            received_at: recent
                .iter()
                .map(|other| other.received_at)
                .max()
                .unwrap_or(0),
            tied: recent.iter().filter(is_tied).count(),
            known: recent.len(),
        };
        if generation.tied < 2 {
            return Ok(Vec::new());
        }
        let (after, is_linked) = order_tied(conn, source, key, at, recent.clone()).await?;
        let places = if is_linked && generation.tied <= MAX_CHAIN {
            let before = self.order_of_keys(conn, key, at, recent).await?;
            revise(
                &before,
                &Vec::from_iter(after.iter().map(|tied| tied.seq)),
                generation,
            )
        } else {
            // The others keep their order, and the gate has compared this event with the last of them.
            let comparison = &self.compared.comparison;
            let place = if comparison.is_late() {
                TiePlace::First(generation.tied)
            } else {
                arrival(event)
            };
            Vec::from_iter(comparison.tie.map(|_| (event.seq, place)))
        };
        let with_place = |tied: EventSummary| {
            let (_, place) = places.iter().find(|(seq, _)| *seq == tied.seq)?;
            Some((tied, *place))
        };
        Ok(after.into_iter().filter_map(with_place).collect())
    }

    /// Returns the order that the keys of the other tied events have. If that is not certain, it is empty, so all get new keys.
    async fn order_of_keys(
        &self,
        conn: &mut Conn<'_>,
        key: &EntityKey,
        at: &Position,
        mut others: Vec<EventSummary>,
    ) -> Result<Vec<i64>> {
        let event = &self.prepared.event;
        others.retain(|other| other.seq != event.seq);
        // An earlier attempt may have sent only some of the keys that later events have relied on.
        let is_new = !matches!(self.occasion, Occasion::Replay(_)) && is_first_attempt(event);
        if !is_new || !others.iter().all(|other| self.has_key(other)) {
            return Ok(Vec::new());
        }
        let (tied, is_linked) = order_tied(conn, &self.prepared.source, key, at, others).await?;
        let is_certain = is_linked || tied.len() == 1;
        Ok(tied
            .iter()
            .filter(|_| is_certain)
            .map(|tied| tied.seq)
            .collect())
    }
}

fn arrival(event: &ClaimedEvent) -> TiePlace {
    TiePlace::Arrival {
        received_at: event.received_at,
        seq: event.seq,
    }
}

/// Returns the time of the forced replay that makes an event's handlers run again. `to` is `None` for a forward.
///
/// An event that never reached the application keeps its usual receipt. Otherwise a later `replay --to` would repeat it.
pub(super) async fn forced_replay(
    conn: &mut Conn<'_>,
    event: &ClaimedEvent,
    to: Option<&str>,
) -> Result<Option<i64>> {
    if is_first_attempt(event) {
        return Ok(None);
    }
    let attempts = read_attempts(conn, event.seq).await?;
    let Some(forced) = attempts.iter().rposition(PastAttempt::is_forced_replay) else {
        return Ok(None);
    };
    let earlier = &attempts[..forced];
    let is_pruned = earlier.iter().all(|attempt| attempt.is_replay);
    let was_sent = match to {
        Some(to) => has_message(conn, event.seq, to).await?,
        None => earlier
            .iter()
            .any(|attempt| attempt.status == Some(Status::Processed)),
    };
    Ok((was_sent || is_pruned).then_some(attempts[forced].started_at))
}
