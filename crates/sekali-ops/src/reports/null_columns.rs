//! Finds mapped columns that no event fills. Nothing else reveals a mistyped path in an optional column.

use std::collections::BTreeMap;

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value};
use sekali_engine::apply::stored::PlannedEvent;
use sekali_engine::sources::effect::PlannedRow;
use sekali_engine::sources::source::{Source, Sources};
use sekali_engine::store::read_event;
use sekali_model::warning::{Warning, WarningCode};

/// How many events an effect needs before its columns are checked.
const MIN_EVENTS: usize = 100;
/// How many of a source's newest events are checked.
const MAX_EVENTS: i64 = 1000;
/// How many events one transaction reads.
const CHUNK: usize = 20;

/// Warns of each mapped column that gets NULL from all recent events of its effect, once there are a hundred of them.
///
/// The stored payloads are read with the present configuration, so a correction ends the warning at once.
pub async fn null_columns(store: &Store, sources: &Sources) -> Result<Vec<Warning>> {
    let mut warnings = Vec::new();
    for source in sources.iter() {
        for (index, tally) in tallies(store, sources, source).await? {
            if let Some(row) = source.effects[index].row()
                && tally.events >= MIN_EVENTS
            {
                for ((name, sources), _) in row
                    .names()
                    .zip(row.value_sources())
                    .zip(tally.is_filled)
                    .filter(|(_, is_filled)| !is_filled)
                {
                    let message = format!(
                        "source {}: {}.{name} got NULL from all of the last {} events, which have no value at {sources}",
                        source.id,
                        row.write.table(),
                        tally.events
                    );
                    warnings.push(Warning::new(WarningCode::AlwaysNull, message));
                }
            }
        }
    }
    Ok(warnings)
}

/// Tracks which columns one effect filled.
#[derive(Default)]
struct NullCount {
    events: usize,
    /// For each column, whether any event had a value.
    is_filled: Vec<bool>,
}

/// Returns a tally for each upsert of a source, by its index.
async fn tallies(
    store: &Store,
    sources: &Sources,
    source: &Source,
) -> Result<BTreeMap<usize, NullCount>> {
    let mut tallies: BTreeMap<usize, NullCount> = (0..source.effects.len())
        .filter(|index| {
            source.effects[*index]
                .row()
                .is_some_and(|row| !row.write.kind().deletes())
        })
        .map(|index| (index, NullCount::default()))
        .collect();
    if tallies.is_empty() {
        return Ok(tallies);
    }
    for seqs in store
        .read(ReadNewest {
            source: source.id.to_string(),
        })
        .await?
        .chunks(CHUNK)
    {
        for (index, has_values) in store
            .read(ReadFilled {
                sources: sources.clone(),
                seqs: seqs.to_vec(),
            })
            .await?
        {
            let Some(tally) = tallies.get_mut(&index) else {
                continue;
            };
            tally.events += 1;
            tally.is_filled.resize(has_values.len(), false);
            for (is_filled, has_value) in tally.is_filled.iter_mut().zip(has_values) {
                *is_filled |= has_value;
            }
        }
        if tallies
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

struct ReadFilled {
    sources: Sources,
    seqs: Vec<i64>,
}

impl Transaction for ReadFilled {
    /// For each row of the events: the index of its effect, and which columns have a value.
    type Output = Vec<(usize, Vec<bool>)>;
    const STEP: &'static str = "look for columns without values";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let mut rows = Vec::new();
        for seq in &self.seqs {
            // The event or its payload may have been pruned.
            let event = match read_event(conn, *seq).await {
                Err(Error::NotFound { .. }) => continue,
                event => event?,
            };
            let Some(event) = PlannedEvent::of(&self.sources, event) else {
                continue;
            };
            for (index, planned) in event.effects() {
                if let Some(PlannedRow { effect, cells }) = planned
                    && let Ok(row) = effect
                        .write
                        .convert(conn, cells.into(), None)
                        .await
                        .step(Self::STEP)?
                {
                    rows.push((
                        index,
                        row.values()
                            .map(|value| !matches!(value, Value::Null(_)))
                            .collect(),
                    ));
                }
            }
        }
        Ok(rows)
    }
}
