//! Warns if one tenant of a source with `secrets_query` could change another's data.
//!
//! A tenant knows its own secret, so it can sign any body.
//! Only `event:scope` is proven by the signature. Every other value is the tenant's choice.
//!
//! Example: an effect updates the order whose `id` is in the body. Shop A signs a payment for order
//! 7, which is shop B's, and order 7 is paid. With `key.shop_id = "event:scope"` beside the id, the
//! event finds no row.

use std::sync::Arc;

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Transaction};
use sekali_model::warning::{Warning, WarningCode};

use super::Source;
use crate::effect::Effect;

/// The name by which `check.accept` refers to a source's forward.
const FORWARD: &str = "forward";

impl Source {
    /// Lists the warnings that can be found without a database.
    pub(super) fn tenant_risks(&self) -> Vec<Warning> {
        if self.secrets_query.is_none() {
            return Vec::new();
        }

        let mut risks: Vec<Warning> = self
            .effects
            .iter()
            .filter_map(|effect| Some(warning(effect.name(), &effect.tenant_risk()?)))
            .collect();
        if self.forward.is_some() {
            risks.push(warning(FORWARD, Effect::APPLICATION_RISK));
        }
        risks
    }
}

fn warning(effect: &str, risk: &str) -> Warning {
    let message = format!(
        "{effect}: a tenant can sign any body, even one that contains another tenant's ids, and \
         {risk}"
    );
    Warning::new(WarningCode::UncheckedTenant, message).about(effect)
}

/// Finds the lists whose rows are identified without the tenant, although `parent` has it.
///
/// Only the table shows that. With `unique (sku)`, an event of one tenant would move another's row
/// to its own parent.
#[derive(Debug)]
pub struct FindListsWithoutTenant(pub Arc<Source>);

impl Transaction for FindListsWithoutTenant {
    type Output = Vec<Warning>;
    const STEP: &'static str = "read the unique indexes of lists";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Vec<Warning>> {
        let mut risks = Vec::new();
        for effect in &self.0.effects {
            if let Some(list) = effect.list()
                && effect.tenant_risk().is_none()
                && !list
                    .rows(conn)
                    .await
                    .step(Self::STEP)?
                    .upsert
                    .key
                    .has_tenant()
            {
                let risk = "the table's unique index lacks the tenant; replace it by one on the columns of parent and key";
                risks.push(warning(effect.name(), risk).of_source(&self.0.id));
            }
        }
        Ok(risks)
    }
}
