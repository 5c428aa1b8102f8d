//! Compares events with their entities before they are forwarded.
//! The concurrent forwards of a source share a transaction for that.

use std::collections::HashSet;
use std::future::ready;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_model::placed::HandlerPosition;
use sekali_model::reason::Status;
use sekali_order::{DecisionMode, EventSummary};
use sekali_sources::Sources;

use super::groups::{ForwardOrder, RaisedEvent};
use crate::apply::decide::compare_for_sending;
use crate::apply::load::{OwnerCache, SnapshotLoader};
use crate::apply::prepare::{MatchedEvent, prepare_stored};
use crate::apply::worker::Worker;
use crate::apply::write::earlier_runs::EarlierRuns;
use crate::store::entities::read_entities;
use crate::store::{lock_entities, record_positions};

impl Worker {
    /// Compares an event with its entity, and gives it a sort key if it goes to an application's
    /// handlers.
    pub(super) async fn order_forward(&self, matched: &Arc<MatchedEvent>) -> Result<ForwardOrder> {
        if let Some(groups) = self.forward_groups.get(&matched.source.id) {
            let max_len = || ready(self.claims.limits.apply_len);
            let run = |events| async { self.order_all(events).await.unwrap_or_default() };
            if let Some(order) = groups.orders.join(matched.clone(), max_len, run).await {
                return Ok(order);
            }
        }

        // If the shared transaction has failed, each of its events tries again alone, so that only
        // the faulty one fails.
        let mut alone = self.order_all(vec![matched.clone()]).await?;
        Ok(alone.pop().unwrap_or_default())
    }

    /// Orders events in one transaction, and returns a result for each.
    async fn order_all(&self, events: Vec<Arc<MatchedEvent>>) -> Result<Vec<ForwardOrder>> {
        let store = &self.claims.store;
        let order = OrderForwards {
            events,
            sources: self.sources.clone(),
        };
        if order.writes() {
            store.write(order).await
        } else {
            store.read(order).await
        }
    }
}

impl RaisedEvent {
    /// Returns `None` if the event cannot be sent, because its body is gone.
    fn new(matched: MatchedEvent, status: Option<Status>, placed: HandlerPosition) -> Option<Self> {
        // An event that is leased through its chunk still has the status `Received`.
        // So that status counts as in flight too, unless the event is known to wait.
        let is_in_flight = match status {
            Some(Status::Received) => matched.event.waited_for.is_none(),
            Some(Status::Processing) => true,
            _ => false,
        };
        let has_body = matched.payload.is_some();
        if !has_body {
            return None;
        }
        Some(Self {
            matched,
            placed,
            is_in_flight,
        })
    }
}

/// Orders the events of one source in turn, with the same results as if each had a transaction to
/// itself.
struct OrderForwards {
    events: Vec<Arc<MatchedEvent>>,
    sources: Sources,
}

impl OrderForwards {
    /// Returns whether the transaction has to write. It does if a sort key can depend on the
    /// entity's other events. Events that are in flight together then have to find each other, so
    /// their positions are recorded before the calls.
    fn writes(&self) -> bool {
        let needs_history = |matched: &Arc<MatchedEvent>| {
            is_for_app(matched) && matched.source.mapping.orders_by_history()
        };
        self.events.iter().any(needs_history)
    }
}

/// Returns whether an event is forwarded to an application's handlers, with `format = "app"`.
fn is_for_app(matched: &MatchedEvent) -> bool {
    let forward = matched.source.forward.as_ref();
    forward.is_some_and(|forward| forward.app().is_some())
}

impl Transaction for OrderForwards {
    type Output = Vec<ForwardOrder>;
    const STEP: &'static str = "order an event before it is forwarded";

    fn runs_only_own_statements(&self) -> bool {
        true
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<ForwardOrder>> {
        let keys: Vec<_> = self
            .events
            .iter()
            .map(|matched| matched.event.entity())
            .collect();
        let entities = keys.iter().flatten().cloned();
        let writes = self.writes();
        let mut loader = SnapshotLoader::new(&self.sources, &OwnerCache::default(), 0);
        loader.snapshot.entities = if writes {
            let now = conn.now_ms().await.step(Self::STEP)?;
            lock_entities(conn, entities, now).await?
        } else {
            read_entities(conn, entities).await?
        };

        let position_to_record = |index: usize| {
            let event = &self.events[index].event;
            let key = keys[index].as_ref()?;
            if writes {
                Some((key, event.position.version, event.seq))
            } else {
                None
            }
        };

        // The first event of each entity is recorded now, all in one step. A later event of the
        // same entity is recorded only when its turn comes. Otherwise the first could raise an
        // event that was never sent.
        //
        // Example: the events are a1, b1, a2.
        // The positions of a1 and b1 are recorded, both are ordered, and then a2 follows.
        let mut seen = HashSet::new();
        let is_first: Vec<bool> = keys.iter().map(|key| seen.insert(key)).collect();
        let first_positions: Vec<_> = (0..keys.len())
            .filter(|index| is_first[*index])
            .filter_map(position_to_record)
            .collect();
        record_positions(conn, first_positions.into_iter()).await?;

        let mut orders = Vec::with_capacity(keys.len());
        for (index, matched) in self.events.iter().enumerate() {
            if !is_first[index] {
                record_positions(conn, position_to_record(index).into_iter()).await?;
            }
            orders.push(order_event(conn, &mut loader, matched).await?);
        }
        Ok(orders)
    }
}

/// Decides whether one event is late.
/// For an application's handlers, also computes its sort key and reads the events that it raises.
async fn order_event(
    conn: &mut Conn<'_>,
    loader: &mut SnapshotLoader<'_>,
    matched: &MatchedEvent,
) -> Result<ForwardOrder> {
    let (comparison, placement) = compare_for_sending(
        conn,
        loader,
        matched,
        DecisionMode::Forward,
        is_for_app(matched),
        None,
    )
    .await?;
    let is_late = comparison.is_late();
    let Some(placement) = placement else {
        return Ok(ForwardOrder {
            is_late,
            ..ForwardOrder::default()
        });
    };

    let mut raised = Vec::new();
    for earlier in &placement.forwarded_earlier {
        raised.extend(raise_forwarded_earlier(conn, loader, matched, earlier).await?);
    }
    for (other, placed) in placement.raised {
        let stored = prepare_stored(conn, &matched.source, other.seq, |_| false).await?;
        raised.extend(stored.and_then(|stored| RaisedEvent::new(stored, other.status, placed)));
    }

    let earlier = EarlierRuns::read(conn, &[&matched.event]).await?;
    let placed = HandlerPosition {
        sort_key: placement.sort_key.to_string(),
        replayed_at: earlier.forced_replay(matched.event.seq, None),
        is_latest_only: false,
    };
    Ok(ForwardOrder {
        is_late,
        placed,
        raised,
    })
}

/// Gives a new sort key to an event that arrived after the `untimed` one, but was forwarded before
/// it.
///
/// Returns `None` if that event is late, or if it or its body is gone.
async fn raise_forwarded_earlier(
    conn: &mut Conn<'_>,
    loader: &mut SnapshotLoader<'_>,
    untimed: &MatchedEvent,
    earlier: &EventSummary,
) -> Result<Option<RaisedEvent>> {
    let Some(matched) = prepare_stored(conn, &untimed.source, earlier.seq, |_| false).await? else {
        return Ok(None);
    };

    let (comparison, placement) =
        compare_for_sending(conn, loader, &matched, DecisionMode::Forward, true, None).await?;
    let Some(placement) = placement else {
        return Ok(None);
    };
    if comparison.is_late() {
        return Ok(None);
    }

    let placed = HandlerPosition {
        sort_key: placement.sort_key.to_string(),
        replayed_at: None,
        is_latest_only: true,
    };
    Ok(RaisedEvent::new(matched, earlier.status, placed))
}
