//! Looking for events by what their bodies say.
//!
//! No index knows that. So the newest events that match otherwise are read one part after the other, up to a bound, and the
//! page says where it goes on. A search sees what a person sees: nobody can find out a private value by asking for it.

use sekali::store::{EventPage, ReadEvents, StoredEvent};

use super::Admin;
use super::acts::Actor;
use super::input::Which;
use super::problem::Problem;
use crate::body::shown;
use crate::hidden::hide_in_rows;

/// How many events are looked at for one page.
const MOST: usize = 1_000;
/// How many are read at once.
const AT_ONCE: i64 = 200;
/// The longest text.
const LONGEST: usize = 200;

impl Admin {
    /// Lists events, newest first; to search bodies is to look at them, and is recorded.
    pub(super) async fn events(&self, by: &Actor, which: &Which) -> Result<EventPage, Problem> {
        let private = &self.settings.private;
        let Some(text) = &which.text else {
            let mut page = self.store.read(which.page()?).await?;
            hide_in_rows(&mut page.events, &self.store, private).await?;
            return Ok(page);
        };
        let others = Which {
            text: None,
            ..which.clone()
        };
        let mut list = others.page()?;
        if text.len() > LONGEST {
            return Err(Problem::invalid(format!(
                "text: write {LONGEST} bytes at most"
            )));
        }
        self.note_search(by, &list.filter).await?;
        let (wanted, text) = (list.limit as usize, text.to_lowercase());
        let (mut found, mut looked_at) = (EventPage::default(), 0);
        list.limit = AT_ONCE;
        while looked_at < MOST {
            let part = self.store.read(list.clone()).await?;
            let seqs = part.events.iter().map(|event| event.seq).collect();
            let (events, read) = self.store.read(ReadEvents { seqs }).await?;
            looked_at += AT_ONCE as usize;
            // Bodies that are long take more than one turn.
            let is_whole = read == part.events.len();
            found.next = match part.events.get(read.saturating_sub(1)) {
                Some(last) if !is_whole => Some(last.seq),
                _ => part.next,
            };
            let says = |event: &StoredEvent| {
                let body = event.body.as_deref().unwrap_or_default();
                let body = shown(body, private);
                body.to_lowercase().contains(&text)
            };
            // Long bodies take a moment, in which deliveries are answered as well.
            let rows = tokio::task::block_in_place(|| {
                events
                    .into_iter()
                    .filter(says)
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
            list.before_seq = found.next;
        }
        hide_in_rows(&mut found.events, &self.store, private).await?;
        Ok(found)
    }
}
