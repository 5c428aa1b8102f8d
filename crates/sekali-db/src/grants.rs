//! The scripts that create the restricted roles, and the check that a role has what they grant.
//!
//! The scripts are the only list of grants. No code works around a missing one, since a node that
//! could not read the erasures or store the order of rows would write wrong data.

use std::collections::BTreeSet;

use crate::conn::Conn;
use crate::error::{DbError, DbErrorKind, Error, Result, StepContext as _};
use crate::transaction::Transaction;

/// A script with the name under which `sekali explain` prints it.
#[derive(Clone, Copy, Debug)]
pub struct GrantScript {
    /// Its file's name.
    pub name: &'static str,
    /// Its statements.
    pub sql: &'static str,
}

const POSTGRES: GrantScript = GrantScript {
    name: "grants-postgres.sql",
    sql: include_str!("../../../docs/guide/grants-postgres.sql"),
};
const MYSQL: GrantScript = GrantScript {
    name: "grants-mysql.sql",
    sql: include_str!("../../../docs/guide/grants-mysql.sql"),
};

/// The script of each kind of database server.
pub const GRANT_SCRIPTS: [GrantScript; 2] = [POSTGRES, MYSQL];

/// The grants that the scripts have only as comments, because they loosen what is append-only.
const FOR_SYNC: &str = "grant update (outcome, reason, http_status) on webhook_deliveries";
const FOR_PULL: &str =
    "grant update (duration_us, status, reason, http_status, message) on webhook_outbox_attempts";

/// The most grants that an error names.
const MAX_NAMED: usize = 5;

/// One privilege on one table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Grant {
    table: String,
    privilege: String,
    /// The columns that may be updated. Empty means the whole table.
    columns: Vec<String>,
}

impl Grant {
    /// Reads a statement up to its role, such as `grant select, update (a, b) on x, y`.
    fn parse(statement: &str) -> Vec<Self> {
        let Some((privileges, tables)) = statement.trim_start_matches("grant ").split_once(" on ")
        else {
            return Vec::new();
        };
        // Only `update` has columns.
        let (privileges, columns) = privileges.split_once('(').unwrap_or((privileges, ""));

        let mut grants = Vec::new();
        for table in names(tables) {
            grants.extend(names(privileges).map(|privilege| Self {
                table: table.clone(),
                columns: names(columns).filter(|_| privilege == "update").collect(),
                privilege,
            }));
        }
        grants
    }

    fn describe(&self) -> String {
        let Self {
            table, privilege, ..
        } = self;
        match &self.columns[..] {
            [] => format!("{privilege} on {table}"),
            columns => format!("{privilege} ({}) on {table}", columns.join(", ")),
        }
    }

    fn condition_on_postgres(&self) -> String {
        let Self {
            table, privilege, ..
        } = self;
        if self.columns.is_empty() {
            return format!("has_table_privilege('{table}', '{privilege}')");
        }
        let columns = self.columns.iter();
        let conditions =
            columns.map(|name| format!("has_column_privilege('{table}', '{name}', 'update')"));
        Vec::from_iter(conditions).join(" and ")
    }

    /// Returns a statement that needs the grant, and matches no row.
    /// MySQL has no function that knows of a user's roles and of grants on a whole database.
    fn probe_on_mysql(&self, all_columns: &[(String, String)]) -> String {
        let table = &self.table;
        match &*self.privilege {
            "insert" => format!("insert into {table} select * from {table} where false"),
            "delete" => format!("delete from {table} where false"),
            "update" => {
                let is_granted = |name| self.columns.is_empty() || self.columns.contains(name);
                let columns = all_columns
                    .iter()
                    .filter(|(of, name)| of == table && is_granted(name));
                let sets = Vec::from_iter(columns.map(|(_, name)| format!("`{name}` = `{name}`")));
                if sets.is_empty() {
                    // The role sees no column of a table on which it has no privilege.
                    return format!("select * from {table} where false");
                }
                format!("update {table} set {} where false", sets.join(", "))
            }
            _ => format!("select * from {table} where false"),
        }
    }
}

fn names(list: &str) -> impl Iterator<Item = String> {
    let words = list.split([',', ' ', ')']);
    words.filter(|word| !word.is_empty()).map(str::to_owned)
}

impl GrantScript {
    fn receivers_grants(self) -> BTreeSet<Grant> {
        let code = self.sql.lines().filter(|line| !line.starts_with("--"));
        let code = Vec::from_iter(code.flat_map(str::split_whitespace)).join(" ");
        code.split(';')
            .filter_map(|statement| statement.trim().split_once(" to sekali_receiver"))
            .map(|(statement, _)| statement)
            .filter(|statement| {
                statement.starts_with("grant ") && statement.contains(" on webhook_")
            })
            .flat_map(Grant::parse)
            .collect()
    }
}

/// Fails unless the role has every grant that a server needs on Sekali's tables.
#[derive(Clone, Copy, Debug)]
pub struct RequireGrants {
    /// Whether a source has `mode = "sync"`.
    pub has_sync_source: bool,
    /// Whether a destination has `kind = "pull"`.
    pub has_pull_destination: bool,
}

impl Transaction for RequireGrants {
    type Output = ();
    const STEP: &'static str = "check the role's grants";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        let script = match conn {
            Conn::Sqlite { .. } => return Ok(()),
            Conn::Postgres { .. } => POSTGRES,
            Conn::MySql { .. } => MYSQL,
        };
        let mut needed = script.receivers_grants();
        if self.has_sync_source {
            needed.extend(Grant::parse(FOR_SYNC));
        }
        if self.has_pull_destination {
            needed.extend(Grant::parse(FOR_PULL));
        }

        let missing = if matches!(conn, Conn::Postgres { .. }) {
            missing_on_postgres(conn, &needed).await
        } else {
            missing_on_mysql(conn, &needed).await
        };
        let mut missing = missing.step(Self::STEP)?;
        if missing.is_empty() {
            return Ok(());
        }

        if missing.len() > MAX_NAMED {
            let more = missing.split_off(MAX_NAMED).len();
            missing.push(format!("and {more} more"));
        }
        let problem = format!(
            "this database role lacks grants that `serve` needs: {}. As an administrator, run the \
             script that `sekali explain {}` prints. A sync source or a pull destination also \
             needs the line that the script has for it as a comment",
            missing.join("; "),
            script.name
        );
        Err(Error::config("store.url", problem))
    }
}

async fn missing_on_postgres(
    conn: &mut Conn<'_>,
    needed: &BTreeSet<Grant>,
) -> Result<Vec<String>, DbError> {
    let rows = needed.iter().map(|grant| {
        format!(
            "('{}', {})",
            grant.describe(),
            grant.condition_on_postgres()
        )
    });
    let sql = format!(
        "select name from (values {}) g (name, is_granted) where not is_granted",
        Vec::from_iter(rows).join(", ")
    );
    conn.query_column(&sql, &[]).await
}

async fn missing_on_mysql(
    conn: &mut Conn<'_>,
    needed: &BTreeSet<Grant>,
) -> Result<Vec<String>, DbError> {
    const COLUMNS: &str = "select cast(table_name as char) as owner, cast(column_name as char) as name \
        from information_schema.columns where table_schema = database() and table_name like 'webhook%'";
    let columns = conn.query(COLUMNS, &[], |row| {
        Ok((row.get("owner")?, row.get("name")?))
    });
    let columns = columns.await?;

    let mut is_allowed = async |sql: String| match conn.script(&sql).await {
        Err(error) if error.kind() == DbErrorKind::Forbidden => Ok(false),
        result => result.map(|()| true),
    };

    // A role nearly always has them all, which takes one round trip to find out.
    let probes = Vec::from_iter(needed.iter().map(|grant| grant.probe_on_mysql(&columns)));
    let mut missing = Vec::new();
    if !is_allowed(probes.join("; ")).await? {
        for (grant, probe) in needed.iter().zip(probes) {
            if !is_allowed(probe).await? {
                missing.push(grant.describe());
            }
        }
    }
    Ok(missing)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::migrations;

    #[test]
    fn each_script_grants_the_receiver_every_table_and_has_the_optional_lines() {
        for script in GRANT_SCRIPTS {
            let grants = script.receivers_grants();
            let readable = grants.iter().filter(|grant| grant.privilege == "select");
            let readable = BTreeSet::from_iter(readable.map(|grant| &*grant.table));
            let tables = migrations::relations().filter(|name| name.starts_with("webhook_"));
            assert_eq!(readable, tables.collect(), "{}", script.name);

            let described = Vec::from_iter(grants.iter().map(Grant::describe));
            let of_variants = "update (seen, last_at, decision) on webhook_variants";
            assert!(described.iter().any(|grant| grant == of_variants));
            assert!(
                !described
                    .iter()
                    .any(|grant| grant == "delete on webhook_inbox")
            );
            assert!(script.sql.contains(FOR_SYNC) && script.sql.contains(FOR_PULL));
        }
    }
}
