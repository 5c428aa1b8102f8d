//! `sekali events redrive`, `accept` and `erase`.

use std::sync::Arc;

use anyhow::{Context as _, bail};
use clap::Args;
use sekali::identify::restore;
use sekali::store::{AcceptVariant, Erase, Redrive, ShowEvent};
use sekali::{Error, Store};

use super::EventArgs;
use super::filter::FilterArgs;
use crate::cli::{ConfigArgs, DONE, output};
use crate::redrive::{expect_unfinished, redrive_all};
use crate::run;

#[derive(Debug, Args)]
pub(crate) struct RedriveArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Event ids, or #NUMBER from `events list`. If omitted, the filter options select the events
    ids: Vec<String>,
    #[command(flatten)]
    filter: FilterArgs,
    /// Only count the events that would be retried
    #[arg(long)]
    dry_run: bool,
}

impl RedriveArgs {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        let store =
            run::open_store(&self.config.load_for_source(self.filter.source.as_deref())?).await?;
        if self.ids.is_empty() {
            return self.redrive_many(&store).await;
        }
        let mut seqs = Vec::new();
        for id in &self.ids {
            let story = store
                .read(ShowEvent {
                    id: id.clone(),
                    source: self.filter.source.clone(),
                })
                .await?;
            seqs.push(story.event.seq);
        }
        let count = if self.dry_run {
            seqs.len()
        } else {
            store.write(redrive(seqs)).await?
        };
        print_redriven(count, self.dry_run);
        Ok(DONE)
    }

    async fn redrive_many(self, store: &Store) -> anyhow::Result<u8> {
        let mut page = self.filter.page(None, 1)?;
        expect_unfinished(&mut page.filter).map_err(anyhow::Error::msg)?;
        let action = (!self.dry_run).then_some(redrive);
        let count = redrive_all(store, page, action).await?;
        print_redriven(count, self.dry_run);
        Ok(DONE)
    }
}

fn redrive(seqs: Vec<i64>) -> Redrive {
    Redrive {
        seqs,
        force: false,
        note: None,
    }
}

fn print_redriven(count: usize, dry_run: bool) {
    let verb = if dry_run { "would" } else { "will" };
    output::line(&format!("{count} events {verb} be retried"));
}

#[derive(Debug, Args)]
pub(crate) struct Accept {
    #[command(flatten)]
    one: EventArgs,
    /// Variant number, from `events show`
    #[arg(long, value_name = "NUMBER")]
    variant: i64,
}

impl Accept {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        let (store, story) = self.one.find().await?;
        let name = format!("{} of {}", self.variant, story.event.event_id);
        let variant = story
            .variants
            .iter()
            .find(|variant| variant.id == self.variant)
            .ok_or(Error::NotFound {
                what: "variant",
                name,
            })?;
        let sources = self.one.config.load()?.sources()?;
        let source = sources
            .get(&story.event.source)
            .with_context(|| format!("source {} is not configured", story.event.source))?;
        let delivery = restore(&Arc::clone(source), variant, &sekali::Clock::System)?;
        let event_id = delivery.event.event_id.clone();
        store
            .write(AcceptVariant {
                id: variant.id,
                event: Box::new(delivery),
            })
            .await?;
        output::line(&format!("the variant was accepted as event {event_id}"));
        Ok(DONE)
    }
}

#[derive(Debug, Args)]
pub(crate) struct EraseArgs {
    #[command(flatten)]
    one: EventArgs,
    /// Confirm the erasure, which cannot be undone
    #[arg(long)]
    yes: bool,
}

impl EraseArgs {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        if !self.yes {
            bail!("erasing cannot be undone; repeat the command with --yes");
        }
        let (store, story) = self.one.find().await?;
        store
            .write(Erase {
                seq: story.event.seq,
            })
            .await?;
        output::line(&format!(
            "erased the content of {}; its id and hashes remain",
            story.event.event_id
        ));
        Ok(DONE)
    }
}
