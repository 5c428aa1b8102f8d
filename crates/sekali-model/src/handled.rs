//! What an application says about its handlers.
//! `docs/reference/app-protocol.md` specifies each field.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::pattern::matches_pattern;

/// The lists in a library's answer. Most of them hold the names of handlers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct HandlerReport {
    /// Whether the event already had a receipt. `ran` and `late` then come from that receipt.
    pub duplicate: bool,
    /// The handlers whose work is committed.
    pub ran: Vec<String>,
    /// The `latest` handlers that did not run, because they had already received a newer event.
    pub late: Vec<String>,
    /// The matching handlers whose `when` was false.
    pub skipped: Vec<String>,
    /// The matching handlers that are not in the event's receipt, if that receipt names other
    /// handlers.
    pub missed: Vec<String>,
    /// The matching handlers that did not get a fetched object, because its effect does not allow
    /// that.
    pub withheld: Vec<String>,
    /// The task's name for each call that this request has finished.
    pub tasks: Vec<String>,
    /// The task's name for each call that has not run yet.
    pub pending: Vec<String>,
    /// The handlers that wrote outside of their transaction without declaring it.
    pub beside: Vec<String>,
    /// The handlers that used `outside`.
    pub outside: Vec<String>,
    /// The sources that have handlers. Only set if the event's source has none.
    pub sources: Vec<String>,
    /// The event types that the source's handlers are registered for. Only set if none of them ran.
    pub types: Vec<String>,
    /// All handlers, if the request asked for them. A receiver need not list them.
    pub handlers: Option<Vec<Registration>>,
    /// Whether those handlers are strict.
    pub strict: bool,
}

impl HandlerReport {
    /// Lists the handlers that are done with the event: those that ran, and those for which it was
    /// late.
    pub fn finished(&self) -> impl Iterator<Item = &String> {
        self.ran.iter().chain(&self.late)
    }

    /// Returns whether a handler is among [`Self::finished`].
    pub fn has_finished(&self, handler: &str) -> bool {
        self.finished().any(|name| name == handler)
    }
}

/// A handler and the events that it handles.
/// One handler may be registered several times, for further types.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    /// The handler's name, which no other handler of its source has.
    pub name: String,
    /// When it runs.
    pub kind: HandlerKind,
    /// The id of its source, as the application spells it.
    pub source: String,
    /// Its event types, in which `*` matches any text.
    pub types: Vec<String>,
}

impl Registration {
    /// Returns whether the handler is registered for events of this source and type.
    pub fn matches(&self, source: &str, event_type: &str) -> bool {
        let mut patterns = self.types.iter();
        self.source == source && patterns.any(|pattern| matches_pattern(pattern, event_type))
    }
}

/// When a handler runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HandlerKind {
    /// For every event.
    Each,
    /// For an event that is the newest of its group.
    Latest,
    /// After the commit.
    After,
    /// A kind that only a newer library knows.
    /// Without this variant, that library's answers could not be parsed.
    #[serde(other)]
    Other,
}

impl fmt::Display for HandlerKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

/// An application's answer about one event.
#[derive(Clone, Copy, Debug)]
pub struct HandlerResults<'a> {
    /// The destination's id, or `None` for the forward of the event's source.
    pub destination: Option<&'a str>,
    /// The event's source.
    pub source: &'a str,
    /// The event's type.
    pub event_type: &'a str,
    /// When the event arrived, in milliseconds UTC.
    pub received_at: i64,
    /// Whether the request was for every handler, and not only for `latest` or for one name.
    pub is_for_all: bool,
    /// Whether the result was `done`.
    pub is_done: bool,
    /// What the answer says.
    pub report: &'a HandlerReport,
}
