//! The rules for a row that shows the state of a payment, an invoice or a message.
//!
//! A buyer may try several times to pay one order, and the provider reports on each *payment
//! attempt* separately. The order's row can show only one of them. Two rules choose it:
//!
//! 1. Within one attempt, the newest event gives the state.
//!    If times cannot order two events, their states do.
//! 2. Among the attempts, the one with the best current state *wins*: paid, then refunded, then
//!    pending, then failed.
//!
//! The newest event alone would not do. A buyer who abandons a bank transfer and pays by card gets
//! the transfer's "expired" a day after the card's "paid".
//!
//! # Example
//!
//! An order has the payment attempts `a` and `b`. Its events arrive in this order:
//!
//! | event | says            | the row shows | because                                           |
//! | ----- | --------------- | ------------- | ------------------------------------------------- |
//! | `e1`  | `a` is paid     | `e1`          | there is no other event                           |
//! | `e2`  | `a` is pending  | `e1`          | both have the same time, and paid follows pending |
//! | `e3`  | `b` is paid     | `e3`          | both attempts are paid, and `b` is newer          |
//! | `e4`  | `b` is refunded | `e1`          | `a` is still paid                                 |
//!
//! As the last line shows, an older event may have to be written again.
//! The history stores only which event that is. Its values are read from its payload.
//!
//! This module keeps the history and finds the winner.
//! [`payment_case`](super::payment_case) decides what that means for the row.

use std::cmp::Reverse;
use std::sync::Arc;

use sekali_model::pattern::matches_pattern;
use serde::{Deserialize, Serialize};

use crate::stored::origin::Origin;

/// The states that a sender reports. In each list, `*` matches any text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct States {
    /// The states in the order in which they can follow each other.
    /// Any other state comes before them all.
    pub order: Vec<String>,
    /// The states in which the money has arrived, best first.
    pub paid: Vec<String>,
    /// The states in which the money was returned, best first.
    pub refunded: Vec<String>,
    /// The states in which the money will not arrive.
    pub failed: Vec<String>,
}

/// How good the state of a payment attempt is.
/// The variants are sorted from worst to best, and the best attempt wins the row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PaymentRank {
    /// The money will not arrive.
    Failed,
    /// The money may still arrive.
    Pending,
    /// The money was returned. The number is the state's index in [`States::refunded`], where the
    /// first is the best.
    Refunded(Reverse<usize>),
    /// The money has arrived. The number is the state's index in [`States::paid`], where the first
    /// is the best.
    Paid(Reverse<usize>),
}

impl PaymentRank {
    /// Returns whether money has arrived, even if it was returned.
    pub(crate) fn has_money(self) -> bool {
        matches!(self, Self::Paid(_) | Self::Refunded(_))
    }
}

impl States {
    /// Returns the rank of a state. A state that is in no list counts as pending.
    pub fn rank_of(&self, state: &str) -> PaymentRank {
        if let Some(index) = find(&self.paid, state) {
            PaymentRank::Paid(Reverse(index))
        } else if let Some(index) = find(&self.refunded, state) {
            PaymentRank::Refunded(Reverse(index))
        } else if find(&self.failed, state).is_some() {
            PaymentRank::Failed
        } else {
            PaymentRank::Pending
        }
    }

    /// Returns whether the update `one` comes after `other` in their payment attempt, if it is up
    /// to their states to say.
    ///
    /// Returns `None` if the usual order of events decides, by time, version or tie-breaker.
    ///
    /// Example: a provider stamps "pending" and "capture" with the same second, and "pending"
    /// arrives last. By arrival, the row would go back to pending. [`States::order`] lists
    /// "capture" after "pending", so the row stays paid.
    pub fn follows(
        &self,
        one: &PaymentUpdate,
        other: &PaymentUpdate,
        tie_breakers: ConfiguredTieBreakers,
    ) -> Option<bool> {
        let position = &one.origin.position;
        let other_position = &other.origin.position;

        // What the sender says about the order is better evidence than our list of states.
        // Versions and resets belong to one entity, so they cannot be compared across entities.
        let is_same_entity = one.origin.has_entity_of(&other.origin);
        let times_differ = position.occurred_at != other_position.occurred_at;
        let versions_differ = is_same_entity && position.version != other_position.version;
        let sender_orders_them =
            one.is_timed && other.is_timed && (times_differ || versions_differ);
        let reset_is_between = is_same_entity && one.origin.epoch_ms != other.origin.epoch_ms;
        if sender_orders_them || reset_is_between {
            return None;
        }

        // A tie-breaker that the user has configured is more specific than the states.
        if tie_breakers.has_rank && position.rank != other_position.rank {
            return Some(position.rank > other_position.rank);
        }
        if tie_breakers.has_tie {
            return None;
        }

        // A state that is not listed has the stage `None`, which comes before all others.
        let stage = find(&self.order, one.state_name()?);
        let other_stage = find(&self.order, other.state_name()?);
        if stage == other_stage {
            return None;
        }
        Some(stage > other_stage)
    }
}

/// Returns the index of a state in a list. An exact name wins over a pattern.
fn find(list: &[String], state: &str) -> Option<usize> {
    let by_name = list.iter().position(|name| name == state);
    by_name.or_else(|| {
        list.iter()
            .position(|pattern| matches_pattern(pattern, state))
    })
}

/// Which tie-breakers the user has configured for a source. They take precedence over states.
#[derive(Clone, Copy, Debug, Default)]
pub struct ConfiguredTieBreakers {
    /// Whether the source sets `rank`.
    pub has_rank: bool,
    /// Whether the source sets `tie`.
    pub has_tie: bool,
}

/// What one event says about a payment attempt. `O` identifies the event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PaymentUpdate<O = Arc<Origin>> {
    /// The event.
    pub origin: O,
    /// A digest of the payment attempt's id. It is empty if the row has only one attempt.
    pub attempt: String,
    /// The name and the rank of the state, if the event has one.
    pub state: Option<(String, PaymentRank)>,
    /// Whether the event has a time or version of its own.
    pub is_timed: bool,
    /// Whether its attempt was paid before, although no remaining update shows that.
    /// A void is recognised by it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub follows_payment: bool,
    /// Whether it is from an import that found the row right.
    /// The history then lacks the row's earlier attempts. No rule of the order depends on it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_found_right: bool,
    /// The columns to which the event gives a value.
    pub columns: Vec<String>,
}

impl<O> PaymentUpdate<O> {
    fn state_name(&self) -> Option<&str> {
        let (name, _) = self.state.as_ref()?;
        Some(name)
    }

    fn rank(&self) -> Option<PaymentRank> {
        let (_, rank) = self.state.as_ref()?;
        Some(*rank)
    }

    /// Returns whether its state is paid or refunded.
    pub(crate) fn has_money(&self) -> bool {
        self.rank().is_some_and(PaymentRank::has_money)
    }

    pub(crate) fn is_refund(&self) -> bool {
        matches!(self.rank(), Some(PaymentRank::Refunded(_)))
    }

    pub(crate) fn gives_value(&self, column: &str) -> bool {
        self.columns.iter().any(|name| name == column)
    }

    /// Returns a copy that identifies the event in another way.
    pub(crate) fn with_origin<P>(&self, origin: P) -> PaymentUpdate<P> {
        PaymentUpdate {
            origin,
            attempt: self.attempt.clone(),
            state: self.state.clone(),
            is_timed: self.is_timed,
            follows_payment: self.follows_payment,
            is_found_right: self.is_found_right,
            columns: self.columns.clone(),
        }
    }
}

/// The updates of one row that still matter.
/// Those of each payment attempt are in order, oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PaymentHistory(pub Vec<PaymentUpdate>);

impl PaymentHistory {
    /// Lists the updates of a payment attempt, oldest first.
    pub fn of_attempt<'r>(
        &'r self,
        attempt: &'r str,
    ) -> impl DoubleEndedIterator<Item = &'r PaymentUpdate> {
        self.0
            .iter()
            .filter(move |update| update.attempt == attempt)
    }

    /// Returns the index of an event's update.
    pub fn index_of(&self, origin: &Origin) -> Option<usize> {
        self.0.iter().position(|update| update.origin.is(origin))
    }

    /// Returns an event's update.
    pub(crate) fn find(&self, origin: &Origin) -> Option<&PaymentUpdate> {
        self.0.iter().find(|update| update.origin.is(origin))
    }

    /// Adds an update, or replaces that of the same event.
    /// `follows` returns whether it is newer than another update of its attempt.
    pub fn insert(&mut self, update: PaymentUpdate, follows: impl Fn(&PaymentUpdate) -> bool) {
        let attempt = update.attempt.clone();
        let was_paid = update.has_money() || self.was_paid(&attempt);

        self.0.retain(|other| !other.origin.is(&update.origin));
        let last_older = self
            .0
            .iter()
            .rposition(|other| other.attempt == attempt && follows(other));
        let index = last_older.map_or(0, |index| index + 1);
        self.0.insert(index, update);

        // The history is stored with every write of the row, so it must not grow with each event.
        for index in (0..self.0.len()).rev() {
            if self.is_obsolete(index) {
                self.0.remove(index);
            }
        }

        // That may have removed the only sign that the attempt was ever paid.
        //
        // Example: an attempt is captured and then cancelled. "cancel" replaces "capture", and now
        // looks like an attempt that the buyer abandoned. But this one is a void, which takes money
        // back, so it has to remember the payment.
        let payment_is_forgotten = was_paid && !self.was_paid(&attempt);
        if payment_is_forgotten
            && let Some(newest) = self.0.iter_mut().rfind(|update| update.attempt == attempt)
        {
            newest.follows_payment = true;
        }
    }

    /// Returns whether later updates of the same attempt replace both the state and every value of
    /// the update at `index`.
    fn is_obsolete(&self, index: usize) -> bool {
        let update = &self.0[index];
        let later_updates = || {
            self.0[index + 1..]
                .iter()
                .filter(|later| later.attempt == update.attempt)
        };

        // The newest update of an attempt always stays, even if it has no state and no value.
        let state_is_replaced =
            later_updates().any(|later| later.state.is_some() || update.state.is_none());
        let value_is_replaced =
            |column: &String| later_updates().any(|later| later.gives_value(column));
        state_is_replaced && update.columns.iter().all(value_is_replaced)
    }

    /// Adds the update of a stored event.
    /// If states do not order it and another update, `is_newer` compares their events.
    pub fn add(
        &mut self,
        update: &PaymentUpdate,
        states: &States,
        tie_breakers: ConfiguredTieBreakers,
        is_newer: impl Fn(&Origin, &Origin) -> bool,
    ) {
        self.insert(update.clone(), |other| {
            let by_state = states.follows(update, other, tie_breakers);
            by_state.unwrap_or_else(|| is_newer(&update.origin, &other.origin))
        });
    }

    /// Returns the newest update of the payment attempt that wins the row.
    ///
    /// The attempt with the best current state wins. Among equally good attempts, the one with the
    /// latest event wins. If that is a tie too, the attempts' digests decide, so that the order of
    /// arrival never does.
    pub fn winning_update(&self) -> Option<&PaymentUpdate> {
        let newest_of_each_attempt = self
            .0
            .iter()
            .filter_map(|update| self.of_attempt(&update.attempt).next_back());

        newest_of_each_attempt.max_by_key(|update| {
            let rank = self
                .rank_of(&update.attempt)
                .unwrap_or(PaymentRank::Pending);
            let occurred_at_ns = if update.is_timed {
                update.origin.position.occurred_at
            } else {
                None
            };
            (rank, occurred_at_ns, &update.attempt)
        })
    }

    /// Returns the newest event of a payment attempt that gives a column a value.
    pub fn origin_of<'r>(&'r self, attempt: &'r str, column: &str) -> Option<&'r Arc<Origin>> {
        let update = self
            .of_attempt(attempt)
            .rfind(|update| update.gives_value(column))?;
        Some(&update.origin)
    }

    /// Returns the current state of a payment attempt, which is that of its newest update with a
    /// state.
    fn state_of<'r>(&'r self, attempt: &'r str) -> Option<&'r (String, PaymentRank)> {
        self.of_attempt(attempt)
            .rev()
            .find_map(|update| update.state.as_ref())
    }

    /// Returns the rank of a payment attempt's current state.
    fn rank_of(&self, attempt: &str) -> Option<PaymentRank> {
        let (_, rank) = self.state_of(attempt)?;
        Some(*rank)
    }

    /// Returns whether the winning attempt is paid.
    pub(crate) fn is_winner_paid(&self) -> bool {
        let rank = self
            .winning_update()
            .and_then(|winner| self.rank_of(&winner.attempt));
        matches!(rank, Some(PaymentRank::Paid(_)))
    }

    /// Returns whether a payment attempt is paid or refunded now.
    pub(crate) fn has_money(&self, attempt: &str) -> bool {
        self.rank_of(attempt).is_some_and(PaymentRank::has_money)
    }

    /// Returns whether a payment attempt was ever seen paid or refunded, whatever its state is now.
    pub(crate) fn was_paid(&self, attempt: &str) -> bool {
        self.of_attempt(attempt)
            .any(|update| update.has_money() || update.follows_payment)
    }

    /// Returns whether a payment attempt has another state than in the history `before`, or is seen
    /// paid for the first time.
    ///
    /// Example: "cancel" arrives before the older "capture". The late capture does not change the
    /// state. But it reveals that the cancellation was a void of a real payment, so it counts as a
    /// change.
    pub(crate) fn has_changed(&self, attempt: &str, before: &Self) -> bool {
        self.state_of(attempt) != before.state_of(attempt)
            || self.was_paid(attempt) != before.was_paid(attempt)
    }

    /// Returns whether a payment attempt has ended in a full refund, a chargeback or a void, and no
    /// other attempt still has money.
    ///
    /// A void is a failed state of an attempt that was paid.
    ///
    /// Example: a buyer pays twice, with `a` and `b`, and the shop refunds `b`. That reverses
    /// nothing, because the order is still paid. If the shop then refunds `a` too, the order is
    /// reversed.
    pub(crate) fn is_reversed(&self, attempt: &str) -> bool {
        let has_ended = matches!(
            self.rank_of(attempt),
            Some(PaymentRank::Refunded(_) | PaymentRank::Failed)
        );
        let shop_has_money = self
            .0
            .iter()
            .any(|update| self.keeps_money(&update.attempt));

        has_ended && self.was_paid(attempt) && !shop_has_money
    }

    /// Returns whether a payment has already written a column, and the newest event does not pay
    /// the order again. In that case, the application's own value in the column must stay.
    ///
    /// `before` is this history without the newest event. `origin` is the event that last wrote the
    /// column. A pending event does not count as a payment.
    ///
    /// Example: an order is refunded, and the shop sets it back to `unpaid`. The buyer pays again.
    /// This returns false for that payment, so it replaces `unpaid`.
    pub(crate) fn continues_payment(&self, before: &Self, origin: Option<&Origin>) -> bool {
        let last_write = origin.and_then(|origin| before.find(origin));
        let was_applied = last_write.is_some_and(|update| {
            update.rank() != Some(PaymentRank::Pending) && before.was_paid(&update.attempt)
        });

        let shop_has_money = |history: &Self| {
            let mut updates = history.0.iter();
            updates.any(|update| history.keeps_money(&update.attempt))
        };
        let is_paid_again = shop_has_money(self) && !shop_has_money(before);

        was_applied && !is_paid_again
    }

    /// Returns whether the shop still has money from a payment attempt.
    /// A refund is partial if its state's name has `part` in it.
    fn keeps_money(&self, attempt: &str) -> bool {
        match self.state_of(attempt) {
            Some((_, PaymentRank::Paid(_))) => true,
            Some((name, PaymentRank::Refunded(_))) => name.to_ascii_lowercase().contains("part"),
            Some((_, PaymentRank::Pending | PaymentRank::Failed)) | None => false,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use sekali_model::event::EntityKey;
    use sekali_model::order::Position;

    use super::*;

    pub(in crate::rules) fn states() -> States {
        let list = |text: &str| text.split(' ').map(str::to_owned).collect();
        States {
            order: list("pending capture expire part* refund"),
            paid: list("capture"),
            refunded: list("part* refund"),
            failed: list("expire"),
        }
    }

    pub(in crate::rules) fn update(attempt: &str, state: &str, time: Option<i64>) -> PaymentUpdate {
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
                time_ns: time.unwrap_or(0),
                epoch_ms: None,
            }),
            attempt: attempt.to_owned(),
            state: Some((state.to_owned(), states().rank_of(state))),
            is_timed: time.is_some(),
            follows_payment: false,
            is_found_right: false,
            columns: vec!["status".to_owned()],
        }
    }

    /// Returns the event that wins the row, which must be the same in every rotation and reversal.
    fn winner(events: &[(&str, &str, Option<i64>)]) -> String {
        let mut results = Vec::new();
        for turn in 0..events.len() * 2 {
            let mut order = events.to_vec();
            order.rotate_left(turn / 2);
            if turn % 2 == 1 {
                order.reverse();
            }
            let mut history = PaymentHistory::default();
            for (attempt, state, time) in order {
                let own = update(attempt, state, time);
                history.add(
                    &own,
                    &states(),
                    ConfiguredTieBreakers::default(),
                    Origin::is_newer,
                );
            }
            assert!(history.0.len() <= 2, "{history:?}");
            results.push(
                history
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
            winner(&[("a", "pending", Some(1)), paid, expired]),
            "a capture"
        );
        assert_eq!(
            winner(&[paid, ("a", "refund", Some(2)), expired]),
            "a refund"
        );
        assert_eq!(
            winner(&[paid, ("b", "capture", Some(2)), ("b", "refund", Some(3))]),
            "a capture"
        );
        assert_eq!(
            winner(&[("a", "partial", Some(1)), ("b", "refund", Some(3))]),
            "a partial"
        );
        assert_eq!(
            winner(&[paid, ("a", "expire", Some(2)), ("b", "unheard of", Some(0))]),
            "b unheard of"
        );
        assert_eq!(
            winner(&[("a", "capture", None), ("a", "pending", None)]),
            "a capture"
        );
        assert_eq!(
            winner(&[("a", "expire", Some(1)), ("a", "capture", Some(2))]),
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
                &update("a", "capture", None),
                &update("a", "pending", None),
                own
            ),
            None
        );
    }
}
