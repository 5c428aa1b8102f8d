//! Reads stored bodies, newest first, until a budget is spent.
//! Bodies have no index, so this walks the inbox by sequence number.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{Kind, Select, ValueRows};
use sekali_db::{Conn, Store, Transaction, Value};
use sekali_engine::store::page_len;
use sekali_engine::store::payloads::StoredBody;
use sekali_model::event::CustomerKey;
use sekali_sources::Sources;
use serde::Serialize;

const STEP: &str = "look for a customer in bodies";

/// The most sequence numbers that one query searches for events.
const WINDOW_LEN: i64 = 10_000;
/// The most bodies that one query reads.
const BODIES_PER_QUERY: usize = 100;

/// An event that is not erased, with everything needed to find its customer.
pub struct EventBody {
    /// The event's sequence number in the inbox.
    pub seq: i64,
    pub(super) source: String,
    scope: String,
    /// The column `customer_id`.
    pub(super) stored_id: Option<String>,
    pub(super) headers: String,
    /// `None` if the body was pruned or is damaged.
    pub body: Option<Bytes>,
    is_damaged: bool,
}

impl EventBody {
    /// Returns the customer that admission stored.
    /// If admission did not look for a customer, reads it from the body.
    pub fn customer(&self, sources: &Sources) -> Option<CustomerKey> {
        match &self.stored_id {
            Some(id) if id.is_empty() => None,
            Some(id) => Some(self.key(id.clone())),
            None => self.customer_in_body(sources),
        }
    }

    /// Returns the customer that the current configuration reads from the body.
    pub fn customer_in_body(&self, sources: &Sources) -> Option<CustomerKey> {
        let mapping = &sources.get(&self.source)?.mapping;
        let id = mapping.stored_customer_id(&self.headers, self.body.as_ref()?)?;
        Some(self.key(id))
    }

    fn key(&self, id: String) -> CustomerKey {
        CustomerKey {
            source: self.source.clone(),
            scope: self.scope.clone(),
            id,
        }
    }
}

/// Reads some events with their bodies.
pub(super) struct ReadBodies(Vec<i64>);

impl ReadBodies {
    /// Creates a query for the first [`BODIES_PER_QUERY`] of these events.
    pub(super) fn first_of(seqs: &[i64]) -> Self {
        Self(seqs.iter().copied().take(BODIES_PER_QUERY).collect())
    }
}

impl Transaction for ReadBodies {
    /// The events, and how many of the sequence numbers were read.
    /// If the bodies are large, that is not all of them.
    type Output = (Vec<EventBody>, usize);
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        static BODIES: Select = Select::new(
            "i.source, i.scope, i.customer_id, p.headers, p.body, p.encoding, p.raw_bytes, i.payload_hash",
            "webhook_inbox i left join webhook_payloads p on p.seq = i.seq",
            "i.seq = {0} and i.processing_status <> 'erased'",
            &[Kind::Int],
        );
        let seqs = &self.0[..page_len(conn, &self.0).await?];
        let rows: ValueRows<'_> = seqs.iter().copied().collect();
        let events = conn.select_all(&BODIES, &rows, |index, row| {
            let headers: Option<String> = row.get("headers")?;
            let body = StoredBody::read(row)?;
            Ok(EventBody {
                seq: seqs[index],
                source: row.get("source")?,
                scope: row.get("scope")?,
                stored_id: row.get("customer_id")?,
                headers: headers.unwrap_or_default(),
                is_damaged: body.as_ref().is_some_and(StoredBody::is_damaged),
                body: body.and_then(StoredBody::intact).map(Bytes::from),
            })
        });
        Ok((events.await.step(STEP)?, seqs.len()))
    }
}

/// How much a scan may read.
#[derive(Clone, Copy, Debug)]
pub struct ScanBudget {
    /// How many sequence numbers the scan may pass, whether it reads their bodies or not.
    events: i64,
    bodies: usize,
    bytes: usize,
}

impl ScanBudget {
    /// For a page that has to answer at once.
    pub(super) const QUICK: Self = Self {
        events: 10_000,
        bodies: 300,
        bytes: 2 << 20,
    };
    /// For a user who has asked for a search, and waits a few seconds.
    pub(super) const SEARCH: Self = Self {
        events: 1_000_000,
        bodies: 10_000,
        bytes: 64 << 20,
    };
    /// For a command, which may take as long as it needs.
    pub const UNLIMITED: Self = Self {
        events: i64::MAX,
        bodies: usize::MAX,
        bytes: usize::MAX,
    };

    /// Deducts these events from the budget.
    /// A pruned or damaged body counts too, since looking for it costs as much.
    fn spend(&mut self, events: &[EventBody]) {
        let bodies = events.iter().filter_map(|event| event.body.as_ref());
        self.bytes = self.bytes.saturating_sub(bodies.map(Bytes::len).sum());
        self.bodies = self.bodies.saturating_sub(events.len());
    }

    fn is_spent(self) -> bool {
        self.events <= 0 || self.bodies == 0 || self.bytes == 0
    }
}

/// Where a look into bodies stopped before their end.
#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LookedBack {
    /// The events from this number on were looked at.
    pub seq: i64,
    /// When the first of them was received, in milliseconds UTC.
    pub received_at: i64,
}

/// A scan of the stored bodies of some sources.
#[derive(Clone, Debug)]
pub struct BodyScan {
    /// The ids of the sources.
    pub sources: Vec<String>,
    /// The tenant, or `None` for all.
    pub scope: Option<String>,
    /// Which of their events are read.
    pub reads: ScannedEvents,
    /// The range of sequence numbers.
    pub seqs: Range<i64>,
}

/// The events whose bodies a scan reads.
#[derive(Clone, Copy, Debug)]
pub enum ScannedEvents {
    /// The events for which admission did not look for a customer.
    Unknown,
    /// The events for which admission did not look for a customer, or found none.
    WithoutId,
    /// All events.
    All,
}

/// The result of a scan.
pub struct ScanResult<T> {
    /// The values that the caller's `find` has returned.
    pub found: Vec<T>,
    /// Where the scan stopped. `None` if it has read all bodies.
    pub(crate) looked_back: Option<LookedBack>,
    /// The events without a stored id whose bodies are damaged.
    pub damaged: Vec<i64>,
}

impl BodyScan {
    /// Passes each event to `find`, and collects what that returns.
    pub async fn run<T: Send + 'static>(
        mut self,
        store: &Store,
        mut budget: ScanBudget,
        find: impl Fn(&EventBody) -> Option<T> + Send + Sync + 'static,
    ) -> Result<ScanResult<T>> {
        let mut scanned = ScanResult {
            found: Vec::new(),
            looked_back: None,
            damaged: Vec::new(),
        };
        if self.sources.is_empty() {
            return Ok(scanned);
        }

        let find = Arc::new(find);
        while !budget.is_spent() {
            let Some(EventWindow { start, len, seqs }) =
                store.read(NextWindow(self.clone())).await?
            else {
                return Ok(scanned);
            };

            let mut rest = &seqs[..];
            while !rest.is_empty() && !budget.is_spent() {
                let (events, read_len) = store.read(ReadBodies::first_of(rest)).await?;
                rest = &rest[read_len..];
                budget.spend(&events);

                let damaged = events
                    .iter()
                    .filter(|event| event.is_damaged && event.stored_id.is_none());
                scanned.damaged.extend(damaged.map(|event| event.seq));

                scanned.found.extend(find_in(events, find.clone()).await);
            }

            // The next window ends after the newest unread event, or where this window starts if
            // all of it was read.
            budget.events -= len;
            self.seqs.end = rest.first().map_or(start, |unread| unread + 1);
        }

        scanned.looked_back = store.read(ReadStop(self.seqs)).await?;
        Ok(scanned)
    }
}

/// Passes each of these events to `find`, and collects what that returns.
pub(super) async fn read_each_body<T: Send + 'static>(
    store: &Store,
    mut seqs: &[i64],
    find: impl Fn(&EventBody) -> Option<T> + Send + Sync + 'static,
) -> Result<Vec<T>> {
    let (find, mut found) = (Arc::new(find), Vec::new());
    while !seqs.is_empty() {
        let (events, read_len) = store.read(ReadBodies::first_of(seqs)).await?;
        seqs = &seqs[read_len..];
        found.extend(find_in(events, find.clone()).await);
    }
    Ok(found)
}

/// Parsing bodies is slow, so it runs on a thread where it blocks no deliveries.
async fn find_in<T: Send + 'static>(
    events: Vec<EventBody>,
    find: Arc<impl Fn(&EventBody) -> Option<T> + Send + Sync + 'static>,
) -> Vec<T> {
    let found = tokio::task::spawn_blocking(move || events.iter().filter_map(&*find).collect());
    found
        .await
        .unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// Returns the sequence number of the newest event in a range that still has a body.
async fn newest_body(conn: &mut Conn<'_>, seqs: &Range<i64>) -> Result<Option<i64>> {
    const NEWEST: &str = "select seq from webhook_payloads where seq < ? order by seq desc limit 1";
    let newest = conn.query_value(NEWEST, &[seqs.end.into()]).await;
    Ok(newest.step(STEP)?.filter(|seq| seqs.contains(seq)))
}

/// A range of consecutive sequence numbers, which a scan searches with one query.
struct EventWindow {
    /// The lowest sequence number.
    start: i64,
    len: i64,
    /// The events in the window whose bodies the scan reads, newest first.
    seqs: Vec<i64>,
}

/// Reads the newest window of a scan. Returns `None` if no body is left in the scan's range.
struct NextWindow(BodyScan);

impl Transaction for NextWindow {
    type Output = Option<EventWindow>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let BodyScan {
            sources,
            scope,
            reads,
            seqs,
        } = &self.0;
        let Some(newest) = newest_body(conn, seqs).await? else {
            return Ok(None);
        };
        let start = seqs.start.max(newest + 1 - WINDOW_LEN);

        // The columns are wrapped in `coalesce` and `length` so that the query planner scans by
        // `seq`. In any other index, the events of the window are not next to each other.
        let mut sql = format!(
            "select seq from webhook_inbox where seq >= ? and seq <= ? and coalesce(source, '') in ({})",
            vec!["?"; sources.len()].join(", ")
        );
        let mut values = vec![Value::Int(start), Value::Int(newest)];
        values.extend(sources.iter().chain(scope).map(|text| Value::Text(text)));
        if scope.is_some() {
            sql.push_str(" and coalesce(scope, '') = ?");
        }
        sql.push_str(match reads {
            ScannedEvents::Unknown => " and length(customer_id) is null",
            ScannedEvents::WithoutId => " and coalesce(length(customer_id), 0) = 0",
            ScannedEvents::All => "",
        });
        sql.push_str(" and processing_status <> 'erased' order by seq desc");

        let seqs = conn.query_column(&sql, &values).await.step(STEP)?;
        Ok(Some(EventWindow {
            start,
            len: newest + 1 - start,
            seqs,
        }))
    }
}

/// Reads where a scan stopped, given the range that it has not reached.
/// Returns `None` if that range has no bodies anyway.
struct ReadStop(Range<i64>);

impl Transaction for ReadStop {
    type Output = Option<LookedBack>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const FIRST: &str =
            "select received_at from webhook_inbox where seq >= ? order by seq limit 1";
        if newest_body(conn, &self.0).await?.is_none() {
            return Ok(None);
        }
        let seq = self.0.end;
        let received_at = conn.query_value(FIRST, &[seq.into()]).await.step(STEP)?;
        Ok(Some(LookedBack {
            seq,
            received_at: received_at.unwrap_or_default(),
        }))
    }
}
