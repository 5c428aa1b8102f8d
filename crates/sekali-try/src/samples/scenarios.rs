//! The scenarios of the presets. Each is a short story, in the form of the events that the provider
//! would send.
//!
//! To add one, edit the preset's file in `scenarios`. A file has `[objects]`, each a body as JSON,
//! and `[[scenario]]` tables. An event is the object that `like` names, with the members of its own
//! `body` merged in. Use the fields of the preset's file in `sekali-verify/src/payloads`, because
//! `init` maps those. Six events or fewer get every order.
//!
//! One event of each entity has an `ending`.
//! For the payment attempts of an order, only the event that the order should show has one.
//!
//! `outcome` tells the user of a storm what a right application ends with. The storm checks the
//! event that `decides` it, if one is marked: that event must show in the result, and later events
//! must not undo it.
//!
//! For a source with `fetch_customers`, a stand-in of the API shows the objects of the events. Each
//! `[[scenario.event.api]]` adds what only the API has from that event on: another object, or
//! further members of one. It is written like an event, but is never sent.
//!
//! The events of a released scenario never change, because users' expected files hold their values.
//! Put a fuller story into a new one.
//!
//! A provider of payments also has `[payments]`, which `samples::payments` turns into scenarios.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::OnceLock;

use anyhow::Context as _;
use http::HeaderMap;
use sekali_verify::{Json, Preset};
use serde::Deserialize;

use super::Sample;

macro_rules! files {
    ($($name:literal),+ $(,)?) => {
        &[$(($name, include_str!(concat!("scenarios/", $name, ".toml")))),+]
    };
}

const FILES: &[(&str, &str)] = files![
    "acuity",
    "adyen",
    "airwallex",
    "app-store",
    "auth0",
    "box",
    "cal-com",
    "cashfree",
    "chargebee",
    "checkout-com",
    "clerk",
    "coinbase-commerce",
    "confluence",
    "crossref",
    "doku",
    "duitku",
    "dwolla",
    "faspay",
    "flip",
    "flutterwave",
    "github",
    "gocardless",
    "google-play",
    "gumroad",
    "klarna",
    "lemon-squeezy",
    "mercado-pago",
    "midtrans",
    "modern-treasury",
    "mux",
    "paddle",
    "paymob",
    "paymongo",
    "paypal",
    "paystack",
    "persona",
    "polar",
    "razorpay",
    "resend",
    "revenuecat",
    "salesforce",
    "shopify",
    "square",
    "stripe",
    "tripay",
    "twilio",
    "xendit",
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct ScenarioFile {
    /// How the provider's API keys for real money begin.
    #[serde(default)]
    live_keys: Vec<String>,
    /// The headers of every event.
    #[serde(default)]
    headers: HashMap<String, String>,
    #[serde(default)]
    objects: BTreeMap<String, String>,
    #[serde(default)]
    scenario: Vec<Scenario>,
    payments: Option<super::payments::PaymentScenario>,
}

/// The events of one story, in the order in which they happened.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scenario {
    /// The name that `--scenario` takes.
    pub name: String,
    /// What happens in the scenario, in a few words.
    pub about: String,
    /// How the story should end, such as "the order is paid".
    pub(crate) outcome: String,
    /// The objects that this scenario tests. `init` suggests it for a table that holds one of them.
    #[serde(default)]
    pub(crate) tests: Vec<String>,
    /// The public sample or SDK type that its events were compared with.
    /// The objects in `tests` then count as checked.
    pub(crate) shaped_after: Option<String>,
    /// Set if the API shows another scenario's objects, event by event. That one tells the same
    /// story in the API version that Sekali requests.
    pub(super) api_like: Option<String>,
    pub(super) event: Vec<ScenarioEvent>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ScenarioEvent {
    /// The object that the body is based on. In the file, this is the object's name.
    /// [`parse`] replaces it with the object's JSON.
    pub(super) like: Option<String>,
    #[serde(default)]
    pub(super) headers: HashMap<String, String>,
    pub(super) body: String,
    pub(super) ending: Option<FinalState>,
    /// Whether this event brings about the story's outcome, which the events after it must not
    /// undo.
    #[serde(default)]
    pub(super) decides: bool,
    /// What only the API shows from this event on.
    #[serde(default)]
    pub(super) api: Vec<ScenarioEvent>,
}

/// What an event says about the end of its story.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FinalState {
    /// The event holds the final state of its entity.
    Final,
    /// The event deletes its entity for good.
    Gone,
    /// The event is a payment that the next event refunds.
    /// An effect that ignores the refund may treat the payment as final.
    Refunded,
}

/// Lists the scenarios of a preset.
pub(crate) fn of(preset: &Preset) -> &'static [Scenario] {
    file(preset).map_or(&[], |file| &file.scenario)
}

/// Lists the prefixes of a provider's live API keys.
pub(crate) fn live_keys(preset: &Preset) -> &'static [String] {
    file(preset).map_or(&[], |file| &file.live_keys)
}

fn file(preset: &Preset) -> Option<&'static ScenarioFile> {
    static PARSED: [OnceLock<ScenarioFile>; FILES.len()] = [const { OnceLock::new() }; _];
    let index = FILES.iter().position(|(name, _)| *name == preset.name)?;
    let (name, text) = FILES[index];
    Some(PARSED[index].get_or_init(|| parse(name, text)))
}

fn parse(name: &str, text: &str) -> ScenarioFile {
    let mut file: ScenarioFile = toml::from_str(text)
        .unwrap_or_else(|problem| panic!("the scenarios of {name} cannot be read: {problem}"));
    if let Some(payments) = &file.payments {
        file.scenario.extend(payments.scenarios());
    }

    let events = file
        .scenario
        .iter_mut()
        .flat_map(|scenario| &mut scenario.event);
    let complete = |event: &mut ScenarioEvent| {
        event.like = event.like.as_ref().map(|name| file.objects[name].clone());
        event.headers.extend(file.headers.clone());
    };
    for event in events {
        complete(event);
        event.api.iter_mut().for_each(complete);
    }
    file
}

/// Finds the scenario for a table that holds one of the preset's objects.
pub fn for_object(preset: &Preset, object: &str) -> Option<&'static Scenario> {
    of(preset).iter().find(|scenario| scenario.is_about(object))
}

/// Lists the objects of a preset whose tables are checked.
pub fn checked_objects(preset: &Preset) -> BTreeSet<String> {
    of(preset)
        .iter()
        .filter(|scenario| scenario.shaped_after.is_some())
        .flat_map(|scenario| scenario.tests.clone())
        .collect()
}

pub(super) fn find(preset: Option<&Preset>, name: &str) -> anyhow::Result<&'static Scenario> {
    let mut all = preset.into_iter().flat_map(of);
    all.find(|scenario| scenario.name == name)
        .with_context(|| format!("there is no scenario {name}. {}", offer(preset)))
}

/// Returns a sentence that lists the preset's scenarios, or else the presets that have some.
pub(super) fn offer(preset: Option<&Preset>) -> String {
    if let Some(preset) = preset
        && !of(preset).is_empty()
    {
        let names: Vec<&str> = of(preset).iter().map(|scenario| &*scenario.name).collect();
        return format!("The preset {} has these: {}", preset.name, names.join(", "));
    }

    let names: Vec<&str> = FILES.iter().map(|(name, _)| *name).collect();
    format!("Only these presets have scenarios: {}", names.join(", "))
}

impl Scenario {
    fn is_about(&self, object: &str) -> bool {
        self.tests.iter().any(|name| name == object)
    }

    /// Returns the index of the event that decides the outcome, if one is marked.
    pub(crate) fn deciding_event(&self) -> Option<usize> {
        self.event.iter().position(|event| event.decides)
    }

    /// Lists what each event says about the end of its entity.
    pub(crate) fn endings(&self) -> Vec<Option<FinalState>> {
        self.event.iter().map(|event| event.ending).collect()
    }

    /// Returns the scenario's events, in the order in which they happen.
    pub fn samples(&self) -> anyhow::Result<Vec<Sample>> {
        let events = (1..).zip(&self.event);
        events
            .map(|(number, event)| event.sample(number, None))
            .collect()
    }

    /// Returns what the API shows, in the form of events, oldest first.
    /// Each comes with the index of the event from which on the API shows it.
    pub(super) fn api_samples(
        &self,
        preset: Option<&Preset>,
    ) -> anyhow::Result<Vec<(usize, Sample)>> {
        if let Some(other) = &self.api_like {
            return find(preset, other)?.api_samples(preset);
        }

        let mut samples = Vec::new();
        for (index, event) in self.event.iter().enumerate() {
            samples.push((index, event.sample(index + 1, None)?));
            for shown in &event.api {
                samples.push((index, shown.sample(index + 1, Some(event))?));
            }
        }
        Ok(samples)
    }
}

impl ScenarioEvent {
    /// Builds the request. What only the API shows gets the id, type and time of its `parent`.
    fn sample(&self, number: usize, parent: Option<&Self>) -> anyhow::Result<Sample> {
        let body = match &self.like {
            Some(like) => {
                let mut body = Json::parse(like.as_bytes())?;
                if let Some(parent) = parent
                    && let Json::Object(mut members) = Json::parse(parent.body.as_bytes())?
                {
                    members.retain(|(_, value)| !matches!(value, Json::Object(_)));
                    merge(&mut body, Json::Object(members));
                }
                merge(&mut body, Json::parse(self.body.as_bytes())?);
                body.to_string()
            }
            // A body that is not JSON, such as a form, is used as it is.
            None => Json::parse(self.body.as_bytes())
                .map_or_else(|_| self.body.clone(), |json| json.to_string()),
        };
        Ok(Sample {
            place: format!("event {number}"),
            headers: HeaderMap::try_from(&self.headers)?,
            body: body.into(),
            ending: self.ending,
        })
    }
}

/// Merges objects member by member, and lists element by element.
/// A list keeps the length that it has in `changes`.
fn merge<'a>(base: &mut Json<'a>, changes: Json<'a>) {
    match (base, changes) {
        (Json::Object(members), Json::Object(changes)) => {
            for (key, change) in changes {
                match members.iter_mut().find(|(known, _)| *known == key) {
                    Some((_, member)) => merge(member, change),
                    None => members.push((key, change)),
                }
            }
        }
        (Json::Array(items), Json::Array(changes)) => {
            items.resize(changes.len(), Json::Null);
            for (item, change) in items.iter_mut().zip(changes) {
                merge(item, change);
            }
        }
        (base, change) => *base = change,
    }
}

#[cfg(test)]
mod tests {
    use sekali_verify::FieldKind;

    use super::*;

    #[test]
    fn events_have_the_fields_and_types_that_their_preset_describes() {
        let mut wrong = Vec::new();
        for (name, _) in FILES {
            let preset = Preset::find(name).unwrap();
            for scenario in of(preset) {
                let samples = scenario.samples().unwrap();
                let is_derived =
                    ["two-attempts", "two-payments", "refund"].contains(&&*scenario.name);
                for object in &scenario.tests {
                    let payloads = preset.payloads();
                    // The derived scenarios have only the fields that decide a payment's state.
                    let Some(described) = payloads
                        .objects
                        .get(object)
                        .filter(|object| !is_derived && object.at.starts_with('/'))
                    else {
                        continue;
                    };
                    let matches_description = |body: &Json<'_>| {
                        let value = |field: &str| {
                            let path = format!("{}{field}", described.at);
                            body.get(&path.parse().unwrap()).unwrap()
                        };
                        let fields: Vec<_> = described.fields().collect();
                        let found: Vec<_> = fields
                            .iter()
                            .filter_map(|(field, kind)| Some((*kind, value(field)?)))
                            .collect();
                        found.len() * 3 >= fields.len()
                            && found.iter().all(|(kind, value)| has_kind(value, *kind))
                    };
                    let mut bodies = samples
                        .iter()
                        .map(|sample| first_event(preset, &sample.body));
                    if !bodies.any(|body| matches_description(&body)) {
                        wrong.push(format!("{name} {}: {object}", scenario.name));
                    }
                }
            }
        }
        assert_eq!(wrong, [""; 0]);
    }

    fn first_event<'b>(preset: &Preset, body: &'b [u8]) -> Json<'b> {
        let batch = sekali_verify::elements(body, &preset.batch).unwrap();
        Json::parse(batch.map_or(body, |all| &body[all[0].bytes.clone()])).unwrap()
    }

    #[test]
    fn every_story_has_an_ending() {
        for preset in Preset::all() {
            for scenario in of(preset) {
                let has_ending = scenario.event.iter().any(|event| event.ending.is_some());
                assert!(has_ending, "{} {}", preset.name, scenario.name);
            }
        }
    }

    fn has_kind(value: &Json<'_>, kind: FieldKind) -> bool {
        match value {
            Json::Null => true,
            Json::Bool(_) => kind == FieldKind::Boolean,
            Json::Number(_) => matches!(
                kind,
                FieldKind::Integer | FieldKind::Decimal | FieldKind::Time
            ),
            Json::String(_) => {
                matches!(kind, FieldKind::Text | FieldKind::Decimal | FieldKind::Time)
            }
            Json::Array(_) | Json::Object(_) => kind == FieldKind::Json,
        }
    }
}
