//! Queries for rebuilding a table from a source's entities and their stored events.

use crate::db::{Conn, Transaction, Value, quoted};
use crate::model::error::{Error, Result, StepContext as _};
use crate::model::event::{ClaimedEvent, EntityKey};
use crate::model::order::Position;
use crate::model::reason::Status;

use super::entities::columns;
use super::past::find_event;

/// Reads the next page of a source's entities, in key order.
#[derive(Clone, Debug)]
pub(crate) struct NextEntities {
    pub(crate) source: String,
    /// The last entity of the previous page.
    pub(crate) after: Option<EntityKey>,
    /// Only entities updated at or after this time, in milliseconds UTC.
    pub(crate) since_ms: i64,
    pub(crate) limit: i64,
}

// "After this key", split into three index ranges so that no database reads more rows than it returns.
const AFTER_KEY: [&str; 3] = [
    "scope = ? and entity_type = ? and entity_id > ?",
    "scope = ? and entity_type > ? and entity_id > ?",
    "scope > ? and entity_type >= ? and entity_id > ?",
];

impl Transaction for NextEntities {
    type Output = Vec<EntityKey>;
    const STEP: &'static str = "read entities";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<EntityKey>> {
        let [scope, entity_type, entity_id] = self
            .after
            .as_ref()
            .map(|key| [&*key.scope, &*key.entity_type, &*key.entity_id])
            .unwrap_or_default();
        let mut found = Vec::new();
        for (range, key) in AFTER_KEY.iter().zip([
            [scope, entity_type, entity_id],
            [scope, entity_type, ""],
            [scope, "", ""],
        ]) {
            let sql = format!(
                "select scope, entity_type, entity_id from webhook_entities where source = ? and {range} \
                 and updated_at >= ? order by scope, entity_type, entity_id limit ?"
            );
            let left = self.limit - i64::try_from(found.len()).unwrap_or(i64::MAX);
            let key = key.map(Value::Text);
            let others = [self.since_ms.into(), left.into()];
            let values = [&[Value::Text(&self.source)], &key[..], &others].concat();
            let more = conn.fetch(&sql, &values, |row| {
                Ok(EntityKey {
                    source: self.source.as_str().into(),
                    scope: row.text(0)?,
                    entity_type: row.text(1)?,
                    entity_id: row.text(2)?,
                })
            });
            found.extend(more.await.step(Self::STEP)?);
            if found.len() as i64 >= self.limit {
                break;
            }
        }
        Ok(found)
    }
}

/// An event's metadata, without its body.
#[derive(Clone)]
pub(crate) struct EventSummary {
    pub(crate) seq: i64,
    pub(crate) event_type: String,
    pub(crate) position: Position,
    pub(crate) status: Option<Status>,
    pub(crate) is_accepted_variant: bool,
    /// Whether it was the last event to arrive before an operator reset the entity.
    pub(crate) precedes_reset: bool,
}

const HISTORY: &str = "select i.seq, i.event_type, i.source_version, i.occurred_at, i.type_rank, i.event_id, i.processing_status, \
    i.bypass_equal, (select count(*) from webhook_attempts a where a.inbox_seq = i.seq and a.reason = 'entity_reset') \
    from webhook_positions p join webhook_inbox i on i.seq = p.seq \
    where p.source = ? and p.scope = ? and p.entity_type = ? and p.entity_id = ?";

/// Reads an entity's events in arrival order.
pub(crate) async fn history(conn: &mut Conn<'_>, key: &EntityKey) -> Result<Vec<EventSummary>> {
    select(conn, "order by i.seq", &columns(key)).await
}

/// Reads up to 32 of an entity's events at or before `position`, highest version and latest arrival first.
pub(crate) async fn recent_until(
    conn: &mut Conn<'_>,
    key: &EntityKey,
    position: &Position,
) -> Result<Vec<EventSummary>> {
    const RECENT: &str = "and p.source_version <= ? and coalesce(i.occurred_at, 0) <= ? order by p.source_version desc, p.seq desc limit 32";
    let bounds =
        [position.version, position.occurred_at].map(|bound| Value::Int(bound.unwrap_or(i64::MAX)));
    select(conn, RECENT, &[&columns(key)[..], &bounds].concat()).await
}

async fn select(
    conn: &mut Conn<'_>,
    rest: &str,
    values: &[Value<'_>],
) -> Result<Vec<EventSummary>> {
    let sql = format!("{HISTORY} {rest}");
    let events = conn.fetch(&sql, values, |row| {
        Ok(EventSummary {
            seq: row.int(0)?,
            event_type: row.text(1)?,
            position: Position {
                version: row.opt_int(2)?,
                occurred_at: row.opt_int(3)?,
                rank: row.int(4)?,
                event_id: row.text(5)?,
            },
            status: Status::from_code(&row.text(6)?),
            is_accepted_variant: row.int(7)? != 0,
            precedes_reset: row.int(8)? != 0,
        })
    });
    events.await.step("read the events of an entity")
}

/// Reads an event that [`history`] listed. Fails if it no longer exists.
pub(crate) async fn read_event(conn: &mut Conn<'_>, seq: i64) -> Result<ClaimedEvent> {
    find_event(conn, seq).await?.ok_or_else(|| Error::NotFound {
        what: "event",
        name: format!("number {seq}"),
    })
}

/// Replaces a table with another one, and keeps the original under a new name.
#[derive(Clone, Debug)]
pub struct SwapTables {
    /// The table to replace.
    pub table: String,
    /// The replacement, which is renamed to `table`.
    pub fresh: String,
    /// The new name of the original table.
    pub old: String,
}

impl Transaction for SwapTables {
    type Output = ();
    const STEP: &'static str = "swap tables";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let Self { table, fresh, old } = self;
        let sql = match conn {
            // A single statement, because MySQL commits each rename statement separately.
            Conn::MySql { .. } => {
                let [table, fresh, old] = [table, fresh, old].map(|name| quoted(name, '`'));
                format!("rename table {table} to {old}, {fresh} to {table}")
            }
            Conn::Sqlite { .. } | Conn::Postgres { .. } => {
                // The name after `rename to` must not include a schema.
                let [plain, old] = [table, old].map(|name| name.rsplit('.').next().unwrap_or(name));
                let [table, fresh, plain, old] =
                    [table, fresh, plain, old].map(|name| quoted(name, '"'));
                format!(
                    "alter table {table} rename to {old}; alter table {fresh} rename to {plain}"
                )
            }
        };
        conn.change_tables(&sql).await.step(Self::STEP)
    }
}
