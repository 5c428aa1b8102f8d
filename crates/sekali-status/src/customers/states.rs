//! Reads the states that `fetch_customers` has stored.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value};
use sekali_engine::store::find_event;
use sekali_model::event::{CUSTOMER_STATE, CustomerKey};
use sekali_model::private::Private;
use sekali_model::reason::Status;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use super::CustomerReader;

/// How many events one transaction looks at while it lists customers.
const PAGE_LEN: i64 = 5000;

/// Why a state was read. A state's payload lists these under `causes`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StateAnswer {
    /// The destination's id.
    pub destination: String,
    /// The status of the message.
    pub status: String,
    /// Which handlers ran, or why the message failed.
    pub message: Option<String>,
    /// What the handlers say that they have changed. Null if they did not say, and for a viewer.
    pub changes: Option<Vec<String>>,
}

/// A customer's newest state, as a user may see it.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NewestState {
    /// The number of its event, whose body is the state.
    pub seq: i64,
    /// When it was read, in milliseconds UTC.
    pub read_at: i64,
    /// Why it was read.
    pub causes: Vec<StateCause>,
    /// The objects of each part, by the part's name.
    pub parts: BTreeMap<String, Vec<StateObject>>,
    /// What became of it at each destination.
    pub answers: Vec<StateAnswer>,
}

/// The facts about one object of a state.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StateObject {
    /// The provider's id.
    pub id: String,
    /// Its status, in the provider's words.
    pub status: Option<String>,
}

impl CustomerReader {
    /// Reads a customer's newest state, without what the user may not see.
    pub(super) async fn newest_state(
        &self,
        store: &Store,
        customer: &CustomerKey,
    ) -> Result<Option<NewestState>> {
        let Some(stored) = store.read(ReadNewestState(customer.clone())).await? else {
            return Ok(None);
        };
        let body = self.shown_body(&customer.source, &stored.body);
        let members: BTreeMap<&str, &RawValue> = serde_json::from_slice(&body).unwrap_or_default();
        let mut causes = Vec::new();
        let mut parts = BTreeMap::new();
        for (name, value) in members {
            if name == "causes" {
                causes = serde_json::from_str(value.get()).unwrap_or_default();
            } else if let Ok(objects) = serde_json::from_str(value.get()) {
                parts.insert(name.to_owned(), objects);
            }
        }

        // An error or a change may quote the state.
        let private = Private::of(&stored.body, &self.audience.private);
        let mut answers = stored.answers;
        for answer in &mut answers {
            if answer.status != Status::Processed.code() {
                self.audience.redact_text(&mut answer.message, &private);
            }
            answer.changes.take_if(|_| !self.audience.sees_content);
            for change in answer.changes.iter_mut().flatten() {
                *change = private.left_out_of(change);
            }
        }
        Ok(Some(NewestState {
            seq: stored.seq,
            read_at: stored.position_ns / 1_000_000,
            causes,
            parts,
            answers,
        }))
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

        Ok(Some(StoredState {
            seq,
            position_ns: event.position.occurred_at.unwrap_or_default(),
            body: event.body.unwrap_or_default(),
            answers: ReadAnswers(seq).run(conn).await?,
        }))
    }
}

/// Reads what became of the state whose event has this number.
pub struct ReadAnswers(pub i64);

impl Transaction for ReadAnswers {
    type Output = Vec<StateAnswer>;
    const STEP: &'static str = "read the answers to a customer's state";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const ANSWERS: &str = "select destination, processing_status, error_message, handler_response from webhook_outbox \
            where inbox_seq = ? order by seq";

        let number = [self.0.into()];
        let answers = conn.query(ANSWERS, &number, |row| {
            let changes: Option<String> = row.get("handler_response")?;
            Ok(StateAnswer {
                destination: row.get("destination")?,
                status: row.get("processing_status")?,
                message: row.get("error_message")?,
                changes: changes.and_then(|json| serde_json::from_str(&json).ok()),
            })
        });
        answers.await.step(Self::STEP)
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
