//! Keeps the order of users' rows: which event gave each column its value.
//!
//! A row is either *own* or *shared*. An own row is keyed by the id of the one entity that writes it, so its origins are
//! stored with that entity, at no cost. Any other row is shared, and has an entry in `webhook_origins`. A row becomes shared
//! when a second entity writes it, and stays so.
//!
//! | module     | job                                                             |
//! | ---------- | --------------------------------------------------------------- |
//! | `owners`   | finds the entity or the list that owns a row                    |
//! | `targets`  | names the rows and lists that an event may write                |
//! | `ledger`   | locks their entities and entries for one transaction            |
//! | `entries`  | reads and encodes those entries                                 |
//! | `rivals`   | compares an event with the events that wrote a row before       |
//! | `event`    | decides one event's writes, and changes the ledger if it is applied |
//!
//! The rule itself is [`sekali_model::order::row`].

mod entries;
mod event;
mod ledger;
mod owners;
mod rivals;
mod targets;

pub(super) use event::{EventOrder, EventRef, Judged, RowRequest};
pub use ledger::{Ledger, origin_at};
pub use owners::Owners;
pub(super) use rivals::origin_of;
pub use targets::ListId;
pub(super) use targets::{ListTarget, Target, parents_in, targets};
