//! `sekali entities`: shows entities with their positions, events and gaps, resets positions, and
//! erases entities.

use anyhow::bail;
use clap::{Args, Subcommand};
use sekali_db::Store;
use sekali_db::error::Error;
use sekali_model::event::EntityKey;
use sekali_model::text::{or_dash, time, time_ns};
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_repair::corrections::ResetEntity;
use sekali_status::display::format::origin_mark;
use sekali_status::display::redact::Audience;
use sekali_status::reports::{
    EntityHistory, EntityRow, EntityTypes, FindEntity, ListEntities, ListGaps, ShowEntity,
    WaitingEntity,
};
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;

use super::audit;

mod customers;
mod erase;
mod lists;
mod remains;
mod search;

pub(super) use customers::sources_if_valid;

#[derive(Debug, Subcommand)]
pub(crate) enum EntitiesCommand {
    /// List the entities of a source, by type and id
    ///
    /// An entity is the thing that events are about, such as one customer or order.
    List(ListEntitiesArgs),
    /// Show an entity's current version, its events and any missing versions
    Show(ShowEntityArgs),
    /// List entities whose events are waiting for earlier versions
    Gaps(GapsArgs),
    /// Reset an entity's position, so that a sender restored from backup can restart at a lower
    /// version
    ///
    /// The position is the version or time of the entity's newest applied event. After the reset,
    /// its next event is applied whatever its version is.
    Reset(ResetArgs),
    /// List the entities and customers whose events contain a text, such as an email address
    Search(search::SearchArgs),
    /// Erase entities, a customer or a tenant from all of Sekali's tables
    ///
    /// Your own tables are not changed. Without --yes, it only shows what it would erase, and exits
    /// with 1.
    ///
    /// Without --force, it skips unfinished events, such as dead letters. If it skips any, it also
    /// exits with 1.
    Erase(erase::EraseEntityArgs),
}

impl EntitiesCommand {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        match self {
            Self::List(args) => args.run().await,
            Self::Show(args) => args.run().await,
            Self::Gaps(args) => args.run().await,
            Self::Reset(args) => args.run().await,
            Self::Search(args) => args.run().await,
            Self::Erase(args) => args.run().await,
        }
    }
}

/// Arguments that identify one entity.
#[derive(Debug, Args)]
struct EntityArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Source id
    source: String,
    /// Entity id, preceded by its type if the id is ambiguous
    #[arg(value_name = "[TYPE] ID", num_args = 1..=2, required = true)]
    entity: Vec<String>,
    /// Tenant, if the source has tenants
    #[arg(long, default_value = "")]
    scope: String,
}

impl EntityArgs {
    fn id(&self) -> &str {
        self.entity.last().map_or("", String::as_str)
    }

    async fn types(&self, store: &Store) -> anyhow::Result<EntityTypes> {
        let find = FindEntity {
            source: self.source.clone(),
            scope: self.scope.clone(),
            entity_id: self.id().to_owned(),
        };
        Ok(store.read(find).await?)
    }

    /// Returns the entity's key. Looks up the type if none was given.
    async fn key(&self, store: &Store) -> anyhow::Result<EntityKey> {
        let entity_type = match &self.entity[..] {
            [entity_type, _] => entity_type.clone(),
            _ => {
                let types = self.types(store).await?;
                match &types.with_id[..] {
                    [only] => only.clone(),
                    [] => return Err(not_found(self.id(), &types)),
                    several => bail!(
                        "{} is the id of several entities; put one of these types before it: {}",
                        self.id(),
                        quoted_list(several)
                    ),
                }
            }
        };
        Ok(EntityKey {
            source: self.source.as_str().into(),
            scope: self.scope.clone(),
            entity_type,
            entity_id: self.id().to_owned(),
        })
    }
}

/// Builds a "not found" error with a hint about the entities that do exist.
fn not_found(id: &str, types: &EntityTypes) -> anyhow::Error {
    anyhow::Error::new(Error::NotFound {
        what: "entity",
        name: id.to_owned(),
    })
    .context(match (&types.with_id[..], &types.all[..]) {
        (_, []) => "the source has no entities yet, or none for this tenant (--scope)".to_owned(),
        ([only], _) if only.is_empty() => format!("{id} has no type: pass only the id"),
        ([], [only]) if only.is_empty() => {
            "run `sekali entities list` to see the existing entities".to_owned()
        }
        ([], all) => format!("the source has entities of the types {}", quoted_list(all)),
        (others, _) => format!("{id} has another type: {}", quoted_list(others)),
    })
}

/// Quotes a word for the shell if it is empty or has special characters.
fn shell_quote(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.:/@".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

fn quoted_list(types: &[String]) -> String {
    let types: Vec<String> = types.iter().map(|kind| shell_quote(kind)).collect();
    types.join(", ")
}

#[derive(Debug, Args)]
pub(crate) struct ListEntitiesArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Source id
    source: String,
    /// Only entities of this type
    #[arg(long = "type", value_name = "ENTITY_TYPE")]
    entity_type: Option<String>,
    /// Tenant, if the source has tenants
    #[arg(long, default_value = "")]
    scope: String,
    /// Start after this entity (for paging)
    #[arg(long, num_args = 2, value_names = ["TYPE", "ID"])]
    after: Option<Vec<String>>,
    /// Maximum number of entities
    #[arg(long, default_value_t = 50)]
    limit: usize,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl ListEntitiesArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load_for_source(Some(&self.source))?).await?;
        let after = self.after.map(|mut after| {
            let id = after.pop().unwrap_or_default();
            (after.pop().unwrap_or_default(), id)
        });
        let list = ListEntities {
            source: self.source.clone(),
            scope: self.scope,
            entity_type: self.entity_type,
            after,
            limit: self.limit.clamp(1, 10_000),
        };
        let limit = list.limit;
        let entities = store.read(list).await?;

        if self.json {
            output::json(&entities)?;
            return Ok(DONE);
        }

        let row = |entity: &EntityRow| {
            vec![
                entity.entity_type.clone(),
                entity.entity_id.clone(),
                or_dash(entity.version),
                or_dash(entity.occurred_at.map(time_ns)),
                or_dash(entity.state.as_deref()),
                or_dash(entity.last_event_id.as_deref()),
                if entity.deleted { "deleted" } else { "" }.to_owned(),
            ]
        };
        let head = [
            "type",
            "id",
            "version",
            "occurred",
            "state",
            "last event",
            "",
        ];
        output::table(&head, entities.iter().map(row).collect());

        if let Some(last) = entities.last()
            && entities.len() == limit
        {
            let (entity_type, id) = (shell_quote(&last.entity_type), shell_quote(&last.entity_id));
            output::line(&format!("there may be more: --after {entity_type} {id}"));
        }
        Ok(DONE)
    }
}

#[derive(Debug, Args)]
pub(crate) struct ShowEntityArgs {
    #[command(flatten)]
    entity: EntityArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl ShowEntityArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let config = self
            .entity
            .config
            .load_for_source(Some(&self.entity.source))?;
        let store = run::open_store(&config).await?;
        let key = self.entity.key(&store).await?;
        let shown = store.read(ShowEntity { entity: key }).await;
        let mut entity = match shown {
            Err(Error::NotFound { .. }) => {
                let types = self.entity.types(&store).await?;
                return Err(not_found(self.entity.id(), &types));
            }
            shown => shown?,
        };
        Audience::with_content(config.private())
            .redact_rows(&mut entity.events, &store)
            .await?;

        if self.json {
            output::json(&entity)?
        } else {
            print_entity(&entity)
        }
        Ok(DONE)
    }
}

/// Prints an entity's position, gaps and events.
pub(super) fn print_entity(entity: &EntityHistory) {
    output::line(&format!(
        "\nEntity {} {} of source {}",
        entity.entity_type, entity.entity_id, entity.source
    ));
    let position = match (entity.version, entity.occurred_at) {
        (None, None) if entity.state.is_some() => or_dash(entity.state.as_deref()),
        (None, None) if entity.last_event_id.is_none() => "none yet".to_owned(),
        (version, occurred_at) => format!(
            "version {}, {}",
            or_dash(version),
            or_dash(occurred_at.map(time_ns))
        ),
    };

    output::line(&format!(
        "  position    {position}{}",
        if entity.deleted { ", deleted" } else { "" }
    ));
    output::line(&format!(
        "  last event  {}",
        or_dash(entity.last_event_id.as_deref())
    ));
    for gap in &entity.gaps {
        output::line(&format!(
            "  missing     versions {} to {}",
            gap.from, gap.to
        ));
    }

    let rows = entity.events.iter().map(|event| {
        vec![
            or_dash(event.source_version),
            event.event_id.clone(),
            event.event_type.clone(),
            event.status.clone() + origin_mark(event),
            or_dash(event.codes()),
            or_dash(event.occurred_at.map(time_ns)),
            time(event.received_at),
            event.result.kind.to_string(),
        ]
    });
    output::table(
        &[
            "version", "event", "type", "status", "reason", "occurred", "received", "result",
        ],
        rows.collect(),
    );
}

#[derive(Debug, Args)]
pub(crate) struct GapsArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Only entities of this source
    #[arg(long)]
    source: Option<String>,
    /// Maximum number of entities
    #[arg(long, default_value_t = 50)]
    limit: i64,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl GapsArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load_for_source(self.source.as_deref())?).await?;
        let list = ListGaps {
            source: self.source,
            limit: self.limit.clamp(1, 10_000),
        };
        let gaps = store.read(list).await?;

        if self.json {
            output::json(&gaps)?;
            return Ok(DONE);
        }

        let row = |gap: &WaitingEntity| {
            vec![
                gap.source.clone(),
                gap.entity_type.clone(),
                gap.entity_id.clone(),
                or_dash(gap.stands_at),
                gap.lowest_waiting.to_string(),
                gap.waiting.to_string(),
                time(gap.since),
            ]
        };
        let head = [
            "source",
            "type",
            "id",
            "version",
            "lowest waiting",
            "events",
            "since",
        ];
        output::table(&head, gaps.iter().map(row).collect());
        Ok(DONE)
    }
}

#[derive(Debug, Args)]
pub(crate) struct ResetArgs {
    #[command(flatten)]
    entity: EntityArgs,
    /// Confirm the reset
    #[arg(long)]
    yes: bool,
}

impl ResetArgs {
    async fn run(self) -> anyhow::Result<u8> {
        if !self.yes {
            bail!(
                "after a reset, the next event is applied regardless of its version; repeat the command with --yes"
            );
        }

        let store = run::open_store(
            &self
                .entity
                .config
                .load_for_source(Some(&self.entity.source))?,
        )
        .await?;
        let entity = self.entity.key(&store).await?;

        let mut subject = format!(
            "{} {} of {}",
            entity.entity_type, entity.entity_id, entity.source
        );
        if !entity.scope.is_empty() {
            subject = format!("{subject}, tenant {}", entity.scope);
        }

        audit::actor()
            .commit(
                &store,
                "entity.reset",
                subject.trim(),
                ResetEntity { entity },
            )
            .await?;
        output::line(&format!(
            "{} was reset; its next event will be applied regardless of its version",
            self.entity.id()
        ));
        Ok(DONE)
    }
}
