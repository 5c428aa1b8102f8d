//! The result of a source's `secrets_query`: the secrets of each tenant, and the tenants that have
//! none that can be used.
//!
//! A row that cannot be used affects only its own tenant. This module runs the query once.
//! `sekali_http` decides when to run it again, and commands read a result of their own.

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::sync::OnceLock;

use sekali_db::error::Error;
use sekali_db::{BytesRow, QueryFailure, Store};
use sekali_model::limits::MAX_KEY_BYTES;
use sekali_sources::{MAX_SECRET_ROWS, SecretsQuery, Source};
use sekali_verify::{Scheme, Secret, Verifier, WeakSecret};

/// How many bytes of a secret's end are indexed. No valid secret is shorter.
const ENDING_LEN: usize = 8;

/// The most secrets of one tenant.
/// A wrong signature is compared with each, and a rotation needs two.
const MAX_SECRETS_PER_TENANT: usize = 20;

/// The secrets of all tenants of a source.
#[derive(Debug)]
pub struct TenantSecrets {
    /// The source's verifier, which has no secret.
    verifier: Verifier,
    query: SecretsQuery,
    /// Every tenant that the query returns, with its usable secrets. There may be none.
    by_tenant: HashMap<Box<str>, Vec<Secret>>,
    unusable: BTreeMap<Box<str>, SecretFault>,
    /// The values of the rows that verify nothing.
    /// They may still be real secrets, so [`Self::occurs_in`] finds them too.
    unused: Vec<Secret>,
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
    /// The tenant has too many other secrets.
    #[error("only {MAX_SECRETS_PER_TENANT} secrets of a tenant are used")]
    TooMany,
}

/// Why the query gave no result. It is displayed as a phrase that follows the query's name, and
/// never has a secret.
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
    /// Like [`Self::read`], for any source.
    /// Returns `None` if it has no query, and an error that names the setting.
    pub async fn read_if_configured(store: &Store, source: &Source) -> Result<Option<Self>, Error> {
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
        let rows = store.query_read_only(&query.query).await;
        let rows = rows.map_err(SecretsError::Query)?;

        // A key is derived from every secret.
        // With many rows, that takes too long for a thread that serves requests.
        let verifier = source.answerer().clone();
        let query = query.clone();
        tokio::task::spawn_blocking(move || Self::from_rows(verifier, query, rows))
            .await
            .unwrap_or(Err(SecretsError::Query(QueryFailure::Unreadable)))
    }

    fn from_rows(
        verifier: Verifier,
        query: SecretsQuery,
        rows: Vec<BytesRow>,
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
            unused: Vec::new(),
            rows_without_tenant: 0,
            by_ending: OnceLock::new(),
        };
        for row in rows {
            let [tenant, secret] =
                <[_; 2]>::try_from(row).map_err(|row| SecretsError::Columns(row.len()))?;
            let value = secret.unwrap_or_default();
            if !all.add(tenant, &value, &schemes) {
                all.unused.extend(Secret::new(value.trim_ascii()).ok());
            }
        }

        // A query for rotations has a second row for each tenant, whose secret is usually null.
        // That is no mistake.
        all.unusable.retain(|tenant, fault| {
            *fault != SecretFault::Missing || all.by_tenant[tenant].is_empty()
        });
        Ok(all)
    }

    /// Adds one row. Returns whether its value has become a secret of its tenant.
    fn add(&mut self, tenant: Option<Vec<u8>>, value: &[u8], schemes: &[Scheme]) -> bool {
        let Some(tenant) = tenant.and_then(usable_tenant) else {
            self.rows_without_tenant += 1;
            return false;
        };

        let secrets = self.by_tenant.entry(tenant.clone()).or_default();
        let fault = match usable_secret(value, schemes) {
            Ok(secret) if secrets.contains(&secret) => return true,
            Ok(secret) if secrets.len() < MAX_SECRETS_PER_TENANT => {
                secrets.reserve_exact(1);
                secrets.push(secret);
                return true;
            }
            Ok(_) => SecretFault::TooMany,
            Err(fault) => fault,
        };

        // Any other fault of the tenant says more than a missing secret.
        let known = self.unusable.entry(tenant).or_insert(fault);
        if *known == SecretFault::Missing {
            *known = fault;
        }
        false
    }

    /// Returns a tenant's usable secrets, or `None` if the query does not return that tenant.
    pub fn get(&self, tenant: &str) -> Option<&[Secret]> {
        self.by_tenant.get(tenant).map(Vec::as_slice)
    }

    /// Creates a verifier with a tenant's secrets.
    /// The error says why that is not possible, and is only for operators.
    ///
    /// Verifiers are not kept. Each has a copy of the schemes, and most tenants send nothing before
    /// the next run of the query.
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

    /// Returns whether the name of a tenant with an unusable secret could itself be a secret.
    /// It must then not be shown.
    ///
    /// Example: the query is `select webhook_secret, id` by mistake. Then `whsec_…` counts as a
    /// tenant, whose secret `7` is too short. A name such as `7` is too short for a secret. And ids
    /// are not null or padded, so those faults show real names too.
    pub fn name_may_be_secret(tenant: &str, fault: SecretFault) -> bool {
        let value_may_be_id = matches!(
            fault,
            SecretFault::Weak(WeakSecret::TooShort) | SecretFault::WrongFormat
        );
        value_may_be_id && tenant.len() >= ENDING_LEN
    }

    /// Returns the number of rows whose first column is null, or cannot be a tenant.
    pub fn rows_without_tenant(&self) -> usize {
        self.rows_without_tenant
    }

    /// Returns whether a text contains the secret of any tenant.
    /// That takes one look-up for each byte, however many tenants there are.
    pub fn occurs_in(&self, text: &[u8]) -> bool {
        let by_ending = self.by_ending.get_or_init(|| {
            let mut index = HashMap::<_, Vec<Secret>>::new();
            for secret in self.by_tenant.values().flatten().chain(&self.unused) {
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
            Source::new(serde_json::from_value(definition).unwrap(), &no_variables).unwrap();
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
    fn a_tenant_has_a_limited_number_of_secrets() {
        let values = Vec::from_iter((1000..1030).map(|number| format!("whsec_ZmFrZS1z{number}")));
        let all = secrets(&Vec::from_iter(
            values.iter().map(|value| [Some("a"), Some(&**value)]),
        ));
        assert_eq!(all.get("a").unwrap().len(), MAX_SECRETS_PER_TENANT);
        assert_eq!(all.unusable()["a"], SecretFault::TooMany);
        assert!(all.occurs_in(values[29].as_bytes()));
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
