//! Writes the request to an application's handlers, and reads their answer.
//!
//! The handlers run in the user's application, inside one of the libraries in `libraries/`. Those
//! libraries share only the protocol with Sekali, which `docs/reference/app-protocol.md` specifies.
//! One conformance suite tests them all. A destination with `kind = "app"` and a forward with
//! `format = "app"` send the same request.
//!
//! This module opens no connections, and does not decide the order of events.
//!
//! # How the order reaches a library
//!
//! Requests are sent concurrently, so they can arrive in any order, and a library knows nothing
//! about providers. So the engine turns its decision about the order into a *sort key*, a text that
//! the library compares byte by byte in the user's transaction. `sekali_order::decide` creates the
//! key when the event is applied, or before it is forwarded.
//!
//! - A key never depends on a counter alone, because counters go back when a backup is restored.
//! - A new event can change how a tie between earlier events is broken.
//!   The events that move up then get higher keys, and are sent again.
//!
//! With `follow_states`, the `PaymentHistory` of each order is stored in `webhook_origins` under a
//! reserved name, and is locked with the batch. Whenever another event wins, that event gets a new
//! `HighestKey`. If it is an older event, it is sent again. An order can consist of several
//! entities, such as one for each payment attempt. The stored key then also names the order, and
//! this module gives the library the order in place of the entity.
//!
//! # Actions
//!
//! A request with an *action* asks for something other than the usual handling of an event.
//! Commands send those of [`LibraryAction`]. `serve` sends only `import` and `latest`, which
//! restrict an imported or fetched object to the `latest` handlers. The replay for a single handler
//! (`sekali_repair::handler_replay`) calls the application directly and queues no message, because
//! a queued message goes to all handlers.
//!
//! # What happens elsewhere
//!
//! - A library stores locks and the calls of tasks as rows of its two tables, so an application
//!   needs no migration for them.
//! - Each library has a *scope*, which knows which handler is running. A hook in the application's
//!   database layer asks the scope whether to include a statement in the transaction, to refuse it
//!   or to report it.
//! - Nodes collect the answers in memory, and merge them into one row for each application.
//!   `sekali_status::health` reads that row to report missing handlers.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hmac::{Hmac, KeyInit as _, Mac as _};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderValue};
use sekali_model::clock::Clock;
use sekali_model::handled::HandlerResults;
use sekali_model::placed::{HandlerPosition, SharedOrder};
use sekali_model::timings;
use sekali_order::time_key;
use serde::Serialize;
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use super::forward::{Call, Forwarder, scoped_key};
use super::outbox::Message;
use super::source::{
    CHANGED_BACK_HEADER, CREATED_HEADER, FETCHED, IMPORTED, ORIGIN_HEADER, Source,
};

mod answer;
mod refresh;
mod summary;

pub use answer::AppAnswer;
pub use answer::{AppReply, TooOld};
pub use refresh::SignedRequest;
pub use summary::{late_in, missed_in, read_summary, similar_pattern, summarize, summary_parts};

/// The version of the protocol.
const PROTOCOL: u8 = 1;
/// The version of a request with an action. A receiver without actions would ignore an unknown
/// field and handle the event as usual, but it refuses an unknown version.
const PROTOCOL_WITH_ACTIONS: u8 = 2;
/// The start of every signed text. No other signature of Sekali has this prefix.
const SIGNATURE_PREFIX: &str = "sekali-app-v1";
/// The destination that a forward's requests name.
pub const FORWARD: &str = "forward";

/// The client for an application whose handlers run in one of Sekali's libraries.
#[derive(Clone, Debug)]
pub struct AppProtocol {
    url: String,
    timeout: Duration,
    allow_private: bool,
    signer: Hmac<Sha256>,
    /// When the next request asks for the list of handlers, in milliseconds UTC.
    list_due_at_ms: Arc<AtomicI64>,
}

/// An event as an application's handlers get it.
#[derive(Clone, Debug)]
pub struct AppEvent {
    /// Its ids, headers and body.
    pub message: Message,
    /// Its place in the order of its entity.
    pub placed: HandlerPosition,
    /// The customer whom it concerns. Handlers without `lock` run one at a time for each.
    pub customer: Option<String>,
    /// Its version.
    pub version: Option<i64>,
    /// Its time, in nanoseconds UTC.
    pub occurred_at: Option<i64>,
    /// The event as JSON. Set only if the body is a form.
    pub document: Option<Box<RawValue>>,
    /// The destinations whose effect has `accept_fetched`.
    /// If the event's object was fetched, all of their handlers may still get it.
    pub accepted_by: Vec<String>,
    /// When a handler first asked this event to wait, in milliseconds UTC.
    pub first_wait_ms: Option<i64>,
}

impl AppEvent {
    /// Creates an event without a version, a time or a position.
    /// `source` is needed to convert a form to JSON, and for `customer` and `accepted_by`.
    pub fn new(message: Message, source: Option<&Source>) -> Self {
        let accepting = source
            .into_iter()
            .flat_map(|source| source.accepting_fetched(&message.event_type));
        Self {
            accepted_by: accepting.map(str::to_owned).collect(),
            document: source
                .and_then(|source| source.mapping.form_as_json(&message.headers, &message.body)),
            customer: source.and_then(|source| {
                source
                    .mapping
                    .read_customer_id(&message.headers, &message.body)
            }),
            message,
            placed: HandlerPosition::default(),
            version: None,
            occurred_at: None,
            first_wait_ms: None,
        }
    }

    /// Returns whether the event is the object of a bare notice, whose state has changed back.
    fn has_changed_back(&self) -> bool {
        let headers = &self.message.headers;
        let is_stored_as_import = headers
            .get(ORIGIN_HEADER)
            .is_some_and(|origin| origin == IMPORTED);
        is_stored_as_import && headers.contains_key(CHANGED_BACK_HEADER)
    }

    /// Returns the stored headers as the application gets them.
    fn shown_headers(&self) -> BTreeMap<&str, Cow<'_, str>> {
        let stored = self.message.headers.iter();
        let mut headers: BTreeMap<_, _> = stored
            .map(|(name, value)| (name.as_str(), String::from_utf8_lossy(value.as_bytes())))
            .collect();
        if self.has_changed_back() {
            headers.remove(CHANGED_BACK_HEADER);
            headers.insert(ORIGIN_HEADER, FETCHED.into());
        }
        headers
    }
}

/// What a command asks of the library, in place of handling an event. `serve` sends none of these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LibraryAction {
    /// Reports which handlers the event's receipt names, and writes nothing.
    Inspect,
    /// Runs this handler, if the event's receipt names other handlers but not this one.
    Only(String),
    /// Runs the handlers, and rolls back.
    Rollback,
}

/// One call of an application's handlers.
pub struct AppRequest<'r> {
    /// The name under which the application is called.
    pub destination: &'r str,
    /// The event for its handlers.
    pub event: &'r AppEvent,
    /// The `Idempotency-Key`, if the request is a forward.
    /// The sender then waits for the handlers' response.
    pub forward_key: Option<&'r str>,
    /// What the library is asked to do in place of the usual handling.
    pub action: Option<&'r LibraryAction>,
    /// Whether the library should list the application's handlers in its answer.
    pub wants_handlers: bool,
}

/// The first line of the request's body.
#[derive(Serialize)]
struct RequestHead<'r> {
    sekali: u8,
    #[serde(skip_serializing_if = "Option::is_none")]
    action: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    handler: Option<&'r str>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    wants_handlers: bool,
    destination: &'r str,
    key: &'r str,
    first_key: Option<String>,
    once_key: Option<&'r str>,
    latest_only: bool,
    wants_response: bool,
    source: &'r str,
    tenant: &'r str,
    id: &'r str,
    #[serde(rename = "type")]
    event_type: &'r str,
    entity_type: Option<&'r str>,
    entity: Option<&'r str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    customer: Option<&'r str>,
    version: Option<i64>,
    time: Option<String>,
    received_at: Option<String>,
    attempt: i64,
    #[serde(skip_serializing_if = "Option::is_none")]
    waited_ms: Option<i64>,
    headers: BTreeMap<&'r str, Cow<'r, str>>,
    order: RequestOrder<'r>,
    #[serde(skip_serializing_if = "Option::is_none")]
    document: Option<&'r RawValue>,
}

#[derive(Serialize)]
struct RequestOrder<'r> {
    entity: String,
    position: &'r str,
    time: String,
}

impl AppRequest<'_> {
    /// Describes the reply to this request for the observer.
    pub fn handled<'a>(&'a self, reply: &'a AppReply) -> HandlerResults<'a> {
        HandlerResults {
            destination: self.forward_key.is_none().then_some(self.destination),
            source: &self.event.message.source,
            event_type: &self.event.message.event_type,
            received_at: self.event.message.received_at,
            is_for_all: !self.is_latest_only(),
            is_done: reply.result.is_ok(),
            report: &reply.report,
        }
    }

    /// Returns the action that restricts an imported or fetched object to the `latest` handlers, or
    /// `None` if all handlers may get it.
    fn restricting_action(&self) -> Option<&'static str> {
        // The other handlers have had this state, so `accept_fetched` does not apply to it.
        if self.event.has_changed_back() {
            return Some("latest");
        }

        let origin = self.event.message.headers.get(ORIGIN_HEADER)?;
        let is_accepted = self
            .event
            .accepted_by
            .iter()
            .any(|id| id == self.destination);

        // Without an action, a library makes a resend wait for the receipt of the event's first
        // request. A fetched event may have no such receipt, because the effect may have gained
        // `accept_fetched` since. So its resend always has the action.
        if origin == FETCHED && (!is_accepted || self.event.placed.is_latest_only) {
            Some("latest")
        } else if origin == IMPORTED {
            Some("import")
        } else {
            None
        }
    }

    fn is_latest_only(&self) -> bool {
        self.event.placed.is_latest_only || self.restricting_action().is_some()
    }

    /// Returns the text that distinguishes this request from the event's ordinary one, or `None` if
    /// it is the ordinary one.
    ///
    /// The text is part of the receipt's key.
    /// Without it, the library would take a resend or a forced replay for a duplicate.
    fn repeat(&self) -> Option<String> {
        let HandlerPosition {
            sort_key,
            replayed_at,
            is_latest_only,
        } = &self.event.placed;
        if *is_latest_only {
            Some(sort_key.clone())
        } else if let Some(action) = self.restricting_action() {
            Some(format!("{action}{}", replayed_at.unwrap_or(0)))
        } else {
            replayed_at.map(|at| at.to_string())
        }
    }

    /// Returns the key of the application's receipt.
    /// It is derived from nothing that a restore or a redrive changes.
    fn key(&self) -> String {
        self.key_of(&self.repeat().unwrap_or_default())
    }

    fn key_of(&self, repeat: &str) -> String {
        let Message {
            source,
            scope,
            event_id,
            ..
        } = &self.event.message;
        // Only the destination may contain a newline, and it is last.
        let parts = format!(
            "{source}\n{scope}\n{event_id}\n{repeat}\n{}",
            self.destination
        );
        hex::encode(Sha256::digest(parts))
    }

    /// Returns the key that a plain forward would have sent, unless the event is meant to run
    /// again.
    fn once_key(&self) -> Option<String> {
        let Message {
            source,
            scope,
            event_id,
            ..
        } = &self.event.message;
        if self.repeat().is_some() {
            return None;
        }
        Some(match self.forward_key {
            Some(key) => key.to_owned(),
            None => scoped_key(source, scope, event_id),
        })
    }

    /// Writes the head as one line of JSON, followed by the event's raw body.
    fn body(&self, key: &str, once_key: Option<&str>, now_ms: i64) -> serde_json::Result<Vec<u8>> {
        let AppEvent {
            message,
            placed,
            customer,
            version,
            occurred_at,
            document,
            first_wait_ms,
            ..
        } = self.event;
        let Message {
            source,
            scope,
            entity_type,
            entity_id,
            ..
        } = message;
        let has_entity = !entity_id.is_empty();
        let entity = format!("{source}\n{scope}\n{entity_type}\n{entity_id}");

        // If two imported objects have the same key, the one that was created later wins, not the
        // one that was read later.
        let created_at = message
            .headers
            .get(CREATED_HEADER)
            .and_then(|value| value.to_str().ok()?.parse().ok());
        let order = match SharedOrder::parse(&placed.sort_key) {
            None => RequestOrder {
                entity: hex::encode(Sha256::digest(&entity)),
                position: &placed.sort_key,
                // As for rows, the greater entity wins at equal times.
                time: time_key(created_at.or(*occurred_at), message.received_at)
                    + &hex::encode(entity),
            },
            // With `follow_states`, the library compares all events of the order, as if they were
            // about one entity.
            Some(SharedOrder { position, id, time }) => RequestOrder {
                entity: hex::encode(Sha256::digest(id)),
                position,
                time: format!("{time}{id}"),
            },
        };

        let (sekali, action, handler) = match self.action {
            None if let Some(action) = self.restricting_action() => {
                (PROTOCOL_WITH_ACTIONS, Some(action), None)
            }
            None => (PROTOCOL, None, None),
            Some(LibraryAction::Inspect) => (PROTOCOL_WITH_ACTIONS, Some("inspect"), None),
            Some(LibraryAction::Only(name)) => (PROTOCOL_WITH_ACTIONS, Some("only"), Some(&**name)),
            Some(LibraryAction::Rollback) => (PROTOCOL_WITH_ACTIONS, Some("rollback"), None),
        };

        let head = RequestHead {
            sekali,
            action,
            handler,
            wants_handlers: self.wants_handlers,
            destination: self.destination,
            key,
            first_key: self.repeat().map(|_| self.key_of("")),
            once_key,
            latest_only: self.is_latest_only(),
            wants_response: self.forward_key.is_some() && !self.is_latest_only(),
            source,
            tenant: scope,
            id: &message.event_id,
            event_type: &message.event_type,
            entity_type: has_entity.then_some(entity_type),
            entity: has_entity.then_some(entity_id),
            customer: customer.as_deref(),
            version: *version,
            time: occurred_at.and_then(|at| rfc3339(at / 1000)),
            received_at: rfc3339(message.received_at.saturating_mul(1000)),
            attempt: message.attempt,
            waited_ms: first_wait_ms.map(|since_ms| now_ms.saturating_sub(since_ms).max(0)),
            headers: self.event.shown_headers(),
            order,
            document: document.as_deref(),
        };

        let mut body = serde_json::to_vec(&head)?;
        // The head must be one line. `document` is copied as it is, and valid JSON has raw line
        // breaks only between its tokens.
        body.retain(|byte| *byte != b'\n');
        body.push(b'\n');
        body.extend_from_slice(&message.body);
        Ok(body)
    }
}

/// Formats a time with six decimals, which every language can parse.
fn rfc3339(microseconds: i64) -> Option<String> {
    let at = jiff::Timestamp::from_microsecond(microseconds).ok()?;
    Some(format!("{at:.6}"))
}

impl AppProtocol {
    pub(crate) fn new(
        url: &str,
        secret: &[u8],
        timeout: Duration,
        allow_private: bool,
    ) -> Result<Self, String> {
        if secret.trim_ascii().is_empty() {
            return Err("secret: it is empty; generate one with: openssl rand -hex 32".into());
        }
        Ok(Self {
            url: url.to_owned(),
            timeout,
            allow_private,
            signer: Hmac::new_from_slice(secret).map_err(|problem| format!("secret: {problem}"))?,
            list_due_at_ms: Arc::default(),
        })
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }

    pub(crate) fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Returns whether a request that starts now should ask for the list of handlers.
    /// If so, it also schedules the next turn.
    ///
    /// The list may be long, so only one request in each [`timings::LIST_HANDLERS`] asks for it.
    pub fn takes_turn_to_list(&self, now_ms: i64) -> bool {
        let next = |due_at_ms| (now_ms >= due_at_ms).then(|| now_ms + timings::LIST_HANDLERS.ms());
        self.list_due_at_ms
            .try_update(Ordering::Relaxed, Ordering::Relaxed, next)
            .is_ok()
    }

    /// Sends a request and reads its answer.
    pub async fn send(
        &self,
        request: &AppRequest<'_>,
        forwarder: &dyn Forwarder,
        clock: &Clock,
    ) -> AppReply {
        let key = request.key();
        let answer = match self.call(request, &key, clock.now_ms()) {
            Ok(call) => forwarder.call(call).await,
            Err(problem) => Err(problem),
        };
        if answer.is_err() {
            // An application that comes back may have other handlers, so the next request asks for
            // the list.
            self.list_due_at_ms.store(0, Ordering::Relaxed);
        }

        let reply = AppReply::read(
            answer,
            &key,
            &request.event.message.event_type,
            clock.now_ms(),
        );
        if request.event.has_changed_back() {
            // The handlers in `withheld` have had this state already, so they miss nothing.
            reply.done_if_unsupported()
        } else if request.event.placed.is_latest_only {
            reply
        } else {
            reply.unless_withheld()
        }
    }

    /// Builds the signed HTTP request.
    fn call(&self, request: &AppRequest<'_>, key: &str, now_ms: i64) -> Result<Call, String> {
        let once_key = request.once_key();
        let body = request
            .body(key, once_key.as_deref(), now_ms)
            .map_err(|error| error.to_string())?;
        let signature = self.sign(now_ms / 1000, &body);

        // Web frameworks do not parse a body of this type, so the library gets the bytes that were
        // signed.
        let mut headers = HeaderMap::from_iter([(
            CONTENT_TYPE,
            HeaderValue::from_static("application/octet-stream"),
        )]);
        for (name, value) in [
            ("sekali-signature", Some(signature.as_str())),
            ("idempotency-key", once_key.as_deref()),
            ("traceparent", request.event.message.traceparent.as_deref()),
        ] {
            if let Some(value) =
                value.and_then(|value| HeaderValue::from_bytes(value.as_bytes()).ok())
            {
                headers.insert(name, value);
            }
        }

        Ok(Call {
            url: self.url.clone(),
            headers,
            body: Bytes::from(body),
            timeout: self.timeout,
            allow_private: self.allow_private,
        })
    }

    fn sign(&self, seconds: i64, body: &[u8]) -> String {
        let digest = self.mac(SIGNATURE_PREFIX, seconds, body).finalize();
        format!("t={seconds},v1={}", hex::encode(digest.into_bytes()))
    }

    fn mac(&self, prefix: &str, seconds: i64, body: &[u8]) -> Hmac<Sha256> {
        let start = format!("{prefix}\n{seconds}\n");
        self.signer.clone().chain_update(start).chain_update(body)
    }
}

#[cfg(test)]
mod tests {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use sekali_model::event::StoredAnswer;
    use sekali_model::reason::Reason;
    use serde_json::Value;

    use super::*;

    fn vectors() -> Value {
        serde_json::from_str(include_str!("../../../libraries/vectors.json")).unwrap()
    }

    #[test]
    fn the_request_is_that_of_the_vectors() {
        let vectors = vectors();
        let vector = &vectors["requests"][0];
        let decode = |text: &Value| BASE64_STANDARD.decode(text.as_str().unwrap()).unwrap();
        let message = Message {
            id: "msg_1".into(),
            source: "stripe".into(),
            scope: "acct_1".into(),
            event_id: "evt_1".into(),
            event_type: "customer.subscription.updated".into(),
            entity_type: "subscription".into(),
            entity_id: "sub_ü".into(),
            topic: None,
            headers: HeaderMap::from_iter([(
                CONTENT_TYPE,
                HeaderValue::from_static("application/json"),
            )]),
            body: decode(&vector["event"]["body"]).into(),
            is_stale: false,
            attempt: 2,
            received_at: 1_767_225_600_500,
            traceparent: None,
        };
        let sort_key =
            "10.e20000000000002.g98867251edfa0001.g8000000000000001.10.12.6576745f31.".into();
        let event = AppEvent {
            placed: HandlerPosition {
                sort_key,
                ..HandlerPosition::default()
            },
            version: Some(9_007_199_254_740_993),
            occurred_at: Some(1_767_225_600_000_000_000),
            ..AppEvent::new(message, None)
        };
        let request = AppRequest {
            destination: "shop",
            event: &event,
            forward_key: None,
            action: None,
            wants_handlers: false,
        };

        let secret = vectors["secret"].as_str().unwrap();
        let app =
            AppProtocol::new("http://127.0.0.1/", secret.as_bytes(), Duration::MAX, false).unwrap();
        let call = app
            .call(
                &request,
                &request.key(),
                vector["now"].as_i64().unwrap() * 1000,
            )
            .unwrap();

        assert_eq!(
            String::from_utf8_lossy(&call.body),
            String::from_utf8_lossy(&decode(&vector["body"]))
        );
        assert_eq!(
            call.headers["sekali-signature"],
            vector["signature"].as_str().unwrap()
        );
    }

    #[test]
    fn the_answers_of_the_vectors_are_understood() {
        let vectors = vectors();
        let key = vectors["requests"][0]["event"]["key"].as_str().unwrap();
        let event_type = vectors["requests"][0]["event"]["type"].as_str().unwrap();
        for vector in vectors["answers"].as_array().unwrap() {
            let answer = Ok(StoredAnswer::json(&vector["answer"]));
            let (reason, shown) = match AppReply::read(answer, key, event_type, 0).result {
                Ok(answer) => (answer.reason, answer.summary),
                Err(failure) => (Some(failure.reason), failure.message),
            };
            assert_eq!(reason.map(Reason::code), vector["reason"].as_str());
            assert_eq!(shown, vector["shown"]);
        }
    }
}
