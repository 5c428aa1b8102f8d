//! Creates a JSON Web Token with the required claims, signed with the shared secret.

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use bytes::Bytes;
use sha2::{Digest, Sha256};

use super::Outgoing;
use crate::json::{Json, Text};
use crate::key::VerifyingKey;
use crate::scheme::{Algorithm, TokenRules};
use crate::settings::Settings;

const LIFETIME_SECS: i64 = 300;

const HEADER: &[u8] = br#"{"alg":"HS256","typ":"JWT"}"#;

pub(super) fn sign(
    rules: &TokenRules,
    secret: &Bytes,
    settings: &Settings,
    request: &Outgoing,
    at_ms: i64,
) -> Option<String> {
    let mut settings = settings.clone();
    settings.insert("url", &request.url);

    let mut texts: Vec<(&str, String)> = Vec::new();
    texts.extend(
        rules
            .jwt
            .issuers
            .first()
            .map(|issuer| ("iss", issuer.clone())),
    );
    if let Some(audience) = &rules.jwt.audience {
        texts.push(("aud", settings.expand(audience)?));
    }
    for (name, text) in &rules.jwt.claims {
        texts.push((name, settings.expand(text)?));
    }
    for name in rules.hash_claims() {
        texts.push((name, hex::encode(Sha256::digest(&request.body))));
    }
    let at_secs = at_ms / 1000;
    let times = [("iat", at_secs), ("exp", at_secs + LIFETIME_SECS)]
        .map(|(name, secs)| (name, secs.to_string()));

    let texts = texts
        .iter()
        .map(|(name, text)| (*name, Json::String(Text::Borrowed(text))));
    let times = times.iter().map(|(name, at)| (*name, Json::Number(at)));
    let claims = Json::Object(
        texts
            .chain(times)
            .map(|(name, json)| (Text::Borrowed(name), json))
            .collect(),
    );

    let encode = |part: &[u8]| BASE64_URL_SAFE_NO_PAD.encode(part);
    let signed = format!(
        "{}.{}",
        encode(HEADER),
        encode(claims.to_string().as_bytes())
    );
    let signature =
        VerifyingKey::hmac_sha256(secret)?.sign(Algorithm::HmacSha256, &[signed.clone().into()])?;
    Some(format!("{signed}.{}", encode(&signature)))
}
