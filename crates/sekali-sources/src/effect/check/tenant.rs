//! Finds the places at which an effect chooses rows without the event's tenant.
//!
//! This shows that `event:scope` is used, and not that it is used correctly.
//! `source::tenant_risks` words the warning.

use sekali_db::Sql;

use crate::effect::{Effect, EventField, FieldRef, RowKey, Statements, ValueDefinition, ValuePath};

impl Effect {
    /// The risk of all code that Sekali cannot read.
    pub(crate) const APPLICATION_RISK: &str = "Sekali cannot see whether your application checks \
        whose data it changes; restrict each query in your application to the event's tenant, and \
        then accept this warning";

    /// Returns how the effect could reach another tenant's data, and what to do about it.
    pub(crate) fn tenant_risk(&self) -> Option<String> {
        if self.reaches_application() {
            return Some(Self::APPLICATION_RISK.to_owned());
        }

        // A list deletes the other rows of its parent, so the tenant has to be among the parent's
        // columns.
        let (setting, key) = match self.list() {
            Some(list) => ("parent", Some(&list.parent)),
            None => ("key", self.key()),
        };
        if key.is_some_and(|key| !key.has_tenant()) {
            return Some(format!(
                "its {setting} lacks the tenant; add a column such as {setting}.shop_id = \"event:scope\""
            ));
        }

        // A lookup compares one column. Unless that is the tenant, it finds the rows of all
        // tenants.
        for value in self.values() {
            if let Some(lookup) = &value.lookup
                && !value.is_tenant()
                && !value.is_literal()
            {
                return Some(format!(
                    "its lookup in {} finds the row of any tenant; use an sql effect that also compares event:scope, \
                     or accept this if all tenants share that table",
                    lookup.table
                ));
            }
        }

        self.all_statements().find_map(Statements::tenant_risk)
    }
}

impl ValueDefinition {
    /// Returns whether the value is the tenant, or is looked up by it.
    ///
    /// Only the first path counts. With `secrets_query` every event has a tenant, so a fallback
    /// after `event:scope` is never read.
    fn is_tenant(&self) -> bool {
        self.from.0.first() == Some(&ValuePath::Field(FieldRef::Event(EventField::Scope)))
    }
}

impl RowKey {
    /// Returns whether one of the key's columns gets the tenant.
    pub(crate) fn has_tenant(&self) -> bool {
        self.values().any(ValueDefinition::is_tenant)
    }
}

impl Statements {
    /// Describes the first statement that may read or write rows of any tenant.
    fn tenant_risk(&self) -> Option<String> {
        let tenants: Vec<usize> = (0..self.lookups.len())
            .filter(|index| self.parameter(*index).1.is_tenant())
            .collect();

        for sql in self.all() {
            let start = Vec::from_iter(sql.text().split_whitespace().take(3)).join(" ");
            if !chooses_rows_by(sql, &tenants) {
                return Some(format!(
                    "`{start} …` does not seem to be restricted to the tenant's rows; add a \
                     condition such as shop_id = :shop for its table, with parameters.shop = \
                     \"event:scope\", or accept this if a join or subquery does that"
                ));
            }
            if !conflicts_only_within(sql, &tenants) {
                return Some(format!(
                    "`{start} …` can overwrite a row of another tenant; name the tenant's column \
                     in on conflict (…), or accept this if every unique index of the table \
                     has that column"
                ));
            }
        }
        None
    }
}

/// Returns whether each table that a statement writes has a column that is compared with the
/// tenant, or that an insert sets to it. `tenants` has the indexes of the parameters whose value is
/// the tenant.
///
/// If the parser does not know what the statement writes, any use of the tenant is enough.
///
/// Example: `update orders set shop_id = :shop where id = :id` uses the tenant, but only to take
/// the order over.
fn chooses_rows_by(sql: &Sql, tenants: &[usize]) -> bool {
    let uses_tenant = tenants.iter().any(|index| sql.uses(*index));
    let mut changes = sql.changes().into_iter().flatten();
    let pins_tenant = changes.all(|change| {
        let mut pinned = change.pinned.iter();
        pinned.any(|(_, index)| tenants.contains(index))
    });
    uses_tenant && pins_tenant
}

/// Returns whether every insert that can overwrite a row names the tenant's column in its
/// `on conflict (…)`.
fn conflicts_only_within(sql: &Sql, tenants: &[usize]) -> bool {
    let mut keys = sql.conflict_keys().iter();
    keys.all(|key| tenants.iter().any(|index| key.contains(index)))
}
