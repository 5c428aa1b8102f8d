//! Finds the places at which an effect chooses rows without the event's tenant.
//!
//! This shows that `event:scope` is used, and not that it is used correctly. `source::tenant_risks` words the warning.

use sekali_db::Sql;

use super::{
    Effect, EffectAction, EventField, FieldRef, RowKey, Statements, ValueDefinition, ValuePath,
};

impl Effect {
    /// The risk of all code that Sekali cannot read.
    pub(crate) const APPLICATION_RISK: &str = "Sekali cannot see whether your application checks that; use the event's tenant \
        in each of its queries, and then accept this warning";

    /// Returns how the effect could reach another tenant's data, and what to do about it.
    pub(crate) fn tenant_risk(&self) -> Option<String> {
        if matches!(
            self.act,
            EffectAction::Message(_) | EffectAction::Handler(_)
        ) {
            return Some(Self::APPLICATION_RISK.to_owned());
        }

        // A list deletes the other rows of its parent, so the tenant has to be among the parent's columns.
        let (setting, key) = match self.list() {
            Some(list) => ("parent", Some(&list.parent)),
            None => ("key", self.key()),
        };
        if key.is_some_and(|key| !key.has_tenant()) {
            return Some(format!(
                "its {setting} lacks the tenant; add a column such as {setting}.shop_id = \"event:scope\""
            ));
        }

        // A lookup compares one column. Unless that is the tenant, it finds the rows of all tenants.
        for value in self.values() {
            if let Some(lookup) = &value.lookup
                && !value.is_tenant()
                && !value.is_literal()
            {
                return Some(format!(
                    "its lookup in {} finds the row of any tenant; use an sql effect that also compares event:scope, \
                     or accept this warning if all tenants share that table",
                    lookup.table
                ));
            }
        }

        let sql = self.all_statements().find_map(Statements::without_tenant)?;
        let start: Vec<&str> = sql.text().split_whitespace().take(3).collect();
        Some(format!(
            "`{} …` does not choose its rows by the tenant; compare a column with a parameter such as shop = \"event:scope\"",
            start.join(" ")
        ))
    }
}

impl ValueDefinition {
    /// Returns whether the value is the tenant, or is looked up by it. Such an event always has one, so no later path is read.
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
    /// Returns the first statement that does not use the tenant, or that overwrites or deletes rows without comparing it.
    ///
    /// Example: `update orders set shop_id = :shop where id = :id` uses the tenant, but only to take the order over.
    fn without_tenant(&self) -> Option<&Sql> {
        let tenants: Vec<usize> = (0..self.lookups.len())
            .filter(|index| self.parameter(*index).1.is_tenant())
            .collect();

        self.all().iter().find(|sql| {
            let uses_tenant = tenants.iter().any(|index| sql.uses(*index));
            let chooses_by_tenant = sql
                .row_choices()
                .iter()
                .all(|choice| tenants.iter().any(|index| choice.always.contains(index)));
            !uses_tenant || !chooses_by_tenant
        })
    }
}
