//! An upsert with `each`, which writes one row for each element of a list, and deletes the rows that left it.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, OnceLock};

use sekali_db::error::DbError;
use sekali_db::{Cell, Conn, SchemaCheckTarget, TableWriter, WriteKind, WrittenColumns};
use sekali_model::edition::Edition;
use sekali_model::error::Failure;
use sekali_model::reason::Reason;
use sekali_order::{KeyShape, ListRules, RowId, digest, table_identity};
use sekali_verify::{Json, Payloads, ValueSource};

use super::key::{RowKey, column_signature};
use super::row::{RowEffect, RowSettings};
use super::stored_rows::ListReader;
use super::value::{FoundValue, ListElement, ValueConverter, ValueProblem, ValueReader};
use super::{Filter, ValueDefinition, ValuePath};

/// The most elements that a list may have.
pub const MAX_LIST_LEN: usize = 50_000;

/// The settings of an upsert with `each`.
pub(super) struct ListSettings {
    /// The path of the list.
    pub(super) each: ValueDefinition,
    /// A jq filter on the payload. If it is true, the list is not complete, and deletes no row.
    pub(super) incomplete_if: Option<String>,
    /// Whether a complete list also deletes the parent's rows that no list had.
    pub(super) delete_unknown: bool,
    /// The row of each element.
    pub(super) row: RowSettings,
}

/// The rows that a list in an event stands for.
#[derive(Debug)]
pub struct ListEffect {
    /// A digest of its parent's columns, and of the literals in its parent and key.
    short_name: String,
    /// The same with its path.
    full_name: String,
    /// Whether only its path tells it from another list. See [`Self::name`].
    has_twin: OnceLock<bool>,
    from: ValueDefinition,
    pub(super) incomplete_if: Option<Filter>,
    deletes_unknown: bool,
    /// Its two possible forms: with a key that lacks the parent's columns, and with one that has them.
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
    /// Whether there are more elements than the event has, as the provider's `has_more` or the effect's `incomplete_if` says.
    pub is_cut_short: bool,
}

/// The row that a list's rows belong to.
#[derive(Debug)]
pub struct ParentRow {
    /// Its table, as the database names it.
    pub table: String,
    /// The same columns as in `columns`, as the database names them.
    pub names: Vec<String>,
    /// The shape of its key.
    pub shape: Arc<KeyShape>,
    /// For each of the list's parent columns, the column of that key whose value it has.
    pub columns: Vec<String>,
}

impl PlannedList {
    /// Returns whether the event has the list.
    pub fn is_present(&self) -> bool {
        !self.parent.is_empty()
    }
}

impl ListEffect {
    pub(super) fn build(list: &ListSettings, edition: Edition) -> Result<Self, String> {
        let ListSettings {
            each: from,
            incomplete_if,
            delete_unknown,
            row: settings,
        } = list;
        if settings.parent.is_empty() {
            return Err("each needs parent, the column that says whose rows these are, such as parent.order_id = \"/id\"".into());
        } else if from.lookup.is_some()
            || from.minor_units.is_some()
            || from.paths().any(ValuePath::reads_item)
        {
            return Err("each takes the path of a list, or { jq = … }".into());
        } else if let Some(name) = reading_items(&settings.parent) {
            return Err(format!(
                "parent.{name}: all rows of a list have one parent, so it cannot be read from an element"
            ));
        } else if reading_items(&settings.key).is_none() {
            return Err(
                "key must tell the elements apart; read it from item:/… or item:index".into(),
            );
        }
        let form = |parent_is_key| -> Result<ListRows, String> {
            let upsert = Arc::new(RowEffect::build(settings, parent_is_key, edition)?);
            let (parent, _) = RowKey::with_finder(upsert.key.table(), &settings.parent)?;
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
            Ok(ListRows {
                reader: ListReader::new(upsert.clone(), &parent),
                upsert,
                delete: TableWriter::new(WriteKind::Delete, key),
            })
        };
        let forms = [form(false)?, form(true)?];
        let (parent, _) = RowKey::with_finder(forms[0].delete.table(), &settings.parent)?;
        let columns = parent.columns.iter().zip(&parent.lookups);
        let signatures =
            columns.map(|((name, _), lookup)| column_signature(name, lookup.as_deref()));
        let literals = settings
            .parent
            .values()
            .chain(settings.key.values())
            .filter(|value| value.is_literal());
        let mut parts = vec![parent.shape.columns.clone()];
        parts.extend(literals.map(|value| value.from.to_string()));
        let name = |path: Option<&str>| {
            digest(parts.iter().map(|part| Some(&**part)).chain(path.map(Some)))[..12].to_owned()
        };
        let incomplete_if = incomplete_if.as_deref().map(Filter::parse).transpose();
        Ok(Self {
            incomplete_if: incomplete_if.map_err(|problem| format!("incomplete_if: {problem}"))?,
            deletes_unknown: *delete_unknown,
            short_name: name(None),
            full_name: name(Some(&from.from.to_string())),
            has_twin: OnceLock::new(),
            from: from.clone(),
            forms,
            parent_signatures: signatures.collect(),
            parent,
        })
    }

    /// Returns what identifies its rows among those of the table. Effects that read the same list for the same parent share it.
    ///
    /// The name lacks the path if it can, so that the list keeps its rows if the path is edited. It never depends on the order of the
    /// effects, or a new one could take over another's rows.
    pub fn name(&self) -> &str {
        if self.has_twin.get() == Some(&true) {
            &self.full_name
        } else {
            &self.short_name
        }
    }

    /// Returns whether only their paths tell two lists apart. One row may then be in both.
    pub(super) fn is_twin_of(&self, other: &Self) -> bool {
        self.parent.shape.table == other.parent.shape.table
            && self.short_name == other.short_name
            && self.full_name != other.full_name
    }

    /// Settles the names of all lists.
    pub(crate) fn name_all<'l>(lists: impl Iterator<Item = &'l Arc<Self>> + Clone) {
        for list in lists.clone() {
            list.has_twin
                .get_or_init(|| lists.clone().any(|other| list.is_twin_of(other)));
        }
    }

    /// Returns the upsert whose key lacks the parent's columns. It has the same cells as the other.
    pub fn row(&self) -> &Arc<RowEffect> {
        &self.forms[0].upsert
    }

    pub(super) fn forms(&self) -> &[ListRows; 2] {
        &self.forms
    }

    /// Returns the statements whose key has these columns, as [`KeyShape::columns`] lists them.
    pub fn form_with(&self, key: &str) -> Option<&ListRows> {
        self.forms
            .iter()
            .find(|form| form.upsert.key.shape.columns == key)
    }

    /// Finds a key column that differs between events and not between elements. It may tell two parents apart, unless the parent is
    /// looked up by a unique column.
    pub(super) fn unscoped_key_column(&self) -> Option<&str> {
        let mut columns = self.row().key.columns.iter();
        let (name, _) = columns
            .find(|(_, value)| !value.is_literal() && !value.paths().any(ValuePath::reads_item))?;
        self.parent
            .lookups
            .iter()
            .all(Option::is_none)
            .then_some(name)
    }

    /// Returns whether it has `delete_unknown`.
    pub fn deletes_unknown(&self) -> bool {
        self.deletes_unknown
    }

    /// Returns the path of the list.
    pub fn from(&self) -> &ValueDefinition {
        &self.from
    }

    /// Returns the statements that suit the table's unique index.
    pub async fn rows(&self, conn: &mut Conn<'_>) -> Result<&ListRows, DbError> {
        let [plain, with_parent] = self.forms.each_ref().map(|form| &form.upsert.write);
        let table = plain.described_table(conn).await?;
        Ok(&self.forms[usize::from(table.needs_parent_in_key(plain, with_parent))])
    }

    /// Returns the parent's row, as the list's lookup or foreign key names it.
    pub async fn parent_row(&self, conn: &mut Conn<'_>) -> Result<Option<ParentRow>, DbError> {
        let names = || self.parent.columns.iter().map(|(name, _)| name);
        let (table, pairs) = match names()
            .zip(&self.parent.lookups)
            .find_map(|(name, lookup)| Some((name, lookup.as_ref()?)))
        {
            Some((name, lookup)) => (
                lookup.table().to_owned(),
                vec![(name.clone(), lookup.by().to_owned())],
            ),
            None => {
                let table = self.row().write.described_table(conn).await?;
                let is_parent = |own: &String| names().any(|name| name.eq_ignore_ascii_case(own));
                let keys = table
                    .foreign_keys
                    .iter()
                    .filter(|key| key.columns.iter().all(|(own, _)| is_parent(own)));
                let Some(key) = keys.max_by_key(|key| key.columns.len()) else {
                    return Ok(None);
                };
                (key.parent.clone(), key.columns.clone())
            }
        };
        // A further column, such as a tenant, is taken to have the same name in the parent's table.
        let theirs = |name: &String| {
            let pair = pairs.iter().find(|(own, _)| own.eq_ignore_ascii_case(name));
            pair.map_or(name, |(_, theirs)| theirs).clone()
        };
        let names: Vec<String> = names().map(theirs).collect();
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

    /// Returns the values that the parent's columns have in the rows under a parent's row.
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
    pub(crate) fn parent_columns(&self) -> impl Iterator<Item = (&str, &str)> {
        let columns = self.parent.columns.iter().zip(&self.parent_signatures);
        columns.map(|((name, _), signature)| (&**name, &**signature))
    }

    /// Returns it as the order sees it. Its name must be settled.
    pub(super) fn for_order(&self) -> ListRules {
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

    pub(super) fn checks(&self, payloads: Option<&Payloads>) -> Vec<(String, SchemaCheckTarget)> {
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

    /// Lists the columns that are updated with a value of each element. Such a value can move from one row to another.
    fn moving_columns(&self) -> Vec<String> {
        self.row()
            .columns
            .iter()
            .filter(|(_, column)| column.policy.changes_existing_row())
            .filter(|(_, column)| column.value.paths().any(ValuePath::reads_item))
            .map(|(name, _)| name.clone())
            .collect()
    }

    pub(super) fn plan(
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
        if let FoundValue::Value(rows) =
            found.map_err(|problem| problem.of("each", &self.from.from))?
        {
            planned.parent = self.read_parent(reader)?;
            planned.rows = rows?;
            planned.is_cut_short = self.has_more(reader) || self.is_incomplete(reader)?;
        }
        Ok(planned)
    }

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

    fn read_rows(
        &self,
        reader: &ValueReader<'_, '_>,
        list: &Json<'_>,
        elements: &[Json<'_>],
    ) -> Result<Vec<Vec<Cell>>, Failure> {
        let mut outputs = HashMap::new();
        for (name, column) in self.row().columns.iter().filter(|_| !elements.is_empty()) {
            for path in column.value.paths() {
                if let ValuePath::Jq(computed) = path {
                    let failed = |error| {
                        ValueProblem::from(error).of(&format!("column {name}"), &column.value.from)
                    };
                    outputs.insert(
                        computed.text(),
                        computed
                            .run(&reader.document(), Some(list))
                            .map_err(failed)?,
                    );
                }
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

    /// Evaluates `incomplete_if`. If that fails, so does the event, since a guess could delete rows.
    fn is_incomplete(&self, reader: &ValueReader<'_, '_>) -> Result<bool, Failure> {
        let Some(condition) = &self.incomplete_if else {
            return Ok(false);
        };
        condition
            .test(&reader.document())
            .map_err(|error| error.of("incomplete_if"))
    }

    /// Returns whether the object around the list has `"has_more": true`, as Stripe's have.
    fn has_more(&self, reader: &ValueReader<'_, '_>) -> bool {
        let view = &reader.lookup.view;
        let mut places = self.from.from.0.iter().filter_map(ValuePath::place);
        let list = places.find(|place| matches!(view.json_at(place), Ok(Some(Json::Array(_)))));
        let flag = list.and_then(|list| {
            format!("{}/has_more", list.to_string().rsplit_once('/')?.0)
                .parse::<ValueSource>()
                .ok()
        });
        flag.is_some_and(|flag| matches!(view.json_at(&flag), Ok(Some(Json::Bool(true)))))
    }
}

fn reading_items(values: &BTreeMap<String, ValueDefinition>) -> Option<&String> {
    let mut values = values.iter();
    values.find_map(|(name, value)| value.paths().any(ValuePath::reads_item).then_some(name))
}

/// Takes a list as its rows.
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
