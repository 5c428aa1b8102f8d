//! The stored events that one transaction of a rebuild has read, and their order.

use std::collections::HashMap;
use std::sync::Arc;

use sekali_db::error::Result;
use sekali_db::{Conn, Transaction as _};
use sekali_engine::apply::side_paths::stored::{SnapshotLoader, TableEvent, may_write};
use sekali_engine::store::{EventSummary, ReadAppliedEffects, find_entity};
use sekali_model::event::EntityKey;
use sekali_model::reason::Status;
use sekali_order::rebuild::{EventRanks, RankedEvent, has_had_its_turn, rank};
use sekali_order::{Origin, Snapshot};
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

    /// Returns the events of an entity.
    pub(super) async fn entity(
        &mut self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        key: &EntityKey,
    ) -> Result<Arc<EntityEvents>> {
        if let Some(known) = self.entities.get(key) {
            return Ok(known.clone());
        }

        let mut found = EntityEvents::default();
        let mut seqs = Vec::new();
        if let Some(source) = self.job.sources.get(&key.source) {
            let rules = source.order_rules();
            let all = loader
                .ask(conn, |snapshot| rank(&rules, key, snapshot))
                .await?;
            self.ranks.add(&all);

            for ranked in &all {
                let event = &ranked.event;
                seqs.push(event.seq);
                let writes =
                    TableEvent::read(conn, loader, source, event.seq, &self.job.table).await?;
                if event.status == Some(Status::Processed)
                    && writes.as_ref().is_some_and(|writes| writes.is_contradicted)
                {
                    found.contradicted.push(event.seq);
                }

                let known = self
                    .classify(conn, loader, writes, (source, key), ranked)
                    .await?;
                if known.is_none()
                    && event.status == Some(Status::Processed)
                    && !found.has_unmatched
                {
                    found.has_unmatched = self.wrote_table(conn, source, event).await?;
                }

                found.events.extend(known.clone());
                // An erased event cannot be read, even if its type has no effect today.
                if known.is_some() || event.status != Some(Status::Erased) {
                    self.by_seq.insert(event.seq, known);
                }
            }
        }

        let found = Arc::new(found);
        self.relatives
            .extend(seqs.into_iter().map(|seq| (seq, found.clone())));
        self.entities.insert(key.clone(), found.clone());
        Ok(found)
    }

    /// Returns an event, unless it does not count or does not concern the table.
    pub(super) async fn event(
        &mut self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        seq: i64,
    ) -> Result<Option<KnownEvent>> {
        if let Some(known) = self.by_seq.get(&seq) {
            return Ok(known.clone());
        }

        let Some((key, status)) = find_entity(conn, seq)
            .await?
            .filter(|(_, status)| has_had_its_turn(*status))
        else {
            return Ok(None);
        };

        if !key.entity_id.is_empty() {
            self.entity(conn, loader, &key).await?;
        }

        // The event is still unknown if it has no entity, or was applied after its entity was read.
        if !self.by_seq.contains_key(&seq)
            && let Some(source) = self.job.sources.get(&key.source)
        {
            let writes = TableEvent::read(conn, loader, source, seq, &self.job.table).await?;
            let known = writes
                .filter(|writes| !writes.is_unusable)
                .map(|writes| KnownEvent {
                    origin: Arc::new(writes.origin.clone()),
                    writes: Some(Arc::new(writes)),
                    has_run: status == Some(Status::Processed),
                    follows_position: false,
                });
            self.by_seq.insert(seq, known);
        }
        Ok(self.by_seq.get(&seq).cloned().flatten())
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

    /// Decides how an event counts, given what it writes today.
    /// Returns `None` if it does not concern the table.
    async fn classify(
        &self,
        conn: &mut Conn<'_>,
        loader: &mut SnapshotLoader<'_>,
        writes: Option<TableEvent>,
        (source, key): (&Arc<Source>, &EntityKey),
        ranked: &RankedEvent,
    ) -> Result<Option<KnownEvent>> {
        let RankedEvent {
            event,
            epoch_ms: epoch,
            ..
        } = ranked;
        let stored_origin =
            |snapshot: &Snapshot<'_>| snapshot.facts.origin_at(key, &event.position, *epoch);
        let mut has_run = matches!(event.status, Some(Status::Processed | Status::Erased));
        let may_have_written =
            |effect: &Effect| effect.is_handler() || may_write(effect, &self.job.table);

        let (origin, writes) = match writes {
            Some(writes) if writes.is_unusable => (writes.origin, None),
            Some(writes)
                if writes.rows.is_empty()
                    && writes.opaque.is_empty()
                    && writes.lists.is_empty() =>
            {
                return Ok(None);
            }
            Some(writes) => (writes.origin.clone(), Some(Arc::new(writes))),
            // The body is gone, but an effect for the event's type may have written the table.
            None if source.effects_for(&event.event_type).any(may_have_written) => {
                (loader.ask(conn, stored_origin).await?, None)
            }
            // The body is gone, and the effect that wrote the table no longer handles the type.
            // The stored origins say which rows.
            None if self.wrote_table(conn, source, event).await? => {
                has_run = true;
                (loader.ask(conn, stored_origin).await?, None)
            }
            None => return Ok(None),
        };

        Ok(Some(KnownEvent {
            origin: Arc::new(Origin {
                position: event.position.clone(),
                epoch_ms: *epoch,
                ..origin
            }),
            writes,
            has_run,
            follows_position: ranked.follows_position,
        }))
    }

    /// Returns whether an event that has no effect on the table today had one when it was applied.
    async fn wrote_table(
        &self,
        conn: &mut Conn<'_>,
        source: &Source,
        event: &EventSummary,
    ) -> Result<bool> {
        let table = &self.job.table;
        let mut applied = ReadAppliedEffects {
            seqs: vec![event.seq],
        }
        .run(conn)
        .await?;
        let applied = applied.remove(&event.seq).unwrap_or_default();

        // If the attempts are pruned, or the effect had a custom name, we only know that the event
        // had some effect.
        let does_nothing =
            source.forward.is_none() && source.effects_for(&event.event_type).next().is_none();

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
                _ => does_nothing,
            }
        };

        Ok(applied.keys().any(is_of_table)
            || (applied.is_empty() && does_nothing && event.status == Some(Status::Processed)))
    }
}
