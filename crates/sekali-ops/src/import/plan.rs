//! Makes the events that write an object's rows. No I/O, but filters may run.
//!
//! One event is usually enough: that of the best type which an effect takes. Say `subscription.deleted` updates a status, and
//! `subscription.created` upserts the row. A cancelled subscription then needs two passes: one that only creates, and the update.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use sekali_db::is_same_table;
use sekali_engine::admit::identify::ObjectEvent;
use sekali_engine::apply::compare::Candidate;
use sekali_engine::sources::effect::{Effect, Narrowing};
use sekali_engine::sources::source::{Source, Sources};
use sekali_model::event::NewEvent;
use sekali_model::facts::{AllowedEffects, EventOrigin};
use sekali_model::pattern::matches_pattern;
use sekali_order::RowChange;

use crate::provider::envelope::Read;

/// What is the same for all objects of a run.
pub(super) struct Planner {
    pub(super) sources: Sources,
    pub(super) origin: EventOrigin,
    pub(super) api_version: Option<String>,
    pub(super) handler_types: Vec<String>,
    /// The time in the envelopes of objects that have no date, in nanoseconds UTC.
    pub(super) undated_at: Option<i64>,
}

/// An object on its way through a batch.
pub(super) struct Planned {
    pub(super) read: Read,
    /// Its place among the objects of the run.
    pub(super) ordinal: i64,
    /// The types of its state, best first.
    pub(super) types: Vec<String>,
    /// One of its events, which names its entity and its customer.
    pub(super) event: NewEvent,
    /// In the order in which they run.
    pub(super) passes: VecDeque<(Pass, Candidate)>,
    pub(super) for_handlers: Option<NewEvent>,
    /// Whether a run that writes would admit it as the provider's own event.
    pub(super) is_own_event: bool,
    /// The tables in which its earlier passes have created a row.
    pub(super) created_tables: BTreeSet<String>,
}

impl Planned {
    /// Drops the events that have not run.
    pub(super) fn stop(&mut self) {
        self.passes.clear();
        self.for_handlers = None;
    }
}

/// One event of an object.
pub(super) struct Pass {
    pub(super) event: NewEvent,
    /// The tables that are left to a better type.
    pub(super) skipped: BTreeSet<String>,
    /// The tables in which it only creates rows, since a better type updates them.
    pub(super) only_creates: BTreeSet<String>,
    /// Whether its type may be one of the object's past, such as `created`. Its literals then say nothing about now.
    pub(super) is_fallback: bool,
    /// The tables that a better type writes with an effect which an import leaves out, each with that effect's name.
    pub(super) overwritten: BTreeMap<String, String>,
}

/// Lists the effects that match a type, and that an import never runs.
pub(super) fn left_out<'s>(
    source: &'s Source,
    event_type: &'s str,
) -> impl Iterator<Item = &'s Effect> {
    source.effects_for(event_type).filter(|effect| {
        source
            .importing_effects()
            .all(|own| !std::ptr::eq(own, *effect))
    })
}

fn skipping(tables: BTreeSet<String>) -> Option<String> {
    Narrowing {
        skipped_tables: tables,
        ..Narrowing::default()
    }
    .to_context()
}

impl Planner {
    /// Returns `None` if the provider has no event for the object's state. The error says why the object is unusable.
    pub(super) fn plan(&self, read: &Read, ordinal: i64) -> Result<Option<Planned>, String> {
        let source = &read.kind.source;
        let types = read.kind.types(read.item());
        let Some(best) = types.first() else {
            return Ok(None);
        };
        let passes = self.passes(read, &types)?;
        let event = match passes.back() {
            Some((pass, _)) => pass.event.clone(),
            None => self.event(read, best, 0)?,
        };
        let has_handler = |own: &&String| {
            self.handler_types
                .iter()
                .any(|pattern| matches_pattern(pattern, own))
                && source.effects_for(own).any(Effect::is_for_app)
        };
        let for_handlers = types
            .iter()
            .find(has_handler)
            .map(|own| self.event(read, own, 0))
            .transpose()?
            .map(|event| {
                let tables = source
                    .effects
                    .iter()
                    .filter_map(|effect| Some(effect.key()?.table().to_owned()));
                NewEvent {
                    allowed_effects: AllowedEffects::RowsAndLatest,
                    context: skipping(tables.collect()),
                    ..event
                }
            });
        Ok(Some(Planned {
            read: read.clone(),
            ordinal,
            types,
            event,
            passes,
            for_handlers,
            is_own_event: false,
            created_tables: BTreeSet::new(),
        }))
    }

    fn passes(&self, read: &Read, types: &[String]) -> Result<VecDeque<(Pass, Candidate)>, String> {
        let source = &read.kind.source;
        let mut passes = VecDeque::new();
        let mut upserted = BTreeSet::new();
        let mut updated = BTreeSet::new();
        for (index, event_type) in types.iter().enumerate() {
            let better = &types[..index];
            let is_new = |effect: &Effect| {
                effect.matches(event_type)
                    && better.iter().all(|own| !effect.matches(own))
                    && effect
                        .key()
                        .is_some_and(|key| !upserted.contains(key.table()))
            };
            if !source.importing_effects().any(is_new) {
                continue;
            }
            let event = NewEvent {
                context: skipping(upserted.clone()),
                ..self.event(read, event_type, passes.len() as i64 + 1)?
            };
            let now_ms = self.undated_at.unwrap_or(read.at) / 1_000_000;
            let candidate = Candidate::plan(
                &self.sources,
                &source.id,
                &event,
                read.kind.form.clone(),
                now_ms,
            )?;
            let rows = Vec::from_iter(
                candidate
                    .effects()
                    .filter_map(|index| source.effects[index].any_row()),
            );
            let mut pass = Pass {
                event,
                skipped: upserted.clone(),
                only_creates: updated.clone(),
                is_fallback: index > 0 && read.kind.object.types.contains(event_type),
                overwritten: BTreeMap::new(),
            };
            for row in &rows {
                let table = row.key.table();
                let mut others = better
                    .iter()
                    .flat_map(|own| left_out(source, own))
                    .filter(|effect| !effect.matches(event_type));
                let writer = others
                    .find(|effect| effect.written_tables().any(|own| is_same_table(own, table)));
                pass.overwritten
                    .extend(writer.map(|effect| (table.to_owned(), effect.name().to_owned())));
                let covered = if row.change() == RowChange::Update {
                    &mut updated
                } else {
                    &mut upserted
                };
                covered.insert(table.to_owned());
            }
            if !rows.is_empty() {
                passes.push_front((pass, candidate));
            }
            if rows.iter().any(|row| row.change() == RowChange::Delete) {
                break;
            }
        }
        Ok(passes)
    }

    /// `before` counts the object's events that run after this one.
    fn event(&self, read: &Read, event_type: &str, before: i64) -> Result<NewEvent, String> {
        let own = ObjectEvent {
            origin: self.origin,
            read_at: read.at - before,
            ..read.as_import(event_type)
        };
        read.event(
            &own,
            self.undated_at.unwrap_or(read.at),
            self.api_version.as_deref(),
        )
    }
}
