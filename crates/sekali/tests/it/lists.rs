//! Filters for event lists.

use sekali_engine::store::EventFilter;
use sekali_model::reason::Reason;
use sekali_status::reports::ListEvents;

use super::support::{Rig, START_MS, docs, update};

/// Returns a query for the newest events that match `filter`.
pub(super) fn newest(limit: i64, filter: EventFilter) -> ListEvents {
    ListEvents {
        filter,
        before_seq: None,
        limit,
    }
}

#[tokio::test]
async fn events_are_filtered_by_reason_and_time_received() {
    let rig = Rig::start(&docs("retry = { max_attempts = 1 }")).await;
    for (id, version) in [("new", 2), ("old", 1)] {
        rig.accept("docs", update(id, "d", version)).await;
        rig.drain().await;
        rig.advance(60_000);
    }
    rig.script("create trigger broken before insert on docs begin select fail(); end")
        .await
        .unwrap();
    rig.accept("docs", update("dead", "other", 1)).await;
    rig.settled("dead", "dead_letter").await;
    let list = async |filter: EventFilter| {
        rig.engine
            .store()
            .read(newest(9, filter))
            .await
            .unwrap()
            .events
            .into_iter()
            .map(|event| event.event_id)
            .collect::<Vec<_>>()
            .join(" ")
    };
    for (reason, id) in [
        (Reason::OlderVersion, "old"),
        (Reason::EffectFailed, "dead"),
        (Reason::Constraint, ""),
    ] {
        let reason = Some(reason);
        let found = list(EventFilter {
            reason,
            ..EventFilter::default()
        });
        assert_eq!(found.await, id, "{reason:?}");
    }
    let minute = |number: i64| Some(START_MS + number * 60_000);
    for (since_ms, until_ms, ids) in [
        (None, None, "dead old new"),
        (minute(1), None, "dead old"),
        (None, minute(1), "new"),
        (minute(1), minute(2), "old"),
        (minute(3), None, ""),
    ] {
        let filter = EventFilter {
            since_ms,
            until_ms,
            ..EventFilter::default()
        };
        assert_eq!(list(filter).await, ids, "{since_ms:?} {until_ms:?}");
    }
}
