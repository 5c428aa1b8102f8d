//! Paginated event lists, newest first. Each page reads a limited number of rows.
//!
//! The newest rows fill most pages. Otherwise an index may yield a small set of candidates
//! ([`candidates`]). If none does, the scan continues backwards up to a limit, and the page reports
//! where it stopped so that the caller can continue. Even a filter that matches nothing therefore
//! has a limited cost.

use std::cmp::Reverse;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value};
use sekali_engine::store::scan::candidates::{self, Candidates};
use sekali_engine::store::scan::{ids, times};
use sekali_engine::store::{EventFilter, WhereClause};

use super::notices::{self, IdMatch};
use super::{EventRow, event_columns, event_row};
use crate::reports::results::{ResultKind, fill_results, unfinished};

/// The number of rows scanned in the first step and in each later step.
const FIRST_ROWS: i64 = 1_000;
const MORE_ROWS: i64 = 5_000;
/// Maximum number of later steps per page.
const MAX_STEPS: usize = 4;
/// The number of candidates fetched per statement.
const CANDIDATES_PER_QUERY: usize = 200;
/// The most events that one page skips because they have the wrong result.
/// Results are not stored, so SQL cannot filter by them.
const MAX_PASSED_OVER: usize = 1_000;

const EVENTS: &str = concat!("select ", event_columns!(), " from webhook_inbox");

/// A notice that is replayed keeps its detail until it has run again, so the status counts too.
pub(super) const NOT_A_FETCHED_NOTICE: &str =
    " and (coalesce(status_detail, '') <> 'fetched' or processing_status <> 'ignored_unmatched')";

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
    /// The events that a search in bodies has left out, because their bodies are damaged.
    pub damaged: Vec<i64>,
}

impl Transaction for ListEvents {
    type Output = EventPage;
    const STEP: &'static str = "list events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<EventPage> {
        FindEvents::from(self.clone()).run(conn).await
    }
}

/// Lists events, with additional filters that an [`EventFilter`] does not have.
#[derive(Clone, Debug)]
pub struct FindEvents {
    /// The other filters, and the page.
    pub list: ListEvents,
    /// Only events of this tenant.
    pub tenant: Option<String>,
    /// Only events that name a row by this key, or whose entity has this id.
    pub row_key: Option<String>,
    /// Only events with one of these results. If it is empty, any result matches.
    pub results: Vec<ResultKind>,
    /// Leaves out the events of this source.
    pub except_source: Option<&'static str>,
    /// Whether to leave out the notices whose events are stored.
    pub hides_fetched_notices: bool,
}

impl From<ListEvents> for FindEvents {
    fn from(list: ListEvents) -> Self {
        Self {
            list,
            tenant: None,
            row_key: None,
            results: Vec::new(),
            except_source: None,
            hides_fetched_notices: false,
        }
    }
}

impl Transaction for FindEvents {
    type Output = EventPage;
    const STEP: &'static str = ListEvents::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<EventPage> {
        let mut page = self.search(conn, None).await?;
        let Some(prefix) = &self.list.filter.id_prefix else {
            return Ok(page);
        };

        // An unfinished notice is found by the provider's id too.
        // Add those that fall within this page.
        let source = self.list.filter.source.as_deref();
        let mut seqs = notices::find_unfinished(conn, source, IdMatch::Prefix(prefix)).await?;
        seqs.retain(|seq| *seq >= page.next.unwrap_or(0));
        if seqs.is_empty() {
            return Ok(page);
        }
        let mut any_id = self.clone();
        any_id.list.filter.id_prefix = None;
        page.events
            .extend(any_id.search(conn, Some(seqs)).await?.events);
        page.events.sort_by_key(|event| Reverse(event.seq));
        page.events.dedup_by_key(|event| event.seq);

        let limit = usize::try_from(self.list.limit).unwrap_or(0);
        if page.events.len() >= limit {
            page.events.truncate(limit);
            page.next = page.events.last().map(|event| event.seq);
        }
        Ok(page)
    }
}

impl FindEvents {
    /// Reads one page. With `among`, which is in descending order, only those events can be on it.
    async fn search(&self, conn: &mut Conn<'_>, among: Option<Vec<i64>>) -> Result<EventPage> {
        let (filter, tenant) = (&self.list.filter, self.tenant.as_deref());
        let last_id = filter.id_prefix.as_deref().map(ids::prefix_upper_bound);
        let mut search = PageSearch {
            condition: filter.condition(last_id.as_deref()),
            limit: usize::try_from(self.list.limit).unwrap_or(0),
            min_seq: 0,
            below: self.list.before_seq.unwrap_or(i64::MAX),
            events: Vec::new(),
            results: &self.results,
            passed_over: 0,
        };

        if let Some(since_ms) = filter.since_ms {
            search.min_seq = times::first_since(conn, since_ms).await?;
        }
        if let Some(until_ms) = filter.until_ms {
            search.below = search.below.min(times::first_after(conn, until_ms).await?);
        }
        search.narrow(" and coalesce(scope, '') = ?", tenant);
        search.narrow(" and coalesce(source, '') <> ?", self.except_source);
        if self.hides_fetched_notices {
            search.condition.sql.push_str(NOT_A_FETCHED_NOTICE);
        }

        // A row key or an unfinished result limits the list to known candidates, so nothing else
        // needs to be scanned.
        let only = match (among, &self.row_key) {
            (Some(seqs), _) => Some(Candidates {
                seqs,
                is_cut: false,
            }),
            (None, Some(key)) => Some(candidates::by_row_key(conn, key, search.below).await?),
            (None, None) => unfinished::candidates(conn, &self.results, search.below).await?,
        };
        if let Some(candidates) = only {
            search.read(conn, &candidates).await?;
            return Ok(search.page());
        }

        // The newest rows fill most pages.
        search.read_back(conn, FIRST_ROWS).await?;
        if search.is_done() {
            return Ok(search.page());
        }

        // Matches are rare, so try to get candidates from an index.
        let mut found = candidates::find(conn, filter, search.below).await?;
        if let (None, Some(tenant)) = (&found, tenant) {
            found =
                candidates::of_tenant(conn, filter.source.as_deref(), tenant, search.below).await?;
        }
        if let Some(candidates) = found {
            search.read(conn, &candidates).await?;
            return Ok(search.page());
        }

        // No index helps. Scan on for a limited number of steps, and let the caller continue from
        // there.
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
struct PageSearch<'f> {
    condition: WhereClause<'f>,
    limit: usize,
    /// The lowest `seq` that can match.
    min_seq: i64,
    /// All rows at or above this `seq` have been scanned.
    below: i64,
    events: Vec<EventRow>,
    /// The wanted results. Empty if any will do.
    results: &'f [ResultKind],
    /// The number of events that were skipped because they have another result.
    passed_over: usize,
}

impl<'f> PageSearch<'f> {
    /// Adds a condition, if it has a value.
    fn narrow(&mut self, sql: &str, value: Option<&'f str>) {
        if let Some(value) = value {
            self.condition.sql.push_str(sql);
            self.condition.values.push(Value::Text(value));
        }
    }

    fn is_done(&self) -> bool {
        self.events.len() >= self.limit
            || self.below <= self.min_seq
            || self.passed_over >= MAX_PASSED_OVER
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
        self.fetch(conn, "seq >= ?", &[lowest.into()], lowest).await
    }

    /// Reads only the candidates, since no row between them can match.
    async fn read(&mut self, conn: &mut Conn<'_>, candidates: &Candidates) -> Result<()> {
        for seqs in candidates.seqs.chunks(CANDIDATES_PER_QUERY) {
            let values: Vec<Value<'_>> = seqs.iter().copied().map(Value::Int).collect();
            let placeholders = vec!["?"; seqs.len()].join(", ");
            let lowest = seqs.last().copied().unwrap_or(0);
            self.fetch(conn, &format!("seq in ({placeholders})"), &values, lowest)
                .await?;
            if self.is_done() {
                return Ok(());
            }
        }
        if !candidates.is_cut {
            self.below = self.min_seq;
        }
        Ok(())
    }

    /// Adds the events that match both the SQL condition `rows` and the filter. Moves the cursor to
    /// `lowest`, which is the lowest `seq` among those rows, or to the last event that the page had
    /// room for.
    async fn fetch(
        &mut self,
        conn: &mut Conn<'_>,
        rows: &str,
        values: &[Value<'_>],
        lowest: i64,
    ) -> Result<()> {
        let sql = format!(
            "{EVENTS} where {rows} and seq < ?{} order by seq desc limit ?",
            self.condition.sql
        );

        while !self.is_done() {
            let left = self.limit - self.events.len();
            // The more events have been skipped, the more are read at once.
            let len = left.max(self.passed_over.min(CANDIDATES_PER_QUERY));
            let (below, limit) = (self.below, i64::try_from(len).unwrap_or(i64::MAX));
            let values = [
                values,
                &[below.into()],
                &self.condition.values,
                &[limit.into()],
            ];
            let events = conn.query(&sql, &values.concat(), event_row).await;
            let mut events = events.step(ListEvents::STEP)?;
            fill_results(conn, &mut events).await?;

            let is_last = events.len() < len;
            for event in events {
                self.take(event);
                if self.events.len() >= self.limit {
                    return Ok(());
                }
            }
            if is_last {
                self.below = lowest;
                break;
            }
        }
        Ok(())
    }

    /// Moves the cursor to an event, and keeps the event if it has a wanted result.
    fn take(&mut self, event: EventRow) {
        self.below = event.seq;
        if self.results.is_empty() || self.results.contains(&event.result.kind) {
            self.events.push(event);
        } else {
            self.passed_over += 1;
        }
    }
}
