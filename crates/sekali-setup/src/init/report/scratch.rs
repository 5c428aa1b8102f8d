//! Runs the sample or the scenario through the new effects, and shows the rows.
//!
//! It copies the tables' columns into a temporary SQLite database, so it needs no right in the
//! user's database and cannot change it. Triggers, checks and the server's own conversions are not
//! copied. `sekali test` runs with those.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context as _;
use sekali_db::{ColumnType, Database, Table, TableColumn};
use sekali_node::config::Config;

use crate::init::decide::columns::{RowMap, is_constant};
use crate::init::decide::new_table::NewTable;
use crate::init::decide::plan::InitPlan;
use crate::init::decide::questions;
use crate::init::quoted;
use crate::init::read::catalogue::Catalogue;
use crate::init::read::finder::Finder;
use crate::init::read::identity::with_headers;
use crate::init::read::object::Object;
use sekali_try::samples::Sample;
use sekali_try::samples::scenarios;
use sekali_try::samples::scenarios::FinalState;
use sekali_try::test::preview;

impl InitPlan {
    /// Describes the mapping, its trial and its guesses.
    /// `text` is the config file at `path`, and its source with this index has the effects.
    pub(crate) async fn report(
        &self,
        finder: Finder<'_>,
        text: &str,
        path: &Path,
        index: usize,
    ) -> String {
        let summary = self.summary(finder);
        let questions = questions::summary(&self.effects());
        if self.map.as_ref().is_some_and(|map| !map.is_complete()) {
            return summary + &questions;
        }

        let trial = self
            .try_out(finder, text, path, index)
            .await
            .unwrap_or_else(|error| format!("the effects were not tried: {error:#}"));
        format!("{summary}{trial}\n\n{questions}")
    }

    async fn try_out(
        &self,
        finder: Finder<'_>,
        text: &str,
        path: &Path,
        index: usize,
    ) -> anyhow::Result<String> {
        let (origin, samples) = self.events(finder)?;

        // The scratch database has no schemas.
        let mut text = text.to_owned();
        for name in self.tables() {
            text = text.replace(&quoted(name), &quoted(without_schema(name)));
        }
        let mut config = Config::parse(&text, path)?;
        config.ignore_environments();

        let mut source = config.source.swap_remove(index);
        source.effect.retain(|effect| {
            self.written_tables()
                .any(|name| effect.table() == Some(without_schema(name)))
        });
        config.source = vec![source];

        let lines = preview(config, self.scratch_schema.clone(), samples).await?;
        Ok(format!(
            "on a scratch copy of the tables, {origin} gives:\n  {}",
            lines.join("\n  ")
        ))
    }

    /// Returns the events to try, and says where they come from.
    fn events(&self, finder: Finder<'_>) -> anyhow::Result<(String, Vec<Sample>)> {
        if let Some(sample) = finder.shown_sample() {
            let own = &sample.request;
            let request = finder.preset.map_or_else(
                || own.clone(),
                |preset| with_headers(preset, own, &self.object),
            );
            let origin = if request.headers == own.headers {
                "the sample"
            } else {
                "the sample, with made-up headers,"
            };
            return Ok((origin.to_owned(), vec![request]));
        }

        let if_missing = if finder.sample.is_some() {
            "Sekali has no built-in example of these events, and does not show results for your \
             sample"
        } else {
            "Sekali has no built-in example of these events; try one of yours with --sample \
             event.json"
        };
        let scenario = finder
            .preset
            .and_then(|preset| scenarios::for_object(preset, &self.object.name))
            .context(if_missing)?;
        let mut samples = scenario.samples()?;
        let mut origin = format!("the scenario {} ({})", scenario.name, scenario.about);

        // An empty table would show nothing of the mapping.
        let deletion = samples.pop_if(|last| last.ending == Some(FinalState::Gone));
        if deletion.is_some() {
            origin += ", before its last event,";
        }
        Ok((origin, samples))
    }

    fn written_tables(&self) -> impl Iterator<Item = &str> {
        self.lists
            .iter()
            .map(|list| &*list.table)
            .chain([&*self.table])
    }

    fn tables(&self) -> BTreeSet<&str> {
        let looked_up = self
            .columns()
            .filter_map(|mapped| Some(&*mapped.lookup.as_ref()?.table));
        self.written_tables().chain(looked_up).collect()
    }
}

fn without_schema(table: &str) -> &str {
    table.rsplit('.').next().unwrap_or(table)
}

pub(crate) fn new_table(proposed: &NewTable, name: &str, object: &Object) -> String {
    proposed.sql(&Database::Sqlite("".into()), without_schema(name), object)
}

pub(crate) fn copy_tables(plan: &InitPlan, catalogue: &Catalogue) -> String {
    let copy = |name: &str| {
        let map = plan
            .map
            .as_ref()
            .filter(|map| name == plan.table && !map.is_update);
        Some(copy_table(name, catalogue.get(name)?, map))
    };
    plan.tables().into_iter().filter_map(copy).collect()
}

/// Only the columns that an upsert writes stay required, and its key becomes unique.
/// `check` names what the table itself lacks.
fn copy_table(name: &str, table: &Table, upsert: Option<&RowMap>) -> String {
    let identifier = |name: &String| format!("\"{}\"", name.replace('"', "\"\""));
    let primary_columns = table
        .columns
        .iter()
        .filter(|column| column.is_primary)
        .count();

    let column = |column: &TableColumn| {
        let is_id = column.is_primary && primary_columns == 1;
        let is_integer = matches!(column.column_type, ColumnType::Integer(_));
        let stays_required = upsert
            .into_iter()
            .flat_map(|map| &map.columns)
            .any(|mapped| mapped.is_required && mapped.column == column.name);

        let constraint = match column.default.as_deref() {
            _ if is_id && is_integer => " primary key".to_owned(),
            _ if is_id => " default (lower(hex(randomblob(16))))".to_owned(),
            Some(sql) if is_constant(sql) => {
                let without_cast = sql.rfind("'::").map_or(sql, |cast| &sql[..=cast]);
                format!(" default {without_cast}")
            }
            None if stays_required => " not null".to_owned(),
            _ => String::new(),
        };
        format!(
            "{} {}{constraint}",
            identifier(&column.name),
            sqlite_type(&column.column_type)
        )
    };

    let key = upsert.map(|map| Vec::from_iter(map.key.iter().map(|part| part.column.clone())));
    let unique = table
        .unique
        .iter()
        .filter(|index| index.is_usable && !index.columns.iter().any(String::is_empty))
        .map(|index| &index.columns)
        .chain(&key)
        .map(|columns| {
            format!(
                "unique ({})",
                Vec::from_iter(columns.iter().map(identifier)).join(", ")
            )
        });

    let parts: Vec<String> = table.columns.iter().map(column).chain(unique).collect();
    format!(
        "create table \"{}\" ({});\n",
        without_schema(name),
        parts.join(", ")
    )
}

fn sqlite_type(column: &ColumnType) -> &'static str {
    match column {
        ColumnType::Integer(_) => "integer",
        ColumnType::Number { .. } => "decimal",
        ColumnType::Boolean | ColumnType::Flag(_) => "boolean",
        ColumnType::Date => "date",
        ColumnType::Timestamp { .. } => "datetime",
        _ => "text",
    }
}
