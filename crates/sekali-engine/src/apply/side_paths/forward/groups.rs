//! The transactions that the concurrent forwards of a source share: one before the calls, and one
//! after them.
//!
//! Each call is still a separate request, so no answer waits for a slow call to end.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use sekali_model::in_flight::InFlight;
use sekali_model::placed::HandlerPosition;
use sekali_sources::Sources;

use crate::apply::prepare::MatchedEvent;
use crate::queue::group::TaskGroup;
use crate::store::Leases;

/// How many groups of one kind may run at once for a source, if the first is slow.
const AT_ONCE: usize = 4;

/// With this many calls in flight, the application is the bottleneck, and larger commits leave it
/// more of the machine.
const MANY_CALLS: usize = 16;
/// The longest that a commit waits for half of those calls to end.
const MAX_GATHER: Duration = Duration::from_millis(20);

/// The groups of each source that forwards. Clones share them.
#[derive(Clone)]
pub(crate) struct AllForwardGroups(Arc<HashMap<Arc<str>, ForwardGroups>>);

/// The groups of one source.
pub(crate) struct ForwardGroups {
    /// The transaction before the calls, which compares each event with its entity.
    pub(crate) orders: TaskGroup<Arc<MatchedEvent>, ForwardOrder>,
    /// The transaction after the calls. It takes an answered event with its request's lease, and
    /// returns the group's leases after the commit.
    pub(crate) commits: TaskGroup<(MatchedEvent, Leases), Arc<Leases>>,
    /// Counts the calls of the application that are in flight.
    pub(crate) calls: InFlight,
}

impl Default for ForwardGroups {
    fn default() -> Self {
        Self {
            orders: TaskGroup::new(AT_ONCE),
            commits: TaskGroup::new(AT_ONCE),
            calls: InFlight::default(),
        }
    }
}

impl ForwardGroups {
    /// If many calls are in flight, waits briefly for half of them to end, so that their answers
    /// can share the next commit.
    pub(crate) async fn gather(&self) {
        let mut calls = self.calls.subscribe();
        let initial_calls = *calls.borrow_and_update();
        if initial_calls >= MANY_CALLS {
            let half_ended = calls.wait_for(|in_flight| *in_flight <= initial_calls / 2);
            let _ = tokio::time::timeout(MAX_GATHER, half_ended).await;
        }
    }
}

impl AllForwardGroups {
    pub(crate) fn of(sources: &Sources) -> Self {
        let forwarding = sources.iter().filter(|source| source.forward.is_some());
        Self(Arc::new(
            forwarding
                .map(|source| (source.id.clone(), ForwardGroups::default()))
                .collect(),
        ))
    }

    pub(crate) fn get(&self, source: &str) -> Option<&ForwardGroups> {
        self.0.get(source)
    }
}

/// How an event compares with the other events of its entity, before it is forwarded.
#[derive(Default)]
pub(crate) struct ForwardOrder {
    /// Whether a newer event of the entity was already applied.
    pub(crate) is_late: bool,
    /// The event's sort key for an application's handlers.
    /// A plain forward has none, and leaves this at its default.
    pub(crate) placed: HandlerPosition,
    /// The other events that this one reveals to be newer than their sort keys said.
    pub(crate) raised: Vec<RaisedEvent>,
}

/// An event that is sent to the handlers again, with a higher sort key.
pub(crate) struct RaisedEvent {
    pub(crate) matched: MatchedEvent,
    /// The higher sort key.
    pub(crate) placed: HandlerPosition,
    /// Whether another attempt may be forwarding this event right now, with its old key.
    pub(crate) is_in_flight: bool,
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_commit_waits_only_for_half_of_many_calls() {
        let groups = ForwardGroups::default();
        let mut calls: Vec<_> = (1..MANY_CALLS).map(|_| groups.calls.enter(1)).collect();
        assert!(groups.gather().now_or_never().is_some());

        calls.push(groups.calls.enter(1));
        let mut gathering = std::pin::pin!(groups.gather());
        assert!(gathering.as_mut().now_or_never().is_none());
        calls.truncate(MANY_CALLS / 2);
        assert!(gathering.now_or_never().is_some());

        let _hanging = groups.calls.enter(MANY_CALLS);
        groups.gather().await;
    }
}
