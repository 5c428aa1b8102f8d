//! Samples the stored order for events that are stored under a name which the configuration no
//! longer has.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, Value, from_row};
use sekali_engine::store::origins::find_admission;
use sekali_engine::store::read_entity;
use sekali_model::event::EntityKey;
use sekali_order::{OrderSchema, Origin, SharedList, SharedRow, table_identity};
use sekali_sources::{Source, Sources};

const STEP: &str = "look for an order under former names";
/// How many entries of `webhook_origins` are read for each table. Their keys are digests, so the
/// first ones are a random sample, which new traffic does not push out.
const ENTRIES: i64 = 50;
/// How many of a source's oldest events are sampled, and how many of its newest.
pub(super) const EVENTS: i64 = 15;

/// An event that is stored under a former name.
pub(super) struct RenameCandidate {
    pub(super) origin: Arc<Origin>,
    /// The identity of the table in which a name has changed.
    /// `None` if no effect writes that table any more.
    pub(super) table: Option<String>,
    /// Whether this is the newest event of an entity whose origins name a former column. A column
    /// that those origins do not name counts as written by the newest event, so the renamed column
    /// may be attributed to this event by mistake.
    pub(super) may_hide_columns: bool,
}

/// Finds the candidates in shared rows, lists and entities.
pub(super) struct FindCandidates(pub(super) Sources);

impl Transaction for FindCandidates {
    type Output = Vec<RenameCandidate>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<RenameCandidate>> {
        const KEYS: &str = "select table_name, key_columns from webhook_row_owners";
        let mut candidates = Vec::new();
        let writers = || {
            self.0
                .iter()
                .filter(|source| source.effects.iter().any(|effect| effect.key().is_some()))
        };
        if writers().next().is_none() {
            return Ok(candidates);
        }

        let keys = conn.query(KEYS, &[], |row| {
            Ok((row.get("table_name")?, row.get("key_columns")?))
        });
        let mut tables = BTreeMap::<String, Vec<String>>::new();
        for (table, key) in keys.await.step(STEP)? {
            tables.entry(table).or_default().push(key);
        }

        for (table, keys) in &tables {
            self.in_entries(conn, table, keys, &mut candidates).await?;
        }
        for source in writers() {
            in_entities(conn, source, &mut candidates).await?;
        }
        Ok(candidates)
    }
}

impl FindCandidates {
    /// Searches the shared rows and lists of a table.
    /// `keys` has the digest of each key by which events have written the table.
    async fn in_entries(
        &self,
        conn: &mut Conn<'_>,
        table: &str,
        keys: &[String],
        candidates: &mut Vec<RenameCandidate>,
    ) -> Result<()> {
        let written = self.0.tables().get(table);
        // An entry does not show by which key it was written.
        // So if the table has a former key, every entry is a candidate.
        let has_former_key = written.is_some_and(|written| {
            let effects = self.0.iter().flat_map(|source| &source.effects);
            let current = effects
                .filter_map(|effect| effect.key())
                .chain(written.rows().map(|row| &row.key));
            let current: BTreeSet<String> = current
                .filter(|key| key.shape.table == table)
                .map(|key| key.shape.digest())
                .collect();
            keys.iter().any(|key| !current.contains(key))
        });

        for row in sample(conn, table).await? {
            let origins = match written {
                Some(_) if !has_former_key => {
                    under_former_names(&row, table, &self.0.tables().schema)
                }
                _ => Vec::from_iter(&row.origins.newest),
            };
            candidates.extend(origins.into_iter().map(|origin| RenameCandidate {
                origin: origin.clone(),
                table: written.is_some().then(|| table.to_owned()),
                may_hide_columns: false,
            }));
        }
        Ok(())
    }
}

/// Reads the order of some of a table's shared rows.
pub(super) async fn sample(conn: &mut Conn<'_>, table: &str) -> Result<Vec<SharedRow>> {
    const SAMPLE: &str =
        "select origins from webhook_origins where table_name = ? order by row_key limit ?";
    let values = [Value::Text(table), ENTRIES.into()];
    // A damaged entry is skipped here. The events that need it report the damage.
    let entries = conn.query(SAMPLE, &values, |row| Ok(row.get::<String>("origins").ok()));
    let decode = |json: String| {
        let alike = || Some(SharedList::decode(&json).ok()?.1?.state);
        SharedRow::decode(&json).ok().or_else(alike)
    };
    Ok(entries
        .await
        .step(STEP)?
        .into_iter()
        .flatten()
        .filter_map(decode)
        .collect())
}

/// Lists the origins that a row has stored for a former column or list.
fn under_former_names<'r>(
    row: &'r SharedRow,
    table: &str,
    schema: &OrderSchema,
) -> Vec<&'r Arc<Origin>> {
    let is_former = |column: &str| {
        schema.tables[table]
            .columns
            .iter()
            .all(|name| name != column)
    };
    let columns = row.origins.named_columns().filter(|name| is_former(name));
    let mut origins: Vec<_> = columns
        .filter_map(|name| row.origins.of_column(name))
        .collect();
    if row.list_position.list.is_some() && schema.list_of(table, &row.list_position).is_none() {
        origins.extend(&row.origins.presence);
    }
    origins.dedup();
    origins
}

/// Searches the entities of a source's oldest and newest events.
/// An entity stores the origins of its own rows.
async fn in_entities(
    conn: &mut Conn<'_>,
    source: &Source,
    candidates: &mut Vec<RenameCandidate>,
) -> Result<()> {
    let mut keys = BTreeSet::new();
    for direction in ["asc", "desc"] {
        let sql = format!(
            "select e.scope, e.entity_type, e.entity_id from (select source, scope, entity_type, entity_id from webhook_inbox \
             where source = ? order by seq {direction} limit ?) i join webhook_entities e on e.source = i.source and e.scope = i.scope \
             and e.entity_type = i.entity_type and e.entity_id = i.entity_id where e.origins is not null"
        );
        let values = [Value::Text(&source.id), EVENTS.into()];
        let found = conn.query(&sql, &values, |row| {
            Ok(from_row!(row => EntityKey {
                source: source.id.clone(),
                scope, entity_type, entity_id,
            }))
        });
        keys.extend(found.await.step(STEP)?);
    }

    for key in keys {
        let Ok(origins) = read_entity(conn, &key).await?.origins() else {
            continue;
        };
        for name in origins.named_tables() {
            let (row, current) = (origins.row(name), source.ordered_table(name));
            let is_unchanged = current.is_some_and(|table| {
                row.named_columns()
                    .all(|column| table.columns.iter().any(|mapped| mapped == column))
            });
            if !is_unchanged
                && let Some(position) = row.newest.and_then(|index| origins.events().get(index))
            {
                let admission = find_admission(conn, &key, &position.event_id)
                    .await?
                    .unwrap_or_default();
                let origin = Origin::new(&key, position, admission.seq, admission.received_at_ms);
                candidates.push(RenameCandidate {
                    origin: Arc::new(Origin {
                        epoch_ms: origins.epoch_ms,
                        ..origin
                    }),
                    table: current.is_some().then(|| table_identity(name)),
                    may_hide_columns: current.is_some(),
                });
            }
        }
    }
    Ok(())
}
