//! Reads from Sekali's own tables the facts that `sekali_order` finds missing.
//!
//! That crate does no I/O. It answers a question from the snapshot, or names the facts that the
//! snapshot lacks. [`SnapshotLoader::ask`] loads those and asks again, until it gets an answer.

use std::collections::HashMap;
use std::iter::zip;
use std::slice;
use std::sync::Arc;

use foldhash::HashSet;
use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction as _};
use sekali_model::event::EntityKey;
use sekali_order::{
    EventRef, Facts, InboxQuery, ListId, ListParent, MissingFact, MissingTableFact, NoDecision,
    OrderEvent, PastEvent, RowId, SharedRow, Snapshot,
};
use sekali_sources::{Effect, Source};

use super::loader::SnapshotLoader;
use super::plans::describe;
use crate::apply::prepare::prepare_stored;
use crate::store::entities::read_entities;
use crate::store::origins::{find_admissions, was_requeued};
use crate::store::{
    EventPages, ReadAppliedEffects, find_entities, histories, is_any_waiting, is_other_held,
    missing_versions, read_attempts_of_each, read_considered_effects, recent_events, recent_within,
    undecodable, waiting_since,
};

/// The missing facts of which a question may need hundreds, by kind.
/// The locks among them are also taken in key order that way.
#[derive(Default)]
struct WantedFacts {
    rows_to_lock: Vec<RowId>,
    lists_to_lock: Vec<ListId>,
    rows: Vec<RowId>,
    entities: Vec<EntityKey>,
    histories: Vec<EntityKey>,
    admissions: Vec<EventRef>,
    attempts: Vec<i64>,
    payloads: Vec<i64>,
}

impl<'s> SnapshotLoader<'s> {
    /// Locks all that a batch is likely to need, with a fixed number of statements.
    ///
    /// Entities are locked first, and then the entries of shared rows and lists.
    /// The fixed order avoids deadlocks.
    pub(crate) async fn lock_batch(
        &mut self,
        conn: &mut Conn<'_>,
        events: &[&OrderEvent<'_>],
    ) -> Result<()> {
        let shared_rows = self.lock_named(conn, events).await?;

        // A list may delete its rows, and a row may belong to lists.
        // The entries that were just read name those.
        let (members, lists) = self.snapshot.related_rows_and_lists();
        self.lock(conn, &members, &lists).await?;

        // If only a shared row's owner knows some of the row's origins, they move into the row's
        // entry.
        for id in &shared_rows {
            if self.snapshot.owner_of(id).is_some()
                && let Some(changes) = self.ask(conn, |snapshot| snapshot.adopt(id)).await?
            {
                self.snapshot.record(changes);
            }
        }
        Ok(())
    }

    /// Locks the entities, rows and lists that the events themselves name.
    /// Returns the shared rows among them.
    pub(crate) async fn lock_named(
        &mut self,
        conn: &mut Conn<'_>,
        events: &[&OrderEvent<'_>],
    ) -> Result<Vec<RowId>> {
        self.claim_owners(conn, events).await?;

        let mut locks = self.ask(conn, |snapshot| snapshot.locks(events)).await?;
        let entities = events
            .iter()
            .filter_map(|event| event.key().cloned())
            .collect();
        self.lock_entities(conn, entities, &locks.rows).await?;

        // Only a locked entity shows whether its own rows have become shared.
        // Those need their entries locked too.
        locks.add_shared(&self.snapshot);
        self.lock_entries(conn, &locks.rows, &locks.lists).await?;
        Ok(locks.rows)
    }

    /// Reads the recent events of locked entities with one statement, which saves each decision
    /// its own. The positions of the batch must be saved already.
    pub(crate) async fn read_recent_ahead(
        &mut self,
        conn: &mut Conn<'_>,
        mut keys: Vec<EntityKey>,
    ) -> Result<()> {
        keys.sort_unstable();
        keys.dedup();
        let events = recent_events(conn, &keys, [None, None]).await?;
        self.recent_ahead.extend(zip(keys, events));
        Ok(())
    }

    /// Returns the state of a shared row, and locks it first if need be.
    pub(crate) async fn row(&mut self, conn: &mut Conn<'_>, id: &RowId) -> Result<SharedRow> {
        self.ask(conn, |snapshot| snapshot.row(id)).await
    }

    /// Returns what is known about any row, own or shared. It locks nothing.
    pub(crate) async fn peek(&mut self, conn: &mut Conn<'_>, id: &RowId) -> Result<SharedRow> {
        self.ask(conn, |snapshot| snapshot.peek(id)).await
    }

    /// Returns the same as [`Self::peek`] for each row, with a fixed number of statements.
    pub async fn peek_each(
        &mut self,
        conn: &mut Conn<'_>,
        ids: &[RowId],
    ) -> Result<Vec<SharedRow>> {
        self.ask(conn, |snapshot| snapshot.peek_each(ids)).await
    }

    /// Asks the order a question, and loads the missing facts until it is answered.
    ///
    /// # Panics
    ///
    /// If the question needs a fact from the user's tables.
    /// Only the decision of an event's plans does.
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
            let table_facts = self.load(conn, undecided).await?;
            assert!(
                table_facts.is_empty(),
                "only an event's plans read the user's tables"
            );
        }
    }

    /// Drops what was read without a lock, since it may be out of date for the next question.
    pub(crate) fn forget_facts(&mut self) {
        self.snapshot.facts = Facts::default();
        self.past.clear();
    }

    /// Loads the missing facts that are in Sekali's tables. Returns the facts that have to be read
    /// from the user's tables, each with the index of the plan that needs it. Fails if the order
    /// could not decode an entity's stored state.
    pub(crate) async fn load(
        &mut self,
        conn: &mut Conn<'_>,
        undecided: NoDecision,
    ) -> Result<Vec<(usize, MissingTableFact)>> {
        let missing = match undecided {
            NoDecision::Missing(missing) => missing,
            NoDecision::Undecodable(key, cause) => return Err(undecodable::entity(&key, &cause)),
        };

        let mut seen = HashSet::default();
        let mut wanted = WantedFacts::default();
        let mut table_facts = Vec::new();
        for fact in missing {
            let is_new = seen.insert(fact.clone());
            if !is_new {
                continue;
            }

            let facts = &mut self.snapshot.facts;
            match fact {
                MissingFact::LockRow(id) => wanted.rows_to_lock.push(id),
                MissingFact::LockList(id) => wanted.lists_to_lock.push(id),
                MissingFact::Row(id) => wanted.rows.push(id),
                MissingFact::Entity(key) => wanted.entities.push(key),
                MissingFact::History(key) => wanted.histories.push(key),
                MissingFact::Admission(event) => wanted.admissions.push(event),
                MissingFact::Attempts(seq) => wanted.attempts.push(seq),
                MissingFact::Payload(seq) => wanted.payloads.push(seq),
                MissingFact::Table(plan_index, fact) => table_facts.push((plan_index, fact)),
                MissingFact::ListParents => {
                    self.snapshot.list_parents = Some(self.list_parents(conn).await?)
                }
                MissingFact::Recent(key, bounds) => {
                    let ahead = self.recent_ahead.get(&key);
                    let events = match ahead.and_then(|all| recent_within(all, bounds)) {
                        Some(events) => events,
                        None => recent_events(conn, slice::from_ref(&key), bounds)
                            .await?
                            .concat(),
                    };
                    facts.recent.insert((key, bounds), events);
                }
                MissingFact::WaitingSince(key, version) => {
                    let since = waiting_since(conn, &key, version).await?;
                    facts.waiting_since.insert((key, version), since);
                }
                MissingFact::Answer(question) => {
                    let answer = query_inbox(conn, question.clone()).await?;
                    facts.answers.insert(question, answer);
                }
                MissingFact::Ran(seq) => {
                    let applied = ReadAppliedEffects { seqs: vec![seq] }.run(conn).await?;
                    let names = applied.into_values().flat_map(HashMap::into_keys).collect();
                    let ran = self.known_effects(conn, seq, names).await?;
                    self.snapshot.facts.ran.insert(seq, ran);
                }
                MissingFact::Considered(seq) => {
                    let names = read_considered_effects(conn, seq).await?;
                    let considered = self.known_effects(conn, seq, names).await?;
                    self.snapshot.facts.considered.insert(seq, considered);
                }
                MissingFact::Past(seq) => {
                    let past = self.past_event(conn, seq).await?;
                    self.snapshot.facts.past.insert(seq, past);
                }
            }
        }

        self.load_together(conn, wanted).await?;
        Ok(table_facts)
    }

    /// Loads each kind of fact with one statement.
    async fn load_together(&mut self, conn: &mut Conn<'_>, wanted: WantedFacts) -> Result<()> {
        let rows = self.peek_entries(conn, &wanted.rows).await?;
        let entities = read_entities(conn, wanted.entities.into_iter()).await?;
        let events = histories(conn, &wanted.histories).await?;
        let admissions = find_admissions(conn, &wanted.admissions).await?;
        let attempts = read_attempts_of_each(conn, &wanted.attempts).await?;

        let facts = &mut self.snapshot.facts;
        facts.rows.extend(zip(wanted.rows, rows));
        facts.entities.extend(entities);
        facts.histories.extend(zip(wanted.histories, events));
        facts.admissions.extend(zip(wanted.admissions, admissions));
        facts.attempts.extend(zip(wanted.attempts, attempts));

        // A payload stays `None` if its event or its source is gone.
        let unread = wanted.payloads.iter().map(|seq| (*seq, None));
        facts.payloads.extend(unread);
        let mut pages = EventPages::new(&wanted.payloads);
        while let Some(events) = pages.next(conn).await? {
            for event in events {
                if let Some(source) = self.sources.get(&event.source) {
                    let seq = event.seq;
                    let payload = source.mapping.payload(event);
                    facts.payloads.insert(seq, Some(payload));
                }
            }
        }

        self.lock(conn, &wanted.rows_to_lock, &wanted.lists_to_lock)
            .await
    }

    /// Lists the configured lists whose table has a foreign key to their parent's row.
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

    /// Returns the source of a stored event, unless the event or the source is gone.
    async fn source_of(&self, conn: &mut Conn<'_>, seq: i64) -> Result<Option<&'s Arc<Source>>> {
        let entity = find_entities(conn, [seq]).await?.remove(&seq);
        Ok(entity.and_then(|(entity, _)| self.sources.get(&entity.source)))
    }

    /// Checks the names of effects that were read from a stored event's attempts.
    ///
    /// Returns `None` if there are none, as after pruning, or if one is no longer configured.
    async fn known_effects(
        &self,
        conn: &mut Conn<'_>,
        seq: i64,
        names: Vec<String>,
    ) -> Result<Option<Vec<String>>> {
        let Some(source) = self.source_of(conn, seq).await? else {
            return Ok(None);
        };

        let exists = |name: &String| source.effects.iter().any(|effect| effect.name() == name);
        let is_known = !names.is_empty() && names.iter().all(exists);
        Ok(if is_known { Some(names) } else { None })
    }

    /// Describes the rows that a stored event writes under the current configuration.
    /// Returns `None` if the event cannot be read.
    ///
    /// The order never sees values, so the loader keeps them, in case the decision takes a column
    /// from this event.
    async fn past_event(&mut self, conn: &mut Conn<'_>, seq: i64) -> Result<Option<PastEvent<'s>>> {
        let Some(source) = self.source_of(conn, seq).await? else {
            return Ok(None);
        };

        let is_ordered = |effect: &Effect| {
            effect.any_row().is_some() || effect.statements().is_some() || effect.follows_states()
        };
        let Some(matched) = prepare_stored(conn, source, seq, is_ordered).await? else {
            return Ok(None);
        };

        let (event, looked_up) = describe(conn, self.sources.tables(), source, &matched).await?;
        self.past.insert(seq, (matched, looked_up));
        Ok(Some(event.into()))
    }
}

/// Answers a yes-or-no question about the events in the inbox.
async fn query_inbox(conn: &mut Conn<'_>, question: InboxQuery) -> Result<bool> {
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
