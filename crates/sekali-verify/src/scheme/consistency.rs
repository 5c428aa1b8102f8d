//! Checks that the parts of a scheme declaration are consistent.

use super::declaration::DeclarationError;
use super::method::MethodKeys;
use super::{
    Algorithm, Entries, JwtRules, KeyForm, OutsideKeys, Part, RequestField, Signature, Time,
};

/// Checks that `signed` suits the algorithm, and that it includes something from the request.
pub(super) fn check_signed(signed: &[Part], algorithm: Algorithm) -> Result<(), DeclarationError> {
    let is_fixed = |part: &Part| matches!(part, Part::Literal(_) | Part::Setting(_) | Part::Key);
    if algorithm.signs_text() {
        if signed.iter().all(is_fixed) {
            return Err(DeclarationError::NothingSigned);
        }
        if signed.contains(&Part::Key) != algorithm.is_plain_hash() {
            return Err(DeclarationError::KeyPart);
        }
    } else if !signed.is_empty() {
        return Err(DeclarationError::SignedUnused);
    }
    Ok(())
}

/// Checks that the timestamp is signed, and that it can be told apart from the signature.
pub(super) fn check_time(
    time: Option<&Time>,
    signed: &[Part],
    signature: &Signature,
) -> Result<(), DeclarationError> {
    let Some(time) = time else {
        if signed.contains(&Part::Timestamp) {
            return Err(DeclarationError::TimeMissing);
        }
        return Ok(());
    };

    let is_covered = match &time.spot {
        RequestField::Claim(_) => true,
        RequestField::Json(pointer) => {
            signed.contains(&Part::Body) || signed.contains(&Part::Json(pointer.clone()))
        }
        RequestField::Header(name) => signed.iter().any(|part| part.lists(name)),
        _ => false,
    };
    if !is_covered && !signed.contains(&Part::Timestamp) {
        return Err(DeclarationError::TimeNotSigned);
    }

    // An unlabeled timestamp is the first entry, and the signatures follow it.
    let is_first = !time.entries.separator.is_empty() && time.entries.label.is_empty();
    let is_same = time.spot == signature.spot && time.entries.label == signature.entries.label;
    if is_same && !is_first {
        Err(DeclarationError::SameEntry)
    } else {
        Ok(())
    }
}

/// Checks that the algorithm can use a key of this form.
pub(super) fn check_key(algorithm: Algorithm, key: KeyForm) -> Result<(), DeclarationError> {
    let is_supported = match algorithm {
        Algorithm::HmacMd5
        | Algorithm::HmacSha1
        | Algorithm::HmacSha256
        | Algorithm::HmacSha384
        | Algorithm::HmacSha512 => matches!(
            key,
            KeyForm::Text | KeyForm::Hex | KeyForm::Base64 | KeyForm::Sha1
        ),
        Algorithm::Equals => key == KeyForm::Text,
        hash if hash.is_plain_hash() => key == KeyForm::Text,
        Algorithm::Ed25519 => matches!(
            key,
            KeyForm::PublicHex
                | KeyForm::PublicBase64
                | KeyForm::PublicDerBase64
                | KeyForm::PublicPem
        ),
        Algorithm::EcdsaP256Sha256 | Algorithm::EcdsaP256Sha256Fixed => {
            matches!(key, KeyForm::PublicDerBase64 | KeyForm::PublicPem)
        }
        Algorithm::RsaSha1 | Algorithm::RsaSha256 => matches!(
            key,
            KeyForm::PublicDerBase64 | KeyForm::PublicPem | KeyForm::Certificate
        ),
        Algorithm::Jwt => matches!(key, KeyForm::Jwks | KeyForm::Text),
        _ => false,
    };

    if is_supported {
        Ok(())
    } else {
        Err(DeclarationError::Key)
    }
}

/// Checks that the rules for tokens and for fetched keys are present if they are needed, and absent
/// otherwise.
pub(super) fn check_outside(
    algorithm: Algorithm,
    key: KeyForm,
    jwt: Option<&JwtRules>,
    keys: Option<&OutsideKeys>,
) -> Result<(), DeclarationError> {
    if jwt.is_some() != (algorithm == Algorithm::Jwt) {
        return Err(DeclarationError::Other(
            "`jwt` is required with the algorithm \"jwt\" and not allowed with any other",
        ));
    }
    if key == KeyForm::Certificate && keys.is_none() {
        return Err(DeclarationError::Other(
            "a certificate needs `keys.url` and `keys.hosts`",
        ));
    }

    match keys {
        Some(_) if !matches!(key, KeyForm::Certificate | KeyForm::Jwks) => {
            Err(DeclarationError::Other(
                "`keys` is allowed only if `key` is \"certificate\" or \"jwks\"",
            ))
        }
        Some(keys) if keys.hosts.is_empty() => Err(DeclarationError::Other(
            "`keys.hosts` must list the hosts that keys may come from",
        )),
        _ => Ok(()),
    }
}

/// Checks that a scheme with `chain` has no rules for tokens, which a chain's checks would ignore.
pub(super) fn check_chain(
    keys: &MethodKeys,
    signature: &Signature,
) -> Result<(), DeclarationError> {
    let is_plain_es256 = |jwt: &JwtRules| {
        jwt.algorithms == ["ES256"]
            && jwt.issuers.is_empty()
            && jwt.claims.is_empty()
            && jwt.audience.is_none()
            && jwt.body_hash.is_none()
    };
    let suits_chain = keys.jwt.as_ref().is_some_and(is_plain_es256)
        && matches!(signature.spot, RequestField::Json(_))
        && keys.keys.is_none()
        && keys.time.is_none();
    if keys.chain.is_some() && !suits_chain {
        return Err(DeclarationError::Other(
            "`chain` needs a signature in the JSON body and `jwt = { algorithms = [\"ES256\"] }`, \
             without further claims, `keys` or `time`",
        ));
    }
    Ok(())
}

/// Checks that a label can occur in an entry.
/// A label with a separator in it never could, because entries are split there.
pub(super) fn check_label(entries: &Entries) -> Result<(), DeclarationError> {
    let is_allowed = |character: char| {
        (character.is_ascii_graphic() || character == ' ') && !entries.separator.contains(character)
    };
    if entries.label.chars().all(is_allowed) && !entries.label.starts_with(' ') {
        Ok(())
    } else {
        Err(DeclarationError::Label)
    }
}
