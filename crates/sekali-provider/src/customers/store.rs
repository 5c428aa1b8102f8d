//! The transactions that begin and end the read of a customer.
//!
//! # The rate limit
//!
//! All nodes and commands share one row for each source, whose `reads_paid_until` says until when
//! the provider's rate limit is used up. A read may begin if that time is near enough for its
//! [`Urgency`], and then moves it forward by its cost. Nothing queues up, so a more urgent read
//! always goes first.
//!
//! Example: a read costs 250 ms. A bulk run begins one at 0 ms, and has to wait until 250 ms.
//! A payment at 100 ms begins at once, and the bulk run now waits until 500 ms.

use std::sync::Arc;
use std::time::Duration;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Delete, Update, ValueRows};
use sekali_db::{Conn, Kind, NamedRow, Transaction, Value};
use sekali_engine::store::{Admit, is_customer_erased};
use sekali_model::clock::millis;
use sekali_model::event::{CustomerKey, Delivery};
use sekali_sources::{ExpectedChange, ObjectOwner};
use sekali_status::customers::states::StateCause;

use super::CustomerFetcher;
use crate::api::state::lock_row;

const STEP: &str = "record the read of a customer";

/// How long the rows of a running read are not due. The read renews this.
pub(super) const LEASE: Duration = Duration::from_secs(15);
/// The least distance between the positions of two reads.
/// Copies of a stored state take the positions in between.
const POSITION_STEP_NS: i64 = 1000;

/// How far a read may run ahead of the provider's rate limit, in reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Urgency {
    /// One of many customers of a command.
    Bulk = 0,
    /// A caller waits for it.
    Refresh = 2,
    /// An event has asked for it. A flood of `refresh` must not hold these up.
    Event = 3,
}

/// What requests cost of a source's rate limit.
#[derive(Clone)]
pub(super) struct RequestCost {
    source: Arc<str>,
    api_host: String,
    ms: i64,
}

impl CustomerFetcher {
    /// Returns the cost of requests. A fifth of the limit is left to reconciling and imports.
    pub(super) fn cost_of(&self, requests: u32) -> RequestCost {
        RequestCost {
            source: self.source.id.clone(),
            api_host: self.api.host.clone(),
            ms: millis(self.api.interval() * requests * 5 / 4),
        }
    }
}

/// A row of `webhook_customer_reads`.
#[derive(Clone, Debug, Default)]
pub(super) struct AskedRead {
    pub(super) id: i64,
    /// The event that has asked for the read, unless it is gone.
    pub(super) cause: Option<StateCause>,
    pub(super) occurred_at_ns: Option<i64>,
    pub(super) change: Option<ExpectedChange>,
    /// How long ago the read was asked for.
    pub(super) age: Duration,
    pub(super) stale_reads: u32,
    pub(super) is_given_up: bool,
}

impl AskedRead {
    fn decode(row: &NamedRow<'_>, now_ms: i64) -> Result<Self, sekali_db::error::DbError> {
        let event: Option<String> = row.get("event_id")?;
        let event_type: Option<String> = row.get("event_type")?;
        let expected: Option<String> = row.get("expected")?;
        let age_ms = now_ms - row.get::<i64>("asked_at")?;
        Ok(Self {
            id: row.get("id")?,
            cause: event_type.map(|event_type| StateCause::event(event_type, event)),
            occurred_at_ns: row.get("occurred_at")?,
            change: expected.and_then(|json| serde_json::from_str(&json).ok()),
            age: Duration::from_millis(age_ms.try_into().unwrap_or(0)),
            stale_reads: row.get::<i64>("stale_reads")?.try_into().unwrap_or(0),
            is_given_up: row.get::<Option<i64>>("due_at")?.is_none(),
        })
    }
}

/// Reads how long it is until a source's next read is due. Returns `None` if there is none.
pub(super) struct ReadNextDue(pub(super) Arc<str>);

impl Transaction for ReadNextDue {
    type Output = Option<Duration>;
    const STEP: &'static str = "look for customers to read";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const NEXT: &str = "select min(due_at) from webhook_customer_reads where source = ?";
        let source = [Value::Text(&self.0)];
        let due_at = conn.query_value::<Option<i64>>(NEXT, &source).await;
        let Some(due_at) = due_at.step(Self::STEP)?.flatten() else {
            return Ok(None);
        };
        let left_ms = due_at - conn.now_ms().await.step(Self::STEP)?;
        Ok(Some(Duration::from_millis(left_ms.try_into().unwrap_or(0))))
    }
}

/// Begins a read, if the rate limit allows it.
pub(super) struct BeginRead {
    pub(super) cost: RequestCost,
    pub(super) urgency: Urgency,
    /// The customer to read. With `None`, it is the next one that is due, whose rows are leased.
    pub(super) customer: Option<CustomerKey>,
}

/// The result of [`BeginRead`].
pub(super) enum ReadStart {
    Begun(BegunRead),
    /// The rate limit is used up for this long.
    Wait(Duration),
    /// The customer was erased, and the reads that were asked for are dropped.
    Erased,
    /// Another node has taken the read that was due.
    NoneDue,
}

/// A read that may make its requests.
pub(super) struct BegunRead {
    pub(super) scope: String,
    pub(super) owner: ObjectOwner,
    pub(super) position_ns: i64,
    /// The rows that this read can answer.
    pub(super) asked: Vec<AskedRead>,
}

impl Transaction for BeginRead {
    type Output = ReadStart;
    const STEP: &'static str = "begin the read of a customer";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<ReadStart> {
        const PACE: &str = "select reads_paid_until, last_read_position from webhook_reconciliations where source = ?";
        const PAY: &str = "update webhook_reconciliations set reads_paid_until = ?, last_read_position = ? where source = ?";

        let RequestCost {
            source,
            api_host,
            ms: cost_ms,
        } = &self.cost;
        lock_row(conn, source, api_host).await?;
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let key = [Value::Text(source)];
        let pace = conn.query_one(PACE, &key, |row| {
            Ok((row.get("reads_paid_until")?, row.get("last_read_position")?))
        });
        let (paid_until, last_position): (i64, i64) =
            pace.await.step(Self::STEP)?.unwrap_or_default();

        // No read costs a minute, so the clock was set back. That must not stop all reads.
        let paid_until = if paid_until > now_ms + 60_000 {
            now_ms
        } else {
            paid_until
        };
        let wait_ms = paid_until - now_ms - cost_ms * self.urgency as i64;
        if wait_ms > 0 {
            return Ok(ReadStart::Wait(Duration::from_millis(
                wait_ms.unsigned_abs(),
            )));
        }

        let (scope, owner) = match &self.customer {
            Some(customer) => (
                customer.scope.clone(),
                ObjectOwner::Customer(customer.id.clone()),
            ),
            None => match next_due(conn, source, now_ms).await? {
                Some(next) => next,
                None => return Ok(ReadStart::NoneDue),
            },
        };
        let asked = asked_for(conn, source, &scope, &owner, now_ms).await?;
        let ids = Vec::from_iter(asked.iter().map(|read| read.id));

        if let ObjectOwner::Customer(id) = &owner {
            let customer = CustomerKey {
                source: source.to_string(),
                scope: scope.clone(),
                id: id.clone(),
            };
            if is_customer_erased(conn, &customer).await? {
                delete(conn, &ids).await?;
                return Ok(ReadStart::Erased);
            }
        }
        if self.customer.is_none() {
            RenewLease(ids).run(conn).await?;
        }

        // A counter alone would go back with a restore, and a clock alone can be set back.
        let position_ns = (now_ms * 1_000_000).max(last_position + POSITION_STEP_NS);
        let values = [
            (paid_until.max(now_ms) + cost_ms).into(),
            position_ns.into(),
            key[0],
        ];
        conn.execute(PAY, &values).await.step(Self::STEP)?;
        Ok(ReadStart::Begun(BegunRead {
            scope,
            owner,
            position_ns,
            asked,
        }))
    }
}

/// Finds the tenant and the owner of the read to make next.
/// Reads that have failed come last, so that they hold up no others.
async fn next_due(
    conn: &mut Conn<'_>,
    source: &str,
    now_ms: i64,
) -> Result<Option<(String, ObjectOwner)>> {
    const NEXT: &str = "select scope, customer_id, linked_id from webhook_customer_reads where source = ? and due_at <= ? \
        order by case when problem is null then 0 else 1 end, due_at limit 1";
    let values = [Value::Text(source), now_ms.into()];
    let next = conn.query_one(NEXT, &values, |row| {
        let owner = match row.get("customer_id")? {
            Some(id) => ObjectOwner::Customer(id),
            None => ObjectOwner::Linked(row.get("linked_id")?),
        };
        Ok((row.get("scope")?, owner))
    });
    next.await.step(BeginRead::STEP)
}

/// Reads all rows of one owner, whether or not they are due.
async fn asked_for(
    conn: &mut Conn<'_>,
    source: &str,
    scope: &str,
    owner: &ObjectOwner,
    now_ms: i64,
) -> Result<Vec<AskedRead>> {
    let (condition, id) = match owner {
        ObjectOwner::Customer(id) => ("r.customer_id = ?", id),
        ObjectOwner::Linked(id) => ("r.customer_id is null and r.linked_id = ?", id),
    };
    let sql = format!(
        "select r.id, r.expected, r.asked_at, r.due_at, r.stale_reads, i.event_id, i.event_type, i.occurred_at \
         from webhook_customer_reads r left join webhook_inbox i on i.seq = r.inbox_seq \
         where {condition} and r.source = ? and r.scope = ? order by r.asked_at, r.inbox_seq"
    );
    let values = [id, source, scope].map(Value::Text);
    let rows = conn.query(&sql, &values, |row| AskedRead::decode(row, now_ms));
    rows.await.step(BeginRead::STEP)
}

/// Deletes rows that need no further read.
async fn delete(conn: &mut Conn<'_>, ids: &[i64]) -> Result<()> {
    static DELETE: Delete = Delete::new("webhook_customer_reads", "id = {0}", &[Kind::Int]);
    let rows = ids.iter().copied().collect();
    let deleted = conn.change(BulkWrite::delete(&DELETE, rows)).await;
    deleted.step(STEP).map(drop)
}

/// Keeps rows from being due while their read runs.
pub(super) struct RenewLease(pub(super) Vec<i64>);

impl Transaction for RenewLease {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        static RENEW: Update = Update::new(
            "webhook_customer_reads",
            "due_at = {1}",
            "id = {0} and due_at is not null",
            &[Kind::Int, Kind::Int],
        );
        let until = conn.now_ms().await.step(STEP)? + millis(LEASE);
        let mut rows = ValueRows::with_capacity(2, self.0.len());
        for id in &self.0 {
            rows.push([(*id).into(), until.into()]);
        }
        let renewed = conn.change(BulkWrite::update(&RENEW, rows)).await;
        renewed.step(STEP).map(drop)
    }
}

/// Adds the cost of requests that were made beyond those that a read had paid for.
pub(super) struct PayForRequests(pub(super) RequestCost);

impl Transaction for PayForRequests {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const PAY: &str = "update webhook_reconciliations set reads_paid_until = reads_paid_until + ? where source = ?";
        let values = [self.0.ms.into(), Value::Text(&self.0.source)];
        conn.execute(PAY, &values).await.step(STEP).map(drop)
    }
}

/// A row that needs a further read, or on which Sekali gives up.
#[derive(Clone)]
pub(super) struct UnansweredRead {
    pub(super) id: i64,
    /// `None` to give up.
    pub(super) due_in: Option<Duration>,
    pub(super) stale_reads: u32,
    pub(super) problem: Option<String>,
}

/// Ends a read. Its state and the changes to its rows commit together.
#[derive(Default)]
pub(super) struct EndRead {
    /// The state, if it is stored.
    pub(super) state: Option<Arc<[Delivery]>>,
    /// The rows that need no further read.
    pub(super) answered: Vec<i64>,
    pub(super) unanswered: Vec<UnansweredRead>,
}

impl Transaction for EndRead {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        static POSTPONE: Update = Update::new(
            "webhook_customer_reads",
            "due_at = {1}, stale_reads = {2}, problem = {3}",
            "id = {0} and due_at is not null",
            &[Kind::Int, Kind::Int, Kind::Int, Kind::Text],
        );

        if let Some(deliveries) = self.state.clone() {
            conn.wake_nodes().await?;
            Admit {
                deliveries,
                lease: None,
            }
            .run(conn)
            .await?;
        }
        delete(conn, &self.answered).await?;

        let now_ms = conn.now_ms().await.step(STEP)?;
        let mut rows = ValueRows::with_capacity(4, self.unanswered.len());
        for read in &self.unanswered {
            rows.push([
                read.id.into(),
                read.due_in.map(|pause| now_ms + millis(pause)).into(),
                i64::from(read.stale_reads).into(),
                read.problem.as_deref().into(),
            ]);
        }
        let postponed = conn.change(BulkWrite::update(&POSTPONE, rows)).await;
        postponed.step(STEP).map(drop)
    }
}

/// Gives rows the customer that their linked object names, and makes them due.
pub(super) struct NameCustomer {
    pub(super) ids: Vec<i64>,
    pub(super) customer_id: String,
}

impl Transaction for NameCustomer {
    type Output = ();
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const NAME: &str = "update webhook_customer_reads set customer_id = ?, due_at = asked_at, problem = null where id = ?";
        for id in &self.ids {
            let values = [Value::Text(&self.customer_id), (*id).into()];
            conn.execute(NAME, &values).await.step(STEP)?;
        }
        Ok(())
    }
}

/// Reads whether a row's event is followed by another one about the same object.
/// That one may have changed a value back.
pub(super) struct IsFollowed(pub(super) i64);

impl Transaction for IsFollowed {
    type Output = bool;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        const LATER: &str = "select later.seq from webhook_customer_reads r join webhook_inbox i on i.seq = r.inbox_seq \
            join webhook_positions p on p.entity_id = i.entity_id and p.entity_type = i.entity_type and p.source = i.source and p.scope = i.scope \
            join webhook_inbox later on later.seq = p.seq \
            where r.id = ? and later.seq <> i.seq and later.occurred_at >= i.occurred_at limit 1";
        let later = conn.query_value::<i64>(LATER, &[self.0.into()]).await;
        Ok(later.step(STEP)?.is_some())
    }
}
