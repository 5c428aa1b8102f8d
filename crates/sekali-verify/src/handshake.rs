//! Handshakes: provider requests that are not events, such as a challenge to echo or a subscription
//! to confirm.
//!
//! A handshake is declared as data: how to recognize it, which conditions it must meet, and the
//! reply. This module makes no network calls. If there is a URL to call or a text to show, it
//! returns that to the caller.

use std::collections::BTreeMap;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use serde::Deserialize;

use crate::context::{SigningInputs, VerificationContext};
use crate::documents::KeyDocuments;
use crate::json::{Json, Text};
use crate::problem::SignatureProblem;
use crate::rejection::Rejection;
use crate::request::{LazyRequest, Request};
use crate::scheme::{Condition, FieldDeclaration, Part, RequestField, Scheme};
use crate::secret::Secret;
use crate::settings::Settings;
use crate::signature::encode;
use crate::verifier::Verifier;
use crate::verify::Verify as _;

/// A provider's check of the endpoint, and how to answer it.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(with = "HandshakeDeclaration"))]
#[serde(try_from = "HandshakeDeclaration")]
pub struct Handshake {
    /// Its name.
    pub name: String,
    methods: Vec<Method>,
    is_verified: bool,
    /// The conditions by which a request is recognized as this handshake.
    when: Vec<Condition>,
    /// The conditions that the request must meet to be answered.
    require: Vec<Condition>,
    /// The status code if it does not meet them.
    refuse: u16,
    /// The field in which the request carries the key that it is signed with.
    self_key: Option<RequestField>,
    reply: ReplyDeclaration,
    /// The field that has a confirmation URL, and the hosts that this URL may have.
    confirm: Option<(RequestField, Vec<String>)>,
    /// The field whose value is shown to the operator.
    show: Option<RequestField>,
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct HandshakeDeclaration {
    name: String,
    #[serde(default)]
    methods: Vec<String>,
    verified: Option<bool>,
    #[serde(default)]
    when: Vec<Condition>,
    #[serde(default)]
    require: Vec<Condition>,
    #[serde(default = "forbidden")]
    refuse: u16,
    self_key: Option<FieldDeclaration>,
    #[serde(default)]
    reply: ReplyDeclaration,
    confirm: Option<ConfirmDeclaration>,
    show: Option<FieldDeclaration>,
}

fn forbidden() -> u16 {
    403
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
struct ReplyDeclaration {
    status: u16,
    content_type: Option<String>,
    headers: BTreeMap<String, Part>,
    text: Vec<Part>,
    json: Option<BTreeMap<String, Part>>,
}

impl Default for ReplyDeclaration {
    fn default() -> Self {
        Self {
            status: 200,
            content_type: None,
            headers: BTreeMap::new(),
            text: Vec::new(),
            json: None,
        }
    }
}

#[derive(Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
struct ConfirmDeclaration {
    url: FieldDeclaration,
    hosts: Vec<String>,
}

impl TryFrom<HandshakeDeclaration> for Handshake {
    type Error = String;

    fn try_from(declared: HandshakeDeclaration) -> Result<Self, String> {
        let to_field =
            |field: FieldDeclaration| field.into_field().map_err(|error| error.to_string());

        let mut methods = declared
            .methods
            .iter()
            .map(|method| method.parse())
            .collect::<Result<Vec<Method>, _>>()
            .map_err(|_| "`methods` contains an invalid HTTP method".to_owned())?;
        if methods.is_empty() {
            methods.push(Method::POST);
        }

        let is_post = methods.contains(&Method::POST);
        if is_post && declared.when.is_empty() {
            return Err("a POST handshake needs `when`, or it would match every event".to_owned());
        }

        let confirm = match declared.confirm {
            Some(confirm) => Some((to_field(confirm.url)?, confirm.hosts)),
            None => None,
        };
        Ok(Self {
            name: declared.name,
            is_verified: declared.verified.unwrap_or(is_post),
            methods,
            when: declared.when,
            require: declared.require,
            refuse: declared.refuse,
            self_key: declared.self_key.map(to_field).transpose()?,
            reply: declared.reply,
            confirm,
            show: declared.show.map(to_field).transpose()?,
        })
    }
}

/// The answer to a handshake.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The status code.
    pub status: u16,
    /// The headers, the content type included.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
    /// Whether the handshake was accepted.
    pub is_answered: bool,
    /// A confirmation URL to call, and the allowed hosts.
    pub confirm: Option<(String, Vec<String>)>,
    /// A secret value to show to the operator.
    pub show: Option<Secret>,
}

impl Handshake {
    /// Returns the HTTP methods that the handshake uses.
    pub fn methods(&self) -> &[Method] {
        &self.methods
    }

    /// Returns whether the caller must verify the request before answering it.
    pub fn is_verified(&self) -> bool {
        self.is_verified && self.self_key.is_none()
    }

    /// Returns whether the handshake delivers the secret. If so, a source may start without one.
    pub fn brings_secret(&self) -> bool {
        self.self_key.is_some() || (!self.is_verified && self.show.is_some())
    }

    /// Returns whether answering requires a secret.
    pub fn needs_secret(&self) -> bool {
        let is_mac = |part: &Part| matches!(part, Part::Mac(_));
        self.self_key.is_some() || self.reply_parts().any(is_mac)
    }

    fn reply_parts(&self) -> impl Iterator<Item = &Part> {
        let reply = &self.reply;
        let members = reply.json.iter().flat_map(BTreeMap::values);
        reply.headers.values().chain(&reply.text).chain(members)
    }

    /// Returns whether the reply is JSON, in place of any text.
    pub fn replies_in_json(&self) -> bool {
        self.reply.json.is_some()
    }

    /// Returns whether the handshake has a URL that confirms a subscription.
    pub fn has_confirmation(&self) -> bool {
        self.confirm.is_some()
    }

    /// Returns whether the handshake reads the setting of this name, even if it does not require
    /// it.
    pub fn reads_setting(&self, name: &str) -> bool {
        let mut conditions = self.when.iter().chain(&self.require);
        let confirmation = self.confirm.iter().map(|(field, _)| field);
        let mut fields = confirmation.chain(&self.self_key).chain(&self.show);
        conditions.any(|condition| condition.reads_setting(name))
            || fields.any(|field| field.reads_setting(name))
            || self.reply_parts().any(|part| part.reads_setting(name))
    }

    /// Lists the settings that the handshake requires.
    pub fn settings(&self) -> impl Iterator<Item = &str> {
        self.when
            .iter()
            .chain(&self.require)
            .filter_map(Condition::setting)
    }
}

impl Condition {
    /// Returns the name of the setting that the value is compared with.
    pub(crate) fn setting(&self) -> Option<&str> {
        match &self.test {
            crate::scheme::Predicate::Setting(name) | crate::scheme::Predicate::InSetting(name) => {
                Some(name)
            }
            _ => None,
        }
    }
}

/// Returns whether a request meets all conditions, evaluated with empty settings.
pub fn all_hold(conditions: &[Condition], request: &Request<'_>) -> bool {
    let (lazy, settings) = (LazyRequest::new(*request), Settings::default());
    let context = VerificationContext {
        lazy: &lazy,
        element: None,
        settings: &settings,
    };
    conditions.iter().all(|condition| context.holds(condition))
}

impl Verifier {
    /// Returns the first handshake that matches the request.
    pub fn handshake<'h>(
        &self,
        handshakes: &'h [Handshake],
        request: &Request<'_>,
    ) -> Option<&'h Handshake> {
        let mut candidates = handshakes
            .iter()
            .filter(|handshake| handshake.methods.contains(request.method))
            .peekable();
        // Most deliveries return here, before anything is parsed.
        candidates.peek()?;
        let lazy = LazyRequest::new(*request);
        let context = self.context(&lazy);
        candidates.find(|handshake| {
            handshake
                .when
                .iter()
                .all(|condition| context.holds(condition))
        })
    }

    /// Answers a handshake. If [`Handshake::is_verified`] is true, the caller must have verified
    /// the request.
    pub fn answer(
        &self,
        handshake: &Handshake,
        request: &Request<'_>,
        now_ms: i64,
        documents: &dyn KeyDocuments,
    ) -> Result<Reply, Rejection> {
        let lazy = LazyRequest::new(*request);
        let context = self.context(&lazy);

        if let Some(field) = &handshake.self_key {
            let key = context.value(field)?.ok_or(SignatureProblem::Missing)?;
            self.with_key(&key)?.verify(request, now_ms, documents)?;

            // An attacker can also sign with a self-chosen key.
            // Once a secret is configured, it must match too.
            let has_secret = self
                .keyed_schemes
                .iter()
                .any(|keyed| !keyed.keys.is_empty());
            if has_secret {
                self.verify(request, now_ms, documents)?;
            }
        }

        let meets_requirements = handshake
            .require
            .iter()
            .all(|condition| context.holds(condition));
        if !meets_requirements {
            return Ok(Reply {
                status: handshake.refuse,
                headers: HeaderMap::new(),
                body: Bytes::new(),
                is_answered: false,
                confirm: None,
                show: None,
            });
        }

        let mut reply = self.build_reply(&handshake.reply, &context, now_ms)?;
        let text = |field: &RequestField| -> Option<String> {
            String::from_utf8(context.value(field).ok()??.into_owned()).ok()
        };
        if let Some((field, hosts)) = &handshake.confirm {
            reply.confirm = text(field).map(|url| (url, hosts.clone()));
        }
        let shown = handshake.show.as_ref().and_then(text);
        reply.show = shown.map(|text| Secret::of_any_length(text.as_bytes()));
        Ok(reply)
    }

    fn context<'o, 'a>(&'o self, lazy: &'o LazyRequest<'a>) -> VerificationContext<'o, 'a> {
        VerificationContext {
            lazy,
            element: None,
            settings: &self.settings,
        }
    }

    /// Creates a verifier for a key that the request itself carries.
    fn with_key(&self, key: &[u8]) -> Result<Verifier, Rejection> {
        let schemes: Vec<Scheme> = self
            .keyed_schemes
            .iter()
            .map(|keyed| keyed.scheme.clone())
            .collect();
        let secrets = [Secret::of_any_length(key)];
        Verifier::new(&schemes, &secrets, self.settings.clone(), self.window())
            .map_err(|_| SignatureProblem::Malformed.into())
    }

    fn build_reply(
        &self,
        reply: &ReplyDeclaration,
        context: &VerificationContext<'_, '_>,
        now_ms: i64,
    ) -> Result<Reply, Rejection> {
        let mut headers = HeaderMap::new();
        for (name, part) in &reply.headers {
            let Ok(name) = name.parse::<HeaderName>() else {
                continue;
            };
            if let Ok(value) = HeaderValue::from_bytes(&self.reply_piece(part, context, now_ms)?) {
                headers.insert(name, value);
            }
        }

        let (body, default_type) = match &reply.json {
            Some(members) => (
                self.reply_json(members, context, now_ms)?,
                Some("application/json"),
            ),
            None => {
                let pieces = reply
                    .text
                    .iter()
                    .map(|part| self.reply_piece(part, context, now_ms))
                    .collect::<Result<Vec<_>, _>>()?;
                (
                    pieces.concat(),
                    (!pieces.is_empty()).then_some("text/plain"),
                )
            }
        };

        let content_type = reply.content_type.as_deref().or(default_type);
        if let Some(Ok(value)) = content_type.map(|text| HeaderValue::from_bytes(text.as_bytes())) {
            headers.insert(http::header::CONTENT_TYPE, value);
        }

        Ok(Reply {
            status: reply.status,
            headers,
            body: body.into(),
            is_answered: true,
            confirm: None,
            show: None,
        })
    }

    fn reply_json(
        &self,
        members: &BTreeMap<String, Part>,
        context: &VerificationContext<'_, '_>,
        now_ms: i64,
    ) -> Result<Vec<u8>, Rejection> {
        let text = |bytes: &[u8]| Text::Unescaped(String::from_utf8_lossy(bytes).into_owned());
        let member = |(name, part): (&String, &Part)| {
            let value = self.reply_piece(part, context, now_ms)?;
            Ok((text(name.as_bytes()), Json::String(text(&value))))
        };
        let members: Result<Vec<_>, Rejection> = members.iter().map(member).collect();
        Ok(Json::Object(members?).to_string().into_bytes())
    }

    /// Returns the bytes of one part of a reply.
    /// A [`Part::Mac`] is signed with the signing key of the first scheme.
    fn reply_piece(
        &self,
        part: &Part,
        context: &VerificationContext<'_, '_>,
        now_ms: i64,
    ) -> Result<Bytes, Rejection> {
        let url = context.lazy.request.url;
        let inputs = SigningInputs {
            url,
            ..SigningInputs::default()
        };
        let Part::Mac(inner) = part else {
            let piece = context.pieces(std::slice::from_ref(part), inputs)?.pop();
            return Ok(piece.unwrap_or_default());
        };

        let text = context.pieces(std::slice::from_ref(&**inner), inputs)?;
        let keyed = self
            .keyed_schemes
            .first()
            .ok_or(SignatureProblem::Missing)?;
        let key = keyed.signing_key(now_ms).ok_or(SignatureProblem::Missing)?;
        let mac = key
            .sign(keyed.scheme.algorithm, &text)
            .ok_or(SignatureProblem::Missing)?;
        Ok(encode(keyed.scheme.signature.encoding, &mac).into())
    }
}
