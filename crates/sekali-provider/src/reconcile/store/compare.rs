//! Compares listed events with the inbox, and admits those that are missing.

use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Select, ValueRows};
use sekali_db::{Conn, Kind, Transaction, Value};
use sekali_engine::store::Admit;
use sekali_engine::store::erasures::ErasureKey;
use sekali_model::event::{Delivery, EntityKey, Receipt, webhook_id};
use sekali_model::facts::EventOrigin;
use sekali_model::reason::Status;

const STEP: &str = "compare listed events with the inbox";

/// An event's key within its source.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct KeyInSource {
    pub(crate) scope: String,
    pub(crate) event_id: String,
}

/// A listed event that the inbox has.
#[derive(Clone, Copy)]
pub(crate) struct InboxMatch {
    pub(crate) status: Status,
    pub(crate) origin: EventOrigin,
}

/// Reads the status of events. Each event has a list of keys that it may be stored under.
pub(crate) struct FindStatuses {
    pub(crate) source: Arc<str>,
    pub(crate) events: Vec<Vec<KeyInSource>>,
}

static STATUS: Select = Select::new(
    "processing_status, origin",
    "webhook_inbox",
    "source = {0} and scope = {1} and event_id = {2}",
    &[Kind::Key, Kind::Key, Kind::Key],
);

impl Transaction for FindStatuses {
    /// One for each event. `None` if it is not stored.
    type Output = Vec<Option<InboxMatch>>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let erasure = ErasureKey::read(conn).await?;

        // Besides its plain id, an event may be stored under its `webhook_id`, or under its mask if
        // it was erased.
        let mut sought = Vec::new();
        for (event, keys) in self.events.iter().enumerate() {
            for KeyInSource { scope, event_id } in keys {
                sought
                    .extend([event_id.clone(), webhook_id(event_id)].map(|id| (event, scope, id)));
                sought.extend(
                    erasure
                        .as_ref()
                        .map(|key| (event, scope, key.event(&self.source, scope, event_id))),
                );
            }
        }

        let mut rows = ValueRows::with_capacity(3, sought.len());
        for (_, scope, event_id) in &sought {
            rows.push([&*self.source, scope, event_id].map(Value::Text));
        }
        let found = conn
            .select_all(&STATUS, &rows, |index, row| {
                let status: Option<Status> = row.get("processing_status")?;
                let origin = row
                    .get::<Option<EventOrigin>>("origin")?
                    .unwrap_or_default();
                Ok((index, status.map(|status| InboxMatch { status, origin })))
            })
            .await
            .step(STEP)?;

        let mut statuses: Self::Output = vec![None; self.events.len()];
        for (row, stored) in found {
            // A discarded event may have been replaced by its webhook.
            let known = &mut statuses[sought[row].0];
            if known.is_none_or(|known| known.status == Status::Discarded) {
                *known = stored;
            }
        }
        Ok(statuses)
    }
}

/// Finds the time of the first stored event of a type that came as a webhook, in milliseconds UTC.
pub(crate) struct FindFirstOfType {
    pub(crate) source: Arc<str>,
    pub(crate) event_type: String,
}

impl Transaction for FindFirstOfType {
    type Output = Option<i64>;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        Duration::from_mins(1)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<i64>> {
        let first = "select received_at from webhook_inbox where source = ? and event_type = ? and allowed_effects is null \
             and (origin = 'api' or origin is null) order by seq limit 1";
        let values = [&*self.source, &self.event_type].map(Value::Text);
        conn.query_value(first, &values).await.step(STEP)
    }
}

/// Finds when a source received its first webhook, in milliseconds UTC. If it received any before
/// `since_ms`, that one's time is returned instead. That is enough for the caller, and saves
/// reading all events of an old source.
pub(crate) struct FindOldest {
    pub(crate) source: Arc<str>,
    pub(crate) since_ms: i64,
}

impl Transaction for FindOldest {
    type Output = Option<i64>;
    const STEP: &'static str = STEP;

    fn within(&self) -> Duration {
        Duration::from_mins(1)
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<i64>> {
        let delivered = "from webhook_inbox where source = ? and origin is null";
        let values = [Value::Text(&self.source), self.since_ms.into()];
        let older = format!("select received_at {delivered} and received_at < ? limit 1");
        if let Some(at) = conn.query_value::<i64>(&older, &values).await.step(STEP)? {
            return Ok(Some(at));
        }

        let oldest = format!("select min(received_at) {delivered}");
        let found = conn.query_value::<Option<i64>>(&oldest, &values[..1]).await;
        found.step(STEP).map(Option::flatten)
    }
}

/// Reads whether any event of a source has a tenant.
pub(crate) struct SourceHasTenants(pub(crate) Arc<str>);

impl Transaction for SourceHasTenants {
    type Output = bool;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        const ANY: &str =
            "select 1 from webhook_inbox where source = ? and scope > '' order by scope limit 1";
        let found = conn
            .fetch_one(ANY, &[Value::Text(&self.0)], |_| Ok(()))
            .await;
        Ok(found.step(STEP)?.is_some())
    }
}

/// Lists the tenants of a source's events.
/// The empty one counts only if a usable webhook or an object had it.
pub(crate) struct ListTenants(pub(crate) Arc<str>);

impl Transaction for ListTenants {
    type Output = Vec<String>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<String>> {
        // One step through the unique key for each tenant, instead of a scan of all events.
        const NEXT: &str =
            "select scope from webhook_inbox where source = ? and scope > ? order by scope limit 1";
        let own = "select scope from webhook_inbox where source = ? and scope = '' and event_type <> 'unknown' and (origin is null or origin = 'api') limit 1";
        let source = Value::Text(&self.0);
        let mut tenants = Vec::from_iter(
            conn.query_value::<String>(own, &[source])
                .await
                .step(STEP)?,
        );
        loop {
            let last = tenants.last().map_or("", String::as_str);
            match conn
                .query_value(NEXT, &[source, Value::Text(last)])
                .await
                .step(STEP)?
            {
                Some(tenant) => tenants.push(tenant),
                None => return Ok(tenants),
            }
        }
    }
}

/// Reads whether an event changed an entity after a time.
pub(crate) struct IsChangedSince {
    pub(crate) entity: EntityKey,
    pub(crate) at_ms: i64,
}

impl Transaction for IsChangedSince {
    type Output = bool;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        const UPDATED: &str = "select updated_at from webhook_entities where source = ? and scope = ? and entity_type = ? and entity_id = ?";
        let key = &self.entity;
        let key = [&*key.source, &key.scope, &key.entity_type, &key.entity_id].map(Value::Text);
        let updated = conn.query_value::<i64>(UPDATED, &key).await;
        Ok(updated.step(STEP)? > Some(self.at_ms))
    }
}

/// Admits listed events like deliveries.
/// It needs no running engine, so a command can do it beside the server.
pub(crate) struct AdmitListed(pub(crate) Arc<[Delivery]>);

impl Transaction for AdmitListed {
    type Output = Vec<Receipt>;
    const STEP: &'static str = "store missing events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<Receipt>> {
        conn.wake_nodes().await?;
        let admit = Admit {
            deliveries: self.0.clone(),
            lease: None,
        };
        Ok(admit.run(conn).await?.receipts)
    }
}
