//! HTTP Message Signatures (RFC 9421) with content digests (RFC 9530).
//!
//! The sender lists the signed components in `Signature-Input`, and this module rebuilds the signed
//! text from the request. The receiver's rules list the required components. Any others that the
//! sender signed must match too. Only request components are supported, and the only component
//! parameter is the `name` of `@query-param`.

use bytes::Bytes;
use http::HeaderName;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use sfv::{BareItem, FieldType as _, InnerList, Item, ListEntry, Parser};
use sha2::{Digest, Sha256, Sha512};

use crate::problem::SignatureProblem;
use crate::request::{Request, split_authority, unique_value};
use crate::scheme::{Algorithm, MessageParameter, MessageRules};
use crate::settings::Settings;
use crate::structured::{dictionary, text};

/// A proxy may add its signature to the sender's. More than a few indicate an attack.
const MAX_SIGNATURES: usize = 16;

/// The characters that are percent-encoded in a query parameter (RFC 9421 §2.2.8).
const QUERY_ENCODE_SET: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'*')
    .remove(b'-')
    .remove(b'.')
    .remove(b'_');

/// One signature of a request, with the text that it covers.
pub(crate) struct MessageSignature {
    pub(crate) base: Bytes,
    pub(crate) signature: Vec<u8>,
    pub(crate) created_secs: Option<i64>,
    pub(crate) expires_secs: Option<i64>,
    /// Whether the signature covers `Content-Digest`.
    pub(crate) has_digest: bool,
}

/// Collects the signatures that meet the rules, without verifying them.
pub(crate) fn signatures(
    request: &Request<'_>,
    rules: &MessageRules,
    algorithm: Algorithm,
    settings: &Settings,
) -> Result<Vec<MessageSignature>, SignatureProblem> {
    let inputs = dictionary(request.headers, "signature-input")?;
    let signatures = dictionary(request.headers, "signature")?;
    if inputs.len() > MAX_SIGNATURES {
        return Err(SignatureProblem::TooMany);
    }

    // A signature that does not meet the rules is skipped.
    // If none is left, the last problem is reported.
    let mut found = Vec::new();
    let mut problem = SignatureProblem::Malformed;
    for (label, input) in &inputs {
        let (ListEntry::InnerList(input), Some(ListEntry::Item(signature))) =
            (input, signatures.get(label))
        else {
            continue;
        };
        let BareItem::ByteSequence(signature) = &signature.bare_item else {
            continue;
        };

        let checked = check(input, rules, algorithm, settings);
        match checked.and_then(|()| base(request, input)) {
            Ok(base) => found.push(MessageSignature {
                base,
                signature: signature.clone(),
                created_secs: number(input, "created"),
                expires_secs: number(input, "expires"),
                has_digest: covers(input, "content-digest"),
            }),
            Err(other) => problem = other,
        }
    }

    if found.is_empty() {
        Err(problem)
    } else {
        Ok(found)
    }
}

/// Checks a signature's components and parameters against the rules.
fn check(
    input: &InnerList,
    rules: &MessageRules,
    algorithm: Algorithm,
    settings: &Settings,
) -> Result<(), SignatureProblem> {
    let needed = &rules.components;
    let has_parameter = |parameter: &MessageParameter| match parameter {
        MessageParameter::Expires => number(input, "expires").is_some(),
        MessageParameter::Nonce => text(input, "nonce").is_some(),
    };
    if !needed.iter().all(|component| covers(input, component))
        || !rules.parameters.iter().all(has_parameter)
    {
        return Err(SignatureProblem::Malformed);
    }

    let has_text = |name: &str, wanted: &str| text(input, name) == Some(wanted);
    if let Some(template) = &rules.key_id {
        let has_key_id = settings
            .expand(template)
            .is_some_and(|key_id| has_text("keyid", &key_id));
        if !has_key_id {
            return Err(SignatureProblem::UntrustedKey);
        }
    }
    if rules
        .tag
        .as_deref()
        .is_some_and(|tag| !has_text("tag", tag))
    {
        return Err(SignatureProblem::Malformed);
    }

    match text(input, "alg") {
        Some(name) if name != registered_name(algorithm) => Err(SignatureProblem::UntrustedKey),
        _ => Ok(()),
    }
}

/// Returns the algorithm's name in the registry of RFC 9421 §6.2.2.
fn registered_name(algorithm: Algorithm) -> &'static str {
    match algorithm {
        Algorithm::HmacSha256 => "hmac-sha256",
        Algorithm::Ed25519 => "ed25519",
        Algorithm::RsaSha256 => "rsa-v1_5-sha256",
        _ => "ecdsa-p256-sha256",
    }
}

/// Builds the signature base, which is the signed text (RFC 9421 §2.5).
pub(crate) fn base(request: &Request<'_>, input: &InnerList) -> Result<Bytes, SignatureProblem> {
    let malformed = SignatureProblem::Malformed;
    let mut text = String::with_capacity(512);
    for (index, item) in input.items.iter().enumerate() {
        // A repeated component would be ambiguous.
        if input.items[..index].contains(item) {
            return Err(malformed);
        }
        let value = component(request, item)?;
        if value.contains(['\r', '\n']) {
            return Err(malformed);
        }
        for piece in [&item.serialize(), ": ", &value, "\n"] {
            text.push_str(piece);
        }
    }

    let parameters = vec![ListEntry::InnerList(input.clone())].serialize();
    text.push_str("\"@signature-params\": ");
    text.push_str(&parameters.ok_or(malformed)?);
    Ok(text.into())
}

/// Returns the value of one signed component: a part of the request line or the URL, or a header.
fn component(request: &Request<'_>, item: &Item) -> Result<String, SignatureProblem> {
    let malformed = SignatureProblem::Malformed;
    let BareItem::String(name) = &item.bare_item else {
        return Err(malformed);
    };
    if name.as_str() == "@query-param" {
        return parameter(request, item);
    }
    if !item.params.is_empty() {
        return Err(malformed);
    }

    let (front, target) = split_authority(request.url);
    let (scheme, authority) = front.split_once("://").unwrap_or(("https", front));
    Ok(match name.as_str() {
        "@method" => request.method.as_str().to_owned(),
        "@target-uri" => request.url.to_owned(),
        "@scheme" => scheme.to_ascii_lowercase(),
        "@authority" => host(scheme, authority),
        "@request-target" => target.to_owned(),
        "@path" => match request.path() {
            "" => "/".to_owned(),
            path => path.to_owned(),
        },
        "@query" => format!("?{}", request.query()),
        header => {
            let name: HeaderName = header.parse().map_err(|_| malformed)?;
            let values: Vec<&str> = request
                .headers
                .get_all(name)
                .iter()
                .map(|value| value.to_str().map(str::trim))
                .collect::<Result<_, _>>()
                .map_err(|_| malformed)?;
            if values.is_empty() {
                return Err(SignatureProblem::Missing);
            }
            values.join(", ")
        }
    })
}

/// Returns the host in lower case, without the default port.
fn host(scheme: &str, authority: &str) -> String {
    let port = if scheme.eq_ignore_ascii_case("http") {
        ":80"
    } else {
        ":443"
    };
    let host = authority.rsplit('@').next().unwrap_or_default();
    let host = host.trim_suffix(port);
    host.to_ascii_lowercase()
}

/// Returns the value of a `@query-param` component, whose only parameter must be `name`.
fn parameter(request: &Request<'_>, item: &Item) -> Result<String, SignatureProblem> {
    let malformed = SignatureProblem::Malformed;
    let (Some(BareItem::String(name)), 1) = (item.params.get("name"), item.params.len()) else {
        return Err(malformed);
    };

    let encode = |text: &str| utf8_percent_encode(text, QUERY_ENCODE_SET).to_string();
    let pairs = form_urlencoded::parse(request.query().as_bytes())
        .map(|(name, value)| (encode(&name).into(), encode(&value).into()))
        .collect();
    unique_value(&pairs, name.as_str())
        .map_err(|_| malformed)?
        .map(str::to_owned)
        .ok_or(SignatureProblem::Missing)
}

/// Returns whether `Content-Digest` matches the body (RFC 9530).
/// It must have a digest with a supported algorithm, and all such digests must match.
pub(crate) fn digest_matches(request: &Request<'_>) -> Result<bool, SignatureProblem> {
    let digests = dictionary(request.headers, "content-digest")?;
    let mut is_known = false;
    for (name, digest) in &digests {
        let computed = match name.as_str() {
            "sha-256" => Sha256::digest(request.body).to_vec(),
            "sha-512" => Sha512::digest(request.body).to_vec(),
            _ => continue,
        };
        is_known = true;
        let is_same = matches!(
            digest,
            ListEntry::Item(Item { bare_item: BareItem::ByteSequence(given), .. }) if *given == computed
        );
        if !is_same {
            return Ok(false);
        }
    }
    Ok(is_known)
}

/// Parses one `Signature-Input` value, for signing.
pub(crate) fn input(text: &str) -> Option<InnerList> {
    match Parser::new(text).parse::<sfv::List>().ok()?.pop()? {
        ListEntry::InnerList(input) => Some(input),
        ListEntry::Item(_) => None,
    }
}

fn covers(input: &InnerList, component: &str) -> bool {
    let is_component = |item: &Item| {
        item.params.is_empty()
            && matches!(&item.bare_item, BareItem::String(name) if name.as_str() == component)
    };
    input.items.iter().any(is_component)
}

fn number(input: &InnerList, name: &str) -> Option<i64> {
    match input.params.get(name)? {
        BareItem::Integer(number) => Some((*number).into()),
        _ => None,
    }
}
