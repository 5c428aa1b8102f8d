//! Reads the states that `fetch_customers` has stored, and the customers whose read is overdue.

use std::collections::BTreeSet;

use bytes::Bytes;
use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value};
use sekali_engine::store::find_event;
use sekali_model::event::{CUSTOMER_STATE, CustomerKey};
use sekali_model::reason::Status;
use serde::{Deserialize, Serialize};

/// How many events one transaction looks at while it lists customers.
const PAGE_LEN: i64 = 5000;

/// Why a state was read. A state's payload lists these under `causes`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StateCause {
    /// The type of the event, or `refresh`.
    #[serde(rename = "type")]
    pub event_type: String,
    /// The event's id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
}

impl StateCause {
    /// Creates the cause that is an event.
    pub fn event(event_type: String, id: Option<String>) -> Self {
        Self { event_type, id }
    }

    /// Creates the cause of a state that a library or a command has asked for.
    pub fn refresh() -> Self {
        Self::event("refresh".to_owned(), None)
    }

    /// Creates the cause of a state that a command has copied from a stored one.
    pub fn refresh_from_stored() -> Self {
        Self::event("refresh --stored".to_owned(), None)
    }
}

/// A customer's stored state.
pub struct StoredState {
    /// The number of its event.
    pub seq: i64,
    /// Its position, which is about when it was read, in nanoseconds UTC.
    pub position_ns: i64,
    /// Its payload.
    pub body: Bytes,
    /// What became of it at each destination.
    pub answers: Vec<StateAnswer>,
}

/// What became of a state at one destination.
pub struct StateAnswer {
    /// The destination's id.
    pub destination: String,
    /// The status of the message.
    pub status: Option<Status>,
    /// Which handlers ran, or why the message failed.
    pub message: Option<String>,
    /// What the handlers say that they have changed.
    pub changes: Option<Vec<String>>,
}

impl StoredState {
    /// Returns why the state was read.
    pub fn causes(&self) -> Vec<StateCause> {
        #[derive(Deserialize)]
        struct WithCauses {
            causes: Vec<StateCause>,
        }
        serde_json::from_slice(&self.body).map_or_else(|_| Vec::new(), |own: WithCauses| own.causes)
    }
}

/// Reads a customer's newest state.
pub struct ReadNewestState(pub CustomerKey);

impl Transaction for ReadNewestState {
    type Output = Option<StoredState>;
    const STEP: &'static str = "read a customer's state";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const NEWEST: &str = "select seq from webhook_inbox where customer_id = ? and customer_id <> '' and source = ? and scope = ? \
            and event_type = ? and processing_status <> 'erased' order by occurred_at desc, seq desc limit 1";
        const ANSWERS: &str = "select destination, processing_status, error_message, handler_response from webhook_outbox \
            where inbox_seq = ? order by seq";

        let CustomerKey { source, scope, id } = &self.0;
        let values = [id, source, scope, CUSTOMER_STATE].map(Value::Text);
        let Some(seq) = conn
            .query_value::<i64>(NEWEST, &values)
            .await
            .step(Self::STEP)?
        else {
            return Ok(None);
        };
        let Some(event) = find_event(conn, seq).await? else {
            return Ok(None);
        };

        let number = [seq.into()];
        let answers = conn.query(ANSWERS, &number, |row| {
            let changes: Option<String> = row.get("handler_response")?;
            Ok(StateAnswer {
                destination: row.get("destination")?,
                status: row.get("processing_status")?,
                message: row.get("error_message")?,
                changes: changes.and_then(|json| serde_json::from_str(&json).ok()),
            })
        });
        Ok(Some(StoredState {
            seq,
            position_ns: event.position.occurred_at.unwrap_or_default(),
            body: event.body.unwrap_or_default(),
            answers: answers.await.step(Self::STEP)?,
        }))
    }
}

/// Lists the customers that have a state, in one tenant of a source or in all.
pub async fn customers_with_states(
    store: &Store,
    source: &str,
    tenant: Option<&str>,
) -> Result<BTreeSet<CustomerKey>> {
    let mut customers = BTreeSet::new();
    let mut after = Some(String::new());
    while let Some(after_id) = after {
        let page = StatesAfter {
            source: source.to_owned(),
            after_id,
        };
        let (found, last_id) = store.read(page).await?;
        customers.extend(found);
        after = last_id;
    }
    customers.retain(|customer| tenant.is_none_or(|tenant| customer.scope == tenant));
    Ok(customers)
}

/// Reads the customers with states among the next entries of the index of customers.
struct StatesAfter {
    source: String,
    after_id: String,
}

impl Transaction for StatesAfter {
    /// The customers, and the id after which to go on.
    type Output = (Vec<CustomerKey>, Option<String>);
    const STEP: &'static str = "list the customers that have a state";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const LAST: &str = "select max(customer_id) from (select customer_id from webhook_inbox \
            where customer_id > ? and customer_id <> '' order by customer_id limit ?) page";
        const STATES: &str = "select distinct scope, customer_id from webhook_inbox where customer_id > ? and customer_id <= ? \
            and customer_id <> '' and source = ? and event_type = ? and processing_status <> 'erased'";

        let values = [Value::Text(&self.after_id), PAGE_LEN.into()];
        let last = conn.query_value::<Option<String>>(LAST, &values).await;
        let Some(last) = last.step(Self::STEP)?.flatten() else {
            return Ok((Vec::new(), None));
        };

        let values = [&self.after_id, &last, &self.source, CUSTOMER_STATE].map(Value::Text);
        let customers = conn.query(STATES, &values, |row| {
            Ok(CustomerKey {
                source: self.source.clone(),
                scope: row.get("scope")?,
                id: row.get("customer_id")?,
            })
        });
        let customers = customers.await.step(Self::STEP)?;
        Ok((customers, Some(last)))
    }
}
