//! The extra fields of a message that goes to an application's handlers.

/// An event's position as an application's handlers get it, and why the event is sent again, if it
/// is.
#[derive(Clone, Debug, Default)]
pub struct HandlerPosition {
    /// The text of its sort key.
    pub sort_key: String,
    /// The time of a forced replay, which gives the event another receipt in the application.
    pub replayed_at: Option<i64>,
    /// Whether the event is sent again because a tie was revised. Only `latest` handlers run then.
    pub is_latest_only: bool,
}

/// The stored sort key of an event that is ordered together with the events of other entities, such
/// as the payment attempts of one order. Its text is `position~id~time`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SharedOrder<'k> {
    /// The event's position within the shared order.
    pub position: &'k str,
    /// A digest that identifies the order.
    pub id: &'k str,
    /// The event's position among the events of other orders and entities.
    pub time: &'k str,
}

impl<'k> SharedOrder<'k> {
    /// Parses a stored sort key. Returns `None` if its event is ordered only within its own entity.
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
