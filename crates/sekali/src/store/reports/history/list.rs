//! Lists of events, newest first, for each page of which a bounded number of rows is read.
//!
//! Most pages are full after a look at the newest rows. Where one is not, an index may name the few events that can still
//! match ([`super::few`]). Where none does, the inbox is read on backwards for a while, and the page says how far: a type that
//! never occurs costs no more than any other, and whoever wants to know can go on.

use super::few::{self, Few};
use super::filter::{EventFilter, WhereClause};
use super::{EventRow, event_columns, event_row, ids, times};
use crate::db::{Conn, Transaction, Value};
use crate::model::error::{Result, StepContext as _};

/// How many rows are read at first, and how many in each further step.
const FIRST_ROWS: i64 = 1_000;
const MORE_ROWS: i64 = 5_000;
/// How many further steps there are for one page.
const MAX_STEPS: usize = 4;
/// How many events are read by their numbers at once.
const NUMBERS_AT_ONCE: usize = 200;

const EVENTS: &str = concat!("select ", event_columns!(), " from webhook_inbox");

const LOWEST: &str =
    "select seq from webhook_inbox where seq < ? order by seq desc limit 1 offset ?";

/// Lists events, newest first.
#[derive(Clone, Debug)]
pub struct ListEvents {
    /// Which.
    pub filter: EventFilter,
    /// Only those below this number: the next page.
    pub before_seq: Option<i64>,
    /// How many at most.
    pub limit: i64,
}

/// A part of a list of events.
#[derive(Clone, Debug, Default)]
pub struct EventPage {
    /// The events, newest first.
    pub events: Vec<EventRow>,
    /// Below which number the list goes on; `None` where no other event can match.
    pub next: Option<i64>,
}

impl Transaction for ListEvents {
    type Output = EventPage;
    const STEP: &'static str = "list events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<EventPage> {
        let filter = &self.filter;
        let last_id = filter.id_prefix.as_deref().map(ids::last_with);
        let mut search = Search {
            condition: filter.condition(last_id.as_deref()),
            limit: usize::try_from(self.limit).unwrap_or(0),
            floor: 0,
            below: self.before_seq.unwrap_or(i64::MAX),
            events: Vec::new(),
        };
        if let Some(since_ms) = filter.since_ms {
            search.floor = times::first_since(conn, since_ms).await?;
        }
        if let Some(until_ms) = filter.until_ms {
            search.below = search.below.min(times::first_after(conn, until_ms).await?);
        }
        search.read_back(conn, FIRST_ROWS).await?;
        if search.is_done() {
            return Ok(search.page());
        }
        if let Some(few) = few::find(conn, filter, search.below).await? {
            search.read(conn, &few).await?;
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

/// A page on its way.
struct Search<'f> {
    condition: WhereClause<'f>,
    limit: usize,
    /// The lowest number that can match.
    floor: i64,
    /// Everything from this number on was looked at.
    below: i64,
    events: Vec<EventRow>,
}

impl Search<'_> {
    fn is_done(&self) -> bool {
        self.events.len() >= self.limit || self.below <= self.floor
    }

    fn page(self) -> EventPage {
        let next = (self.below > self.floor).then_some(self.below);
        EventPage {
            events: self.events,
            next,
        }
    }

    /// Looks at so many rows more.
    async fn read_back(&mut self, conn: &mut Conn<'_>, rows: i64) -> Result<()> {
        let values = [self.below.into(), (rows - 1).into()];
        let lowest = conn
            .fetch_one(LOWEST, &values, |row| row.int(0))
            .await
            .step(ListEvents::STEP)?
            .unwrap_or(0)
            .max(self.floor);
        let between = [lowest.into(), self.below.into()];
        self.fetch(conn, "seq >= ? and seq < ?", &between).await?;
        self.go_on_below(lowest);
        Ok(())
    }

    /// Looks at events that no others but those below the last can match.
    async fn read(&mut self, conn: &mut Conn<'_>, few: &Few) -> Result<()> {
        for seqs in few.seqs.chunks(NUMBERS_AT_ONCE) {
            let values: Vec<Value<'_>> = seqs.iter().copied().map(Value::Int).collect();
            let marks = vec!["?"; seqs.len()].join(", ");
            self.fetch(conn, &format!("seq in ({marks})"), &values)
                .await?;
            self.go_on_below(seqs.last().copied().unwrap_or(0));
            if self.is_done() {
                return Ok(());
            }
        }
        if !few.is_cut {
            self.below = self.floor;
        }
        Ok(())
    }

    /// Adds the events among some rows that match.
    async fn fetch(&mut self, conn: &mut Conn<'_>, rows: &str, values: &[Value<'_>]) -> Result<()> {
        let condition = &self.condition;
        let sql = format!(
            "{EVENTS} where {rows}{} order by seq desc limit ?",
            condition.sql
        );
        let left = i64::try_from(self.limit - self.events.len()).unwrap_or(i64::MAX);
        let values = [values, &condition.values, &[left.into()]].concat();
        let events = conn.fetch(&sql, &values, event_row).await;
        self.events.extend(events.step(ListEvents::STEP)?);
        Ok(())
    }

    /// Notes how far the rows were looked at: all of them, unless the page was full before.
    fn go_on_below(&mut self, lowest: i64) {
        self.below = match self.events.last() {
            Some(last) if self.events.len() >= self.limit => last.seq,
            _ => lowest,
        };
    }
}
