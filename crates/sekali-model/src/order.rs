//! An event's position, and the settings that say how positions are compared.
//! `sekali-order` has the rules.

use serde::{Deserialize, Serialize};

/// The start of an imported object's event id.
///
/// The stored order has only positions, and cannot ask the inbox where an event came from.
/// So the id itself has to show it.
pub const IMPORT_PREFIX: &str = "(import)";

/// An event's position in its entity's order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Position {
    /// The sender's version of the entity.
    pub version: Option<i64>,
    /// When it happened, in nanoseconds UTC.
    pub occurred_at: Option<i64>,
    /// The rank of the event's type. Of two events with the same version and time, the one with the
    /// higher rank is newer.
    pub rank: i64,
    /// The event's id.
    pub event_id: String,
}

impl Position {
    /// Returns whether the event is an imported object, which no sender has sent.
    pub fn is_import(&self) -> bool {
        self.event_id.starts_with(IMPORT_PREFIX)
    }

    /// Returns whether the event has a version or a time to be ordered by.
    pub fn is_placed(&self) -> bool {
        self.version.is_some() || self.occurred_at.is_some()
    }

    /// Returns the position that this event gets if it is ordered directly after `last`.
    /// It takes the version and time of `last`.
    ///
    /// Example: an update has the time 10:00. Then a deletion arrives that has no time.
    /// The entity's position stays at 10:00, so a late update of 09:59 is still older.
    pub fn behind(&self, last: &Self) -> Self {
        Self {
            version: last.version,
            occurred_at: last.occurred_at,
            rank: self.rank.max(last.rank),
            event_id: self.event_id.clone(),
        }
    }
}

/// How to treat an event whose version its entity already has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum EqualVersion {
    /// The event that was applied first wins.
    #[default]
    Ignore,
    /// Time, rank and id decide.
    TieBreak,
}

/// The tie-breaker for events with the same version, time and rank, if the sender provides no
/// sequence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Tie {
    /// The higher event id wins. This is arbitrary, but independent of the arrival order.
    #[default]
    Id,
    /// The event received later wins. This is usually right.
    Arrival,
}

/// The rule that broke a tie between two events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum TieRule {
    /// The sender's own sequence.
    Sequence,
    /// The later arrival.
    Arrival,
    /// The higher event id.
    Id,
}

impl TieRule {
    /// Returns the stable code.
    pub const fn code(self) -> &'static str {
        match self {
            Self::Sequence => "sequence",
            Self::Arrival => "arrival",
            Self::Id => "id",
        }
    }
}

/// Whether one effect follows the order of its entity.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum EffectOrder {
    /// Stale events skip the effect.
    #[default]
    LatestWins,
    /// The effect runs once for every event.
    None,
}
