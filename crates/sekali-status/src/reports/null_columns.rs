//! Finds problems of effects that only stored events reveal: a mistyped path in an optional column,
//! and a list that the provider has cut short.

use std::collections::BTreeMap;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Cell, Conn, Store, Transaction, Value};
use sekali_engine::apply::side_paths::stored::PlannedEvent;
use sekali_engine::store::EventPages;
use sekali_model::warning::{Warning, WarningCode};
use sekali_sources::{Effect, RowEffect, Source, Sources};

/// How many events an effect needs before its columns are checked.
const MIN_EVENTS: usize = 100;
/// How many of a source's newest events are checked.
const MAX_EVENTS: i64 = 1000;
/// How many events one transaction reads.
const CHUNK: usize = 20;

/// Warns of each mapped column that gets NULL from all recent events of its effect, once there are
/// a hundred of them.
///
/// The stored payloads are read with the current configuration, so a correction ends the warning at
/// once.
pub async fn null_columns(store: &Store, sources: &Sources) -> Result<Vec<Warning>> {
    let mut warnings = event_warnings(store, sources).await?;
    warnings.retain(|warning| warning.code == WarningCode::AlwaysNull);
    Ok(warnings)
}

/// Returns the warnings of [`null_columns`], and warns of lists that the provider has cut short in
/// recent events.
pub async fn event_warnings(store: &Store, sources: &Sources) -> Result<Vec<Warning>> {
    let mut warnings = Vec::new();
    for source in sources.iter() {
        for (index, tally) in tallies(store, sources, source).await? {
            let effect = &source.effects[index];
            let found = tally.warnings(effect).into_iter();
            warnings
                .extend(found.map(|warning| warning.about(effect.name()).of_source(&source.id)));
        }
    }
    Ok(warnings)
}

/// What a sample of events gave to the columns of one effect.
#[derive(Default)]
struct NullTally {
    events: usize,
    /// For each column, whether any event had a value.
    is_filled: Vec<bool>,
    /// How many of their lists were cut short.
    cut_short: usize,
}

impl NullTally {
    fn fill(&mut self, has_values: Vec<bool>) {
        self.is_filled
            .resize(has_values.len().max(self.is_filled.len()), false);
        for (is_filled, has_value) in self.is_filled.iter_mut().zip(has_values) {
            *is_filled |= has_value;
        }
    }

    fn warnings(&self, effect: &Effect) -> Vec<Warning> {
        let Some(row) = effect.any_row() else {
            return Vec::new();
        };
        let (table, events) = (row.write.table(), self.events);
        let mut warnings = Vec::new();

        let columns = row.names().zip(row.value_sources()).zip(&self.is_filled);
        for ((name, paths), is_filled) in columns {
            if !is_filled && events >= MIN_EVENTS {
                let message = format!(
                    "{table}.{name} got NULL from all of the last {events} events, \
                     which have no value at {paths}"
                );
                warnings.push(Warning::new(WarningCode::AlwaysNull, message));
            }
        }

        if self.cut_short > 0 {
            let message = format!(
                "the provider cut the list short in {} of the last {events} events, so {table} \
                 may lack rows, and may keep rows that were removed from the list",
                self.cut_short
            );
            warnings.push(Warning::new(WarningCode::ListCutShort, message));
        }
        warnings
    }
}

/// Returns a tally for each of a source's effects that writes columns, by the effect's index.
async fn tallies(
    store: &Store,
    sources: &Sources,
    source: &Source,
) -> Result<BTreeMap<usize, NullTally>> {
    let writes = |index: &usize| {
        source.effects[*index]
            .any_row()
            .is_some_and(|row| !row.write.kind().deletes())
    };
    let mut tallies: BTreeMap<usize, NullTally> = (0..source.effects.len())
        .filter(writes)
        .map(|index| (index, NullTally::default()))
        .collect();
    if tallies.is_empty() {
        return Ok(tallies);
    }

    let has_lists = source.effects.iter().any(|effect| effect.list().is_some());
    let newest = store
        .read(ReadNewest {
            source: source.id.to_string(),
        })
        .await?;
    for seqs in newest.chunks(CHUNK) {
        let read = ReadTallies {
            sources: sources.clone(),
            seqs: seqs.to_vec(),
        };
        for (index, found) in store.read(read).await? {
            if let Some(tally) = tallies.get_mut(&index) {
                tally.events += found.events;
                tally.cut_short += found.cut_short;
                tally.fill(found.is_filled);
            }
        }

        // Once every column has had a value, more events cannot cause a warning.
        // But any event may have a list that is cut short.
        if !has_lists
            && tallies
                .values()
                .all(|tally| tally.events > 0 && !tally.is_filled.contains(&false))
        {
            break;
        }
    }
    Ok(tallies)
}

struct ReadNewest {
    source: String,
}

impl Transaction for ReadNewest {
    type Output = Vec<i64>;
    const STEP: &'static str = "find the newest events";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<i64>> {
        const NEWEST: &str = "select seq from webhook_inbox where source = ? and processing_status = 'processed' order by seq desc limit ?";
        conn.query_column::<i64>(NEWEST, &[Value::Text(&self.source), MAX_EVENTS.into()])
            .await
            .step(Self::STEP)
    }
}

struct ReadTallies {
    sources: Sources,
    seqs: Vec<i64>,
}

impl Transaction for ReadTallies {
    /// A tally for each effect, by its index.
    type Output = BTreeMap<usize, NullTally>;
    const STEP: &'static str = "look for columns without values";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let mut tallies = Self::Output::new();
        let mut pages = EventPages::new(&self.seqs);
        while let Some(events) = pages.next(conn).await? {
            for event in events {
                // The event's payload may have been pruned.
                if let Some(event) = PlannedEvent::of(&self.sources, event) {
                    tally_event(conn, &event, &mut tallies).await?;
                }
            }
        }
        Ok(tallies)
    }
}

/// Adds the rows that an event writes to the tallies of their effects.
async fn tally_event(
    conn: &mut Conn<'_>,
    event: &PlannedEvent,
    tallies: &mut BTreeMap<usize, NullTally>,
) -> Result<()> {
    for (index, plan) in event.plans() {
        let (effect, rows, is_cut_short) = if let Some(row) = plan.row() {
            (&row.effect, std::slice::from_ref(&row.cells), false)
        } else if let Some(list) = plan.list() {
            (list.effect.row(), &list.rows[..], list.is_cut_short)
        } else {
            continue;
        };

        let tally = tallies.entry(index).or_default();
        let mut is_counted = is_cut_short;
        for cells in rows {
            if let Some(has_values) = has_values(conn, effect, cells).await? {
                tally.fill(has_values);
                is_counted = true;
            }
        }
        tally.events += usize::from(is_counted);
        tally.cut_short += usize::from(is_cut_short);
    }
    Ok(())
}

/// Returns which columns would get a value, or `None` if the values do not match the table's column
/// types.
async fn has_values(
    conn: &mut Conn<'_>,
    effect: &RowEffect,
    cells: &[Cell],
) -> Result<Option<Vec<bool>>> {
    // A value that is looked up need not have the type of the column that the lookup's result goes
    // into.
    if effect.lookups.iter().any(Option::is_some) {
        return Ok(Some(cells.iter().map(Cell::is_value).collect()));
    }
    let row = effect
        .write
        .convert(conn, cells.into(), None)
        .await
        .step(ReadTallies::STEP)?;
    Ok(row.ok().map(|row| {
        row.values()
            .map(|value| !matches!(value, Value::Null(_)))
            .collect()
    }))
}
