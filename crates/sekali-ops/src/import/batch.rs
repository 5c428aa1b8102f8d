//! Compares some objects with their rows, and writes those that differ.

use std::collections::{BTreeSet, HashMap};

use sekali_db::error::{Error, Result};
use sekali_model::event::NewEvent;
use sekali_model::reason::Status;

use super::claims::{Claims, subject_of};
use super::kinds;
use super::narrow::{Narrowed, Narrower};
use super::plan::{Planned, left_out};
use super::run::Run;
use super::store::{GiveUp, ReadMarks, ReadUnprocessed, WakeNodes};
use super::{Difference, DifferenceKind, Progress};
use crate::provider::envelope::{Read, delivery, to_store};
use crate::provider::objects::Answer;
use crate::provider::received::{CompareRows, ReadErased};

/// The most objects and bytes of one transaction.
const MAX_OBJECTS: usize = 500;
const MAX_BYTES: usize = 2 << 20;

/// The status and the error of an event that was not processed.
type Unprocessed = (Status, Option<String>);

impl Run<'_> {
    /// Counts and compares objects that the run has not had yet.
    pub(super) async fn take(&mut self, mut reads: Vec<Read>) -> Result<()> {
        while !reads.is_empty() {
            let mut bytes = 0;
            let fitting = reads.iter().take(MAX_OBJECTS).take_while(|read| {
                bytes += read.json.get().len();
                bytes <= MAX_BYTES
            });
            let batch = Vec::from_iter(reads.drain(..fitting.count().max(1)));
            let counts = &mut self.state.report.objects;
            let before: u64 = counts.values().sum();
            let after = before + batch.len() as u64;
            for read in &batch {
                *counts.entry(read.kind.object.name.clone()).or_default() += 1;
            }
            self.compare(batch, before as i64).await?;
            (self.progress)(Progress::Compared(after, self.state.report.written()));
        }
        Ok(())
    }

    /// `first` is the place of the first object in the run.
    pub(super) async fn compare(&mut self, reads: Vec<Read>, first: i64) -> Result<()> {
        let objects = self.plan(reads, first).await?;
        let mut objects = self.take_own_events(objects).await?;
        self.hold_unhandled(&mut objects).await?;
        while objects.iter().any(|object| !object.passes.is_empty()) {
            self.run_next_passes(&mut objects).await?;
        }
        self.hand_to_handlers(objects).await
    }

    /// Makes the events of objects, and leaves out those that are unusable or erased.
    async fn plan(&mut self, reads: Vec<Read>, first: i64) -> Result<Vec<Planned>> {
        let planner = self.planner.clone();
        let plan_all = move || {
            Vec::from_iter(
                reads
                    .into_iter()
                    .zip(first..)
                    .map(|(read, ordinal)| (planner.plan(&read, ordinal), read)),
            )
        };
        let mut objects = Vec::new();
        for (planned, read) in tokio::task::spawn_blocking(plan_all)
            .await
            .map_err(|_| Error::Closed)?
        {
            match planned {
                Ok(Some(object)) => objects.push(object),
                Ok(None) => self.state.report.skip(
                    &read.kind.object.name,
                    "the provider has no event for its state",
                ),
                Err(problem) => {
                    self.found(Difference::of(DifferenceKind::Failed, &read).because(problem))
                }
            }
        }
        let Some(first) = objects.first() else {
            return Ok(objects);
        };
        self.check_mode(&first.event)?;
        let deliveries = objects
            .iter()
            .map(|object| delivery(self.source, object.event.clone(), self.store))
            .collect();
        let mut erasures = self.store.read(ReadErased(deliveries)).await?.into_iter();
        let report = &mut self.state.report;
        objects.retain(|object| {
            let name = &object.read.kind.object.name;
            if erasures.next().flatten().is_some() {
                report.skip(name, "it or its customer was erased");
                return false;
            }
            let effects = object
                .types
                .iter()
                .flat_map(|own| left_out(self.source, own))
                .filter(|effect| object.for_handlers.is_none() || !effect.is_for_app());
            report
                .left_out
                .extend(effects.map(|effect| effect.name().to_owned()));
            match (object.passes.is_empty(), &object.for_handlers) {
                _ if self.is_second_look => {}
                (false, _) => report.compared += 1,
                (true, None) => report.skip(
                    name,
                    &format!("no effect writes a row for {}", object.types[0]),
                ),
                (true, Some(_)) => {}
            }
            true
        });
        Ok(objects)
    }

    /// Compares and writes the next event of each object that has one.
    async fn run_next_passes(&mut self, objects: &mut [Planned]) -> Result<()> {
        let (passes, candidates): (Vec<_>, Vec<_>) = objects
            .iter_mut()
            .filter_map(|object| {
                object
                    .passes
                    .pop_front()
                    .map(|(pass, candidate)| ((object, pass), candidate))
            })
            .unzip();
        let rows = self
            .store
            .read(CompareRows(self.planner.sources.clone(), candidates))
            .await?;
        let shared = BTreeSet::from_iter(
            rows.iter()
                .flatten()
                .filter(|row| !row.is_own)
                .map(subject_of),
        );
        let mut claims = Claims::default();
        if !shared.is_empty() {
            claims = Claims::new(
                [
                    self.store.read(ReadMarks(self.name(), shared)).await?,
                    self.marks.clone(),
                ]
                .concat(),
            );
        }
        let mut events = Vec::new();
        let mut writes = Vec::new();
        let mut deleted_customers = HashMap::new();
        for ((object, pass), rows) in passes.into_iter().zip(rows) {
            let mut narrower = Narrower {
                source: self.source,
                options: self.options,
                shared_tables: &self.shared_tables,
                claims: &mut claims,
                report: &mut self.state.report,
            };
            let mut narrowed = narrower.narrow(object, &pass, rows);
            let needs_row = |one: &Difference| one.kind == DifferenceKind::NeedsRow;
            if narrowed.others.iter().any(needs_row)
                && self
                    .has_deleted_customer(object, &mut deleted_customers)
                    .await?
            {
                self.state.report.skip(
                    &object.read.kind.object.name,
                    "its customer is deleted at the provider, and has no row",
                );
                narrowed.others.retain(|one| !needs_row(one));
            }
            if self.is_doubtful(object, &narrowed) && self.doubt(object) {
                object.stop();
                continue;
            } else if narrowed.is_blocked {
                object.stop();
            }
            narrowed
                .others
                .into_iter()
                .for_each(|difference| self.found(difference));
            if self.options.write && !narrowed.changes.is_empty() {
                events.push(NewEvent {
                    context: narrowed.narrowing.to_context(),
                    ..pass.event
                });
                writes.push((object, narrowed.changes));
            } else {
                narrowed
                    .changes
                    .into_iter()
                    .for_each(|difference| self.found(difference));
            }
        }
        self.marks.extend(claims.new);
        for ((object, changes), unprocessed) in writes.into_iter().zip(self.apply(events).await?) {
            self.settle(object, changes, unprocessed);
        }
        Ok(())
    }

    /// Returns whether a webhook of just now may explain a difference.
    fn is_doubtful(&self, object: &Planned, narrowed: &Narrowed) -> bool {
        let only_alerts = self.turn.is_scheduled && !self.options.write;
        narrowed
            .changes
            .iter()
            .chain(&narrowed.others)
            .any(|difference| match difference.kind {
                DifferenceKind::Newer => true,
                // Its parent may be younger than the list of parents.
                DifferenceKind::NeedsRow => {
                    object.read.created_ms() >= Some(self.state.report.began_at / 1000 * 1000)
                }
                kind => only_alerts && kind.is_writable(),
            })
    }

    /// Stripe still lists the subscriptions and invoices of a deleted customer.
    async fn has_deleted_customer(
        &mut self,
        object: &Planned,
        known: &mut HashMap<String, bool>,
    ) -> Result<bool> {
        let (Some(id), Some(_), Ok(kind)) = (
            &object.event.customer_id,
            &self.source.objects.deleted,
            kinds::named(self.source, "customer"),
        ) else {
            return Ok(false);
        };
        if *id == object.read.id {
            return Ok(kind.is_deleted(object.read.item()));
        } else if !known.contains_key(id) {
            let answer = self.ask(&kind, id, &object.read.tenant).await?;
            known.insert(
                id.clone(),
                matches!(answer, Answer::Found(reads) if kind.is_deleted(reads[0].item())),
            );
        }
        Ok(known[id])
    }

    /// Stores and applies events. Returns `None` for each one that was processed.
    async fn apply(&mut self, events: Vec<NewEvent>) -> Result<Vec<Option<Unprocessed>>> {
        if events.is_empty() {
            return Ok(Vec::new());
        }
        self.state.report.stored += events.len() as u64;
        let receipts = self
            .stepper
            .apply_only(to_store(self.source, events, self.store))
            .await?;
        let mut unprocessed = self
            .store
            .read(ReadUnprocessed(
                receipts.iter().filter_map(|receipt| receipt.seq).collect(),
            ))
            .await?;
        for (seq, (status, _)) in &unprocessed {
            if !status.is_applied() {
                self.store.write(GiveUp(*seq)).await?;
            }
        }
        let results = receipts.iter().map(|receipt| match receipt.seq {
            Some(seq) => unprocessed.remove(&seq),
            None => Some((
                Status::Failed,
                receipt.reason.map(|reason| reason.sentence().to_owned()),
            )),
        });
        Ok(results.collect())
    }

    /// Reports what an event has done about the differences for which it was stored.
    fn settle(
        &mut self,
        object: &mut Planned,
        mut changes: Vec<Difference>,
        unprocessed: Option<Unprocessed>,
    ) {
        let Some((status, error)) = unprocessed else {
            // A row counts once, even if it takes two passes.
            changes.retain(|change| !object.created_tables.contains(change.place()));
            for change in changes {
                if change.kind == DifferenceKind::Missing {
                    object.created_tables.extend(change.table.clone());
                }
                self.found(Difference {
                    written: true,
                    ..change
                });
            }
            return;
        };
        object.stop();
        if status == Status::DeadLetter || !self.doubt(object) {
            let kind = if status == Status::IgnoredOutOfOrder {
                DifferenceKind::Newer
            } else {
                DifferenceKind::Failed
            };
            let problem = error.unwrap_or_else(|| status.sentence().to_owned());
            changes.into_iter().for_each(|change| {
                self.found(Difference {
                    kind,
                    ..change.because(&problem)
                })
            });
        }
    }

    async fn hand_to_handlers(&mut self, objects: Vec<Planned>) -> Result<()> {
        let (reads, events): (Vec<_>, Vec<_>) = objects
            .into_iter()
            .filter_map(|object| Some((object.read, object.for_handlers?)))
            .unzip();
        self.state.report.for_handlers += events.len() as u64;
        if !self.options.write || events.is_empty() {
            return Ok(());
        }
        for (read, unprocessed) in reads.iter().zip(self.apply(events).await?) {
            if let Some((status, problem)) = unprocessed
                && !status.is_applied()
            {
                self.found(Difference {
                    problem,
                    ..Difference::of(DifferenceKind::Failed, read)
                });
            }
        }
        self.store.write(WakeNodes).await
    }
}
