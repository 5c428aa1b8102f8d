//! The periods in which events ran without a handler. Each is a problem until it has been replayed.
//!
//! Nothing is kept for each event. The application's receipts say which events lack the handler,
//! and a period only says where to look.

use std::collections::BTreeMap;

use sekali_db::error::Result;
use sekali_db::{Conn, Store, Transaction};
use sekali_engine::store::EventFilter;
use sekali_model::handled::Registration;
use sekali_model::pattern::matches_pattern;
use serde::{Deserialize, Serialize};

use super::memory::LONGEST_DEPLOY_MS;
use super::store::{lock, save};
use super::{ApplicationId, ReadApplicationRecords};

/// A period in which events of one type ran without a handler that had run for that type before.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MissedPeriod {
    /// The events' source.
    pub source: String,
    /// Their type.
    pub event_type: String,
    /// The handler's name.
    pub handler: String,
    /// When the first of them arrived, in milliseconds UTC. `None` if that was not recorded.
    pub since: Option<i64>,
    /// When the last of them ran.
    pub until: i64,
}

impl MissedPeriod {
    /// Returns whether an event certainly belongs to it.
    pub fn contains(&self, source: &str, event_type: &str, received_at: i64) -> bool {
        self.source == source
            && self.event_type == event_type
            && self
                .since
                .is_some_and(|since| (since..=self.until).contains(&received_at))
    }

    /// Returns whether a filter selects all of its events. That is unknown if it has no start.
    pub fn is_within(&self, filter: &EventFilter) -> bool {
        let EventFilter {
            source,
            tenant,
            event_type,
            since_ms,
            until_ms,
            status,
            reason,
            id_prefix,
            entity_id,
        } = filter;
        let selects_by_more = tenant.is_some()
            || status.is_some()
            || reason.is_some()
            || id_prefix.is_some()
            || entity_id.is_some();
        !selects_by_more
            && source.as_ref().is_none_or(|id| *id == self.source)
            && event_type
                .as_ref()
                .is_none_or(|pattern| matches_pattern(pattern, &self.event_type))
            && self.since.is_some_and(|since| *since_ms <= Some(since))
            && until_ms.is_none_or(|until| until >= self.until)
    }
}

/// When an application first listed each handler for each pattern of types, in milliseconds UTC.
/// That is 0 for those of its first list.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Additions(BTreeMap<String, BTreeMap<String, i64>>);

impl Additions {
    pub(super) fn note(&mut self, handlers: &[Registration], listed_at: i64) {
        let at = if self.0.is_empty() { 0 } else { listed_at };
        for handler in handlers {
            let patterns = self.0.entry(handler.name.clone()).or_default();
            for pattern in &handler.types {
                patterns.entry(pattern.clone()).or_insert(at);
            }
        }
    }

    /// Returns from when every event of a type must run a handler, or `None` without any list.
    ///
    /// During the deploy that adds a handler, some processes still answer without it. Those events
    /// are no worse off than the ones from before that deploy.
    pub(super) fn expected_from(&self, handler: &str, event_type: &str) -> Option<i64> {
        if self.0.is_empty() {
            return None;
        }
        let patterns = self.0.get(handler).into_iter().flatten();
        let matching = patterns.filter(|(pattern, _)| matches_pattern(pattern, event_type));
        Some(match matching.map(|(_, at)| *at).min() {
            Some(0) => 0,
            Some(at) => at + LONGEST_DEPLOY_MS,
            // It is so new that no list has had it.
            None => i64::MAX,
        })
    }
}

/// Reads the periods in which an application's events ran without a handler.
pub async fn missed_periods(
    store: &Store,
    id: &ApplicationId,
    handler: &str,
) -> Result<Vec<MissedPeriod>> {
    let mut records = store.read(ReadApplicationRecords).await?;
    let record = records.remove(id).unwrap_or_default();
    let mut periods = record.missed_periods();
    periods.retain(|period| period.handler == handler);
    Ok(periods)
}

/// Forgets periods whose events no longer lack their handler. One that has grown since it was read
/// stays.
pub struct SettleMissed(pub ApplicationId, pub Vec<MissedPeriod>);

impl Transaction for SettleMissed {
    type Output = ();
    const STEP: &'static str = "record that a handler has caught up";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let Self(id, periods) = self;
        let mut record = lock(conn, id).await?;
        periods.iter().for_each(|period| record.settle(period));
        save(conn, id, &record).await
    }
}
