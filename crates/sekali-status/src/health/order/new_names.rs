//! Guesses what a former name has become, if its events cannot be probed because they are pruned or
//! erased, or have no entity.
//!
//! The sign is a table, key, list or column that has values, although no order is stored under its
//! name. The sign disappears once events have been stored under that name. A name that no event has
//! written yet looks the same, so this gives only a warning.

use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction, has_values};
use sekali_engine::store::origins::read_owner;
use sekali_sources::{Effect, RowKey, Source};

use super::candidates::sample;
use super::probe::{MissingOrderPart, OrderPart};

const STEP: &str = "look for values without an order";

/// Finds the parts that a source's effects write, and that have values but no stored order.
pub(super) struct FindNewNames {
    pub(super) source: Arc<Source>,
    /// The table that has a former key, list or column.
    /// `None` if a whole table may have been renamed.
    pub(super) table: Option<String>,
}

impl Transaction for FindNewNames {
    type Output = Vec<MissingOrderPart>;
    const STEP: &'static str = STEP;

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<MissingOrderPart>> {
        let mut losses = Vec::new();
        for effect in &self.source.effects {
            let key = match (effect.list(), effect.key()) {
                (Some(list), _) => &list.rows(conn).await.step(STEP)?.upsert.key,
                (None, Some(key)) if effect.row().is_some() || effect.needs_position() => key,
                (None, _) => continue,
            };
            if self
                .table
                .as_ref()
                .is_some_and(|table| *table != key.shape.table)
            {
                continue;
            }

            for part in self.unordered(conn, effect, key).await? {
                let column = match &part {
                    OrderPart::Column { name } => name,
                    OrderPart::Rows { .. } | OrderPart::List { .. } => &key.columns[0].0,
                };
                if has_values(conn, key.table(), column).await.step(STEP)? {
                    losses.push(MissingOrderPart {
                        source: self.source.id.clone(),
                        table: key.table().to_owned(),
                        part,
                    });
                }
            }
        }
        Ok(losses)
    }
}

impl FindNewNames {
    /// Lists the parts of what an effect writes that have no stored order.
    async fn unordered(
        &self,
        conn: &mut Conn<'_>,
        effect: &Effect,
        key: &RowKey,
    ) -> Result<Vec<OrderPart>> {
        let shape = &key.shape;
        if read_owner(conn, &(shape.table.clone(), shape.digest()))
            .await?
            .is_none()
        {
            return Ok(vec![OrderPart::Rows {
                key: shape.columns.clone(),
            }]);
        }

        let mut parts = Vec::new();
        let rows = sample(conn, &shape.table).await?;
        if self.table.is_none() || rows.is_empty() {
            return Ok(parts);
        }

        if let Some(list) = effect.list()
            && rows
                .iter()
                .all(|row| row.list_position.list.as_deref() != Some(list.name()))
        {
            parts.push(OrderPart::List {
                name: list.name().into(),
            });
        }

        for name in effect
            .any_row()
            .into_iter()
            .flat_map(|row| row.ordered_columns())
        {
            let mut named = rows.iter().flat_map(|row| row.origins.named_columns());
            if key.columns.iter().all(|(key_column, _)| key_column != name)
                && named.all(|other| other != name)
            {
                parts.push(OrderPart::Column {
                    name: name.to_owned(),
                });
            }
        }
        Ok(parts)
    }
}
