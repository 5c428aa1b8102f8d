//! Identifies the user of a command for the audit log, and prints a note if the command could not
//! be logged.

use sekali_access::actor::Actor;
use sekali_db::Store;
use sekali_model::error::chain;
use sekali_node::config::environment;
use sekali_terminal::output;

/// Returns the user who runs this command, by login name or else by user id.
pub(super) fn actor() -> Actor {
    let login = ["SUDO_USER", "USER", "LOGNAME"]
        .into_iter()
        .filter_map(environment)
        .find(|name| !name.is_empty())
        .unwrap_or_else(|| format!("uid {}", rustix::process::getuid().as_raw()));
    Actor::command_line(&login)
}

/// Writes an audit entry for work that does not run in a single transaction.
///
/// A failure only prints a note, because a full disk must not keep `prune` from running.
pub(super) async fn record(store: &Store, action: &'static str, subject: &str) {
    if let Err(error) = actor().record(store, action, subject).await {
        note_missing(&chain(&error));
    }
}

pub(super) fn note_missing(cause: &str) {
    output::note(&format!(
        "note: this command is not in the audit log: {cause}"
    ));
}
