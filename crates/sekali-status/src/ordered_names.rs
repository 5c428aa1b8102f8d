//! Stores the names of the tables, keys, lists and columns that effects write, to notice a rename.
//!
//! The order of a row is stored under those names. After a rename, the new name has none, so a late
//! event could overwrite newer values. A name counts as renamed if it is new, already has values,
//! and one of its kind is gone. A column that was really added has no values yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::rows::{BulkWrite, Insert, OnConflict, ValueRows};
use sekali_db::{Conn, Kind, Store, Transaction, Value, has_values};
use sekali_model::order::EffectOrder;
use sekali_order::table_identity;
use sekali_sources::{Effect, Source, Sources};

const STEP: &str = "compare the names that effects write";

/// What a name stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NameKind {
    /// The key of an effect that writes a row.
    Key,
    /// The key of an `sql` effect. It is empty if the statements take no part in the order.
    Statements,
    List,
    Column,
}

impl NameKind {
    const ALL: [Self; 4] = [Self::Key, Self::Statements, Self::List, Self::Column];

    fn code(self) -> &'static str {
        match self {
            Self::Key => "key",
            Self::Statements => "statements",
            Self::List => "list",
            Self::Column => "column",
        }
    }
}

/// A name under which a source stores a part of a table's order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OrderedName {
    /// The table's [identity](table_identity).
    table: String,
    pub(crate) kind: NameKind,
    pub(crate) name: String,
}

impl OrderedName {
    fn may_replace(&self, former: &Self) -> bool {
        let may_change_table = self.kind != NameKind::Column && !former.name.is_empty();
        self.kind == former.kind
            && !self.name.is_empty()
            && (may_change_table || self.table == former.table)
    }

    fn key<'n>(&'n self, source: &'n str) -> [Value<'n>; 4] {
        [source, &self.table, self.kind.code(), &self.name].map(Value::Text)
    }
}

/// Where the values of a name are, as its effect spells it.
#[derive(Clone)]
struct Place {
    table: String,
    column: String,
    /// For a column, the other columns that its effect fills from the same field.
    twins: Vec<String>,
}

/// Lists the names of a source's effects.
fn names_of(source: &Source) -> BTreeMap<OrderedName, Place> {
    let mut names = BTreeMap::new();
    let mut add = |table: &str, kind, name: &str, column: &str, twins| {
        let name = OrderedName {
            table: table_identity(table),
            kind,
            name: name.to_owned(),
        };
        let place = Place {
            table: table.to_owned(),
            column: column.to_owned(),
            twins,
        };
        let known = names.entry(name).or_insert_with(|| Place {
            twins: Vec::new(),
            ..place.clone()
        });
        known.twins.extend(place.twins);
    };

    for effect in &source.effects {
        let is_ordered = effect.any_row().is_some() || effect.order() == EffectOrder::LatestWins;
        let Some(key) = effect.key().filter(|_| is_ordered) else {
            for change in effect.statements().iter().flat_map(|own| own.changes()) {
                add(&change.table, NameKind::Statements, "", "", Vec::new());
            }
            continue;
        };

        let (kind, name) = match (effect.list(), effect.statements()) {
            (Some(list), _) => (NameKind::List, list.name()),
            (None, Some(_)) => (NameKind::Statements, &*key.shape.columns),
            (None, None) => (NameKind::Key, &*key.shape.columns),
        };
        add(key.table(), kind, name, &key.columns[0].0, Vec::new());

        let mapped = effect
            .any_row()
            .into_iter()
            .flat_map(|row| row.ordered_columns());
        let table = source.ordered_table(key.table());
        let others = table.into_iter().flat_map(|table| &table.columns);
        for column in mapped.chain(others.map(String::as_str)) {
            add(
                key.table(),
                NameKind::Column,
                column,
                column,
                twins_of(effect, column),
            );
        }
    }
    names
}

fn twins_of(effect: &Effect, column: &str) -> Vec<String> {
    let Some(columns) = effect.any_row().map(|row| row.write.columns()) else {
        return Vec::new();
    };
    let fields = || columns.names().zip(&columns.value_sources);
    let own = fields()
        .find(|(name, _)| *name == column)
        .map(|(_, field)| field);
    let twins = fields().filter(|(name, field)| *name != column && Some(*field) == own);
    twins.map(|(name, _)| name.to_string()).collect()
}

/// Each source's stored names, with whether their order is lost.
type StoredNames = BTreeMap<String, BTreeMap<OrderedName, bool>>;

/// How a source's names differ from the stored ones.
struct NameChanges {
    source: Arc<str>,
    /// Each new name, with whether its order is lost.
    added: Vec<(OrderedName, bool)>,
    /// The former names that one of those may have replaced. Any other stays stored, because its
    /// successor may come with a later load.
    replaced: Vec<OrderedName>,
}

impl NameChanges {
    /// Fails if a new name's column cannot be read, as before the user has renamed it in the table.
    async fn find(
        store: &Store,
        source: &Source,
        stored: &BTreeMap<OrderedName, bool>,
    ) -> Result<Self> {
        let current = names_of(source);
        let former = || stored.keys().filter(|name| !current.contains_key(name));

        let mut added = Vec::new();
        for (name, place) in current
            .iter()
            .filter(|(name, _)| !stored.contains_key(name))
        {
            // A column may be renamed in steps: add the new one, copy the values, drop the old one.
            // So it counts as new only once the column that it repeats is gone.
            let is_written = |twin: &String| {
                let twin = OrderedName {
                    name: twin.clone(),
                    ..name.clone()
                };
                stored.contains_key(&twin) && current.contains_key(&twin)
            };
            if place.twins.iter().any(is_written) {
                continue;
            }

            let is_lost = former().any(|former| name.may_replace(former))
                && store
                    .read(WasWritten(source.id.clone(), place.clone()))
                    .await?;
            added.push((name.clone(), is_lost));
        }
        let replaced =
            former().filter(|former| added.iter().any(|(name, _)| name.may_replace(former)));
        Ok(Self {
            source: source.id.clone(),
            replaced: replaced.cloned().collect(),
            added,
        })
    }
}

/// A name whose order a source has lost.
pub(crate) struct LostName {
    pub(crate) source: Arc<str>,
    /// The table as the effects spell it.
    pub(crate) table: String,
    pub(crate) name: OrderedName,
}

/// Lists the names whose order is lost, or will be when these sources are loaded. Writes nothing.
pub(crate) async fn find_lost(store: &Store, sources: &Sources) -> Result<Vec<LostName>> {
    let mut all = store.read(ReadNames).await?;
    let mut lost = Vec::new();
    for source in sources.iter() {
        let mut stored = all.remove(&*source.id).unwrap_or_default();
        // An effect that does not match its table is reported as another problem.
        if let Ok(changes) = NameChanges::find(store, source, &stored).await {
            stored.extend(changes.added);
        }

        let names = names_of(source).into_iter();
        let names = names.filter(|(name, _)| stored.get(name) == Some(&true));
        lost.extend(names.map(|(name, place)| LostName {
            source: source.id.clone(),
            table: place.table,
            name,
        }));
    }
    Ok(lost)
}

/// Stores the names of sources that are loaded, and which of them have lost their order.
pub async fn record(store: &Store, sources: &Sources) -> Result<()> {
    let mut all = store.read(ReadNames).await?;
    for source in sources.iter() {
        let stored = all.remove(&*source.id).unwrap_or_default();
        // A node that only receives may not read the tables. It leaves this to another one.
        if let Ok(changes) = NameChanges::find(store, source, &stored).await
            && !changes.added.is_empty()
        {
            store.write(changes).await?;
        }
    }
    Ok(())
}

/// Records that a table's order was stored again under the names of these sources.
pub async fn record_rebuilt(store: &Store, sources: &Sources, table: &str) -> Result<()> {
    record(store, sources).await?;
    store.write(ForgetLosses(table_identity(table))).await
}

struct ReadNames;

impl Transaction for ReadNames {
    type Output = StoredNames;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<StoredNames> {
        const NAMES: &str =
            "select source, table_name, kind, name, is_lost from webhook_ordered_names";
        let rows = conn.query(NAMES, &[], |row| {
            let (table, name) = (row.get("table_name")?, row.get("name")?);
            let code: String = row.get("kind")?;
            let kind = NameKind::ALL.into_iter().find(|kind| kind.code() == code);
            let name = kind.map(|kind| OrderedName { table, kind, name });
            Ok((row.get("source")?, name.zip(Some(row.get("is_lost")?))))
        });

        let mut stored = StoredNames::new();
        for (source, name) in rows.await.step(STEP)? {
            stored.entry(source).or_default().extend(name);
        }
        Ok(stored)
    }
}

/// Reads whether a source has had events, and a column has values that they may have written.
struct WasWritten(Arc<str>, Place);

impl Transaction for WasWritten {
    type Output = bool;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<bool> {
        const EVENT: &str = "select seq from webhook_inbox where source = ? limit 1";
        let Self(source, Place { table, column, .. }) = self;
        let event = conn.query_value::<i64>(EVENT, &[Value::Text(source)]).await;
        Ok(event.step(STEP)?.is_some() && has_values(conn, table, column).await.step(STEP)?)
    }
}

static ADD: Insert = Insert::new(
    "webhook_ordered_names",
    &[
        ("source", Kind::Key),
        ("table_name", Kind::Key),
        ("kind", Kind::Key),
        ("name", Kind::Key),
        ("is_lost", Kind::Int),
    ],
    OnConflict::Ignore,
);

impl Transaction for NameChanges {
    type Output = ();
    const STEP: &'static str = "record the names that effects write";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const DELETE: &str = "delete from webhook_ordered_names where source = ? and table_name = ? and kind = ? and name = ?";
        for name in &self.replaced {
            conn.execute(DELETE, &name.key(&self.source))
                .await
                .step(Self::STEP)?;
        }

        let mut rows = ValueRows::with_capacity(5, self.added.len());
        for (name, is_lost) in &self.added {
            rows.push_both(name.key(&self.source), [i64::from(*is_lost).into()]);
        }
        conn.change(BulkWrite::insert(&ADD, rows))
            .await
            .step(Self::STEP)
            .map(drop)
    }
}

struct ForgetLosses(String);

impl Transaction for ForgetLosses {
    type Output = ();
    const STEP: &'static str = "record that a table has its order again";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<()> {
        const FORGET: &str = "update webhook_ordered_names set is_lost = 0 where table_name = ?";
        conn.execute(FORGET, &[Value::Text(&self.0)])
            .await
            .step(Self::STEP)
            .map(drop)
    }
}
