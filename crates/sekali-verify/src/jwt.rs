//! JSON Web Tokens (RFC 7519) in compact form, with the checks that a receiver of webhooks needs.
//!
//! The scheme, never the token, decides which algorithms are allowed. A token without an expiry is
//! accepted only if its scheme checks another time claim, or if it contains the hash of the body.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use ring::signature::{self, RsaPublicKeyComponents, UnparsedPublicKey};

use bytes::Bytes;

use crate::json::{Json, Pointer};
use crate::key::VerifyingKey;
use crate::problem::SignatureProblem;
use crate::request::scalar;
use crate::scheme::{Algorithm, JwtRules};
use crate::settings::Settings;

/// A decoded token that has not been verified yet.
pub(crate) struct Jwt {
    header: Vec<u8>,
    claims: Vec<u8>,
    signed: Vec<u8>,
    signature: Vec<u8>,
}

/// The fields of a token's header that verification needs.
pub(crate) struct JwtHeader {
    pub(crate) algorithm: String,
    pub(crate) kid: String,
}

impl Jwt {
    /// Splits a compact token into its three parts and decodes them.
    pub(crate) fn split(text: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(text).ok()?;
        let (signed, signature) = text.rsplit_once('.')?;
        let (header, claims) = signed.split_once('.')?;
        let decode = |part: &str| BASE64_URL_SAFE_NO_PAD.decode(part).ok();
        Some(Self {
            header: decode(header)?,
            claims: decode(claims)?,
            signature: decode(signature)?,
            signed: signed.as_bytes().to_vec(),
        })
    }

    pub(crate) fn header(&self) -> Option<JwtHeader> {
        let json = Json::parse(&self.header).ok()?;
        let text = |name: &str| member(&json, name).map(str::to_owned);
        Some(JwtHeader {
            algorithm: text("alg")?,
            kid: text("kid").unwrap_or_default(),
        })
    }

    /// Returns the certificate chain in the token's header (`x5c`), each certificate in base64.
    pub(crate) fn certificates(&self) -> Option<Vec<String>> {
        let header = Json::parse(&self.header).ok()?;
        let Json::Array(all) = find(&header, "x5c")? else {
            return None;
        };
        all.iter()
            .map(|one| one.as_str().map(str::to_owned))
            .collect()
    }

    pub(crate) fn claims(&self) -> Option<Json<'_>> {
        Json::parse(&self.claims).ok()
    }

    /// Returns the bytes that the token's signature covers.
    pub(crate) fn signed(&self) -> &[u8] {
        &self.signed
    }

    /// Verifies the signature with a key set. Returns `None` if the set lacks the key.
    pub(crate) fn verify_with_key_set(&self, header: &JwtHeader, set: &[u8]) -> Option<bool> {
        let json = Json::parse(set).ok()?;
        let key = find_key(&json, &header.kid)?;
        let part = |name: &str| BASE64_URL_SAFE_NO_PAD.decode(member(key, name)?).ok();
        Some(match (header.algorithm.as_str(), member(key, "kty")?) {
            ("RS256", "RSA") => {
                let components = RsaPublicKeyComponents {
                    n: part("n")?,
                    e: part("e")?,
                };
                let verify = &signature::RSA_PKCS1_2048_8192_SHA256;
                components
                    .verify(verify, &self.signed, &self.signature)
                    .is_ok()
            }
            ("ES256", "EC") if member(key, "crv") == Some("P-256") => {
                // An uncompressed point is the byte 4, followed by both coordinates.
                self.verify_with_point(&[vec![4], part("x")?, part("y")?].concat())
            }
            _ => false,
        })
    }

    /// Verifies an ES256 signature with an uncompressed point on P-256.
    pub(crate) fn verify_with_point(&self, point: &[u8]) -> bool {
        UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point)
            .verify(&self.signed, &self.signature)
            .is_ok()
    }

    /// Verifies the signature with a shared secret.
    pub(crate) fn verify_with_secret(&self, secret: &Bytes) -> bool {
        let Some(key) = VerifyingKey::hmac_sha256(secret) else {
            return false;
        };
        let text = [Bytes::copy_from_slice(&self.signed)];
        key.verifies(
            Algorithm::HmacSha256,
            &text,
            std::slice::from_ref(&self.signature),
        )
    }
}

/// Checks the claims of a verified token, except its times and the hash of the body.
pub(crate) fn check_claims(
    claims: &Json<'_>,
    rules: &JwtRules,
    settings: &Settings,
) -> Result<(), SignatureProblem> {
    let wrong = SignatureProblem::WrongSignature;

    let issuer = member(claims, "iss");
    if !rules.issuers.is_empty() && !rules.issuers.iter().any(|wanted| issuer == Some(wanted)) {
        return Err(wrong);
    }

    if let Some(audience) = &rules.audience {
        let wanted = settings.expand(audience).ok_or(wrong)?;
        if !has_audience(claims, &wanted) {
            return Err(wrong);
        }
    }

    for (name, text) in &rules.claims {
        let wanted = settings.expand(text).ok_or(wrong)?;
        if member(claims, name) != Some(&wanted) {
            return Err(wrong);
        }
    }
    Ok(())
}

/// Reads a numeric date in seconds, dropping any fraction.
pub(crate) fn date(claims: &Json<'_>, name: &str) -> Option<i64> {
    let text = member(claims, name)?;
    text.split('.').next()?.parse().ok()
}

fn has_audience(claims: &Json<'_>, wanted: &str) -> bool {
    match find(claims, "aud") {
        Some(Json::Array(all)) => all.iter().any(|one| one.as_str() == Some(wanted)),
        Some(one) => one.as_str() == Some(wanted),
        None => false,
    }
}

/// Finds the key in `{"keys": […]}`, or in `{"key": {…}}`, by its id.
fn find_key<'j, 'a>(set: &'j Json<'a>, kid: &str) -> Option<&'j Json<'a>> {
    let has_kid = |key: &&Json<'_>| member(key, "kid") == Some(kid);
    match (find(set, "keys"), find(set, "key")) {
        (Some(Json::Array(keys)), _) => keys.iter().find(has_kid),
        (_, Some(key)) => Some(key).filter(has_kid),
        _ => None,
    }
}

fn find<'j, 'a>(json: &'j Json<'a>, name: &str) -> Option<&'j Json<'a>> {
    let pointer = Pointer::try_from(format!("/{name}")).ok()?;
    json.get(&pointer).ok()?
}

/// Reads a string or a number from a token's header or claims, or from a key.
pub(crate) fn member<'j>(json: &'j Json<'_>, name: &str) -> Option<&'j str> {
    let pointer = Pointer::try_from(format!("/{name}")).ok()?;
    scalar(json, &pointer).ok()?
}
