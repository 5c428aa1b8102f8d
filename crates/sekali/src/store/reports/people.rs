//! Who may look at the receiver and change it: tokens, the sessions that they open, and a record of every change.
//!
//! A token or a session is known by the hash of its secret alone. A change and the line that tells of it are one transaction
//! ([`Recorded`]): there is neither without the other.

use std::time::Duration;

use serde::Serialize;

use crate::db::{Conn, Row, Transaction, Value};
use crate::model::error::{DbError, Error, Result, StepContext as _, storable};
use crate::model::reason::Role;

/// The SHA-256 of a secret.
pub type SecretHash = [u8; 32];

/// Somebody who has proven who he is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Person {
    /// The id of his token.
    pub token_id: String,
    /// What the token was called.
    pub name: String,
    /// What he may do.
    pub role: Role,
}

/// A token, without its secret.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TokenRow {
    /// Its id.
    pub id: String,
    /// Whose it is.
    pub name: String,
    /// What he may do.
    pub role: String,
    /// Since when it is there, in milliseconds UTC.
    pub created_at: i64,
    /// Until when it is good, in milliseconds UTC; without an end until it is revoked.
    pub ends_at: Option<i64>,
}

/// Makes a token known.
#[derive(Clone, Debug)]
pub struct AddToken {
    /// Its id.
    pub id: String,
    /// Whose it is.
    pub name: String,
    /// What he may do.
    pub role: Role,
    /// The hash of its secret.
    pub secret_hash: SecretHash,
    /// For how long it is good.
    pub good_for: Option<Duration>,
}

const ADD_TOKEN: &str = "insert into webhook_tokens (id, name, role, secret_hash, created_at, ends_at) values (?, ?, ?, ?, ?, ?)";

impl Transaction for AddToken {
    type Output = ();
    const STEP: &'static str = "add a token";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let values = [
            Value::Text(&self.id),
            Value::Text(&self.name),
            Value::Text(self.role.code()),
            Value::Bytes(&self.secret_hash),
            now.into(),
            self.good_for.map(|span| after(now, span)).into(),
        ];
        conn.execute(ADD_TOKEN, &values)
            .await
            .step(Self::STEP)
            .map(drop)
    }
}

/// Lists the tokens, oldest first.
#[derive(Clone, Copy, Debug)]
pub struct ListTokens;

impl Transaction for ListTokens {
    type Output = Vec<TokenRow>;
    const STEP: &'static str = "list tokens";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<TokenRow>> {
        const TOKENS: &str = "select id, name, role, created_at, ends_at from webhook_tokens order by created_at, id";
        let tokens = conn.fetch(TOKENS, &[], |row| {
            Ok(TokenRow {
                id: row.text(0)?,
                name: row.text(1)?,
                role: row.text(2)?,
                created_at: row.int(3)?,
                ends_at: row.opt_int(4)?,
            })
        });
        tokens.await.step(Self::STEP)
    }
}

/// Takes a token back, with the sessions that it opened.
#[derive(Clone, Debug)]
pub struct RevokeToken {
    /// Its id.
    pub id: String,
}

impl Transaction for RevokeToken {
    type Output = ();
    const STEP: &'static str = "revoke a token";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const SESSIONS: &str = "delete from webhook_sessions where token_id = ?";
        const TOKEN: &str = "delete from webhook_tokens where id = ?";
        let id = [Value::Text(&self.id)];
        conn.execute(SESSIONS, &id).await.step(Self::STEP)?;
        match conn.execute(TOKEN, &id).await.step(Self::STEP)? {
            0 => Err(Error::NotFound {
                what: "token",
                name: self.id.clone(),
            }),
            _ => Ok(()),
        }
    }
}

/// How somebody proves who he is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proves {
    /// By a token.
    Token(SecretHash),
    /// By a session that a token opened.
    Session(SecretHash),
}

/// Finds out who somebody is.
#[derive(Clone, Copy, Debug)]
pub struct FindPerson(
    /// How he proves it.
    pub Proves,
);

const BY_TOKEN: &str = "select id, name, role from webhook_tokens where secret_hash = ? and (ends_at is null or ends_at > ?)";

const BY_SESSION: &str = "select t.id, t.name, t.role from webhook_sessions s join webhook_tokens t on t.id = s.token_id \
    where s.secret_hash = ? and (t.ends_at is null or t.ends_at > ?) and s.ends_at > ?";

impl Transaction for FindPerson {
    type Output = Option<Person>;
    const STEP: &'static str = "find out who somebody is";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<Person>> {
        let now = Value::Int(conn.now_ms().await.step(Self::STEP)?);
        let found = match &self.0 {
            Proves::Token(hash) => {
                let values = [Value::Bytes(hash), now];
                conn.fetch_one(BY_TOKEN, &values, person).await
            }
            Proves::Session(hash) => {
                let values = [Value::Bytes(hash), now, now];
                conn.fetch_one(BY_SESSION, &values, person).await
            }
        };
        Ok(found.step(Self::STEP)?.flatten())
    }
}

/// Reads somebody; a role that this version does not know gives no right.
fn person(row: &Row<'_>) -> Result<Option<Person>, DbError> {
    let (token_id, name) = (row.text(0)?, row.text(1)?);
    let role = Role::from_code(&row.text(2)?);
    Ok(role.map(|role| Person {
        token_id,
        name,
        role,
    }))
}

/// Opens a session for a token, and forgets those that are over.
#[derive(Clone, Debug)]
pub struct OpenSession {
    /// Whose.
    pub token_id: String,
    /// The hash of its secret.
    pub secret_hash: SecretHash,
    /// For how long.
    pub good_for: Duration,
}

impl Transaction for OpenSession {
    type Output = ();
    const STEP: &'static str = "open a session";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const OVER: &str = "delete from webhook_sessions where ends_at <= ?";
        const OPEN: &str =
            "insert into webhook_sessions (secret_hash, token_id, ends_at) values (?, ?, ?)";
        let now = conn.now_ms().await.step(Self::STEP)?;
        conn.execute(OVER, &[now.into()]).await.step(Self::STEP)?;
        let values = [
            Value::Bytes(&self.secret_hash),
            Value::Text(&self.token_id),
            after(now, self.good_for).into(),
        ];
        conn.execute(OPEN, &values).await.step(Self::STEP).map(drop)
    }
}

/// Ends a session.
#[derive(Clone, Copy, Debug)]
pub struct CloseSession(
    /// The hash of its secret.
    pub SecretHash,
);

impl Transaction for CloseSession {
    type Output = ();
    const STEP: &'static str = "close a session";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const CLOSE: &str = "delete from webhook_sessions where secret_hash = ?";
        conn.execute(CLOSE, &[Value::Bytes(&self.0)])
            .await
            .step(Self::STEP)
            .map(drop)
    }
}

fn after(now_ms: i64, span: Duration) -> i64 {
    now_ms.saturating_add(i64::try_from(span.as_millis()).unwrap_or(i64::MAX))
}

/// What somebody does.
#[derive(Clone, Debug)]
pub struct AuditEntry {
    /// Who.
    pub person: Person,
    /// What, as a stable word.
    pub action: &'static str,
    /// To what.
    pub subject: String,
    /// Why, as he said.
    pub why: Option<String>,
}

const RECORD: &str =
    "insert into webhook_audit (at_ms, who, role, action, subject, why) values (?, ?, ?, ?, ?, ?)";

impl Transaction for AuditEntry {
    type Output = ();
    const STEP: &'static str = "record what somebody does";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now = conn.now_ms().await.step(Self::STEP)?;
        let (subject, why) = (storable(&self.subject), self.why.as_deref().map(storable));
        let values = [
            now.into(),
            Value::Text(&self.person.name),
            Value::Text(self.person.role.code()),
            Value::Text(self.action),
            Value::Text(&subject),
            why.as_deref().into(),
        ];
        conn.execute(RECORD, &values)
            .await
            .step(Self::STEP)
            .map(drop)
    }
}

/// A change together with the line that tells of it.
#[derive(Clone, Debug)]
pub struct Recorded<T> {
    /// What somebody does.
    pub act: AuditEntry,
    /// The change itself.
    pub change: T,
}

impl<T: Transaction> Transaction for Recorded<T> {
    type Output = T::Output;
    const STEP: &'static str = T::STEP;

    fn within(&self) -> Duration {
        self.change.within()
    }

    async fn run(&self, conn: &mut Conn<'_>) -> Result<T::Output> {
        let done = self.change.run(conn).await?;
        self.act.run(conn).await?;
        Ok(done)
    }
}

/// What somebody did.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ActRow {
    /// Its number.
    pub id: i64,
    /// When, in milliseconds UTC.
    pub at: i64,
    /// Who.
    pub who: String,
    /// What he might do then.
    pub role: String,
    /// What he did.
    pub action: String,
    /// To what.
    pub subject: String,
    /// Why.
    pub why: Option<String>,
}

/// Lists what people did, newest first.
#[derive(Clone, Copy, Debug)]
pub struct ListActs {
    /// Only what is older than this one.
    pub before: Option<i64>,
    /// How many at most.
    pub limit: i64,
}

const ACTS: &str = "select id, at_ms, who, role, action, subject, why from webhook_audit where id < ? order by id desc limit ?";

impl Transaction for ListActs {
    type Output = Vec<ActRow>;
    const STEP: &'static str = "list what people did";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<ActRow>> {
        let values = [self.before.unwrap_or(i64::MAX).into(), self.limit.into()];
        let acts = conn.fetch(ACTS, &values, |row| {
            Ok(ActRow {
                id: row.int(0)?,
                at: row.int(1)?,
                who: row.text(2)?,
                role: row.text(3)?,
                action: row.text(4)?,
                subject: row.text(5)?,
                why: row.opt_text(6)?,
            })
        });
        acts.await.step(Self::STEP)
    }
}
