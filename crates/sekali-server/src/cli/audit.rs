//! Records commands in the audit log, with the console's action codes.
//!
//! Every viewer can read a subject. Build it from ids and names, never from a URL, SQL or a jq filter.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sekali::Store;
use sekali::db::{Conn, Transaction};
use sekali::reason::Role;
use sekali::store::{AuditEntry, Person};

use super::output;
use crate::config::environment;

/// Whether the database role was refused an entry. A command may write many, and says so once.
static WAS_REFUSED: AtomicBool = AtomicBool::new(false);

/// Returns the login name, or else the user id.
pub(super) fn operator() -> String {
    ["SUDO_USER", "USER", "LOGNAME"]
        .into_iter()
        .filter_map(environment)
        .find(|name| !name.is_empty())
        .unwrap_or_else(|| format!("uid {}", rustix::process::getuid().as_raw()))
}

fn entry(action: &'static str, subject: &str) -> AuditEntry {
    AuditEntry {
        person: Person {
            token_id: String::new(),
            // MySQL's column holds 255 characters.
            name: format!("{:.200} (command line)", operator()),
            role: Role::Operator,
        },
        action,
        subject: subject.to_owned(),
        why: None,
    }
}

/// A change that commits with its audit entry, or alone if the database role may not write the audit log.
pub(super) struct Audited<T> {
    entry: AuditEntry,
    change: T,
}

impl<T> Audited<T> {
    pub(super) fn new(action: &'static str, subject: &str, change: T) -> Self {
        Self {
            entry: entry(action, subject),
            change,
        }
    }

    pub(super) fn because(mut self, why: Option<String>) -> Self {
        self.entry.why = why;
        self
    }
}

impl<T: Transaction> Transaction for Audited<T> {
    type Output = T::Output;
    const STEP: &'static str = T::STEP;

    fn within(&self) -> Duration {
        self.change.within()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> sekali::Result<T::Output> {
        let done = self.change.run(conn).await?;
        if !self.entry.write_if_allowed(conn).await? {
            WAS_REFUSED.store(true, Ordering::Relaxed);
        }
        Ok(done)
    }
}

/// Records work that has no single transaction. A failure is only a note: a full disk must not keep `prune` from running.
pub(super) async fn record(store: &Store, action: &'static str, subject: &str) {
    match store.write(entry(action, subject)).await {
        Ok(()) => {}
        Err(error) if crate::run::is_forbidden(&error) => {
            WAS_REFUSED.store(true, Ordering::Relaxed)
        }
        Err(error) => note_missing(&sekali::chain(&error)),
    }
}

pub(super) fn note_missing(cause: &str) {
    output::note(&format!(
        "note: this command is not in the audit log: {cause}"
    ));
}

/// Prints a note if an entry was refused.
pub(super) fn note_refusal() {
    if WAS_REFUSED.load(Ordering::Relaxed) {
        note_missing("the database role needs the insert privilege on webhook_audit");
    }
}
