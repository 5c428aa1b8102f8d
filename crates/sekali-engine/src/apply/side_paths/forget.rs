//! Clears the payment history that `follow_states` keeps for an order, so that `sekali storm` can
//! tell one story many times.
//!
//! A paid attempt wins against every later event of its order, whatever their times. So new times
//! alone do not keep the rounds of a storm apart: the payment of one round would make the next
//! round's "pending" late.

use std::collections::BTreeSet;
use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_model::event::EntityKey;
use sekali_order::{EntryKey, LockedEntries, SharedRow};
use sekali_sources::{Effect, Source};

use crate::apply::prepare::prepare_stored;
use crate::store::origins::{self, lock_origins};
use crate::store::undecodable;

/// Clears the payment histories of the orders that some stored events belong to.
///
/// Returns the entities of those events. The caller must reset them too.
/// Otherwise an entity's next event would restore the history from the events before it.
pub struct ForgetPayments {
    /// The source of the events.
    pub source: Arc<Source>,
    /// The sequence numbers of the events.
    pub seqs: Vec<i64>,
}

impl Transaction for ForgetPayments {
    type Output = BTreeSet<EntityKey>;
    const STEP: &'static str = "forget the payments of an order";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        let mut entities = BTreeSet::new();
        let mut orders: BTreeSet<EntryKey> = BTreeSet::new();
        for seq in &self.seqs {
            let stored = prepare_stored(conn, &self.source, *seq, Effect::follows_states).await?;
            let Some(matched) = stored else {
                continue;
            };
            let event = matched.for_order(&self.source);
            for update in &event.handler_states {
                orders.insert(LockedEntries::row_key(update.entry()));
                entities.extend(event.key().cloned());
            }
        }

        let now_ms = conn.now_ms().await.step(Self::STEP)?;
        let orders = Vec::from_iter(&orders);
        let mut cleared = Vec::new();
        for (index, json) in lock_origins(conn, &orders, now_ms).await? {
            let Some(json) = json else {
                continue;
            };
            let order = orders[index];
            let entry =
                SharedRow::decode(&json).map_err(|cause| undecodable::entry(order, &cause))?;

            // The highest key stays. The application has stored it, so the next winner needs a key
            // above it.
            let empty = SharedRow {
                highest_key: entry.highest_key,
                ..SharedRow::default()
            };
            cleared.push((order.clone(), empty.encode()));
        }

        let saved = conn.change(origins::save(&cleared, now_ms)).await;
        saved.step(Self::STEP)?;
        Ok(entities)
    }
}
