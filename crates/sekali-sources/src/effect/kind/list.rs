//! An upsert with `each`, which writes one row for each element of a list, and deletes the rows of
//! elements that left the list.
//!
//! A parent's rows are those of the newest event that has the list. This module only validates the
//! effect and reads the list from an event. `sekali_order` decides which rows are written and
//! deleted.
//!
//! Example: version 1 of an order lists the items A and B, and version 2 lists B and C.
//! The rows are B and C, whichever event arrives first.

use std::collections::{BTreeMap, HashMap};
use std::mem::take;
use std::sync::{Arc, OnceLock};

use sekali_db::error::DbError;
use sekali_db::{Cell, Conn, SchemaCheckTarget, TableWriter, WriteKind, WrittenColumns};
use sekali_model::error::Failure;
use sekali_model::order::EffectOrder;
use sekali_model::reason::Reason;
use sekali_order::{KeyShape, ListRules, RowId, digest, table_identity};
use sekali_verify::{Json, Payloads, ValueSource};

use super::row::{RowEffect, RowSettings};
use super::{KindDescription, KindFacts};
use crate::effect::key::{RowKey, column_signature};
use crate::effect::stored_rows::ListReader;
use crate::effect::value::{FoundValue, ListElement, ValueConverter, ValueProblem, ValueReader};
use crate::effect::{EffectDefinition, Filter, ValueDefinition, ValuePath};

/// The most elements that a list may have.
pub(crate) const MAX_LIST_LEN: usize = 50_000;

/// The settings of an upsert with `each`.
pub(crate) struct ListSettings {
    /// The path of the list.
    pub(crate) each: ValueDefinition,
    /// A jq filter on the payload. If it is true, the list is not complete, and deletes no row.
    pub(crate) incomplete_if: Option<String>,
    /// Whether a complete list also deletes those rows of the parent that no list ever had, such as
    /// rows from before Sekali.
    pub(crate) delete_unknown: bool,
    /// The row of each element.
    pub(crate) row: RowSettings,
}

/// A validated upsert with `each`.
#[derive(Debug)]
pub struct ListEffect {
    /// A digest of the parent's columns, and of the literals in the parent and the key.
    short_name: String,
    /// The same digest, which also covers the list's path.
    full_name: String,
    /// Whether another list of the table differs from this one only in its path.
    /// See [`Self::name`].
    has_twin: OnceLock<bool>,
    from: ValueDefinition,
    pub(crate) incomplete_if: Option<Filter>,
    deletes_unknown: bool,
    /// The statements for a key without the parent's columns, and for a key with them. Only the
    /// table's unique index shows which form is needed, and it is not known yet when the effect is
    /// built. See [`Self::rows`].
    forms: [ListRows; 2],
    /// The columns that name the parent.
    pub parent: RowKey,
    parent_signatures: Vec<String>,
}

/// The statements for the rows of a list.
#[derive(Debug)]
pub struct ListRows {
    /// The upsert of a row.
    pub upsert: Arc<RowEffect>,
    /// The delete of a row that left the list.
    pub delete: TableWriter,
    /// Finds the rows that a parent has.
    pub reader: ListReader,
}

/// The list that one event has.
#[derive(Clone, Debug)]
pub struct PlannedList {
    /// The effect that writes it.
    pub effect: Arc<ListEffect>,
    /// The values of the parent's columns. Empty if the event has no list, which changes nothing.
    pub parent: Vec<Cell>,
    /// The cells of each row.
    pub rows: Vec<Vec<Cell>>,
    /// Whether the list has more elements than the event shows, according to `has_more` or
    /// `incomplete_if`. It then deletes no row.
    pub is_cut_short: bool,
}

/// The row that a list's rows belong to.
#[derive(Debug)]
pub struct ParentRow {
    /// The parent's table, as the database names it.
    pub table: String,
    /// The same columns as in `columns`, in the letter case of the database.
    pub names: Vec<String>,
    /// The shape of the parent's key.
    pub shape: Arc<KeyShape>,
    /// For each of the list's parent columns, the column of the parent's key that it refers to, in
    /// lower case.
    pub columns: Vec<String>,
}

impl PlannedList {
    /// Returns whether the event has the list.
    pub fn is_present(&self) -> bool {
        !self.parent.is_empty()
    }
}

impl ListSettings {
    /// Takes the other keys of an upsert with `each`.
    pub(super) fn take(keys: &mut EffectDefinition, each: ValueDefinition) -> Result<Self, String> {
        let row = RowSettings::take(keys, WriteKind::Upsert);
        if row.states.is_some() {
            return Err("states applies to one row, and cannot be used with each".into());
        }

        Ok(Self {
            each,
            incomplete_if: keys.incomplete_if.take(),
            delete_unknown: take(&mut keys.delete_unknown),
            row,
        })
    }

    /// Checks what applies only to lists. [`RowEffect::build`] checks the rest.
    fn validate(&self) -> Result<(), String> {
        if self.row.parent.is_empty() {
            return Err(
                "each needs parent, the column that links the list's rows to their parent, such as \
                 parent.order_id = \"/id\""
                    .into(),
            );
        }

        let is_plain_path = self.each.lookup.is_none()
            && self.each.minor_units.is_none()
            && !self.each.paths().any(ValuePath::reads_item);
        if !is_plain_path {
            return Err("each takes the path of a list, or { jq = … }".into());
        }

        if let Some(name) = first_read_from_element(&self.row.parent) {
            return Err(format!(
                "parent.{name}: all rows of a list have one parent, so it cannot be read from an element"
            ));
        }
        if first_read_from_element(&self.row.key).is_none() {
            return Err(
                "key must tell the elements apart; read it from item:/… or item:index".into(),
            );
        }
        Ok(())
    }
}

impl ListRows {
    /// Creates the statements. `parent_is_key` says whether the parent's columns are part of a
    /// row's key.
    fn build(settings: &RowSettings, parent_is_key: bool) -> Result<Self, String> {
        let upsert = Arc::new(RowEffect::build(settings, parent_is_key)?);
        let (parent, _) = RowKey::with_finder(upsert.key.table(), &settings.parent)?;

        // The delete needs only the upsert's key.
        let WrittenColumns {
            table,
            keys,
            value_sources,
            ..
        } = upsert.write.columns().clone();
        let key = WrittenColumns {
            table,
            keys,
            value_sources,
            ..WrittenColumns::default()
        };

        Ok(Self {
            reader: ListReader::new(upsert.clone(), &parent),
            upsert,
            delete: TableWriter::new(WriteKind::Delete, key),
        })
    }
}

impl KindDescription for ListEffect {
    fn facts(&self) -> KindFacts {
        KindFacts {
            default_order: EffectOrder::LatestWins,
            is_safe_to_repeat: true,
            runs_user_code: false,
            reaches_application: false,
            waits_for_row: false,
        }
    }

    fn row_key(&self) -> Option<&RowKey> {
        Some(&self.row().key)
    }

    fn values(&self) -> Vec<&ValueDefinition> {
        self.row().columns().chain([self.from()]).collect()
    }

    fn checks(&self, payloads: Option<&Payloads>) -> Vec<(String, SchemaCheckTarget)> {
        let writes = self.forms.each_ref().map(|form| form.upsert.write.clone());
        let rows = SchemaCheckTarget::List(
            Box::new(writes),
            self.row().samples(payloads),
            self.moving_columns(),
        );
        [(String::new(), rows)]
            .into_iter()
            .chain(self.row().lookup_checks())
            .collect()
    }

    fn may_reach_unnamed(&self, other: &RowKey) -> bool {
        self.row().key.is_of_same_table(other)
    }
}

impl ListEffect {
    pub(crate) fn build(list: &ListSettings) -> Result<Self, String> {
        list.validate()?;
        let ListSettings {
            each,
            incomplete_if,
            delete_unknown,
            row,
        } = list;

        let forms = [ListRows::build(row, false)?, ListRows::build(row, true)?];
        let (parent, _) = RowKey::with_finder(forms[0].delete.table(), &row.parent)?;
        let parent_signatures = parent
            .columns
            .iter()
            .zip(&parent.lookups)
            .map(|((name, _), lookup)| column_signature(name, lookup.as_deref()))
            .collect();

        // The literals are part of the name, because they keep two lists of one parent apart.
        //
        // Example: one effect has `key.role = "literal:author"`, and another
        // `key.role = "literal:editor"`. A new list of authors deletes no editor's row.
        let literals = row
            .parent
            .values()
            .chain(row.key.values())
            .filter(|value| value.is_literal());
        let mut name_parts = vec![parent.shape.columns.clone()];
        name_parts.extend(literals.map(|value| value.from.to_string()));
        let short_name = list_name(&name_parts);
        name_parts.push(each.from.to_string());
        let full_name = list_name(&name_parts);

        let incomplete_if = incomplete_if
            .as_deref()
            .map(Filter::parse)
            .transpose()
            .map_err(|problem| format!("incomplete_if: {problem}"))?;

        Ok(Self {
            incomplete_if,
            deletes_unknown: *delete_unknown,
            short_name,
            full_name,
            has_twin: OnceLock::new(),
            from: each.clone(),
            forms,
            parent_signatures,
            parent,
        })
    }

    /// Returns the name that identifies the list's rows within the table.
    /// Effects that read the same list for the same parent share it.
    ///
    /// The name is stored, and a list deletes only rows that were written under its name. So the
    /// name covers the list's path only if nothing else distinguishes two lists. It never depends
    /// on the order of the effects, or a new effect could take over the rows of another.
    ///
    /// Example: `each = "/items"` has written the rows A and B, and the user edits it to
    /// `"/lines"`. The name stays the same, so a newer event that lists only A still deletes B.
    pub fn name(&self) -> &str {
        if self.has_twin.get() == Some(&true) {
            &self.full_name
        } else {
            &self.short_name
        }
    }

    /// Returns whether two lists differ only in their paths. The same row may then be in both.
    pub(crate) fn is_twin_of(&self, other: &Self) -> bool {
        self.parent.shape.table == other.parent.shape.table
            && self.short_name == other.short_name
            && self.full_name != other.full_name
    }

    /// Decides for each list whether its name has to cover its path.
    /// Call this with the lists of all sources, before using a name.
    pub(crate) fn name_all<'l>(lists: impl Iterator<Item = &'l Arc<Self>> + Clone) {
        for list in lists.clone() {
            list.has_twin
                .get_or_init(|| lists.clone().any(|other| list.is_twin_of(other)));
        }
    }

    /// Returns the upsert whose key lacks the parent's columns.
    /// The other form binds the same cells.
    pub fn row(&self) -> &Arc<RowEffect> {
        &self.forms[0].upsert
    }

    pub(crate) fn forms(&self) -> &[ListRows; 2] {
        &self.forms
    }

    /// Returns the statements whose key has these columns, as [`KeyShape::columns`] lists them.
    pub fn form_with(&self, key: &str) -> Option<&ListRows> {
        self.forms
            .iter()
            .find(|form| form.upsert.key.shape.columns == key)
    }

    /// Finds a key column that is the same for all elements of an event, but is no literal.
    /// Such a column probably belongs in `parent`.
    ///
    /// Example: the key is `(shop, sku)`, the parent is `order_id`, and two shops both have an
    /// order 7. The list of one shop would delete the rows of the other.
    pub(crate) fn unscoped_key_column(&self) -> Option<&str> {
        // A lookup searches a unique column, so it already distinguishes all parents.
        let parent_is_looked_up = self.parent.lookups.iter().any(Option::is_some);
        if parent_is_looked_up {
            return None;
        }

        let mut columns = self.row().key.columns.iter();
        let (name, _) = columns
            .find(|(_, value)| !value.is_literal() && !value.paths().any(ValuePath::reads_item))?;
        Some(name)
    }

    /// Returns whether the effect has `delete_unknown`.
    pub fn deletes_unknown(&self) -> bool {
        self.deletes_unknown
    }

    /// Returns the path of the list.
    pub fn from(&self) -> &ValueDefinition {
        &self.from
    }

    /// Returns the statements whose key matches the table's unique index.
    ///
    /// Example: the key is `sku`, and the parent is `order_id`. With `unique (order_id, sku)`, two
    /// orders each have their own row for one `sku`. With `unique (sku)`, there is only one such
    /// row.
    pub async fn rows(&self, conn: &mut Conn<'_>) -> Result<&ListRows, DbError> {
        let [plain, with_parent] = &self.forms;
        let table = plain.upsert.write.described_table(conn).await?;
        if table.needs_parent_in_key(&plain.upsert.write, &with_parent.upsert.write) {
            Ok(with_parent)
        } else {
            Ok(plain)
        }
    }

    /// Returns the table and the key of the parent's row.
    /// Returns `None` if neither a lookup nor a foreign key names that table.
    pub async fn parent_row(&self, conn: &mut Conn<'_>) -> Result<Option<ParentRow>, DbError> {
        let Some(ParentLink { table, references }) = self.parent_link(conn).await? else {
            return Ok(None);
        };

        // The link may not cover all parent columns.
        // Any other one, such as a tenant, is assumed to have the same name in both tables.
        let name_in_parent = |name: &String| {
            let reference = references
                .iter()
                .find(|(child_column, _)| child_column.eq_ignore_ascii_case(name));
            match reference {
                Some((_, parent_column)) => parent_column.clone(),
                None => name.clone(),
            }
        };
        let names: Vec<String> = self.parent_names().map(name_in_parent).collect();

        let columns: Vec<String> = names.iter().map(|name| name.to_ascii_lowercase()).collect();
        let mut sorted = columns.clone();
        sorted.sort();
        let shape = Arc::new(KeyShape {
            table: table_identity(&table),
            columns: sorted.join(","),
        });
        Ok(Some(ParentRow {
            table,
            names,
            shape,
            columns,
        }))
    }

    /// Finds how the list's rows refer to their parent: by the first lookup in `parent`, or else by
    /// a foreign key.
    async fn parent_link(&self, conn: &mut Conn<'_>) -> Result<Option<ParentLink>, DbError> {
        for (name, lookup) in self.parent_names().zip(&self.parent.lookups) {
            if let Some(lookup) = lookup {
                return Ok(Some(ParentLink {
                    table: lookup.table().to_owned(),
                    references: vec![(name.clone(), lookup.by().to_owned())],
                }));
            }
        }

        // Among the foreign keys that consist only of parent columns, take the one that covers the
        // most.
        let table = self.row().write.described_table(conn).await?;
        let is_parent_column = |column: &String| {
            self.parent_names()
                .any(|name| name.eq_ignore_ascii_case(column))
        };
        let foreign_key = table
            .foreign_keys
            .iter()
            .filter(|key| {
                key.columns
                    .iter()
                    .all(|(column, _)| is_parent_column(column))
            })
            .max_by_key(|key| key.columns.len());
        Ok(foreign_key.map(|key| ParentLink {
            table: key.parent.clone(),
            references: key.columns.clone(),
        }))
    }

    fn parent_names(&self) -> impl Iterator<Item = &String> {
        self.parent.columns.iter().map(|(name, _)| name)
    }

    /// Returns the values that the list's parent columns have in the rows that belong to the row
    /// `parent`.
    pub async fn parent_cells(
        &self,
        conn: &mut Conn<'_>,
        parent: &RowId,
    ) -> Result<Vec<Cell>, DbError> {
        let row = self.parent_row(conn).await?.ok_or(DbError::Gone)?;
        let cells = row.columns.iter().map(|column| {
            let value = parent.values.get(parent.shape.index_of(column)?)?;
            Some(value.clone().map_or(Cell::Null, Cell::Text))
        });
        cells.collect::<Option<_>>().ok_or(DbError::Gone)
    }

    /// Lists the parent's columns, each with its signature in a key.
    pub fn parent_columns(&self) -> impl Iterator<Item = (&str, &str)> {
        let columns = self.parent.columns.iter().zip(&self.parent_signatures);
        columns.map(|((name, _), signature)| (&**name, &**signature))
    }

    /// Returns the list in the form that `sekali_order` takes. [`Self::name_all`] must have run.
    pub(crate) fn for_order(&self) -> ListRules {
        let parent = self
            .parent_columns()
            .map(|(name, signature)| (name.to_owned(), signature.to_owned()));
        ListRules {
            name: self.name().to_owned(),
            parent: parent.collect(),
            keys: self
                .forms
                .each_ref()
                .map(|form| form.upsert.key.shape.clone()),
            deletes_unknown: self.deletes_unknown,
        }
    }

    /// Lists the columns that an update fills from each element.
    ///
    /// Such a value can move from one row to another, as when two elements swap places.
    /// `check` warns if a unique index forbids that.
    fn moving_columns(&self) -> Vec<String> {
        self.row()
            .columns
            .iter()
            .filter(|(_, column)| column.policy.changes_existing_row())
            .filter(|(_, column)| column.value.paths().any(ValuePath::reads_item))
            .map(|(name, _)| name.clone())
            .collect()
    }

    /// Reads the list from an event.
    pub(crate) fn plan(
        self: &Arc<Self>,
        reader: &ValueReader<'_, '_>,
    ) -> Result<PlannedList, Failure> {
        let mut planned = PlannedList {
            effect: self.clone(),
            parent: Vec::new(),
            rows: Vec::new(),
            is_cut_short: false,
        };
        let found = reader.first(
            &self.from.from,
            RowsVisitor {
                effect: self,
                reader,
            },
        );
        let found = found.map_err(|problem| problem.of("each", &self.from.from))?;

        // A list that is missing or null changes nothing.
        // Only an empty list says that the parent has no rows.
        //
        // Example: an order has the rows A and B. A newer event without `items` leaves both.
        // One with `"items": []` deletes both.
        let FoundValue::Value(rows) = found else {
            return Ok(planned);
        };
        planned.parent = self.read_parent(reader)?;
        planned.rows = rows?;

        // Some providers send only a part of a long list.
        // Its elements are written, but it must not delete the others.
        //
        // Example: a product has 120 variants, and its event lists the first 100.
        // The other 20 rows stay.
        planned.is_cut_short = self.has_more(reader) || self.is_incomplete(reader)?;
        Ok(planned)
    }

    /// Reads the values of the parent's columns. None of them may be null.
    fn read_parent(&self, reader: &ValueReader<'_, '_>) -> Result<Vec<Cell>, Failure> {
        let cells = self.parent.read(reader)?;
        match self
            .parent
            .columns
            .iter()
            .zip(&cells)
            .find(|(_, cell)| **cell == Cell::Null)
        {
            None => Ok(cells),
            Some(((name, value), _)) => Err(Failure {
                reason: Reason::FieldMissing,
                message: format!(
                    "parent {name}: the value at {} is null, so the rows would belong to nothing",
                    value.from
                ),
                is_permanent: true,
                retry_after: None,
            }),
        }
    }

    /// Reads the cells of each element's row. `elements` are those of `list`.
    fn read_rows(
        &self,
        reader: &ValueReader<'_, '_>,
        list: &Json<'_>,
        elements: &[Json<'_>],
    ) -> Result<Vec<Vec<Cell>>, Failure> {
        if elements.is_empty() {
            return Ok(Vec::new());
        }

        // A run of a jq filter may cost a round trip to another process, so each filter runs once
        // for the whole list.
        let mut outputs = HashMap::new();
        for (name, column) in &self.row().columns {
            for path in column.value.paths() {
                let ValuePath::Jq(computed) = path else {
                    continue;
                };
                let values = computed
                    .run(&reader.document(), Some(list))
                    .map_err(|error| {
                        ValueProblem::from(error).of(&format!("column {name}"), &column.value.from)
                    })?;
                outputs.insert(computed.text(), values);
            }
        }

        let read = |(index, json)| {
            let item = Some(ListElement {
                index,
                json,
                outputs: &outputs,
            });
            self.row()
                .read(&ValueReader { item, ..*reader })
                .map_err(|failure| Failure {
                    message: format!("element {index} of {}: {}", self.from.from, failure.message),
                    ..failure
                })
        };
        elements.iter().enumerate().map(read).collect()
    }

    /// Evaluates `incomplete_if`. If the filter fails, so does the event, because a wrong guess
    /// could delete rows.
    fn is_incomplete(&self, reader: &ValueReader<'_, '_>) -> Result<bool, Failure> {
        let Some(condition) = &self.incomplete_if else {
            return Ok(false);
        };
        condition
            .test(&reader.document())
            .map_err(|error| error.of("incomplete_if"))
    }

    /// Returns whether the object that contains the list has `"has_more": true`, as Stripe's lists
    /// may.
    ///
    /// Example: for the list at `/lines/data`, this reads `/lines/has_more`.
    fn has_more(&self, reader: &ValueReader<'_, '_>) -> bool {
        let view = &reader.lookup.view;
        let mut places = self.from.from.0.iter().filter_map(ValuePath::place);
        let Some(list) =
            places.find(|place| matches!(view.json_at(place), Ok(Some(Json::Array(_)))))
        else {
            return false;
        };

        let list_path = list.to_string();
        let Some((container, _)) = list_path.rsplit_once('/') else {
            return false;
        };
        let Ok(flag) = format!("{container}/has_more").parse::<ValueSource>() else {
            return false;
        };
        matches!(view.json_at(&flag), Ok(Some(Json::Bool(true))))
    }
}

/// How the rows of a list refer to their parent's row.
struct ParentLink {
    /// The parent's table.
    table: String,
    /// Each column of the list's table, with the column of the parent's table that it refers to.
    references: Vec<(String, String)>,
}

/// Derives the name of a list from its parts. Names are stored, so the result must never change.
fn list_name(parts: &[String]) -> String {
    digest(parts.iter().map(|part| Some(&**part)))[..12].to_owned()
}

/// Returns the first column whose value is read from an element of the list.
fn first_read_from_element(values: &BTreeMap<String, ValueDefinition>) -> Option<&String> {
    values
        .iter()
        .find(|(_, value)| value.paths().any(ValuePath::reads_item))
        .map(|(name, _)| name)
}

/// Converts the JSON array at `each` into the cells of its rows.
/// The outer error is about the list, and the inner one about an element.
#[derive(Clone, Copy)]
struct RowsVisitor<'r, 'a> {
    effect: &'r ListEffect,
    reader: &'r ValueReader<'r, 'a>,
}

impl ValueConverter<Result<Vec<Vec<Cell>>, Failure>> for RowsVisitor<'_, '_> {
    fn json(self, json: &Json<'_>) -> Result<Result<Vec<Vec<Cell>>, Failure>, ValueProblem> {
        match json {
            Json::Array(elements) if elements.len() <= MAX_LIST_LEN => {
                Ok(self.effect.read_rows(self.reader, json, elements))
            }
            Json::Array(elements) => Err(ValueProblem::invalid(format!(
                "the list has {} elements, and at most {MAX_LIST_LEN} are allowed",
                elements.len()
            ))),
            other => self.cell(Cell::from_json(other).ok_or(Reason::FieldInvalid)?),
        }
    }

    fn cell(self, cell: Cell) -> Result<Result<Vec<Vec<Cell>>, Failure>, ValueProblem> {
        Err(ValueProblem::invalid(format!(
            "{} has {cell}, which is not a list",
            self.effect.from.from
        )))
    }
}
