//! Compares events with their entities before they are forwarded. The concurrent forwards of a source share a transaction for that.

use std::collections::HashSet;
use std::future::ready;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_model::placed::HandlerPosition;
use sekali_model::reason::Status;
use sekali_order::{DecisionMode, EventSummary};

use super::groups::{ForwardOrder, RaisedEvent};
use crate::apply::decide::place;
use crate::apply::load::{OwnerCache, SnapshotLoader};
use crate::apply::prepare::{MatchedEvent, prepare_stored};
use crate::apply::worker::Worker;
use crate::apply::write::messages::forced_replay;
use crate::sources::source::Sources;
use crate::store::entities::read_entities;
use crate::store::{lock_entities, record_positions};

impl Worker {
    /// Compares an event with its entity, and places it if it goes to an application's handlers.
    pub(super) async fn order_forward(&self, prepared: &Arc<MatchedEvent>) -> Result<ForwardOrder> {
        if let Some(groups) = self.forward_groups.get(&prepared.source.id) {
            let max_len = || ready(self.claims.limits.apply_len);
            let run = |events| async { self.order_all(events).await.unwrap_or_default() };
            if let Some(order) = groups.orders.join(prepared.clone(), max_len, run).await {
                return Ok(order);
            }
        }
        // Alone, so that only a faulty event fails.
        let mut alone = self.order_all(vec![prepared.clone()]).await?;
        Ok(alone.pop().unwrap_or_default())
    }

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
    fn new(
        prepared: MatchedEvent,
        status: Option<Status>,
        placed: HandlerPosition,
    ) -> Option<Self> {
        let is_in_flight = match status {
            Some(Status::Received) => prepared.event.waited_for.is_none(),
            status => status == Some(Status::Processing),
        };
        prepared.payload.is_some().then_some(Self {
            prepared,
            placed,
            is_in_flight,
        })
    }
}

/// Orders events of one source, each as if it came after the one before.
struct OrderForwards {
    events: Vec<Arc<MatchedEvent>>,
    sources: Sources,
}

impl OrderForwards {
    /// Returns whether keys depend on other events. Those in flight then have to find each other.
    fn writes(&self) -> bool {
        let needs_history = |prepared: &Arc<MatchedEvent>| {
            is_for_app(prepared) && prepared.source.mapping.orders_by_history()
        };
        self.events.iter().any(needs_history)
    }
}

fn is_for_app(prepared: &MatchedEvent) -> bool {
    let forward = prepared.source.forward.as_ref();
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
            .map(|prepared| prepared.event.entity())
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
        let position = |index: usize| {
            let event = &self.events[index].event;
            let key = keys[index].as_ref()?;
            writes.then_some((key, event.position.version, event.seq))
        };
        // An entity's second event is recorded at its own turn. Otherwise the first would raise an event that was never sent.
        let mut seen = HashSet::new();
        let is_first: Vec<bool> = keys.iter().map(|key| seen.insert(key)).collect();
        let firsts: Vec<_> = (0..keys.len())
            .filter(|index| is_first[*index])
            .filter_map(position)
            .collect();
        record_positions(conn, firsts.into_iter()).await?;
        let mut orders = Vec::with_capacity(keys.len());
        for (index, prepared) in self.events.iter().enumerate() {
            if !is_first[index] {
                record_positions(conn, position(index).into_iter()).await?;
            }
            orders.push(order(conn, &mut loader, prepared).await?);
        }
        Ok(orders)
    }
}

async fn order(
    conn: &mut Conn<'_>,
    loader: &mut SnapshotLoader<'_>,
    prepared: &MatchedEvent,
) -> Result<ForwardOrder> {
    let (comparison, placement) = place(
        conn,
        loader,
        prepared,
        DecisionMode::Forward,
        is_for_app(prepared),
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
    for other in &placement.forwarded_earlier {
        raised.extend(raise_overtaker(conn, loader, prepared, other).await?);
    }
    for (other, placed) in placement.raised {
        let stored = prepare_stored(conn, &prepared.source, other.seq, |_| false).await?;
        raised.extend(stored.and_then(|stored| RaisedEvent::new(stored, other.status, placed)));
    }
    let placed = HandlerPosition {
        sort_key: placement.sort_key.to_string(),
        replayed_at: forced_replay(conn, &prepared.event, None).await?,
        is_latest_only: false,
    };
    Ok(ForwardOrder {
        is_late,
        placed,
        raised,
    })
}

/// Gives a new key to an event that overtook one without a time, unless it is late.
async fn raise_overtaker(
    conn: &mut Conn<'_>,
    loader: &mut SnapshotLoader<'_>,
    untimed: &MatchedEvent,
    other: &EventSummary,
) -> Result<Option<RaisedEvent>> {
    let Some(prepared) = prepare_stored(conn, &untimed.source, other.seq, |_| false).await? else {
        return Ok(None);
    };
    Ok(
        match place(conn, loader, &prepared, DecisionMode::Forward, true, None).await? {
            (comparison, Some(placement)) if !comparison.is_late() => {
                let placed = HandlerPosition {
                    sort_key: placement.sort_key.to_string(),
                    replayed_at: None,
                    is_latest_only: true,
                };
                RaisedEvent::new(prepared, other.status, placed)
            }
            _ => None,
        },
    )
}
