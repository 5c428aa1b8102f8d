//! How a sandbox begins and ends one of the engine's transactions.

/// The statements around one of the engine's transactions.
pub(super) struct BoundaryStatements<'s> {
    pub(super) begin: Option<&'s str>,
    pub(super) commit: &'s str,
    pub(super) roll_back: &'s str,
}
