//! Rebuilds a table from stored events, while workers continue to update the original.
//!
//! A rebuild runs in passes, and a pass has these steps:
//!
//! 1. `scan` finds the events that may concern the table, and `index` sorts them by row, because
//!    any entity and any source may write a row.
//! 2. `build` takes a few hundred entities at a time, and [folds](sekali_order::rebuild::fold) all
//!    writes of each of their rows. That yields the newest write of each column.
//! 3. `plan` decides what becomes of each row, as far as the [`RebuildScope`] allows.
//! 4. `write` writes those rows together.
//!
//! The next pass picks up only the entities that changed in the meantime.
//!
//! # Values that cannot be computed again
//!
//! The values of SQL statements, state machines and handlers exist only in the user's table, and so
//! do those of erased or pruned events. Such writes still take part in the order. If one is the
//! newest write of a column, the column keeps its value.
//!
//! Example: an upsert writes an order as `paid`, and a later event's SQL statement sets it to
//! `refunded`. A rebuild can only compute `paid`, but that is older, so the order stays `refunded`.
//!
//! # `rebuild --order-only`
//!
//! Origins, which say which event gave each column its value, are stored under the names of tables,
//! keys and columns. After a rename, a late event could therefore overwrite newer values.
//! `rebuild --order-only` ([`RebuildScope::Order`]) stores the order under the new names, and
//! writes none of the user's rows.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{
    Check, Conn, CopyRows, ForeignKey, ReadTable, RowFinder, SchemaCheckTarget, Store, TableColumn,
    TableCopy, TableWriter, Transaction, WriteKind, WritePolicy, WrittenColumns, is_same_table,
};
use sekali_engine::apply::side_paths::stored::{OwnerCache, may_write};
use sekali_model::event::EntityKey;
use sekali_order::{OrderedTable, Origin, RowChange, table_identity};
use sekali_sources::{Effect, RowEffect, Source, Sources, WrittenTable, check_name};

mod build;
mod clear;
mod guards;
mod history;
mod index;
mod parents;
mod parts;
mod plan;
mod planned;
mod reads;
mod report;
mod scan;
mod scope;
mod store;
mod unknown_rows;
mod values;
mod write;

use build::{Build, MAX_WEIGHT};
use index::EventIndexByRow;
pub use report::{RebuildReport, RowTally};
pub use scope::RebuildScope;
use store::NextEntities;
pub use store::{CheckSwap, SwapTables};
pub use unknown_rows::{UnknownRows, sample_unknown_rows};

/// How many entities are listed at once.
const ENTITIES_PER_PAGE: i64 = 2_000;
/// The weight of an entity that the index lacks.
const UNKNOWN_WEIGHT: usize = 10;
/// The overlap between passes. It covers apply transactions that began before a pass and committed
/// after its read.
const MARGIN_MS: i64 = 120_000;

/// Rebuilds a table from stored events.
#[derive(Clone)]
pub struct Rebuild {
    job: RebuildJob,
    /// What the passes so far have found. Clones share it.
    progress: Arc<Mutex<RebuildProgress>>,
}

#[derive(Default)]
struct RebuildProgress {
    index: Arc<EventIndexByRow>,
    report: RebuildReport,
    copied_rows: u64,
}

/// What to rebuild, and how.
#[derive(Clone)]
struct RebuildJob {
    store: Store,
    sources: Sources,
    owners: OwnerCache,
    /// The table as the effects name it.
    table: String,
    /// The sources that have events which may change the table.
    readers: Vec<Arc<Source>>,
    /// Each effect that writes the table's rows, with the statements that the rebuild runs in its
    /// place.
    writes: Vec<(Arc<RowEffect>, EffectWrites)>,
    /// The columns in which state machines keep their states.
    state_columns: Vec<String>,
    /// The columns that the table has today.
    columns: Vec<TableColumn>,
    /// The table's foreign keys, each with the query that finds the parent row.
    parents: Vec<(ForeignKey, RowFinder)>,
    /// Set when rebuilding into another table.
    /// Copies the values that no event provides from the old one.
    copy: Option<Arc<TableCopy>>,
    mode: RebuildMode,
    scope: RebuildScope,
    /// Whether a value that cannot be computed again is protected from older events.
    /// If not, only computed values count.
    keeps_newer: bool,
    /// If set, events after this time do not count. It is in nanoseconds UTC.
    until_ns: Option<i64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RebuildMode {
    /// Writes the table itself, and stores the new origins.
    InPlace,
    /// Writes another table, and leaves the stored origins alone.
    Into,
    /// Changes nothing, and only reports what would change.
    DryRun,
}

/// The statements that a rebuild runs for the rows of one effect.
#[derive(Clone)]
struct EffectWrites {
    /// An upsert with the effect's key and the columns of all effects. It has no version guard.
    upsert: TableWriter,
    delete: TableWriter,
    /// The columns that are read after a write: those of `upsert` that can change.
    compared: TableWriter,
    /// The columns that are read before a write: those of `compared` that the original table has.
    /// `None` if that table lacks the key.
    original: Option<TableWriter>,
    /// The searches for a row of the original table by the effect's key, without and with a lock.
    /// One pair reads no column, and one pair reads each.
    finders: Vec<[RowFinder; 2]>,
}

/// The result of a pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rebuilt {
    /// How many entities have events that concern the table.
    pub entities: u64,
    /// How many of them may have incomplete rows, because an event has lost its body, lacks a value
    /// or no longer matches an effect.
    pub incomplete: u64,
    /// When the pass began, in milliseconds UTC. Use it as `since_ms` of the next pass.
    pub began_ms: i64,
}

impl Rebuild {
    /// Finds the effects that write a table, and checks that they can write `into` another one.
    pub async fn new(store: &Store, sources: &Sources, table: &str, into: &str) -> Result<Self> {
        Self::of(store, sources, table, into, RebuildScope::Rows).await
    }

    /// Like [`Self::new`], but writes only what `scope` says.
    /// Only [`RebuildScope::Rows`] can write into another table.
    pub async fn of(
        store: &Store,
        sources: &Sources,
        table: &str,
        into: &str,
        scope: RebuildScope,
    ) -> Result<Self> {
        check_name(into).map_err(|problem| Error::config("into", problem))?;
        let mode = if into == table {
            RebuildMode::InPlace
        } else {
            RebuildMode::Into
        };

        // An upsert or delete must write the table, unless only its order is rebuilt.
        // SQL effects have an order too.
        let effects: Vec<&Effect> = sources
            .iter()
            .flat_map(|source| &source.effects)
            .filter(|effect| may_write(effect, table))
            .collect();
        let written = sources
            .tables()
            .get(&table_identity(table))
            .filter(|written| scope == RebuildScope::Order || written.rows().next().is_some());
        let written = written.ok_or_else(|| {
            let mut mirrors = sources.iter().flat_map(|source| &source.mirror);
            let problem = match mirrors.find(|mirror| mirror.has_table(table)) {
                Some(mirror) => format!(
                    "{table} is a mirror's, so `sekali import {} --yes` repairs it",
                    mirror.source
                ),
                None => format!("no upsert or delete effect writes to {table}"),
            };
            Error::config("table", problem)
        })?;

        let state_columns: Vec<String> = effects
            .iter()
            .filter_map(|effect| effect.transition()?.column.as_ref())
            .filter(|state| table_identity(state.table()) == table_identity(table))
            .map(|state| state.column().to_owned())
            .collect();
        if mode == RebuildMode::Into && !state_columns.is_empty() {
            let problem = format!(
                "{into} would lack the states that a state machine keeps in {table}; rebuild the \
                 table in place"
            );
            return Err(Error::config("into", problem));
        }

        scope.check(written, &effects, &state_columns)?;
        let row_effects = effects
            .iter()
            .copied()
            .filter(|effect| effect.any_row().is_some())
            .collect();
        let copy = check_target(store, row_effects, table, into).await?;
        let original = store.read(ReadTable::new(table)).await?.unwrap_or_default();

        let writes_of = |row: &Arc<RowEffect>| {
            let mut columns = all_columns(written, row, &state_columns, into);
            retain_others(&mut columns, |name| scope.has(name));
            (
                row.clone(),
                EffectWrites::new(columns, table, &original.columns),
            )
        };

        let concerns = |effect: &Effect| may_change(effect, table, written);
        let job = RebuildJob {
            store: store.clone(),
            sources: sources.clone(),
            owners: OwnerCache::default(),
            table: table.to_owned(),
            readers: sources
                .iter()
                .filter(|source| source.effects.iter().any(concerns))
                .cloned()
                .collect(),
            writes: written.rows().map(writes_of).collect(),
            state_columns,
            columns: original.columns,
            parents: original
                .foreign_keys
                .into_iter()
                .map(|key| (key.clone(), parent_finder(key)))
                .collect(),
            copy,
            mode,
            scope,
            keeps_newer: true,
            until_ns: None,
        };
        Ok(Self {
            job,
            progress: Arc::default(),
        })
    }

    /// Leaves out the rows and values of the old table that no stored event has.
    #[must_use]
    pub fn events_only(mut self) -> Self {
        self.job.copy = None;
        self.job.keeps_newer = self.job.mode == RebuildMode::InPlace;
        self
    }

    /// Uses only the events up to a time, in milliseconds UTC.
    /// It has no effect on a rebuild in place.
    #[must_use]
    pub fn until(mut self, time_ms: i64) -> Self {
        if self.job.mode != RebuildMode::InPlace {
            // The limit includes the whole millisecond.
            self.job.until_ns = Some(time_ms.saturating_mul(1_000_000).saturating_add(999_999));
            self.job.keeps_newer = false;
        }
        self
    }

    /// Changes nothing, and notes in the [report](Self::report) what a pass would do to the table
    /// that it writes.
    #[must_use]
    pub fn dry_run(mut self) -> Self {
        self.job.mode = RebuildMode::DryRun;
        self.job.copy = None;
        self
    }

    /// Continues with what another rebuild of the same table has read, so that its events are not
    /// read again.
    #[must_use]
    pub fn after(self, other: &Self) -> Self {
        self.progress().index = other.progress().index.clone();
        self
    }

    fn progress(&self) -> MutexGuard<'_, RebuildProgress> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns how many rows the last full pass took from the old table, because no event wrote
    /// them.
    pub fn copied_rows(&self) -> u64 {
        self.progress().copied_rows
    }

    /// Returns what the last pass has found.
    pub fn report(&self) -> RebuildReport {
        self.progress().report.clone()
    }

    /// Finds the rows that belong to the parent of a list, although neither the stored list nor any
    /// event's list contains them.
    pub async fn unknown_rows(&self) -> Result<Vec<UnknownRows>> {
        let index = self.progress().index.clone();
        unknown_rows::find_all(&self.job, index).await
    }

    /// Returns how many of the events so far have statements, transitions or handlers that write
    /// the table.
    pub fn opaque_events(&self) -> u64 {
        self.progress().index.opaque_events
    }

    /// Lists the effects whose SQL statements write mapped columns without naming a row.
    ///
    /// Such a statement may have changed any row, so the rebuild writes no older event's value to
    /// those columns.
    pub fn effects_of_unknown_rows(&self) -> Vec<String> {
        if self.job.scope == RebuildScope::Order {
            return Vec::new();
        }

        let progress = self.progress();
        let holds_back = progress.index.unnamed.iter().filter(|(_, opaque)| {
            self.job.keeps_newer && !opaque.write.among(&self.job.written().columns).is_empty()
        });
        let mut names: Vec<String> = holds_back
            .map(|(_, opaque)| opaque.effect.clone())
            .collect();
        names.dedup();
        names
    }

    /// Writes the rows of the entities that changed after `since_ms`, or of all entities if it is
    /// `None`.
    ///
    /// `progress` is called with the number of entities so far. A row that the database refuses is
    /// skipped, and the pass fails once it has written the others.
    pub async fn pass(&self, since_ms: Option<i64>, progress: impl FnMut(u64)) -> Result<Rebuilt> {
        let rebuilt = self.write_all(since_ms, progress).await?;
        let refused = self.report().refused;
        match refused.examples.first() {
            None => Ok(rebuilt),
            Some(first) if refused.count == 1 => Err(Error::config(
                "into",
                format!("the database refuses the row {first}"),
            )),
            Some(first) => Err(Error::config(
                "into",
                format!(
                    "the database refuses {} rows, such as {first}",
                    refused.count
                ),
            )),
        }
    }

    /// Like [`Self::pass`], but leaves the refused rows to the report.
    pub async fn write_all(
        &self,
        since_ms: Option<i64>,
        mut progress: impl FnMut(u64),
    ) -> Result<Rebuilt> {
        let job = &Arc::new(self.job.clone());
        let store = &self.job.store;
        let began_ms = store.read(Now).await?;

        // The mutex cannot be held while events are read, so the index is taken out.
        // It is put back even after an error.
        let mut index = Arc::unwrap_or_clone(std::mem::take(&mut self.progress().index));
        let caught_up = index.catch_up(job).await;
        self.progress().index = Arc::new(index);
        caught_up?;

        // Only a full pass into another table copies whole rows from the old table.
        let is_full_pass = since_ms.is_none();
        let copy = match &job.copy {
            Some(copy) if is_full_pass => copy,
            _ => {
                let totals = self
                    .write_entities(job, since_ms, true, &mut progress)
                    .await?;
                return Ok(Rebuilt { began_ms, ..totals });
            }
        };
        store.write(CopyRows::Again(copy.clone())).await?;

        // Write events before copying whole rows: the old values that they replace may not fit the
        // new table. If the database numbers the rows, new ones have to wait, or they could take a
        // number that an old row needs.
        let mut totals = self
            .write_entities(job, None, !copy.has_counter(), &mut progress)
            .await?;
        let copied = store.write(CopyRows::Absent(copy.clone())).await?;
        self.progress().copied_rows = copied;

        // Events may delete rows that were just copied, and new rows can now get their generated
        // ids.
        if copied > 0 || copy.has_counter() {
            totals = self.write_entities(job, None, true, &mut progress).await?;
        }
        Ok(Rebuilt { began_ms, ..totals })
    }

    /// Rebuilds the rows of every entity that changed after `since_ms`, in short transactions, and
    /// replaces the report.
    async fn write_entities(
        &self,
        job: &Arc<RebuildJob>,
        since_ms: Option<i64>,
        adds_rows: bool,
        progress: &mut impl FnMut(u64),
    ) -> Result<Rebuilt> {
        let mut totals = Rebuilt::default();
        let mut report = RebuildReport::default();
        let index = self.progress().index.clone();

        // A later pass takes every entity that has changed. The index may lack one whose event was
        // committed after a later event had been scanned.
        let is_full_pass = since_ms.is_none();
        let has_work = !is_full_pass || index.has_entities();
        let sources = job.readers.iter();
        for source in sources.filter(|source| has_work && job.has_rows_in(source)) {
            let mut next = NextEntities {
                source: source.id.to_string(),
                after: None,
                since_ms: since_ms.map_or(0, |since| since.saturating_sub(MARGIN_MS)),
                limit: ENTITIES_PER_PAGE,
            };
            loop {
                let mut keys = job.store.read(next.clone()).await?;
                next.after = keys.last().cloned();
                if next.after.is_none() {
                    break;
                }

                keys.retain(|key| !is_full_pass || index.weight(key).is_some());
                let mut keys = &keys[..];
                while !keys.is_empty() {
                    let build = Build {
                        job: job.clone(),
                        index: index.clone(),
                        keys: first_batch(&index, keys),
                        adds_rows,
                        is_full_pass,
                    };
                    let built = job.store.write(build).await?;
                    keys = &keys[built.done..];

                    totals.entities += built.entities;
                    totals.incomplete += built.incomplete;
                    report.merge(built.report);
                    progress(totals.entities);
                }
            }
        }

        self.progress().report = report;
        Ok(totals)
    }
}

/// Returns the first entities that fit into one transaction.
fn first_batch(index: &EventIndexByRow, keys: &[EntityKey]) -> Vec<EntityKey> {
    let mut weight = 0;
    let fitting = keys.iter().take_while(|key| {
        let has_room = weight < MAX_WEIGHT;
        weight += index.weight(key).unwrap_or(UNKNOWN_WEIGHT);
        has_room
    });
    fitting.cloned().collect()
}

/// Checks that the effects can write `into`.
/// If that is another table, returns the statements that copy the old table's values.
async fn check_target(
    store: &Store,
    effects: Vec<&Effect>,
    table: &str,
    into: &str,
) -> Result<Option<Arc<TableCopy>>> {
    let mut copy = None;
    for (index, effect) in effects.into_iter().enumerate() {
        let write = store.read(ChooseWrite(effect.clone())).await?.to(into);
        let checked = SchemaCheckTarget::Write(Box::new(write.clone()), Vec::new());
        store.write(Check::new("into".to_owned(), checked)).await?;
        if index == 0 && into != table {
            let old = table.to_owned();
            copy = store.read(CompareTables { old, write }).await?;
        }
    }
    Ok(copy.map(Arc::new))
}

/// Returns whether an effect's events may change a table, other than through a handler.
///
/// If the table holds lists, a delete in any table may delete a list's parent, and so empty the
/// list.
fn may_change(effect: &Effect, name: &str, table: &WrittenTable) -> bool {
    let statement = effect.statements().and_then(|sql| sql.keyed_write());
    let deletes = effect
        .row()
        .is_some_and(|row| row.change() == RowChange::Delete)
        || statement.is_some_and(|(_, write)| write.change == RowChange::Delete);
    may_write(effect, name) || (deletes && !table.lists.is_empty())
}

impl RebuildJob {
    fn is_changed_by(&self, effect: &Effect) -> bool {
        may_change(effect, &self.table, self.written())
    }

    /// Returns whether a row of the table may name another one, by a foreign key or a lookup.
    fn refers_to_itself(&self) -> bool {
        let lookups = self
            .written()
            .rows()
            .flat_map(|row| row.lookups.iter().flatten());
        let mut parents = lookups
            .map(|lookup| lookup.table())
            .chain(self.parents.iter().map(|(key, _)| &*key.parent));
        parents.any(|parent| is_same_table(parent, &self.table))
    }

    /// Returns whether the rows of the original table are locked when they are read.
    fn locks_rows(&self) -> bool {
        self.mode == RebuildMode::InPlace && self.scope != RebuildScope::Order
    }

    fn written(&self) -> &WrittenTable {
        static NONE: WrittenTable = WrittenTable::NONE;
        self.sources
            .tables()
            .get(&table_identity(&self.table))
            .unwrap_or(&NONE)
    }

    fn ordered_table(&self, source: &str) -> Option<(&Source, &OrderedTable)> {
        let source = self.sources.get(source)?;
        let table = source
            .ordered_tables()
            .iter()
            .find(|table| table_identity(&table.name) == table_identity(&self.table))?;
        Some((source, table))
    }

    /// Returns whether a source's entities lead to rows of the table: by writing them, or by
    /// deleting their parent.
    fn has_rows_in(&self, source: &Source) -> bool {
        let names_rows =
            |effect: &Effect| effect.any_row().is_some() || self.scope == RebuildScope::Order;
        !self.written().lists.is_empty()
            || source
                .effects
                .iter()
                .any(|effect| names_rows(effect) && may_write(effect, &self.table))
    }

    fn writes_of(&self, effect: &Arc<RowEffect>) -> Option<&EffectWrites> {
        self.writes
            .iter()
            .find(|(other, _)| Arc::ptr_eq(other, effect))
            .map(|(_, writes)| writes)
    }

    /// Returns whether the original table has a column.
    fn has_original(&self, column: &str) -> bool {
        self.columns
            .iter()
            .any(|existing| existing.name.eq_ignore_ascii_case(column))
    }

    /// Returns whether a column belongs to a foreign key with `on delete cascade`.
    fn cascades(&self, column: &str) -> bool {
        let mut keys = self.parents.iter().map(|(key, _)| key);
        keys.any(|key| {
            key.cascades
                && key
                    .columns
                    .iter()
                    .any(|(child_column, _)| child_column.eq_ignore_ascii_case(column))
        })
    }

    /// Returns whether an event counts, which all do unless they occurred after `--until`.
    fn includes(&self, event: &Origin) -> bool {
        self.until_ns
            .is_none_or(|until_ns| event.time_ns <= until_ns)
    }

    /// Returns whether a column may hold a private value.
    fn is_private(&self, column: &str) -> bool {
        self.readers.iter().any(|source| {
            let mut columns = self
                .written()
                .rows()
                .flat_map(|row| row.names().zip(row.columns()));
            columns.any(|(name, value)| name == column && value.may_read(&source.private))
        })
    }
}

impl EffectWrites {
    /// Builds the writes of these columns.
    /// `table` is the original table, and `present` has its columns.
    fn new(columns: WrittenColumns, table: &str, present: &[TableColumn]) -> Self {
        let is_present = |name: &str| {
            present
                .iter()
                .any(|column| column.name.eq_ignore_ascii_case(name))
        };

        let mut compared = columns.clone();
        retain_others(&mut compared, |name| {
            !columns.policy(name).only_fills_new_row()
        });

        let mut original = WrittenColumns {
            table: table.to_owned(),
            ..compared.clone()
        };
        retain_others(&mut original, is_present);
        let has_key = original.keys.iter().all(|name| is_present(name));

        let key = WrittenColumns {
            others: Vec::new(),
            ..columns.clone()
        };

        let finders_of = |column: Option<String>| {
            let keys = key.keys.iter().map(|name| (name.clone(), String::new()));
            let finder = RowFinder::new(table.to_owned(), keys.collect(), column);
            [finder.clone(), finder.locking()]
        };
        let taken = present.iter().map(|column| Some(column.name.clone()));
        Self {
            finders: taken.chain([None]).map(finders_of).collect(),
            upsert: TableWriter::new(WriteKind::Upsert, columns),
            delete: TableWriter::new(WriteKind::Delete, key),
            compared: TableWriter::new(WriteKind::Update, compared),
            original: has_key.then(|| TableWriter::new(WriteKind::Update, original)),
        }
    }

    /// Returns the search that reads a column of the original table, if that table has the column.
    fn original_finder(&self, column: Option<&str>, locks: bool) -> Option<&RowFinder> {
        let takes_column = |finder: &&RowFinder| match (finder.take(), column) {
            (Some(taken), Some(column)) => taken.eq_ignore_ascii_case(column),
            (taken, column) => taken == column,
        };
        let finders = self.finders.iter();
        finders
            .map(|pair| &pair[usize::from(locks)])
            .find(takes_column)
    }
}

/// Returns the key of an effect, with the columns of all effects.
fn all_columns(
    table: &WrittenTable,
    row: &RowEffect,
    state_columns: &[String],
    into: &str,
) -> WrittenColumns {
    let mut columns = WrittenColumns {
        table: into.to_owned(),
        version: None,
        ..table.widened(row).columns().clone()
    };

    // Add the version columns of all effects. If the newest event's effect has no `version_column`,
    // it leaves the version as it is, so the row needs the one that an older event of another
    // effect set.
    for version in table
        .rows()
        .filter_map(|other| other.write.columns().version.as_ref())
    {
        if !columns.others.contains(version) {
            columns.others.push(version.clone());
            columns.value_sources.push("event:version".to_owned());
        }
    }

    // A state machine owns the state of an existing row.
    // An upsert only gives a new row its first state.
    for column in state_columns {
        columns
            .policies
            .insert(column.clone(), WritePolicy::InsertOnly);
    }
    columns
}

/// Removes the non-key columns for which `keep` returns `false`.
fn retain_others(columns: &mut WrittenColumns, keep: impl Fn(&str) -> bool) {
    let sources = columns.value_sources.split_off(columns.keys.len());
    for (name, source) in std::mem::take(&mut columns.others).into_iter().zip(sources) {
        if keep(&name) {
            columns.others.push(name);
            columns.value_sources.push(source);
        }
    }
}

fn parent_finder(key: ForeignKey) -> RowFinder {
    RowFinder::new(
        key.parent,
        key.columns
            .into_iter()
            .map(|(child_column, parent_column)| (parent_column, child_column))
            .collect(),
        None,
    )
}

/// Returns the statement with which an effect writes its rows.
/// For a list, that depends on the table's unique index.
struct ChooseWrite(Effect);

impl Transaction for ChooseWrite {
    type Output = TableWriter;
    const STEP: &'static str = "read a table's definition";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<TableWriter> {
        match self.0.list() {
            Some(list) => list.rows(conn).await.map(|rows| rows.upsert.write.clone()),
            None => self
                .0
                .row()
                .map(|row| row.write.clone())
                .ok_or(sekali_db::error::DbError::Gone),
        }
        .step(Self::STEP)
    }
}

/// Reads the database's clock.
struct Now;

impl Transaction for Now {
    type Output = i64;
    const STEP: &'static str = "read the time";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<i64> {
        conn.now_ms().await.step(Self::STEP)
    }
}

struct CompareTables {
    old: String,
    write: TableWriter,
}

impl Transaction for CompareTables {
    type Output = Option<TableCopy>;
    const STEP: &'static str = "compare the old table with the new one";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        TableCopy::read(conn, &self.old, &self.write)
            .await
            .step(Self::STEP)
    }
}
