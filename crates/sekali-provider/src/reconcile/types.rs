//! Decides which of the log's event types are this endpoint's.
//!
//! A log has the events of the whole account. A shop may move to Sekali one type at a time, while its old endpoint handles the rest.
//! So an event is only known to be lost if `reconcile.types` names its type, or if a webhook of that type had arrived by then.
//!
//! Example: Sekali gets `customer.*` from Monday on, and `invoice.paid` from Wednesday on.
//!
//! | missing event | is | because |
//! | --- | --- | --- |
//! | `customer.updated`, Tuesday | filled | its type had arrived |
//! | `invoice.paid`, Tuesday | a problem | the ledger takes it, but the old endpoint may have paid it |
//! | `charge.refunded`, Friday | a problem | it looks the same, but is the shop's first refund |
//! | `payout.paid`, Friday | ignored | nothing takes it |

use std::collections::BTreeMap;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::pattern::matches_pattern;
use sekali_status::watch::event_types::first_webhooks;

use super::{Reconciler, RunOptions};
use crate::api::used_types::UsedTypes;

/// What a run knows about a source's event types.
pub(super) struct EndpointTypes {
    /// The patterns of `--type`, or else of `reconcile.types`.
    compared: Vec<String>,
    /// The patterns of `reconcile.types`, without the default `*`, which says nothing about the endpoint.
    named: Vec<String>,
    /// The time of each type's first webhook, in milliseconds UTC.
    first_webhooks: BTreeMap<String, i64>,
    pub(super) used: UsedTypes,
}

impl EndpointTypes {
    pub(super) async fn read(
        reconciler: &Reconciler,
        store: &Store,
        options: &RunOptions,
    ) -> Result<Self> {
        let Reconciler {
            source, settings, ..
        } = reconciler;
        let compared = if options.types.is_empty() {
            settings.types.clone()
        } else {
            source.mapping.rules.with_actions(&options.types)
        };
        let mut named = settings.types.clone();
        named.retain(|pattern| pattern != "*" && pattern != "*.*");

        Ok(Self {
            compared,
            named,
            first_webhooks: first_webhooks(store, &source.id).await?,
            used: UsedTypes::read(store, source, settings).await?,
        })
    }

    /// Returns whether the run looks at the events of a type.
    pub(super) fn is_compared(&self, event_type: &str) -> bool {
        matches_any(&self.compared, event_type)
    }

    /// Returns whether nothing shows that the endpoint was getting this type at a time.
    pub(super) fn is_new(&self, event_type: &str, at_ms: i64) -> bool {
        // Most logs have whole seconds.
        let had_arrived = self
            .first_webhooks
            .get(event_type)
            .is_some_and(|first_ms| at_ms >= first_ms / 1000 * 1000);
        !had_arrived && !matches_any(&self.named, event_type)
    }
}

fn matches_any(patterns: &[String], event_type: &str) -> bool {
    patterns
        .iter()
        .any(|pattern| matches_pattern(pattern, event_type))
}
