//! Finds the page before a page of events.
//!
//! The store lists events only backwards from a cursor. So this reads growing ranges of sequence
//! numbers above the page, until they hold enough matching events for another one.

use sekali_engine::store::EventFilter;
use sekali_status::reports::ListEvents;
use serde::Deserialize;

use crate::input::EventQuery;
use crate::problem::Problem;
use crate::state::ConsoleState;

/// After this many reads, the newest page has to do.
const MAX_READS: usize = 50;

/// A request for the page that ends just above an event.
#[derive(Deserialize)]
pub(super) struct NewerPage {
    pub(super) after: Option<i64>,
}

/// Returns the `before` of the page that ends just above `after`, or `None` for the newest page.
pub(super) async fn page_above(
    console: &ConsoleState,
    which: &EventQuery,
    after: i64,
) -> Result<Option<i64>, Problem> {
    let mut find = which.page()?;
    let newest = ListEvents {
        filter: EventFilter::default(),
        before_seq: None,
        limit: 1,
    };
    let newest = console.store.read(newest).await?.events.pop();
    let last = newest.map_or(0, |event| event.seq);

    let page_len = find.list.limit as usize;
    let mut found = Vec::new();
    // The present range is `start + 1..start + len`, and its part from `below` on is done.
    let (mut start, mut len) = (after.clamp(0, last), find.list.limit + 1);
    let mut below = start + len;
    for _ in 0..MAX_READS {
        find.list.before_seq = Some(below);
        let page = console.store.read(find.clone()).await?;
        found.extend(
            page.events
                .iter()
                .map(|event| event.seq)
                .filter(|seq| *seq > start),
        );
        if let Some(next) = page.next.filter(|next| *next > start + 1) {
            below = next;
            continue;
        }

        found.sort_unstable();
        start += len - 1;
        match found.get(page_len - 1) {
            Some(top) if *top < last => return Ok(Some(top + 1)),
            _ if start >= last => break,
            _ => len *= 4,
        }
        below = start + len;
    }
    Ok(None)
}
