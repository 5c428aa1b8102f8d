//! Verifies a token whose header carries the certificate chain of its key, as the App Store's
//! notifications do.
//!
//! The chain is the signing certificate, its issuer and the root, in that order. The root is
//! trusted for its fingerprint alone. Revocation is not checked, because that would need the
//! network.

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

/// How far in the past a certificate's validity may be checked.
///
/// A retry keeps its signature, so a certificate counts if it was valid when the token was signed.
/// But the token itself says when that was. Without a limit, an expired key could sign for ever by
/// dating its tokens back. The limit leaves time for all retries.
const MAX_AGE_MS: i64 = 7 * 24 * 3_600_000;

/// The DER of id-kp-codeSigning. A certificate that limits its usage must allow code signing, so a
/// TLS certificate is refused.
const CODE_SIGNING: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 3];

impl SchemeAttempt<'_> {
    /// Verifies the body's token and the tokens nested in it, and then their claims.
    pub(super) fn verify_chain(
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
        for rule in &rules.claims {
            check_claim(&claims, rule, context.settings)?;
        }
        Ok(Proof::new(signed, scheme.coverage()))
    }
}

/// Checks one token's certificate chain and signature.
fn check_token(
    token: &Jwt,
    rules: &ChainRules,
    settings: &Settings,
    now_ms: i64,
) -> Result<(), SignatureProblem> {
    if token.header().ok_or(Malformed)?.algorithm != "ES256" {
        return Err(WrongSignature);
    }

    let encoded_chain: [String; 3] = token
        .certificates()
        .ok_or(Malformed)?
        .try_into()
        .map_err(|_| UntrustedKey)?;
    let [Ok(leaf), Ok(issuer), Ok(root)] =
        encoded_chain.map(|text| BASE64_STANDARD.decode(text).map(CertificateDer::from))
    else {
        return Err(Malformed);
    };

    let root_fingerprint = hex::encode(Sha256::digest(&root));
    let trusted_roots = settings.expand(&rules.roots).unwrap_or_default();
    let is_root_trusted = trusted_roots.split(' ').any(|trusted| {
        trusted
            .replace(':', "")
            .eq_ignore_ascii_case(&root_fingerprint)
    });
    if !is_root_trusted {
        return Err(UntrustedKey);
    }

    // The certificates must have been valid when the token was signed. See `MAX_AGE_MS`.
    let claims = token.claims().ok_or(Malformed)?;
    let signed_at_ms = claim_text(&claims, &rules.signed_at)?
        .and_then(|text| text.split('.').next()?.parse().ok());
    let valid_at_ms = signed_at_ms
        .unwrap_or(now_ms)
        .clamp(now_ms.saturating_sub(MAX_AGE_MS), now_ms);
    let key = certified_key(&leaf, &issuer, &root, valid_at_ms).ok_or(UntrustedKey)?;

    // The root may also certify keys for other purposes, and those must not sign tokens.
    if !has_extension(&leaf, rules.leaf_purpose) || !has_extension(&issuer, rules.issuer_purpose) {
        return Err(UntrustedKey);
    }

    if !token.verify_with_point(&key) {
        return Err(WrongSignature);
    }
    Ok(())
}

/// Returns the leaf's public key, if the root has certified the issuer, the issuer has certified
/// the leaf, and both are valid at `at_ms`.
fn certified_key(
    leaf: &CertificateDer<'_>,
    issuer: &CertificateDer<'_>,
    root: &CertificateDer<'_>,
    at_ms: i64,
) -> Option<Vec<u8>> {
    let certificate = EndEntityCert::try_from(leaf).ok()?;
    let anchors = [anchor_from_trusted_cert(root).ok()?];

    // The path must lead through the issuer. Otherwise the root could have signed the leaf itself,
    // and the issuer's purpose would mean nothing.
    let require_issuer = |path: &VerifiedPath<'_>| match path.intermediate_certificates().next() {
        Some(_) => Ok(()),
        None => Err(webpki::Error::UnknownIssuer),
    };

    let time = UnixTime::since_unix_epoch(Duration::from_millis(at_ms.try_into().ok()?));
    certificate
        .verify_for_usage(
            webpki::ALL_VERIFICATION_ALGS,
            &anchors,
            std::slice::from_ref(issuer),
            time,
            KeyUsage::required_if_present(CODE_SIGNING),
            None,
            Some(&require_issuer),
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

/// Checks that the claims of a rule equal each other, and its setting if the source has that.
fn check_claim(
    claims: &Json<'_>,
    rule: &ClaimRule,
    settings: &Settings,
) -> Result<(), SignatureProblem> {
    let mut values = Vec::new();
    for pointer in &rule.at {
        values.extend(claim_text(claims, pointer)?);
    }

    let configured = rule.setting.as_ref().and_then(|name| settings.get(name));
    let lacks_setting = rule.setting.is_some() && configured.is_none();
    if rule.needed && (values.is_empty() || lacks_setting) {
        return Err(WrongSignature);
    }

    let expected = configured.or(values.first().map(String::as_str));
    let all_agree = values.iter().all(|value| Some(value.as_str()) == expected);
    if !all_agree {
        return Err(WrongSignature);
    }
    Ok(())
}

/// Returns a claim as text, unless it is missing or null.
fn claim_text(claims: &Json<'_>, pointer: &Pointer) -> Result<Option<String>, SignatureProblem> {
    let json = claims
        .get(pointer)
        .map_err(|_| Malformed)?
        .filter(|json| **json != Json::Null);
    Ok(json.map(|json| {
        json.as_str()
            .map_or_else(|| json.to_string(), str::to_owned)
    }))
}
