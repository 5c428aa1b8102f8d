//! Paginated event lists, newest first. Each page reads a limited number of rows.
//!
//! The newest rows fill most pages. Otherwise an index may yield a small set of candidates ([`candidates`]). If
//! none does, the scan continues backwards up to a limit, and the page reports where it stopped so that the caller can
//! continue. Even a filter that matches nothing therefore has a limited cost.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::store::scan::candidates::{self, Candidates};
use sekali_engine::store::scan::{ids, times};
use sekali_engine::store::{EventFilter, WhereClause};

use super::{EventRow, event_columns, event_row};

/// The number of rows scanned in the first step and in each later step.
const FIRST_ROWS: i64 = 1_000;
const MORE_ROWS: i64 = 5_000;
/// Maximum number of later steps per page.
const MAX_STEPS: usize = 4;
/// The number of candidates fetched per statement.
const CANDIDATES_PER_QUERY: usize = 200;

const EVENTS: &str = concat!("select ", event_columns!(), " from webhook_inbox");

const LOWEST: &str =
    "select seq from webhook_inbox where seq < ? order by seq desc limit 1 offset ?";

/// Lists events, newest first.
#[derive(Clone, Debug)]
pub struct ListEvents {
    /// Selects the events.
    pub filter: EventFilter,
    /// Only events below this sequence number. Pass the previous page's [`EventPage::next`].
    pub before_seq: Option<i64>,
    /// Maximum number of results.
    pub limit: i64,
}

/// A page of events.
#[derive(Clone, Debug, Default)]
pub struct EventPage {
    /// The events, newest first.
    pub events: Vec<EventRow>,
    /// The `before_seq` for the next page, or `None` if no more events can match.
    pub next: Option<i64>,
    /// The events that a search in bodies has left out, because theirs are damaged.
    pub damaged: Vec<i64>,
}

impl Transaction for ListEvents {
    type Output = EventPage;
    const STEP: &'static str = "list events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<EventPage> {
        self.page(conn, None, None).await
    }
}

/// Lists events with two more filters, which bulk actions do not have.
#[derive(Clone, Debug)]
pub struct FindEvents {
    /// The other filters, and the page.
    pub list: ListEvents,
    /// Only events of this tenant.
    pub tenant: Option<String>,
    /// Only events that name a row by this key, or whose entity has this id.
    pub row_key: Option<String>,
}

impl Transaction for FindEvents {
    type Output = EventPage;
    const STEP: &'static str = ListEvents::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<EventPage> {
        self.list
            .page(conn, self.tenant.as_deref(), self.row_key.as_deref())
            .await
    }
}

impl ListEvents {
    async fn page(
        &self,
        conn: &mut Conn<'_>,
        tenant: Option<&str>,
        row_key: Option<&str>,
    ) -> Result<EventPage> {
        let filter = &self.filter;
        let last_id = filter.id_prefix.as_deref().map(ids::prefix_upper_bound);
        let mut search = Search {
            condition: filter.condition(last_id.as_deref()),
            limit: usize::try_from(self.limit).unwrap_or(0),
            min_seq: 0,
            below: self.before_seq.unwrap_or(i64::MAX),
            events: Vec::new(),
        };
        if let Some(since_ms) = filter.since_ms {
            search.min_seq = times::first_since(conn, since_ms).await?;
        }
        if let Some(until_ms) = filter.until_ms {
            search.below = search.below.min(times::first_after(conn, until_ms).await?);
        }
        if let Some(tenant) = tenant {
            search
                .condition
                .sql
                .push_str(" and coalesce(scope, '') = ?");
            search.condition.values.push(Value::Text(tenant));
        }
        if let Some(key) = row_key {
            let candidates = candidates::by_row_key(conn, key, search.below).await?;
            search.read(conn, &candidates).await?;
            return Ok(search.page());
        }
        search.read_back(conn, FIRST_ROWS).await?;
        if search.is_done() {
            return Ok(search.page());
        }
        let mut found = candidates::find(conn, filter, search.below).await?;
        if let (None, Some(tenant)) = (&found, tenant) {
            found =
                candidates::of_tenant(conn, filter.source.as_deref(), tenant, search.below).await?;
        }
        if let Some(candidates) = found {
            search.read(conn, &candidates).await?;
            return Ok(search.page());
        }
        for _ in 0..MAX_STEPS {
            search.read_back(conn, MORE_ROWS).await?;
            if search.is_done() {
                break;
            }
        }
        Ok(search.page())
    }
}

/// The state of the search for one page.
struct Search<'f> {
    condition: WhereClause<'f>,
    limit: usize,
    /// The lowest `seq` that can match.
    min_seq: i64,
    /// All rows at or above this `seq` have been scanned.
    below: i64,
    events: Vec<EventRow>,
}

impl Search<'_> {
    fn is_done(&self) -> bool {
        self.events.len() >= self.limit || self.below <= self.min_seq
    }

    fn page(self) -> EventPage {
        let next = (self.below > self.min_seq).then_some(self.below);
        EventPage {
            damaged: Vec::new(),
            events: self.events,
            next,
        }
    }

    /// Scans the next `rows` rows backwards.
    async fn read_back(&mut self, conn: &mut Conn<'_>, rows: i64) -> Result<()> {
        let values = [self.below.into(), (rows - 1).into()];
        let lowest = conn
            .query_value::<i64>(LOWEST, &values)
            .await
            .step(ListEvents::STEP)?
            .unwrap_or(0)
            .max(self.min_seq);
        let between = [lowest.into(), self.below.into()];
        self.fetch(conn, "seq >= ? and seq < ?", &between).await?;
        self.advance_to(lowest);
        Ok(())
    }

    /// Reads only the candidates, since no row between them can match.
    async fn read(&mut self, conn: &mut Conn<'_>, candidates: &Candidates) -> Result<()> {
        for seqs in candidates.seqs.chunks(CANDIDATES_PER_QUERY) {
            let values: Vec<Value<'_>> = seqs.iter().copied().map(Value::Int).collect();
            let placeholders = vec!["?"; seqs.len()].join(", ");
            self.fetch(conn, &format!("seq in ({placeholders})"), &values)
                .await?;
            self.advance_to(seqs.last().copied().unwrap_or(0));
            if self.is_done() {
                return Ok(());
            }
        }
        if !candidates.is_cut {
            self.below = self.min_seq;
        }
        Ok(())
    }

    /// Adds the events that match both the SQL condition `rows` and the filter.
    async fn fetch(&mut self, conn: &mut Conn<'_>, rows: &str, values: &[Value<'_>]) -> Result<()> {
        let condition = &self.condition;
        let sql = format!(
            "{EVENTS} where {rows}{} order by seq desc limit ?",
            condition.sql
        );
        let left = i64::try_from(self.limit - self.events.len()).unwrap_or(i64::MAX);
        let values = [values, &condition.values, &[left.into()]].concat();
        let events = conn.query(&sql, &values, event_row).await;
        self.events.extend(events.step(ListEvents::STEP)?);
        Ok(())
    }

    /// Moves the cursor to `lowest`, or to the page's last event if the page is full.
    fn advance_to(&mut self, lowest: i64) {
        self.below = match self.events.last() {
            Some(last) if self.events.len() >= self.limit => last.seq,
            _ => lowest,
        };
    }
}
