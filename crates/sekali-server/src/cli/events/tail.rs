//! `sekali events tail`: events as they come, and again when they stand elsewhere.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use sekali::Store;
use sekali::store::EventRow;

use super::filter::FilterArgs;
use crate::cli::output::{self, or_dash, time};
use crate::cli::{ConfigArgs, DONE};
use crate::config::Config;
use crate::hidden::hide_in_rows;
use crate::run;

/// How often the inbox is asked.
const LOOKS_EVERY: Duration = Duration::from_millis(500);
/// How many of the newest events are looked at each time.
const NEWEST: i64 = 1000;

/// Show events as they come, until it is interrupted; one that is applied later is shown again then.
#[derive(Debug, Args)]
pub(crate) struct TailArgs {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    filter: FilterArgs,
    /// How many events that are there already are shown first
    #[arg(short = 'n', long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(0..=1000))]
    lines: u16,
    /// Print JSON, an event a line
    #[arg(long)]
    json: bool,
}

impl TailArgs {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        let config = self.config.load_about(self.filter.source.as_deref())?;
        let store = run::open_store(&config).await?;
        let mut seen = BTreeMap::new();
        let mut first = self.newest(&store, &config).await?;
        let old = first.len().saturating_sub(usize::from(self.lines));
        for event in first.drain(..old) {
            seen.insert(event.seq, event.status);
        }
        let mut events = first;
        loop {
            for event in events {
                let known = seen.insert(event.seq, event.status.clone());
                if known.as_ref() != Some(&event.status) {
                    self.show(&event)?;
                }
            }
            if output::is_closed() {
                return Ok(DONE);
            }
            while seen.len() > 2 * NEWEST as usize {
                seen.pop_first();
            }
            tokio::select! {
                () = tokio::time::sleep(LOOKS_EVERY) => {}
                () = output::reader_gone() => return Ok(DONE),
            }
            events = self.newest(&store, &config).await?;
            let is_flood = events.len() as i64 == NEWEST
                && !seen.is_empty()
                && events.iter().all(|event| !seen.contains_key(&event.seq));
            if is_flood {
                output::note("… more events came than are shown");
            }
        }
    }

    /// Reads the newest events that match, the oldest of them first.
    async fn newest(&self, store: &Store, config: &Config) -> anyhow::Result<Vec<EventRow>> {
        let mut events = store.read(self.filter.page(None, NEWEST)?).await?.events;
        events.reverse();
        if self.json {
            hide_in_rows(&mut events, store, config.private()).await?;
        }
        Ok(events)
    }

    fn show(&self, event: &EventRow) -> anyhow::Result<()> {
        if self.json {
            output::json_line(event)?;
        } else {
            let line = format!(
                "{}  {:<24} {:<28} {:<24} {} {}",
                time(event.received_at),
                event.status,
                event.event_id,
                event.event_type,
                or_dash(Some(&event.entity_id).filter(|id| !id.is_empty())),
                event.reason.as_deref().unwrap_or_default()
            );
            output::line(line.trim_end());
        }
        Ok(())
    }
}
