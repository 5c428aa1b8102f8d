//! Finds the likely reason why no effect or handler handles an event type. It does no I/O.

use sekali_model::pattern::matches_pattern;

use crate::watch::event_types::IdleCause;
use crate::watch::event_types::typos::{is_typo, normalized};

/// The type under which an event without one is stored.
const NO_TYPE: &str = "unknown";
/// The types of Stripe's thin events begin with the version of their API.
const THIN_PREFIXES: [&str; 2] = ["v1.", "v2."];

/// The types that a source's user has asked for.
#[derive(Debug, Default)]
pub(super) struct WantedTypes {
    pub(super) is_stripe: bool,
    /// Whether any event has ever done something.
    /// If so, the user evidently knows how the sender names its types.
    pub(super) has_worked: bool,
    /// The patterns in the `when` of the source's effects.
    pub(super) by_effects: Vec<String>,
    /// The patterns of the source's handlers.
    pub(super) by_handlers: Vec<String>,
}

impl WantedTypes {
    /// Returns the likely reason why events of this type do nothing, if there is one.
    pub(super) fn cause(&self, event_type: &str) -> Option<IdleCause> {
        // An effect may pass a type on to handlers that do not match it, so each list is checked
        // separately.
        let missing: Vec<_> = [&self.by_effects, &self.by_handlers]
            .into_iter()
            .filter(|patterns| !patterns.is_empty() && !any_matches(patterns, event_type))
            .collect();
        if self.is_stripe && snapshot_type(event_type).is_some() {
            (!self.has(event_type)).then_some(IdleCause::Thin)
        } else if event_type == NO_TYPE {
            (!missing.is_empty()).then_some(IdleCause::Untyped)
        } else {
            let mut patterns = missing.into_iter().flatten();
            patterns
                .find(|pattern| {
                    is_typo(pattern, event_type)
                        || (!self.has_worked && differs_by_parts(pattern, event_type))
                })
                .cloned()
                .map(IdleCause::NearMiss)
        }
    }

    /// Returns whether a pattern of an effect or a handler matches a type.
    pub(super) fn has(&self, event_type: &str) -> bool {
        any_matches(&self.by_effects, event_type) || any_matches(&self.by_handlers, event_type)
    }
}

/// Returns the type that a thin event of Stripe would have as a snapshot event.
/// `None` if it is not thin.
pub(super) fn snapshot_type(event_type: &str) -> Option<&str> {
    let mut prefixes = THIN_PREFIXES.iter();
    prefixes.find_map(|start| event_type.strip_prefix(start))
}

fn any_matches(patterns: &[String], event_type: &str) -> bool {
    patterns
        .iter()
        .any(|pattern| matches_pattern(pattern, event_type))
}

/// Returns whether a pattern has more or fewer parts than a type, at one of its ends.
///
/// This is weak evidence, because senders have many such pairs, such as `refund.updated` and
/// `charge.refund.updated`.
fn differs_by_parts(pattern: &str, event_type: &str) -> bool {
    let [pattern, event_type] = [pattern, event_type].map(normalized);
    let with_more_parts = |short: &str, long: &str| {
        [format!("*.{short}"), format!("{short}.*")]
            .iter()
            .any(|longer| matches_pattern(longer, long))
    };
    with_more_parts(&pattern, &event_type) || with_more_parts(&event_type, &pattern)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_near_miss(pattern: &str, event_type: &str) -> bool {
        is_typo(pattern, event_type) || differs_by_parts(pattern, event_type)
    }

    #[test]
    fn a_source_that_works_may_want_one_of_two_similar_types() {
        for (pattern, event_type) in [
            ("refund.updated", "charge.refund.updated"),
            ("source.*", "customer.source.updated"),
            ("account.*", "financial_connections.account.created"),
        ] {
            for has_worked in [false, true] {
                let wanted = WantedTypes {
                    has_worked,
                    by_effects: vec![pattern.to_owned()],
                    ..WantedTypes::default()
                };
                assert_eq!(wanted.cause(event_type).is_none(), has_worked, "{pattern}");
            }
        }
    }

    #[test]
    fn a_near_miss_is_a_typo_or_another_spelling_but_not_another_event() {
        for (pattern, event_type) in [
            ("customer.craeted", "customer.created"),
            ("orders/update", "orders/updated"),
            ("order.*", "orders/create"),
            ("payment.*", "PAYMENT.CAPTURE.COMPLETED"),
            ("invoice_payment_was_refused", "InvoicePaymentWasRefused"),
            ("subscription.*", "customer.subscription.updated"),
            ("customer", "customer.created"),
            ("payment.paid", "payment"),
            ("order.paid", "paid"),
        ] {
            assert!(is_near_miss(pattern, event_type), "{pattern} {event_type}");
        }
        for (pattern, event_type) in [
            ("customer.created", "customer.updated"),
            ("customer.created", "customer.deleted"),
            ("customer.updated", "customer.subscription.updated"),
            ("issues.locked", "issues.unlocked"),
            ("issues.reopened", "issues.opened"),
            ("user.deactivated", "user.activated"),
            ("step1.done", "step2.done"),
            ("subscription.*", "subscription_schedule.created"),
            ("pull_request.*", "pull_request_review.submitted"),
            ("*.deleted", "order.created"),
        ] {
            assert!(!is_near_miss(pattern, event_type), "{pattern} {event_type}");
        }
    }

    #[test]
    fn a_type_that_was_asked_for_has_no_cause() {
        let mut wanted = WantedTypes {
            is_stripe: true,
            has_worked: false,
            by_effects: vec!["v2.core.*".to_owned(), "invoice.*".to_owned()],
            by_handlers: Vec::new(),
        };
        assert_eq!(wanted.cause("v1.invoice.paid"), Some(IdleCause::Thin));
        assert_eq!(wanted.cause("unknown"), Some(IdleCause::Untyped));
        assert_eq!(wanted.cause("v2.core.account.created"), None);
        assert_eq!(wanted.cause("invoice.paid"), None);
        wanted.by_handlers.push("invoice.payd".to_owned());
        assert_eq!(
            wanted.cause("invoice.paid"),
            Some(IdleCause::NearMiss("invoice.payd".to_owned()))
        );
        assert_eq!(WantedTypes::default().cause("unknown"), None);
    }
}
