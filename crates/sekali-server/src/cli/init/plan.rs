//! How events will write a table, worked out from the database, a preset and a sample.

use std::fmt::Write as _;

use anyhow::Context as _;
use sekali_db::{Database, ListTables, ReadTable, Table};
use sekali_engine::sources::effect::check_name;
use sekali_verify::{Preset, singular};

use super::Init;
use super::columns::{ENTITY_ID, Matcher, RowMap};
use super::new_table::NewTable;
use super::object::Object;
use super::sample::SamplePayload;
use crate::config::Config;
use crate::run;

pub(super) struct InitPlan {
    pub(super) table: String,
    pub(super) object: Object,
    pub(super) map: RowMap,
    /// The statement that creates the table, if it does not exist.
    pub(super) schema: Option<String>,
    /// An existing table with a similar name, suggested if the table is missing.
    similar: Option<String>,
}

impl InitPlan {
    pub(super) async fn new(
        init: &Init,
        preset: Option<&Preset>,
        sample: Option<&SamplePayload>,
    ) -> anyhow::Result<Self> {
        anyhow::ensure!(
            preset.is_none() || init.table.is_some(),
            "--table is required; it determines which of the provider's events are used"
        );
        let name = init.table.as_deref().unwrap_or("items");
        check_name(name).map_err(anyhow::Error::msg)?;
        let mut config = Config::default();
        config.store.url.clone_from(&init.store);
        // `init` only reads. `serve` reports unsafe durability settings later.
        config.store.allow_unsafe_durability = true;
        let (table, others) = read_catalogue(&config, name).await?;
        let object = find_object(init, name, table.as_ref(), preset, sample)?;
        let proposed = if sample.is_some() && table.is_none() {
            NewTable::by_field(&object)
        } else {
            NewTable::whole(&object)
        };
        let map = match &table {
            Some(table) if !proposed.matches(table) => Matcher {
                provider: init.source_id(),
                object: &object,
                table,
            }
            .map(init.key.as_deref())?,
            _ => proposed.map(),
        };
        let distance =
            |other: &String| strsim::damerau_levenshtein(&unqualified(other), &unqualified(name));
        Ok(Self {
            table: name.to_owned(),
            object,
            map,
            schema: table
                .is_none()
                .then_some(proposed.sql(&config.database()?, name)),
            similar: others
                .into_iter()
                .filter(|other| distance(other) <= 2)
                .min_by_key(distance),
        })
    }

    /// Describes which columns events will write and which they leave unchanged.
    pub(super) fn summary(&self, sample: Option<&SamplePayload>) -> String {
        let Self {
            table, object, map, ..
        } = self;
        let mut text = match (&self.schema, &self.similar) {
            (None, _) => String::new(),
            (Some(_), None) => format!(
                "there is no such table: {table}. `sekali migrate` or `sekali serve` will create it.\n\n"
            ),
            (Some(_), Some(similar)) => format!(
                "warning: there is no such table: {table}. Did you mean {similar}? Then delete the new files and run init again.\n\n"
            ),
        };
        if map.columns.is_empty() {
            return format!(
                "{text}warning: no known field matches a column of {table}, so the effect is only a comment. Delete the file, \
                 and run init again with --sample event.json or --object NAME.\n\n"
            );
        }
        let Some(key) = &map.key else {
            return format!(
                "{text}warning: no column of {table} is known to hold the provider's {}, so the effect is only a comment. \
                 Delete the file, and run init again with --key COLUMN.\n\n",
                object.id
            );
        };
        let _ = writeln!(
            text,
            "each event overwrites these columns of {table}; remove any that your application maintains:"
        );
        let id = object
            .field(&object.id)
            .map_or(ENTITY_ID, |field| &field.path);
        for mapped in std::iter::once(key).chain(&map.columns) {
            let path = match &*mapped.from {
                ENTITY_ID => id,
                "" => "the whole body",
                path => path,
            };
            let _ = write!(text, "  {:24} from {}", mapped.column, path.escape_debug());
            if let Some(sample) = sample {
                let _ = match sample.value(path) {
                    Some(value) => write!(text, " = {value:?}"),
                    None => write!(text, ", for which the sample has no value"),
                };
            }
            text.push('\n');
        }
        if !map.unmapped.is_empty() {
            let names: Vec<&str> = map.unmapped.iter().map(|(name, _)| &**name).collect();
            let _ = writeln!(text, "these keep their values: {}", names.join(", "));
        }
        text + "\n"
    }
}

fn unqualified(table: &str) -> String {
    table.rsplit('.').next().unwrap_or(table).to_lowercase()
}

/// Reads a table's description, and the names of all tables.
async fn read_catalogue(
    config: &Config,
    name: &str,
) -> anyhow::Result<(Option<Table>, Vec<String>)> {
    if matches!(config.database()?, Database::Sqlite(path) if !path.exists()) {
        return Ok((None, Vec::new()));
    }
    let store = run::open_store_unmigrated(config)
        .await
        .context("could not open the database to read the table's columns")?;
    Ok((
        store.read(ReadTable::new(name)).await?,
        store.read(ListTables).await?,
    ))
}

fn find_object(
    init: &Init,
    table_name: &str,
    table: Option<&Table>,
    preset: Option<&Preset>,
    sample: Option<&SamplePayload>,
) -> anyhow::Result<Object> {
    let name = singular(&unqualified(init.object.as_deref().unwrap_or(table_name)));
    let Some(preset) = preset else {
        return sample
            .context("--table needs --preset or --sample")?
            .object(&name, table, init.key.as_deref());
    };
    let mut object = Object::from_preset(preset, &name);
    if object.fields.is_empty() && sample.is_none() && table.is_some() && init.object.is_some() {
        let known: Vec<_> = preset.payloads().objects.into_keys().collect();
        anyhow::bail!(
            "the preset {} describes no object {name}, only {known:?}; --sample event.json works for any",
            preset.name
        );
    }
    if let Some(sample) = sample {
        sample.complete(&mut object, preset)?;
    }
    Ok(object)
}
