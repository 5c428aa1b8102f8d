//! Finds the risks that only an effect and its table together show: lists that are not tied to
//! their parent, and statuses of the application's own.

use std::sync::Arc;

use sekali_db::error::{DbError, Result, StepContext as _};
use sekali_db::{Conn, ReadTable, Transaction, read_distinct};
use sekali_model::pattern::matches_pattern;
use sekali_model::warning::{Warning, WarningCode};

use crate::effect::{Effect, ListEffect, ParentRow, RowEffect, StateRule};
use crate::source::{Source, Sources, tenant_warning};

/// Returns whether a status is one of the usual words that a payment's event may always replace.
pub fn is_replaceable_status(value: &str) -> bool {
    const PATTERNS: &str = "0 1 false true cart checkout created draft expired failed initiated new \
                            open paid pending* payment_pending unpaid *waiting*";
    let word = value.trim().to_lowercase();
    word.is_empty()
        || PATTERNS
            .split(' ')
            .any(|pattern| matches_pattern(pattern, &word))
}

/// The search for one effect.
#[derive(Clone)]
pub struct FindTableRisks {
    sources: Sources,
    source: Arc<Source>,
    index: usize,
    is_in_use: bool,
}

impl FindTableRisks {
    /// Creates the search for a source's effect. Returns `None` if there is nothing to look for.
    pub fn of(sources: &Sources, source: &Arc<Source>, index: usize) -> Option<Self> {
        let effect = &source.effects[index];
        if effect.list().is_none() && undecided_statuses(effect).is_none() {
            return None;
        }
        Some(Self {
            sources: sources.clone(),
            source: source.clone(),
            index,
            is_in_use: false,
        })
    }

    /// Says whether the effect has passed its checks before.
    #[must_use]
    pub fn in_use(self, is_in_use: bool) -> Self {
        Self { is_in_use, ..self }
    }

    fn effect(&self) -> &Effect {
        &self.source.effects[self.index]
    }

    fn all_effects(&self) -> impl Iterator<Item = &Effect> {
        self.sources.iter().flat_map(|source| &source.effects)
    }

    async fn of_list(
        &self,
        conn: &mut Conn<'_>,
        list: &ListEffect,
    ) -> Result<Vec<Warning>, DbError> {
        let effect = self.effect();
        let parent = list.parent_row(conn).await?;
        let key = &list.rows(conn).await?.upsert.key;

        let mut risks = Vec::new();
        let mut warn = |problem: String| {
            let message = format!("{}: {problem}", effect.name());
            risks.push(Warning::new(WarningCode::UnknownParent, message).about(effect.name()));
        };
        if let Some(problem) = orphan_risk(parent.as_ref(), self.all_effects(), effect) {
            warn(problem);
        }

        // Example: the index is `unique (sku)`. If two orders have the same product, the second
        // takes over the first one's row. An element's id is taken to be unique across parents.
        let lacks_parent = key.shape == list.row().key.shape;
        let names_element = key
            .values()
            .any(|value| value.from.to_string().to_lowercase().contains("id"));
        if lacks_parent && !names_element {
            warn(format!(
                "the table's unique index is on {} alone, so one parent would take over another's \
                 row; replace it by one on the columns of parent and key",
                key.shape.columns
            ));
        }

        // The same happens between tenants, whatever the key is, because a tenant chooses it.
        let has_tenants = self.source.secrets_query().is_some();
        if has_tenants && effect.tenant_risk().is_none() && !key.has_tenant() {
            let risk = "the table's unique index lacks the tenant; replace it by one on the \
                        columns of parent and key";
            risks.push(tenant_warning(effect.name(), risk));
        }
        Ok(risks)
    }

    /// Reports a status column that has values which neither the provider nor the file knows.
    ///
    /// Example: an order was paid and shipped before Sekali was installed. Sekali has seen no
    /// payment for it, so `shipped` looks like the shop's word for an open order, and the card's
    /// settlement would replace it.
    ///
    /// If the effect is in use, its column had no such value at first. Those that have appeared
    /// since are nearly always in rows whose payment Sekali has applied, and there they are kept.
    async fn of_statuses(
        &self,
        conn: &mut Conn<'_>,
        row: &RowEffect,
        rule: &StateRule,
    ) -> Result<Option<Warning>, DbError> {
        let table = row.write.table();
        for column in &rule.guarded_columns {
            let mut own = read_distinct(conn, table, column).await?;
            own.retain(|value| self.is_own_status(value));
            if own.is_empty() {
                continue;
            }

            let problem = format!(
                "writes {table}.{column}, which has statuses of your own that a settlement could \
                 overwrite; list those that come after a payment, as in states.keep = {own:?}, or \
                 write states.keep_after_payment = true if all of them come before it"
            );
            let warning = self
                .effect()
                .warning(WarningCode::OwnStateOverwritten, &problem);
            return Ok(Some(if self.is_in_use {
                warning.unsure()
            } else {
                warning
            }));
        }
        Ok(None)
    }

    fn is_own_status(&self, value: &str) -> bool {
        !is_replaceable_status(value) && !self.all_effects().any(|effect| may_write(effect, value))
    }
}

impl Transaction for FindTableRisks {
    type Output = Vec<Warning>;
    const STEP: &'static str = "compare an effect with its table";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<Warning>> {
        let effect = self.effect();
        if let Some((row, rule)) = undecided_statuses(effect) {
            let risk = self.of_statuses(conn, row, rule).await;
            return risk.map(Vec::from_iter).step(Self::STEP);
        }

        let Some(list) = effect.list() else {
            return Ok(Vec::new());
        };
        // `check` runs this even if only the setup SQL creates the table.
        if ReadTable::new(list.row().write.table())
            .run(conn)
            .await?
            .is_none()
        {
            return Ok(Vec::new());
        }
        self.of_list(conn, list).await.step(Self::STEP)
    }
}

/// Returns the row and the states of an effect that writes a payment's status, and does not say
/// what happens to the application's own.
fn undecided_statuses(effect: &Effect) -> Option<(&RowEffect, &StateRule)> {
    let rule = effect
        .states()
        .filter(|rule| rule.leaves_statuses_undecided())?;
    Some((effect.row()?, rule))
}

/// Returns whether a value is one of an effect's states, or is written in one of its literals,
/// filters or statements.
fn may_write(effect: &Effect, value: &str) -> bool {
    let mut statements = effect
        .all_statements()
        .flat_map(|statements| statements.all());
    effect.states().is_some_and(|rule| rule.knows(value))
        || effect.paths().iter().any(|path| {
            let text = path.as_in_preset();
            text.strip_prefix("literal:") == Some(value) || text.contains(&format!("\"{value}\""))
        })
        || statements.any(|sql| sql.text().contains(&format!("'{value}'")))
}

/// Explains why deleting the parent's row would leave the rows of a list behind.
/// Returns `None` if it would not.
fn orphan_risk<'e>(
    parent: Option<&ParentRow>,
    effects: impl Iterator<Item = &'e Effect>,
    list: &Effect,
) -> Option<String> {
    let list_table = &list.key()?.shape.table;
    let mut deletes = effects.filter_map(|effect| {
        let row = effect
            .row()
            .filter(|row| row.write.kind().deletes() && row.key.shape.table != *list_table)?;
        Some((effect.name(), &row.key.shape))
    });
    let Some(parent) = parent else {
        let (name, _) = deletes.next()?;
        return Some(format!(
            "neither a lookup nor a foreign key links this list to its parent table, so the \
             list's rows are left behind if {name} deletes their parent; add a lookup or a \
             foreign key"
        ));
    };
    let (name, shape) =
        deletes.find(|(_, shape)| shape.table == parent.shape.table && **shape != parent.shape)?;
    Some(format!(
        "this list finds its parent row in {} by {}, but {name} deletes by {}, so the list's \
         rows are not deleted before their parent; use the same key in both effects",
        parent.table, parent.shape.columns, shape.columns
    ))
}
