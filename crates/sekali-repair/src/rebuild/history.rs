//! The stored events that one transaction of a rebuild has read, and their order.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use sekali_db::error::Result;
use sekali_db::{Conn, Transaction as _};
use sekali_engine::apply::side_paths::stored::{SnapshotLoader, TableEvent, may_write};
use sekali_engine::store::{AppliedEffects, EventSummary, ReadAppliedEffects, find_entities};
use sekali_model::event::EntityKey;
use sekali_model::reason::Status;
use sekali_order::Origin;
use sekali_order::rebuild::{EventRanks, RankedEvent, has_had_its_turn, rank_each};
use sekali_sources::{Effect, Source};

use super::RebuildJob;

/// A stored event that a rebuild takes into account.
#[derive(Clone)]
pub(super) struct KnownEvent {
    /// The event, with its position among its entity's events.
    pub(super) origin: Arc<Origin>,
    /// What it writes under today's effects.
    /// `None` if that is unknown, because its body is gone or it lacks a value.
    pub(super) writes: Option<Arc<TableEvent>>,
    /// Whether its effects ran. They did not if the event was ignored, for example because it was
    /// late.
    pub(super) has_run: bool,
    /// Whether it is newer than the position of its entity.
    pub(super) follows_position: bool,
}

/// The events of one entity that concern the table.
#[derive(Default)]
pub(super) struct EntityEvents {
    /// Oldest first.
    pub(super) events: Vec<KnownEvent>,
    /// Whether one of them wrote the table and no longer matches any of its effects.
    pub(super) has_unmatched: bool,
    /// The `seq` of each event that was applied, although an unsigned field contradicts a signed
    /// one.
    pub(super) contradicted: Vec<i64>,
}

impl EntityEvents {
    /// Lists what the readable events write, oldest first.
    pub(super) fn readable(&self) -> impl Iterator<Item = &Arc<TableEvent>> {
        self.events.iter().filter_map(|known| known.writes.as_ref())
    }

    /// Returns whether the event `seq` is one of these.
    pub(super) fn has(&self, seq: i64) -> bool {
        self.events.iter().any(|known| known.origin.seq == seq)
    }
}

/// A cache of stored events, so that a transaction reads each entity once.
pub(super) struct EntityHistories<'j> {
    job: &'j RebuildJob,
    entities: HashMap<EntityKey, Arc<EntityEvents>>,
    /// The events that were read. `None` stands for one that is stored, but does not concern the
    /// table.
    by_seq: HashMap<i64, Option<KnownEvent>>,
    /// The order of the events that were read.
    pub(super) ranks: EventRanks,
    /// For the `seq` of each event that was read, all events of its entity.
    relatives: HashMap<i64, Arc<EntityEvents>>,
}

impl<'j> EntityHistories<'j> {
    pub(super) fn new(job: &'j RebuildJob) -> Self {
        Self {
            job,
            entities: HashMap::new(),
            by_seq: HashMap::new(),
            ranks: EventRanks::default(),
            relatives: HashMap::new(),
        }
    }

    /// Returns the events of an entity that [was read](Self::read_entities).
    pub(super) fn entity(&self, key: &EntityKey) -> Arc<EntityEvents> {
        self.entities.get(key).cloned().unwrap_or_default()
    }

    /// Returns an event that [was read](Self::read_events), unless it does not count or does not
    /// concern the table.
    pub(super) fn event(&self, seq: i64) -> Option<&KnownEvent> {
        self.by_seq.get(&seq)?.as_ref()
    }

    /// Reads the events of entities, unless they were read before.
    pub(super) async fn read_entities(
        &mut self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        keys: BTreeSet<&EntityKey>,
    ) -> Result<()> {
        let sources = &self.job.sources;
        let unread = keys
            .into_iter()
            .filter(|key| !self.entities.contains_key(key));
        let unread = unread.filter_map(|key| Some((sources.get(&key.source)?, key)));
        let unread = Vec::from_iter(unread);

        let rules = unread
            .iter()
            .map(|(source, key)| (source.order_rules(), *key));
        let rules = Vec::from_iter(rules);
        let ranked = loader
            .ask(conn, |snapshot| rank_each(&rules, snapshot))
            .await?;
        let seqs = Vec::from_iter(ranked.iter().flatten().map(|ranked| ranked.event.seq));
        let mut writes = TableEvent::read(conn, loader, &seqs, &self.job.table).await?;

        // If an event does nothing to the table today, its attempts show whether it once did.
        let is_idle = |seq: &i64| writes.get(seq).is_none_or(does_nothing);
        let seqs = seqs.into_iter().filter(is_idle).collect();
        let applied = ReadAppliedEffects { seqs }.run(conn).await?;

        for ((source, key), all) in unread.into_iter().zip(ranked) {
            self.ranks.add(&all);
            let mut found = EntityEvents::default();
            for ranked in &all {
                let event = &ranked.event;
                let is_processed = event.status == Some(Status::Processed);
                let writes = writes.remove(&event.seq);
                if is_processed && writes.as_ref().is_some_and(|writes| writes.is_contradicted) {
                    found.contradicted.push(event.seq);
                }

                let wrote_table = applied
                    .get(&event.seq)
                    .is_some_and(|applied| self.wrote_table(source, event, applied));
                let known = self.classify(writes, wrote_table, (source, key), ranked);
                found.has_unmatched |= known.is_none() && is_processed && wrote_table;

                found.events.extend(known.clone());
                // An erased event cannot be read, even if its type has no effect today.
                if known.is_some() || event.status != Some(Status::Erased) {
                    self.by_seq.insert(event.seq, known);
                }
            }

            let found = Arc::new(found);
            let relatives = all.iter().map(|ranked| (ranked.event.seq, found.clone()));
            self.relatives.extend(relatives);
            self.entities.insert(key.clone(), found);
        }
        Ok(())
    }

    /// Reads events and the other events of their entities, unless they were read before.
    pub(super) async fn read_events(
        &mut self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        mut seqs: BTreeSet<i64>,
    ) -> Result<()> {
        seqs.retain(|seq| !self.by_seq.contains_key(seq));
        let mut found = find_entities(conn, seqs).await?;
        found.retain(|_, (_, status)| has_had_its_turn(*status));

        let keys = found.values().map(|(key, _)| key);
        let keys = keys.filter(|key| !key.entity_id.is_empty()).collect();
        self.read_entities(conn, loader, keys).await?;

        // An event is still unknown if it has no entity, or was applied after its entity was read.
        found.retain(|seq, _| !self.by_seq.contains_key(seq));
        let seqs = Vec::from_iter(found.keys().copied());
        let mut writes = TableEvent::read(conn, loader, &seqs, &self.job.table).await?;
        for (seq, (_, status)) in found {
            let writes = writes.remove(&seq).filter(|writes| !writes.is_unusable);
            let known = writes.map(|writes| KnownEvent {
                origin: Arc::new(writes.origin.clone()),
                writes: Some(Arc::new(writes)),
                has_run: status == Some(Status::Processed),
                follows_position: false,
            });
            self.by_seq.insert(seq, known);
        }
        Ok(())
    }

    /// Lists the events of an event's entity.
    pub(super) fn relatives(&self, seq: i64) -> impl Iterator<Item = &KnownEvent> {
        self.relatives
            .get(&seq)
            .into_iter()
            .flat_map(|entity| &entity.events)
    }

    /// Returns whether an event's effects ran.
    pub(super) fn has_run(&self, seq: i64) -> bool {
        self.by_seq
            .get(&seq)
            .is_some_and(|known| known.as_ref().is_some_and(|known| known.has_run))
    }

    /// Returns whether an event is stored, counts, and can be read.
    /// It need not write the table today.
    pub(super) fn is_readable(&self, seq: i64) -> bool {
        self.by_seq
            .get(&seq)
            .is_some_and(|known| known.as_ref().is_none_or(|known| known.writes.is_some()))
    }

    /// Decides how an event counts, given what it writes today and whether it once wrote the table.
    /// Returns `None` if it does not concern the table.
    fn classify(
        &self,
        writes: Option<TableEvent>,
        wrote_table: bool,
        (source, key): (&Source, &EntityKey),
        ranked: &RankedEvent,
    ) -> Option<KnownEvent> {
        let event = &ranked.event;
        let stored_origin = || Origin::new(key, &event.position, event.seq, event.received_at_ms);
        let mut has_run = matches!(event.status, Some(Status::Processed | Status::Erased));
        let may_have_written =
            |effect: &Effect| effect.is_handler() || may_write(effect, &self.job.table);

        let (origin, writes) = match writes {
            Some(writes) if writes.is_unusable => (writes.origin, None),
            Some(writes) if does_nothing(&writes) => return None,
            Some(writes) => (writes.origin.clone(), Some(Arc::new(writes))),
            // The body is gone, but an effect for the event's type may have written the table.
            None if source.effects_for(&event.event_type).any(may_have_written) => {
                (stored_origin(), None)
            }
            // The body is gone, and the effect that wrote the table no longer handles the type.
            // The stored origins say which rows.
            None if wrote_table => {
                has_run = true;
                (stored_origin(), None)
            }
            None => return None,
        };

        Some(KnownEvent {
            origin: Arc::new(Origin {
                position: event.position.clone(),
                epoch_ms: ranked.epoch_ms,
                ..origin
            }),
            writes,
            has_run,
            follows_position: ranked.follows_position,
        })
    }

    /// Returns whether an event that has no effect on the table today had one when it was applied.
    ///
    /// The [scan](super::scan) must find every event for which this is true.
    fn wrote_table(&self, source: &Source, event: &EventSummary, applied: &AppliedEffects) -> bool {
        let table = &self.job.table;

        // If the attempts are pruned, or the effect had a custom name, we only know that the event
        // had some effect.
        let is_unhandled = is_unhandled(source, &event.event_type);

        let is_of_table = |name: &String| {
            let mut same_name = source
                .effects
                .iter()
                .filter(|effect| effect.name() == name)
                .peekable();
            if same_name.peek().is_some() {
                return same_name
                    .any(|effect| effect.any_row().is_some() && may_write(effect, table));
            }
            // The effect is no longer configured. A default name still shows its kind and table.
            match name.split_once(' ') {
                Some(("upsert" | "delete" | "insert" | "update", other)) => other == table,
                Some(("message", _)) => false,
                _ => is_unhandled,
            }
        };

        applied.keys().any(is_of_table)
            || (applied.is_empty() && is_unhandled && event.status == Some(Status::Processed))
    }
}

/// Returns whether nothing in a source handles events of this type today.
pub(super) fn is_unhandled(source: &Source, event_type: &str) -> bool {
    source.forward.is_none()
        && source.mirror.is_none()
        && source.effects_for(event_type).next().is_none()
}

/// Returns whether a readable event leaves the table alone.
fn does_nothing(event: &TableEvent) -> bool {
    !event.is_unusable && event.rows.is_empty() && event.opaque.is_empty() && event.lists.is_empty()
}
