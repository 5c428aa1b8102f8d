//! Going through all events that are meant, from the oldest to the newest.

use anyhow::anyhow;
use clap::Args;
use indicatif::ProgressBar;
use sekali::Store;
use sekali::effect::Filter as PayloadFilter;
use sekali::store::{EventFilter, FindSpan, NextEvents, ReadEvents, StoredEvent};

use super::filter::FilterArgs;
use crate::cli::matches_where;

/// How many numbers are asked for at once.
const LEN: usize = 5_000;

/// Which events, also by what their bodies say.
#[derive(Debug, Args)]
pub(super) struct EventSelection {
    #[command(flatten)]
    pub(super) filter: FilterArgs,
    /// Only events for whose bodies this filter of jq holds: '.data.status == "paid"'
    #[arg(long = "where", value_name = "JQ")]
    pub(super) payload: Option<String>,
}

impl EventSelection {
    /// Begins at the oldest event.
    pub(super) async fn walk<'s>(&self, store: &'s Store) -> anyhow::Result<EventScan<'s>> {
        let payload = self
            .payload
            .as_deref()
            .map(PayloadFilter::parse)
            .transpose()
            .map_err(|problem| anyhow!("--where: {problem}"))?;
        let filter = self.filter.meant()?;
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

/// A way through the events.
pub(super) struct EventScan<'s> {
    store: &'s Store,
    filter: EventFilter,
    payload: Option<PayloadFilter>,
    from: i64,
    below: i64,
    progress: ProgressBar,
}

impl EventScan<'_> {
    /// Returns the next numbers; none at the end.
    async fn numbers(&mut self) -> anyhow::Result<Option<Vec<i64>>> {
        if self.from >= self.below {
            self.progress.finish_and_clear();
            return Ok(None);
        }
        let next = NextEvents {
            filter: self.filter.clone(),
            from: self.from,
            below: self.below,
            limit: LEN,
        };
        let (seqs, from) = self.store.read(next).await?;
        self.from = from;
        self.progress
            .set_message(format!("event #{from} of #{}", self.below));
        self.progress.tick();
        Ok(Some(seqs))
    }

    /// Counts the events that are left.
    pub(super) async fn count(mut self) -> anyhow::Result<usize> {
        let mut count = 0;
        if self.payload.is_some() {
            self.each(|_| {
                count += 1;
                Ok(())
            })
            .await?;
            return Ok(count);
        }
        while let Some(seqs) = self.numbers().await? {
            count += seqs.len();
        }
        Ok(count)
    }

    /// Reads each event with its body and does something with it.
    pub(super) async fn each(
        mut self,
        mut act: impl FnMut(StoredEvent) -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        while let Some(mut seqs) = self.numbers().await? {
            while !seqs.is_empty() {
                let read = ReadEvents { seqs: seqs.clone() };
                let (events, looked_at) = self.store.read(read).await?;
                seqs.drain(..looked_at);
                for event in events {
                    if matches_where(
                        self.payload.as_ref(),
                        &event.row.event_id,
                        event.body.as_deref(),
                    ) {
                        act(event)?;
                    }
                }
            }
        }
        Ok(())
    }
}
