//! Warns if one tenant of a source with `secrets_query` could change another's data.
//!
//! A tenant knows its own secret, so it can sign any body.
//! Only `event:scope` is proven by the signature. Every other value is the tenant's choice.
//!
//! Example: an effect updates the order whose `id` is in the body. Shop A signs a payment for order
//! 7, which is shop B's, and order 7 is paid. With `key.shop_id = "event:scope"` beside the id, the
//! event finds no row.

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

        // Sekali cannot read an application's queries, so there it can only warn.
        let mut risks = Vec::new();
        for effect in &self.effects {
            match effect.tenant_risk() {
                Some(risk) if effect.reaches_application() => {
                    risks.push(tenant_warning(effect.name(), &risk).unsure());
                }
                Some(risk) => risks.push(tenant_warning(effect.name(), &risk)),
                None => {}
            }
        }
        if self.forward.is_some() {
            risks.push(tenant_warning(FORWARD, Effect::APPLICATION_RISK).unsure());
        }
        risks
    }
}

/// Creates the error about an effect. `risk` says how it can reach another tenant's data.
pub(crate) fn tenant_warning(effect: &str, risk: &str) -> Warning {
    let message = format!(
        "{effect}: a tenant can sign any body, even one that contains another tenant's ids, and \
         {risk}"
    );
    Warning::new(WarningCode::UncheckedTenant, message).about(effect)
}
