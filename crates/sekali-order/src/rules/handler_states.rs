//! The sort keys that make `latest` handlers follow [payment states](super::states), if an effect
//! has `follow_states`.
//!
//! A `latest` handler should end at the event that a row with `states` would show: the *winning*
//! event. But a library only compares keys, and a key that it has stored cannot be lowered. So
//! whenever another event wins, that event gets a new [`HighestKey`], above all earlier keys of its
//! order. If the winner is an older event, it is sent again with that key. Every other event gets a
//! key below.
//!
//! # Example
//!
//! An order has the payment attempts `a`, `b` and `c`:
//!
//! | event | says            | winner | the event's key    | also sent                      |
//! | ----- | --------------- | ------ | ------------------ | ------------------------------ |
//! | `e1`  | `a` is paid     | `e1`   | first highest key  |                                |
//! | `e2`  | `c` has expired | `e1`   | low                |                                |
//! | `e3`  | `b` is paid     | `e3`   | second highest key |                                |
//! | `e4`  | `b` is refunded | `e1`   | low                | `e1`, with a third highest key |
//!
//! # What is stored
//!
//! The payment history and the highest key of an order are an entry of `webhook_origins`, under a
//! reserved table name. The entry is locked with the batch, like that of a shared row.
//!
//! An order may have several entities, such as one for each payment attempt. The key that a message
//! stores then also names the order, and `sekali_sources::app` gives the library that order in
//! place of the entity.

use std::sync::{Arc, LazyLock};

use sekali_model::event::EntityKey;
use sekali_model::order::Position;
use sekali_model::placed::SharedOrder;
use serde::{Deserialize, Serialize};

use super::sort_key::{SortKey, TiePlace, time_key};
use super::states::{PaymentUpdate, States};
use crate::event::{OrderEvent, PlannedState};
use crate::ids::{KeyShape, RowId};
use crate::stored::origin::Origin;
use crate::stored::shared::SharedRow;

/// The key of an order's entry. Its payment history is stored like that of a row, under a name that
/// no user's table may have. That name never gets an owner, so the search for renamed tables does
/// not see it.
static SHAPE: LazyLock<Arc<KeyShape>> = LazyLock::new(|| {
    Arc::new(KeyShape {
        table: "webhook_handlers".to_owned(),
        columns: "destination,source,tenant,object,entity_type,id".to_owned(),
    })
});

/// A prefix that puts a key below all usual keys, because every [`SortKey`] starts with a higher
/// digit.
const LOW: &str = "0";

/// What an event says about its order's payment, for one destination whose handlers follow states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandlerStateUpdate {
    /// The destination.
    pub destination: Arc<str>,
    /// The entry that has the payment history of the event's order.
    pub(crate) entry: RowId,
    /// Whether the order has an id of its own, and so may have several entities.
    /// Otherwise the event's entity is the order.
    pub(crate) spans_entities: bool,
    pub(crate) states: Arc<States>,
    state: PlannedState,
}

impl HandlerStateUpdate {
    /// Creates the update. `order` has the kind of object and the id of the event's order.
    /// Without it, the entity is the order.
    ///
    /// Returns `None` if the event has neither an order nor an entity.
    pub fn new(
        destination: Arc<str>,
        entity: &EntityKey,
        order: Option<(&str, &str)>,
        states: Arc<States>,
        state: PlannedState,
    ) -> Option<Self> {
        let [object, entity_type, id] = match order {
            Some((object, id)) => [object, "", id],
            None if entity.entity_id.is_empty() => return None,
            None => ["", &entity.entity_type, &entity.entity_id],
        };
        let values = [
            &*destination,
            &entity.source,
            &entity.scope,
            object,
            entity_type,
            id,
        ];

        Some(Self {
            entry: RowId {
                shape: SHAPE.clone(),
                values: values.map(|value| Some(value.to_owned())).into(),
            },
            destination,
            spans_entities: order.is_some(),
            states,
            state,
        })
    }

    /// Returns the entry that has the payment history of the event's order.
    pub fn entry(&self) -> &RowId {
        &self.entry
    }

    /// Creates the payment update of the event `origin`.
    /// It has no columns, because no row is written.
    pub(crate) fn payment_update(&self, origin: Arc<Origin>, is_timed: bool) -> PaymentUpdate {
        self.state.payment_update(origin, is_timed, &[])
    }

    /// Returns the key that `event` has, given its order's `entry`.
    /// `usual_key` is the key that it would have without states.
    ///
    /// Returns `None` if no event of the order has followed states yet.
    pub fn key(&self, entry: &SharedRow, event: &Origin, usual_key: &SortKey) -> Option<String> {
        let highest_key = entry.highest_key?;
        let winner = entry.payments.winning_update()?;
        if winner.origin.is(event) {
            return Some(self.highest(highest_key));
        }

        // The other events of the winning attempt keep their usual keys, so they still sort above
        // the events of losing attempts. A handler for only some event types then ends at the
        // newest of its events in the winning attempt.
        //
        // Example: `a` is paid, `b` is pending, and then the older "pending" of `a` arrives.
        // A handler for "pending" ends at that of `a`.
        let usual_key = usual_key.to_string();
        let is_of_winning_attempt = winner.attempt == self.state.attempt;
        let position = if is_of_winning_attempt && usual_key < highest_key.text() {
            usual_key
        } else {
            format!("{LOW}{usual_key}")
        };
        Some(self.stored_key(position, LOW))
    }

    /// Returns the key of the winning event, as its message stores it.
    pub(crate) fn highest(&self, key: HighestKey) -> String {
        // A handler with `by` may have stored this same time for a single attempt, followed by that
        // attempt's entity in hex. "z" sorts above every hex digit.
        let time = time_key(key.moment.time, key.issued_at) + "z";
        self.stored_key(key.text(), &time)
    }

    /// Returns a key as a message stores it.
    /// If the order may have several entities, the key also names the order.
    fn stored_key(&self, position: String, time: &str) -> String {
        if !self.spans_entities {
            return position;
        }

        let order = SharedOrder {
            position: &position,
            id: &self.entry.digest(),
            time,
        };
        order.to_string()
    }
}

/// The highest key that the events of an order have had.
/// It names no event, so an erasure does not have to change it.
///
/// It sorts directly after the usual keys of those events, and no higher. That lets users turn
/// `follow_states` on and off: the key is above whatever an application stored before, and the
/// usual key of a later event is above it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HighestKey {
    moment: KeyPrefix,
    /// Orders the keys that have the same `moment`. It is a time in milliseconds UTC and not a
    /// counter, because restoring the database from a backup would turn a counter back.
    issued_at: i64,
    /// Whether the winning event was sent again with this key, to the `latest` handlers only.
    pub(crate) is_resent: bool,
}

/// The leading fields of a [`SortKey`], in their order of precedence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct KeyPrefix {
    /// When the entity was last reset, in milliseconds UTC.
    epoch: Option<i64>,
    outranks_versions: bool,
    version: Option<i64>,
    /// When the event happened, in nanoseconds UTC.
    time: Option<i64>,
    rank: i64,
}

impl KeyPrefix {
    /// Returns the highest prefix among the events of an order that may have several entities.
    ///
    /// The versions and resets of different entities cannot be compared, so only their times count.
    fn highest_across_entities(entry: &SharedRow) -> Self {
        let times_ns = entry.payments.0.iter().map(|update| update.origin.time_ns);
        Self {
            time: times_ns.max(),
            rank: i64::MAX,
            ..Self::default()
        }
    }

    /// Returns the highest prefix among the events of an order that is one entity.
    /// See [`HighestKey::next`] for the arguments.
    fn highest_in_entity(
        entry: &SharedRow,
        event: &OrderEvent<'_>,
        usual_key: &SortKey,
        entity_position: Option<&Position>,
    ) -> Self {
        // A key that directly follows another key starts with that key's fields.
        let leading = usual_key.after.as_deref().unwrap_or(usual_key);

        // In a key, the sender's sequence comes after the rank and before the arrival. A highest
        // key has no sequence, so it needs a higher rank to pass a key that has one. Without a
        // sequence the rank stays as it is, because a refund with the same time as its payment must
        // still be able to pass this key.
        let prefix_of = |epoch, position: &Position| {
            let rank = if event.source.sequence.is_some() {
                i64::MAX
            } else if position.is_placed() {
                position.rank
            } else {
                0
            };
            Self {
                epoch,
                outranks_versions: leading.outranks_versions,
                version: position.version,
                time: position.occurred_at,
                rank,
            }
        };

        let mut highest = prefix_of(leading.epoch_ms, &leading.position);
        for update in &entry.payments.0 {
            highest = highest.max(prefix_of(update.origin.epoch_ms, &update.origin.position));
        }
        if let Some(position) = entity_position {
            highest = highest.max(prefix_of(leading.epoch_ms, position));
        }
        highest
    }
}

impl HighestKey {
    /// Returns the next highest key of an order, for the event that wins it now.
    ///
    /// The key is above every key that the application may have stored: the entry's previous
    /// highest key, and the usual keys of the events in its payment history, of the entity's last
    /// event (at `entity_position`) and of `event` (`usual_key`). All of those events had arrived
    /// by `arrived_by_ms`.
    pub(crate) fn next(
        update: &HandlerStateUpdate,
        entry: &SharedRow,
        event: &OrderEvent<'_>,
        usual_key: &SortKey,
        entity_position: Option<&Position>,
        arrived_by_ms: i64,
    ) -> Self {
        let moment = if update.spans_entities {
            KeyPrefix::highest_across_entities(entry)
        } else {
            KeyPrefix::highest_in_entity(entry, event, usual_key, entity_position)
        };

        let previous = entry.highest_key.unwrap_or_default();
        Self {
            moment: moment.max(previous.moment),
            issued_at: arrived_by_ms.max(previous.issued_at).saturating_add(1),
            is_resent: false,
        }
    }

    /// Formats it as the [`SortKey`] of an event without an id that arrived at `issued_at`.
    fn text(self) -> String {
        let moment = self.moment;
        let key = SortKey {
            after: None,
            epoch_ms: moment.epoch,
            outranks_versions: moment.outranks_versions,
            position: Position {
                version: moment.version,
                occurred_at: moment.time,
                rank: moment.rank,
                event_id: String::new(),
            },
            sequence: None,
            tie: TiePlace::Arrival {
                received_at_ms: self.issued_at,
                seq: 0,
            },
        };
        key.to_string()
    }
}
