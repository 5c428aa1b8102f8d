//! Finds the lists whose rows would outlive their parent, which only the database can show.

use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction};
use sekali_model::warning::{Warning, WarningCode};
use sekali_sources::{Effect, ListEffect, ParentRow, Sources};

/// Warns of lists whose rows would outlive their parent.
///
/// A table that cannot be read is left out, since a migration or the setup SQL may still create it.
pub async fn row_order_warnings(store: &Store, sources: &Sources) -> Vec<Warning> {
    let effects = || {
        sources
            .iter()
            .flat_map(|source| source.effects.iter().map(|effect| (&source.id, effect)))
    };

    let mut warnings = Vec::new();
    for (id, effect) in effects() {
        if let Some(list) = effect.list()
            && let Ok(parent) = store.read(ReadParent(list.clone())).await
            && let Some(problem) =
                orphan_risk(parent.as_ref(), effects().map(|(_, other)| other), effect)
        {
            let warning = Warning::new(
                WarningCode::UnknownParent,
                format!("{}: {problem}", effect.name()),
            );
            warnings.push(warning.about(effect.name()).of_source(id));
        }
    }
    warnings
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

struct ReadParent(Arc<ListEffect>);

impl Transaction for ReadParent {
    type Output = Option<ParentRow>;
    const STEP: &'static str = "read the foreign keys of a table";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Option<ParentRow>> {
        self.0.parent_row(conn).await.step(Self::STEP)
    }
}
