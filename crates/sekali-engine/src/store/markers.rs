//! Legacy markers: the values by which 0.1.1 recorded facts about an event in fields with another
//! purpose.
//!
//! Each of these facts has a column. Only this module knows where 0.1.1 kept them, so other code
//! must read them through it. Do not add a marker: a new fact gets a column or a [detail
//! code](super::details).
//!
//! | fact | column | legacy marker |
//! | --- | --- | --- |
//! | origin | `origin` | `signature_valid = 0`, with an empty `payload_hash` if the key was imported |
//! | allowed effects | `allowed_effects` | `":effects":"rows"`, first among the stored headers |
//! | form of the key | `key_form` | `":key"` among the stored headers |
//! | overtaken | `overtaken_at` | the text of `error_message` |
//! | note of a retry | `webhook_outbox_attempts.kind` | `attempt = 0` |
//!
//! A column that is set decides. If it is null, an old node may have written the row, so the marker
//! decides. The markers are still written, because old nodes and users' SQL read them.

use std::borrow::Cow;

use sekali_model::event::NewEvent;
use sekali_model::facts::{AllowedEffects, EventOrigin, IdempotencyKeyForm};
use serde::Deserialize;

/// The start of the stored headers of an event that may run only row effects.
///
/// No header name starts with a colon, so no sender can set this member or `:key`, and
/// `headers::read` skips both.
const ROWS_ONLY: &str = r#"{":effects":"rows""#;

/// Returns how an event entered the inbox.
///
/// A delivery with a wrong signature never enters the inbox, so `signature_valid = 0` was free for
/// use as a marker.
pub fn origin(
    column: Option<EventOrigin>,
    signature_valid: Option<bool>,
    hash: &[u8],
) -> EventOrigin {
    if let Some(origin) = column {
        return origin;
    }

    if signature_valid != Some(false) {
        EventOrigin::Webhook
    } else if hash.is_empty() {
        EventOrigin::Imported
    } else {
        EventOrigin::Reconciled
    }
}

/// The SQL for whether the row `d` of `webhook_deliveries` records a request.
///
/// An imported object or a filled-in event has such a row too, and that table has no column for the
/// origin. A request nearly always has a signature, which spares the look at its event. An address
/// proves less, since the row that stores a filled-in event has that of the API.
#[macro_export]
macro_rules! is_request {
    () => {
        "(d.signature_valid is not null or (d.remote_address is not null and d.outcome <> 'accepted') \
         or coalesce((select i.signature_valid from webhook_inbox i where i.seq = d.inbox_seq), 1) <> 0)"
    };
}

/// Returns the effects that an event may run.
pub(crate) fn allowed_effects(column: Option<AllowedEffects>, headers: &str) -> AllowedEffects {
    match column {
        Some(allowed) => allowed,
        None if headers.starts_with(ROWS_ONLY) => AllowedEffects::Rows,
        None => AllowedEffects::All,
    }
}

/// Returns the form of an event's idempotency key.
pub(crate) fn key_form(column: Option<IdempotencyKeyForm>, headers: &str) -> IdempotencyKeyForm {
    column
        .or_else(|| key_form_in_headers(headers))
        .unwrap_or(IdempotencyKeyForm::Plain)
}

/// Reads the marker `":key"` from an event's stored headers.
fn key_form_in_headers(headers: &str) -> Option<IdempotencyKeyForm> {
    #[derive(Deserialize)]
    struct LegacyMarkers {
        #[serde(rename = ":key")]
        key: String,
    }

    // Most events have no marker, so avoid parsing their JSON.
    if !headers.contains(":key") {
        return None;
    }
    let markers: LegacyMarkers = serde_json::from_str(headers).ok()?;
    IdempotencyKeyForm::from_column(&markers.key)
}

/// Returns the `signature_valid` to store for an event.
pub(crate) fn signature_valid(event: &NewEvent) -> Option<bool> {
    if event.origin != EventOrigin::Webhook {
        // The legacy marker, which does not mean that a signature was wrong.
        Some(false)
    } else if event.is_signed {
        Some(true)
    } else {
        None
    }
}

/// The `signature_valid` and `payload_hash` to store for an imported key.
pub const IMPORTED: (i64, &[u8]) = (0, &[]);

/// Returns the headers to store for an event, with the legacy markers that it needs.
///
/// The headers of the released type `NewEvent` have their markers already, so a marker is only
/// added if it is missing.
pub(crate) fn headers(event: &NewEvent) -> Cow<'_, str> {
    let mut headers = Cow::Borrowed(&*event.headers);
    if let Some(form) = event.key_form.column()
        && key_form(None, &headers) != event.key_form
    {
        headers = prepend_member(&format!(r#"{{":key":"{form}""#), &headers).into();
    }

    // This marker is added last, because it is only recognized at the very start.
    if event.allowed_effects == AllowedEffects::Rows && !headers.starts_with(ROWS_ONLY) {
        headers = prepend_member(ROWS_ONLY, &headers).into();
    }
    headers
}

/// Adds a first member to a JSON object. `start` is the opening brace and that member.
fn prepend_member(start: &str, object: &str) -> String {
    match object.strip_prefix('{') {
        Some("}") | None => format!("{start}}}"),
        Some(members) => format!("{start},{members}"),
    }
}

/// Expands to [`IS_WEBHOOK`] as a literal, for `concat!`.
macro_rules! is_webhook {
    () => {
        "(origin is null and coalesce(signature_valid, 1) <> 0)"
    };
}
pub(super) use is_webhook;

/// The SQL condition that a row of `webhook_inbox` came as a webhook.
pub const IS_WEBHOOK: &str = is_webhook!();

/// Expands to the `error_message` that 0.1.1 gave an overtaken event.
macro_rules! overtaken_message {
    () => {
        "a later event of the same entity was applied while this one waited for a row; a redrive would overwrite its values"
    };
}

/// The SQL condition that a row of `webhook_inbox` is a dead letter because it was overtaken.
/// It is never null.
///
/// An event is overtaken if a later event of its entity was applied while it waited for a row.
/// Only older nodes make it a dead letter for that.
///
/// Nothing clears `overtaken_at`. But every node sets `processed_at` when it finishes an event, so
/// the two differ after any later attempt.
pub const IS_OVERTAKEN: &str = concat!(
    "(processing_status = 'dead_letter' and coalesce(overtaken_at = processed_at or error_message = '",
    overtaken_message!(),
    "', false))"
);

/// The `attempt` to store in the row of `webhook_outbox_attempts` that notes an operator's retry.
pub const RETRY_NOTE_ATTEMPT: i64 = 0;

/// The SQL condition that a row of `webhook_outbox_attempts` is the note of a retry.
/// It is never null.
pub const IS_RETRY_NOTE: &str = "coalesce(kind = 'retry_note', attempt = 0)";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_column_decides_and_otherwise_the_marker() {
        let marked = r#"{":effects":"rows",":key":"scoped","a":"b"}"#;
        assert_eq!(allowed_effects(None, marked), AllowedEffects::Rows);
        assert_eq!(
            allowed_effects(Some(AllowedEffects::Rows), "{}"),
            AllowedEffects::Rows
        );
        assert_eq!(key_form(None, marked), IdempotencyKeyForm::Scoped);
        assert_eq!(
            key_form(Some(IdempotencyKeyForm::Percent), marked),
            IdempotencyKeyForm::Percent
        );
        assert_eq!(origin(None, Some(false), b""), EventOrigin::Imported);
        assert_eq!(origin(None, Some(false), b"x"), EventOrigin::Reconciled);
        assert_eq!(origin(None, None, b"x"), EventOrigin::Webhook);
        assert_eq!(
            origin(Some(EventOrigin::Imported), None, b"x"),
            EventOrigin::Imported
        );
    }

    #[test]
    fn a_header_value_is_no_marker() {
        let headers = r#"{"a":"{\":effects\":\"rows\",\":key\":\"scoped\"}"}"#;
        assert_eq!(allowed_effects(None, headers), AllowedEffects::All);
        assert_eq!(key_form(None, headers), IdempotencyKeyForm::Plain);
    }
}
