//! Derives the scenarios that every payment provider has from one event and the values that it has in each state.

use std::collections::{BTreeMap, HashMap};

use serde::Deserialize;

use super::scenarios::{Scenario, ScenarioEvent};

/// The `[payments]` of a scenario file.
///
/// In `body` and `headers`, `$EVENT` is the event's number and `$ATTEMPT` that of its payment attempt. Each state gives the other
/// variables their values, and may have a `body` of its own. A state of which the provider sends no event is left out.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Payments {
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

/// The variables that are empty unless a state gives them a value.
const OPTIONAL: [&str; 2] = ["$MORE", "$FIRST"];

impl Payments {
    pub(super) fn scenarios(&self) -> Vec<Scenario> {
        let [pending, failed, refunded] =
            [&self.pending, &self.failed, &self.refunded].map(Option::as_ref);
        let paid = Some(&self.paid);
        let two_payments = if refunded.is_some() {
            "an order is paid twice, and the second payment is refunded"
        } else {
            "an order is paid twice"
        };
        let mut all = vec![
            self.scenario(
                "two-attempts",
                "the first payment attempt of an order is paid, and the second is abandoned",
                &[(1, pending), (2, pending), (1, paid), (2, failed)],
            ),
            self.scenario(
                "two-payments",
                two_payments,
                &[(1, paid), (2, paid), (2, refunded)],
            ),
        ];
        all.extend(refunded.map(|_| {
            self.scenario(
                "refund",
                "an order is paid, and then refunded",
                &[(1, pending), (1, paid), (1, refunded)],
            )
        }));
        all
    }

    /// `steps` has the number of a payment attempt, and the state that it reaches.
    fn scenario(&self, name: &str, about: &str, steps: &[(u8, Option<&Variables>)]) -> Scenario {
        let steps = steps
            .iter()
            .filter_map(|(attempt, state)| Some((attempt, (*state)?)));
        let events = (1_u8..).zip(steps).map(|(number, (attempt, state))| {
            let fill = |text: &String| {
                let own = state.iter().fold(text.clone(), |text, (name, value)| {
                    text.replace(&format!("${name}"), value)
                });
                let rest = OPTIONAL
                    .iter()
                    .fold(own, |text, name| text.replace(name, ""));
                rest.replace("$EVENT", &number.to_string())
                    .replace("$ATTEMPT", &attempt.to_string())
            };
            ScenarioEvent {
                like: None,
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
            tests: self.tests.clone(),
            event: events.collect(),
        }
    }
}
