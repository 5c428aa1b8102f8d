//! `sekali entities erase`.

use anyhow::bail;
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args};
use sekali_db::Store;
use sekali_model::event::CustomerKey;
use sekali_model::text::counted;
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_repair::erasure;
use sekali_repair::erasure::{
    ErasurePlan, ErasureResult, ErasureSelection, FindEntities, HasTenants, MatchMode, TextMatches,
};
use sekali_sources::Sources;
use sekali_terminal::exit_code::{DONE, FAILED};
use sekali_terminal::output;
use serde_json::{Value, json};

use super::customers::sources_if_valid;
use super::lists::{MAX_LISTED, listed};
use super::remains::{RemainingData, note_what_is_left, print_shared};
use super::search::{
    SearchMatch, entity_json, entity_row, fail_if_damaged, matches, parse_text, print_matches,
    search,
};
use super::{quoted_list, shell_quote};
use crate::cli::audit;

/// An erasure keeps out only the events that happened before it.
/// The deletion events are newer, and may have the whole object.
const DELETE_AT_PROVIDER_FIRST: &str = "note: if you also delete this data at the provider, do \
                                        that first. The provider's deletion events may contain the \
                                        same data, and Sekali would store them. If they arrive \
                                        after this erasure, erase again";

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("what").args(["ids", "customer", "tenant", "matching"]).required(true).multiple(true))]
#[command(override_usage = "sekali entities erase <SOURCE> <ID>... [OPTIONS]
       sekali entities erase <SOURCE> --customer <ID> [OPTIONS]
       sekali entities erase <SOURCE> --tenant <TENANT> [OPTIONS]
       sekali entities erase --matching <TEXT> [OPTIONS]")]
pub(crate) struct EraseEntityArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Source id
    #[arg(required_unless_present = "matching", conflicts_with = "matching")]
    source: Option<String>,
    /// Entity ids
    #[arg(value_name = "ID", conflicts_with_all = ["customer", "tenant", "matching"])]
    ids: Vec<String>,
    /// Erase all entities and events of this customer, including events that arrive late
    #[arg(long, value_name = "ID", value_parser = NonEmptyStringValueParser::new(), conflicts_with = "matching")]
    customer: Option<String>,
    /// The entities' type, if an id is ambiguous
    #[arg(long = "type", value_name = "ENTITY_TYPE", conflicts_with_all = ["customer", "tenant", "matching"])]
    entity_type: Option<String>,
    /// The tenant of the entities or the customer, if the source has tenants
    ///
    /// Unlike --tenant, this only narrows what is erased. Use `--scope ''` for events without a
    /// tenant.
    #[arg(long, conflicts_with_all = ["tenant", "matching"])]
    scope: Option<String>,
    /// Erase this whole tenant. With --customer, erase only that customer of it
    ///
    /// To erase single entities of a tenant, use --scope instead.
    #[arg(long, value_parser = NonEmptyStringValueParser::new(), conflicts_with = "matching")]
    tenant: Option<String>,
    /// Erase everything that contains this whole address, id or text. `@example.com` matches a
    /// domain
    #[arg(long, value_name = "TEXT", value_parser = parse_text)]
    matching: Option<String>,
    /// Also erase matches in which the text is only part of a longer address or id, such as
    /// joann@… for ann@…
    #[arg(long, requires = "matching", conflicts_with_all = ["source", "ids", "customer", "tenant"])]
    partial: bool,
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

impl EraseEntityArgs {
    pub(super) async fn run(self) -> anyhow::Result<u8> {
        // A source that is no longer configured can still hold a person's events.
        let config = self.config.load_for_source(None)?;
        let store = run::open_store(&config).await?;

        // Select what to erase. Events with damaged bodies cannot be searched, so they are reported
        // unless the plan includes them.
        let customer = self.customer(&store).await?;
        let sources = match &customer {
            Some(_) => config.sources_without_secrets()?,
            None => sources_if_valid(&config)?,
        };
        let found = match &self.matching {
            Some(text) => search(&config, &sources, &store, text).await?,
            None => TextMatches::default(),
        };
        let (selection, mut damaged) = match &customer {
            Some(customer) => select_customer(&sources, &store, customer).await?,
            None => (
                self.select(&store, &sources, &found).await?,
                Vec::from_iter(found.damaged.clone()),
            ),
        };

        let plan = erasure::plan(&store, &sources, &selection).await?;
        let (planned, spared): (Vec<_>, Vec<_>) = matches(&found)
            .into_iter()
            .partition(|search_match| search_match.is_in(&plan));
        damaged.retain(|seq| !plan.has_event(*seq));

        let is_empty =
            plan.entities.is_empty() && plan.events.is_empty() && plan.kept_requests.is_empty();
        if is_empty && spared.is_empty() {
            if !self.json {
                print_shared(&selection, &plan);
            }
            if let Some(customer) = &customer {
                self.mark_only(&store, &sources, &selection).await?;
                note_what_is_left(&store, customer).await?;
                fail_if_damaged(&damaged)?;
                bail!(
                    "{} has no event of customer {}; it may have been erased already. Otherwise check the id and --scope: \
                     `sekali entities search ADDRESS` finds the customer of an email address",
                    customer.source,
                    customer.id
                );
            }
            fail_if_damaged(&damaged)?;
            bail!("nothing is stored for this tenant or text; it may have been erased already");
        }

        // Find what will remain of the person. This has to be read before anything is erased.
        let remains = match (&customer, &self.tenant) {
            (Some(_), _) => RemainingData::of_customer(&store, &sources, &plan).await?,
            (None, Some(_)) => RemainingData::default(),
            (None, None) => RemainingData::of_entities(&store, &sources, &plan).await?,
        };

        let print_json = |mut json: Value| {
            if self.matching.is_some() {
                json["matches"] = planned.iter().map(SearchMatch::json).collect();
                json["damaged"] = json!(damaged);
                json["not_erased"] = spared.iter().map(SearchMatch::json).collect();
            }
            if customer.is_some() {
                json["damaged"] = json!(damaged);
                json["shared_entities"] = selection.shared.iter().map(entity_json).collect();
                json["shared_variants"] = json!(selection.shared_variants);
            }
            json["shared_requests"] = json!(plan.shared_requests);
            remains.add_to(&mut json);
            output::json(&json)
        };

        // Show the plan. With --json there is only one document, so the plan is printed only if no
        // result will follow.
        if !self.json {
            self.print_plan(&plan);
            print_matches("matched", &planned);
            print_matches(
                "not erased without --partial, because the text matches only part of a longer \
                 address or id",
                &spared,
            );
            print_shared(&selection, &plan);
            remains.print();
            if !damaged.is_empty() {
                output::line(&format!(
                    "these events were not searched, because their stored bodies are damaged: {}",
                    listed(&damaged)
                ));
            }
        } else if is_empty || !self.yes {
            print_json(plan_json(&plan))?;
        }

        self.confirm(is_empty)?;
        let erased = self.erase(&store, &sources, &selection).await?;
        if self.json {
            print_json(json!(erased))?;
        }
        let code = self.report(&erased);
        if let Some(customer) = &customer {
            note_what_is_left(&store, customer).await?;
        }
        fail_if_damaged(&damaged)?;
        Ok(code)
    }

    /// Fails unless the plan is to be executed. Before that, it says what would undo the erasure.
    fn confirm(&self, is_empty: bool) -> anyhow::Result<()> {
        if is_empty {
            bail!("nothing was erased; give the whole address or id, or add --partial");
        }
        if !self.json {
            output::note(DELETE_AT_PROVIDER_FIRST);
        }
        if !self.yes {
            bail!("nothing was erased; erasing cannot be undone, so repeat the command with --yes");
        }
        Ok(())
    }

    /// Returns the customer to erase, if one is named.
    /// The same id in another tenant is another person.
    async fn customer(&self, store: &Store) -> anyhow::Result<Option<CustomerKey>> {
        let (Some(source), Some(id)) = (self.source.clone(), self.customer.clone()) else {
            return Ok(None);
        };
        let scope = self.scope.clone().or(self.tenant.clone());
        if scope.is_none() && store.read(HasTenants(source.clone())).await? {
            bail!(
                "{source} has tenants, so name the customer's with --scope TENANT, or with --scope '' for events without one; \
                 `sekali entities search {}` lists them",
                shell_quote(id.as_str())
            );
        }
        Ok(Some(CustomerKey {
            source,
            scope: scope.unwrap_or_default(),
            id,
        }))
    }

    async fn erase(
        &self,
        store: &Store,
        sources: &Sources,
        selection: &ErasureSelection,
    ) -> anyhow::Result<ErasureResult> {
        let progress = |done, all| output::progress(&format!("erased {done} of {all} events"));
        let actor = audit::actor();
        let erased = erasure::erase(store, sources, &actor, selection, self.force, progress).await;
        output::progress("");
        Ok(erased?)
    }

    /// Writes the erasure mark of a customer who has no events, because they were pruned or erased
    /// in another way. The customer's late events must still be erased on arrival.
    async fn mark_only(
        &self,
        store: &Store,
        sources: &Sources,
        selection: &ErasureSelection,
    ) -> anyhow::Result<()> {
        if self.yes {
            self.erase(store, sources, selection).await?;
            output::note(
                "note: the customer is marked as erased, so that late events are erased on arrival",
            );
        } else {
            output::note(
                "note: --yes marks the customer as erased, so that late events are erased on \
                 arrival",
            );
        }
        Ok(())
    }

    async fn select(
        &self,
        store: &Store,
        sources: &Sources,
        found: &TextMatches,
    ) -> anyhow::Result<ErasureSelection> {
        let source = self.source.clone().unwrap_or_default();
        if let Some(text) = &self.matching {
            let matching = if self.partial {
                MatchMode::Partial
            } else {
                MatchMode::Whole
            };
            return Ok(ErasureSelection::of_search(text, found, matching));
        }
        if let Some(tenant) = &self.tenant {
            return Ok(ErasureSelection::of_tenant(source, tenant.clone()));
        }

        let scope = self.scope.clone().unwrap_or_default();
        let mut entities =
            erasure::find_in_mirror(store, sources, &source, &scope, &self.ids).await?;
        let find = FindEntities {
            source: source.clone(),
            scope,
            ids: self.ids.clone(),
        };
        entities.extend(store.read(find).await?);
        entities.retain(|entity| {
            self.entity_type
                .as_ref()
                .is_none_or(|wanted| *wanted == entity.entity_type)
        });

        // Each id must name exactly one entity.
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
        Ok(ErasureSelection::of_entities(entities))
    }

    fn print_plan(&self, plan: &ErasurePlan) {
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
            let consequence = if self.force {
                "they will never run"
            } else {
                "they are skipped without --force"
            };
            output::line(&format!(
                "unfinished events: {}; {consequence}",
                listed(&unfinished)
            ));
        }
    }

    /// Prints the result of an erasure, and returns the exit code.
    fn report(&self, erased: &ErasureResult) -> u8 {
        if !self.json {
            output::line(&format!(
                "erased {}, {} and {}; your own tables, backups and logs are unchanged",
                counted(erased.entities, "entity id"),
                counted(erased.events, "event"),
                counted(erased.kept_requests, "kept request"),
            ));
        }

        if !self.json && erased.mirror_objects > 0 {
            output::line(&format!(
                "deleted {} from the mirror",
                counted(erased.mirror_objects, "object")
            ));
        }
        if erased.skipped.is_empty() {
            return DONE;
        }

        let advice = if self.force {
            "repeat the command in a moment"
        } else {
            "repeat the command when they are finished, or with --force"
        };
        output::note(&format!(
            "error: these events and their entities' ids were not erased, because the events are \
             unfinished or have just arrived: {}; {advice}",
            listed(&erased.skipped)
        ));
        FAILED
    }
}

/// Selects a customer. Also returns the events whose bodies are damaged.
async fn select_customer(
    sources: &Sources,
    store: &Store,
    customer: &CustomerKey,
) -> anyhow::Result<(ErasureSelection, Vec<i64>)> {
    if !sources
        .get(&customer.source)
        .is_some_and(|source| source.mapping.has_customers())
    {
        output::note(&format!(
            "note: no body is searched, because the configuration has no map.customer_id for {}; only stored ids are found",
            customer.source
        ));
    }

    output::progress("reading the stored bodies");
    let selected = erasure::select_customer(store, sources, customer).await;
    output::progress("");
    Ok(selected?)
}

fn unfinished(plan: &ErasurePlan) -> Vec<i64> {
    plan.events
        .iter()
        .filter(|event| !event.is_finished)
        .map(|event| event.seq)
        .collect()
}

fn plan_json(plan: &ErasurePlan) -> Value {
    json!({
        "entities": plan.entities.iter().map(entity_json).collect::<Vec<_>>(),
        "events": plan.events.len(),
        "unfinished": unfinished(plan),
        "kept_requests": plan.kept_requests.len(),
    })
}
