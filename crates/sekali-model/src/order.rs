//! An event's position, and the settings that say how positions are compared. `sekali-order` has the rules.

use serde::{Deserialize, Serialize};

/// Starts the event id of an imported object. The stored order has only positions, so it cannot ask the inbox.
pub const IMPORT_PREFIX: &str = "(import)";

/// An event's position in its entity's order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Position {
    /// The sender's version of the entity.
    pub version: Option<i64>,
    /// When it happened, in nanoseconds UTC.
    pub occurred_at: Option<i64>,
    /// The rank of its type at equal times.
    pub rank: i64,
    /// The event's id.
    pub event_id: String,
}

impl Position {
    /// Returns whether its event is an imported object, which no sender has sent.
    #[doc(hidden)]
    pub fn is_import(&self) -> bool {
        self.event_id.starts_with(IMPORT_PREFIX)
    }

    /// Returns whether it has a version or a time.
    #[doc(hidden)]
    pub fn is_placed(&self) -> bool {
        self.version.or(self.occurred_at).is_some()
    }

    /// Returns the position of this event if it directly follows `last`.
    #[doc(hidden)]
    pub fn behind(&self, last: &Self) -> Self {
        Self {
            rank: self.rank.max(last.rank),
            event_id: self.event_id.clone(),
            ..*last
        }
    }
}

/// How to treat an event whose version its entity already has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EqualVersion {
    /// The event that was applied first wins.
    #[default]
    Ignore,
    /// Time, rank and id decide.
    TieBreak,
}

/// The tie-breaker for events with the same version, time and rank, if the sender provides no sequence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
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
#[serde(rename_all = "snake_case")]
pub enum EffectOrder {
    /// Stale events skip the effect.
    #[default]
    LatestWins,
    /// The effect runs once for every event.
    None,
}
