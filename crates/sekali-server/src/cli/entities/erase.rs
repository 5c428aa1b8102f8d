//! `sekali entities search` and `erase`.

use anyhow::bail;
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use sekali_db::Store;
use sekali_model::event::EntityKey;
use sekali_ops::display::format::counted;
use sekali_ops::erasure::{self, Erased, FindEntities, Found, Plan, Selection};
use serde_json::{Value, json};

use super::{quoted_list, shell_quote};
use crate::cli::{ConfigArgs, DONE, FAILED, audit, output};
use crate::run;

/// The most entities or events that a summary names.
const MAX_LISTED: usize = 20;

#[derive(Debug, Args)]
pub(crate) struct Search {
    #[command(flatten)]
    config: ConfigArgs,
    /// What to look for, such as an email address. Case does not matter
    #[arg(value_parser = parse_text)]
    text: String,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

fn parse_text(text: &str) -> Result<String, &'static str> {
    let text = text.trim();
    if text.chars().count() < 3 {
        Err("use at least 3 characters")
    } else {
        Ok(text.to_owned())
    }
}

impl Search {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load_for_source(None)?).await?;
        let found = search(&store, &self.text).await?;
        let numbers: Vec<i64> = found.other_events.iter().map(|event| event.seq).collect();
        if self.json {
            let entity = |(entity, events): (&EntityKey, &usize)| {
                let mut entity = entity_json(entity);
                entity["events"] = json!(events);
                entity
            };
            let entities: Vec<Value> = found.entities.iter().map(entity).collect();
            output::json(
                &json!({ "entities": entities, "other_events": numbers, "kept_requests": found.kept_requests }),
            )?;
            return Ok(DONE);
        }
        if found.entities.is_empty() && numbers.is_empty() && found.kept_requests.is_empty() {
            output::line("no event, entity or kept request holds this text");
            return Ok(DONE);
        }
        if !found.entities.is_empty() {
            let row = |(entity, events): (&EntityKey, &usize)| {
                [entity_row(entity), vec![events.to_string()]].concat()
            };
            output::table(
                &["source", "tenant", "type", "id", "events with it"],
                found.entities.iter().map(row).collect(),
            );
        }
        if !numbers.is_empty() {
            output::line(&format!("events without an entity: {}", listed(&numbers)));
        }
        if !found.kept_requests.is_empty() {
            output::line(&format!("kept requests: {}", found.kept_requests.len()));
        }
        output::line(&format!(
            "to erase all of this: sekali entities erase --matching {}",
            shell_quote(&self.text)
        ));
        Ok(DONE)
    }
}

async fn search(store: &Store, text: &str) -> anyhow::Result<Found> {
    // The text is what must not be stored.
    audit::actor()
        .record(store, "entities.search", "all sources")
        .await?;
    let found = erasure::search(store, text, |rows| {
        output::progress(&format!("searched {rows} rows"))
    })
    .await;
    output::progress("");
    Ok(found?)
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("what").args(["ids", "tenant", "matching"]).required(true))]
#[command(override_usage = "sekali entities erase <SOURCE> <ID>... [OPTIONS]
       sekali entities erase <SOURCE> --tenant <TENANT> [OPTIONS]
       sekali entities erase --matching <TEXT> [OPTIONS]")]
pub(crate) struct EraseArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Source id
    #[arg(required_unless_present = "matching", conflicts_with = "matching")]
    source: Option<String>,
    /// Entity ids
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// The entities' type, if an id is ambiguous
    #[arg(long = "type", value_name = "ENTITY_TYPE", conflicts_with_all = ["tenant", "matching"])]
    entity_type: Option<String>,
    /// The entities' tenant, if the source has tenants
    #[arg(long, default_value = "", conflicts_with_all = ["tenant", "matching"])]
    scope: String,
    /// Erase all events and entities of this tenant
    #[arg(long, value_parser = NonEmptyStringValueParser::new())]
    tenant: Option<String>,
    /// Erase everything that `entities search` finds for this text
    #[arg(long, value_name = "TEXT", value_parser = parse_text)]
    matching: Option<String>,
    /// Also erase unfinished events, dead letters and unsent messages. They will never run
    #[arg(long)]
    force: bool,
    /// Erase, which cannot be undone. Without this, the command shows what it would remove
    #[arg(long)]
    yes: bool,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl EraseArgs {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        // A source that is no longer configured can still hold a person's events.
        let store = run::open_store(&self.config.load_for_source(None)?).await?;
        let selection = self.select(&store).await?;
        let plan = erasure::plan(&store, &selection).await?;
        if plan.entities.is_empty() && plan.events.is_empty() && plan.kept_requests.is_empty() {
            bail!("nothing is stored for this tenant or text; it may have been erased already");
        }
        if !self.json {
            self.print_plan(&plan);
        }
        if !self.yes {
            if self.json {
                output::json(&plan_json(&plan))?;
            }
            bail!("nothing was erased; erasing cannot be undone, so repeat the command with --yes");
        }
        let progress = |done, all| output::progress(&format!("erased {done} of {all} events"));
        let erased =
            erasure::erase(&store, &audit::actor(), &selection, self.force, progress).await;
        output::progress("");
        self.report(&erased?)
    }

    async fn select(&self, store: &Store) -> anyhow::Result<Selection> {
        let source = self.source.clone().unwrap_or_default();
        if let Some(text) = &self.matching {
            return Ok(Selection::of_search(text, &search(store, text).await?));
        } else if let Some(tenant) = &self.tenant {
            return Ok(Selection::of_tenant(source, tenant.clone()));
        }
        let mut entities = store
            .read(FindEntities {
                source: source.clone(),
                scope: self.scope.clone(),
                ids: self.ids.clone(),
            })
            .await?;
        entities.retain(|entity| {
            self.entity_type
                .as_ref()
                .is_none_or(|wanted| *wanted == entity.entity_type)
        });
        for id in &self.ids {
            let types: Vec<String> = entities
                .iter()
                .filter(|entity| entity.entity_id == *id)
                .map(|entity| entity.entity_type.clone())
                .collect();
            match types.len() {
                0 => bail!(
                    "{source} has no entity {id}; check --type and --scope, or it has been erased already"
                ),
                1 => {}
                _ => bail!(
                    "{id} is the id of several entities; choose one with --type: {}",
                    quoted_list(&types)
                ),
            }
        }
        Ok(Selection::of_entities(entities))
    }

    fn print_plan(&self, plan: &Plan) {
        if !plan.entities.is_empty() {
            output::table(
                &["source", "tenant", "type", "id"],
                plan.entities
                    .iter()
                    .take(MAX_LISTED)
                    .map(entity_row)
                    .collect(),
            );
        }
        if plan.entities.len() > MAX_LISTED {
            output::line(&format!(
                "and {} more; --json lists all",
                plan.entities.len() - MAX_LISTED
            ));
        }
        output::line(&format!(
            "to remove: {}, {}, {}, {} and {}",
            counted(plan.entities.len(), "entity id"),
            counted(plan.events.len(), "event"),
            counted(
                plan.events
                    .iter()
                    .map(|event| event.variants)
                    .sum::<usize>(),
                "variant"
            ),
            counted(
                plan.events
                    .iter()
                    .map(|event| event.messages)
                    .sum::<usize>(),
                "message"
            ),
            counted(plan.kept_requests.len(), "kept request"),
        ));
        let unfinished = unfinished(plan);
        if !unfinished.is_empty() {
            let fate = if self.force {
                "they will never run"
            } else {
                "they are skipped without --force"
            };
            output::line(&format!(
                "unfinished events: {}; {fate}",
                listed(&unfinished)
            ));
        }
    }

    fn report(&self, erased: &Erased) -> anyhow::Result<u8> {
        if self.json {
            output::json(erased)?;
        } else {
            output::line(&format!(
                "erased {}, {} and {}; your own tables, backups and logs are unchanged",
                counted(erased.entities, "entity id"),
                counted(erased.events, "event"),
                counted(erased.kept_requests, "kept request"),
            ));
        }
        if erased.skipped.is_empty() {
            return Ok(DONE);
        }
        let advice = if self.force {
            "repeat the command in a moment"
        } else {
            "repeat the command when they are finished, or with --force"
        };
        output::note(&format!(
            "error: these events are unfinished or have just arrived, and remain with their entities' ids: {}; {advice}",
            listed(&erased.skipped)
        ));
        Ok(FAILED)
    }
}

fn unfinished(plan: &Plan) -> Vec<i64> {
    plan.events
        .iter()
        .filter(|event| !event.is_finished)
        .map(|event| event.seq)
        .collect()
}

fn plan_json(plan: &Plan) -> Value {
    json!({
        "entities": plan.entities.iter().map(entity_json).collect::<Vec<_>>(),
        "events": plan.events.len(),
        "unfinished": unfinished(plan),
        "kept_requests": plan.kept_requests.len(),
    })
}

fn entity_json(entity: &EntityKey) -> Value {
    json!({ "source": &*entity.source, "scope": entity.scope, "entity_type": entity.entity_type, "entity_id": entity.entity_id })
}

fn entity_row(entity: &EntityKey) -> Vec<String> {
    [
        &*entity.source,
        &entity.scope,
        &entity.entity_type,
        &entity.entity_id,
    ]
    .map(str::to_owned)
    .into()
}

/// Lists the first events by number, as in "#3, #4 and 12 more".
fn listed(seqs: &[i64]) -> String {
    let first: Vec<String> = seqs
        .iter()
        .take(MAX_LISTED)
        .map(|seq| format!("#{seq}"))
        .collect();
    match seqs.len() - first.len() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
