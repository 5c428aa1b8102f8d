//! Searches the events and the users' tables for the warnings that `doctor` shows. It writes
//! nothing.

use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_engine::apply::find_table_risks;
use sekali_model::warning::{Accepted, Warning, WarningCode};
use sekali_repair::rebuild::{UnknownRows, sample_unknown_rows};
use sekali_sources::Sources;
use sekali_status::reports::event_warnings;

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

/// Returns the warnings, and the searches that failed.
/// A failed search does not stop the others.
pub(super) async fn search_database(
    store: &Store,
    sources: &Sources,
    accepted: &Accepted,
) -> Vec<Result<FoundWarning, FailedSearch>> {
    const SEE_ROLES: &str = "`sekali check` names a missing grant";
    let mut all = Vec::new();
    let mut add = |found: Result<Vec<FoundWarning>>, advice| match found {
        Ok(found) => all.extend(found.into_iter().map(Ok)),
        Err(error) => all.push(Err(FailedSearch { error, advice })),
    };

    add(event_warnings(store, sources).await.map(advised), SEE_ROLES);
    add(
        Ok(advised(find_table_risks(store, sources, accepted).await)),
        SEE_ROLES,
    );
    let rows = sample_unknown_rows(store, sources).await;
    add(
        rows.map(|rows| rows.iter().map(unknown_rows).collect()),
        "check that each list's table has an index on its parent columns, and that the role may read it",
    );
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
            "if the path is wrong, correct it and run `sekali rebuild TABLE --columns NAME --ask`; `sekali events show ID` prints a payload"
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
