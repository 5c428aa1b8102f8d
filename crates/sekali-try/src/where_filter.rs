//! The option `--where`, with which commands choose events by their bodies.

use sekali_sources::Filter;
use sekali_terminal::output;

/// Returns whether an event matches `--where`. Prints a note if the filter does not finish.
pub fn matches_where(filter: Option<&Filter>, event_id: &str, body: Option<&[u8]>) -> bool {
    filter.is_none_or(|filter| {
        filter.try_choose(body).unwrap_or_else(|problem| {
            output::note(&format!("skipped {event_id}: {problem}"));
            false
        })
    })
}
