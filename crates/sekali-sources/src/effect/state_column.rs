//! Finds the columns that an effect fills from its state.
//!
//! The application may write such a column too, so Sekali reads it before it writes the row.
//! That is the column's guard.
//!
//! Example: the shop's return page has set `status` to PAID. Then an abandoned payment attempt
//! expires. The guard sees PAID, and the row stays paid. Had `status` not been recognized here, the
//! expiry would overwrite it.
//!
//! The configuration does not name these columns, so they are guessed from their paths, filters and
//! names. [`blind_spot`] warns if the guess may be wrong.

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
    let mut names = Vec::new();
    for (name, column) in columns {
        // Events never update an `insert_only` column, and a lookup stores a value of another
        // table.
        let stores_each_value = column.policy.follows_order() && column.value.lookup.is_none();
        if stores_each_value && is_filled_from(name, &column.value.from.0, &state.from.0) {
            names.push(name.clone());
        }
    }
    names
}

/// Returns whether the column `name` gets the state or a part of it.
/// `column` and `state` are the paths of the two values.
fn is_filled_from(name: &str, column: &[ValuePath], state: &[ValuePath]) -> bool {
    if column.iter().any(|path| state.contains(path)) {
        return true;
    }

    // A filter can read the state without returning it, so the column's name has to decide.
    //
    // Example: `.status == 1` in `is_paid` holds the state.
    // `select(.status == 1).at` in `paid_at` does not.
    if let [ValuePath::Jq(filter)] = column {
        return is_named_like_state(name) && reads_state(filter.text(), state);
    }

    // The column may have one part of the state.
    // But if the state has a fallback, only the fallback is essential, and that was compared above.
    //
    // Example: for the state `{/status}:{/payment_status}`, a column with either field counts. For
    // `["{/transaction_status}:{/fraud_status}", "/transaction_status"]`, a column with
    // `/fraud_status` does not.
    match (column, state) {
        ([first_path, ..], [only_state_path]) => is_part_of(first_path, only_state_path),
        _ => false,
    }
}

/// Returns whether a column's name suggests a state, such as `status`, `order_state` or `is_paid`.
pub(super) fn is_named_like_state(column: &str) -> bool {
    let name = column.to_ascii_lowercase();
    name.contains("status")
        || (name.contains("state") && !name.contains("statement"))
        || name.ends_with("paid")
}

/// Returns whether a jq filter mentions a field that the state is read from.
fn reads_state(filter: &str, state: &[ValuePath]) -> bool {
    let places = state.iter().flat_map(ValuePath::places);
    places
        .filter_map(|place| field_name(&place))
        .any(|field| has_word(filter, &format!(".{field}")))
}

/// What can happen if the guard does not see a payment. It is part of a warning.
const OVERWRITE_RISK: &str =
    "so a pending or failed attempt can overwrite a payment that your application has recorded";

/// Describes why the guard may miss a payment that the application has recorded, or why the row may
/// not show a refund.
///
/// The text follows the effect's name in a warning. Returns `None` if no such risk is known.
pub(super) fn blind_spot(
    state: &ValueDefinition,
    states: &States,
    columns: &BTreeMap<String, ColumnDefinition>,
) -> Option<String> {
    // Without paid states, there is no payment to protect.
    if states.paid.is_empty() {
        return None;
    }

    let guarded = columns_of(state, columns);
    let state_paths = &state.from.0[..];
    if guarded.is_empty() {
        return unrecognized_column(state_paths, columns);
    }

    let state_is_filter = matches!(state_paths, [ValuePath::Jq(_)]);
    let is_stored_whole = guarded
        .iter()
        .any(|name| columns[name].value.from.0 == state_paths);
    for name in &guarded {
        let column_paths = &columns[name].value.from.0[..];
        if column_paths == state_paths {
            continue;
        }

        if let [path @ ValuePath::Jq(filter)] = column_paths {
            // The guard knows a payment only by the values of `states.paid`, by the word "paid", or
            // by true in a flag like `is_paid`.
            //
            // Example: the filter turns "settlement" into "LUNAS", and the shop's return page
            // writes LUNAS too. Unless that is in `states.paid`, an attempt that expires overwrites
            // it.
            let is_flag = name.to_ascii_lowercase().ends_with("paid");
            let returns_state = state_paths
                .iter()
                .any(|state_path| is_part_of(state_path, path));
            if !is_flag && hides_paid(filter.text(), returns_state, states) {
                return Some(format!(
                    "translates the states for {name}, but Sekali does not know which of your \
                     values means paid, {OVERWRITE_RISK}; add that value to states.paid"
                ));
            }
        } else if state_is_filter && !is_stored_whole && !states.refunded.is_empty() {
            // The state's filter may detect a refund from a field that this column does not get.
            //
            // Example: a refunded Stripe charge has `refunded: true`, but its `status` is still
            // "succeeded". A column with only `status` looks paid after the refund.
            return Some(format!(
                "fills {name} from only a part of the state, so a refund may read like a payment \
                 there; fill that column with the same jq filter as states.state"
            ));
        }
    }
    None
}

/// Describes a column that may hold the state, although [`columns_of`] has recognized none.
/// Such a column has no guard.
///
/// Example: the state is `/status`, and the column `status` is filled from `/other/status`.
fn unrecognized_column(
    state: &[ValuePath],
    columns: &BTreeMap<String, ColumnDefinition>,
) -> Option<String> {
    let may_be_state = |path: &ValuePath| match path {
        ValuePath::Jq(filter) => reads_state(filter.text(), state),
        _ => state.contains(path),
    };
    let (name, _) = columns.iter().find(|(name, column)| {
        column.policy.follows_order()
            && (is_named_like_state(name) || column.value.from.0.iter().any(may_be_state))
    })?;
    Some(format!(
        "cannot tell whether {name} holds the state, {OVERWRITE_RISK}; read states.state from the \
         same path or filter as that column, and list the column's values as the states. Accept \
         this warning if only Sekali writes the column"
    ))
}

/// Returns whether a filter seems to turn a paid state into a value that is not known to mean paid.
///
/// `returns_state` says whether the filter passes on the states that it does not name, as with
/// `else .status`.
fn hides_paid(filter: &str, returns_state: bool, states: &States) -> bool {
    // If the filter names no paid state and passes on the rest, paid states reach the column
    // unchanged.
    let is_paid = |word: &str| states.paid.iter().any(|paid| matches_pattern(paid, word));
    if returns_state && !words(filter).any(is_paid) {
        return false;
    }

    // A filter that names the sender's states seems to translate them. That is safe if the guard
    // knows the result: either `states.paid` has a value that is not the sender's, or the filter
    // has the word "paid", which the guard always knows.
    let is_sender_state = |word: &str| {
        states
            .order
            .iter()
            .any(|state| matches_pattern(state, word))
    };
    let translates_states = words(filter).any(is_sender_state);
    let lists_application_value = states.paid.iter().any(|paid| !is_sender_state(paid));
    let writes_word_paid =
        words(filter).any(|word| word.eq_ignore_ascii_case("paid") && !is_sender_state(word));
    translates_states && !lists_application_value && !writes_word_paid
}

fn words(filter: &str) -> impl Iterator<Item = &str> {
    filter.split(|character: char| !character.is_alphanumeric() && character != '_')
}

/// Returns whether `part` is a field that the filter `whole` may return, or a field of the template
/// `whole`.
fn is_part_of(part: &ValuePath, whole: &ValuePath) -> bool {
    let Some(place) = part.place() else {
        return false;
    };

    // A filter is not parsed. It counts as returning a field if that directly follows `then`,
    // `else` or `//`.
    if let ValuePath::Jq(filter) = whole {
        let Some(field) = field_name(place) else {
            return false;
        };
        return ["then", "else", "//"]
            .iter()
            .any(|before| has_word(filter.text(), &format!("{before} .{field}")));
    }

    let Some(ValueSource::Join(pieces)) = whole.place() else {
        return false;
    };
    pieces.iter().any(|piece| match piece {
        Piece::Needed(field) | Piece::Optional(field) => field == place,
        _ => false,
    })
}

/// Returns the last name of a path in the body.
fn field_name(place: &ValueSource) -> Option<String> {
    let ValueSource::Body(path) = place else {
        return None;
    };
    Some(path.to_string().rsplit('/').next()?.to_owned())
}

/// Returns whether a filter contains `text`, not followed by a letter, a digit or an underscore.
/// `.status_code` does not count as `.status`.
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
