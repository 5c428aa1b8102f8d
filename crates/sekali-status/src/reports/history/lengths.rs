//! Counts the entries of the console's lists, for its tabs.
//!
//! Every page does this, so each count stops at a limit.

use std::collections::BTreeMap;
use std::fmt;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_model::reason::{Detail, Status};

use super::GroupFailures;
use super::entity_list::has_events;
use super::list::NOT_A_FETCHED_NOTICE;
use crate::reports::ALERTS;
use crate::reports::results::unfinished::recent_refusals;

/// The highest exact count.
const MAX_COUNT: i64 = 1_000;
/// How many rows are read to count refusals or entities, for which there is no index.
/// Entries beyond these rows are not counted.
const MAX_SCANNED: i64 = 20_000;

/// A list that can be counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CountedList {
    /// The events, without Sekali's own alerts.
    Events,
    /// The replays.
    Replays,
    /// The events whose result is `failed` or `retrying`.
    Failures,
    /// The recent deliveries for which no event was stored.
    Refused,
    /// The variants that await a review.
    Variants,
    /// The entities, without those of Sekali's own alerts.
    Entities,
    /// The entries of the audit log.
    Audit,
}

/// The number of a list's entries. Above 1,000 it is shown as "1,000+".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListLength(pub i64);

impl fmt::Display for ListLength {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            ..MAX_COUNT => self.0.fmt(f),
            MAX_COUNT => f.write_str("1,000"),
            _ => f.write_str("1,000+"),
        }
    }
}

/// Counts the entries of some lists.
#[derive(Clone, Debug)]
pub struct CountLists {
    /// The lists to count.
    pub lists: Vec<CountedList>,
    /// Whether a source has a forward. Only then can its refusals be failures, which take a scan.
    pub has_forward: bool,
}

impl Transaction for CountLists {
    type Output = BTreeMap<CountedList, ListLength>;
    const STEP: &'static str = "count the console's lists";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let mut lengths = BTreeMap::new();
        for list in &self.lists {
            let entries = self.entries(conn, *list).await?;
            let sql = format!("select count(*) from ({entries} limit {}) e", MAX_COUNT + 1);
            let count = conn.query_value(&sql, &[]).await.step(Self::STEP)?;
            lengths.insert(*list, ListLength(count.unwrap_or(0)));
        }
        Ok(lengths)
    }
}

impl CountLists {
    /// Returns the query for a list's entries. An `order by` keeps PostgreSQL from reading a table
    /// from its start, which may be all pruned rows.
    async fn entries(&self, conn: &mut Conn<'_>, list: CountedList) -> Result<String> {
        Ok(match list {
            CountedList::Events => format!(
                "select seq from webhook_inbox where coalesce(source, '') <> '{ALERTS}'\
                 {NOT_A_FETCHED_NOTICE} order by seq desc"
            ),
            CountedList::Replays => "select id from webhook_replays".to_owned(),
            CountedList::Failures => self.failed_events(conn).await?,
            CountedList::Refused => format!(
                "select inbox_seq from (select inbox_seq from webhook_deliveries \
                 order by id desc limit {MAX_SCANNED}) d where inbox_seq is null"
            ),
            CountedList::Variants => {
                "select id from webhook_variants where decision is null order by id desc".to_owned()
            }
            CountedList::Entities => format!(
                "select source from (select source, shared_at, last_event_id, state, reset_at \
                 from webhook_entities limit {MAX_SCANNED}) n where source <> '{ALERTS}' and {}",
                has_events!()
            ),
            CountedList::Audit => "select id from webhook_audit order by id desc".to_owned(),
        })
    }

    /// Returns the query for the failed events. An event with several failed parts counts once.
    async fn failed_events(&self, conn: &mut Conn<'_>) -> Result<String> {
        let mut parts = Vec::new();
        for status in [Status::DeadLetter, Status::Failed] {
            let condition = GroupFailures::new(None, status).by_result().condition();
            let newest = "order by next_attempt_at desc, seq desc";
            parts.push(format!(
                "select seq as event_seq from webhook_inbox where {condition} \
                 and coalesce(status_detail, '') <> '{}' {newest}",
                Detail::WaitingForLock
            ));
            parts.push(format!(
                "select inbox_seq as event_seq from webhook_outbox where {condition} {newest}"
            ));
        }
        if self.has_forward {
            let condition = recent_refusals(conn).await?;
            parts.push(format!(
                "select seq as event_seq from webhook_inbox where {condition}"
            ));
        }

        // As on the page of failures, each part has a limit. An event may have several messages.
        let limit = GroupFailures::MAX_EVENTS;
        let limited = parts
            .iter()
            .map(|part| format!("select event_seq from ({part} limit {limit}) f"));
        Ok(Vec::from_iter(limited).join(" union "))
    }
}
