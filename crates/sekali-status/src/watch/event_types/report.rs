//! The statistics of event types, as the console, the API and the command show them.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::text::time;
use serde::Serialize;

use super::{AllEventTypeStats, EventTypeStats, MAX_NEWEST, MAX_TYPES, TypeCount};
use crate::reports::results::ReadResults;
use crate::reports::{EventRow, ResultKind};

/// The most results that one report reads. Each type gets an equal share, and at least one.
const MAX_RESULTS: usize = 5_000;

/// A source's account of its event types.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct SourceTypes {
    /// The source's stable id.
    pub source: String,
    /// When the first counted event arrived, in milliseconds UTC.
    pub since: Option<i64>,
    /// False if many events are not counted yet, as in the first minutes after an upgrade.
    pub is_complete: bool,
    /// How many of each type's newest events the results cover.
    pub results_cover: usize,
    /// Its types, most frequent first.
    pub types: Vec<EventTypeRow>,
}

/// The events of one type.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EventTypeRow {
    /// The type. Null for all rare types together, if the source has more than 250.
    pub event_type: Option<String>,
    /// How many events came. Duplicates do not count, and pruned events still do.
    pub received: i64,
    /// When the last one arrived, in milliseconds UTC.
    pub last_at: i64,
    /// The results of the newest ones, unless they are pruned.
    pub results: Vec<ResultCount>,
    /// What the newest one with the result `done` did, such as "wrote customers; ran add_credits".
    pub last_done: Option<String>,
}

/// The number of events with one result.
#[derive(Clone, Copy, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ResultCount {
    /// The result.
    pub result: ResultKind,
    /// How many events have it.
    pub count: usize,
}

impl SourceTypes {
    /// Describes which events the numbers cover.
    pub fn coverage(&self) -> String {
        let Some(since) = self.since else {
            return "No event has arrived.".to_owned();
        };
        let gap = if self.is_complete {
            ""
        } else {
            ", but many events are not counted yet"
        };
        format!(
            "Counted since {}{gap}. The results cover the newest {} events of each type, except \
             for events that were pruned.",
            time(since),
            self.results_cover
        )
    }
}

impl EventTypeRow {
    fn new(name: Option<&str>, count: &TypeCount, newest: &[&EventRow]) -> Self {
        let mut results = BTreeMap::new();
        for event in newest {
            *results.entry(event.result.kind).or_default() += 1;
        }
        let last_done = newest
            .iter()
            .rfind(|event| event.result.kind == ResultKind::Done);
        Self {
            event_type: name.map(str::to_owned),
            received: count.received,
            last_at: count.last_at,
            results: results
                .into_iter()
                .map(|(result, count)| ResultCount { result, count })
                .collect(),
            last_done: last_done.map(|event| event.result.summary.clone()),
        }
    }

    /// Returns the type, or a label for the row that sums up the rare types.
    pub fn name(&self) -> String {
        self.event_type
            .clone()
            .unwrap_or_else(|| format!("(beyond the {MAX_TYPES} most frequent)"))
    }
}

/// Reads the names of the event types that each source has received, in alphabetical order.
pub async fn read_type_names(store: &Store) -> Result<BTreeMap<String, Vec<String>>> {
    let by_source = AllEventTypeStats::read(store, Vec::new()).await?.by_source;
    let names = by_source
        .into_iter()
        .map(|(source, stats)| (source, stats.types.into_keys().collect()));
    Ok(names.collect())
}

/// Reads the statistics of these sources, in the given order.
pub async fn read_event_types(store: &Store, sources: &[String]) -> Result<Vec<SourceTypes>> {
    let all_stats = AllEventTypeStats::read(store, Vec::new()).await?;
    let empty = EventTypeStats::default();
    let stats = |source: &String| all_stats.by_source.get(source).unwrap_or(&empty);
    let counts: Vec<_> = sources
        .iter()
        .map(stats)
        .flat_map(EventTypeStats::counts)
        .collect();
    let results_cover = (MAX_RESULTS / counts.len().max(1)).clamp(1, MAX_NEWEST);
    let seqs = counts
        .iter()
        .flat_map(|(_, count)| count.newest(results_cover))
        .copied()
        .collect();
    let events = store.read(ReadResults(seqs)).await?;
    let events: HashMap<_, _> = events.iter().map(|event| (event.seq, event)).collect();

    let row = |(name, count): (Option<&str>, &TypeCount)| {
        let seqs = count.newest(results_cover).iter();
        let newest: Vec<_> = seqs.filter_map(|seq| events.get(seq).copied()).collect();
        EventTypeRow::new(name, count, &newest)
    };
    let report = |source: &String| {
        let mut types: Vec<_> = stats(source).counts().map(row).collect();
        types.sort_by_key(|row| (row.event_type.is_none(), Reverse(row.received)));
        SourceTypes {
            source: source.clone(),
            since: stats(source).since,
            is_complete: all_stats.is_complete,
            results_cover,
            types,
        }
    };
    Ok(sources.iter().map(report).collect())
}
