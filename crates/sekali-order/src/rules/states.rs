//! The rule of a row that shows a payment, an invoice or a message.
//!
//! Within one payment attempt the newest event wins, and states order the events whose times do not. The row shows the payment
//! attempt whose current state is best: paid, then refunded, then pending, then failed.
//!
//! # Example
//!
//! An order has the payment attempts `a` and `b`. Its events arrive in this order:
//!
//! | event | reports        | the row shows | because                               |
//! | ----- | -------------- | ------------- | ------------------------------------- |
//! | `e1`  | `a` is paid    | `e1`          |                                       |
//! | `e2`  | `a` is pending | `e1`          | both have one time, and paid follows pending |
//! | `e3`  | `b` is paid    | `e3`          | both are paid, and `b` is newer       |
//! | `e4`  | `b` is refunded | `e1`         | `a` is still paid                     |
//!
//! So an older event may have to be written again. Only its origin is kept here. Its values are read from its payload.

use std::cmp::Reverse;
use std::sync::Arc;

use sekali_model::pattern::matches_pattern;
use serde::{Deserialize, Serialize};

use crate::stored::origin::Origin;

/// The states that a sender reports. In each list, `*` matches any text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct States {
    /// The states in the order in which they can follow each other. Any other state comes before them all.
    pub order: Vec<String>,
    /// The states in which the money has arrived, best first.
    pub paid: Vec<String>,
    /// The states in which it was returned, best first.
    pub refunded: Vec<String>,
    /// The states in which it will not arrive.
    pub failed: Vec<String>,
}

/// How good the state of a payment attempt is. The greater is the better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PaymentRank {
    /// The money will not arrive.
    Failed,
    /// It may still arrive.
    Pending,
    /// It was returned. The number is the state's place in its list.
    Refunded(Reverse<usize>),
    /// It has arrived.
    Paid(Reverse<usize>),
}

impl PaymentRank {
    /// Returns whether money has arrived, even if it was returned.
    pub(crate) fn has_money(self) -> bool {
        matches!(self, Self::Paid(_) | Self::Refunded(_))
    }
}

impl States {
    /// Returns the merit of a state. One that no list has is pending.
    pub fn rank_of(&self, state: &str) -> PaymentRank {
        let paid = || find(&self.paid, state).map(|place| PaymentRank::Paid(Reverse(place)));
        let refunded =
            || find(&self.refunded, state).map(|place| PaymentRank::Refunded(Reverse(place)));
        let failed = || find(&self.failed, state).map(|_| PaymentRank::Failed);
        paid()
            .or_else(refunded)
            .or_else(failed)
            .unwrap_or(PaymentRank::Pending)
    }

    /// Returns whether `one` follows `other` in their payment attempt. Returns `None` if their times or the source's usual
    /// tie-breakers decide that.
    pub fn follows(
        &self,
        one: &PaymentUpdate,
        other: &PaymentUpdate,
        own: ConfiguredTieBreakers,
    ) -> Option<bool> {
        let [this, that] = [one, other].map(|report| &report.origin.position);
        let is_one_entity = one.origin.has_entity_of(&other.origin);
        let times_differ =
            this.occurred_at != that.occurred_at || (is_one_entity && this.version != that.version);
        if (one.is_timed && other.is_timed && times_differ)
            || (is_one_entity && one.origin.epoch != other.origin.epoch)
        {
            return None;
        } else if own.has_rank && this.rank != that.rank {
            return Some(this.rank > that.rank);
        } else if own.has_tie {
            return None;
        }
        let stage = |report: &PaymentUpdate| Some(find(&self.order, &report.state.as_ref()?.0));
        let (this, that) = stage(one).zip(stage(other))?;
        (this != that).then_some(this > that)
    }
}

/// Finds a state in a list. Its own name wins over a pattern.
fn find(list: &[String], state: &str) -> Option<usize> {
    let by_pattern = || {
        list.iter()
            .position(|pattern| matches_pattern(pattern, state))
    };
    list.iter()
        .position(|name| name == state)
        .or_else(by_pattern)
}

/// The tie-breakers that a source's configuration names itself. They win over states.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConfiguredTieBreakers {
    /// Whether it has `rank`.
    pub has_rank: bool,
    /// Whether it has `tie`.
    pub has_tie: bool,
}

/// What one event says about a payment attempt. `O` identifies the event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PaymentUpdate<O = Arc<Origin>> {
    /// The event.
    pub origin: O,
    /// A digest of the payment attempt's id. It is empty if the row has only one.
    pub attempt: String,
    /// The state, if the event has one.
    pub state: Option<(String, PaymentRank)>,
    /// Whether the event has a time or version of its own.
    pub is_timed: bool,
    /// Whether it replaces a report of its payment attempt that had money, and has none itself.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_payment: bool,
    /// The columns to which it gives a value.
    pub columns: Vec<String>,
}

impl<O> PaymentUpdate<O> {
    pub(crate) fn has_money(&self) -> bool {
        self.state
            .as_ref()
            .is_some_and(|(_, merit)| merit.has_money())
    }

    pub(crate) fn is_refund(&self) -> bool {
        matches!(self.state, Some((_, PaymentRank::Refunded(_))))
    }

    /// Identifies the event in another way.
    pub(crate) fn with_origin<P>(&self, origin: P) -> PaymentUpdate<P> {
        PaymentUpdate {
            origin,
            attempt: self.attempt.clone(),
            state: self.state.clone(),
            is_timed: self.is_timed,
            follows_payment: self.follows_payment,
            columns: self.columns.clone(),
        }
    }
}

/// The reports of one row that still matter. Those of each payment attempt are in order, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PaymentHistory(pub Vec<PaymentUpdate>);

impl PaymentHistory {
    /// Lists the reports of a payment attempt, oldest first.
    pub fn of_attempt<'r>(
        &'r self,
        attempt: &'r str,
    ) -> impl DoubleEndedIterator<Item = &'r PaymentUpdate> {
        self.0
            .iter()
            .filter(move |report| report.attempt == attempt)
    }

    /// Returns the place of an event's report.
    pub fn index_of(&self, origin: &Origin) -> Option<usize> {
        self.0.iter().position(|report| report.origin.is(origin))
    }

    /// Adds a report, or replaces that of the same event. `follows` returns whether it is newer than another of its payment attempt.
    pub fn insert(&mut self, report: PaymentUpdate, follows: impl Fn(&PaymentUpdate) -> bool) {
        let attempt = report.attempt.clone();
        let was_paid = report.has_money() || self.was_paid(&attempt);
        self.0.retain(|other| !other.origin.is(&report.origin));
        let before = |other: &PaymentUpdate| other.attempt == report.attempt && follows(other);
        let place = self.0.iter().rposition(before).map_or(0, |place| place + 1);
        self.0.insert(place, report);
        // A report that gives neither the current state nor any value can never count again.
        for place in (0..self.0.len()).rev() {
            let (own, later) = (&self.0[place], &self.0[place + 1..]);
            let later = || later.iter().filter(|other| other.attempt == own.attempt);
            let is_replaced = |column| later().any(|other| other.columns.contains(column));
            if later().any(|other| other.state.is_some() || own.state.is_none())
                && own.columns.iter().all(is_replaced)
            {
                self.0.remove(place);
            }
        }
        if was_paid
            && !self.was_paid(&attempt)
            && let Some(newest) = self.0.iter_mut().rfind(|report| report.attempt == attempt)
        {
            newest.follows_payment = true;
        }
    }

    /// Returns the report of an event.
    pub(crate) fn find(&self, origin: &Origin) -> Option<&PaymentUpdate> {
        self.0.iter().find(|report| report.origin.is(origin))
    }

    /// Returns whether the attempt that the row shows is paid.
    pub(crate) fn is_winner_paid(&self) -> bool {
        let state = self
            .winning_update()
            .and_then(|shown| self.state_of(&shown.attempt));
        matches!(state, Some((_, PaymentRank::Paid(_))))
    }

    /// Returns whether a payment attempt was ever seen paid.
    pub(crate) fn was_paid(&self, attempt: &str) -> bool {
        self.of_attempt(attempt)
            .any(|report| report.has_money() || report.follows_payment)
    }

    /// Returns the current state of a payment attempt.
    fn state_of<'r>(&'r self, attempt: &'r str) -> Option<&'r (String, PaymentRank)> {
        self.of_attempt(attempt)
            .rev()
            .find_map(|report| report.state.as_ref())
    }

    /// Returns whether a payment attempt has another state than `before`, or is seen paid for the first time.
    pub(crate) fn has_changed(&self, attempt: &str, before: &Self) -> bool {
        self.state_of(attempt) != before.state_of(attempt)
            || self.was_paid(attempt) != before.was_paid(attempt)
    }

    /// Returns whether a payment attempt is paid or refunded now.
    pub(crate) fn has_money(&self, attempt: &str) -> bool {
        self.state_of(attempt)
            .is_some_and(|(_, merit)| merit.has_money())
    }

    /// Returns whether a payment attempt has ended in a full refund, a chargeback or a void, and no other still has money.
    ///
    /// A refunded state is partial if its name has `part` in it. A void is a failed state of an attempt that was paid.
    pub(crate) fn is_reversed(&self, attempt: &str) -> bool {
        let keeps_money = |report: &PaymentUpdate| match self.state_of(&report.attempt) {
            Some((_, PaymentRank::Paid(_))) => true,
            Some((name, PaymentRank::Refunded(_))) => name.to_ascii_lowercase().contains("part"),
            Some((_, PaymentRank::Pending | PaymentRank::Failed)) | None => false,
        };
        matches!(
            self.state_of(attempt),
            Some((_, PaymentRank::Refunded(_) | PaymentRank::Failed))
        ) && self.was_paid(attempt)
            && !self.0.iter().any(keeps_money)
    }

    /// Adds the report of a stored event. If states do not order it and another, `is_newer` compares their events.
    pub fn add(
        &mut self,
        report: &PaymentUpdate,
        states: &States,
        own: ConfiguredTieBreakers,
        is_newer: impl Fn(&Origin, &Origin) -> bool,
    ) {
        self.insert(report.clone(), |other| {
            let by_state = states.follows(report, other, own);
            by_state.unwrap_or_else(|| is_newer(&report.origin, &other.origin))
        });
    }

    /// Returns the newest report of the payment attempt that the row shows. Among equally good ones, that is the one with the latest event.
    pub fn winning_update(&self) -> Option<&PaymentUpdate> {
        let newest = self
            .0
            .iter()
            .filter_map(|report| self.of_attempt(&report.attempt).next_back());
        newest.max_by_key(|report| {
            let state = self.state_of(&report.attempt);
            let time = if report.is_timed {
                report.origin.position.occurred_at
            } else {
                None
            };
            (
                state.map_or(PaymentRank::Pending, |(_, merit)| *merit),
                time,
                &report.attempt,
            )
        })
    }

    /// Returns the event that gives a column its value in a payment attempt.
    pub fn origin_of<'r>(&'r self, attempt: &'r str, column: &str) -> Option<&'r Arc<Origin>> {
        let gives = |report: &&PaymentUpdate| report.columns.iter().any(|own| own == column);
        self.of_attempt(attempt)
            .rfind(gives)
            .map(|report| &report.origin)
    }
}

#[cfg(test)]
mod tests {
    use sekali_model::event::EntityKey;
    use sekali_model::order::Position;

    use super::*;

    fn states() -> States {
        let list = |text: &str| text.split(' ').map(str::to_owned).collect();
        States {
            order: list("pending capture expire part* refund"),
            paid: list("capture"),
            refunded: list("part* refund"),
            failed: list("expire"),
        }
    }

    fn report(attempt: &str, state: &str, time: Option<i64>) -> PaymentUpdate {
        let entity = EntityKey {
            source: "shop".into(),
            scope: String::new(),
            entity_type: String::new(),
            entity_id: "order".to_owned(),
        };
        let position = Position {
            occurred_at: time,
            event_id: format!("{attempt} {state}"),
            ..Position::default()
        };
        PaymentUpdate {
            origin: Arc::new(Origin {
                entity,
                position,
                seq: 0,
                time: time.unwrap_or(0),
                epoch: None,
            }),
            attempt: attempt.to_owned(),
            state: Some((state.to_owned(), states().rank_of(state))),
            is_timed: time.is_some(),
            follows_payment: false,
            columns: vec!["status".to_owned()],
        }
    }

    /// Returns the event that the row shows, which must be the same in every rotation and reversal.
    fn shown(events: &[(&str, &str, Option<i64>)]) -> String {
        let mut results = Vec::new();
        for turn in 0..events.len() * 2 {
            let mut order = events.to_vec();
            order.rotate_left(turn / 2);
            if turn % 2 == 1 {
                order.reverse();
            }
            let mut reports = PaymentHistory::default();
            for (attempt, state, time) in order {
                let own = report(attempt, state, time);
                reports.add(
                    &own,
                    &states(),
                    ConfiguredTieBreakers::default(),
                    Origin::is_newer,
                );
            }
            assert!(reports.0.len() <= 2, "{reports:?}");
            results.push(
                reports
                    .winning_update()
                    .unwrap()
                    .origin
                    .position
                    .event_id
                    .clone(),
            );
        }
        results.dedup();
        results.join(" or ")
    }

    #[test]
    fn the_row_shows_the_best_current_state_in_every_order() {
        let (paid, expired) = (("a", "capture", Some(1)), ("b", "expire", Some(9)));
        assert_eq!(
            shown(&[("a", "pending", Some(1)), paid, expired]),
            "a capture"
        );
        assert_eq!(
            shown(&[paid, ("a", "refund", Some(2)), expired]),
            "a refund"
        );
        assert_eq!(
            shown(&[paid, ("b", "capture", Some(2)), ("b", "refund", Some(3))]),
            "a capture"
        );
        assert_eq!(
            shown(&[("a", "partial", Some(1)), ("b", "refund", Some(3))]),
            "a partial"
        );
        assert_eq!(
            shown(&[paid, ("a", "expire", Some(2)), ("b", "unheard of", Some(0))]),
            "b unheard of"
        );
        assert_eq!(
            shown(&[("a", "capture", None), ("a", "pending", None)]),
            "a capture"
        );
        assert_eq!(
            shown(&[("a", "expire", Some(1)), ("a", "capture", Some(2))]),
            "a capture"
        );
    }

    #[test]
    fn a_configured_tie_wins_over_states() {
        let own = ConfiguredTieBreakers {
            has_tie: true,
            has_rank: false,
        };
        assert_eq!(
            states().follows(
                &report("a", "capture", None),
                &report("a", "pending", None),
                own
            ),
            None
        );
    }
}
