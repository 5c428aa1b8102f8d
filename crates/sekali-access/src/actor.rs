//! Attributes actions to users, and records them in the audit log.
//!
//! Every audit entry is written through [`Actor`], whether the action comes from the console, the
//! API or a command. A change and its entry commit together.
//!
//! Every viewer can read an entry's subject. Build it from ids and names, never from a URL, SQL or
//! a jq filter. A new action code also needs a description on the console's audit page.

use std::marker::PhantomData;
use std::time::Duration;

use sekali_db::error::{Error, Result};
use sekali_db::{Conn, Store, Transaction};
use sekali_model::reason::Role;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::idempotency::{FindRequest, IdempotentChange, RequestKey};
use crate::{AuditEntry, Person};

/// What follows a name in the audit log if a command has acted, and not a token.
pub const COMMAND_LINE: &str = "(command line)";

/// The user behind an action, and their reason for it.
#[derive(Clone, Debug)]
pub struct Actor {
    /// The user.
    pub person: Person,
    /// The reason that the user gave.
    pub why: Option<String>,
    /// The request's idempotency key, if it has one.
    pub request: Option<RequestKey>,
    is_command_line: bool,
}

impl Actor {
    /// Creates the actor for a user of the console or the API.
    pub fn new(person: Person) -> Self {
        Self {
            person,
            why: None,
            request: None,
            is_command_line: false,
        }
    }

    /// Creates the actor for a command.
    pub fn command_line(login: &str) -> Self {
        let person = Person {
            token_id: String::new(),
            name: login.to_owned(),
            role: Role::Operator,
            reads_bodies: true,
        };
        Self {
            is_command_line: true,
            ..Self::new(person)
        }
    }

    /// Sets the reason.
    pub fn with_reason(self, why: Option<String>) -> Self {
        Self { why, ..self }
    }

    /// Sets the idempotency key.
    pub fn with_request(self, request: Option<RequestKey>) -> Self {
        Self { request, ..self }
    }

    /// Returns the note for an event's history, such as "redriven by ada: the table is back".
    pub fn note(&self, verb: &str) -> String {
        let name = &self.person.name;
        match &self.why {
            Some(why) => format!("{verb} by {name}: {why}"),
            None => format!("{verb} by {name}"),
        }
    }

    /// Commits a change and its audit entry, at most once per idempotency key.
    pub async fn commit<T: Transaction>(
        &self,
        store: &Store,
        action: &'static str,
        subject: &str,
        change: T,
    ) -> Result<T::Output>
    where
        T::Output: Serialize + DeserializeOwned + Sync,
    {
        let change = IdempotentChange {
            request: self.request.clone(),
            change: self.audited(action, subject, change),
        };
        match store.write(change).await {
            // A concurrent duplicate may have committed first and left nothing to change.
            Err(error @ Error::Conflict { .. }) => self.stored_result(store).await?.ok_or(error),
            done => done,
        }
    }

    /// Records an action that changes nothing, or that has no single transaction.
    pub async fn record(&self, store: &Store, action: &'static str, subject: &str) -> Result<()> {
        store.write(self.entry(action, subject)).await
    }

    /// Returns the stored result of the request, if it has an idempotency key and has already run.
    pub async fn stored_result<T>(&self, store: &Store) -> Result<Option<T>>
    where
        T: DeserializeOwned + Send + Sync + 'static,
    {
        let Some(request) = self.request.clone() else {
            return Ok(None);
        };
        let of = PhantomData;
        store.read(FindRequest { request, of }).await
    }

    /// Adds the audit entry to a change.
    /// Ignores the idempotency key, so that one request can commit several changes.
    pub fn audited<T>(&self, action: &'static str, subject: &str, change: T) -> Audited<T> {
        let entry = self.entry(action, subject);
        Audited { entry, change }
    }

    fn entry(&self, action: &'static str, subject: &str) -> AuditEntry {
        let mut person = self.person.clone();
        if self.is_command_line {
            // MySQL's column holds 255 characters.
            person.name = format!("{:.200} {COMMAND_LINE}", person.name);
        }
        AuditEntry {
            person,
            action,
            subject: subject.to_owned(),
            why: self.why.clone(),
        }
    }
}

/// Runs a change and writes its audit entry in one transaction.
pub struct Audited<T> {
    entry: AuditEntry,
    change: T,
}

impl<T: Transaction> Transaction for Audited<T> {
    type Output = T::Output;
    const STEP: &'static str = T::STEP;

    fn within(&self) -> Duration {
        self.change.within()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<T::Output> {
        let done = self.change.run(conn).await?;
        self.entry.run(conn).await?;
        Ok(done)
    }
}
