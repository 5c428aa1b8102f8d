//! What a message to an application's handlers has beyond other messages.

/// An event's place for an application's handlers, and why it is sent again, if it is.
#[derive(Clone, Debug, Default)]
pub struct HandlerPosition {
    /// The text of its sort key.
    pub sort_key: String,
    /// The time of a forced replay, which gives the event another receipt.
    pub replayed_at: Option<i64>,
    /// Whether the event is sent again because a tie was revised. Only `latest` handlers run then.
    pub is_latest_only: bool,
}

/// The stored sort key of an event that a library orders together with those of other entities, as the payment attempts of one order.
///
/// A node of 0.1.2 sends all of it as the position within the event's own entity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SharedOrder<'k> {
    /// The event's place in that order.
    pub position: &'k str,
    /// A digest that identifies the order.
    pub id: &'k str,
    /// The event's place among those of other orders and entities.
    pub time: &'k str,
}

impl<'k> SharedOrder<'k> {
    /// Returns `None` for the key of an event that is ordered within its entity.
    pub fn parse(sort_key: &'k str) -> Option<Self> {
        let (position, rest) = sort_key.split_once('~')?;
        let (id, time) = rest.split_once('~')?;
        Some(Self { position, id, time })
    }
}

impl std::fmt::Display for SharedOrder<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}~{}~{}", self.position, self.id, self.time)
    }
}
