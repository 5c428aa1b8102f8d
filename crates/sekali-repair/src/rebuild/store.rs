//! The statements of a rebuild: listing a source's entities, and swapping two tables.

use sekali_db::error::{Error, Result, StepContext as _};
use sekali_db::{
    Conn, Transaction, Value, from_row, hand_over_sequences, is_same_table, quoted,
    read_left_behind, read_referrers,
};
use sekali_model::event::EntityKey;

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

// "After this key", split into three index ranges so that no database reads more rows than it
// returns.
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
            let more = conn.query(&sql, &values, |row| {
                Ok(from_row!(row => EntityKey {
                    source: self.source.as_str().into(),
                    scope, entity_type, entity_id,
                }))
            });

            found.extend(more.await.step(Self::STEP)?);
            if found.len() as i64 >= self.limit {
                break;
            }
        }
        Ok(found)
    }
}

/// Checks that a table can be swapped. It changes nothing, but must be run as a write.
pub struct CheckSwap {
    /// The table to replace.
    pub table: String,
    /// The replacement.
    pub fresh: String,
}

impl Transaction for CheckSwap {
    /// The views, triggers, grants and the like that would stay with the old table.
    type Output = Vec<String>;
    const STEP: &'static str = "read what depends on a table";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<String>> {
        refuse_referrers(conn, &self.table).await?;
        read_left_behind(conn, &self.table, &self.fresh)
            .await
            .step(Self::STEP)
    }
}

/// Fails if other tables refer to a table.
/// After a swap, their foreign keys would refer to the old one.
async fn refuse_referrers(conn: &mut Conn<'_>, table: &str) -> Result<()> {
    let mut referrers = read_referrers(conn, table)
        .await
        .step("read the foreign keys to a table")?;
    referrers.retain(|other| !is_same_table(&other.replace('"', ""), table));
    if referrers.is_empty() {
        return Ok(());
    }
    let problem = format!(
        "{table} cannot be swapped, because the foreign keys of {} would go on referring to the old table; rebuild it in place",
        referrers.join(", ")
    );
    Err(Error::Conflict { problem })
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
        refuse_referrers(conn, table).await?;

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

        conn.change_tables(&sql).await.step(Self::STEP)?;
        // An insert also locks the table before its sequence. The other order could deadlock.
        hand_over_sequences(conn, old, table).await.step(Self::STEP)
    }
}
