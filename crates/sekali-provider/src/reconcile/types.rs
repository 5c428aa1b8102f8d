//! Decides which of the log's event types are this endpoint's.
//!
//! A log has the events of the whole account. A shop may move to Sekali one type at a time, while
//! its old endpoint handles the rest. So an event is only known to be lost if `reconcile.types`
//! names its type, or if a webhook of that type had arrived by then. An event that only writes
//! rows, or makes Sekali read its customer, is filled in any case.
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
use std::sync::Arc;

use sekali_db::Store;
use sekali_db::error::Result;
use sekali_model::pattern::matches_pattern;
use sekali_status::findings::missing::MissingEvents;
use sekali_status::health::read_missing_events;
use sekali_status::watch::event_types::first_webhooks;
use sekali_verify::api::LogKind;

use super::store::FindFirstOfType;
use super::{Reconciler, RunOptions};
use crate::api::used_types::UsedTypes;

/// What a run knows about a source's event types.
pub(super) struct EndpointTypes {
    /// The patterns of `--type`, or else of `reconcile.types`.
    compared: Vec<String>,
    /// The patterns of `reconcile.types`.
    /// The default `*` is left out if another endpoint may have a share.
    named: Vec<String>,
    /// The time of each type's first webhook, in milliseconds UTC. It is `None` until
    /// [`Self::look_up`] if it was not recorded.
    first_webhooks: BTreeMap<String, Option<i64>>,
    /// What earlier runs have found.
    earlier: MissingEvents,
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
        // A log of deliveries has only this endpoint's.
        // And a source that only stores its events can apply none twice.
        let runs_something =
            !source.effects.is_empty() || source.forward().is_some() || source.mirror.is_some();
        if reconciler.api.log.kind == LogKind::Events && runs_something {
            named.retain(|pattern| pattern != "*" && pattern != "*.*");
        }

        Ok(Self {
            compared,
            named,
            first_webhooks: first_webhooks(store, &source.id).await?,
            earlier: read_missing_events(store, &source.id).await?,
            used: UsedTypes::read(store, source, settings).await?,
        })
    }

    /// Returns whether the run looks at the events of a type.
    pub(super) fn is_compared(&self, event_type: &str) -> bool {
        matches_any(&self.compared, event_type)
    }

    /// Asks the inbox for a type's first webhook, unless its time is known.
    pub(super) async fn look_up(
        &mut self,
        store: &Store,
        source: &Arc<str>,
        event_type: &str,
    ) -> Result<()> {
        if self.first_webhooks.get(event_type) != Some(&None) {
            return Ok(());
        }
        let find = FindFirstOfType {
            source: source.clone(),
            event_type: event_type.to_owned(),
        };
        match store.read(find).await? {
            Some(at_ms) => self
                .first_webhooks
                .insert(event_type.to_owned(), Some(at_ms)),
            None => self.first_webhooks.remove(event_type),
        };
        Ok(())
    }

    /// Returns whether nothing shows that the endpoint was getting this type at a time.
    pub(super) fn is_new(&self, event_type: &str, at_ms: i64) -> bool {
        // Most logs have whole seconds.
        let first_ms = self.first_webhooks.get(event_type).copied().flatten();
        let had_arrived = first_ms.is_some_and(|first_ms| at_ms >= first_ms / 1000 * 1000);

        // A type's first webhook may be a retry from the old endpoint's days.
        // That does not clear what was in doubt before it came.
        let was_in_doubt = self.earlier.shared_until.get(event_type) >= Some(&at_ms);
        let may_be_filled =
            matches_any(&self.named, event_type) || self.used.is_harmless_twice(event_type);
        (!had_arrived || was_in_doubt) && !may_be_filled
    }

    /// Returns whether an operator has said that another endpoint handled this type at a time.
    pub(super) fn is_dismissed(&self, event_type: &str, at_ms: i64) -> bool {
        self.earlier.dismissed_until.get(event_type) >= Some(&at_ms)
    }
}

fn matches_any(patterns: &[String], event_type: &str) -> bool {
    patterns
        .iter()
        .any(|pattern| matches_pattern(pattern, event_type))
}
