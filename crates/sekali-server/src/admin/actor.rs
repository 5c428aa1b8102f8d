//! Attributes actions to users, for the audit log.

use sekali::store::{AuditEntry, Person, RequestKey};

/// The user behind an action, and their reason for it.
#[derive(Clone)]
pub(super) struct Actor {
    pub(super) person: Person,
    pub(super) why: Option<String>,
    /// The request's idempotency key, if it has one.
    pub(super) request: Option<RequestKey>,
}

impl Actor {
    /// Creates an actor without a reason or an idempotency key.
    pub(super) fn new(person: Person) -> Self {
        Self {
            person,
            why: None,
            request: None,
        }
    }

    /// Sets the reason.
    pub(super) fn with_reason(self, why: Option<String>) -> Self {
        Self { why, ..self }
    }

    /// Returns the audit log entry for an action.
    pub(super) fn audit_entry(
        &self,
        action: &'static str,
        subject: impl Into<String>,
    ) -> AuditEntry {
        AuditEntry {
            person: self.person.clone(),
            action,
            subject: subject.into(),
            why: self.why.clone(),
        }
    }

    /// Returns the note that is added to an event's history.
    pub(super) fn note(&self, verb: &str) -> String {
        let why = self
            .why
            .as_ref()
            .map_or_else(String::new, |why| format!(": {why}"));
        format!("{verb} by {}{why}", self.person.name)
    }
}
