//! `sekali events tail`: prints each event when it arrives, and again when its status or its result
//! changes.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use sekali_db::Store;
use sekali_model::text::{or_dash, time};
use sekali_node::config::Config;
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_status::display::format::origin_mark;
use sekali_status::display::redact::Audience;
use sekali_status::reports::EventRow;
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;

use super::filter::ListFilterArgs;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How many of the newest events each poll reads.
const POLL_LIMIT: i64 = 1000;

#[derive(Debug, Args)]
pub(crate) struct TailArgs {
    #[command(flatten)]
    config: ConfigArgs,
    #[command(flatten)]
    filter: ListFilterArgs,
    /// Number of existing events to show first
    #[arg(short = 'n', long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(0..=1000))]
    lines: u16,
    /// Print JSON, one event per line
    #[arg(long)]
    json: bool,
}

impl TailArgs {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        let config = self
            .config
            .load_for_source(self.filter.common.source.as_deref())?;
        let store = run::open_store(&config).await?;

        // The events before the last `--lines` count as already shown, so they are printed only if
        // they change.
        let mut seen = BTreeMap::new();
        let mut first = self.newest(&store, &config).await?;
        let old = first.len().saturating_sub(usize::from(self.lines));
        for event in first.drain(..old) {
            seen.insert(event.seq, (event.status, event.result.kind));
        }

        let mut events = first;
        loop {
            for event in events {
                let state = (event.status.clone(), event.result.kind);
                if seen.insert(event.seq, state.clone()) != Some(state) {
                    self.show(&event)?;
                }
            }
            if output::is_closed() {
                return Ok(DONE);
            }

            while seen.len() > 2 * POLL_LIMIT as usize {
                seen.pop_first();
            }
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL) => {}
                () = output::reader_gone() => return Ok(DONE),
            }
            events = self.newest(&store, &config).await?;

            // A full page of unseen events means that others have probably passed between two
            // polls.
            let is_flood = events.len() as i64 == POLL_LIMIT
                && !seen.is_empty()
                && events.iter().all(|event| !seen.contains_key(&event.seq));
            if is_flood {
                output::note("… events are arriving too fast; some are not shown");
            }
        }
    }

    /// Reads the newest matching events, in ascending order.
    async fn newest(&self, store: &Store, config: &Config) -> anyhow::Result<Vec<EventRow>> {
        let mut events = store
            .read(self.filter.page(None, POLL_LIMIT)?)
            .await?
            .events;
        events.reverse();
        if self.json {
            Audience::with_content(config.private())
                .redact_rows(&mut events, store)
                .await?;
        }
        Ok(events)
    }

    fn show(&self, event: &EventRow) -> anyhow::Result<()> {
        if self.json {
            output::json_line(event)?;
        } else {
            let line = format!(
                "{}  {:<24} {:<28} {:<24} {} {}  {}: {}",
                time(event.received_at),
                event.status.clone() + origin_mark(event),
                event.event_id,
                event.event_type,
                or_dash(Some(&event.entity_id).filter(|id| !id.is_empty())),
                event.codes().unwrap_or_default(),
                event.result.kind,
                event.result.summary
            );
            output::line(line.trim_end());
        }
        Ok(())
    }
}
