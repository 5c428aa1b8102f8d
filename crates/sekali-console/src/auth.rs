//! Authentication: tokens for scripts, and sessions for console users who logged in with a token.

use std::time::Duration;

use http::{HeaderMap, header};
use sekali_access::actor::Actor;
use sekali_access::tokens::{new_secret, secret_hash};
use sekali_access::{CloseSession, Credential, FindPerson, OpenSession, Person};
use sekali_model::reason::Role;
use sekali_status::display::redact::Audience;
use sekali_status::health::Health;
use sha2::{Digest as _, Sha256};

use super::problem::Problem;
use super::state::ConsoleState;

const SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// Slows down token guessing.
const FAILED_LOGIN_DELAY: Duration = Duration::from_secs(1);

/// Holds the secrets of sessions, newest first and separated by dots. A browser has one cookie for
/// all ports of a host, so the consoles on that host share it.
const COOKIE: &str = "sekali_session";
const MAX_SESSIONS: usize = 8;
/// Holds the key of the login form, which is shown before there is a session.
const LOGIN_COOKIE: &str = "sekali_login";

fn read_cookie<'h>(headers: &'h HeaderMap, name: &str) -> Option<&'h str> {
    headers
        .get_all(header::COOKIE)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split("; "))
        .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

fn session_secrets(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let secrets = read_cookie(headers, COOKIE).unwrap_or_default().split('.');
    let is_secret = |secret: &&str| {
        !secret.is_empty()
            && secret
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_')
    };
    secrets.filter(is_secret).take(MAX_SESSIONS)
}

/// Returns the key of this browser's login form, if it has loaded one.
pub(super) fn login_key(headers: &HeaderMap) -> Option<&str> {
    read_cookie(headers, LOGIN_COOKIE)
}

/// A console user with a valid session.
pub(super) struct Visitor {
    pub(super) person: Person,
    secret: String,
}

impl Visitor {
    /// Returns the key that this session's forms carry. Other sites cannot compute it.
    pub(super) fn form_key(&self) -> String {
        hex::encode(Sha256::digest(format!("form {}", self.secret)))
    }

    /// Returns the user as an actor for the audit log.
    pub(super) fn actor(&self) -> Actor {
        Actor::new(self.person.clone())
    }

    /// Returns whether the user may make changes.
    pub(super) fn is_operator(&self) -> bool {
        self.person.role == Role::Operator
    }
}

/// Fails unless a user may see bodies, and what is read from them.
pub(super) fn expect_content(person: &Person) -> Result<(), Problem> {
    if person.reads_bodies {
        Ok(())
    } else {
        Err(Problem::content_not_allowed())
    }
}

impl ConsoleState {
    /// Returns what a user may see.
    pub(super) fn audience(&self, person: &Person) -> Audience {
        Audience {
            private: self.settings.private.clone(),
            sees_content: person.reads_bodies,
        }
    }

    /// Reads the problems, as far as a user may see them.
    pub(super) async fn health(&self, person: &Person) -> Result<Health, Problem> {
        let mut health = Health::read_all(&self.store, &self.settings.health).await?;
        if !person.reads_bodies {
            health.remove_errors();
        }
        Ok(health)
    }

    /// Authenticates a request by its bearer token.
    pub(super) async fn caller(&self, headers: &HeaderMap) -> Result<Person, Problem> {
        let token = headers
            .get(header::AUTHORIZATION)
            .and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "))
            .ok_or_else(Problem::unauthenticated)?;
        let credential = Credential::Token(secret_hash(token.trim()));
        self.store
            .read(FindPerson(credential))
            .await?
            .ok_or_else(Problem::unauthenticated)
    }

    /// Authenticates a request by its cookie.
    /// Returns `None` if the session is missing or has expired.
    pub(super) async fn visitor(&self, headers: &HeaderMap) -> Result<Option<Visitor>, Problem> {
        for secret in Vec::from_iter(session_secrets(headers).map(str::to_owned)) {
            let credential = Credential::Session(secret_hash(&secret));
            if let Some(person) = self.store.read(FindPerson(credential)).await? {
                return Ok(Some(Visitor { person, secret }));
            }
        }
        Ok(None)
    }

    /// Opens a session and returns its cookie, or `None` if the token is wrong.
    ///
    /// Failed logins share one rate limit across all clients.
    /// The limit never applies to a valid token.
    pub(super) async fn log_in(
        &self,
        headers: &HeaderMap,
        token: &str,
    ) -> Result<Option<String>, Problem> {
        let credential = Credential::Token(secret_hash(token.trim()));
        let Some(person) = self.store.read(FindPerson(credential)).await? else {
            let _guess = self
                .failed_logins
                .try_acquire()
                .map_err(|_| Problem::too_many_guesses())?;
            tokio::time::sleep(FAILED_LOGIN_DELAY).await;
            return Ok(None);
        };

        let secret = new_secret().map_err(|error| Problem::failed(&error.to_string()))?;
        let open = OpenSession {
            token_id: person.token_id,
            secret_hash: secret_hash(&secret),
            good_for: SESSION_LIFETIME,
        };
        self.store.write(open).await?;

        // Otherwise a logout would fall back to the former session of this console.
        let former = self.visitor(headers).await?.map(|visitor| visitor.secret);
        let others = session_secrets(headers).filter(|other| Some(*other) != former.as_deref());
        let secrets = Vec::from_iter([&*secret].into_iter().chain(others)).join(".");
        Ok(Some(self.cookie(COOKIE, &secrets, SESSION_LIFETIME)))
    }

    /// Ends a session, and returns the cookie that clears it in the browser.
    pub(super) async fn log_out(
        &self,
        headers: &HeaderMap,
        visitor: &Visitor,
    ) -> Result<String, Problem> {
        let hash = secret_hash(&visitor.secret);
        self.store.write(CloseSession(hash)).await?;
        let others = session_secrets(headers).filter(|other| *other != visitor.secret);
        Ok(match Vec::from_iter(others).join(".").as_str() {
            "" => self.cookie(COOKIE, "", Duration::ZERO),
            others => self.cookie(COOKIE, others, SESSION_LIFETIME),
        })
    }

    /// Returns a key for the login form, and its cookie.
    /// A browser keeps its key, so that forms in other tabs stay valid.
    pub(super) fn issue_login_key(&self, headers: &HeaderMap) -> Result<(String, String), Problem> {
        let key = match login_key(headers) {
            Some(key) => key.to_owned(),
            None => new_secret()
                .map(|secret| hex::encode(secret_hash(&secret)))
                .map_err(|error| Problem::failed(&error.to_string()))?,
        };
        let cookie = self.cookie(LOGIN_COOKIE, &key, SESSION_LIFETIME);
        Ok((key, cookie))
    }

    fn cookie(&self, name: &str, secret: &str, good_for: Duration) -> String {
        let secure = if self.settings.is_https {
            "; Secure"
        } else {
            ""
        };
        let seconds = good_for.as_secs();
        format!("{name}={secret}; Path=/; HttpOnly; SameSite=Strict; Max-Age={seconds}{secure}")
    }
}
