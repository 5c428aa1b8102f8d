//! Generates the scenarios that all payment providers share, from one template event and its values
//! in each payment state.

use std::collections::{BTreeMap, HashMap};

use serde::Deserialize;

use super::scenarios::{FinalState, Scenario, ScenarioEvent};

/// The `[payments]` of a scenario file.
///
/// In `body` and `headers`, `$EVENT` is the event's number and `$ATTEMPT` that of its payment
/// attempt. Each state gives the other variables their values, and may have its own `body`. A state
/// for which the provider sends no event is left out.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct PaymentScenario {
    tests: Vec<String>,
    #[serde(default)]
    headers: HashMap<String, String>,
    body: String,
    pending: Option<Variables>,
    paid: Variables,
    failed: Option<Variables>,
    refunded: Option<Variables>,
}

type Variables = BTreeMap<String, String>;
/// The number of a payment attempt, the state that it reaches, and what that means for the order.
type PaymentStep<'p> = (u8, Option<&'p Variables>, Option<FinalState>);

/// The variables that are empty unless a state gives them a value.
const OPTIONAL: [&str; 2] = ["$MORE", "$FIRST"];

impl PaymentScenario {
    pub(super) fn scenarios(&self) -> Vec<Scenario> {
        let pending = self.pending.as_ref();
        let paid = Some(&self.paid);
        let failed = self.failed.as_ref();
        let refunded = self.refunded.as_ref();

        let last = Some(FinalState::Final);
        let (two_payments, second) = if refunded.is_some() {
            (
                "an order is paid twice, and the second payment is refunded",
                Some(FinalState::Refunded),
            )
        } else {
            ("an order is paid twice", last)
        };

        let mut all = vec![
            self.scenario(
                "two-attempts",
                "the first payment attempt of an order is paid, and the second is abandoned",
                "the order is paid",
                &[
                    (1, pending, None),
                    (2, pending, None),
                    (1, paid, last),
                    (2, failed, None),
                ],
            ),
            self.scenario(
                "two-payments",
                two_payments,
                "the order is paid",
                &[(1, paid, last), (2, paid, second), (2, refunded, None)],
            ),
        ];

        if refunded.is_some() {
            all.push(self.scenario(
                "refund",
                "an order is paid, and then refunded",
                "the order is refunded",
                &[
                    (1, pending, None),
                    (1, paid, Some(FinalState::Refunded)),
                    (1, refunded, last),
                ],
            ));
        }
        all
    }

    fn scenario(
        &self,
        name: &str,
        about: &str,
        outcome: &str,
        steps: &[PaymentStep<'_>],
    ) -> Scenario {
        let steps: Vec<_> = steps
            .iter()
            .filter_map(|(attempt, state, ending)| Some((attempt, (*state)?, *ending)))
            .collect();

        // A story's only final event decides its outcome.
        // Any event after it is about an attempt that loses.
        let final_events = steps
            .iter()
            .filter(|(_, _, ending)| *ending == Some(FinalState::Final));
        let has_one_final_event = final_events.count() == 1;

        let events = (1_u8..)
            .zip(steps)
            .map(|(number, (attempt, state, ending))| {
                let fill = |template: &str| fill_in(template, state, number, *attempt);
                ScenarioEvent {
                    like: None,
                    api: Vec::new(),
                    ending,
                    decides: has_one_final_event && ending == Some(FinalState::Final),
                    headers: self
                        .headers
                        .iter()
                        .map(|(name, value)| (name.clone(), fill(value)))
                        .collect(),
                    body: fill(state.get("body").unwrap_or(&self.body)),
                }
            });

        Scenario {
            name: name.to_owned(),
            about: about.to_owned(),
            outcome: outcome.to_owned(),
            tests: self.tests.clone(),
            shaped_after: None,
            api_like: None,
            event: events.collect(),
        }
    }
}

/// Replaces the variables of a template, for the event and the payment attempt with these numbers.
fn fill_in(template: &str, state: &Variables, event: u8, attempt: u8) -> String {
    let mut text = template.to_owned();
    for (name, value) in state {
        text = text.replace(&format!("${name}"), value);
    }
    for name in OPTIONAL {
        text = text.replace(name, "");
    }
    text.replace("$EVENT", &event.to_string())
        .replace("$ATTEMPT", &attempt.to_string())
}
