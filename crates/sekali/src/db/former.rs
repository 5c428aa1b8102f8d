//! Types of earlier releases. Programs build them with struct literals, so they never get another
//! field.

use std::time::Duration;

use super::{Conn, Database, ReadTable, Schema, StoreSettings, Transaction};
use crate::{Clock, Result};

/// The predecessor of [`StoreSettings`], without the settings for poolers and managed servers.
#[derive(Clone, Debug)]
pub struct StoreOptions {
    /// See [`StoreSettings::database`].
    pub database: Database,
    /// See [`StoreSettings::clock`].
    pub clock: Clock,
    /// See [`StoreSettings::exclusive`].
    pub exclusive: bool,
    /// See [`StoreSettings::schema`].
    pub schema: Schema,
    /// See [`StoreSettings::connect_within`].
    pub connect_within: Duration,
    /// See [`StoreSettings::lease`].
    pub lease: Duration,
    /// See [`StoreSettings::allow_unsafe_durability`].
    pub allow_unsafe_durability: bool,
}

impl StoreOptions {
    /// See [`StoreSettings::serving`].
    pub fn serving(database: Database) -> Self {
        Self::subset_of(StoreSettings::serving(database))
    }

    /// See [`StoreSettings::beside`].
    pub fn beside(database: Database) -> Self {
        Self::subset_of(StoreSettings::beside(database))
    }

    fn subset_of(settings: StoreSettings) -> Self {
        Self {
            database: settings.database,
            clock: settings.clock,
            exclusive: settings.exclusive,
            schema: settings.schema,
            connect_within: settings.connect_within,
            lease: settings.lease,
            allow_unsafe_durability: settings.allow_unsafe_durability,
        }
    }
}

impl From<StoreOptions> for StoreSettings {
    fn from(options: StoreOptions) -> Self {
        let mut settings = Self::serving(options.database);
        settings.clock = options.clock;
        settings.exclusive = options.exclusive;
        settings.schema = options.schema;
        settings.connect_within = options.connect_within;
        settings.lease = options.lease;
        settings.allow_unsafe_durability = options.allow_unsafe_durability;
        settings
    }
}

/// A column of a user's table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// Whether it is part of the primary key.
    pub is_key: bool,
    /// Whether it may be null.
    pub is_optional: bool,
    /// Whether it has a default or a generated value.
    pub fills_itself: bool,
}

/// The predecessor of [`ReadTable`]. Lists no column if there is no such table.
#[derive(Clone, Debug)]
pub struct DescribeTable {
    /// The table.
    pub table: String,
}

impl Transaction for DescribeTable {
    type Output = Vec<Column>;
    const STEP: &'static str = ReadTable::STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<Column>> {
        let table = ReadTable::new(&self.table)
            .run(conn)
            .await?
            .unwrap_or_default();
        let columns = table.columns.iter().map(|column| Column {
            name: column.name.clone(),
            is_key: column.is_primary,
            is_optional: column.is_nullable,
            fills_itself: column.default.is_some() || column.is_generated,
        });
        Ok(columns.collect())
    }
}
