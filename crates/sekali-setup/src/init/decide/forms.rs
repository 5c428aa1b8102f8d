//! Carries the mapping of an object over to another form of its events, such as a refund that names
//! its payment.

use sekali_verify::{PayloadForm, PayloadObject};

use super::columns::{MappedColumn, RowMap, Unwritten};
use super::questions::Question;
use crate::init::read::object::ENTITY_ID;

/// Returns `None` if the form's events cannot name the row, or have nothing to write even after the
/// user's translations.
pub(crate) fn map_form(map: &RowMap, object: &PayloadObject, form: &PayloadForm) -> Option<RowMap> {
    let carry = |mapped: &MappedColumn| map_column(mapped, object, form);
    let lacks_required_column = map
        .columns
        .iter()
        .any(|mapped| mapped.is_required && carry(mapped).is_none());
    let is_update = map.is_update || lacks_required_column;

    let starting = if is_update { &[][..] } else { &map.starting };
    let own = RowMap {
        key: map.key.iter().map(carry).collect::<Option<_>>()?,
        columns: map.columns.iter().filter_map(carry).collect(),
        // The user corrects a constant in each effect, so each keeps its mark.
        starting: starting.iter().cloned().map(without_answers).collect(),
        unmapped: untranslated(map, carry),
        is_update,
        ..RowMap::default()
    };

    let waits_for_translation = !own.key.is_empty() && !own.unmapped.is_empty();
    if !own.is_complete() && !waits_for_translation {
        return None;
    }
    Some(own)
}

/// Asks again about each column that the user has to translate, if the form's events could write
/// it.
///
/// Without a mark in each effect, the user would translate the state in the first, and the form's
/// events would never change it.
fn untranslated(
    map: &RowMap,
    carry: impl Fn(&MappedColumn) -> Option<MappedColumn>,
) -> Vec<(String, Unwritten)> {
    let ask_again = |(column, why): &(String, Unwritten)| {
        let Unwritten::Asked(asked) = why else {
            return None;
        };
        if asked.word_table.is_empty() {
            return None;
        }

        let answer = carry(asked.answers.first()?)?;
        let question = Question::new(
            "is not written by the effect for the provider's other events either; translate it \
             there too",
        );
        Some((
            column.clone(),
            Unwritten::Asked(question.offering([answer])),
        ))
    };

    map.unmapped.iter().filter_map(ask_again).collect()
}

/// The answers have the paths of the object's usual events.
fn without_answers(mut mapped: MappedColumn) -> MappedColumn {
    if let Some(question) = &mut mapped.question {
        question.answers.clear();
    }
    mapped
}

fn map_column(
    mapped: &MappedColumn,
    object: &PayloadObject,
    form: &PayloadForm,
) -> Option<MappedColumn> {
    let is_state_itself = object
        .states
        .as_ref()
        .is_some_and(|known| known.state.contains(&mapped.from));
    let has_id_elsewhere = mapped.from == ENTITY_ID && !form.same.contains(&object.id);
    let place = |usual: &str| form.place(object, usual);
    let from = match &form.state {
        _ if has_id_elsewhere => form.read.get(&object.id)?.clone(),
        Some(state) if is_state_itself => state.clone(),
        Some(state) if mapped.is_state => place(&mapped.from).unwrap_or_else(|| state.clone()),
        _ => place(&mapped.from)?,
    };

    let mut own = MappedColumn {
        from,
        question: None,
        ..mapped.clone()
    };
    if let Some(currency) = &mapped.minor_units {
        own.minor_units = Some(place(currency)?);
    }
    if own.from != mapped.from {
        own.formerly = None;
        own.replaced_by = None;
        own.current = None;
    }
    Some(own)
}
