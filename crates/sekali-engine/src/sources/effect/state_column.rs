//! Finds the columns that an effect fills from its state. That takes guesses, so it also says where they may fail.

use std::collections::BTreeMap;

use sekali_model::pattern::matches_pattern;
use sekali_order::States;
use sekali_verify::{Piece, ValueSource};

use super::{ColumnDefinition, ValueDefinition, ValuePath};

/// Lists the columns that may hold the state, or a part of it.
pub(super) fn columns_of(
    state: &ValueDefinition,
    columns: &BTreeMap<String, ColumnDefinition>,
) -> Vec<String> {
    let holds_state = |(name, column): &(&String, &ColumnDefinition)| {
        column.policy.follows_order()
            && column.value.lookup.is_none()
            && is_filled_from(name, &column.value.from.0, &state.from.0)
    };
    let names = columns.iter().filter(holds_state).map(|(name, _)| name);
    names.cloned().collect()
}

fn is_filled_from(name: &str, column: &[ValuePath], state: &[ValuePath]) -> bool {
    match (column, state) {
        _ if column.iter().any(|path| state.contains(path)) => true,
        // A filter such as `select(.status == "paid").time` reads the state too, so the column's name has to decide.
        ([ValuePath::Jq(filter)], _) => names_state(name) && reads_state(filter.text(), state),
        // If the state has a fallback, that is its essential part.
        ([column, ..], [state]) => is_part(column, state),
        _ => false,
    }
}

fn names_state(column: &str) -> bool {
    let name = column.to_ascii_lowercase();
    name.contains("status")
        || (name.contains("state") && !name.contains("statement"))
        || name.ends_with("paid")
}

fn reads_state(filter: &str, state: &[ValuePath]) -> bool {
    let places = state.iter().flat_map(ValuePath::places);
    places
        .filter_map(|place| field_name(&place))
        .any(|field| has_word(filter, &format!(".{field}")))
}

/// Describes why a payment that the application has recorded may not be seen, or its refund not be shown.
pub(super) fn blind_spot(
    state: &ValueDefinition,
    states: &States,
    columns: &BTreeMap<String, ColumnDefinition>,
) -> Option<String> {
    const RISK: &str =
        "so a pending or failed attempt can overwrite a payment that your application has recorded";
    if states.paid.is_empty() {
        return None;
    }
    let guarded = columns_of(state, columns);
    let state = &state.from.0[..];
    if guarded.is_empty() {
        let may_be_state = |path: &ValuePath| match path {
            ValuePath::Jq(filter) => reads_state(filter.text(), state),
            _ => state.contains(path),
        };
        let (name, _) = columns.iter().find(|(name, column)| {
            column.policy.follows_order()
                && (names_state(name) || column.value.from.0.iter().any(may_be_state))
        })?;
        return Some(format!(
            "cannot tell whether {name} holds the state, {RISK}; give states.state the same value as that column, and list its \
             values as the states. Accept this if only Sekali writes it"
        ));
    }
    let is_stored_whole = guarded
        .iter()
        .any(|name| columns[name].value.from.0 == state);
    for name in &guarded {
        match (&columns[name].value.from.0[..], state) {
            (own, _) if own == state => {}
            ([own @ ValuePath::Jq(filter)], _) => {
                let is_flag = name.to_ascii_lowercase().ends_with("paid");
                let returns_state = state.iter().any(|path| is_part(path, own));
                if !is_flag && hides_paid(filter.text(), returns_state, states) {
                    return Some(format!(
                        "translates the states for {name}, but does not know your value for a payment, {RISK}; add that value to states.paid"
                    ));
                }
            }
            (_, [ValuePath::Jq(_)]) if !is_stored_whole && !states.refunded.is_empty() => {
                return Some(format!(
                    "fills {name} from only a part of the state, so a refund may read like a payment there; give that column the filter of states.state"
                ));
            }
            _ => {}
        }
    }
    None
}

/// Returns whether a filter seems to turn a paid state into a value that is not known to mean paid.
///
/// `returns_state` says whether it leaves the states that it does not name as they are, as with `else .status`.
fn hides_paid(filter: &str, returns_state: bool, states: &States) -> bool {
    let is_paid = |word: &str| states.paid.iter().any(|paid| matches_pattern(paid, word));
    if returns_state && !words(filter).any(is_paid) {
        return false;
    }
    let is_senders = |word: &str| {
        states
            .order
            .iter()
            .any(|state| matches_pattern(state, word))
    };
    let has_own_paid = states.paid.iter().any(|paid| !is_senders(paid));
    let says_paid =
        words(filter).any(|word| word.eq_ignore_ascii_case("paid") && !is_senders(word));
    words(filter).any(is_senders) && !has_own_paid && !says_paid
}

fn words(filter: &str) -> impl Iterator<Item = &str> {
    filter.split(|character: char| !character.is_alphanumeric() && character != '_')
}

/// Returns whether a path is a field of the state's template, or one that the state's filter may return.
fn is_part(column: &ValuePath, state: &ValuePath) -> bool {
    match (state, state.place(), column.place()) {
        (ValuePath::Jq(filter), _, Some(place)) => field_name(place).is_some_and(|field| {
            ["then", "else", "//"]
                .iter()
                .any(|before| has_word(filter.text(), &format!("{before} .{field}")))
        }),
        (_, Some(ValueSource::Join(pieces)), Some(place)) => pieces.iter().any(
            |piece| matches!(piece, Piece::Needed(field) | Piece::Optional(field) if field == place),
        ),
        _ => false,
    }
}

/// Returns the last name of a path in the body.
fn field_name(place: &ValueSource) -> Option<String> {
    let ValueSource::Body(path) = place else {
        return None;
    };
    Some(path.to_string().rsplit('/').next()?.to_owned())
}

/// Returns whether a filter has a text that no letter, digit or underscore continues.
fn has_word(filter: &str, text: &str) -> bool {
    let mut after = filter.split(text).skip(1);
    after.any(|rest| !rest.starts_with(|next: char| next.is_alphanumeric() || next == '_'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_columns_that_hold_the_state() {
        let midtrans = "['{/transaction_status}:{/fraud_status}', '/transaction_status']";
        let session = "'{/o/status}:{/o/payment_status}'";
        let charge = "{ jq = '.o | if .refunded then \"refunded\" else .status end' }";
        let cases = [
            ("'/status'", "a = '/id', b = '/status'", "b"),
            ("'/status'", "a = ['/state', '/status']", "a"),
            (
                "'/status'",
                "a = { from = '/status', insert_only = true }",
                "",
            ),
            ("'/status'", "status = '/other/status'", ""),
            ("'/status'", "paid_at.jq = 'select(.status == 1).at'", ""),
            ("'/status'", "is_paid.jq = '.status == 1'", "is_paid"),
            ("'/status'", "status.jq = '.status_code'", ""),
            ("'event:type'", "a = 'event:type'", "a"),
            (
                midtrans,
                "a = '/fraud_status', b = '/transaction_status'",
                "b",
            ),
            (
                midtrans,
                "state.jq = '{a: 1}[.transaction_status]'",
                "state",
            ),
            (session, "a = '/o/status', b = '/o/payment_status'", "a b"),
            (charge, "a = '/o/refunded', b = '/o/status'", "b"),
        ];
        let parse = |text: &str| text.parse::<toml::Value>().unwrap();
        for (state, columns, expected) in cases {
            let state = parse(state).try_into().unwrap();
            let parsed = parse(&format!("{{ {columns} }}")).try_into().unwrap();
            assert_eq!(columns_of(&state, &parsed).join(" "), expected, "{columns}");
        }
    }
}
