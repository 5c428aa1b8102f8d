//! Creates an RFC 9421 signature that covers the components that the receiver requires.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderName, HeaderValue};
use sha2::{Digest, Sha256};

use super::Outgoing;
use crate::message;
use crate::scheme::{MessageParameter, MessageRules};
use crate::settings::Settings;
use crate::verifier::KeyedScheme;

/// The lifetime of a signature that must have `expires`.
const LIFETIME_SECS: i64 = 300;

/// Adds the content digest, any missing signed headers, and the signature.
pub(super) fn sign(
    keyed: &KeyedScheme,
    rules: &MessageRules,
    settings: &Settings,
    mut request: Outgoing,
    id: &str,
    at_ms: i64,
) -> Option<Outgoing> {
    let set = |request: &mut Outgoing, name: &str, value: &str| {
        let name: HeaderName = name.parse().ok()?;
        let value = HeaderValue::from_bytes(value.as_bytes()).ok()?;
        request.headers.insert(name, value);
        Some(())
    };

    for component in &rules.components {
        if component == "content-digest" {
            let digest = BASE64_STANDARD.encode(Sha256::digest(&request.body));
            set(&mut request, component, &format!("sha-256=:{digest}:"))?;
        } else if !component.starts_with('@') && !request.headers.contains_key(component) {
            set(&mut request, component, id)?;
        }
    }

    // The value of `Signature-Input`: the components, followed by the parameters.
    let names = rules
        .components
        .iter()
        .map(|name| format!("\"{name}\""))
        .collect::<Vec<_>>()
        .join(" ");
    let at_secs = at_ms / 1000;
    let mut input = format!("({names});created={at_secs}");
    for parameter in &rules.parameters {
        input.push_str(&match parameter {
            MessageParameter::Expires => format!(";expires={}", at_secs + LIFETIME_SECS),
            MessageParameter::Nonce => format!(";nonce=\"{id}\""),
        });
    }
    for (name, text) in [("keyid", &rules.key_id), ("tag", &rules.tag)] {
        if let Some(text) = text {
            let text = settings.expand(text)?;
            input.push_str(&format!(";{name}=\"{text}\""));
        }
    }

    let key = keyed.signing_key(at_ms)?;
    let base = message::base(&request.request(), &message::input(&input)?).ok()?;
    let signature = BASE64_STANDARD.encode(key.sign(keyed.scheme.algorithm, &[base])?);
    set(&mut request, "signature-input", &format!("sig1={input}"))?;
    set(&mut request, "signature", &format!("sig1=:{signature}:"))?;
    Some(request)
}
