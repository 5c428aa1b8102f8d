//! Database servers as they are deployed: behind poolers, with default logins, or managed by a
//! cloud provider.

mod costs;
pub(crate) mod logins;
mod open_transactions;
mod poolers;
mod schemas;
