//! Scans all events that match a filter, oldest first.

use anyhow::anyhow;
use clap::Args;
use indicatif::ProgressBar;
use sekali_db::Store;
use sekali_engine::store::{EventFilter, FindSpan, NextEvents};
use sekali_sources::Filter as PayloadFilter;
use sekali_status::reports::{EventWithBody, ReadEvents};
use sekali_terminal::output;
use sekali_try::where_filter::matches_where;

use super::filter::FilterArgs;

/// How many sequence numbers one query returns at most.
const PAGE_SIZE: usize = 5_000;

/// The filter options, plus a jq filter on the body.
#[derive(Debug, Args)]
pub(super) struct EventSelection {
    #[command(flatten)]
    pub(super) filter: FilterArgs,
    /// Only events whose body matches this jq filter, such as '.data.status == "paid"'
    #[arg(long = "where", value_name = "JQ")]
    pub(super) payload: Option<String>,
}

impl EventSelection {
    /// Starts a scan at the oldest event.
    pub(super) async fn scan<'s>(&self, store: &'s Store) -> anyhow::Result<EventScan<'s>> {
        let payload = self
            .payload
            .as_deref()
            .map(PayloadFilter::parse)
            .transpose()
            .map_err(|problem| anyhow!("--where: {problem}"))?;
        let filter = self.filter.to_filter()?;
        let span = FindSpan {
            filter: filter.clone(),
        };
        let (from, below) = store.read(span).await?;
        Ok(EventScan {
            store,
            filter,
            payload,
            from,
            below,
            progress: ProgressBar::new_spinner(),
        })
    }
}

/// A cursor over the matching events.
pub(super) struct EventScan<'s> {
    store: &'s Store,
    filter: EventFilter,
    payload: Option<PayloadFilter>,
    from: i64,
    below: i64,
    progress: ProgressBar,
}

impl EventScan<'_> {
    /// Returns the next page of sequence numbers, or `None` at the end.
    async fn next_page(&mut self) -> anyhow::Result<Option<Vec<i64>>> {
        if self.from >= self.below {
            self.progress.finish_and_clear();
            return Ok(None);
        }
        let next = NextEvents {
            filter: self.filter.clone(),
            from: self.from,
            below: self.below,
            limit: PAGE_SIZE,
        };
        let (seqs, from) = self.store.read(next).await?;
        self.from = from;
        self.progress
            .set_message(format!("event #{from} of #{}", self.below));
        self.progress.tick();
        Ok(Some(seqs))
    }

    /// Returns the sequence numbers of the remaining events.
    pub(super) async fn seqs(mut self) -> anyhow::Result<Vec<i64>> {
        let mut seqs = Vec::new();
        if self.payload.is_some() {
            self.for_each(|event| {
                seqs.push(event.row.seq);
                Ok(())
            })
            .await?;
            return Ok(seqs);
        }
        while let Some(page) = self.next_page().await? {
            seqs.extend(page);
        }
        Ok(seqs)
    }

    /// Calls `visit` with each matching event, including its body.
    ///
    /// Skips an event with a damaged body and prints a note about it.
    /// Returns the number of those events.
    pub(super) async fn for_each(
        mut self,
        mut visit: impl FnMut(EventWithBody) -> anyhow::Result<()>,
    ) -> anyhow::Result<usize> {
        let mut damaged = 0;
        while let Some(mut seqs) = self.next_page().await? {
            while !seqs.is_empty() {
                let read = ReadEvents { seqs: seqs.clone() };
                let (events, scanned) = self.store.read(read).await?;
                seqs.drain(..scanned);
                for event in events {
                    if event.body_damaged {
                        damaged += 1;
                        output::note(&format!(
                            "skipped {} (#{}): its stored body or its headers are damaged",
                            event.row.event_id, event.row.seq
                        ));
                    } else if matches_where(
                        self.payload.as_ref(),
                        &event.row.event_id,
                        event.body.as_deref(),
                    ) {
                        visit(event)?;
                    }
                }
            }
        }
        Ok(damaged)
    }
}
