//! The error of a write that waits for a row.
//! It is stored with the event, and `awaited` has to recognise it later.
//!
//! A stored error cannot be parsed, because any of its words may be hidden as a private value, and
//! its end may be cut off. So `awaited` works the other way round: it formats the error that a
//! missing row would give, and compares that with the stored one. The write and `awaited` both get
//! the text from here, so any wording works. If the wording changes, an event that already waits is
//! not recognised, and is simply tried once more.

use std::fmt;

use sekali_model::private::Private;

/// Which row a write lacks.
#[derive(Clone, Debug)]
pub(crate) enum MissingRow {
    /// The row that the write changes or looks up, described as in `row in orders with id = 7`.
    Named(String),
    /// The row is absent. The write could create it, if it had values for these columns.
    Incomplete(String),
    /// A user's statement found no row.
    Unchanged,
}

impl MissingRow {
    /// Returns whether `stored` is the error that would be stored if `effect` missed this row.
    /// `private` has the event's private values.
    pub(super) fn is_stored_as(&self, effect: &str, private: &Private, stored: &str) -> bool {
        private.to_stored(&waiting_error(effect, self)) == stored
    }
}

impl fmt::Display for MissingRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Named(row) => write!(f, "there is no {row}"),
            Self::Incomplete(columns) => write!(
                f,
                "the row does not exist, and a new one needs a value for {columns}"
            ),
            Self::Unchanged => f.write_str("the first statement changed no row"),
        }
    }
}

/// Returns the error of an effect that waits.
pub(super) fn waiting_error(effect: &str, cause: impl fmt::Display) -> String {
    format!("{effect}: {cause}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_error_is_recognised_even_if_words_are_hidden_or_cut_off() {
        let body = br#"{"country":"NO","list":"orders"}"#;
        let private = Private::default().with_secrets(body, &["country".into(), "list".into()]);
        let all = [
            MissingRow::Named("row in shops with id = 7".to_owned()),
            MissingRow::Named("long ".repeat(1000)),
            MissingRow::Incomplete("name, total".to_owned()),
            MissingRow::Unchanged,
        ];
        for (written, missing) in all.iter().enumerate() {
            let stored = private.to_stored(&waiting_error("update orders", missing));
            assert!(
                !stored.contains("orders") && stored.len() < 2000,
                "{stored}"
            );
            for (asked, other) in all.iter().enumerate() {
                assert_eq!(
                    other.is_stored_as("update orders", &private, &stored),
                    asked == written
                );
            }
            assert!(!missing.is_stored_as("upsert orders", &private, &stored));
        }
    }
}
