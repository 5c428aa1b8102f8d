//! Forecasts the writes of waiting events, and looks for the rows that they need. That usually takes a fixed number of statements.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use foldhash::HashMap;
use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_order::{Disposition, Facts, PlanAction, RowId};

use super::needs::{AwaitedRow, ForeignKeys, RetryPrediction, keyed};
use super::waiters::RowName;
use crate::apply::load::lookups::LookupResults;
use crate::apply::load::{EventWithValues, OwnerCache, SnapshotLoader, readable_ahead};
use crate::apply::prepare::MatchedEvent;
use crate::apply::schema_checks::SchemaChecks;
use crate::apply::write::steps;
use crate::sources::effect::EffectPlan;
use crate::sources::source::Sources;
use crate::store::{ReadWaits, RowWait};

/// Finds those of one source's waiting events whose row is still absent.
pub(crate) struct FindAwaited {
    pub(crate) sources: Sources,
    pub(crate) owners: OwnerCache,
    pub(crate) fits: Arc<SchemaChecks>,
    pub(crate) events: Arc<[MatchedEvent]>,
    /// The events to check. There is at least one.
    pub(crate) indexes: Vec<usize>,
    pub(crate) timeout: Duration,
}

/// An event whose row is still absent.
pub(crate) struct StillWaitingEvent {
    pub(crate) index: usize,
    pub(crate) row: RowName,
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
        let tables = self.fits.tables_of(&self.events);
        self.fits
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
        let seqs = events.iter().map(|planned| planned.event.seq).collect();
        let waits = ReadWaits(seqs).run(conn).await?;
        let now = conn.now_ms().await.step(Self::STEP)?;
        let mut loader = SnapshotLoader::new(&self.sources, &self.owners, now);
        loader.is_read_only = true;
        let found = read_ahead(conn, &mut loader, &events).await?;
        let offset = events[0].prepared.source.time_offset();
        let mut own_rows = look_for(conn, contested_rows(&loader, &events), offset)
            .await
            .step(Self::STEP)?;

        let (mut retries, mut keys) = (Vec::new(), ForeignKeys::default());
        for (planned, index) in events.iter().zip(&self.indexes) {
            // A transition waits without having failed, and so without a message. Its try is as cheap as a forecast.
            let Some(wait) = waits
                .get(&planned.event.seq)
                .filter(|wait| !wait.message.is_empty())
            else {
                continue;
            };
            let mut known = known_facts(&mut loader, planned, &found);
            let own = own_rows.extract_if(.., |((seq, _), ..)| *seq == planned.event.seq);
            known
                .exists
                .extend(own.map(|((_, plan), _, exists)| ((plan, 0), exists)));
            let decision = loader.predict(conn, planned, known, now, true).await?;
            if decision.disposition == Disposition::Apply
                && let Ok(steps) = steps(conn, &loader, planned, decision.writes).await?
            {
                let retry = RetryPrediction {
                    prepared: planned.prepared,
                    steps,
                    message: &wait.message,
                };
                retry.read_keys(conn, &mut keys).await.step(Self::STEP)?;
                retries.push((*index, retry));
            }
        }
        let mut needs = Vec::new();
        for (index, retry) in &retries {
            needs.extend(retry.needs(&keys).into_iter().map(|row| (*index, row)));
        }
        let needs = look_for(conn, needs, offset).await.step(Self::STEP)?;
        let absent: BTreeMap<_, _> = needs
            .into_iter()
            .filter_map(|(index, row, exists)| (!exists).then_some((index, row)))
            .collect();
        let awaited = absent.into_iter().map(|(index, row)| StillWaitingEvent {
            index,
            row: RowName::new(row.finder, &row.key),
            wait: waits[&self.events[index].event.seq].clone(),
            is_certain: row.is_certain,
        });
        Ok(awaited.collect())
    }
}

/// Reads for all events what each decision would ask for alone. Returns whether each row that they look up exists.
async fn read_ahead(
    conn: &mut Conn<'_>,
    loader: &mut SnapshotLoader<'_>,
    events: &[EventWithValues<'_>],
) -> Result<HashMap<RowId, bool>> {
    const STEP: &str = FindAwaited::STEP;
    loader
        .lock_batch(
            conn,
            &Vec::from_iter(events.iter().map(|planned| &planned.event)),
        )
        .await?;
    for plans in readable_ahead(events) {
        loader
            .read_guarded_ahead(conn, events, &plans)
            .await
            .step(STEP)?;
    }
    let mut lookups = Vec::new();
    for planned in events {
        let is_written = |id: &RowId| {
            planned
                .event
                .plans
                .iter()
                .any(|plan| plan.rows().any(|own| own == id))
        };
        lookups.extend(planned.looked_up.iter().filter(|(id, _)| !is_written(id)));
    }
    let values = lookups.iter().map(|(_, value)| *value).collect();
    let Ok(found) = LookupResults::of(conn, values, events[0].prepared.source.time_offset())
        .await
        .step(STEP)?
    else {
        return Ok(HashMap::default());
    };
    let found: HashMap<_, _> = lookups
        .iter()
        .map(|(id, value)| ((*id).clone(), found.get(value).is_some()))
        .collect();
    // The order of an absent row says whether Sekali has deleted it.
    let absent: Vec<_> = found.keys().filter(|id| !found[id]).cloned().collect();
    loader.lock(conn, &absent, &[]).await?;
    Ok(found)
}

/// Returns an event's part of what was read ahead.
fn known_facts<'s>(
    loader: &mut SnapshotLoader<'s>,
    planned: &EventWithValues<'_>,
    found: &HashMap<RowId, bool>,
) -> Facts<'s> {
    let lists = planned
        .event
        .plans
        .iter()
        .filter_map(|plan| match &plan.action {
            PlanAction::List(list) => list.values.as_ref(),
            _ => None,
        });
    Facts {
        found: planned
            .looked_up
            .keys()
            .filter_map(|id| Some((id.clone(), Ok(*found.get(id)?))))
            .collect(),
        guarded: loader
            .guarded_ahead
            .remove(&planned.event.seq)
            .unwrap_or_default(),
        // Unknown children would only add deletes, which end no wait.
        children: lists.map(|list| (list.id.clone(), Vec::new())).collect(),
        ..Facts::default()
    }
}

/// Lists the rows that several events wait to write, each with the number of its event and the index of its plan.
fn contested_rows<'e>(
    loader: &SnapshotLoader<'_>,
    events: &[EventWithValues<'e>],
) -> Vec<((i64, usize), AwaitedRow<'e>)> {
    let mut rows = Vec::new();
    for planned in events {
        for (index, plan) in planned.event.plans.iter().enumerate() {
            if let Some(shared) = plan.row(0).and_then(|id| loader.snapshot.entries.row(id))
                && shared.waiting.len() > 1
                && let Some(EffectPlan::Row(own)) = planned.prepared.plan(index)
                && let Some(row) = keyed(&own.effect.key, &own.effect.finder, &own.cells, false)
            {
                rows.push(((planned.event.seq, index), row));
            }
        }
    }
    rows
}

/// Returns each row with whether it exists. Rows with the same finder share a query.
async fn look_for<'a, K>(
    conn: &mut Conn<'_>,
    mut rows: Vec<(K, AwaitedRow<'a>)>,
    offset: Option<&str>,
) -> Result<Vec<(K, AwaitedRow<'a>, bool)>, DbError> {
    let mut all = Vec::with_capacity(rows.len());
    while let Some(finder) = rows.first().map(|(_, row)| row.finder) {
        let same: Vec<_> = rows
            .extract_if(.., |(_, row)| std::ptr::eq(row.finder, finder))
            .collect();
        let keys: Vec<_> = same.iter().map(|(_, row)| &row.key[..]).collect();
        // If a key does not fit its column, only a try can say so.
        let found = finder.find(conn, &keys, offset).await?.unwrap_or_default();
        all.extend(
            same.into_iter()
                .zip(found)
                .map(|((owner, row), found)| (owner, row, found.is_some())),
        );
    }
    Ok(all)
}
