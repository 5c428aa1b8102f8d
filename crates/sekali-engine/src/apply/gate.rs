//! The gate decides whether an event may be applied now. It runs while the entity's row is locked.

use sekali_db::Conn;
use sekali_db::error::Result;
use sekali_model::event::{ClaimedEvent, EntityKey};
use sekali_model::order::{Standing, TieRule, is_regressed};
use sekali_model::reason::Reason;

use super::prepare::Prepared;
use super::tie::PositionedEvent;
use super::untimed::compare_with_untimed;
use crate::sources::source::gap_wait_ms;
use crate::store::{
    EntityState, EventSummary, find_event_seq, history, is_any_waiting, missing_versions,
    read_attempts, waiting_since,
};

/// The gate's decision about an event.
pub(super) enum Gate {
    /// The event may be applied.
    Open(Comparison),
    /// The event waits for earlier versions until this time.
    WaitsUntil(i64),
}

/// The result of comparing an event with its entity, and any anomalies found.
#[derive(Clone, Copy)]
pub(super) struct Comparison {
    pub(super) standing: Standing,
    pub(super) has_version_conflict: bool,
    pub(super) is_version_regressed: bool,
    pub(super) gap_timed_out: bool,
    /// Whether the event is from before its entity's reset, and so older than all that came after, whatever its position is.
    pub(super) precedes_reset: bool,
    /// The tie-breaker that was used, if the entity's last event has the same version, time and rank.
    pub(super) tie: Option<TieRule>,
}

/// Decides whether an event may be applied. The caller looks up `last_reset` and `has_version_conflict`.
pub(super) async fn gate(
    conn: &mut Conn<'_>,
    prepared: &Prepared,
    entity: Option<(&EntityKey, &EntityState)>,
    last_reset: Option<i64>,
    has_version_conflict: bool,
    now_ms: i64,
) -> Result<Gate> {
    let Some((key, state)) = entity else {
        return Ok(Gate::Open(Comparison::NEWER));
    };
    let mut comparison = compare_with_entity(conn, prepared, (key, state), last_reset).await?;
    if comparison.standing == Standing::Newer {
        match gap(conn, prepared, key, state, now_ms).await? {
            Gap::Closed => {}
            Gap::WaitsUntil(until) => return Ok(Gate::WaitsUntil(until)),
            Gap::TimedOut => comparison.gap_timed_out = true,
        }
    }
    comparison.has_version_conflict = has_version_conflict;
    Ok(Gate::Open(comparison))
}

/// Compares an event with its entity's last one.
pub(super) async fn compare_with_entity(
    conn: &mut Conn<'_>,
    prepared: &Prepared,
    (key, state): (&EntityKey, &EntityState),
    last_reset: Option<i64>,
) -> Result<Comparison> {
    let (event, mut comparison) = (&prepared.event, Comparison::NEWER);
    (comparison.standing, comparison.tie) = PositionedEvent::of(prepared, key)
        .compare(conn, state.position.as_ref())
        .await?;
    if let Some(standing) =
        compare_with_untimed(conn, prepared, key, state, comparison.standing).await?
    {
        comparison.standing = standing;
    }
    if comparison.standing == Standing::Stale(Reason::AlreadyApplied) {
        // An event that changed no row has nothing to repeat, and its row may be there by now.
        let mut attempts = read_attempts(conn, event.seq).await?;
        attempts.retain(|attempt| attempt.was_newest);
        if attempts
            .last()
            .is_some_and(|last| last.reason == Some(Reason::Unchanged))
        {
            comparison.standing = Standing::Newer;
        }
    } else if let Some(reset) = last_reset
        && precedes_reset(conn, event, (key, state), reset).await?
    {
        (comparison.standing, comparison.precedes_reset) =
            (Standing::Stale(Reason::OlderTime), true);
    }
    comparison.is_version_regressed = state
        .position
        .as_ref()
        .is_some_and(|position| is_regressed(&event.position, position));
    Ok(comparison)
}

/// Returns whether an event belongs to what a reset has discarded.
///
/// Say a sender is restored after version 9, and its new version 1 is ignored. After the reset, a replay must apply version 1, and
/// not version 9. If the events have times, those show which came before the restore. Otherwise version 9 is discarded only
/// after version 1 has been applied.
async fn precedes_reset(
    conn: &mut Conn<'_>,
    event: &ClaimedEvent,
    (key, state): (&EntityKey, &EntityState),
    reset_ms: i64,
) -> Result<bool> {
    if event.received_at > reset_ms {
        return Ok(false);
    }
    let restored_after = last_before_restore(&history(conn, key).await?);
    if restored_after
        .zip(event.position.occurred_at)
        .is_some_and(|(last, own)| own <= last)
    {
        return Ok(true);
    }
    let Some(last) = &state.position else {
        return Ok(false);
    };
    if !was_applied_by(conn, event.seq, reset_ms).await? {
        return Ok(false);
    }
    Ok(match find_event_seq(conn, key, &last.event_id).await? {
        Some(seq) => !was_applied_by(conn, seq, reset_ms).await?,
        None => true,
    })
}

/// Returns the time of the highest version before the sender started over, if it has. `events` is in arrival order.
fn last_before_restore(events: &[EventSummary]) -> Option<i64> {
    let mut highest = &events.first()?.position;
    for EventSummary { position, .. } in events {
        if is_regressed(position, highest) {
            return highest.occurred_at;
        } else if position.version > highest.version {
            highest = position;
        }
    }
    None
}

/// Returns whether an event had been its entity's newest by a time. If its earlier attempts are pruned, a replay is its first
/// record, and the answer is yes.
async fn was_applied_by(conn: &mut Conn<'_>, seq: i64, time_ms: i64) -> Result<bool> {
    let attempts = read_attempts(conn, seq).await?;
    Ok(attempts.first().is_some_and(|first| first.is_replay)
        || attempts
            .iter()
            .any(|attempt| attempt.was_newest && attempt.started_at <= time_ms))
}

/// Whether earlier versions are missing, for a source with contiguous versions.
enum Gap {
    /// No earlier version is missing.
    Closed,
    /// The event waits for earlier versions until this time.
    WaitsUntil(i64),
    /// The earlier versions did not arrive in time.
    TimedOut,
}

/// How often an event whose gap timed out checks whether lower waiting versions are done.
const RECHECK_MS: i64 = 1000;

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
    let current_version = state
        .position
        .as_ref()
        .and_then(|position| position.version);
    let expected = match (current_version, ordering.first_version) {
        (Some(version), _) => Some(version.saturating_add(1)),
        (None, first) => first,
    };
    // If the first version is unknown, the entity starts with the lowest one that arrives before the timeout.
    if let Some(expected) = expected
        && (version <= expected || missing_versions(conn, key, expected, version).await? == 0)
    {
        return Ok(Gap::Closed);
    }
    // The timeout starts when the first version after the gap arrives, so that it ends for all of them together.
    let until = waiting_since(conn, key, version)
        .await?
        .unwrap_or(event.received_at)
        .saturating_add(wait_ms);
    if now_ms < until {
        return Ok(Gap::WaitsUntil(until));
    }
    // Events after a gap are still applied in order. The lower version wakes this one.
    if is_any_waiting(conn, key, expected.unwrap_or(0), version).await? {
        return Ok(Gap::WaitsUntil(now_ms.saturating_add(RECHECK_MS)));
    }
    Ok(Gap::TimedOut)
}

impl Comparison {
    pub(super) const NEWER: Self = Self {
        standing: Standing::Newer,
        has_version_conflict: false,
        is_version_regressed: false,
        gap_timed_out: false,
        precedes_reset: false,
        tie: None,
    };

    /// Returns whether a newer event of the entity was applied. An event that is applied again is still the newest.
    pub(super) fn is_late(&self) -> bool {
        !matches!(
            self.standing,
            Standing::Newer | Standing::Stale(Reason::AlreadyApplied)
        )
    }

    /// Returns the reason to store with the event's status: an anomaly, or else why the event is stale.
    pub(super) fn reason(&self) -> Option<Reason> {
        match self.standing {
            Standing::Stale(reason) => self.anomaly().or(Some(reason)),
            Standing::Newer => self.anomaly(),
        }
    }

    /// Returns what is wrong with the sender's versions, if anything is.
    pub(super) fn anomaly(&self) -> Option<Reason> {
        if self.has_version_conflict {
            Some(Reason::VersionConflict)
        } else if self.is_version_regressed {
            Some(Reason::VersionRegressed)
        } else if self.gap_timed_out {
            Some(Reason::GapTimedOut)
        } else {
            None
        }
    }
}
