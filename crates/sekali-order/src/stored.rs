//! The stored order of users' rows: which event gave each column its value.
//!
//! # Own rows and shared rows
//!
//! The origins of a row are stored in one of two places:
//!
//! | row    | is                                               | its origins are in                           | module      |
//! | ------ | ------------------------------------------------ | -------------------------------------------- | ----------- |
//! | own    | keyed by the id of the one entity that writes it | that entity's row of `webhook_entities`      | [`origins`] |
//! | shared | any other row                                    | `webhook_origins`, under a digest of its key | [`shared`]  |
//!
//! An own row costs nothing extra, because its entity is locked and written for each event anyway.
//! A shared row costs one more lock and one more write. To save most of those for a list, rows with
//! equal origins share the list's entry if their key includes the list's parent. See [`entries`].
//!
//! A row whose effect has `states` is always shared, because its entry also holds its payment
//! history.
//!
//! # How a row becomes shared
//!
//! The first event that writes a table shows which kind of entity, or which list, owns the table's
//! rows. `webhook_row_owners` keeps that answer. See [`owner`]. An event that writes a shared row
//! also locks the row's owner, and copies the owner's origins into the row's entry. The row stays
//! shared from then on.
//!
//! Example: the events of the customer `cus_1` write the row `cus_1` of `customers`, so that row's
//! origins are stored with the customer. Then an event of a subscription sets the row's `plan`. The
//! row gets an entry in `webhook_origins`, and the events of both entities are compared with that
//! entry from now on.
//!
//! Every write is still recorded with its entity too, because handlers, statements without a key
//! and tables with two keys have no other order. A write that no row's entry has recorded is called
//! *entity-only*.
//! `design/decisions/011-order-belongs-to-the-row.md` has the reasons for this design.
//!
//! # Renames
//!
//! Origins are stored under the names of tables, keys and columns. `sekali_status::ordered_names`
//! notices a rename, and `sekali rebuild --order-only` then stores the order under the new names.

pub(crate) mod entity;
pub(crate) mod entries;
pub(crate) mod json;
pub(crate) mod origin;
pub(crate) mod origins;
pub(crate) mod owner;
pub mod shared;
