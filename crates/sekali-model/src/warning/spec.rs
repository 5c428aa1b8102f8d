//! What the declaration of a warning says.

/// All that commands and the reference know about one code.
#[derive(Debug)]
pub struct WarningSpec {
    /// Which form of `check --strict` fails for it.
    pub strict: Strictness,
    /// The search that finds it, and with that what it [needs](Search::needs).
    pub found_by: Search,
    /// The commands that show it.
    pub shown_by: &'static [Command],
    /// What it means, in Markdown.
    pub meaning: &'static str,
    /// What to do about it, in Markdown.
    pub remedy: &'static str,
}

/// Which form of `check --strict` fails for a warning.
///
/// People start with `check --strict && serve`, so a new code must not stop a file that worked. That is why the first two
/// sets are frozen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strictness {
    /// The codes of 0.1.1, and the mark of a guess, which no file of that time has.
    Always,
    /// The codes of 0.1.2. They fail a file with edition 2.
    FromEdition2,
    /// Only `--strict=all` fails for it.
    OnlyAll,
}

/// A command that shows warnings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Command {
    /// `sekali check`.
    Check,
    /// `sekali doctor`.
    Doctor,
    /// `sekali serve`, which logs them when it starts or reloads.
    Serve,
    /// `sekali reload`.
    Reload,
}

/// Finds several kinds of warning at once. A command runs it only if it shows one of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Search {
    /// Reads single settings: `Config::warnings`.
    Settings,
    /// Compares effects with each other and with their presets: `Sources::risks`.
    Effects,
    /// Happens while the database is opened: `Store::warnings`.
    Connection,
    /// Tries each effect on its tables: `TableCheck::warnings`.
    Tables,
    /// Reads the role's grants and the foreign keys: `row_order_warnings`.
    Catalog,
    /// Compares the largest body with the server's limit: `Config::oversized_bodies`.
    PacketSize,
    /// Checks what asks a provider, without calling it: `check::providers`.
    Providers,
    /// Plans the effects of the newest events again: `event_warnings`.
    RecentEvents,
    /// Looks for an order that is stored under former names: `LostOrder::find`.
    StoredOrder,
    /// Compares a sample of users' rows with their lists: `sample_unknown_rows`.
    ListRows,
}

/// What a search has to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// Only the configuration.
    File,
    /// The database's settings, grants or tables.
    Database,
    /// Events that have arrived.
    Events,
}

impl Search {
    /// Returns what it has to read.
    pub fn needs(self) -> Needs {
        match self {
            Self::Settings | Self::Effects => Needs::File,
            Self::Connection
            | Self::Tables
            | Self::Catalog
            | Self::PacketSize
            | Self::Providers => Needs::Database,
            Self::RecentEvents | Self::StoredOrder | Self::ListRows => Needs::Events,
        }
    }
}
