//! The priorities of transactions, from which a backend chooses a pool or a queue.

/// Selects a transaction's connection pool, or its queue on SQLite.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    Admission,
    /// A node's report. It uses admission's pool.
    /// On SQLite it uses the normal queue, since admission's would interrupt a slow effect.
    Report,
    Normal,
    /// The normal pool. On SQLite, a read has its own connection and waits in no queue.
    Read,
    /// A user's query for secrets, which has a pool of its own.
    /// On SQLite it is a read like any other.
    ReadOnlyQuery,
}
