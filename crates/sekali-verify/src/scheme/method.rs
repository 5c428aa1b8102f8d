//! The ways of signing. Each holds only what its verifier reads.
//!
//! A way takes its keys out of the declaration's [`MethodKeys`]. Whatever is left there afterwards
//! is enforced by nothing, and `ignored` reports it.

use std::sync::Arc;

use super::{
    ChainRules, Condition, JwtRules, MessageRules, OutsideKeys, Part, RequestField, Scheme,
    Signature, Time, TimeUnit,
};
use crate::batch::Pattern;

/// How a sender signs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SigningMethod {
    /// It signs a text that is put together from parts of the request.
    Text(TextRules),
    /// It signs such a text for each element of a batch.
    Each(TextRules, ElementRules),
    /// It sends a JSON Web Token.
    Token(TokenRules),
    /// It uses HTTP Message Signatures.
    Message(MessageRules),
    /// Its body is a token that carries a certificate chain.
    Chain(ChainRules),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TextRules {
    /// The parts of the signed text, in order.
    pub(crate) signed: Arc<[Part]>,
    pub(crate) time: Option<Time>,
    /// Whether the URL is tried both with and without its port.
    pub(crate) url_ports: bool,
    /// The field that must have the SHA-256 of the body, in hex.
    pub(crate) body_hash: Option<RequestField>,
    /// Where the signer's certificate is fetched from.
    pub(crate) certificate: Option<OutsideKeys>,
}

/// The elements of a batch that must each have a signature.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ElementRules {
    /// The scheme's `each`.
    pub(crate) pattern: Pattern,
    /// The source's `batch` and `batch_when`, if they may find further elements.
    pub(crate) batch: Vec<Pattern>,
    pub(crate) batch_when: Vec<Condition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TokenRules {
    pub(crate) jwt: JwtRules,
    /// The name and unit of the claim whose time must be within the tolerance.
    pub(crate) time: Option<(String, TimeUnit)>,
    /// The claim, header or query parameter that must have the SHA-256 of the body, in hex.
    pub(crate) body_hash: Option<RequestField>,
    /// Whether `body_hash` names a field in the body, so that it is not enforced.
    pub(crate) has_impossible_hash: bool,
    /// Where the key set is fetched from.
    pub(crate) key_set: Option<OutsideKeys>,
}

/// The keys of a declaration that only some ways of signing read.
pub(super) struct MethodKeys {
    pub(super) signed: Vec<Part>,
    pub(super) time: Option<Time>,
    pub(super) url_ports: bool,
    pub(super) body_hash: Option<RequestField>,
    pub(super) each: Option<Pattern>,
    pub(super) jwt: Option<JwtRules>,
    pub(super) keys: Option<OutsideKeys>,
    pub(super) message: Option<MessageRules>,
    pub(super) chain: Option<ChainRules>,
}

impl SigningMethod {
    /// Chooses the way of signing, and takes the keys that it enforces.
    pub(super) fn take(keys: &mut MethodKeys, signature: &Signature) -> Self {
        if let Some(rules) = keys.message.take() {
            return Self::Message(rules);
        }
        if let Some(rules) = keys.chain.take() {
            // Its `jwt` may only say ES256, which is the one algorithm that a chain accepts.
            keys.jwt = None;
            return Self::Chain(rules);
        }
        if let Some(jwt) = keys.jwt.take() {
            return Self::Token(TokenRules::take(jwt, keys, signature));
        }

        let text = TextRules::take(keys);
        let Some(pattern) = keys.each.take() else {
            return Self::Text(text);
        };
        let elements = ElementRules {
            pattern,
            batch: Vec::new(),
            batch_when: Vec::new(),
        };
        Self::Each(text, elements)
    }
}

impl TextRules {
    fn take(keys: &mut MethodKeys) -> Self {
        let signed = std::mem::take(&mut keys.signed);
        let signs_port = signed.contains(&Part::Url) || signed.contains(&Part::UrlUnescaped);
        Self {
            signed: signed.into(),
            time: keys.time.take(),
            url_ports: signs_port && std::mem::take(&mut keys.url_ports),
            body_hash: keys.body_hash.take(),
            certificate: keys.keys.take(),
        }
    }
}

impl TokenRules {
    fn take(jwt: JwtRules, keys: &mut MethodKeys, signature: &Signature) -> Self {
        // A claim is a single value, so the time's `label` and `separator` stay behind.
        let time = match &keys.time {
            Some(Time {
                spot: RequestField::Claim(name),
                unit,
                ..
            }) => Some((name.clone(), *unit)),
            _ => None,
        };

        // A body cannot contain its own hash, not even inside a token. To enforce such a key would
        // refuse every request.
        let is_in_body = |field: &RequestField| match field {
            RequestField::Claim(_) => signature.spot.is_in_body(),
            field => field.is_in_body(),
        };
        let body_hash = keys.body_hash.take_if(|field| !is_in_body(field));

        Self {
            jwt,
            time,
            body_hash,
            has_impossible_hash: keys.body_hash.is_some(),
            key_set: keys.keys.take(),
        }
    }

    /// Lists the claims that must have the SHA-256 of the body.
    pub(crate) fn hash_claims(&self) -> impl Iterator<Item = &str> {
        let beside_jwt = match &self.body_hash {
            Some(RequestField::Claim(name)) => Some(name.as_str()),
            _ => None,
        };
        let inside_jwt = self.jwt.body_hash.as_deref();
        let other = beside_jwt.filter(|name| Some(*name) != inside_jwt);
        inside_jwt.into_iter().chain(other)
    }
}

impl RequestField {
    pub(super) fn is_in_body(&self) -> bool {
        matches!(self, Self::Json(_) | Self::Form(_))
    }
}

impl Scheme {
    /// Returns the rules for the signed text, if the sender signs one.
    pub(crate) fn text(&self) -> Option<&TextRules> {
        match &self.method {
            SigningMethod::Text(text) | SigningMethod::Each(text, _) => Some(text),
            SigningMethod::Token(_) | SigningMethod::Message(_) | SigningMethod::Chain(_) => None,
        }
    }

    /// Returns the parts of the signed text. Other ways of signing have none.
    pub(crate) fn signed(&self) -> &[Part] {
        self.text().map_or(&[], |text| &text.signed)
    }

    /// Returns where the request has the timestamp of the signed text.
    pub(crate) fn time(&self) -> Option<&Time> {
        self.text()?.time.as_ref()
    }

    /// Returns the field that the key `body_hash` names, if it is enforced.
    pub(crate) fn body_hash(&self) -> Option<&RequestField> {
        match &self.method {
            SigningMethod::Token(token) => token.body_hash.as_ref(),
            _ => self.text()?.body_hash.as_ref(),
        }
    }

    /// Returns where keys are fetched from.
    pub(crate) fn outside_keys(&self) -> Option<&OutsideKeys> {
        match &self.method {
            SigningMethod::Token(token) => token.key_set.as_ref(),
            _ => self.text()?.certificate.as_ref(),
        }
    }

    pub(crate) fn elements(&self) -> Option<&ElementRules> {
        match &self.method {
            SigningMethod::Each(_, elements) => Some(elements),
            _ => None,
        }
    }

    pub(crate) fn message(&self) -> Option<&MessageRules> {
        match &self.method {
            SigningMethod::Message(rules) => Some(rules),
            _ => None,
        }
    }

    pub(crate) fn is_chain(&self) -> bool {
        matches!(self.method, SigningMethod::Chain(_))
    }
}
