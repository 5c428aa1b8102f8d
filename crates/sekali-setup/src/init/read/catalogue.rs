//! The tables of the user's database, and how they refer to each other.

use std::collections::BTreeMap;

use anyhow::Context as _;
use sekali_db::{
    Database, ListTables, OtherTables, ReadTable, SampleValues, Sandbox, Schema, Store,
    StoreSettings, Table, TableColumn, is_same_table,
};
use sekali_model::clock::Clock;
use sekali_model::text::spelling::typos;
use sekali_node::config::Config;

use super::names::{holds, normalize, referent};

/// The user's tables, by name.
#[derive(Default)]
pub(crate) struct Catalogue(BTreeMap<String, Table>);

/// The row that a column refers to.
pub(crate) struct Reference<'c> {
    pub(crate) name: &'c str,
    pub(crate) table: &'c Table,
    /// The column whose value is stored.
    pub(crate) column: &'c TableColumn,
    /// Whether a foreign key says so. Otherwise only the names do, as Rails and Laravel allow.
    pub(crate) is_declared: bool,
}

impl Catalogue {
    /// Reads the table `name`, and the others in its schema.
    pub(crate) async fn read(config: &Config, name: &str) -> anyhow::Result<Self> {
        if matches!(config.database()?, Database::Sqlite(path) if !path.exists()) {
            return Ok(Self::default());
        }

        let store = open(config).await?;
        let mut tables = BTreeMap::new();
        if let Some(table) = store.read(ReadTable::new(name)).await? {
            tables.insert(name.to_owned(), table);
        }

        let schema = |table: &str| table.rsplit_once('.').map(|(schema, _)| schema.to_owned());
        for other in store.read(ListTables).await? {
            let is_of_sekali = other.starts_with("webhook_") || other.contains(".webhook_");
            let is_already_read = tables.contains_key(name) && is_same_table(&other, name);
            if is_of_sekali || is_already_read {
                continue;
            }

            // Of a table in another schema, or one that the role may not see, only the name is
            // known.
            let is_near = schema(&other).is_none() || schema(&other) == schema(name);
            let table = if is_near {
                store.read(ReadTable::new(&other)).await.ok().flatten()
            } else {
                None
            };
            tables.insert(other, table.unwrap_or_default());
        }
        Ok(Self(tables))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Table> {
        self.0.get(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, &Table)> {
        self.0.iter().map(|(name, table)| (&**name, table))
    }

    /// Finds the table whose name is closest to a mistyped one.
    pub(crate) fn similar(&self, name: &str) -> Option<String> {
        let plain = |table: &str| table.rsplit('.').next().unwrap_or(table).to_lowercase();
        let distance = |other: &&String| typos(&plain(other), &plain(name));
        self.0
            .keys()
            .filter(|other| distance(other) <= 2)
            .min_by_key(distance)
            .cloned()
    }

    /// Returns the row that a column of `table` refers to.
    pub(crate) fn reference(&self, table: &Table, column: &TableColumn) -> Option<Reference<'_>> {
        let declared = table
            .foreign_keys
            .iter()
            .find_map(|key| match &key.columns[..] {
                [(own, theirs)] if own.eq_ignore_ascii_case(&column.name) => {
                    Some((&key.parent, theirs))
                }
                _ => None,
            });
        let Some((parent, theirs)) = declared else {
            return self.by_convention(column);
        };

        let (name, table) = self.iter().find(|(name, _)| is_same_table(name, parent))?;
        let column = table
            .columns
            .iter()
            .find(|column| column.name.eq_ignore_ascii_case(theirs))?;
        Some(Reference {
            name,
            table,
            column,
            is_declared: true,
        })
    }

    /// An integer `customer_id` refers to the generated `id` of the one table of customers.
    fn by_convention(&self, own: &TableColumn) -> Option<Reference<'_>> {
        if !own.column_type.is_numeric() {
            return None;
        }

        let thing = referent(&own.name)?;
        let mut tables = self.iter().filter(|(name, _)| holds(name, &thing));
        let (name, table) = tables.next()?;
        let is_ambiguous = tables.next().is_some();
        if is_ambiguous {
            return None;
        }

        let is_id = |column: &&TableColumn| {
            column.is_primary && normalize(&column.name) == "id" && column.column_type.is_numeric()
        };
        Some(Reference {
            name,
            table,
            column: table.columns.iter().find(is_id)?,
            is_declared: false,
        })
    }
}

/// Reads some of the values that a column has today. A role that may not read them gets none.
pub(crate) async fn stored_values(
    config: &Config,
    table: &str,
    column: &str,
) -> anyhow::Result<Vec<String>> {
    let read = SampleValues {
        table: table.to_owned(),
        column: column.to_owned(),
    };
    Ok(open(config).await?.read(read).await.unwrap_or_default())
}

pub(crate) async fn open(config: &Config) -> anyhow::Result<Store> {
    const FAILED: &str = "could not open the database to read the table's columns";
    // Opening a SQLite file as a store would migrate it.
    if let file @ Database::Sqlite(_) = config.database()? {
        let sandbox = Sandbox::open(file, None, Clock::System)
            .await
            .context(FAILED)?;
        return Ok(sandbox.store().clone());
    }

    // Only the user's tables are read, so it does not matter where Sekali's are.
    let mut settings = config.store_settings(StoreSettings::beside)?;
    settings.schema = Schema::Any;
    settings.postgres_schema = None;
    if let Database::Postgres(_) = settings.database {
        settings.other_tables = OtherTables::Ignore;
    }
    Store::open(settings).await.context(FAILED)
}
