//! The result of a source's `secrets_query`: the secrets of each tenant, and the tenants that have none that can be used.
//!
//! A row that cannot be used affects only its own tenant. This module runs the query once. `sekali_http` decides when to run it
//! again, and commands read a result of their own.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::OnceLock;

use sekali_db::error::Error;
use sekali_db::{QueryFailure, SecretRow, Store};
use sekali_model::limits::MAX_KEY_BYTES;
use sekali_verify::{Scheme, Secret, Verifier, WeakSecret};

use crate::sources::source::{MAX_SECRET_ROWS, SecretsQuery, Source};

/// How many bytes of a secret's end are indexed. No valid secret is shorter.
const ENDING_LEN: usize = 8;

/// The secrets of all tenants of a source.
#[derive(Debug)]
pub struct TenantSecrets {
    /// The source's verifier, which has no secret.
    verifier: Verifier,
    query: SecretsQuery,
    /// Every tenant that the query returns, with its usable secrets. There may be none.
    by_tenant: HashMap<Box<str>, Vec<Secret>>,
    unusable: BTreeMap<Box<str>, SecretFault>,
    /// The values that could not be used. They are nearly secrets, so they are hidden like them.
    mistyped: Vec<Secret>,
    rows_without_tenant: usize,
    /// All secrets by their last bytes. Many have the same first bytes, such as `whsec_`.
    by_ending: OnceLock<HashMap<[u8; ENDING_LEN], Vec<Secret>>>,
}

/// Why a tenant's secret cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SecretFault {
    /// The value is null or empty.
    #[error("the secret is null or empty")]
    Missing,
    /// The value would be refused in `secrets` too.
    #[error(transparent)]
    Weak(WeakSecret),
    /// No scheme can derive a key from the value.
    #[error("the secret is not in the provider's format")]
    WrongFormat,
}

/// Why the query gave no result. It is displayed as a phrase that follows the query's name, and never has a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretsError {
    /// The database has failed, or has refused the query.
    Query(QueryFailure),
    /// The rows have this many columns, and not two.
    Columns(usize),
    /// There are more than [`MAX_SECRET_ROWS`] rows.
    TooManyRows,
}

impl fmt::Display for SecretsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Query(failure) => failure.fmt(f),
            Self::Columns(count) => write!(
                f,
                "has to select two columns, the tenant and its secret, but selects {count}"
            ),
            Self::TooManyRows => write!(
                f,
                "returns more than {MAX_SECRET_ROWS} rows; leave out inactive tenants, or divide them between sources"
            ),
        }
    }
}

impl TenantSecrets {
    /// Runs a source's query, if it has one. The error names the setting.
    pub async fn of(store: &Store, source: &Source) -> Result<Option<Self>, Error> {
        let Some(query) = source.secrets_query() else {
            return Ok(None);
        };
        let field = format!("source.{}.secrets_query", source.id);
        let secrets = Self::read(store, source, query).await;
        secrets
            .map(Some)
            .map_err(|error| Error::config(field, error.to_string()))
    }

    /// Runs a source's query.
    pub async fn read(
        store: &Store,
        source: &Source,
        query: &SecretsQuery,
    ) -> Result<Self, SecretsError> {
        let rows = store.read_secrets(&query.query).await;
        let rows = rows.map_err(SecretsError::Query)?;

        // A key is derived from every secret. With many rows, that takes too long for a thread that serves requests.
        let verifier = source.answerer().clone();
        let query = query.clone();
        tokio::task::spawn_blocking(move || Self::from_rows(verifier, query, rows))
            .await
            .unwrap_or(Err(SecretsError::Query(QueryFailure::Unreadable)))
    }

    fn from_rows(
        verifier: Verifier,
        query: SecretsQuery,
        rows: Vec<SecretRow>,
    ) -> Result<Self, SecretsError> {
        if rows.len() > MAX_SECRET_ROWS {
            return Err(SecretsError::TooManyRows);
        }

        let schemes = verifier.schemes();
        let mut all = Self {
            verifier,
            query,
            by_tenant: HashMap::with_capacity(rows.len()),
            unusable: BTreeMap::new(),
            mistyped: Vec::new(),
            rows_without_tenant: 0,
            by_ending: OnceLock::new(),
        };
        for row in rows {
            let [tenant, secret] =
                <[_; 2]>::try_from(row).map_err(|row| SecretsError::Columns(row.len()))?;
            all.add(tenant, &secret.unwrap_or_default(), &schemes);
        }

        // A query for rotations has a second row for each tenant, whose secret is usually null. That is no mistake.
        all.unusable.retain(|tenant, fault| {
            *fault != SecretFault::Missing || all.by_tenant[tenant].is_empty()
        });
        Ok(all)
    }

    fn add(&mut self, tenant: Option<Vec<u8>>, value: &[u8], schemes: &[Scheme]) {
        let secret = usable_secret(value, schemes);
        let tenant = tenant.and_then(usable_tenant);
        if secret.is_err() || tenant.is_none() {
            self.mistyped.extend(Secret::new(value.trim_ascii()).ok());
        }
        let Some(tenant) = tenant else {
            self.rows_without_tenant += 1;
            return;
        };

        match secret {
            Ok(secret) => {
                let secrets = self.by_tenant.entry(tenant).or_default();
                if !secrets.contains(&secret) {
                    secrets.reserve_exact(1);
                    secrets.push(secret);
                }
            }
            Err(fault) => {
                // A mistyped secret says more than a missing one.
                let known = self.unusable.entry(tenant.clone()).or_insert(fault);
                if *known == SecretFault::Missing {
                    *known = fault;
                }
                self.by_tenant.entry(tenant).or_default();
            }
        }
    }

    /// Returns a tenant's usable secrets, or `None` if the query does not return that tenant.
    pub fn get(&self, tenant: &str) -> Option<&[Secret]> {
        self.by_tenant.get(tenant).map(Vec::as_slice)
    }

    /// Creates a verifier with a tenant's secrets. The error says why that is not possible, and is only for operators.
    ///
    /// Verifiers are not kept. Each has a copy of the schemes, and most tenants send nothing before the next run of the query.
    pub fn verifier(&self, tenant: &str) -> Result<Verifier, &'static str> {
        const UNUSABLE: &str =
            "secrets_query returns no usable secret for this tenant; `sekali status` says why";
        match self.get(tenant) {
            None => Err("secrets_query returns no row for this tenant"),
            Some([]) => Err(UNUSABLE),
            Some(secrets) => self.verifier.with_secrets(secrets).map_err(|_| UNUSABLE),
        }
    }

    /// Like [`Self::verifier`], for the tenant that the path after `/hooks/{source}/` names.
    pub fn verifier_for_tail(&self, tail: &str) -> Result<Verifier, &'static str> {
        let tenant = self.query.tenant_in(tail);
        self.verifier(&tenant.ok_or("the URL names no tenant")?)
    }

    /// Returns the number of tenants, including those without a usable secret.
    pub fn tenant_count(&self) -> usize {
        self.by_tenant.len()
    }

    /// Returns the tenants that have an unusable secret, or none at all.
    pub fn unusable(&self) -> &BTreeMap<Box<str>, SecretFault> {
        &self.unusable
    }

    /// Returns the number of rows whose first column is null, or cannot be a tenant.
    pub fn rows_without_tenant(&self) -> usize {
        self.rows_without_tenant
    }

    /// Returns whether a text contains the secret of any tenant. That takes one look-up for each byte, however many tenants there are.
    pub fn occurs_in(&self, text: &[u8]) -> bool {
        let by_ending = self.by_ending.get_or_init(|| {
            let mut index = HashMap::<_, Vec<Secret>>::new();
            for secret in self.by_tenant.values().flatten().chain(&self.mistyped) {
                if let Some(ending) = secret.reveal().last_chunk() {
                    index.entry(*ending).or_default().push(secret.clone());
                }
            }
            index
        });

        (ENDING_LEN..=text.len()).any(|end| {
            let start = &text[..end];
            let candidates = start.last_chunk().and_then(|ending| by_ending.get(ending));
            candidates
                .into_iter()
                .flatten()
                .any(|secret| start.ends_with(secret.reveal()))
        })
    }
}

/// Returns a value as a tenant, unless the mapping would refuse it or read it as no tenant.
fn usable_tenant(value: Vec<u8>) -> Option<Box<str>> {
    let text = String::from_utf8(value).ok()?;
    let is_usable =
        !text.trim().is_empty() && text.len() <= MAX_KEY_BYTES && !text.contains(char::is_control);
    if is_usable { Some(text.into()) } else { None }
}

fn usable_secret(value: &[u8], schemes: &[Scheme]) -> Result<Secret, SecretFault> {
    match Secret::new(value) {
        Ok(secret) if Verifier::can_use(schemes, &secret) => Ok(secret),
        Ok(_) => Err(SecretFault::WrongFormat),
        Err(WeakSecret::Empty | WeakSecret::Blank) => Err(SecretFault::Missing),
        Err(weakness) => Err(SecretFault::Weak(weakness)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: &str = "whsec_ZmFrZS1zZWNyZXQtb25l";
    const SECOND: &str = "whsec_ZmFrZS1zZWNyZXQtdHdv";

    fn secrets(rows: &[[Option<&str>; 2]]) -> TenantSecrets {
        let definition = serde_json::json!({
            "id": "shops", "preset": "svix", "secrets_query": "select 1, 2", "map": { "scope": "tail:0" },
        });
        let no_variables = |name: &str| Err(format!("{name} is not needed"));
        let source =
            Source::from_definition(serde_json::from_value(definition).unwrap(), &no_variables)
                .unwrap();
        let query = source.secrets_query().unwrap().clone();
        let rows = rows
            .iter()
            .map(|row| row.map(|value| value.map(Vec::from)).to_vec());
        TenantSecrets::from_rows(source.answerer().clone(), query, rows.collect()).unwrap()
    }

    #[test]
    fn an_unusable_row_affects_only_its_tenant() {
        let padded = format!(" {SECOND}");
        let all = secrets(&[
            [Some("rotates"), Some(FIRST)],
            [Some("rotates"), Some(SECOND)],
            [Some("rotates"), Some(SECOND)],
            [Some("plain"), None],
            [Some("plain"), Some(FIRST)],
            [Some("new"), Some("")],
            [Some("padded"), None],
            [Some("padded"), Some(&padded)],
            [Some("garbled"), Some("whsec_not base64!")],
            [Some("garbled"), Some(FIRST)],
            [None, Some(FIRST)],
            [Some(" "), Some(FIRST)],
            [Some("a\nb"), Some(FIRST)],
        ]);

        let counts = ["rotates", "plain", "new", "garbled", "Plain", "plain "]
            .map(|tenant| all.get(tenant).map(<[_]>::len));
        assert_eq!(counts, [Some(2), Some(1), Some(0), Some(1), None, None]);
        assert!(all.verifier("new").is_err() && all.verifier("garbled").is_ok());

        let unusable = Vec::from_iter(all.unusable().iter().map(|(name, fault)| (&**name, *fault)));
        let expected = [
            ("garbled", SecretFault::WrongFormat),
            ("new", SecretFault::Missing),
            ("padded", SecretFault::Weak(WeakSecret::OuterBlanks)),
        ];
        assert_eq!(unusable, expected);
        assert_eq!(all.rows_without_tenant(), 3);
        assert!(!format!("{all:?}").contains("ZmFrZS"));
    }

    #[test]
    fn every_secret_is_found_in_a_text_even_if_it_is_mistyped() {
        let padded = format!("{SECOND} ");
        let all = secrets(&[[Some("a"), Some(FIRST)], [Some("b"), Some(&padded)]]);
        for text in [FIRST.to_owned(), format!("x={SECOND}&y")] {
            assert!(all.occurs_in(text.as_bytes()), "{text}");
        }
        for text in ["", "short", &FIRST[1..], &FIRST[..FIRST.len() - 1]] {
            assert!(!all.occurs_in(text.as_bytes()), "{text}");
        }
    }
}
