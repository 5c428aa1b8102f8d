//! Finds the columns by which an event names its row.

use anyhow::Context as _;
use sekali_db::TableColumn;
use sekali_sources::effect::check_name;
use sekali_verify::FieldKind;

use super::columns::{MappedColumn, MatchStrength, Matcher, fits};
use super::questions::Question;
use crate::init::read::names::normalize;
use crate::init::read::object::ENTITY_ID;

/// Why a column may be the key, from the best reason to the weakest.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum KeyKind {
    /// The field with the order's id, in a table of orders.
    OwnOrder,
    /// Such as `stripe_id`.
    ProviderId,
    UniqueId,
    Attempt,
    OrderField,
    Id,
    Primary,
    /// Such as `order_number`.
    OrderByName,
    /// A unique column that a field of the sample is named after.
    UniqueField,
}

impl Matcher<'_> {
    /// Maps the columns that `--key` names, or else the likeliest unique index.
    pub(crate) fn keys(&self, chosen: Option<&str>) -> anyhow::Result<Vec<MappedColumn>> {
        let Some(chosen) = chosen else {
            return Ok(self.likeliest_keys());
        };
        let map = |name: &str| {
            let column = self
                .column(name)
                .with_context(|| format!("--key: the table has no column {name}"))?;
            if chosen.contains(',') {
                self.key_part(column)
                    .with_context(|| format!("--key: no field is known for {name}"))
            } else {
                Ok(self.ask_about_key(column, self.map_key(column, true)))
            }
        };
        chosen.split(',').map(str::trim).map(map).collect()
    }

    fn likeliest_keys(&self) -> Vec<MappedColumn> {
        let is_plain = |key: &TableColumn| normalize(&key.name) == "id" && !self.names_order(key);
        let single = match self.key() {
            Some(key) if !is_plain(key) => Some(key),
            plain => self.key_by_words().or(plain),
        };
        let is_weak = |key: &TableColumn| {
            !self.is_unique(key) || (self.is_counted(key) && self.names_id(key).is_none())
        };
        // The key of an element is completed by its parent.
        if single.is_none_or(is_weak)
            && !self.object.is_element()
            && let Some(parts) = self.composite(single)
        {
            return parts;
        }

        let Some(key) = single else {
            return Vec::from_iter(self.key_by_likeness());
        };
        let mapped = self.map_key(key, false);
        vec![match self.doubt_about(key) {
            Some(doubt) => mapped.doubted(doubt),
            None => self.ask_about_key(key, mapped),
        }]
    }

    /// Maps a unique index of several columns. If a column has the provider's id, the index must have it, since other values can change.
    fn composite(&self, single: Option<&TableColumn>) -> Option<Vec<MappedColumn>> {
        let id = single.filter(|key| self.names_id(key).is_some());
        let (index, mut parts) = self
            .table
            .unique
            .iter()
            .filter(|index| index.is_usable && index.columns.len() > 1)
            .filter(|index| id.is_none_or(|id| index.columns.contains(&id.name)))
            .find_map(|index| {
                let parts = index
                    .columns
                    .iter()
                    .map(|name| self.key_part(self.column(name)?));
                Some((index, parts.collect::<Option<Vec<_>>>()?))
            })?;
        let mut columns = index.columns.iter().filter_map(|name| self.column(name));
        if !columns.any(|column| self.names_id(column).is_some() || self.names_order(column)) {
            let guess = "is in a key without the provider's id, so an object gets a second row if a part of that key changes";
            parts[0].question.get_or_insert(Question::new(guess));
        }
        Some(parts)
    }

    pub(crate) fn is_unique(&self, column: &TableColumn) -> bool {
        self.table.is_unique(std::slice::from_ref(&column.name))
    }

    pub(crate) fn is_counted(&self, column: &TableColumn) -> bool {
        self.table
            .counted_columns(self.database)
            .any(|name| name == column.name)
    }

    /// Says why one column may be the wrong key.
    fn doubt_about(&self, key: &TableColumn) -> Option<String> {
        let object = self.object;
        let other = self
            .table
            .unique
            .iter()
            .find(|index| match &index.columns[..] {
                [only] => {
                    self.is_counted(key) && *only != key.name && normalize(only).ends_with("id")
                }
                _ => true,
            });
        if let Some(index) = other
            && (!self.is_unique(key) || self.is_counted(key))
        {
            return Some(format!(
                "is the key, but the table has the unique index ({}); if that index identifies a \
                 row, map its columns in the effect's key",
                index.columns.join(", ")
            ));
        }
        let template = object.entity_template.as_ref()?;
        // With `key`, the preset knows which part applications store.
        let is_open = object.description.as_ref()?.key.is_none();
        let guess = format!(
            "is the whole key, but the provider's id has several parts ({template}); check that it gets what you store"
        );
        is_open.then_some(guess)
    }

    /// Maps one column of a key that has several.
    fn key_part(&self, column: &TableColumn) -> Option<MappedColumn> {
        if ["provider", "gateway", "processor"].contains(&&*normalize(&column.name)) {
            let doubt = format!(
                "gets {:?}, which your application may spell otherwise",
                self.provider
            );
            return Some(
                MappedColumn::new(&column.name, &format!("literal:{}", self.provider))
                    .doubted(doubt),
            );
        }
        let by_role = || {
            (self.names_id(column).is_some() || self.names_order(column))
                .then(|| self.map_key(column, true))
        };
        let outside = || {
            let is_named = |path: &String| {
                path.match_indices('/')
                    .any(|(at, _)| normalize(&path[at..]) == normalize(&column.name))
            };
            let fields = self
                .sample?
                .fields("/")
                .filter(|field| field.kind != Some(FieldKind::Json) && !field.path.contains("/0/"));
            let path = fields
                .map(|field| field.path)
                .filter(is_named)
                .min_by_key(String::len)?;
            self.catalogue
                .reference(self.table, column)
                .is_none()
                .then(|| MappedColumn::new(&column.name, &path))
        };
        let mapped = self
            .map_column(column)
            .ok()
            .or_else(|| self.tenant(column))
            .or_else(by_role)
            .or_else(outside)?;
        Some(MappedColumn {
            needs_time_as_text: false,
            ..mapped
        })
    }

    fn map_key(&self, key: &TableColumn, is_chosen: bool) -> MappedColumn {
        let object = self.object;
        // A stored event's entity id never changes. A key read from a field can be corrected and redriven.
        let other = self.field(key).filter(|(strength, field)| {
            // A column `id` is the table's key for the entity, unless another column has that.
            let is_own_id = normalize(&key.name) == "id"
                && !self
                    .table
                    .columns
                    .iter()
                    .any(|column| self.names_id(column).is_some() && column.name != key.name);
            !is_own_id
                && (field.name != object.id
                    || (is_chosen && *strength == MatchStrength::Name && object.key.is_none()))
        });
        let order_id = self.order_id().filter(|_| self.names_order(key));
        let from = order_id
            .or(other.map(|(_, field)| &*field.path))
            .or(object.key.as_deref())
            .unwrap_or(ENTITY_ID);
        let field = object.fields.iter().find(|field| field.path == from);
        MappedColumn {
            formerly: field.and_then(|field| object.related(&object.formerly, field)),
            ..MappedColumn::new(&key.name, from)
        }
    }

    /// Returns where a payment names its order, if the order is not the entity.
    fn order_id(&self) -> Option<&str> {
        self.object.states.as_ref()?.order_id.as_deref()
    }

    /// Returns whether a column holds the id of a payment's order.
    fn names_order(&self, column: &TableColumn) -> bool {
        let (name, field) = (normalize(&column.name), self.field(column));
        let is_of_orders = name == "id" && self.holds_orders;
        self.order_id().is_some_and(|path| match field {
            Some((_, field)) if name != "id" => field.path == path,
            _ => {
                is_of_orders
                    || ["orderid", "ordernumber", "ordercode", "orderreference"].contains(&&*name)
            }
        })
    }

    /// Returns how clearly a column's name says that it holds the entity id.
    fn names_id(&self, column: &TableColumn) -> Option<MatchStrength> {
        match self.field(column) {
            Some((strength, field)) => (field.name == self.object.id).then_some(strength),
            None => ["externalid", "providerid"]
                .contains(&&*normalize(&column.name))
                .then_some(MatchStrength::Alias),
        }
    }

    /// Finds the column that holds the provider's id. Generated columns never qualify.
    fn key(&self) -> Option<&TableColumn> {
        let id = self.object.field(&self.object.id);
        let is_unique = |column: &TableColumn| {
            self.table
                .unique
                .iter()
                .any(|index| index.columns == [&*column.name])
        };

        // Give each column the best reason that it has to be the key.
        let ranked = self.table.columns.iter().filter_map(|column| {
            if column.is_generated
                || check_name(&column.name).is_err()
                || id.is_some_and(|id| !fits(id, column))
            {
                return None;
            }

            let name = normalize(&column.name);
            let field = self.field(column).map(|(_, field)| &*field.path);
            let attempt = self
                .object
                .states
                .as_ref()
                .and_then(|states| states.attempt.as_deref());

            let kind = match self.names_id(column) {
                // An order exists before its payment attempts, whose column may be unique too.
                None if self.holds_orders
                    && is_unique(column)
                    && field.is_some()
                    && self.names_order(column) =>
                {
                    KeyKind::OwnOrder
                }
                Some(MatchStrength::ProviderPrefix) => KeyKind::ProviderId,
                Some(_) if name != "id" && is_unique(column) => KeyKind::UniqueId,
                // An upsert needs a unique index. If the entity's column has none, the rows may be its payment attempts, or its orders.
                None if is_unique(column) && field.is_some() && field == attempt => {
                    KeyKind::Attempt
                }
                None if is_unique(column) && field.is_some() && self.names_order(column) => {
                    KeyKind::OrderField
                }
                None if self.holds_orders
                    && is_unique(column)
                    && name != "id"
                    && self.names_order(column) =>
                {
                    KeyKind::OrderField
                }
                // Prefer `external_id` to the primary key, which the application then generates itself.
                Some(_) if !column.is_primary => KeyKind::Id,
                _ if column.is_primary && is_unique(column) && column.default.is_none() => {
                    KeyKind::Primary
                }
                _ if is_unique(column) && self.names_order(column) => KeyKind::OrderByName,
                _ if is_unique(column)
                    && field.is_some()
                    && self.object.description.is_none()
                    && !self.object.is_element() =>
                {
                    KeyKind::UniqueField
                }
                _ => return None,
            };
            Some((kind, column))
        });

        ranked
            .min_by_key(|(kind, _)| *kind)
            .map(|(_, column)| column)
    }
}
