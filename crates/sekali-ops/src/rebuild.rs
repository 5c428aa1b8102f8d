//! Rebuilds a table from stored events, while workers continue to update the original.
//!
//! Each entity is locked, its events are merged from the newest backwards (`merge`), and its row is written once. The
//! next pass picks up only the entities that changed in the meantime.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{Check, Checked, Conn, CopyRows, Store, TableCopy, Transaction, Write};
use sekali_engine::sources::effect::{Effect, check_name};
use sekali_engine::sources::source::{Source, Sources};
use sekali_model::order::EffectOrder;

mod build;
mod merge;
mod sort;
mod store;

use build::Build;
use store::NextEntities;
pub use store::SwapTables;

/// The number of entities per transaction. It is small so that workers do not wait long for their locks.
const ENTITIES_PER_TRANSACTION: i64 = 50;
/// The overlap between passes. It covers apply transactions that began before a pass and committed after its read.
const MARGIN_MS: i64 = 120_000;

/// Rebuilds a table from stored events.
#[derive(Clone)]
pub struct Rebuild {
    store: Store,
    writers: Vec<Arc<SourceWriter>>,
    /// Set when rebuilding into another table. Copies the values that no event provides from the old one.
    copy: Option<Arc<TableCopy>>,
    copied_rows: Arc<AtomicU64>,
    is_in_place: bool,
}

/// The writes that rebuild the table for one source.
struct SourceWriter {
    source: Arc<Source>,
    /// The table as the effects name it.
    table: String,
    /// Keyed by the index of the effect.
    writes: BTreeMap<usize, EffectWrites>,
}

struct EffectWrites {
    own: Write,
    /// An upsert with the same key and the columns of all effects.
    merged: Write,
}

/// The result of a pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rebuilt {
    /// How many entities were processed.
    pub entities: u64,
    /// How many of them may have incomplete rows, because an event has lost its body, lacks a value or no longer
    /// matches an effect.
    pub incomplete: u64,
    /// When the pass began, in milliseconds UTC. Use it as `since_ms` of the next pass.
    pub began_ms: i64,
}

impl Rebuild {
    /// Finds the effects that write a table, and checks that they can write `into` another one.
    pub async fn new(store: &Store, sources: &Sources, table: &str, into: &str) -> Result<Self> {
        check_name(into).map_err(|problem| Error::config("into", problem))?;
        let effects = || sources.iter().flat_map(|source| &source.effects);
        let is_unordered = |effect: &&Effect| {
            effect.order() == EffectOrder::None
                && effect.row().is_some_and(|row| row.write.table() == table)
        };
        if let Some(effect) = effects().find(is_unordered) {
            return Err(Error::config(
                "table",
                format!(
                    "{} depends on when events arrived, so its table cannot be rebuilt",
                    effect.name()
                ),
            ));
        }
        let is_in_place = into == table;
        if !is_in_place
            && effects()
                .filter_map(state_table)
                .any(|other| other == table)
        {
            let problem =
                format!("{into} would lack the states that a state machine keeps in {table}");
            return Err(Error::config("into", problem));
        }
        let writers: Vec<_> = sources
            .iter()
            .filter_map(|source| SourceWriter::new(source, table, into))
            .map(Arc::new)
            .collect();
        let writes: Vec<Write> = writers
            .iter()
            .flat_map(|writer| writer.writes.values())
            .map(|writes| writes.own.clone())
            .collect();
        for write in &writes {
            let check = Checked::Write(Box::new(write.clone()), Vec::new());
            store.write(Check::new("into".to_owned(), check)).await?;
        }
        let copy = match writes.into_iter().next() {
            None => {
                return Err(Error::config(
                    "table",
                    format!("no upsert or delete effect writes to {table}"),
                ));
            }
            Some(_) if is_in_place => None,
            Some(write) => store
                .read(CompareTables {
                    old: table.to_owned(),
                    write,
                })
                .await?
                .map(Arc::new),
        };
        Ok(Self {
            store: store.clone(),
            writers,
            copy,
            is_in_place,
            copied_rows: Arc::default(),
        })
    }

    /// Leaves out the rows and values of the old table that no stored event has.
    #[must_use]
    pub fn events_only(self) -> Self {
        Self { copy: None, ..self }
    }

    /// Returns how many rows the last full pass took from the old table, because no event wrote them.
    pub fn copied_rows(&self) -> u64 {
        self.copied_rows.load(Ordering::Relaxed)
    }

    /// Writes the rows of the entities that changed after `since_ms`, or of all entities if it is `None`.
    ///
    /// `progress` is called with the number of entities so far.
    pub async fn pass(
        &self,
        since_ms: Option<i64>,
        mut progress: impl FnMut(u64),
    ) -> Result<Rebuilt> {
        let (Some(copy), None) = (&self.copy, since_ms) else {
            return self.write_entities(since_ms, true, &mut progress).await;
        };
        self.store.write(CopyRows::Again(copy.clone())).await?;
        // Write events before copying whole rows: the old values that they replace may not fit the new table.
        let first = self
            .write_entities(None, !copy.has_counter(), &mut progress)
            .await?;
        let copied = self.store.write(CopyRows::Absent(copy.clone())).await?;
        self.copied_rows.store(copied, Ordering::Relaxed);
        if copied == 0 && !copy.has_counter() {
            return Ok(first);
        }
        // Events may delete rows that were just copied, and new rows can now get their generated ids.
        self.write_entities(None, true, &mut progress).await
    }

    async fn write_entities(
        &self,
        since_ms: Option<i64>,
        adds_rows: bool,
        progress: &mut impl FnMut(u64),
    ) -> Result<Rebuilt> {
        let mut all = Rebuilt {
            began_ms: self.store.read(Now).await?,
            ..Rebuilt::default()
        };
        for writer in &self.writers {
            let mut after = None;
            loop {
                let next = NextEntities {
                    source: writer.source.id.to_string(),
                    after,
                    since_ms: since_ms.map_or(0, |since| since.saturating_sub(MARGIN_MS)),
                    limit: ENTITIES_PER_TRANSACTION,
                };
                let keys = self.store.read(next).await?;
                if keys.is_empty() {
                    break;
                }
                let built = self
                    .store
                    .write(Build {
                        rebuild: self.clone(),
                        writer: writer.clone(),
                        keys,
                        adds_rows,
                    })
                    .await?;
                all.entities += built.entities;
                all.incomplete += built.incomplete;
                progress(all.entities);
                after = built.last;
            }
        }
        Ok(all)
    }
}

impl SourceWriter {
    fn new(source: &Arc<Source>, table: &str, into: &str) -> Option<Self> {
        let ordered = source.ordered_table(table)?;
        let writes = ordered.rows(&source.effects).map(|(index, row)| {
            (
                index,
                EffectWrites {
                    own: row.write.to(into),
                    merged: ordered.upsert_of_all(row, &source.effects).to(into),
                },
            )
        });
        Some(Self {
            source: source.clone(),
            table: table.to_owned(),
            writes: writes.collect(),
        })
    }
}

/// Returns the table in which a state machine keeps its states.
fn state_table(effect: &Effect) -> Option<&str> {
    Some(effect.transition()?.column.as_ref()?.table())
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
    write: Write,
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
