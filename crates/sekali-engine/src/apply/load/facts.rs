//! Loads from Sekali's tables what the order finds missing, until it has an answer.

use foldhash::HashSet;
use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction as _};
use sekali_order::{
    Facts, InboxQuery, ListParent, MissingFact, MissingTableFact, NoDecision, OrderEvent,
    PastEvent, PayloadFacts, RowId, SharedRow, Snapshot,
};

use super::loader::SnapshotLoader;
use super::plans::plan;
use crate::apply::prepare::prepare_stored;
use crate::sources::effect::Effect;
use crate::store::origins::{find_admission, was_requeued};
use crate::store::{
    ReadAppliedEffects, find_entity, find_event, history, is_any_waiting, is_other_held,
    missing_versions, read_attempts, read_entity, recent_events, undecodable, waiting_since,
};

impl<'s> SnapshotLoader<'s> {
    /// Locks all that a batch is likely to need, with a fixed number of statements.
    pub(crate) async fn lock_batch(
        &mut self,
        conn: &mut Conn<'_>,
        events: &[&OrderEvent<'_>],
    ) -> Result<()> {
        self.claim_owners(conn, events).await?;
        let mut locks = self.ask(conn, |snapshot| snapshot.locks(events)).await?;
        let entities = events
            .iter()
            .filter_map(|event| event.key().cloned())
            .collect();
        self.lock_entities(conn, entities, &locks.rows).await?;
        locks.add_shared(&self.snapshot);
        self.lock_entries(conn, &locks.rows, &locks.lists).await?;
        let (members, lists) = self.snapshot.relatives();
        self.lock(conn, &members, &lists).await?;
        for id in &locks.rows {
            if self.snapshot.owner_of(id).is_some()
                && let Some(changes) = self.ask(conn, |snapshot| snapshot.adopt(id)).await?
            {
                self.snapshot.record(changes);
            }
        }
        Ok(())
    }

    /// Returns the state of a shared row, and locks it first if need be.
    pub async fn row(&mut self, conn: &mut Conn<'_>, id: &RowId) -> Result<SharedRow> {
        self.ask(conn, |snapshot| snapshot.row(id)).await
    }

    /// Returns what is known about any row, own or shared. It locks nothing.
    pub async fn peek(&mut self, conn: &mut Conn<'_>, id: &RowId) -> Result<SharedRow> {
        self.ask(conn, |snapshot| snapshot.peek(id)).await
    }

    /// Asks the order a question that needs none of the user's tables, and loads what the answer lacks.
    pub async fn ask<T>(
        &mut self,
        conn: &mut Conn<'_>,
        question: impl Fn(&Snapshot<'s>) -> Result<T, NoDecision>,
    ) -> Result<T> {
        self.forget_facts();
        loop {
            let undecided = match question(&self.snapshot) {
                Ok(answer) => return Ok(answer),
                Err(undecided) => undecided,
            };
            let left = self.load(conn, undecided).await?;
            assert!(
                left.is_empty(),
                "only an event's plans read the user's tables"
            );
        }
    }

    /// Drops what was read without a lock, since it may be out of date for the next question.
    pub(crate) fn forget_facts(&mut self) {
        self.snapshot.facts = Facts::default();
        self.past.clear();
    }

    /// Loads what is missing, and returns the needs that are about the user's tables.
    pub(crate) async fn load(
        &mut self,
        conn: &mut Conn<'_>,
        undecided: NoDecision,
    ) -> Result<Vec<(usize, MissingTableFact)>> {
        let needs = match undecided {
            NoDecision::Missing(needs) => needs,
            NoDecision::Undecodable(key, cause) => return Err(undecodable::entity(&key, &cause)),
        };
        let mut seen = HashSet::default();
        let mut rows = Vec::new();
        let mut lists = Vec::new();
        let mut of_tables = Vec::new();
        for need in needs.into_iter().filter(|need| seen.insert(need.clone())) {
            let facts = &mut self.snapshot.facts;
            match need {
                MissingFact::LockRow(id) => rows.push(id),
                MissingFact::LockList(id) => lists.push(id),
                MissingFact::Table(plan, need) => of_tables.push((plan, need)),
                MissingFact::Grants => _ = self.table_owners(conn).await?,
                MissingFact::ListParents => {
                    self.snapshot.list_parents = Some(self.list_parents(conn).await?)
                }
                MissingFact::Row(id) => {
                    let row = self.peek_entry(conn, &id).await?;
                    self.snapshot.facts.rows.insert(id, row);
                }
                MissingFact::Entity(key) => {
                    _ = facts
                        .entities
                        .insert(key.clone(), read_entity(conn, &key).await?)
                }
                MissingFact::History(key) => {
                    _ = facts
                        .histories
                        .insert(key.clone(), history(conn, &key).await?)
                }
                MissingFact::Recent(key, bounds) => {
                    let events = recent_events(conn, &key, bounds).await?;
                    facts.recent.insert((key, bounds), events);
                }
                MissingFact::WaitingSince(key, version) => {
                    let since = waiting_since(conn, &key, version).await?;
                    facts.waiting_since.insert((key, version), since);
                }
                MissingFact::Admission(event) => {
                    let admission = find_admission(conn, &event.entity, &event.event_id).await?;
                    facts.admissions.insert(event, admission);
                }
                MissingFact::Attempts(seq) => {
                    _ = facts.attempts.insert(seq, read_attempts(conn, seq).await?)
                }
                MissingFact::Answer(question) => {
                    _ = facts
                        .answers
                        .insert(question.clone(), answer(conn, question).await?)
                }
                MissingFact::Payload(seq) => {
                    let payload = self.payload(conn, seq).await?;
                    self.snapshot.facts.payloads.insert(seq, payload);
                }
                MissingFact::Ran(seq) => {
                    let ran = self.effects_that_ran(conn, seq).await?;
                    self.snapshot.facts.ran.insert(seq, ran);
                }
                MissingFact::Past(seq) => {
                    let past = self.past_event(conn, seq).await?;
                    self.snapshot.facts.past.insert(seq, past);
                }
            }
        }
        self.lock(conn, &rows, &lists).await?;
        Ok(of_tables)
    }

    async fn list_parents(&self, conn: &mut Conn<'_>) -> Result<Vec<ListParent<'s>>> {
        let tables = self.sources.tables();
        let mut parents = Vec::new();
        for effect in tables.lists() {
            if let Some(list) = tables
                .schema
                .list(&effect.parent.shape.table, effect.name())
                && let Some(parent) = effect
                    .parent_row(conn)
                    .await
                    .step("read the foreign keys of a table")?
            {
                parents.push(ListParent {
                    list,
                    shape: parent.shape,
                    columns: parent.columns,
                });
            }
        }
        Ok(parents)
    }

    async fn payload(&self, conn: &mut Conn<'_>, seq: i64) -> Result<Option<PayloadFacts>> {
        let event = find_event(conn, seq).await?;
        Ok(event.and_then(|event| Some(self.sources.get(&event.source)?.mapping.payload(event))))
    }

    /// Names the effects that ran for a stored event, unless its attempts are pruned or one of those names is gone.
    async fn effects_that_ran(&self, conn: &mut Conn<'_>, seq: i64) -> Result<Option<Vec<String>>> {
        let entity = find_entity(conn, seq).await?;
        let Some(source) = entity.and_then(|(entity, _)| self.sources.get(&entity.source)) else {
            return Ok(None);
        };
        let mut applied = ReadAppliedEffects { seqs: vec![seq] }.run(conn).await?;
        let names = Vec::from_iter(applied.remove(&seq).unwrap_or_default().into_keys());
        let exists = |name: &String| source.effects.iter().any(|effect| effect.name() == name);
        Ok((!names.is_empty() && names.iter().all(exists)).then_some(names))
    }

    /// Reads the rows that a stored event writes under the current configuration.
    async fn past_event(&mut self, conn: &mut Conn<'_>, seq: i64) -> Result<Option<PastEvent<'s>>> {
        let entity = find_entity(conn, seq).await?;
        let Some(source) = entity.and_then(|(entity, _)| self.sources.get(&entity.source)) else {
            return Ok(None);
        };
        let is_ordered = |effect: &Effect| {
            effect.any_row().is_some() || effect.statements().is_some() || effect.follows_states()
        };
        let Some(prepared) = prepare_stored(conn, source, seq, is_ordered).await? else {
            return Ok(None);
        };
        let (event, looked_up) = plan(conn, self.sources.tables(), source, &prepared).await?;
        self.past.insert(seq, (prepared, looked_up));
        Ok(Some(event.into()))
    }
}

async fn answer(conn: &mut Conn<'_>, question: InboxQuery) -> Result<bool> {
    match question {
        InboxQuery::WasRequeued(seq) => was_requeued(conn, seq).await,
        InboxQuery::HasGap(key, versions) => {
            Ok(missing_versions(conn, &key, versions.start, versions.end).await? != 0)
        }
        InboxQuery::IsAnyWaiting(key, versions) => {
            is_any_waiting(conn, &key, versions.start, versions.end).await
        }
        InboxQuery::IsOtherHeld(key, seq) => is_other_held(conn, &key, seq).await,
    }
}
