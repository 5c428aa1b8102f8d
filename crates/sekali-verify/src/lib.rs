//! Verifies webhook signatures. Signature schemes are declared as data.
//!
//! - A [`Scheme`] describes what a provider signs and where it puts the signature.
//! - A [`Preset`] describes a provider: its schemes, handshakes and payload mapping.
//! - A [`Verifier`] checks a request against one source's schemes and returns a [`Verified`] body.
//! - A [`View`] reads ids and times from that body, using the strict [`json`] parser.
//!
//! The crate is synchronous and stateless, does no I/O and never reads a clock.
//! The caller passes in the current time and any fetched keys ([`KeyDocuments`]).
//!
//! ```
//! use bytes::Bytes;
//! use sekali_verify::{NoDocuments, Preset, Verify, Verifier, Request, Secret, Settings, Window};
//!
//! let github = Preset::find("github").ok_or("no such preset")?;
//! let secrets = [Secret::new("a-secret-that-both-sides-know")?];
//! let window = Window { past_ms: 300_000, future_ms: 300_000 };
//! let verifier = Verifier::new(&github.schemes, &secrets, Settings::default(), window)?;
//! let now_ms = 1_767_225_600_000;
//!
//! // The sender.
//! let body = Bytes::from_static(br#"{"action":"opened"}"#);
//! let headers = verifier.sign(&body, now_ms)?;
//!
//! // The receiver.
//! let verified = verifier.verify(&Request::post(&headers, &body), now_ms, &NoDocuments)?;
//! assert!(verified.covers_whole_body());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

// # Layers
//
// A module uses only modules on lower lines. A test compares the imports with this list.
//
// ```text
// diagnose
// preset
// handshake sign
// verifier
// fetched_keys signed_payload verify
// jwt message rejection signature
// context key map timestamp
// scheme view
// api batch place request structured
// documents json problem secret settings span times
// ```

pub mod api;
mod batch;
mod context;
mod diagnose;
mod documents;
mod fetched_keys;
mod handshake;
pub mod json;
mod jwt;
mod key;
mod map;
mod message;
mod place;
mod preset;
mod problem;
mod rejection;
mod request;
mod scheme;
mod secret;
mod settings;
mod sign;
mod signature;
mod signed_payload;
mod span;
mod structured;
mod times;
mod timestamp;
mod verifier;
mod verify;
mod view;

pub use batch::{Element, MAX_ELEMENTS, Pattern, TooManyElements, elements};
pub use diagnose::{Diagnosis, Finding, Suspect, diagnose};
pub use documents::{KeyDocument, KeyDocuments, NoDocuments};
pub use fetched_keys::{is_allowed, matches_label};
pub use handshake::{Handshake, Reply, all_hold};
pub use json::{Ambiguous, Json, JsonError, Pointer, PointerError, Text};
pub use map::{Change, EventIds, Map, Sequence, TimeOffset, VersionIs};
pub use place::{OneOrMany, Path, PathStep, Piece, ValueSource, ValueSources};
pub use preset::{AnswerForm, signs_values};
pub use preset::{
    AnswerRules, Claim, Customers, EntityNaming, Environment, EnvironmentMark, FieldKind,
    FieldValues, MapRule, Missing, PayloadForm, PayloadObject, PayloadStates, Payloads, Preset,
    PresetRules, Progress, Repeats, Retries, RetryTimestamp, Revision, SettingRule, ShownFields,
    Tick, Unusable, Vectors, Verb, signs_places, singular,
};
pub use problem::{SignatureProblem, TimestampProblem};
pub use rejection::Rejection;
pub use request::tail_segment;
pub use request::{Request, payload};
pub use scheme::IgnoredKey;
pub use scheme::{
    Algorithm, Condition, Coverage, Encoding, Entries, HeaderList, JwtRules, KeyForm, KeyUrl,
    MessageParameter, MessageRules, OutsideKeys, Part, RequestField, Scheme, Signature, Time,
    TimeUnit,
};
pub use secret::{Secret, WeakSecret};
pub use settings::Settings;
pub use sign::{CannotSign, Outgoing};
pub use signed_payload::SignedPayload;
pub use span::Span;
pub use times::{NumberUnit, WrittenTime, parse_any, parse_time};
pub use timestamp::Stale;
pub use timestamp::{StaleReason, Window};
pub use verifier::{CannotVerify, Verifier};
pub use verify::{Proof, Verified, Verify};
pub use view::{Decode, DocumentField, InnerPlace, Opening, Scalar, Unreadable, View};
