//! `sekali entities search`, and the output that `entities erase` shares with it.

use std::collections::BTreeMap;

use anyhow::ensure;
use clap::Args;
use sekali_db::Store;
use sekali_model::event::EntityKey;
use sekali_node::config::Config;
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_repair::erasure;
use sekali_repair::erasure::{ErasurePlan, FoundEntity, SearchHits, TextMatches};
use sekali_sources::Sources;
use sekali_status::customers::customers_of;
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;
use serde_json::{Value, json};

use super::customers::{CustomerEvents, print_customers, sources_if_valid};
use super::lists::{MAX_LISTED, abridged, listed};
use super::shell_quote;
use crate::cli::audit;

/// The most addresses or ids that a line shows.
const MAX_WORDS: usize = 3;

#[derive(Debug, Args)]
pub(crate) struct SearchArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// What to look for, such as an email address. Case does not matter
    #[arg(value_parser = parse_text)]
    text: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn parse_text(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    if text.chars().count() < 3 {
        Err("use at least 3 characters")
    } else {
        Ok(text.to_owned())
    }
}

impl SearchArgs {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        let config = self.config.load_for_source(None)?;
        let store = run::open_store(&config).await?;
        let sources = sources_if_valid(&config)?;
        let found = search(&config, &sources, &store, &self.text).await?;

        let mut events = BTreeMap::from_iter(
            found
                .mirror_customers
                .iter()
                .map(|customer| (customer.clone(), Vec::new())),
        );
        for (seq, customer) in customers_of(&store, &sources, &found.events).await? {
            events.entry(customer).or_default().push(seq);
        }
        let customers = CustomerEvents::list(&store, events).await?;

        if self.json {
            output::json(&found_json(&found, &customers))?;
        } else {
            self.print(&found);
            print_customers(
                "the events that contain the text, by customer; the command below each customer \
                 also erases that customer's other events",
                &customers,
            );
        }
        fail_if_damaged(&Vec::from_iter(found.damaged))?;
        Ok(DONE)
    }

    fn print(&self, found: &TextMatches) {
        let matches = matches(found);
        if matches.is_empty() {
            output::line("no event, entity or kept request holds this text");
            return;
        }

        if !found.entities.is_empty() {
            let row = |(key, entity): (&EntityKey, &FoundEntity)| {
                [
                    entity_row(key),
                    vec![entity.events.to_string(), words(&entity.hits)],
                ]
                .concat()
            };
            output::table(
                &[
                    "source",
                    "tenant",
                    "type",
                    "id",
                    "events with it",
                    "matched",
                ],
                found.entities.iter().map(row).collect(),
            );
        }
        if !found.other_events.is_empty() {
            let numbers: Vec<i64> = found.other_events.keys().copied().collect();
            output::line(&format!("events without an entity: {}", listed(&numbers)));
        }
        if !found.kept_requests.is_empty() {
            output::line(&format!("kept requests: {}", found.kept_requests.len()));
        }

        let (partial, whole): (Vec<_>, Vec<_>) = matches
            .into_iter()
            .partition(|search_match| search_match.hits.is_partial());
        print_matches(
            "these match only part of a longer address or id, so they are erased only with \
             --partial",
            &partial,
        );

        if !whole.is_empty() {
            let what = if partial.is_empty() {
                "all of this"
            } else {
                "the others"
            };
            output::line(&format!(
                "to erase {what}: sekali entities erase --matching {}",
                shell_quote(&self.text)
            ));
        }
    }
}

pub(super) fn fail_if_damaged(seqs: &[i64]) -> anyhow::Result<()> {
    ensure!(
        seqs.is_empty(),
        "these events may hold the text, but their stored bodies are damaged: {}; restore them from a backup, or use `sekali events erase`",
        listed(seqs)
    );
    Ok(())
}

/// One result of a search.
pub(super) struct SearchMatch<'f> {
    holder: Holder<'f>,
    hits: &'f SearchHits,
}

/// The thing that contains the searched text.
enum Holder<'f> {
    Entity(&'f EntityKey),
    Event(i64),
    KeptRequest(i64),
}

pub(super) fn matches(found: &TextMatches) -> Vec<SearchMatch<'_>> {
    let entities = found
        .entities
        .iter()
        .map(|(key, entity)| (Holder::Entity(key), &entity.hits));
    let events = found
        .other_events
        .iter()
        .map(|(seq, hits)| (Holder::Event(*seq), hits));
    let kept = found
        .kept_requests
        .iter()
        .map(|(id, hits)| (Holder::KeptRequest(*id), hits));
    entities
        .chain(events)
        .chain(kept)
        .map(|(holder, hits)| SearchMatch { holder, hits })
        .collect()
}

impl SearchMatch<'_> {
    pub(super) fn is_in(&self, plan: &ErasurePlan) -> bool {
        match self.holder {
            Holder::Entity(key) => plan.entities.contains(key),
            Holder::Event(seq) => plan.has_event(seq),
            Holder::KeptRequest(id) => plan.kept_requests.contains(&id),
        }
    }

    pub(super) fn json(&self) -> Value {
        let mut json = match self.holder {
            Holder::Entity(key) => json!({ "entity": entity_json(key) }),
            Holder::Event(seq) => json!({ "event": seq }),
            Holder::KeptRequest(id) => json!({ "kept_request": id }),
        };
        json["matched"] = json!(self.hits.words());
        json["partial"] = json!(self.hits.is_partial());
        json
    }
}

pub(super) fn print_matches(title: &str, matches: &[SearchMatch<'_>]) {
    if matches.is_empty() {
        return;
    }
    output::line(&format!("{title}:"));
    for SearchMatch { holder, hits } in matches.iter().take(MAX_LISTED) {
        let holder = match holder {
            Holder::Entity(key) => {
                let mut parts = entity_row(key);
                parts.retain(|part| !part.is_empty());
                parts.join(" ")
            }
            Holder::Event(seq) => format!("event #{seq}"),
            Holder::KeptRequest(id) => format!("kept request {id}"),
        };
        output::line(&format!("  {} in {holder}", words(hits)));
    }
    if let more @ 1.. = matches.len().saturating_sub(MAX_LISTED) {
        output::line(&format!("  and {more} more; --json lists all"));
    }
}

fn found_json(found: &TextMatches, customers: &[CustomerEvents]) -> Value {
    let entities = found.entities.iter().map(|(key, entity)| {
        let mut json = entity_json(key);
        json["events"] = json!(entity.events);
        json
    });
    json!({
        "entities": Value::from_iter(entities),
        "customers": Value::from_iter(customers.iter().map(CustomerEvents::json)),
        "other_events": Vec::from_iter(found.other_events.keys()),
        "kept_requests": Vec::from_iter(found.kept_requests.keys()),
        "damaged": found.damaged,
        "matches": Value::from_iter(matches(found).iter().map(SearchMatch::json)),
    })
}

pub(super) async fn search(
    config: &Config,
    sources: &Sources,
    store: &Store,
    text: &str,
) -> anyhow::Result<TextMatches> {
    // The audit entry does not name the text, which is the very data that is to be erased.
    audit::actor()
        .record(store, "entities.search", "all sources")
        .await?;

    let secret_fields = config
        .source
        .iter()
        .flat_map(|source| source.body_secrets());
    let found = erasure::search(store, sources, text, secret_fields.collect(), |rows| {
        output::progress(&format!("searched {rows} rows"))
    })
    .await;
    output::progress("");
    Ok(found?)
}

pub(super) fn entity_json(entity: &EntityKey) -> Value {
    json!({ "source": &*entity.source, "scope": entity.scope, "entity_type": entity.entity_type, "entity_id": entity.entity_id })
}

pub(super) fn entity_row(entity: &EntityKey) -> Vec<String> {
    [
        &*entity.source,
        &entity.scope,
        &entity.entity_type,
        &entity.entity_id,
    ]
    .map(str::to_owned)
    .into()
}

fn words(hits: &SearchHits) -> String {
    abridged(hits.words().iter().cloned(), MAX_WORDS)
}
