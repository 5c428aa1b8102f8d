//! The settings of a session on PostgreSQL or MySQL, and how its transactions commit.
//!
//! Both the connections and their pools need this. Nothing here runs a statement.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use crate::namespace::search_path::SearchPath;

pub(crate) mod durability;
pub(crate) mod mysql;
pub(crate) mod server_traits;

use durability::Durability;
use server_traits::ServerTraits;

/// The settings that are applied to each new connection.
#[derive(Clone, Debug)]
pub(crate) struct SessionSettings {
    /// How long a statement waits for a lock.
    pub(crate) lock_wait: Duration,
    /// How long a transaction may idle before the database ends it.
    /// A frozen node keeps its locks until then.
    pub(crate) idle: Duration,
    /// Whether the connection belongs to admission's pool.
    pub(crate) is_admission: bool,
    /// Whether a transaction pooler shares the server's session with other clients.
    pub(crate) is_pooled: bool,
    /// The durability that the server must provide.
    pub(crate) durability: Durability,
    /// The traits of this connection's server.
    /// After a fail-over, they may differ between the connections of a pool.
    pub(crate) server: ServerTraits,
    /// How statements find Sekali's tables, if `store.schema` is set.
    pub(crate) search_path: Option<Arc<SearchPath>>,
}

/// The functions that a session has tried to install, by name.
/// The value says whether that succeeded.
pub(crate) type SessionFunctions = HashMap<String, bool>;

/// How the statements of a transaction commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CommitMode {
    /// They commit or roll back as a whole.
    Atomic,
    /// Like `Atomic`, for a transaction that cannot end without an error. On MySQL, it skips the
    /// savepoint that detects such an end. PostgreSQL treats both modes alike.
    Plain,
    /// Each commits separately. Used for single statements and for reads.
    Autocommit,
}
