//! The table that `init` proposes if there is none.

use std::fmt::Write as _;

use sekali_db::{Database, Table, revoke_public};
use sekali_sources::check_name;
use sekali_verify::FieldKind;

use super::columns::{MappedColumn, RowMap};
use crate::init::read::names::normalize;
use crate::init::read::object::{ENTITY_ID, Field, Object};

/// Quotes the name of a table or column. A dot separates a schema from its table.
pub(crate) fn identifier(database: &Database, name: &str) -> String {
    let quote = if matches!(database, Database::MySql(_)) {
        '`'
    } else {
        '"'
    };
    format!(
        "{quote}{}{quote}",
        name.replace('.', &format!("{quote}.{quote}"))
    )
}

/// The table's columns, apart from the primary key `id`.
pub(crate) struct NewTable(Vec<Field>);

impl NewTable {
    /// Proposes one column for the whole object if it is JSON.
    /// Otherwise proposes only the event's type and time.
    pub(crate) fn whole(object: &Object) -> Self {
        let column = |name: &str, path: &str, kind| Field {
            name: name.to_owned(),
            path: path.to_owned(),
            kind: Some(kind),
        };

        Self(if object.at.starts_with('/') {
            vec![column(
                "data",
                object.at.trim_end_matches('/'),
                FieldKind::Json,
            )]
        } else {
            vec![
                column("event_type", "event:type", FieldKind::Text),
                column("received_at", "event:received_at", FieldKind::Text),
            ]
        })
    }

    /// Adds the fields that these columns would lose: all of a form, or a status that the events of
    /// another object change.
    pub(crate) fn completed(mut self, object: &Object) -> Self {
        let mut forms = object.description.iter().flat_map(|known| &known.forms);
        if !object.at.starts_with('/') {
            self.0.extend(Self::by_field(object).0);
        } else if forms.any(|form| form.is_other_object) {
            self.0.extend(object.field("status").cloned());
        }
        self
    }

    /// Proposes a column for each of the object's fields.
    pub(crate) fn by_field(object: &Object) -> Self {
        let is_column = |name: &str| {
            name != object.id
                && normalize(name) != "id"
                && !name.contains('.')
                && check_name(name).is_ok()
        };
        Self(
            object
                .fields
                .iter()
                .filter(|field| is_column(&field.name))
                .cloned()
                .collect(),
        )
    }

    /// Returns whether `table` has exactly these columns, as it does if an earlier `init` proposed
    /// it.
    pub(crate) fn matches(&self, table: &Table) -> bool {
        let own = std::iter::once("id").chain(self.0.iter().map(|column| &*column.name));
        own.eq(table.columns.iter().map(|column| &*column.name))
    }

    pub(crate) fn map(&self, object: &Object) -> RowMap {
        // No application stores ids in a new table yet, so its key is the entity id, unless several
        // entities write one row.
        let key = object
            .key
            .as_deref()
            .filter(|key| object.entity_template.is_none() && !key.starts_with('.'))
            .unwrap_or(ENTITY_ID);

        RowMap {
            key: vec![MappedColumn::new("id", key)],
            is_mirror: true,
            columns: self
                .0
                .iter()
                .map(|column| MappedColumn {
                    is_minor: object.is_minor(column),
                    replaced_by: object.replaced_by.get(&column.name).cloned(),
                    ..MappedColumn::new(&column.name, &column.path)
                })
                .collect(),
            ..RowMap::default()
        }
    }

    pub(crate) fn sql(&self, database: &Database, name: &str, object: &Object) -> String {
        let (id, json, number) = match database {
            Database::Postgres(_) => ("text", "jsonb", "numeric"),
            Database::MySql(_) => (sekali_db::MYSQL_EXACT_KEY, "json", "decimal(38, 10)"),
            Database::Sqlite(_) => ("text", "text", "numeric"),
        };

        let quoted = |name: &str| identifier(database, name);
        let mut sql = format!(
            "create table if not exists {} (\n    id {id} primary key",
            quoted(name)
        );
        for column in &self.0 {
            let kind = match column.kind {
                Some(FieldKind::Json) => json,
                Some(FieldKind::Integer) if object.is_minor(column) => "bigint",
                // An amount that is an integer in the sample may have a fraction in the next event.
                Some(FieldKind::Integer | FieldKind::Decimal) => number,
                Some(FieldKind::Boolean) => "boolean",
                _ => "text",
            };
            let _ = write!(sql, ",\n    {} {kind}", quoted(&column.name));
        }
        sql += "\n);\n";
        let Database::Postgres(_) = database else {
            return sql;
        };

        // `store.setup` runs at every start, and must leave the user's later grants alone.
        let table = quoted(name);
        format!(
            "do $$ begin if to_regclass('{}') is null then\n\
             {sql}-- A platform's public API can neither read nor write the table.\n\
             {}end if; end $$;\n",
            table.replace('\'', "''"),
            revoke_public([&*table])
        )
    }
}
