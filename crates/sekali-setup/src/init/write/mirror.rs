//! `sekali init --mirror`: a table and its effects for each kind of a provider's objects.
//!
//! A mirror needs no question, because its tables are Sekali's own design. The columns are data in
//! the preset's payloads, under `mirror`. To give another provider a mirror, describe its API's
//! lists and add that data.

use std::fmt::Write as _;

use anyhow::{Context as _, bail, ensure};
use sekali_db::{Database, is_same_table, revoke_public};
use sekali_model::text::shell_word;
use sekali_sources::objects::{ObjectApi, ObjectDescription};
use sekali_verify::{FieldKind, PayloadObject, Payloads, Preset};

use super::effects::{filter, list};
use super::environment;
use crate::init::decide::new_table::{EXACT_KEY, identifier};
use crate::init::{Init, quoted};

/// The tables that one `init` adds to a source's mirror.
#[derive(Default)]
pub(crate) struct Mirror {
    tables: Vec<MirrorTable>,
}

struct MirrorTable {
    name: String,
    object: PayloadObject,
    condition: Option<String>,
    columns: Vec<MirrorColumn>,
}

struct MirrorColumn {
    name: String,
    kind: FieldKind,
    /// How the effect reads it, as the first keys of an inline table.
    value: String,
    is_reference: bool,
}

/// Returns the name of the table that mirrors a kind of object.
pub(crate) fn table_name(source: &str, kind: &str) -> String {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric();
    format!(
        "{}_{kind}s",
        source
            .replace(|letter| !is_plain(letter), "_")
            .to_lowercase()
    )
}

/// What a mirror adds to the config file and to `store.setup`.
pub(crate) struct MirrorFiles {
    pub(crate) effects: String,
    pub(crate) sql: String,
}

/// Returns the effects and tables that `init` writes for a mirror of these kinds of objects.
pub(crate) fn mirror_files(
    preset: &Preset,
    source: &str,
    kinds: &[&str],
    database: &Database,
) -> anyhow::Result<MirrorFiles> {
    let payloads = preset.payloads();
    let table = |kind: &&str| MirrorTable::new(table_name(source, kind), &payloads, kind);
    let mirror = Mirror {
        tables: kinds.iter().map(table).collect::<anyhow::Result<_>>()?,
    };
    Ok(MirrorFiles {
        effects: mirror.effects(),
        sql: mirror.sql(|| Ok(database.clone()))?.unwrap_or_default(),
    })
}

/// Returns whether a source's mirror can have a table with this name.
pub(crate) fn has_table(source: &str, preset: Option<&Preset>, table: &str) -> bool {
    let mut kinds = preset.map(listed_kinds).unwrap_or_default().into_iter();
    kinds.any(|kind| is_same_table(&table_name(source, &kind.name), table))
}

/// Lists the kinds of objects that an import can list.
fn listed_kinds(preset: &Preset) -> Vec<ObjectDescription> {
    let mut kinds =
        ObjectApi::of(Some(preset.name), None).map_or_else(|_| Vec::new(), |api| api.objects);
    kinds.retain(|kind| !kind.list.is_empty());
    kinds
}

/// Returns the kinds that the value of `--mirror` names.
/// Without a name, these are all that need no request for each parent.
fn chosen_kinds(preset: &Preset, names: &str) -> anyhow::Result<Vec<String>> {
    let kinds = listed_kinds(preset);
    if kinds.is_empty() {
        let others = Preset::all().filter(|other| !listed_kinds(other).is_empty());
        bail!(
            "--mirror: Sekali cannot list the objects of {}, only those of {}; map a table with \
             --table instead",
            preset.title,
            Vec::from_iter(others.map(|other| other.name)).join(", ")
        );
    }

    let names = Vec::from_iter(
        names
            .split(',')
            .map(str::trim)
            .filter(|name| !name.is_empty()),
    );
    if names.is_empty() {
        let cheap = kinds.into_iter().filter(|kind| kind.parent.is_none());
        return Ok(cheap.map(|kind| kind.name).collect());
    }

    let known = Vec::from_iter(kinds.into_iter().map(|kind| kind.name));
    let find = |name: &str| {
        let singular = name.trim_suffix('s').replace(['-', '.'], "_");
        let found = known
            .iter()
            .find(|kind| kind.eq_ignore_ascii_case(&singular));
        found.cloned().with_context(|| {
            format!(
                "--mirror: {} has no list of {name}; it has {}",
                preset.title,
                known.join(", ")
            )
        })
    };
    names.into_iter().map(find).collect()
}

impl Mirror {
    /// Plans the tables of `--mirror`, except for those in `written`.
    pub(crate) fn plan(init: &Init, source: &str, written: &[&str]) -> anyhow::Result<Self> {
        let Some(preset) = init.find_preset()? else {
            ensure!(
                init.mirror.is_none(),
                "--mirror needs a source with a preset, such as --preset stripe"
            );
            return Ok(Self::default());
        };

        let mut kinds = Vec::new();
        if let Some(names) = &init.mirror {
            ensure!(
                init.environment != Some(environment::Choice::Any),
                "--mirror keeps test and live objects apart, so it needs --environment live or \
                 test; give each a database of its own"
            );
            kinds.extend(chosen_kinds(preset, names)?);
        }

        let payloads = preset.payloads();
        let mut mirror = Self::default();
        for kind in kinds {
            let name = table_name(source, &kind);
            let is_known = mirror
                .names()
                .chain(written.iter().copied())
                .any(|other| is_same_table(other, &name));
            if !is_known {
                mirror
                    .tables
                    .push(MirrorTable::new(name, &payloads, &kind)?);
            }
        }
        Ok(mirror)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.tables.is_empty()
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.tables.iter().map(|table| &*table.name)
    }

    /// Returns the effects as TOML.
    pub(crate) fn effects(&self) -> String {
        self.tables.iter().map(MirrorTable::effects).collect()
    }

    /// Returns the statements for `store.setup`, unless there is no table.
    /// Only then is the database not needed.
    pub(crate) fn sql(
        &self,
        database: impl FnOnce() -> anyhow::Result<Database>,
    ) -> anyhow::Result<Option<String>> {
        if self.is_empty() {
            return Ok(None);
        }
        let database = database()?;
        Ok(Some(
            Vec::from_iter(self.tables.iter().map(|table| table.sql(&database))).join("\n"),
        ))
    }

    /// Names the tables, and says what they lack without an API key.
    pub(crate) fn summary(&self, has_key: bool) -> String {
        if self.is_empty() {
            return String::new();
        }
        let names = Vec::from_iter(self.names()).join(", ");
        if has_key {
            return format!("the mirror has {names}\n\n");
        }
        format!(
            "the mirror has {names}\n\
             warning: it gets only the objects that change from now on. An account that already \
             has customers needs a key, or handlers would miss their other objects: \
             `sekali init --add --api-key env:NAME`\n\n"
        )
    }

    /// Returns the last of the next steps, which fills the tables.
    pub(crate) fn import_step(&self, source: &str, has_key: bool) -> String {
        if self.is_empty() || !has_key {
            return String::new();
        }
        format!(
            "\n  sekali import {} --yes   # fill the mirror",
            shell_word(source)
        )
    }
}

impl MirrorTable {
    fn new(name: String, payloads: &Payloads, kind: &str) -> anyhow::Result<Self> {
        let object = payloads
            .objects
            .get(kind)
            .with_context(|| format!("the preset does not describe the fields of a {kind}"))?;

        let references = object.mirror.references.iter().map(|entry| (entry, true));
        let values = object.mirror.values.iter().map(|entry| (entry, false));
        let columns = references
            .chain(values)
            .map(|(entry, is_reference)| MirrorColumn::new(entry, is_reference, payloads, object));
        Ok(Self {
            name,
            columns: columns.collect::<anyhow::Result<_>>()?,
            object: object.clone(),
            condition: payloads.mirror_condition.clone(),
        })
    }

    fn effects(&self) -> String {
        let PayloadObject {
            at,
            id,
            changed,
            ended,
            ..
        } = &self.object;
        let condition = self
            .condition
            .as_ref()
            .map(|text| format!("condition = {}\n", filter(text)));
        let head = |kind: &str, types: &[String]| {
            format!(
                "\n[[source.effect]]\n\
                 kind = \"{kind}\"\n\
                 table = {}\n\
                 when = {}\n\
                 {}key.id = \"{at}{id}\"\n",
                quoted(&self.name),
                list(types),
                condition.as_deref().unwrap_or_default()
            )
        };

        let mut text = head("upsert", changed);
        for MirrorColumn { name, value, .. } in &self.columns {
            let _ = writeln!(text, "columns.{name} = {{ {value}, missing = \"null\" }}");
        }
        let _ = writeln!(text, "columns.data = {}", quoted(at.trim_end_matches('/')));
        if !ended.is_empty() {
            text += &head("delete", ended);
        }
        text
    }

    /// Returns the statements that create the table, unless it exists.
    fn sql(&self, database: &Database) -> String {
        let name = |name: &str| identifier(database, name);
        let table = name(&self.name);
        let references = self.columns.iter().filter(|column| column.is_reference);
        let index = |column: &MirrorColumn| name(&format!("{}_{}", self.name, column.name));

        let mut lines = vec![format!("id {} primary key", id_type(database))];
        lines.extend(
            self.columns
                .iter()
                .map(|column| format!("{} {}", name(&column.name), column.sql_type(database))),
        );
        lines.push(format!(
            "data {} not null",
            sql_type(database, FieldKind::Json)
        ));

        if let Database::MySql(_) = database {
            lines.extend(
                references
                    .map(|column| format!("index {} ({})", index(column), name(&column.name))),
            );
            return format!(
                "create table if not exists {table} (\n    {}\n) character set utf8mb4;\n",
                lines.join(",\n    ")
            );
        }

        let mut sql = format!(
            "create table if not exists {table} (\n    {}\n);\n",
            lines.join(",\n    ")
        );
        for column in references {
            let _ = writeln!(
                sql,
                "create index if not exists {} on {table} ({});",
                index(column),
                name(&column.name)
            );
        }
        if let Database::Sqlite(_) = database {
            return sql;
        }

        let revoke = revoke_public([&*table]);
        // `store.setup` runs at every start.
        // Outside of the `if`, these statements would lock a table that is in use.
        format!(
            "do $$ begin if to_regclass('{table}') is null then\n\
             {sql}-- Only the table's owner can read it, and not a platform's public API.\n\
             alter table {table} enable row level security;\n\
             {revoke}\
             -- lz4 is faster than the default compression. \
             A server that lacks it keeps the default.\n\
             begin execute 'alter table {table} alter column data set compression lz4';\n\
             exception when syntax_error or feature_not_supported then null; end;\n\
             end if; end $$;\n"
        )
    }
}

impl MirrorColumn {
    /// Reads an entry of the object's `mirror`.
    fn new(
        entry: &str,
        is_reference: bool,
        payloads: &Payloads,
        object: &PayloadObject,
    ) -> anyhow::Result<Self> {
        let (field, name) = entry.split_once(" as ").unwrap_or((entry, entry));
        let column = |kind, value| Self {
            name: name.to_owned(),
            kind,
            value,
            is_reference,
        };

        if let Some(computed) = object.computed.get(field) {
            return Ok(column(
                FieldKind::Text,
                format!("jq = {}", filter(computed)),
            ));
        }

        let (_, mut kind) = object
            .fields()
            .find(|(own, _)| *own == field)
            .with_context(|| {
                format!("the preset's mirror names {field}, which is not among its fields")
            })?;
        // An amount in minor units is whole, even if the provider sends it as text.
        let last_step = field.rsplit('/').next().unwrap_or(field);
        let is_minor = payloads
            .minor_units
            .iter()
            .any(|amount| amount == last_step);
        if is_minor {
            kind = FieldKind::Integer;
        }

        let path = format!("{}{field}", object.at);
        let from = match object.formerly.get(field) {
            Some(former) => list(&[path, format!("{}{former}", object.at)]),
            None => quoted(&path),
        };
        Ok(column(kind, format!("from = {from}")))
    }

    fn sql_type(&self, database: &Database) -> &'static str {
        if self.is_reference {
            id_type(database)
        } else {
            sql_type(database, self.kind)
        }
    }
}

fn id_type(database: &Database) -> &'static str {
    match database {
        Database::MySql(_) => EXACT_KEY,
        Database::Postgres(_) | Database::Sqlite(_) => "text",
    }
}

fn sql_type(database: &Database, kind: FieldKind) -> &'static str {
    match (kind, database) {
        (FieldKind::Integer, _) => "bigint",
        (FieldKind::Decimal, _) => "decimal(38, 10)",
        (FieldKind::Boolean, _) => "boolean",
        (FieldKind::Time, Database::Postgres(_)) => "timestamptz",
        (FieldKind::Time, Database::MySql(_)) => "datetime(6)",
        (FieldKind::Time, Database::Sqlite(_)) => "datetime",
        (FieldKind::Json, Database::Postgres(_)) => "jsonb",
        (FieldKind::Json, Database::MySql(_)) => "json",
        _ => "text",
    }
}
