//! Predicts the writes of waiting events, and looks for the rows that they need.
//! That usually takes a fixed number of statements.
//!
//! Nothing is locked or written. An event for which no absent row is found is left out of the
//! result, and the worker tries it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_order::{Disposition, Facts, PlanAction, RowId};
use sekali_sources::{EffectPlan, Sources};

use super::needs::{AwaitedRow, ForeignKeys, RetryPrediction, row_by_key};
use super::waiters::RowName;
use crate::apply::load::lookups::LookupResults;
use crate::apply::load::{EventWithValues, OwnerCache, SnapshotLoader, readable_ahead};
use crate::apply::prepare::MatchedEvent;
use crate::apply::schema_checks::SchemaChecks;
use crate::apply::write::steps;
use crate::store::{ReadWaits, RowWait};

/// The read-only transaction that finds those of one source's waiting events whose row is still
/// absent.
pub(crate) struct FindAwaited {
    pub(crate) sources: Sources,
    pub(crate) owners: OwnerCache,
    pub(crate) schema_checks: Arc<SchemaChecks>,
    pub(crate) events: Arc<[MatchedEvent]>,
    /// The indexes in `events` of the events to check. There is at least one.
    pub(crate) indexes: Vec<usize>,
    pub(crate) timeout: Duration,
}

/// An event whose row is still absent.
pub(crate) struct StillWaitingEvent {
    /// The event's index in [`FindAwaited::events`].
    pub(crate) index: usize,
    /// The absent row.
    pub(crate) row: RowName,
    /// Since when the event has waited, and the error of its last try.
    pub(crate) wait: RowWait,
    /// See [`AwaitedRow::is_certain`].
    pub(crate) is_certain: bool,
}

impl Transaction for FindAwaited {
    type Output = Vec<StillWaitingEvent>;
    const STEP: &'static str = "look for the rows that events wait for";

    fn within(&self) -> Duration {
        self.timeout
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<StillWaitingEvent>> {
        // Keys are converted by the cached types of their columns, so those must be up to date.
        let tables = self.schema_checks.tables_of(&self.events);
        self.schema_checks
            .tables
            .refresh(conn, &tables)
            .await
            .step(Self::STEP)?;

        let mut events = Vec::with_capacity(self.indexes.len());
        for index in &self.indexes {
            events.push(
                EventWithValues::of(conn, self.sources.tables(), &self.events[*index]).await?,
            );
        }
        let seqs = events.iter().map(|event| event.for_order.seq).collect();
        let waits = ReadWaits(seqs).run(conn).await?;

        // Read with a few statements what the decisions would otherwise ask for event by event.
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let mut loader = SnapshotLoader::new(&self.sources, &self.owners, now_ms);
        loader.is_read_only = true;
        let looked_up_rows = read_ahead(conn, &mut loader, &events).await?;
        let time_offset = events[0].matched.source.time_offset();
        let mut contested = look_for(conn, contested_rows(&loader, &events), time_offset)
            .await
            .step(Self::STEP)?;

        // Predict the writes of each event.
        let mut retries = Vec::new();
        let mut foreign_keys = ForeignKeys::default();
        for (event, index) in events.iter().zip(&self.indexes) {
            // A transition waits without having failed, and so without a message.
            // Trying it is as cheap as predicting it.
            let Some(wait) = waits
                .get(&event.for_order.seq)
                .filter(|wait| !wait.message.is_empty())
            else {
                continue;
            };

            let mut known = known_facts(&mut loader, event, &looked_up_rows);
            let of_event = contested.extract_if(.., |((seq, _), ..)| *seq == event.for_order.seq);
            for ((_, plan_index), _, exists) in of_event {
                known.exists.insert((plan_index, 0), exists);
            }

            let checks_rows_first = true;
            let decision = loader
                .predict(conn, event, known, now_ms, checks_rows_first)
                .await?;
            if decision.disposition == Disposition::Apply
                && let Ok(steps) = steps(conn, &loader, event, decision.writes).await?
            {
                let retry = RetryPrediction {
                    matched: event.matched,
                    steps,
                    message: &wait.message,
                };
                retry
                    .read_foreign_keys(conn, &mut foreign_keys)
                    .await
                    .step(Self::STEP)?;
                retries.push((*index, retry));
            }
        }

        // Look for the rows that would explain the last failures.
        // One absent row is enough to keep an event waiting.
        let mut candidates = Vec::new();
        for (index, retry) in &retries {
            let rows = retry.awaited_rows(&foreign_keys);
            candidates.extend(rows.into_iter().map(|row| (*index, row)));
        }
        let candidates = look_for(conn, candidates, time_offset)
            .await
            .step(Self::STEP)?;
        let absent: BTreeMap<_, _> = candidates
            .into_iter()
            .filter(|(_, _, exists)| !exists)
            .map(|(index, row, _)| (index, row))
            .collect();

        let still_waiting = absent.into_iter().map(|(index, row)| StillWaitingEvent {
            index,
            row: RowName::new(row.finder, &row.key),
            wait: waits[&self.events[index].event.seq].clone(),
            is_certain: row.is_certain,
        });
        Ok(still_waiting.collect())
    }
}

/// Reads for all events together what each decision would ask for alone.
/// The loader is read-only, so its `lock…` methods only read.
///
/// Returns whether each row that the events look up exists.
/// The map is empty if the database cannot compare one of the values.
async fn read_ahead(
    conn: &mut Conn<'_>,
    loader: &mut SnapshotLoader<'_>,
    events: &[EventWithValues<'_>],
) -> Result<HashMap<RowId, bool>> {
    const STEP: &str = FindAwaited::STEP;

    loader
        .lock_batch(
            conn,
            &Vec::from_iter(events.iter().map(|event| &event.for_order)),
        )
        .await?;
    for plans in readable_ahead(events) {
        loader
            .read_guarded_ahead(conn, events, &plans)
            .await
            .step(STEP)?;
    }

    // A row that the event itself writes is left out, because the event may be about to create or
    // delete it.
    let mut lookups = Vec::new();
    for event in events {
        let is_written = |id: &RowId| {
            event
                .for_order
                .plans
                .iter()
                .any(|plan| plan.rows().any(|written| written == id))
        };
        lookups.extend(event.looked_up.iter().filter(|(id, _)| !is_written(id)));
    }
    let values = lookups.iter().map(|(_, value)| *value).collect();
    let Ok(found) = LookupResults::of(conn, values, events[0].matched.source.time_offset())
        .await
        .step(STEP)?
    else {
        return Ok(HashMap::default());
    };

    let found: HashMap<_, _> = lookups
        .iter()
        .map(|(id, value)| ((*id).clone(), found.get(value).is_some()))
        .collect();

    // The stored order of an absent row says whether Sekali has deleted it.
    let absent: Vec<_> = found.keys().filter(|id| !found[id]).cloned().collect();
    loader.lock(conn, &absent, &[]).await?;
    Ok(found)
}

/// Returns the facts about one event that were read ahead. `found` is the result of [`read_ahead`].
fn known_facts<'s>(
    loader: &mut SnapshotLoader<'s>,
    event: &EventWithValues<'_>,
    found: &HashMap<RowId, bool>,
) -> Facts<'s> {
    let lists = event
        .for_order
        .plans
        .iter()
        .filter_map(|plan| match &plan.action {
            PlanAction::List(list) => list.values.as_ref(),
            _ => None,
        });

    Facts {
        found: event
            .looked_up
            .keys()
            .filter_map(|id| Some((id.clone(), Ok(*found.get(id)?))))
            .collect(),
        guarded: loader
            .guarded_ahead
            .remove(&event.for_order.seq)
            .unwrap_or_default(),
        // Each list counts as empty. Its rows would only add deletes, and those end no wait.
        children: lists.map(|list| (list.id.clone(), Vec::new())).collect(),
        ..Facts::default()
    }
}

/// Lists the rows that several events wait to write, each with the `seq` of its event and the index
/// of its plan.
fn contested_rows<'e>(
    loader: &SnapshotLoader<'_>,
    events: &[EventWithValues<'e>],
) -> Vec<((i64, usize), AwaitedRow<'e>)> {
    let mut rows = Vec::new();
    for event in events {
        for (index, plan) in event.for_order.plans.iter().enumerate() {
            if let Some(shared) = plan.row(0).and_then(|id| loader.snapshot.entries.row(id))
                && shared.waiting.len() > 1
                && let Some(EffectPlan::Row(planned_row)) = event.matched.plan(index)
                && let effect = &planned_row.effect
                && let Some(row) =
                    row_by_key(&effect.key, &effect.finder, &planned_row.cells, false)
            {
                rows.push(((event.for_order.seq, index), row));
            }
        }
    }
    rows
}

/// Returns each row with whether it exists. Rows with the same finder share a query.
/// `K` is a tag that is passed through.
///
/// If a key cannot be converted to its column's type, all rows of that finder are left out.
/// Only a try can report that error.
async fn look_for<'a, K>(
    conn: &mut Conn<'_>,
    mut rows: Vec<(K, AwaitedRow<'a>)>,
    time_offset: Option<&str>,
) -> Result<Vec<(K, AwaitedRow<'a>, bool)>, DbError> {
    let mut results = Vec::with_capacity(rows.len());
    while let Some(finder) = rows.first().map(|(_, row)| row.finder) {
        let of_finder: Vec<_> = rows
            .extract_if(.., |(_, row)| std::ptr::eq(row.finder, finder))
            .collect();
        let keys: Vec<_> = of_finder.iter().map(|(_, row)| &row.key[..]).collect();
        let found = finder
            .find(conn, &keys, time_offset)
            .await?
            .unwrap_or_default();
        results.extend(
            of_finder
                .into_iter()
                .zip(found)
                .map(|((tag, row), found)| (tag, row, found.is_some())),
        );
    }
    Ok(results)
}
