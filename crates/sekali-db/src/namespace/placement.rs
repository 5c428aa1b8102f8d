//! Puts Sekali's tables into the configured namespace before they are migrated: begins a new set, or moves one.

use sqlx::{AssertSqlSafe, Executor as _, PgConnection, Row as _};

use super::survey::Namespace;
use super::{KEY, NamespaceSurvey, PLACED, SearchPath, identifier, literal, qualified};
use crate::error::{DbError, Error, Result, StepContext as _};
use crate::network::migrate;
use crate::{OtherTables, Schema, StoreSettings, migrations};

const MOVE: &str = "move Sekali's tables";

/// Makes the namespace ready for migrations, and returns its search path if there is a key.
///
/// The caller holds the migration lock, so of two nodes with different keys, only one creates a set.
pub(crate) async fn prepare(
    db: &mut PgConnection,
    settings: &StoreSettings,
) -> Result<Option<SearchPath>> {
    let key = settings.postgres_schema.as_deref();
    let survey = NamespaceSurvey::read(db).await?;
    survey.check(settings)?;
    if let OtherTables::MoveFrom(from) = &settings.other_tables {
        move_set(db, &survey, from, key).await?;
    } else if let Some(key) = key {
        create(db, &survey, key).await?;
    }
    Ok(key.map(|key| survey.search_path(key, false)))
}

/// Begins a set in a namespace, unless it has one.
pub(crate) async fn create(
    db: &mut PgConnection,
    survey: &NamespaceSurvey,
    name: &str,
) -> Result<()> {
    if survey.set_for(Some(name)).is_some() {
        return Ok(());
    }
    let versions = qualified(Some(name), "webhook_schema");
    let sql = format!(
        "{} create table {versions} (version bigint primary key, constraint {PLACED} check (true))",
        create_namespace(survey, name)?
    );
    migrate::script(db, sql)
        .await
        .map_err(|error| migrate::migration_error(error, None))
}

/// Returns the statement that creates a namespace, or nothing if it exists. `if not exists` would need the privilege even then.
fn create_namespace(survey: &NamespaceSurvey, name: &str) -> Result<String> {
    if survey.find(name).is_some() {
        return Ok(String::new());
    }
    let statement = format!("create schema {}", identifier(name));
    if !survey.may_create(name) {
        let problem = format!(
            "there is no schema {name}, and this database role may not create it; run `sekali migrate` with a role that may, or \
             have the database's owner run `{statement} authorization {}`",
            identifier(survey.role())
        );
        return Err(Error::config(KEY, problem));
    }
    Ok(statement + ";")
}

/// Moves a set in one transaction. That only changes the catalogue, so the size of the tables does not matter.
async fn move_set(
    db: &mut PgConnection,
    survey: &NamespaceSurvey,
    from: &str,
    key: Option<&str>,
) -> Result<()> {
    let refuse = |problem: String| Err(Error::config("--move-from", problem));
    let set = match (survey.set_for(Some(from)), survey.set_for(key)) {
        // A deploy script may repeat the command.
        (None, Some(_)) => return Ok(()),
        (None, None) => return refuse(format!("Sekali's tables are not in the schema {from}")),
        (Some(_), Some(used)) if used.name != from => {
            return refuse(format!(
                "the schemas {from} and {} both have Sekali's tables, and two sets cannot be merged",
                used.name
            ));
        }
        (Some(set), _) => set,
    };
    let Some(to) = key.or_else(|| survey.default_after(from)) else {
        return refuse(format!(
            "this database role has no default schema to move the tables to; set {KEY}"
        ));
    };
    if to == from {
        return refuse(format!(
            "this configuration keeps the tables in {from}; first set {KEY} to the new schema, or remove it for the default one"
        ));
    }
    // A newer release may have tables that this one would leave behind.
    migrate::is_needed::<sqlx::Postgres>(db, Some(from), Schema::Any).await?;
    let mut sql = create_namespace(survey, to)? + &move_objects(set, to, key.is_some());
    for role in grantees(db, from).await.step(MOVE)? {
        sql += &format!("grant usage on schema {} to {role};", identifier(to));
    }
    migrate::alter_with_retries(db, &sql).await.step(MOVE)?;
    if set.is_placed && survey.is_on_path_by_accident(from) {
        // From now on, nothing would keep the user's new tables out of it.
        let dropped = migrate::script(db, format!("drop schema {}", identifier(from))).await;
        dropped.step("drop the former schema after moving the tables; it has the role's name, so it hides the default schema")?;
    }
    Ok(())
}

/// Returns the statements that move a set. Indexes, sequences, triggers and grants follow their tables.
fn move_objects(set: &Namespace, to: &str, is_placed: bool) -> String {
    let from = identifier(&set.name);
    let to = identifier(to);
    let mut sql = String::new();
    // The set of an older release lacks some tables, but no function.
    for table in migrations::relations() {
        sql += &format!("alter table if exists {from}.{table} set schema {to};");
    }
    for function in migrations::created("function") {
        sql += &format!("alter function {from}.{function}() set schema {to};");
    }
    sql += &format!("alter table {to}.webhook_schema drop constraint if exists {PLACED};");
    if is_placed {
        sql += &format!("alter table {to}.webhook_schema add constraint {PLACED} check (true);");
    }
    sql
}

/// Lists the roles that can use a table of a set, as SQL. Their grants are useless in a namespace that they may not use.
async fn grantees(db: &mut PgConnection, namespace: &str) -> Result<Vec<String>, DbError> {
    let sql = format!(
        "select distinct case acl.grantee when 0 then 'public' else acl.grantee::regrole::text end as role
        from pg_class c join pg_namespace n on n.oid = c.relnamespace join pg_attribute a on a.attrelid = c.oid,
            aclexplode(a.attacl || coalesce(c.relacl, acldefault('r', c.relowner))) acl
        where n.nspname = {} and c.relname in ('{}') and has_schema_privilege(acl.grantee, n.oid, 'usage')",
        literal(namespace),
        Vec::from_iter(migrations::relations()).join("', '")
    );
    let rows = db.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await?;
    rows.iter().map(|row| Ok(row.try_get("role")?)).collect()
}
