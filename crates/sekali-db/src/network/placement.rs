//! Puts Sekali's tables into the configured namespace and migrates them there. It creates a new
//! installation, or moves one.

use sqlx::{AssertSqlSafe, Executor as _, PgConnection, Row as _};

use super::migrate::{self, STEP, lock_postgres, migrate_postgres};
use crate::error::{DbError, Error, Result, StepContext as _};
use crate::migrations;
use crate::namespace::search_path::SearchPath;
use crate::namespace::survey::{Namespace, NamespaceSurvey};
use crate::namespace::{KEY, MIRROR_MARK, PLACED, identifier, literal, qualified};
use crate::settings::{OtherTables, Schema, StoreSettings};

const MOVE: &str = "move Sekali's tables";

/// Prepares the namespace for migrations. Returns its search path if `store.schema` is set.
///
/// The caller holds the migration lock.
/// So if two nodes have different values of `store.schema`, only one creates an installation.
async fn prepare(db: &mut PgConnection, settings: &StoreSettings) -> Result<Option<SearchPath>> {
    let key = settings.postgres_schema.as_deref();
    let survey = NamespaceSurvey::read(db).await?;
    survey.check(settings)?;

    if let OtherTables::MoveFrom(from) = &settings.other_tables {
        move_installation(db, &survey, from, key).await?;
    } else if let Some(key) = key {
        create(db, &survey, key).await?;
    }
    Ok(key.map(|key| survey.search_path(key, false)))
}

/// Starts an installation in a namespace by creating its `webhook_schema`, unless the namespace
/// already has one.
pub(crate) async fn create(
    db: &mut PgConnection,
    survey: &NamespaceSurvey,
    name: &str,
) -> Result<()> {
    if survey.installation_for(Some(name)).is_some() {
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

/// Returns the statement that creates a namespace, or an empty string if it exists.
/// `create schema if not exists` would need the privilege to create schemas even then.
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

/// Moves an installation in one transaction.
/// That only changes the catalogue, so the size of the tables does not matter.
async fn move_installation(
    db: &mut PgConnection,
    survey: &NamespaceSurvey,
    from: &str,
    key: Option<&str>,
) -> Result<()> {
    let refuse = |problem: String| Err(Error::config("--move-from", problem));
    let installation = match (
        survey.installation_for(Some(from)),
        survey.installation_for(key),
    ) {
        // The tables have already been moved. A deploy script may repeat the command.
        (None, Some(_)) => return Ok(()),
        (None, None) => return refuse(format!("Sekali's tables are not in the schema {from}")),
        (Some(_), Some(used)) if used.name != from => {
            return refuse(format!(
                "the schemas {from} and {} both have Sekali's tables, and two sets cannot be merged",
                used.name
            ));
        }
        (Some(installation), _) => installation,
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

    // This fails for the schema of a newer release, which may have tables that this release would
    // leave behind.
    migrate::is_needed::<sqlx::Postgres>(db, Some(from), Schema::Any).await?;

    let mut sql = create_namespace(survey, to)? + &move_objects(installation, to, key.is_some());
    for role in grantees(db, from).await.step(MOVE)? {
        sql += &format!("grant usage on schema {} to {role};", identifier(to));
    }
    migrate::alter_with_retries(db, &sql).await.step(MOVE)?;

    // The former namespace has the role's name, so it comes first on the default search path.
    // Sekali no longer takes it off that path, so the user's new tables would be created in it.
    if installation.is_placed && survey.is_on_path_by_accident(from) {
        let dropped = migrate::script(db, format!("drop schema {}", identifier(from))).await;
        dropped.step("drop the former schema after moving the tables; it has the role's name, so it hides the default schema")?;
    }
    Ok(())
}

/// Returns the statements that move an installation.
/// Indexes, sequences, triggers and grants follow their tables.
fn move_objects(installation: &Namespace, to: &str, is_placed: bool) -> String {
    let from = identifier(&installation.name);
    let to = identifier(to);
    let mut sql = String::new();

    // An older schema lacks some tables, but it has every function.
    for table in migrations::relations() {
        sql += &format!("alter table if exists {from}.{table} set schema {to};");
    }
    sql += &format!(
        "do $move$ declare name regclass; begin for name in select oid from pg_class
            where relnamespace = {}::regnamespace and obj_description(oid, 'pg_class') = '{MIRROR_MARK}'
        loop execute format('alter table %s set schema %s', name, {}); end loop; end $move$;",
        literal(&from),
        literal(&to)
    );
    for function in migrations::created("function") {
        sql += &format!("alter function {from}.{function}() set schema {to};");
    }

    sql += &format!("alter table {to}.webhook_schema drop constraint if exists {PLACED};");
    if is_placed {
        sql += &format!("alter table {to}.webhook_schema add constraint {PLACED} check (true);");
    }
    sql
}

/// Lists the roles that can use a table of the installation, quoted as SQL.
/// They need `usage` on the new namespace, or their grants on the tables would be useless.
async fn grantees(db: &mut PgConnection, namespace: &str) -> Result<Vec<String>, DbError> {
    let namespace = literal(namespace);
    let tables = Vec::from_iter(migrations::relations()).join("', '");
    let sql = format!(
        "select distinct case acl.grantee when 0 then 'public' else acl.grantee::regrole::text end \
         as role
        from pg_class c join pg_namespace n on n.oid = c.relnamespace join pg_attribute a \
         on a.attrelid = c.oid,
            aclexplode(a.attacl || coalesce(c.relacl, acldefault('r', c.relowner))) acl
        where n.nspname = {namespace} and c.relname in ('{tables}') \
         and has_schema_privilege(acl.grantee, n.oid, 'usage')"
);
    let rows = db.fetch_all(sqlx::raw_sql(AssertSqlSafe(sql))).await?;
    rows.iter().map(|row| Ok(row.try_get("role")?)).collect()
}

/// Takes the migration lock, prepares the namespace and migrates a PostgreSQL database.
pub(super) async fn prepare_and_migrate(
    db: &mut PgConnection,
    settings: &StoreSettings,
) -> Result<()> {
    lock_postgres(db).await.step(STEP)?;
    let path = prepare(db, settings).await?;
    // Tables that were only moved may have to wait for their migration.
    let namespace = settings.postgres_schema.as_deref();
    if !migrate::is_needed::<sqlx::Postgres>(db, namespace, settings.schema).await? {
        return Ok(());
    }

    let Some(path) = path else {
        return migrate_postgres(db).await.step(STEP);
    };
    migrate::script(db, path.own_only()).await.step(STEP)?;
    migrate_postgres(db).await.step(STEP)?;
    migrate::script(db, path.users_only()).await.step(STEP)
}
