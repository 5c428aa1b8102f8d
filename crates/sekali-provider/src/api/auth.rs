//! Turns the API key into a header. No other module sees the key, and no error here quotes it.

use base64::Engine as _;
use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD};
use http::header::AUTHORIZATION;
use http::{HeaderName, HeaderValue};
use sekali_db::error::{Error, Result};
use sekali_verify::api::Auth;
use serde_json::json;
use tokio_rustls::rustls::SignatureScheme;
use tokio_rustls::rustls::crypto::ring::sign::any_supported_type;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;

use super::ProviderApi;

/// The header that authenticates a request.
#[derive(Clone, PartialEq)]
pub(super) struct AuthHeader {
    pub(super) name: HeaderName,
    pub(super) value: HeaderValue,
}

impl AuthHeader {
    fn new(name: HeaderName, value: &str) -> Option<Self> {
        let mut value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
        value.set_sensitive(true);
        Some(Self { name, value })
    }

    pub(super) fn bearer(token: &str) -> Option<Self> {
        Self::new(AUTHORIZATION, &format!("Bearer {token}"))
    }
}

/// Reads the key and formats it as a header.
/// With OAuth, that header is only for the token endpoint.
pub(super) fn credential(api: &ProviderApi, now_ms: i64) -> Result<AuthHeader> {
    let error = |problem: &str| Error::config(format!("source.{}.api.key", api.source), problem);
    let key = (api.read_secret)(&api.key_reference).map_err(|problem| error(&problem))?;
    let key = String::from_utf8(key).map_err(|_| error("is not UTF-8"))?;
    let key = key.trim_start_matches('\u{feff}').trim();

    let credential = match &api.access.auth {
        _ if key.is_empty() => return Err(error("is empty")),
        Auth::Oauth(_) if !key.contains(':') => {
            return Err(error("must have the form CLIENT_ID:SECRET"));
        }
        Auth::Basic | Auth::Oauth(_) => {
            let colon = if key.contains(':') { "" } else { ":" };
            let login = BASE64_STANDARD.encode(format!("{key}{colon}"));
            AuthHeader::new(AUTHORIZATION, &format!("Basic {login}"))
        }
        Auth::Header(name) => name
            .parse()
            .ok()
            .and_then(|name| AuthHeader::new(name, key)),
        Auth::JwtIssuer(setting) => match api.values.get(setting) {
            Some(issuer) => AuthHeader::bearer(&jwt(key, issuer, now_ms).ok_or_else(|| {
                error(&format!(
                    "must be an RSA private key in PEM, since api.settings.{setting} is set"
                ))
            })?),
            None => AuthHeader::bearer(key),
        },
        _ => AuthHeader::bearer(key),
    };
    credential.ok_or_else(|| error("cannot be sent in a header; it must be one line of text"))
}

/// Signs a token that is valid for ten minutes, starting a minute ago in case the provider's clock
/// is behind.
fn jwt(pem: &str, issuer: &str, now_ms: i64) -> Option<String> {
    let issued_secs = now_ms / 1000 - 60;
    let signed = [
        json!({ "alg": "RS256", "typ": "JWT" }),
        json!({ "iss": issuer, "iat": issued_secs, "exp": issued_secs + 600 }),
    ]
    .map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string()))
    .join(".");
    let signature = any_supported_type(&PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok()?)
        .ok()?
        .choose_scheme(&[SignatureScheme::RSA_PKCS1_SHA256])?
        .sign(signed.as_bytes())
        .ok()?;
    Some(format!(
        "{signed}.{}",
        BASE64_URL_SAFE_NO_PAD.encode(signature)
    ))
}
