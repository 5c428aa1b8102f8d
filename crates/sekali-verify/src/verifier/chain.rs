//! Verifies a token whose header brings the certificates of its key, as the App Store sends them.
//!
//! The chain is the signing certificate, its issuer and the root, in that order. The root is trusted for its fingerprint alone.
//! Revocation is not checked, because that would need the network.

use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use rustls_pki_types::{CertificateDer, UnixTime};
use sha2::{Digest as _, Sha256};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath, anchor_from_trusted_cert};
use x509_cert::Certificate;
use x509_cert::der::Decode as _;
use x509_cert::der::oid::ObjectIdentifier;

use super::attempt::SchemeAttempt;
use crate::context::VerificationContext;
use crate::json::{Json, Pointer};
use crate::jwt::Jwt;
use crate::problem::SignatureProblem::{self, Malformed, Missing, UntrustedKey, WrongSignature};
use crate::rejection::Rejection;
use crate::scheme::{ChainRules, ClaimRule};
use crate::settings::Settings;
use crate::verify::Proof;

/// A retry keeps its signature, so a certificate counts if it was valid when the token was signed. But a token cannot be dated
/// back further than retries last, or an expired key could sign for ever.
const MAX_AGE_MS: i64 = 7 * 24 * 3_600_000;

/// The DER of id-kp-codeSigning. A certificate that limits its usage at all must allow that, so one for TLS is refused.
const CODE_SIGNING: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 3];

impl SchemeAttempt<'_> {
    pub(super) fn chain(
        &self,
        context: &VerificationContext<'_, '_>,
        rules: &ChainRules,
    ) -> Result<Proof, Rejection> {
        let scheme = &self.keyed.scheme;
        let payload = scheme.signed_payload().ok_or(Malformed)?;
        context.value(scheme.signature_field())?.ok_or(Missing)?;
        let mut signed = Vec::new();
        let document = payload.decode(
            context.lazy.request.body,
            || Malformed,
            |token| {
                signed.push(Bytes::copy_from_slice(token.signed()));
                check_token(token, rules, context.settings, self.now_ms)
            },
        )?;
        let claims = Json::parse(document.as_bytes()).map_err(|_| Malformed)?;
        rules
            .claims
            .iter()
            .try_for_each(|rule| check_claim(&claims, rule, context.settings))?;
        Ok(Proof::new(signed, scheme.coverage()))
    }
}

fn check_token(
    token: &Jwt,
    rules: &ChainRules,
    settings: &Settings,
    now_ms: i64,
) -> Result<(), SignatureProblem> {
    if token.header().ok_or(Malformed)?.algorithm != "ES256" {
        return Err(WrongSignature);
    }
    let texts: [String; 3] = token
        .certificates()
        .ok_or(Malformed)?
        .try_into()
        .map_err(|_| UntrustedKey)?;
    let [Ok(leaf), Ok(issuer), Ok(root)] =
        texts.map(|text| BASE64_STANDARD.decode(text).map(CertificateDer::from))
    else {
        return Err(Malformed);
    };
    let (fingerprint, roots) = (
        hex::encode(Sha256::digest(&root)),
        settings.expand(&rules.roots).unwrap_or_default(),
    );
    if !roots
        .split(' ')
        .any(|trusted| trusted.replace(':', "").eq_ignore_ascii_case(&fingerprint))
    {
        return Err(UntrustedKey);
    }
    let signed_at = value(&token.claims().ok_or(Malformed)?, &rules.signed_at)?
        .and_then(|text| text.split('.').next()?.parse().ok());
    let at_ms = signed_at
        .unwrap_or(now_ms)
        .clamp(now_ms.saturating_sub(MAX_AGE_MS), now_ms);
    let key = certified_key(&leaf, &issuer, &root, at_ms).ok_or(UntrustedKey)?;
    if !has_extension(&leaf, rules.leaf_purpose) || !has_extension(&issuer, rules.issuer_purpose) {
        return Err(UntrustedKey);
    }
    token
        .verify_with_point(&key)
        .then_some(())
        .ok_or(WrongSignature)
}

/// Returns the leaf's public key, if the root has certified the issuer, the issuer the leaf, and both are valid at a time.
fn certified_key(
    leaf: &CertificateDer<'_>,
    issuer: &CertificateDer<'_>,
    root: &CertificateDer<'_>,
    at_ms: i64,
) -> Option<Vec<u8>> {
    let (certificate, anchors) = (
        EndEntityCert::try_from(leaf).ok()?,
        [anchor_from_trusted_cert(root).ok()?],
    );
    // Otherwise the root could have signed the leaf itself, and the issuer's purpose would mean nothing.
    let has_issuer = |path: &VerifiedPath<'_>| {
        path.intermediate_certificates()
            .next()
            .map(drop)
            .ok_or(webpki::Error::UnknownIssuer)
    };
    let time = UnixTime::since_unix_epoch(Duration::from_millis(at_ms.try_into().ok()?));
    let (algorithms, usage) = (
        webpki::ALL_VERIFICATION_ALGS,
        KeyUsage::required_if_present(CODE_SIGNING),
    );
    certificate
        .verify_for_usage(
            algorithms,
            &anchors,
            std::slice::from_ref(issuer),
            time,
            usage,
            None,
            Some(&has_issuer),
        )
        .ok()?;
    crate::key::public_key_bits(&certificate.subject_public_key_info()).map(<[u8]>::to_vec)
}

fn has_extension(certificate: &[u8], id: ObjectIdentifier) -> bool {
    Certificate::from_der(certificate).is_ok_and(|certificate| {
        certificate
            .tbs_certificate()
            .extensions()
            .into_iter()
            .flatten()
            .any(|extension| extension.extn_id == id)
    })
}

fn check_claim(
    claims: &Json<'_>,
    rule: &ClaimRule,
    settings: &Settings,
) -> Result<(), SignatureProblem> {
    let found: Vec<String> = rule
        .at
        .iter()
        .filter_map(|pointer| value(claims, pointer).transpose())
        .collect::<Result<_, _>>()?;
    let configured = rule.setting.as_ref().and_then(|name| settings.get(name));
    let is_lacking = found.is_empty() || (rule.setting.is_some() && configured.is_none());
    let wanted = configured.or(found.first().map(String::as_str));
    let agree = found.iter().all(|own| Some(&**own) == wanted);
    (agree && !(rule.needed && is_lacking))
        .then_some(())
        .ok_or(WrongSignature)
}

/// Returns a claim as text, unless it is missing or null.
fn value(claims: &Json<'_>, pointer: &Pointer) -> Result<Option<String>, SignatureProblem> {
    let json = claims
        .get(pointer)
        .map_err(|_| Malformed)?
        .filter(|json| **json != Json::Null);
    Ok(json.map(|json| {
        json.as_str()
            .map_or_else(|| json.to_string(), str::to_owned)
    }))
}
