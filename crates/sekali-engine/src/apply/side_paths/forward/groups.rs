//! The transactions that the concurrent forwards of a source share: one before the calls, and one after them.
//!
//! Each call is still a request of its own, so no answer waits for a slow call to end.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use sekali_model::in_flight::InFlight;
use sekali_model::placed::HandlerPosition;

use crate::apply::prepare::MatchedEvent;
use crate::queue::group::TaskGroup;
use crate::sources::source::Sources;
use crate::store::Leases;

/// How many groups of one kind may run at once for a source, if the first is slow.
const AT_ONCE: usize = 4;

/// With this many calls in flight, the application is the bottleneck, and larger commits leave it more of the machine.
const MANY_CALLS: usize = 16;
/// The longest that an answer waits for those calls.
const MAX_GATHER: Duration = Duration::from_millis(20);

/// The groups of each source that forwards. Clones share them.
#[derive(Clone)]
pub(crate) struct AllForwardGroups(Arc<HashMap<Arc<str>, ForwardGroups>>);

/// The groups of one source.
pub(crate) struct ForwardGroups {
    pub(crate) orders: TaskGroup<Arc<MatchedEvent>, ForwardOrder>,
    /// Takes an answered event with its request's lease, and yields the group's leases after the commit.
    pub(crate) commits: TaskGroup<(MatchedEvent, Leases), Arc<Leases>>,
    /// Counts the calls of the application.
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
    /// Waits until half of the calls have ended, if there are many.
    pub(crate) async fn gather(&self) {
        let mut calls = self.calls.subscribe();
        let at_first = *calls.borrow_and_update();
        if at_first >= MANY_CALLS {
            let _ = tokio::time::timeout(MAX_GATHER, calls.wait_for(|left| *left <= at_first / 2))
                .await;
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

/// An event's order before it is forwarded.
#[derive(Default)]
pub(crate) struct ForwardOrder {
    /// Whether a newer event of the entity was already applied.
    pub(crate) is_late: bool,
    /// Its place for an application's handlers. A plain forward has none.
    pub(crate) placed: HandlerPosition,
    /// The events that it shows to be newer than the handlers were told.
    pub(crate) raised: Vec<RaisedEvent>,
}

/// Another event that is sent again with a higher key.
pub(crate) struct RaisedEvent {
    pub(crate) prepared: MatchedEvent,
    pub(crate) placed: HandlerPosition,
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
