//! The markers in which 0.1.1 hid facts that now have columns. No other module knows them.
//!
//! | fact | column | marker |
//! | --- | --- | --- |
//! | origin | `origin` | `signature_valid = 0`, with an empty `payload_hash` if the key was imported |
//! | allowed effects | `allowed_effects` | `":effects":"rows"`, first among the stored headers |
//! | form of the key | `key_form` | `":key"` among the stored headers |
//! | overtaken | `overtaken_at` | the text of `error_message` |
//! | note of a retry | `webhook_outbox_attempts.kind` | `attempt = 0` |
//!
//! A column that is set decides. If it is null, an old node may have written the row, so the marker decides. The markers
//! are still written, because old nodes and users' SQL read them.

use std::borrow::Cow;

use sekali_model::event::NewEvent;
use sekali_model::facts::{AllowedEffects, EventOrigin, IdempotencyKeyForm};
use serde::Deserialize;

/// No header name starts with a colon, so no sender can set this member or `:key`, and `headers::read` skips both.
const ROWS_ONLY: &str = r#"{":effects":"rows""#;

/// Returns an event's origin. A delivery with a wrong signature never enters the inbox, so false was free as a marker.
pub fn origin(
    column: Option<EventOrigin>,
    signature_valid: Option<bool>,
    hash: &[u8],
) -> EventOrigin {
    column.unwrap_or(match (signature_valid, hash) {
        (Some(false), []) => EventOrigin::Imported,
        (Some(false), _) => EventOrigin::Reconciled,
        _ => EventOrigin::Webhook,
    })
}

/// Returns the effects that an event may run.
pub(crate) fn allowed_effects(column: Option<AllowedEffects>, headers: &str) -> AllowedEffects {
    column.unwrap_or(if headers.starts_with(ROWS_ONLY) {
        AllowedEffects::Rows
    } else {
        AllowedEffects::All
    })
}

/// Returns the form of an event's key.
pub(crate) fn key_form(column: Option<IdempotencyKeyForm>, headers: &str) -> IdempotencyKeyForm {
    #[derive(Deserialize)]
    struct LegacyMarkers {
        #[serde(rename = ":key")]
        key: String,
    }
    let marked = || {
        // Most events have no marker, and are spared the parser.
        let headers = headers.contains(":key").then_some(headers)?;
        IdempotencyKeyForm::from_column(&serde_json::from_str::<LegacyMarkers>(headers).ok()?.key)
    };
    column.or_else(marked).unwrap_or(IdempotencyKeyForm::Plain)
}

/// Returns the `signature_valid` to store for an event.
pub(crate) fn signature_valid(event: &NewEvent) -> Option<bool> {
    if event.origin == EventOrigin::Webhook {
        event.is_signed.then_some(true)
    } else {
        Some(false)
    }
}

/// The `signature_valid` and `payload_hash` to store for an imported key.
pub const IMPORTED: (i64, &[u8]) = (0, &[]);

/// Returns the headers to store for an event. Those of a released `NewEvent` have their markers already.
pub(crate) fn headers(event: &NewEvent) -> Cow<'_, str> {
    let prepend = |start: &str, object: &str| match object.strip_prefix('{') {
        Some("}") | None => format!("{start}}}").into(),
        Some(members) => format!("{start},{members}").into(),
    };
    let mut headers = Cow::Borrowed(&*event.headers);
    if let Some(form) = event.key_form.column()
        && key_form(None, &headers) != event.key_form
    {
        headers = prepend(&format!(r#"{{":key":"{form}""#), &headers);
    }
    if event.allowed_effects == AllowedEffects::Rows && !headers.starts_with(ROWS_ONLY) {
        headers = prepend(ROWS_ONLY, &headers);
    }
    headers
}

/// [`IS_WEBHOOK`] as a literal, for `concat!`.
macro_rules! is_webhook {
    () => {
        "(origin is null and coalesce(signature_valid, 1) <> 0)"
    };
}
pub(super) use is_webhook;

/// The SQL condition that a row of `webhook_inbox` came as a webhook.
pub const IS_WEBHOOK: &str = is_webhook!();

macro_rules! overtaken_message {
    () => {
        "a later event of the same entity was applied while this one waited for a row; a redrive would overwrite its values"
    };
}

/// The SQL condition that a row of `webhook_inbox` is a dead letter because it was overtaken. It is never null.
///
/// Only older nodes make such dead letters. Nothing clears `overtaken_at`, but every node sets `processed_at` when it finishes
/// an event, so the two differ after any later attempt.
pub const IS_OVERTAKEN: &str = concat!(
    "(processing_status = 'dead_letter' and coalesce(overtaken_at = processed_at or error_message = '",
    overtaken_message!(),
    "', false))"
);

/// The `attempt` to store for the note of a retry.
pub const RETRY_NOTE_ATTEMPT: i64 = 0;

/// The SQL condition that a row of `webhook_outbox_attempts` is the note of a retry. It is never null.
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
