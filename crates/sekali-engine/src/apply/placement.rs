//! Gives an event the sort key by which an application's `latest` handlers order it.
//!
//! The key follows from the event alone, except if the gate overrules its position or payloads order a tie. An event
//! can then show that others were ordered wrongly. Those get higher keys and are sent again.

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::{ClaimedEvent, EntityKey};
use sekali_model::order::sort_key::{Generation, SortKey, TiePlace, revise};
use sekali_model::order::tick::MAX_CHAIN;
use sekali_model::order::{Position, Standing, Tie};
use sekali_model::placed::Placed;
use sekali_model::reason::{Reason, Status};

use super::chain::{moment, order_tied};
use super::gate::{Comparison, compare_with_entity};
use super::inherit::inherit;
use super::prepare::Prepared;
use crate::sources::effect::Effect;
use crate::store::{
    EntityState, EventSummary, has_message, read_attempts, read_entity, recent_until,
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
        entity: Option<&EntityState>,
        comparison: Comparison,
    ) -> Option<Self> {
        prepared
            .source
            .effects
            .iter()
            .any(Effect::is_for_app)
            .then(|| Self {
                last: entity.and_then(|state| state.position.clone()),
                last_reset: entity.and_then(|state| state.origins().epoch),
                comparison,
            })
    }

    /// Compares an event outside of its apply transaction, without locking or changing its entity.
    pub(super) async fn read(conn: &mut Conn<'_>, prepared: &Prepared) -> Result<Self> {
        let Some(key) = prepared.event.entity() else {
            return Ok(Self {
                last: None,
                last_reset: None,
                comparison: Comparison::NEWER,
            });
        };
        let mut state = read_entity(conn, &key).await?;
        inherit(conn, prepared, &key, &mut state).await?;
        let last_reset = state.origins().epoch;
        let comparison = compare_with_entity(conn, prepared, (&key, &state), last_reset).await?;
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
    pub(super) sort_key: String,
    /// The other events that got a higher key, by their number in the inbox.
    pub(super) raised: Vec<(i64, Placed)>,
}

/// Which other events of the entity the application already has keys for.
pub(super) enum Known<'k> {
    /// Those that are finished, in the inbox or in this list.
    Finished(&'k [i64]),
    /// All that a worker has started. A forward is placed before it is applied.
    Started,
}

impl Known<'_> {
    fn contains(&self, event: &EventSummary) -> bool {
        match self {
            Self::Finished(seqs) => {
                seqs.contains(&event.seq) || event.status.is_some_and(Status::is_applied)
            }
            Self::Started => true,
        }
    }
}

/// Places an event. If the source links its events, the caller must hold the entity's lock.
pub(super) async fn place(
    conn: &mut Conn<'_>,
    prepared: &Prepared,
    compared: &Compared,
    known: &Known<'_>,
) -> Result<Placement> {
    let event = &prepared.event;
    let mut own = own_key(prepared, compared);
    let mut raised = Vec::new();
    let is_linked = prepared.source.mapping.links_events() && event.position.is_placed();
    if let Some(key) = event
        .entity()
        .filter(|_| is_linked && !compared.comparison.precedes_reset)
    {
        for at in &ties_to_revise(conn, event, &key, compared, known).await? {
            for (tied, tie) in revise_tie(conn, prepared, &key, at, known).await? {
                if tied.seq == event.seq {
                    own.tie = tie;
                } else {
                    let sort_key = SortKey {
                        position: tied.position,
                        tie,
                        ..own.clone()
                    }
                    .to_string();
                    raised.push((
                        tied.seq,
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
        sort_key: own.to_string(),
        raised,
    })
}

/// Returns the positions at which an event may change the order of tied events: its own, and the entity's newest.
///
/// The entity's stored position is not enough. Events that matched no effect did not move it, but a replay can send them.
async fn ties_to_revise(
    conn: &mut Conn<'_>,
    event: &ClaimedEvent,
    key: &EntityKey,
    compared: &Compared,
    known: &Known<'_>,
) -> Result<Vec<Position>> {
    let own = &event.position;
    let unbounded = Position {
        version: None,
        occurred_at: None,
        ..own.clone()
    };
    let recent = recent_until(conn, key, &unbounded).await?;
    let others = recent
        .iter()
        .filter(|other| other.seq != event.seq && known.contains(other));
    let newest = others
        .map(|other| &other.position)
        .chain(&compared.last)
        .max_by_key(|other| moment(other));
    Ok(match newest {
        // A late event may be the one that the newest events follow.
        Some(newest) if moment(newest) > moment(own) => vec![own.clone(), newest.clone()],
        Some(newest) if moment(newest) == moment(own) => vec![own.clone()],
        _ => Vec::new(),
    })
}

/// Returns the key that agrees with the gate's decision, before any tie is revised.
fn own_key(
    prepared: &Prepared,
    Compared {
        last,
        last_reset,
        comparison,
    }: &Compared,
) -> SortKey {
    let (event, own) = (&prepared.event, &prepared.event.position);
    let arrival = TiePlace::Arrival {
        received_at: event.received_at,
        seq: event.seq,
    };
    let is_untimed = prepared.remapped.is_untimed;
    let (position, tie) = match last
        .as_ref()
        .filter(|last| last.is_placed() && !comparison.precedes_reset)
    {
        // It has no time, or it restores what an event without a time deleted.
        Some(last) if !comparison.is_late() && (is_untimed || moment(own) < moment(last)) => {
            (own.behind(last), arrival)
        }
        Some(last)
            if comparison.standing == Standing::Stale(Reason::EqualVersion)
                || comparison.is_late() && moment(own) > moment(last) =>
        {
            (
                Position {
                    event_id: own.event_id.clone(),
                    ..*last
                },
                TiePlace::Overruled(own.occurred_at),
            )
        }
        _ if prepared.source.tie == Tie::Id && own.is_placed() && !is_untimed => {
            (own.clone(), TiePlace::Id)
        }
        // Neither a version nor a time: the rank must not decide either.
        _ if !own.is_placed() => (
            Position {
                rank: 0,
                ..own.clone()
            },
            arrival,
        ),
        _ => (own.clone(), arrival),
    };
    SortKey {
        epoch: last_reset.filter(|_| !comparison.precedes_reset),
        outranks_versions: prepared.remapped.drops_version,
        position,
        sequence: prepared
            .sequence
            .filter(|_| !matches!(tie, TiePlace::Overruled(_))),
        tie,
    }
}

/// Orders the events that are tied with `at`, without the new event and with it. Returns the places that change.
async fn revise_tie(
    conn: &mut Conn<'_>,
    prepared: &Prepared,
    key: &EntityKey,
    at: &Position,
    known: &Known<'_>,
) -> Result<Vec<(EventSummary, TiePlace)>> {
    let (event, source) = (&prepared.event, &prepared.source);
    let mut recent = recent_until(conn, key, at).await?;
    recent.retain(|other| other.seq == event.seq || known.contains(other));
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
    } else if generation.tied > MAX_CHAIN {
        // Too many to link, so the new event is the last.
        let own = recent
            .iter()
            .filter(is_tied)
            .find(|other| other.seq == event.seq);
        return Ok(Vec::from_iter(own.map(|own| {
            (own.clone(), TiePlace::Revised(generation, MAX_CHAIN))
        })));
    }
    let mut others = recent.clone();
    // An earlier attempt of a forward may have sent only some of the keys that later events have relied on.
    if matches!(known, Known::Started) && !is_first_attempt(event) && generation.tied > 2 {
        others.clear();
    }
    others.retain(|other| other.seq != event.seq);
    let (before, _) = order_tied(conn, source, key, at, others).await?;
    let (after, _) = order_tied(conn, source, key, at, recent).await?;
    let seqs = |events: &[EventSummary]| Vec::from_iter(events.iter().map(|event| event.seq));
    let places = revise(&seqs(&before), &seqs(&after), generation);
    let with_place = |tied: EventSummary| {
        let (_, place) = places.iter().find(|(seq, _)| *seq == tied.seq)?;
        Some((tied, *place))
    };
    Ok(after.into_iter().filter_map(with_place).collect())
}

fn is_first_attempt(event: &ClaimedEvent) -> bool {
    event.attempt == 1 && event.waited_for.is_none()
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
    let Some(forced) = attempts
        .iter()
        .rposition(|attempt| attempt.is_replay && attempt.status == Some(Status::Received))
    else {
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
