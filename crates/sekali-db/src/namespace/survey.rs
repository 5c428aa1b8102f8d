//! Finds the installations of Sekali in a database, and decides which one a configuration may use.
//! It changes nothing.
//!
//! Throughout this module, `key` is the value of `store.schema`.

use std::sync::{Arc, Once};

use sekali_model::warning::{Warning, WarningCode};
use sqlx::postgres::PgRow;
use sqlx::{AssertSqlSafe, Executor as _, PgConnection, Row as _};

use super::location::Location;
use super::search_path::SearchPath;
use super::{KEY, PLACED, identifier};
use crate::error::{DbError, Error, Result, StepContext as _};
use crate::migrations;
use crate::settings::{OtherTables, StoreSettings};

/// The namespace of a new installation, and the one for a role that has the first as its name.
const DEFAULT_NAMES: [&str; 2] = ["sekali", "sekali_store"];

/// The namespaces of a database, as one role sees them.
#[derive(Debug)]
pub struct NamespaceSurvey {
    /// The namespaces on the search path come first, in the order of that path.
    namespaces: Vec<Namespace>,
    search_path: String,
    role: String,
    /// Whether the namespace with the role's name has tables that are not Sekali's.
    role_has_tables: bool,
    may_create_namespaces: bool,
}

#[derive(Debug)]
pub(crate) struct Namespace {
    pub(crate) name: String,
    /// The namespace's tables and views that have the name of one of Sekali's.
    relations: Vec<String>,
    /// Whether `store.schema` has placed the installation in this namespace.
    pub(crate) is_placed: bool,
    is_on_path: bool,
    may_use: bool,
    may_create_tables: bool,
}

impl Namespace {
    fn read(row: &PgRow) -> sqlx::Result<Self> {
        Ok(Self {
            name: row.try_get("name")?,
            relations: row.try_get("relations")?,
            is_placed: row.try_get("is_placed")?,
            is_on_path: row.try_get("is_on_path")?,
            may_use: row.try_get("may_use")?,
            may_create_tables: row.try_get("may_create_tables")?,
        })
    }

    fn has_installation(&self) -> bool {
        self.relations.iter().any(|name| name == "webhook_schema")
    }
}

impl NamespaceSurvey {
    /// Reads the catalogue, which needs no privilege. Leaves nothing in the session.
    pub(crate) async fn read(db: &mut PgConnection) -> Result<Self> {
        let survey = Self::query(db).await.map_err(DbError::from);
        survey.step("look for Sekali's tables")
    }

    async fn query(db: &mut PgConnection) -> sqlx::Result<Self> {
        let own_tables = Vec::from_iter(migrations::relations()).join("', '");
        let namespaces = format!(
            "select nspname::text as name, coalesce(relations, '{{}}') as relations,
                n.oid in (select connamespace from pg_constraint where conname = '{PLACED}') \
                as is_placed,
                nspname = any(current_schemas(false)) as is_on_path,
                has_schema_privilege(n.oid, 'usage') as may_use, \
                has_schema_privilege(n.oid, 'create') as may_create_tables
            from pg_namespace n left join (
                select relnamespace, array_agg(relname::text order by relname) as relations
                from pg_class where relname in ('{own_tables}') group by 1) c \
                on relnamespace = n.oid
            where nspname !~ '^pg_' \
            order by array_position(current_schemas(false), nspname), nspname"
        );
        let session = format!(
            "select current_setting('search_path') as search_path, current_user::text as role,
                has_database_privilege(current_database(), 'create') as may_create_namespaces,
                exists (select from pg_tables where schemaname = current_user \
                and tablename not in ('{own_tables}')) as role_has_tables"
        );

        let namespaces = db
            .fetch_all(sqlx::raw_sql(AssertSqlSafe(namespaces)))
            .await?;
        let session = db.fetch_one(sqlx::raw_sql(AssertSqlSafe(session))).await?;

        Ok(Self {
            namespaces: namespaces
                .iter()
                .map(Namespace::read)
                .collect::<sqlx::Result<_>>()?,
            search_path: session.try_get("search_path")?,
            role: session.try_get("role")?,
            role_has_tables: session.try_get("role_has_tables")?,
            may_create_namespaces: session.try_get("may_create_namespaces")?,
        })
    }

    /// Returns the name of the role.
    pub fn role(&self) -> &str {
        &self.role
    }

    /// Returns how many namespaces have Sekali's tables.
    pub fn installation_count(&self) -> usize {
        self.installations().count()
    }

    /// Returns the name of the namespace for a new installation.
    ///
    /// A namespace with a role's name is that role's default one, also in the user's application.
    pub fn new_name(&self) -> &'static str {
        DEFAULT_NAMES[usize::from(self.role == DEFAULT_NAMES[0])]
    }

    /// Returns the key that a configuration without `store.schema` has, or `None` if the role's
    /// search path leads to its tables.
    ///
    /// A role whose path begins with another namespace than `public` has one of its own already.
    /// Two installations may be kept apart that way, and must not both end up in `sekali`.
    pub(crate) fn default_key(&self, other_tables: &OtherTables) -> Option<&'static str> {
        let mut on_path = self.on_path().map(|namespace| &*namespace.name);
        let first = on_path.find(|name| !self.is_on_path_by_accident(name));
        let has_own_namespace = first.is_some_and(|name| name != "public");
        if has_own_namespace || self.installation_for(None).is_some() {
            return None;
        }

        let name = self.new_name();
        let is_placed = |name: &&str| {
            let found = self.installation_for(Some(name));
            found.is_some_and(|found| found.is_placed)
        };
        match other_tables {
            OtherTables::MoveFrom(_) => None,
            _ if self.installation_count() == 0 => self.may_create_tables_in(name).then_some(name),
            // The role that has created the tables may have had another name.
            OtherTables::Refuse => [name].into_iter().chain(DEFAULT_NAMES).find(is_placed),
            OtherTables::Ignore => None,
        }
    }

    /// Returns whether the role may create this namespace.
    pub fn may_create(&self, name: &str) -> bool {
        self.may_create_namespaces && self.may_create_tables_in(name)
    }

    /// Returns the namespace of an existing installation, if a configuration with this key would
    /// create a second one beside it.
    pub fn other_installation(&self, key: Option<&str>) -> Option<&str> {
        if self.installation_for(key).is_some() {
            return None;
        }
        let other = self
            .installations()
            .find(|found| key.is_some() || found.is_placed)?;
        Some(&other.name)
    }

    /// Returns whether a sandbox should use the namespace that the key names.
    /// A test database may have Sekali's tables elsewhere, or may not allow a new namespace.
    pub(crate) fn suits_sandbox(&self, key: &str) -> bool {
        match self.installation_for(Some(key)) {
            Some(installation) => installation.may_use,
            None => self.installation_for(None).is_none() && self.may_create_tables_in(key),
        }
    }

    /// Fails if the settings lead to a second installation, or to a namespace that the role may not
    /// use.
    pub(crate) fn check(&self, settings: &StoreSettings) -> Result<()> {
        let key = settings.postgres_schema.as_deref();
        // PostgreSQL would skip such a namespace on the search path, without an error.
        if let Some(name) = key
            && self.find(name).is_some_and(|found| !found.may_use)
        {
            let problem = format!(
                "this database role may not use the schema {name}; run grants-postgres.sql, or `grant usage on schema {} to {}`",
                identifier(name),
                identifier(&self.role)
            );
            return Err(Error::config(KEY, problem));
        }

        match self.other_installation(key) {
            Some(other) if settings.other_tables == OtherTables::Refuse => {
                let problem = format!(
                    "Sekali's tables are in the schema {other}, and a second, empty set in {} would apply old events again. To use \
                     them there, set {KEY} = \"{other}\". To move them, run `sekali migrate --move-from {other}`. If they belong to \
                     another installation, run `sekali migrate --second-set`",
                    key.unwrap_or("the default schema")
                );
                Err(Error::config(KEY, problem))
            }
            _ => Ok(()),
        }
    }

    /// Returns where a configuration with this key finds its installation.
    pub(crate) fn locate(&self, key: Option<&str>, is_pooled: bool) -> Location {
        let search_path = key.map(|key| self.search_path(key, is_pooled));
        let warning = match &search_path {
            Some(path) => path.warning(),
            None => self.second_installation_warning(),
        };
        Location {
            search_path,
            warning,
        }
    }

    /// Warns if `store.schema` is not set, but has placed another installation.
    fn second_installation_warning(&self) -> Option<Warning> {
        let used = &self
            .installation_for(None)
            .filter(|found| !found.is_placed)?
            .name;
        let placed = &self.installations().find(|found| found.is_placed)?.name;
        let message = format!(
            "Sekali's tables exist in the schemas {used} and {placed}. This configuration uses \
             {used}, so it would not recognise a resend of an event that is stored in {placed}; \
             set {KEY} to the schema that you want to use"
        );
        Some(Warning::new(WarningCode::SecondSet, message))
    }

    /// Returns the search path for an installation in this namespace.
    pub(crate) fn search_path(&self, namespace: &str, is_local: bool) -> SearchPath {
        let mut users = Vec::from_iter(self.search_path.split(','));
        if self.is_on_path_by_accident(namespace) {
            users.retain(|entry| !names_role(entry));
        }

        let namesakes = self
            .on_path()
            .filter(|other| other.name != namespace)
            .flat_map(|other| {
                other
                    .relations
                    .iter()
                    .map(|table| format!("{}.{table}", other.name))
            });

        SearchPath {
            namespace: namespace.to_owned(),
            users: users.join(",").trim().to_owned(),
            namesakes: namesakes.collect(),
            is_local,
            late_warning: Arc::new(Once::new()),
        }
    }

    /// Returns the namespace of the installation that a configuration with this key uses.
    pub(crate) fn installation_for(&self, key: Option<&str>) -> Option<&Namespace> {
        self.installations().find(|found| match key {
            Some(key) => found.name == key,
            None => {
                found.is_on_path && !(found.is_placed && self.is_on_path_by_accident(&found.name))
            }
        })
    }

    /// Returns the namespace to which the installation in `from` moves if there is no key.
    pub(crate) fn default_after(&self, from: &str) -> Option<&str> {
        self.on_path()
            .map(|namespace| &*namespace.name)
            .find(|name| *name != from || !self.is_on_path_by_accident(from))
    }

    pub(crate) fn find(&self, name: &str) -> Option<&Namespace> {
        self.namespaces.iter().find(|found| found.name == name)
    }

    /// Returns whether Sekali's namespace is on the path only because the role has the same name.
    ///
    /// The default path is `"$user", public`. For a role `sekali`, a namespace `sekali` would come
    /// first. Then `create table if not exists orders` would hide `public.orders` behind an empty
    /// table.
    pub(crate) fn is_on_path_by_accident(&self, namespace: &str) -> bool {
        namespace == self.role
            && !self.role_has_tables
            && self.search_path.split(',').any(names_role)
    }

    fn may_create_tables_in(&self, name: &str) -> bool {
        match self.find(name) {
            Some(found) => found.may_use && found.may_create_tables,
            None => self.may_create_namespaces,
        }
    }

    fn installations(&self) -> impl Iterator<Item = &Namespace> {
        self.namespaces
            .iter()
            .filter(|found| found.has_installation())
    }

    fn on_path(&self) -> impl Iterator<Item = &Namespace> {
        self.namespaces.iter().filter(|found| found.is_on_path)
    }
}

/// Returns whether an entry of a search path is the placeholder for the role's name.
fn names_role(entry: &str) -> bool {
    entry.trim_matches([' ', '"']) == "$user"
}
