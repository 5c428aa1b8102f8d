//! Decides which object a row shows, if several name it. Otherwise each run would find the other one's values.
//!
//! Say a customer's two subscriptions both update `users.plan`. Lists start with the newest, which claims the columns of its effect.
//! The older one leaves them alone. With `states`, the better state wins instead.

use std::cmp::Reverse;
use std::collections::HashMap;

use sekali_engine::apply::compare::ComparedRow;

use super::store::{Mark, digest};

/// The claims on the rows of one batch.
#[derive(Default)]
pub(super) struct Claims {
    by_row: HashMap<i64, Vec<Mark>>,
    /// Those that are not stored yet.
    pub(super) new: Vec<Mark>,
}

/// Returns what the claims on a row are stored under.
pub(super) fn subject_of(row: &ComparedRow) -> i64 {
    digest(&format!(
        "{} {} {:?}",
        row.id.shape.table, row.id.shape.columns, row.id.values
    ))
}

impl Claims {
    pub(super) fn new(stored: Vec<Mark>) -> Self {
        let mut claims = Self::default();
        for mark in stored {
            claims.by_row.entry(mark.subject).or_default().push(mark);
        }
        claims
    }

    /// Claims a row for an object, and returns the effects with which better objects have claimed it.
    pub(super) fn claim(&mut self, row: &ComparedRow, ordinal: i64) -> Vec<usize> {
        let own = Mark {
            subject: subject_of(row),
            object: ordinal,
            effect: row.effect as i64,
            merit: if row.is_own { i64::MAX } else { row.merit },
        };
        let rank = |mark: &Mark| (mark.merit, Reverse(mark.object));
        let known = self.by_row.entry(own.subject).or_default();
        let better = known
            .iter()
            .filter(|other| !row.is_own && other.object != ordinal && rank(other) > rank(&own));
        let effects = Vec::from_iter(better.filter_map(|other| usize::try_from(other.effect).ok()));
        if !effects.contains(&row.effect) {
            known.push(own);
            self.new.push(own);
        }
        effects
    }
}
