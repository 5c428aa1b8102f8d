//! The gate: whether an event may be applied now, under the lock of its entity's row.

use crate::db::Conn;
use crate::model::error::Result;
use crate::model::event::EntityKey;
use crate::model::order::{Standing, TieRule, is_regressed};
use crate::model::reason::Reason;
use crate::sources::source::gap_wait_ms;
use crate::store::{
    EntityState, find_event, is_any_waiting, missing_versions, number_of, waiting_since,
};

use super::prepare::Prepared;
use super::tie::Placed;

/// What the gate says about an event.
pub(super) enum Gate {
    /// It may be applied, standing so to its entity.
    Open(Verdict),
    /// It waits until then for the versions before it.
    WaitsUntil(i64),
}

/// How an event stands, and what is remarkable about it.
#[derive(Clone, Copy)]
pub(super) struct Verdict {
    pub(super) standing: Standing,
    pub(super) has_version_conflict: bool,
    pub(super) is_version_regressed: bool,
    pub(super) gap_timed_out: bool,
    /// What decided the standing, where the entity's last event has the same place.
    pub(super) tie: Option<TieRule>,
}

/// Compares an event with its entity; whether another one claims its version was looked up before.
pub(super) async fn gate(
    conn: &mut Conn<'_>,
    prepared: &Prepared,
    entity: Option<(&EntityKey, &EntityState)>,
    has_version_conflict: bool,
    now_ms: i64,
) -> Result<Gate> {
    let mut verdict = Verdict::NEWER;
    let Some((key, state)) = entity else {
        return Ok(Gate::Open(verdict));
    };
    let event = &prepared.event;
    (verdict.standing, verdict.tie) = Placed::of(prepared, key)
        .stand(conn, state.position.as_ref())
        .await?;
    if let Some(standing) = against_untimed(conn, prepared, key, state).await? {
        verdict.standing = standing;
    }
    verdict.is_version_regressed = state
        .position
        .as_ref()
        .is_some_and(|position| is_regressed(&event.position, position));
    if verdict.standing == Standing::Newer {
        match gap(conn, prepared, key, state, now_ms).await? {
            Gap::Closed => {}
            Gap::WaitsUntil(until) => return Ok(Gate::WaitsUntil(until)),
            Gap::TimedOut => verdict.gap_timed_out = true,
        }
    }
    verdict.has_version_conflict = has_version_conflict;
    Ok(Gate::Open(verdict))
}

/// Decides the standing if the entity's last event has no time, and so its position is only a guess.
///
/// An update that happened before such a deletion arrived was overtaken by it, and must not bring the row back. A restore does.
async fn against_untimed(
    conn: &mut Conn<'_>,
    prepared: &Prepared,
    key: &EntityKey,
    state: &EntityState,
) -> Result<Option<Standing>> {
    let Prepared {
        event,
        reading,
        source,
        ..
    } = prepared;
    if (state.is_deleted || reading.restores)
        && source.mapping.rules.have_untimed()
        && !reading.is_untimed
        && let (Some(position), Some(at)) = (&state.position, event.position.occurred_at)
        && let Some(seq) = number_of(conn, key, &position.event_id).await?
        && let Some(last) = find_event(conn, seq).await?
        && !last.position.is_placed()
        && at / 1_000_000 <= last.received_at
    {
        let is_restored = reading.restores && event.seq > seq;
        return Ok(Some(if is_restored {
            Standing::Newer
        } else {
            Standing::Stale(Reason::OlderTime)
        }));
    }
    Ok(None)
}

/// What an event's turn depends on, where the source's versions follow each other.
enum Gap {
    /// Every version before it was passed.
    Closed,
    /// It waits until then for the versions before it.
    WaitsUntil(i64),
    /// The versions before it never arrived in time.
    TimedOut,
}

/// After how long an event whose wait is over asks again whether those before it are done.
const GIVES_WAY_MS: i64 = 1000;

async fn gap(
    conn: &mut Conn<'_>,
    prepared: &Prepared,
    key: &EntityKey,
    state: &EntityState,
    now_ms: i64,
) -> Result<Gap> {
    let (event, ordering) = (&prepared.event, &prepared.source.ordering);
    let (Some(wait_ms), Some(version)) = (gap_wait_ms(ordering), event.position.version) else {
        return Ok(Gap::Closed);
    };
    let stands_at = state
        .position
        .as_ref()
        .and_then(|position| position.version);
    let expected = match (stands_at, ordering.first_version) {
        (Some(version), _) => Some(version.saturating_add(1)),
        (None, first) => first,
    };
    // Without a base nobody knows what the entity starts with: the lowest that came before the wait was over is it.
    if let Some(expected) = expected
        && (version <= expected || missing_versions(conn, key, expected, version).await? == 0)
    {
        return Ok(Gap::Closed);
    }
    // The gap is known since the first version behind it came, so that the wait ends for all of them together.
    let until = waiting_since(conn, key, version)
        .await?
        .unwrap_or(event.received_at)
        .saturating_add(wait_ms);
    if now_ms < until {
        return Ok(Gap::WaitsUntil(until));
    }
    // Those behind a gap go in their order, too: the lower one wakes this one.
    if is_any_waiting(conn, key, expected.unwrap_or(0), version).await? {
        return Ok(Gap::WaitsUntil(now_ms.saturating_add(GIVES_WAY_MS)));
    }
    Ok(Gap::TimedOut)
}

impl Verdict {
    pub(super) const NEWER: Self = Self {
        standing: Standing::Newer,
        has_version_conflict: false,
        is_version_regressed: false,
        gap_timed_out: false,
        tie: None,
    };

    /// Returns the code that stands beside the event's status: what is remarkable, or why it is stale.
    pub(super) fn reason(&self) -> Option<Reason> {
        match self.standing {
            _ if self.has_version_conflict => Some(Reason::VersionConflict),
            _ if self.is_version_regressed => Some(Reason::VersionRegressed),
            _ if self.gap_timed_out => Some(Reason::GapTimedOut),
            Standing::Stale(reason) => Some(reason),
            Standing::Newer => None,
        }
    }
}
