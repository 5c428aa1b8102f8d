//! The sort keys by which `latest` handlers follow [states](super::states).
//!
//! A library only compares keys, and a key that it has stored cannot be lowered. So whenever a row would show another event, that
//! event gets a key above all earlier ones of its order. Every other event gets one below it.
//!
//! | event | reports         | its key | also sent               |
//! | ----- | --------------- | ------- | ----------------------- |
//! | `e1`  | `a` is paid     | first   |                         |
//! | `e2`  | `c` has expired | low     |                         |
//! | `e3`  | `b` is paid     | second  |                         |
//! | `e4`  | `b` is refunded | low     | `e1`, with a third key  |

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

/// The reports of an order are stored like those of a row, under a name that no user's table may have. It never gets an owner,
/// so the search for renamed tables does not see it.
static SHAPE: LazyLock<Arc<KeyShape>> = LazyLock::new(|| {
    Arc::new(KeyShape {
        table: "webhook_handlers".to_owned(),
        columns: "destination,source,tenant,object,entity_type,id".to_owned(),
    })
});

/// Every [`SortKey`] starts with a higher digit.
const LOW: &str = "0";

/// What an event reports to the handlers of one destination, which follow states.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandlerStateUpdate {
    /// The destination.
    pub destination: Arc<str>,
    /// The entry that has the reports of the event's order.
    pub(crate) entry: RowId,
    /// Whether the order has an id of its own, and so may have several entities. Otherwise it is the event's entity.
    pub(crate) spans_entities: bool,
    pub(crate) states: Arc<States>,
    state: PlannedState,
}

impl HandlerStateUpdate {
    /// Describes a report. `order` has the kind of object and the id of its order, unless the entity is the order.
    ///
    /// Returns `None` if the event has neither.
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

    /// Returns the entry that has the reports of the event's order.
    pub fn entry(&self) -> &RowId {
        &self.entry
    }

    pub(crate) fn report(&self, origin: Arc<Origin>, is_timed: bool) -> PaymentUpdate {
        self.state.report(origin, is_timed, &[])
    }

    /// Returns the key of the event `own`, as its order's entry stands. `usual` is the key that it has without states.
    ///
    /// Returns `None` if no event of the order has followed states yet.
    pub fn key(&self, entry: &SharedRow, own: &Origin, usual: &SortKey) -> Option<String> {
        let (highest, shown) = entry.highest_key.zip(entry.payments.winning_update())?;
        if shown.origin.is(own) {
            return Some(self.highest(highest));
        }
        // A handler for only some types of the attempt that is shown still ends at the newest of them.
        let usual = usual.to_string();
        let position = if shown.attempt == self.state.attempt && usual < highest.text() {
            usual
        } else {
            format!("{LOW}{usual}")
        };
        Some(self.stored(position, LOW))
    }

    /// Returns the key of the event that is shown.
    pub(crate) fn highest(&self, key: HighestKey) -> String {
        // A handler with `by` may have stored this time for a single attempt, followed by that entity in hex.
        let time = time_key(key.moment.time, key.issued_at) + "z";
        self.stored(key.text(), &time)
    }

    fn stored(&self, position: String, time: &str) -> String {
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

/// The highest key that the events of an order have had. It names no event, so an erasure can leave it.
///
/// It directly follows the usual keys of those events. So it passes what an application stored before the effect followed states,
/// and a later event passes it if the effect no longer does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HighestKey {
    moment: KeyPrefix,
    /// Orders the keys of one moment. It is a time in milliseconds UTC, because a restore would turn a counter back.
    issued_at: i64,
    /// Whether its event was sent again with it, for `latest` only.
    pub(crate) is_resent: bool,
}

/// The leading fields of a [`SortKey`], in their precedence.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct KeyPrefix {
    epoch: Option<i64>,
    outranks_versions: bool,
    version: Option<i64>,
    time: Option<i64>,
    rank: i64,
}

impl HighestKey {
    /// Returns a key above the entry's last, and above the usual keys of its reports, of the entity's `last` event, and of `event`,
    /// which has the key `usual`. All of those events had arrived by `arrived_by`, in milliseconds UTC.
    pub(crate) fn next(
        followed: &HandlerStateUpdate,
        entry: &SharedRow,
        event: &OrderEvent<'_>,
        usual: &SortKey,
        last: Option<&Position>,
        arrived_by: i64,
    ) -> Self {
        let leading = usual.after.as_deref().unwrap_or(usual);
        let in_entity = |epoch, position: &Position| KeyPrefix {
            epoch,
            outranks_versions: leading.outranks_versions,
            version: position.version,
            time: position.occurred_at,
            // A sender's sequence follows the rank, so only a higher rank passes it. Otherwise a refund with the payment's time
            // must still be able to pass this key.
            rank: match event.source.sequence {
                Some(_) => i64::MAX,
                None if position.is_placed() => position.rank,
                None => 0,
            },
        };
        let origins = entry.payments.0.iter().map(|report| &report.origin);
        let moment = if followed.spans_entities {
            // The versions and resets of different entities cannot be compared.
            KeyPrefix {
                time: origins.map(|origin| origin.time).max(),
                rank: i64::MAX,
                ..KeyPrefix::default()
            }
        } else {
            origins
                .map(|origin| in_entity(origin.epoch, &origin.position))
                .chain(last.map(|last| in_entity(leading.epoch, last)))
                .fold(in_entity(leading.epoch, &leading.position), KeyPrefix::max)
        };
        let before = entry.highest_key.unwrap_or_default();
        Self {
            moment: moment.max(before.moment),
            issued_at: arrived_by.max(before.issued_at).saturating_add(1),
            is_resent: false,
        }
    }

    fn text(self) -> String {
        let moment = self.moment;
        let key = SortKey {
            after: None,
            epoch: moment.epoch,
            outranks_versions: moment.outranks_versions,
            position: Position {
                version: moment.version,
                occurred_at: moment.time,
                rank: moment.rank,
                event_id: String::new(),
            },
            sequence: None,
            tie: TiePlace::Arrival {
                received_at: self.issued_at,
                seq: 0,
            },
        };
        key.to_string()
    }
}
