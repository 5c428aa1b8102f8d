//! Searches the database for warnings, without writing to it.
//!
//! The declarations of the warnings in `sekali_model::warning` decide which searches a command
//! runs, and which warnings it shows.

use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_model::warning::{Warning, WarningCode, WarningCommand, WarningSearch};
use sekali_repair::rebuild::{UnknownRows, sample_unknown_rows};
use sekali_sources::Sources;
use sekali_status::health::LostOrder;
use sekali_status::reports::{event_warnings, row_order_warnings};

/// A warning, with the next step that `doctor` prints below it.
pub(super) struct FoundWarning {
    pub(super) warning: Warning,
    pub(super) advice: String,
}

/// A search that could not finish.
pub(super) struct FailedSearch {
    pub(super) error: Error,
    pub(super) advice: &'static str,
}

/// Returns the warnings that a command shows, and the searches that failed.
/// A failed search does not stop the others.
pub(super) async fn search_database(
    command: WarningCommand,
    store: &Store,
    sources: &Sources,
) -> Vec<Result<FoundWarning, FailedSearch>> {
    const SEE_ROLES: &str = "`sekali check` names a missing grant";
    let mut all = Vec::new();
    let mut add = |found: Result<Vec<FoundWarning>>, advice| match found {
        Ok(found) => {
            let shown = found
                .into_iter()
                .filter(|found| command.shows(found.warning.code));
            all.extend(shown.map(Ok));
        }
        Err(error) => all.push(Err(FailedSearch { error, advice })),
    };

    if command.runs(WarningSearch::RecentEvents) {
        add(event_warnings(store, sources).await.map(advised), SEE_ROLES);
    }
    if command.runs(WarningSearch::Catalog) {
        add(
            Ok(advised(row_order_warnings(store, sources).await)),
            SEE_ROLES,
        );
    }
    if command.runs(WarningSearch::StoredOrder) {
        let lost = LostOrder::find(store, sources).await;
        add(
            lost.map(|lost| advised(lost.iter().map(LostOrder::warning))),
            SEE_ROLES,
        );
    }
    if command.runs(WarningSearch::ListRows) {
        let rows = sample_unknown_rows(store, sources).await;
        add(
            rows.map(|rows| rows.iter().map(unknown_rows).collect()),
            "check that each list's table has an index on its parent columns, and that the role may read it",
        );
    }
    all
}

fn advised(warnings: impl IntoIterator<Item = Warning>) -> Vec<FoundWarning> {
    let with_advice = |warning: Warning| FoundWarning {
        advice: advice(warning.code),
        warning,
    };
    warnings.into_iter().map(with_advice).collect()
}

/// Returns the next step that `doctor` prints below a warning.
pub(super) fn advice(code: WarningCode) -> String {
    let step = match code {
        WarningCode::AlwaysNull => {
            "if the path is wrong, correct it and run `sekali rebuild TABLE --columns NAME`; `sekali events show ID` prints a payload"
        }
        WarningCode::ListCutShort => {
            "read the whole list from the provider's API, or write the rows from their own events"
        }
        // The other messages already say what to do.
        _ => return format!("see `sekali explain {code}`"),
    };
    step.to_owned()
}

fn unknown_rows(rows: &UnknownRows) -> FoundWarning {
    FoundWarning {
        warning: rows.warning(),
        advice: format!(
            "`sekali rebuild {} --dry-run` lists them. {}",
            rows.table,
            UnknownRows::ADVICE
        ),
    }
}
