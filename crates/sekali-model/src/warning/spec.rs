//! The parts of a warning's declaration.

/// The declaration of one warning code, from which the commands and the reference work.
#[derive(Debug)]
pub struct WarningSpec {
    /// Which form of `check --strict` fails on the warning.
    pub strict: Strictness,
    /// The search that finds the warning, which also says what [has to be
    /// read](WarningSearch::needs). If the config file alone shows some cases,
    /// [`WarningSearch::Effects`] may find those too.
    pub found_by: WarningSearch,
    /// The commands that show the warning.
    pub shown_by: &'static [WarningCommand],
    /// What it means, in Markdown.
    pub meaning: &'static str,
    /// What to do about it, in Markdown.
    pub remedy: &'static str,
}

/// Which form of `check --strict` fails for a warning.
///
/// Users start Sekali with `check --strict && serve`, so a new code must not stop a configuration
/// that worked before an upgrade. That is why a code that an existing file can cause is `OnlyAll`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// Plain `--strict` fails for it.
    Always,
    /// Only `--strict=all` fails for it.
    OnlyAll,
}

/// A command that shows warnings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WarningCommand {
    /// `sekali check`.
    Check,
    /// `sekali doctor`.
    Doctor,
    /// `sekali serve`, which logs them when it starts or reloads.
    Serve,
    /// `sekali reload`.
    Reload,
}

/// A check that finds several kinds of warning at once.
/// A command runs it only if it shows one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WarningSearch {
    /// Reads single settings: `Config::warnings` in `sekali-node`.
    Settings,
    /// Compares effects with each other and with their presets: `Sources::risks` in
    /// `sekali-engine`.
    Effects,
    /// Happens while the database is opened: `Store::warnings` in `sekali-db`.
    Connection,
    /// Tries each effect on its tables: `Check::warnings` in `sekali-db`.
    Tables,
    /// Reads the role's grants and the foreign keys: `row_order_warnings` in `sekali-status`.
    Catalog,
    /// Compares the largest body with the database's limit: `Config::oversized_bodies` in
    /// `sekali-node`.
    PacketSize,
    /// Checks the settings for imports and fetches: `cli::check::providers::check` in
    /// `sekali-server`.
    Providers,
    /// Plans the effects of the newest events again: `event_warnings` in `sekali-status`.
    RecentEvents,
    /// Looks for an order that is stored under former names: `LostOrder::find` in `sekali-status`.
    StoredOrder,
    /// Compares a sample of users' rows with their lists: `sample_unknown_rows` in `sekali-repair`.
    ListRows,
}

/// What a search has to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchInput {
    /// Only the configuration.
    File,
    /// The database's settings, grants or tables.
    Database,
    /// Events that have arrived.
    Events,
}

impl WarningSearch {
    /// Returns what the search has to read.
    pub fn needs(self) -> SearchInput {
        match self {
            Self::Settings | Self::Effects => SearchInput::File,
            Self::Connection
            | Self::Tables
            | Self::Catalog
            | Self::PacketSize
            | Self::Providers => SearchInput::Database,
            Self::RecentEvents | Self::StoredOrder | Self::ListRows => SearchInput::Events,
        }
    }
}
