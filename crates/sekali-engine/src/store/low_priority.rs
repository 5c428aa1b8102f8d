//! Lets live events go ahead of imported objects in a destination's queue.
//!
//! An import can write a million messages at once, and a customer who pays a moment later must not
//! wait for them. So an imported object's message has *low priority*: a claim takes it only if its
//! destination has nothing else that is due. The price is that a lasting backlog of live events
//! keeps these messages waiting, which `status` reports like any other backlog.
//!
//! Such a message is a scheduled row whose `next_attempt_at` is [`LOW_PRIORITY_MS`]. It gets there
//! when it is written, when its hold ends, and when a retry comes due during a backlog.
//!
//! Only applications get imported objects, and they order events by their sort keys. So overtaking
//! changes no result.

use sekali_model::headers;
use sekali_sources::{CHANGED_BACK_HEADER, IMPORTED, ORIGIN_HEADER};

/// Sentinel for a message's `next_attempt_at`: due, but after all other messages.
///
/// It is below every low-water mark, so the ordinary search for due rows never finds it. The poller
/// does, and counts it as due.
pub const LOW_PRIORITY_MS: i64 = -1;

/// Returns whether these stored headers are those of an imported object.
pub(crate) fn is_imported(stored_headers: &str) -> bool {
    // This saves decoding the headers of every webhook.
    if !stored_headers.contains(ORIGIN_HEADER) {
        return false;
    }
    let headers = headers::read(stored_headers);
    let origin = headers.get(ORIGIN_HEADER);
    origin.is_some_and(|origin| origin == IMPORTED) && !headers.contains_key(CHANGED_BACK_HEADER)
}
