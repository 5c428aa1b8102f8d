//! The result of looking for Sekali's tables with a configuration.

use sekali_model::warning::Warning;

use super::search_path::SearchPath;

/// Where a configuration finds Sekali's tables.
#[derive(Default)]
pub(crate) struct Location {
    /// `None` if the role's own search path leads to the tables.
    pub(crate) search_path: Option<SearchPath>,
    /// A warning about other tables that could be mistaken for Sekali's.
    pub(crate) warning: Option<Warning>,
}
