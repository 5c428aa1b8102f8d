//! Lists events, and searches their bodies for text.
//!
//! Bodies have no index. A search reads the newest events that match the other filters, in batches
//! and up to a limit, and returns a cursor for the next page. It searches the redacted bodies, so
//! it cannot be used to guess private values.

use sekali_access::actor::Actor;
use sekali_status::reports::{EventPage, EventWithBody, ReadEvents};

use super::auth::expect_content;
use super::input::EventQuery;
use super::problem::Problem;
use super::state::ConsoleState;

/// The most events that are searched for one page.
const MAX_SCANNED: usize = 1_000;
/// The number of events read at once.
const BATCH_LEN: i64 = 200;
const MAX_TEXT_BYTES: usize = 200;

impl ConsoleState {
    /// Lists events, newest first. A text search reads bodies, so it is recorded in the audit log.
    pub(super) async fn events(
        &self,
        actor: &Actor,
        query: &EventQuery,
    ) -> Result<EventPage, Problem> {
        let audience = self.audience(&actor.person);
        let Some(text) = &query.text else {
            let mut page = self.store.read(query.page()?).await?;
            audience.redact_rows(&mut page.events, &self.store).await?;
            return Ok(page);
        };

        expect_content(&actor.person)?;
        let mut find = query.page()?;
        if text.len() > MAX_TEXT_BYTES {
            return Err(Problem::invalid(format!(
                "text: must be at most {MAX_TEXT_BYTES} bytes"
            )));
        }
        self.audit_search(actor, &find.list.filter).await?;

        let wanted = find.list.limit as usize;
        let text = text.to_lowercase();
        let mut found = EventPage::default();
        let mut scanned = 0;
        find.list.limit = BATCH_LEN;
        while scanned < MAX_SCANNED {
            let batch = self.store.read(find.clone()).await?;
            let seqs = batch.events.iter().map(|event| event.seq).collect();
            let (events, read) = self.store.read(ReadEvents { seqs }).await?;
            scanned += BATCH_LEN as usize;

            // If the bodies are large, the store returns only some of them.
            // The search then continues after the last one read.
            let is_whole = read == batch.events.len();
            found.next = match batch.events.get(read.saturating_sub(1)) {
                Some(last) if !is_whole => Some(last.seq),
                _ => batch.next,
            };

            let damaged = events.iter().filter(|event| event.body_damaged);
            found.damaged.extend(damaged.map(|event| event.row.seq));
            let matches = |event: &EventWithBody| {
                let body = event.body.as_deref().unwrap_or_default();
                let body = self.shown_body(&event.row.source, body);
                body.to_lowercase().contains(&text)
            };
            // Searching large bodies is slow, and must not block deliveries on this thread.
            let rows = tokio::task::block_in_place(|| {
                events
                    .into_iter()
                    .filter(matches)
                    .map(|event| event.row)
                    .collect::<Vec<_>>()
            });
            found.events.extend(rows);

            if found.events.len() >= wanted {
                found.events.truncate(wanted);
                found.next = found.events.last().map(|row| row.seq);
                break;
            }
            if found.next.is_none() {
                break;
            }
            find.list.before_seq = found.next;
        }

        audience.redact_rows(&mut found.events, &self.store).await?;
        Ok(found)
    }
}
