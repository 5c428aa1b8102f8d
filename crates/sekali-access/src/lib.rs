//! Access tokens, console sessions and the audit log.
//!
//! Only hashes of token and session secrets are stored.
//! Audit entries are written through [`crate::actor`].
//!
//! This crate is an implementation detail of `sekali` and **outside of semver**: any release may
//! change any item. Programs depend on `sekali`.

use std::time::Duration;

use sekali_db::error::{DbError, Error, Result, StepContext as _};
use sekali_db::{Conn, NamedRow, Transaction, Value, from_row};
use sekali_model::error::storable;
use sekali_model::reason::Role;
use serde::Serialize;

pub mod actor;
pub mod idempotency;
pub mod tokens;

/// The SHA-256 of a secret.
pub type SecretHash = [u8; 32];

/// An authenticated user.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Person {
    /// The id of the user's token.
    pub token_id: String,
    /// The token's name.
    pub name: String,
    /// The token's role.
    pub role: Role,
    /// Whether the user may see bodies, and what is read from them. An operator always may.
    pub reads_bodies: bool,
}

/// A token, without its secret.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TokenRow {
    /// The token's id.
    pub id: String,
    /// The name of its owner.
    pub name: String,
    /// The role that it grants.
    pub role: String,
    /// Whether it was created with `--bodies`.
    pub reads_bodies: bool,
    /// When it was created, in milliseconds UTC.
    pub created_at: i64,
    /// When it expires, in milliseconds UTC. If not set, it is valid until revoked.
    pub ends_at: Option<i64>,
}

/// Stores a new token. Fails if a valid token has its name, which the audit log could then not tell
/// apart.
#[derive(Clone, Debug)]
pub struct AddToken {
    /// The token's id.
    pub id: String,
    /// The name of its owner.
    pub name: String,
    /// The role that it grants.
    pub role: Role,
    /// Whether it may read bodies although its role may not.
    pub reads_bodies: bool,
    /// The hash of its secret.
    pub secret_hash: SecretHash,
    /// Its lifetime, or `None` if it never expires.
    pub good_for: Option<Duration>,
}

const ADD_TOKEN: &str = "insert into webhook_tokens (id, name, role, reads_bodies, secret_hash, created_at, ends_at) \
    values (?, ?, ?, ?, ?, ?, ?)";

impl Transaction for AddToken {
    type Output = ();
    const STEP: &'static str = "add a token";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let is_namesake = |token: &TokenRow| {
            token.name == self.name && token.ends_at.is_none_or(|at_ms| at_ms > now_ms)
        };
        if let Some(other) = ListTokens.run(conn).await?.into_iter().find(is_namesake) {
            let problem = format!(
                "there is already a token called {}; choose another name, or run `sekali token revoke {}`",
                other.name, other.id
            );
            return Err(Error::Conflict { problem });
        }

        let values = [
            Value::Text(&self.id),
            Value::Text(&self.name),
            Value::Text(self.role.code()),
            i64::from(self.reads_bodies).into(),
            Value::Bytes(&self.secret_hash),
            now_ms.into(),
            self.good_for.map(|span| after(now_ms, span)).into(),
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
        const TOKENS: &str = "select id, name, role, reads_bodies, created_at, ends_at from webhook_tokens order by created_at, id";
        let tokens = conn.query(TOKENS, &[], |row| {
            Ok(from_row!(row => TokenRow { id, name, role, reads_bodies, created_at, ends_at }))
        });
        tokens.await.step(Self::STEP)
    }
}

/// Revokes a token and ends its sessions.
#[derive(Clone, Debug)]
pub struct RevokeToken {
    /// The token's id.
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

/// A hashed credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Credential {
    /// An access token.
    Token(SecretHash),
    /// A session that was opened with a token.
    Session(SecretHash),
}

/// Finds the user that a valid credential belongs to.
#[derive(Clone, Copy, Debug)]
pub struct FindPerson(
    /// The credential.
    pub Credential,
);

const BY_TOKEN: &str = "select id, name, role, reads_bodies from webhook_tokens where secret_hash = ? and (ends_at is null or ends_at > ?)";

const BY_SESSION: &str = "select t.id, t.name, t.role, t.reads_bodies from webhook_sessions s join webhook_tokens t on t.id = s.token_id \
    where s.secret_hash = ? and (t.ends_at is null or t.ends_at > ?) and s.ends_at > ?";

impl Transaction for FindPerson {
    type Output = Option<Person>;
    const STEP: &'static str = "look up a token or session";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<Person>> {
        let now_ms = Value::Int(conn.now_ms().await.step(Self::STEP)?);
        let found = match &self.0 {
            Credential::Token(hash) => {
                let values = [Value::Bytes(hash), now_ms];
                conn.query_one(BY_TOKEN, &values, person).await
            }
            Credential::Session(hash) => {
                let values = [Value::Bytes(hash), now_ms, now_ms];
                conn.query_one(BY_SESSION, &values, person).await
            }
        };
        Ok(found.step(Self::STEP)?.flatten())
    }
}

/// Decodes a user. A role that this version does not know grants no access.
fn person(row: &NamedRow<'_>) -> Result<Option<Person>, DbError> {
    let token_id = row.get("id")?;
    let name = row.get("name")?;
    let role = Role::from_code(&row.get::<String>("role")?);
    let reads_bodies: bool = row.get("reads_bodies")?;
    Ok(role.map(|role| Person {
        token_id,
        name,
        role,
        reads_bodies: reads_bodies || role == Role::Operator,
    }))
}

/// Opens a session for a token and deletes expired sessions.
#[derive(Clone, Debug)]
pub struct OpenSession {
    /// The token's id.
    pub token_id: String,
    /// The hash of the session's secret.
    pub secret_hash: SecretHash,
    /// The session's lifetime.
    pub good_for: Duration,
}

impl Transaction for OpenSession {
    type Output = ();
    const STEP: &'static str = "open a session";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const DELETE_EXPIRED: &str = "delete from webhook_sessions where ends_at <= ?";
        const OPEN: &str =
            "insert into webhook_sessions (secret_hash, token_id, ends_at) values (?, ?, ?)";
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        conn.execute(DELETE_EXPIRED, &[now_ms.into()])
            .await
            .step(Self::STEP)?;
        let values = [
            Value::Bytes(&self.secret_hash),
            Value::Text(&self.token_id),
            after(now_ms, self.good_for).into(),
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

/// Returns the time that is `span` after `now_ms`, in milliseconds UTC.
fn after(now_ms: i64, span: Duration) -> i64 {
    now_ms.saturating_add(i64::try_from(span.as_millis()).unwrap_or(i64::MAX))
}

/// Writes an entry to the audit log.
#[derive(Clone, Debug)]
pub struct AuditEntry {
    /// The user who acts.
    pub person: Person,
    /// The action's stable code.
    pub action: &'static str,
    /// The target of the action.
    pub subject: String,
    /// The reason that the user gave.
    pub why: Option<String>,
}

const RECORD: &str =
    "insert into webhook_audit (at_ms, who, role, action, subject, why) values (?, ?, ?, ?, ?, ?)";

impl Transaction for AuditEntry {
    type Output = ();
    const STEP: &'static str = "write to the audit log";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let subject = storable(&self.subject);
        let why = self.why.as_deref().map(storable);
        let values = [
            now_ms.into(),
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

/// An entry in the audit log.
#[derive(Clone, Debug, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "ActRow"))]
pub struct AuditRow {
    /// The entry's id.
    pub id: i64,
    /// The time of the action, in milliseconds UTC.
    pub at: i64,
    /// The user's name.
    pub who: String,
    /// The user's role at that time.
    pub role: String,
    /// The action's stable code.
    pub action: String,
    /// The target of the action.
    pub subject: String,
    /// The reason that the user gave.
    pub why: Option<String>,
}

/// Lists audit log entries, newest first.
#[derive(Clone, Copy, Debug)]
pub struct ListAudit {
    /// Only entries below this id, for pagination.
    pub before: Option<i64>,
    /// Maximum number of results.
    pub limit: i64,
}

const AUDIT_LOG: &str = "select id, at_ms, who, role, action, subject, why from webhook_audit where id < ? order by id desc limit ?";

impl Transaction for ListAudit {
    type Output = Vec<AuditRow>;
    const STEP: &'static str = "read the audit log";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<AuditRow>> {
        let values = [self.before.unwrap_or(i64::MAX).into(), self.limit.into()];
        let entries = conn.query(AUDIT_LOG, &values, |row| {
            Ok(from_row!(row => AuditRow {
                id,
                at: row.get("at_ms")?,
                who, role, action, subject, why,
            }))
        });
        entries.await.step(Self::STEP)
    }
}
