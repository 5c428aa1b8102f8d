//! The differences between MySQL servers that decide how a transaction begins and ends.

/// How a MySQL server treats transactions.
/// The default assumes the worst: a cluster without MariaDB's features.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ServerTraits {
    /// Whether the server is not a member of a cluster.
    /// Only a cluster rolls a transaction back without an error.
    pub(crate) is_alone: bool,
    /// Whether the server is MariaDB, which runs blocks of statements, and has a timeout that
    /// applies only to idle transactions.
    pub(crate) is_mariadb: bool,
}
