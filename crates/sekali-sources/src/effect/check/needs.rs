//! Refuses effects that would wait for ever: for a row that their own event creates later, or for
//! each other's rows.

use std::collections::BTreeSet;

use sekali_db::error::{Error, Result};
use sekali_db::{ChangeKind, is_same_table};
use sekali_verify::ValueSource;

use crate::effect::{Effect, ValueDefinition};

/// The effects of one source.
pub(crate) struct SourceEffects<'s> {
    pub(crate) id: &'s str,
    pub(crate) effects: &'s [Effect],
    /// The paths of the entity's id.
    pub(crate) entity_id: &'s [ValueSource],
}

/// The effects that run together for events of one type and condition, each with its index in the
/// source.
///
/// They run in one transaction, so if one of them waits, they all do.
struct EventKind<'s> {
    source: &'s SourceEffects<'s>,
    effects: Vec<(usize, &'s Effect)>,
}

/// Checks that no effect of any source waits for a row that can never be created.
pub(crate) fn check_row_dependencies(sources: &[SourceEffects<'_>]) -> Result<()> {
    let mut blocked: Vec<EventKind<'_>> = sources.iter().flat_map(event_kinds).collect();
    blocked.iter().try_for_each(EventKind::check_sequence)?;

    // `pending` has the tables that only blocked events create rows in. A table in which no effect
    // creates rows is filled by the application, so it is never pending. A kind of event that needs
    // no pending table can be applied, and its tables stop being pending. What remains at the end
    // waits in a cycle, or behind one.
    let mut pending: BTreeSet<&str> = blocked.iter().flat_map(EventKind::created).collect();
    while let Some(index) = blocked
        .iter()
        .position(|kind| kind.first_unmet(&pending).is_none())
    {
        let created: Vec<&str> = blocked.swap_remove(index).created().collect();
        pending.retain(|table| !created.iter().any(|created| is_same_table(created, table)));
    }

    // The error is about the cycle, not about what waits behind it.
    // So it names the first kind that creates a missing row.
    let mut waits = blocked
        .iter()
        .filter(|kind| kind.created().any(|table| pending.contains(table)))
        .filter_map(|kind| Some((kind, kind.first_unmet(&pending)?)));
    let Some((kind, (index, effect, table))) = waits.next() else {
        return Ok(());
    };

    let others: BTreeSet<String> = waits
        .filter(|(_, (_, other, _))| !std::ptr::eq(*other, effect))
        .map(|(_, (_, effect, table))| format!(", and {} for one in {table}", effect.name()))
        .collect();
    let problem = format!(
        "{} waits for a row in {table}{}, so none of these events is ever applied. The lookups \
         form a cycle; remove one of them",
        effect.name(),
        String::from_iter(others)
    );
    Err(kind.error(index, problem))
}

/// Lists a kind for each type and condition that an effect names.
fn event_kinds<'s>(source: &'s SourceEffects<'s>) -> Vec<EventKind<'s>> {
    let mut kinds = Vec::new();
    for effect in source.effects {
        let any = effect.when.is_empty().then_some("*");
        for pattern in effect.when.iter().map(String::as_str).chain(any) {
            let runs_too = |(_, other): &(usize, &Effect)| {
                other.matches(pattern)
                    && other
                        .condition()
                        .is_none_or(|condition| Some(condition) == effect.condition())
            };
            let effects = source.effects.iter().enumerate().filter(runs_too).collect();
            kinds.push(EventKind { source, effects });
        }
    }
    kinds
}

impl<'s> EventKind<'s> {
    fn created(&self) -> impl Iterator<Item = &'s str> {
        self.effects.iter().flat_map(|(_, effect)| created(effect))
    }

    /// Finds the first effect that needs a row in one of the `pending` tables.
    /// Returns its index, the effect and the table.
    ///
    /// A table in which this kind of event creates rows does not count.
    /// Its rows may form a tree, whose root needs no other row.
    fn first_unmet(&self, pending: &BTreeSet<&str>) -> Option<(usize, &'s Effect, &'s str)> {
        self.effects.iter().find_map(|(index, effect)| {
            let (table, _) = needed(effect).into_iter().find(|(table, _)| {
                let is_needed_table = |other: &str| is_same_table(other, table);
                pending.iter().copied().any(is_needed_table) && !self.created().any(is_needed_table)
            })?;
            Some((*index, *effect, table))
        })
    }

    /// Refuses an effect that needs a row which only a later effect of the same event creates.
    fn check_sequence(&self) -> Result<()> {
        for (position, (index, effect)) in self.effects.iter().enumerate() {
            for (table, value) in needed(effect) {
                let creates_it = |(_, other): &&(usize, &Effect)| {
                    other.row().is_some_and(|row| {
                        row.write.kind().inserts()
                            && is_same_table(row.write.table(), table)
                            && value.is_some_and(|value| {
                                row.key.is_read_like(value, self.source.entity_id)
                            })
                    })
                };
                if let Some((first, creator)) = self.effects.iter().find(creates_it)
                    && self.effects[..position]
                        .iter()
                        .all(|(earlier, _)| earlier != first)
                {
                    let problem = format!(
                        "{} needs the row in {table} that {} creates only afterwards, so the event \
                         would wait for itself; move the effect that creates the row above the \
                         effect that needs it",
                        effect.name(),
                        creator.name()
                    );
                    return Err(self.error(*index, problem));
                }
            }
        }
        Ok(())
    }

    fn error(&self, index: usize, problem: String) -> Error {
        Error::config(
            format!("source.{}.effect[{index}]", self.source.id),
            problem,
        )
    }
}

/// Lists the tables in which an effect may create rows.
fn created(effect: &Effect) -> Vec<&str> {
    let row = effect.any_row().filter(|row| row.write.kind().inserts());
    let changes = effect
        .all_statements()
        .flat_map(|statements| statements.changes());
    let inserts = changes.filter(|change| change.kind == ChangeKind::Insert);
    row.map(|row| row.write.table())
        .into_iter()
        .chain(inserts.map(|change| &*change.table))
        .collect()
}

/// Lists the tables in which an effect waits for a row.
/// Each comes with the value that identifies the row, if a single value does.
fn needed(effect: &Effect) -> Vec<(&str, Option<&ValueDefinition>)> {
    let values = effect.values().into_iter();
    let mut needed: Vec<_> = values
        .filter_map(|value| Some((&*value.lookup.as_ref()?.table, Some(value))))
        .collect();

    let waits = effect.facts().waits_for_row;
    if waits && let Some(key) = effect.key() {
        needed.push((
            key.table(),
            key.values().next().filter(|_| key.columns.len() == 1),
        ));
    } else if waits
        && let Some(change) = effect
            .statements()
            .and_then(|sql| sql.all().first()?.changes()?.first())
    {
        needed.push((&change.table, None));
    }
    needed
}
