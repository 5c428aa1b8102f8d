//! Finds unknown rows: those that belong to the parent of a list, but that no list contains, such
//! as rows from before Sekali. A list deletes them only if it has `delete_unknown`.
//!
//! Only parents for which a stored event has a list are searched.
//! The rows of other parents are never reported.

use std::collections::{BTreeSet, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Cell, Conn, Store, Transaction, Value};
use sekali_engine::apply::side_paths::stored::{
    OwnerCache, PlannedEvent, SnapshotLoader, TableEvent,
};
use sekali_engine::store::EventPages;
use sekali_model::private::HIDDEN;
use sekali_model::warning::{Warning, WarningCode};
use sekali_order::rebuild::has_had_its_turn;
use sekali_order::{RowId, table_identity};
use sekali_sources::{Effect, EffectPlan, ListEffect, ListReader, Source, Sources};
use serde::Serialize;

use super::RebuildJob;
use super::index::EventIndexByRow;
use super::report::{MAX_NAMED, RowTally};

/// How many events one transaction reads.
const EVENTS_PER_TRANSACTION: i64 = 250;
/// A sample ends after this many of a source's newest events, or after this many rows, for each
/// list.
const SAMPLE: SearchBudget = SearchBudget {
    events: 1_000,
    rows: 2_000,
};
/// How many rows a warning names.
const MAX_EXAMPLES: usize = 3;

/// The rows of one table that no list knows.
#[derive(Clone, Debug, Serialize)]
pub struct UnknownRows {
    /// The table.
    pub table: String,
    /// The source of the first list that lacks one of them.
    pub source: String,
    /// The name of that list's effect.
    pub effect: String,
    /// Their keys.
    #[serde(flatten)]
    pub rows: RowTally<MAX_NAMED>,
}

impl UnknownRows {
    /// What an operator can do about them.
    pub const ADVICE: &str = "If you set delete_unknown = true in the list's effect, these rows \
                              are deleted when their parent's next complete list arrives, or at \
                              once by `sekali rebuild TABLE`. Do not set it if your application \
                              created the rows";

    /// Returns the warning for a sample.
    pub fn warning(&self) -> Warning {
        let Self { table, rows, .. } = self;
        let examples = rows.examples.iter().take(MAX_EXAMPLES).map(String::as_str);
        let message = format!(
            "{table} has rows that were never in any event's list, so Sekali does not delete them; \
             found {} under the parents of the newest events, such as {}",
            rows.count,
            Vec::from_iter(examples).join("; ")
        );
        Warning::new(WarningCode::UnknownRows, message)
            .about(&self.effect)
            .of_source(&self.source)
    }
}

/// How much a search may read.
#[derive(Clone, Copy)]
struct SearchBudget {
    events: usize,
    rows: usize,
}

/// Finds unknown rows among those of the parents of the newest events.
/// It reads a bounded number of events and rows.
pub async fn sample_unknown_rows(store: &Store, sources: &Sources) -> Result<Vec<UnknownRows>> {
    let search = UnknownRowSearch {
        sources: sources.clone(),
        owners: OwnerCache::default(),
        index: Arc::default(),
    };
    search.run(store, None, Some(SAMPLE)).await
}

/// Finds all unknown rows of a rebuild's table.
/// A row that the list of any stored event contains is not unknown.
pub(super) async fn find_all(
    job: &RebuildJob,
    index: Arc<EventIndexByRow>,
) -> Result<Vec<UnknownRows>> {
    let search = UnknownRowSearch {
        sources: job.sources.clone(),
        owners: job.owners.clone(),
        index,
    };
    search.run(&job.store, Some(&job.table), None).await
}

#[derive(Clone)]
struct UnknownRowSearch {
    sources: Sources,
    owners: OwnerCache,
    /// The events of each row. It is empty outside of a rebuild.
    index: Arc<EventIndexByRow>,
}

impl UnknownRowSearch {
    /// Searches the lists of one table, or of all.
    async fn run(
        &self,
        store: &Store,
        table: Option<&str>,
        budget: Option<SearchBudget>,
    ) -> Result<Vec<UnknownRows>> {
        let mut all: Vec<UnknownRows> = Vec::new();
        // Several effects may write one list, and a parent has many events.
        let mut seen = SearchedParents::default();

        for source in self.sources.iter() {
            for effect in &source.effects {
                let Some(list) = effect.list() else { continue };
                let list_table = list.parent.table();

                // A rebuild skips the lists with `delete_unknown`, because it reports their unknown
                // rows as deleted.
                let is_cleared = list.deletes_unknown();
                if let Some(table) = table
                    && (is_cleared || table_identity(table) != table_identity(list_table))
                {
                    continue;
                }

                let rows = self.of_list(store, source, list, budget, &mut seen).await?;
                match all.iter_mut().find(|other| other.table == list_table) {
                    Some(other) => other.rows.merge(rows),
                    None if rows.count > 0 => all.push(UnknownRows {
                        table: list_table.to_owned(),
                        source: source.id.to_string(),
                        effect: effect.name().to_owned(),
                        rows,
                    }),
                    None => {}
                }
            }
        }

        Ok(all)
    }

    /// Searches the parents of one list, from the newest event back, until the events or the budget
    /// run out.
    async fn of_list(
        &self,
        store: &Store,
        source: &Arc<Source>,
        list: &Arc<ListEffect>,
        mut budget: Option<SearchBudget>,
        seen: &mut SearchedParents,
    ) -> Result<RowTally<MAX_NAMED>> {
        let mut unknown = RowTally::default();
        let mut before = i64::MAX;

        while budget.is_none_or(|left| left.events > 0 && left.rows > 0) {
            let read = ReadParents {
                sources: self.sources.clone(),
                source: source.clone(),
                list: list.clone(),
                before,
            };
            let (seqs, mut parents) = store.read(read).await?;
            let Some(last) = seqs.last() else { break };
            before = *last;
            parents.retain(|parent| seen.is_new(list, parent));

            let read = ReadRows {
                search: self.clone(),
                source: source.clone(),
                list: list.clone(),
                parents,
                limit: budget.map(|left| left.rows),
            };
            let (rows, found) = store.read(read).await?;
            unknown.merge(found);

            if let Some(left) = &mut budget {
                left.events = left.events.saturating_sub(seqs.len());
                left.rows = left.rows.saturating_sub(rows);
            }
        }
        Ok(unknown)
    }

    /// Returns those of `ids` that are in their stored lists, or in the list of any stored event.
    async fn known(
        &self,
        conn: &mut Conn<'_>,
        table: &str,
        ids: &[RowId],
    ) -> Result<HashSet<RowId>> {
        let mut loader = SnapshotLoader::new(&self.sources, &self.owners, 0);
        let stored = loader.peek_each(conn, ids).await?;

        let mut known = HashSet::new();
        let mut seqs = BTreeSet::new();
        for (id, row) in ids.iter().zip(stored) {
            let list = loader
                .snapshot
                .schema
                .list_of(&id.shape.table, &row.list_position);
            if list.is_some() && !row.list_position.has_left {
                known.insert(id.clone());
            } else {
                seqs.extend(self.index.events(id));
            }
        }

        let seqs = Vec::from_iter(seqs);
        let events = TableEvent::read(conn, &mut loader, &seqs, table).await?;
        for (id, writes) in events.into_values().flat_map(|event| event.rows) {
            if writes.iter().any(|write| write.list.is_some()) {
                known.insert(id);
            }
        }
        Ok(known)
    }
}

/// The hashes of the parents that were searched, each with its list.
#[derive(Default)]
struct SearchedParents {
    hasher: RandomState,
    hashes: HashSet<u64>,
}

impl SearchedParents {
    fn is_new(&mut self, list: &ListEffect, parent: &[Cell]) -> bool {
        let values: Vec<_> = parent.iter().map(Cell::to_text).collect();
        let hash = self
            .hasher
            .hash_one((&list.parent.shape.table, list.name(), values));
        self.hashes.insert(hash)
    }
}

/// Reads a source's next events, newest first.
struct ReadParents {
    sources: Sources,
    source: Arc<Source>,
    list: Arc<ListEffect>,
    before: i64,
}

impl Transaction for ReadParents {
    /// The `seq` of each event that was read, and the parents of the list in those events that have
    /// had their turn.
    type Output = (Vec<i64>, Vec<Vec<Cell>>);
    const STEP: &'static str = "find the parents of lists";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const NEXT: &str = "select seq, processing_status, event_type from webhook_inbox where source = ? and seq < ? order by seq desc limit ?";
        let values = [
            Value::Text(&self.source.id),
            self.before.into(),
            EVENTS_PER_TRANSACTION.into(),
        ];
        let is_list = |effect: &Effect| {
            effect
                .list()
                .is_some_and(|list| Arc::ptr_eq(list, &self.list))
        };
        let events = conn.query(NEXT, &values, |row| {
            let seq: i64 = row.get("seq")?;
            let may_have_list = has_had_its_turn(row.get("processing_status")?)
                && self
                    .source
                    .effects_for(&row.get::<String>("event_type")?)
                    .any(is_list);
            Ok((seq, may_have_list))
        });
        let events = events.await.step(Self::STEP)?;
        let with_list = events.iter().filter(|(_, may_have_list)| *may_have_list);
        let with_list = Vec::from_iter(with_list.map(|(seq, _)| *seq));

        let mut parents = Vec::new();
        let mut pages = EventPages::new(&with_list);
        while let Some(page) = pages.next(conn).await? {
            for event in page {
                let Some(event) = PlannedEvent::of(&self.sources, event) else {
                    continue;
                };
                for (_, plan) in event.plans() {
                    if let EffectPlan::List(list) = plan
                        && list.is_present()
                        && Arc::ptr_eq(&list.effect, &self.list)
                    {
                        parents.push(list.parent.clone());
                    }
                }
            }
        }
        Ok((events.into_iter().map(|(seq, _)| seq).collect(), parents))
    }
}

/// Reads the rows of some parents.
struct ReadRows {
    search: UnknownRowSearch,
    source: Arc<Source>,
    list: Arc<ListEffect>,
    parents: Vec<Vec<Cell>>,
    limit: Option<usize>,
}

impl Transaction for ReadRows {
    /// How many rows were read, and the unknown ones.
    type Output = (usize, RowTally<MAX_NAMED>);
    const STEP: &'static str = "look for rows that no list knows";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let mut unknown = RowTally::default();
        if self.parents.is_empty() {
            return Ok((0, unknown));
        }

        let reader = &self.list.rows(conn).await.step(Self::STEP)?.reader;
        let parents: Vec<&[Cell]> = self.parents.iter().map(Vec::as_slice).collect();
        let rows = reader.rows(conn, &parents, self.source.time_offset(), self.limit);
        let rows = rows.await.step(Self::STEP)?;

        let ids = Vec::from_iter(rows.iter().filter_map(|row| row.id.clone()));
        let known = self
            .search
            .known(conn, self.list.parent.table(), &ids)
            .await?;
        for row in &rows {
            if row.id.as_ref().is_none_or(|id| !known.contains(id)) {
                unknown.add(|| describe(reader, &self.source, &row.key));
            }
        }
        Ok((rows.len(), unknown))
    }
}

/// Names a row by its key, without private values.
pub(super) fn describe(reader: &ListReader, source: &Source, key: &[Cell]) -> String {
    let columns = reader.key().columns.iter().zip(key);
    let pairs = columns.map(|((name, value), cell)| {
        if value.may_read(&source.private) {
            format!("{name} = {HIDDEN}")
        } else {
            format!("{name} = {cell}")
        }
    });
    Vec::from_iter(pairs).join(", ")
}
