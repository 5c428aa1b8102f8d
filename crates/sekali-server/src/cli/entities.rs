//! `sekali entities`: the entities of a source, where one stands, its events and gaps, and a way to clear its position.

use anyhow::bail;
use clap::{Args, Subcommand};
use sekali::Store;
use sekali::event::EntityKey;
use sekali::store::{
    EntityHistory, EntityRow, EntityTypes, FindEntity, ListEntities, ListGaps, ResetEntity,
    ShowEntity, WaitingEntity,
};

use super::output::{self, or_dash, time, time_ns};
use super::{ConfigArgs, DONE};
use crate::hidden::hide_in_rows;
use crate::run;

/// Look at entities, and clear their position.
#[derive(Debug, Subcommand)]
pub(crate) enum Entities {
    /// List the entities of a source, by type and id
    List(ListEntitiesArgs),
    /// Show where an entity stands, its events and its gaps
    Show(ShowEntityArgs),
    /// List entities whose events wait for earlier versions
    Gaps(Gaps),
    /// Clear an entity's position, so that a restored producer may start again from a lower version
    Reset(Reset),
}

impl Entities {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        match self {
            Self::List(args) => args.run().await,
            Self::Show(args) => args.run().await,
            Self::Gaps(args) => args.run().await,
            Self::Reset(args) => args.run().await,
        }
    }
}

/// One entity.
#[derive(Debug, Args)]
struct EntityArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// The source's id
    source: String,
    /// The entity's type, where its id alone does not tell, and its id
    #[arg(value_name = "[TYPE] ID", num_args = 1..=2, required = true)]
    entity: Vec<String>,
    /// The tenant, where the source maps one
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

    /// Finds out which entity is meant.
    async fn key(&self, store: &Store) -> anyhow::Result<EntityKey> {
        let entity_type = match &self.entity[..] {
            [entity_type, _] => entity_type.clone(),
            _ => {
                let types = self.types(store).await?;
                match &types.with_id[..] {
                    [only] => only.clone(),
                    [] => return Err(unknown(self.id(), &types)),
                    several => bail!(
                        "{} is the id of several entities; write one of the types {} before it",
                        self.id(),
                        listed(several)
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

/// Says that there is no such entity, and what there is.
fn unknown(id: &str, types: &EntityTypes) -> anyhow::Error {
    anyhow::Error::new(sekali::Error::NotFound {
        what: "entity",
        name: id.to_owned(),
    })
    .context(match (&types.with_id[..], &types.all[..]) {
        (_, []) => "the source has no entities yet, or none in this scope".to_owned(),
        ([only], _) if only.is_empty() => format!("{id} has no type: write only the id"),
        ([], [only]) if only.is_empty() => {
            "`sekali entities list` shows those that there are".to_owned()
        }
        ([], all) => format!("the source has entities of the types {}", listed(all)),
        (others, _) => format!("{id} has another type: {}", listed(others)),
    })
}

/// Writes a word as it is typed into a shell, where one that is empty would be lost.
fn typed(word: &str) -> String {
    let is_plain = |c: char| c.is_alphanumeric() || "-_.:/@".contains(c);
    if !word.is_empty() && word.chars().all(is_plain) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

fn listed(types: &[String]) -> String {
    let types: Vec<String> = types.iter().map(|kind| typed(kind)).collect();
    types.join(", ")
}

#[derive(Debug, Args)]
pub(crate) struct ListEntitiesArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// The source's id
    source: String,
    /// Only entities of this type
    #[arg(long = "type", value_name = "ENTITY_TYPE")]
    entity_type: Option<String>,
    /// The tenant, where the source maps one
    #[arg(long, default_value = "")]
    scope: String,
    /// Only those behind this one in the order of the list
    #[arg(long, num_args = 2, value_names = ["TYPE", "ID"])]
    after: Option<Vec<String>>,
    /// How many at most
    #[arg(long, default_value_t = 50)]
    limit: usize,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl ListEntitiesArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load_about(Some(&self.source))?).await?;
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
        let head = ["type", "id", "version", "occurred", "state", "through", ""];
        output::table(&head, entities.iter().map(row).collect());
        if let (Some(last), true) = (entities.last(), entities.len() == limit) {
            let (entity_type, id) = (typed(&last.entity_type), typed(&last.entity_id));
            output::line(&format!("there may be more: --after {entity_type} {id}"));
        }
        Ok(DONE)
    }
}

#[derive(Debug, Args)]
pub(crate) struct ShowEntityArgs {
    #[command(flatten)]
    one: EntityArgs,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl ShowEntityArgs {
    async fn run(self) -> anyhow::Result<u8> {
        let config = self.one.config.load_about(Some(&self.one.source))?;
        let store = run::open_store(&config).await?;
        let key = self.one.key(&store).await?;
        let shown = store.read(ShowEntity { entity: key }).await;
        let mut entity = match shown {
            Err(sekali::Error::NotFound { .. }) => {
                let types = self.one.types(&store).await?;
                return Err(unknown(self.one.id(), &types));
            }
            shown => shown?,
        };
        hide_in_rows(&mut entity.events, &store, config.private()).await?;
        if self.json {
            output::json(&entity)?
        } else {
            tell(&entity)
        }
        Ok(DONE)
    }
}

/// Tells about an entity to a person.
pub(super) fn tell(entity: &EntityHistory) {
    output::line(&format!(
        "\nEntity {} {} of source {}",
        entity.entity_type, entity.entity_id, entity.source
    ));
    let place = match (entity.version, entity.occurred_at) {
        (None, None) if entity.state.is_some() => or_dash(entity.state.as_deref()),
        (None, None) if entity.last_event_id.is_none() => "nowhere yet".to_owned(),
        (version, occurred_at) => format!(
            "version {}, {}",
            or_dash(version),
            or_dash(occurred_at.map(time_ns))
        ),
    };
    output::line(&format!(
        "  stands at   {place}{}",
        if entity.deleted { ", deleted" } else { "" }
    ));
    output::line(&format!(
        "  through     {}",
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
            event.status.clone(),
            or_dash(event.reason.as_deref()),
            or_dash(event.occurred_at.map(time_ns)),
            time(event.received_at),
        ]
    });
    output::table(
        &[
            "version", "event", "type", "status", "reason", "occurred", "received",
        ],
        rows.collect(),
    );
}

#[derive(Debug, Args)]
pub(crate) struct Gaps {
    #[command(flatten)]
    config: ConfigArgs,
    /// Only of this source
    #[arg(long)]
    source: Option<String>,
    /// How many at most
    #[arg(long, default_value_t = 50)]
    limit: i64,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

impl Gaps {
    async fn run(self) -> anyhow::Result<u8> {
        let store = run::open_store(&self.config.load_about(self.source.as_deref())?).await?;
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
            "stands at",
            "waits with",
            "events",
            "since",
        ];
        output::table(&head, gaps.iter().map(row).collect());
        Ok(DONE)
    }
}

#[derive(Debug, Args)]
pub(crate) struct Reset {
    #[command(flatten)]
    one: EntityArgs,
    /// Reset without asking
    #[arg(long)]
    yes: bool,
}

impl Reset {
    async fn run(self) -> anyhow::Result<u8> {
        if !self.yes {
            bail!(
                "after a reset the next event is applied whatever its version; repeat the command with --yes"
            );
        }
        let store = run::open_store(&self.one.config.load_about(Some(&self.one.source))?).await?;
        let entity = self.one.key(&store).await?;
        store.write(ResetEntity { entity }).await?;
        output::line(&format!(
            "{} stands nowhere; its next event is applied whatever its version",
            self.one.id()
        ));
        Ok(DONE)
    }
}
