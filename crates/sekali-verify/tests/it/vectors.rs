//! Test vectors for all providers: published examples, and requests computed with the official
//! algorithms.
//!
//! Each vector goes through handshake detection, verification and mapping.
//! The results are compared with all its expected values.

use std::sync::LazyLock;

use base64::Engine as _;
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use sekali_verify::{
    KeyDocument, KeyDocuments, Preset, Rejection, Reply, Request, Secret, SignatureProblem,
    StaleReason, Verified, Verifier, Verify as _, Window, payload,
};
use serde_json::Value;

mod bits;
mod read;

use read::Event;

/// The vectors of both test data files.
pub(crate) static VECTORS: LazyLock<Vec<Value>> = LazyLock::new(|| {
    let read = |text: &str| -> Vec<Value> { serde_json::from_str(text).expect("the file is JSON") };
    let known = read(include_str!("../../testdata/vectors.json"));
    let made = read(include_str!("../../testdata/senders.json"));
    known.into_iter().chain(made).collect()
});

/// A vector with its verifier and request.
struct Case<'v> {
    vector: &'v Value,
    preset: &'static Preset,
    verifier: Verifier,
    method: Method,
    url: String,
    tail: String,
    headers: HeaderMap,
    body: Bytes,
    documents: Documents,
}

/// Returns the same key document for every URL.
struct Documents {
    text: Option<String>,
}

impl KeyDocuments for Documents {
    fn find(&self, _: &KeyDocument) -> Option<Bytes> {
        self.text.clone().map(Bytes::from)
    }

    fn checks_certificates(&self) -> bool {
        false
    }
}

fn text<'v>(value: &'v Value, name: &str) -> &'v str {
    value[name].as_str().unwrap_or_default()
}

impl<'v> Case<'v> {
    fn new(vector: &'v Value) -> Self {
        let preset = Preset::find(text(vector, "provider")).expect("every provider has a preset");
        let params = &vector["params"];

        let body = match &vector["body_base64"] {
            Value::String(text) => base64::prelude::BASE64_STANDARD.decode(text).unwrap(),
            _ => text(vector, "body").as_bytes().to_vec(),
        };
        let url = params["public_url"].as_str().unwrap_or(text(vector, "url"));
        let method: Method = text(vector, "method").parse().unwrap();
        let query = url.split_once('?').map(|(_, query)| query);
        let body = payload(&method, query, &body.into());

        let tail = match params["path_template"].as_str() {
            Some(template) => {
                let front = &template[..template.find('{').unwrap()];
                let path = url.split("://").nth(1).unwrap();
                let path = path[path.find('/').unwrap()..].split('?').next().unwrap();
                path.strip_prefix(front).unwrap().to_owned()
            }
            None => String::new(),
        };
        let document = match (&params["cert_pem"], &params["jwks"]) {
            (Value::String(pem), _) => Some(pem.clone()),
            (_, Value::Null) => None,
            (_, set) => Some(set.to_string()),
        };

        Self {
            preset,
            verifier: verifier(vector, preset, params),
            method,
            url: url.to_owned(),
            tail,
            headers: headers(&vector["headers"]),
            body,
            documents: Documents { text: document },
            vector,
        }
    }

    fn request(&self) -> Request<'_> {
        Request {
            method: &self.method,
            url: &self.url,
            tail: &self.tail,
            headers: &self.headers,
            body: &self.body,
        }
    }

    fn now_ms(&self) -> i64 {
        self.vector["now"].as_i64().unwrap() * 1000
    }

    fn verify(&self) -> Result<Verified, Rejection> {
        self.verifier
            .verify(&self.request(), self.now_ms(), &self.documents)
    }

    /// Processes the request as the receiver does: handshake, verification, mapping.
    fn outcome(&self) -> Outcome {
        let request = self.request();
        let handshake = self.verifier.handshake(&self.preset.handshakes, &request);
        if let Some(handshake) = handshake {
            if handshake.is_verified()
                && let Err(rejection) = self.verify()
            {
                return Outcome::Rejected(outcome_name(&rejection));
            }
            let reply = self
                .verifier
                .answer(handshake, &request, self.now_ms(), &self.documents);
            return match reply {
                Ok(reply) => Outcome::Replied(reply),
                Err(rejection) => Outcome::Rejected(outcome_name(&rejection)),
            };
        }

        match self.verify() {
            Ok(verified) => match read::events(self, verified.body()) {
                Ok(events) => Outcome::Events(events),
                Err(outcome_name) => Outcome::Unreadable(outcome_name),
            },
            Err(rejection) => Outcome::Rejected(outcome_name(&rejection)),
        }
    }
}

fn verifier(vector: &Value, preset: &Preset, params: &Value) -> Verifier {
    let mut settings = preset.defaults();
    // The vectors do not configure their topics, so allow all.
    settings.insert("topics", "*");
    for (name, value) in params.as_object().into_iter().flatten() {
        match value {
            Value::String(text) => settings.insert(name, text),
            Value::Array(all) => {
                let words: Vec<&str> = all.iter().filter_map(Value::as_str).collect();
                settings.insert(name, words.join(" "));
            }
            _ => {}
        }
    }

    let mut secrets: Vec<Secret> = match &params["secrets"] {
        Value::Array(all) => all
            .iter()
            .filter_map(Value::as_str)
            .map(to_secret)
            .collect(),
        _ => match text(vector, "secret") {
            "" => Vec::new(),
            secret => vec![to_secret(secret)],
        },
    };

    let build = |secrets: &[Secret]| {
        Verifier::new(
            &preset.schemes,
            secrets,
            settings.clone(),
            window(preset, params),
        )
    };
    // PayPal's and SNS's keys are fetched. The `secret` of their vectors is really a setting.
    let is_asymmetric = preset.schemes.iter().all(|scheme| scheme.is_asymmetric());
    if is_asymmetric && !secrets.is_empty() && build(&secrets).is_err() {
        secrets.clear();
    }
    build(&secrets).unwrap_or_else(|problem| panic!("{}: {problem}", text(vector, "id")))
}

fn to_secret(secret: &str) -> Secret {
    Secret::of_any_length(secret.as_bytes())
}

fn window(preset: &Preset, params: &Value) -> Window {
    let ms = |span: sekali_verify::Span| i64::try_from(span.0.as_millis()).unwrap();
    let past_ms = match params["tolerance"].as_i64() {
        Some(seconds) => seconds * 1000,
        None => preset.tolerance.map_or(300_000, ms),
    };
    Window {
        past_ms,
        future_ms: preset.tolerance_future.map_or(past_ms, ms),
    }
}

fn headers(value: &Value) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in value.as_object().unwrap() {
        let name: HeaderName = name.parse().unwrap();
        let values = match value {
            Value::Array(all) => all.iter().filter_map(Value::as_str).collect(),
            value => vec![value.as_str().unwrap()],
        };
        for value in values {
            headers.append(
                name.clone(),
                HeaderValue::from_bytes(value.as_bytes()).unwrap(),
            );
        }
    }
    headers
}

/// The result of processing a vector.
#[derive(Debug)]
enum Outcome {
    Events(Vec<Event>),
    Unreadable(&'static str),
    Replied(Reply),
    Rejected(&'static str),
}

impl Outcome {
    /// Returns the outcome's name in the vector files.
    fn outcome_name(&self) -> &'static str {
        match self {
            Self::Events(_) => "valid",
            Self::Unreadable(outcome_name) | Self::Rejected(outcome_name) => outcome_name,
            Self::Replied(reply) if reply.is_answered => "challenge",
            Self::Replied(_) => "rejected_challenge",
        }
    }
}

fn outcome_name(rejection: &Rejection) -> &'static str {
    match rejection {
        Rejection::Signature(SignatureProblem::Missing) => "missing_header",
        Rejection::Signature(SignatureProblem::Malformed | SignatureProblem::TooMany) => {
            "malformed"
        }
        Rejection::Signature(SignatureProblem::UntrustedKey) => "untrusted_key",
        Rejection::Signature(_) => "invalid_signature",
        Rejection::Timestamp(_) => "malformed",
        Rejection::Stale(stale) if stale.reason() == StaleReason::InFuture => "future",
        Rejection::Stale(_) => "expired",
        Rejection::KeyNeeded(_) => "key_needed",
    }
}

fn accepted(vector: &Value) -> Vec<&str> {
    let also = vector["accept"].as_array().into_iter().flatten();
    std::iter::once(text(vector, "expect"))
        .chain(also.filter_map(Value::as_str))
        .collect()
}

#[test]
fn every_vector_has_its_outcome() {
    let mut wrong = Vec::new();
    for vector in VECTORS.iter() {
        let case = Case::new(vector);
        let outcome = case.outcome();
        if !accepted(vector).contains(&outcome.outcome_name()) {
            wrong.push(format!(
                "{}: {} instead of {:?}",
                text(vector, "id"),
                outcome.outcome_name(),
                accepted(vector)
            ));
            continue;
        }
        wrong.extend(
            differences(&case, &outcome)
                .into_iter()
                .map(|line| format!("{}: {line}", text(vector, "id"))),
        );
    }
    assert!(
        wrong.is_empty(),
        "{} differences:\n{}",
        wrong.len(),
        wrong.join("\n")
    );
}

/// Lists the differences between the outcome and the vector's expected values.
fn differences(case: &Case<'_>, outcome: &Outcome) -> Vec<String> {
    let response = &case.vector["response"];
    match outcome {
        Outcome::Events(events) => {
            let mut lines = read::differences(case.vector, events);
            if !response.is_null() {
                lines.extend(answer_differences(case.preset, response));
            }
            lines
        }
        Outcome::Replied(reply) => reply_differences(reply, response),
        Outcome::Rejected(_) if response["status"].is_number() => {
            let answer = &case.preset.answer;
            let status = answer.refused.unwrap_or(401);
            let body = answer.refused_body.as_deref();
            let mut lines = differ("status", &response["status"], &status.into());
            lines.extend(differ("body", &response["body"], &body.into()));
            lines
        }
        _ => Vec::new(),
    }
}

fn differ(what: &str, wanted: &Value, given: &Value) -> Vec<String> {
    if wanted.is_null() || wanted == given {
        Vec::new()
    } else {
        vec![format!("{what} is {given} instead of {wanted}")]
    }
}

/// Compares the preset's answer to an event with the expected response.
fn answer_differences(preset: &Preset, response: &Value) -> Vec<String> {
    let answer = &preset.answer;
    let mut lines = differ(
        "status",
        &response["status"],
        &answer.status.unwrap_or(202).into(),
    );
    lines.extend(differ(
        "body",
        &response["body"],
        &answer.body.as_deref().into(),
    ));
    lines.extend(differ(
        "content_type",
        &response["content_type"],
        &answer.content_type.as_deref().into(),
    ));
    lines
}

fn reply_differences(reply: &Reply, response: &Value) -> Vec<String> {
    let header = |name: &str| {
        reply
            .headers
            .get(name)
            .map(|value| value.to_str().unwrap().to_owned())
    };

    let mut lines = differ("status", &response["status"], &reply.status.into());
    lines.extend(differ(
        "content_type",
        &response["content_type"],
        &header("content-type").into(),
    ));
    for (name, value) in response["headers"].as_object().into_iter().flatten() {
        lines.extend(differ(name, value, &header(name).into()));
    }

    let body = String::from_utf8(reply.body.to_vec()).unwrap();
    lines.extend(differ("body", &response["body"], &body.clone().into()));
    if !response["json"].is_null() {
        let given: Value = serde_json::from_str(&body).unwrap_or_default();
        lines.extend(differ("json", &response["json"], &given));
    }
    if !response["action"].is_null() {
        let url = reply.confirm.as_ref().map(|(url, _)| url.clone());
        lines.extend(differ("action", &response["action"]["url"], &url.into()));
    }
    lines
}

#[test]
fn every_preset_names_vectors_that_check_it() {
    for preset in Preset::all() {
        let find = |id: &str| VECTORS.iter().find(|vector| text(vector, "id") == id);
        let expected_outcome = |id: &str| {
            let vector = find(id).unwrap_or_else(|| panic!("{}: no vector {id}", preset.name));
            assert_eq!(text(vector, "provider"), preset.name, "{id}");
            text(vector, "expect")
        };
        assert!(
            ["valid", "challenge"].contains(&expected_outcome(&preset.vectors.id)),
            "{}",
            preset.name
        );
        let refusal = expected_outcome(&preset.vectors.refusal);
        assert!(
            !["valid", "challenge"].contains(&refusal),
            "{}",
            preset.name
        );
        assert!(
            ![&preset.confirmed, &preset.clock_confirmed].contains(&&Vec::new())
                && !preset.secret.is_empty(),
            "{}",
            preset.name
        );
    }
}

#[test]
fn every_preset_has_five_vectors_of_which_two_are_refused() {
    for name in Preset::names() {
        let (valid, refused): (Vec<&Value>, Vec<&Value>) = VECTORS
            .iter()
            .filter(|vector| text(vector, "provider") == name)
            .partition(|vector| ["valid", "challenge"].contains(&text(vector, "expect")));
        let counts = (valid.len(), refused.len());
        assert!(
            counts.0 + counts.1 >= 5 && counts.1 >= 2,
            "{name}: {counts:?}"
        );
    }
    assert!(Preset::names().count() >= 100 && VECTORS.len() >= 600);
}

#[test]
fn coverage_and_replay_guard_are_what_the_schemes_say() {
    for preset in Preset::all() {
        let least = preset
            .schemes
            .iter()
            .map(|scheme| scheme.coverage())
            .min()
            .unwrap();
        assert_eq!(preset.covers, least, "{} covers", preset.name);
        let covers_all = least == sekali_verify::Coverage::Body;
        assert_eq!(
            covers_all,
            preset.uncovered.is_empty(),
            "{} uncovered",
            preset.name
        );
        assert_eq!(
            preset.id_signed,
            preset.signs_ids(),
            "{} id_signed",
            preset.name
        );
        let guard = covers_all && !preset.id_signed && preset.batch.is_empty();
        assert_eq!(guard, preset.replay_guard, "{} replay_guard", preset.name);
    }
}

/// With `secrets_query`, a request is worth a new look-up only if a verifier without secrets finds
/// its signature.
#[test]
fn a_genuine_request_has_a_wrong_signature_for_a_verifier_without_secrets() {
    let mut checked = 0;
    for vector in VECTORS.iter() {
        let mut case = Case::new(vector);
        let schemes = &case.preset.schemes;
        if case.verify().is_err() || schemes.iter().any(|scheme| scheme.has_outside_keys()) {
            continue;
        }

        let (settings, window) = (case.verifier.settings().clone(), case.verifier.window());
        case.verifier = Verifier::new(schemes, &[], settings, window).unwrap();
        let verdict = case.verify().map(drop);
        let is_wrong = matches!(
            verdict,
            Err(Rejection::Signature(
                SignatureProblem::WrongSignature | SignatureProblem::UntrustedKey
            ))
        );
        assert!(is_wrong, "{}: {verdict:?}", vector["provider"]);
        checked += 1;
    }
    assert!(checked > 100, "{checked}");
}
