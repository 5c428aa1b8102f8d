//! `sekali providers`: describes the presets as a table, in detail, as JSON, or as the pages in `docs/reference`.

use std::fmt::Write as _;

use clap::Args;
use sekali_db::error::Error;
use sekali_engine::sources::objects::{FetchRules, ObjectApi};
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;
use sekali_verify::api::Api;
use sekali_verify::{EventIds, Preset, Sequence, ValueSource, ValueSources};
use serde_json::{Value, json};

use super::samples::scenarios;

/// The arguments of `sekali providers`.
#[derive(Debug, Args)]
pub struct ProvidersArgs {
    /// Provider to show in detail
    name: Option<String>,
    /// Print JSON
    #[arg(long, conflicts_with = "markdown")]
    json: bool,
    /// Print the provider's documentation page, or their index
    #[arg(long, hide = true)]
    markdown: bool,
}

impl ProvidersArgs {
    /// Runs the command, and returns its exit code.
    pub fn run(self) -> anyhow::Result<u8> {
        let presets = match &self.name {
            Some(name) => {
                vec![Preset::find(name).ok_or_else(|| Error::NotFound {
                    what: "provider",
                    name: name.clone(),
                })?]
            }
            None => Preset::all().collect(),
        };

        if self.json {
            let all: Vec<Value> = presets.into_iter().map(to_json).collect();
            output::json(&Value::from(all))?;
        } else if self.name.is_some() {
            let describe = if self.markdown { page } else { section };
            output::lines(describe(presets[0]).trim_end());
        } else if self.markdown {
            output::lines(index().trim_end());
        } else {
            let row = |preset: &Preset| {
                vec![
                    preset.name.to_owned(),
                    preset.title.clone(),
                    preset.covers.word().to_owned(),
                    first(&ids(preset)),
                    first(&paths(&preset.map.event_type)),
                    level(preset).to_owned(),
                ]
            };
            let rows = presets.into_iter().map(row).collect();
            output::table(
                &[
                    "preset", "provider", "signed", "event id", "type", "checked",
                ],
                rows,
            );
        }
        Ok(DONE)
    }
}

/// Returns the first value source in a list. The table has room for only one; `sekali providers NAME` shows all.
fn first(list: &str) -> String {
    list.split(", ").next().unwrap_or_default().to_owned()
}

/// Names how much of a preset was checked: `envelope` for the signature and the envelope, or `tables` for its objects too.
fn level(preset: &Preset) -> &'static str {
    if scenarios::checked_objects(preset).is_empty() {
        "envelope"
    } else {
        "tables"
    }
}

fn to_json(preset: &Preset) -> Value {
    let handshakes: Vec<&str> = preset
        .handshakes
        .iter()
        .map(|handshake| handshake.name.as_str())
        .collect();
    let settings: serde_json::Map<String, Value> = preset
        .settings
        .iter()
        .map(|(name, rule)| {
            let rule = json!({
                "about": rule.about,
                "optional": rule.optional || rule.default.is_some(),
                "secret": rule.secret,
                "default": rule.default,
            });
            (name.clone(), rule)
        })
        .collect();
    let scenario = |scenario: &scenarios::Scenario| {
        json!({
            "name": scenario.name,
            "about": scenario.about,
            "objects": scenario.tests,
            "shaped_after": scenario.shaped_after,
        })
    };

    json!({
        "preset": preset.name,
        "title": preset.title,
        "checked": level(preset),
        "checked_objects": scenarios::checked_objects(preset),
        "covers": preset.covers.word(),
        "uncovered": preset.uncovered,
        "id_signed": preset.id_signed,
        "replay_guard": preset.replay_guard,
        "secret": preset.secret,
        "settings": settings,
        "tolerance_seconds": preset.tolerance.map(|span| span.0.as_secs()),
        "handshakes": handshakes,
        "batch": preset.batch.iter().map(sekali_verify::Pattern::as_str).collect::<Vec<_>>(),
        "event_id": ids(preset),
        "event_type": paths(&preset.map.event_type),
        "entity_id": paths(&preset.map.entity_id),
        "customer_id": Vec::from_iter(preset.rules().customers.id.0.iter().map(ToString::to_string)),
        "order": order(preset),
        "clock": preset.clock.word(),
        "clock_confirmed": preset.clock_confirmed,
        "ties": tie_breakers(preset),
        "success": preset.answer.status.unwrap_or(202),
        "retries": { "schedule": preset.retries.schedule, "window": preset.retries.window, "timestamp": preset.retries.timestamp.word() },
        "can_send": preset.can_sign(),
        "revision_2": preset.rules().revision_2,
        "revision_3": preset.rules().revision_3,
        "revision_4": preset.rules().revision_4,
        "environment_mark": environment_mark(preset),
        "can_import": Vec::from_iter(objects_of(preset).objects.into_iter().map(|object| object.name)),
        "can_fetch": objects_of(preset).fetch.is_some(),
        "can_reconcile": preset.rules().api.is_some(),
        "scenarios": Vec::from_iter(scenarios::of(preset).iter().map(scenario)),
        "limits": preset.limits,
        "personal": preset.payloads().personal,
        "confirmed": preset.confirmed,
        "unconfirmed": preset.unconfirmed,
    })
}

fn ids(preset: &Preset) -> String {
    match &preset.map.event_id {
        Some(EventIds::From(list)) => list_of(&list.0),
        _ => "none: every delivery is an event".to_owned(),
    }
}

fn order(preset: &Preset) -> String {
    match (&preset.map.version, &preset.map.occurred_at) {
        (Some(version), _) => list_of(&version.0),
        (None, Some(time)) => list_of(&time.0),
        (None, None) => "none: order by arrival".to_owned(),
    }
}

/// Describes the rules that order two events with equal times.
fn tie_breakers(preset: &Preset) -> String {
    let mut rules = Vec::new();
    if !preset.rank.is_empty() {
        let rank: Vec<String> = preset.rank.iter().map(|kind| format!("`{kind}`")).collect();
        rules.push(rank.join(" < "));
    }
    if let Some(progress) = &preset.rules().progress {
        let types: Vec<&str> = progress.states.keys().map(String::as_str).collect();
        rules.push(format!(
            "the later state in `{}` ({})",
            progress.at,
            types.join(", ")
        ));
    }
    match &preset.map.sequence {
        Some(Sequence::Rises(paths)) => rules.push(format!("`{}` rises", list_of(&paths.0))),
        Some(Sequence::Follows(change)) => {
            rules.push(format!("`{}` says what was there before", change.previous))
        }
        None => {}
    }

    rules.push(
        if preset.clock.is_coarse() {
            "arrival"
        } else {
            "event id"
        }
        .to_owned(),
    );
    rules.join(", then ")
}

/// Describes where events name their customer. Returns an empty text if they name none.
fn customer(preset: &Preset) -> String {
    let customers = &preset.rules().customers;
    let mut parts = Vec::new();
    if !customers.id.0.is_empty() {
        parts.push(code(&list_of(&customers.id.0)));
    }
    if !customers.own_types.is_empty() {
        let (id, types) = (list_of(&customers.own_id.0), customers.own_types.join(", "));
        parts.push(format!("{} in {}", code(&id), code(&types)));
    }
    if !customers.prefix.is_empty() {
        parts.push(format!("{} is no part of an id", code(&customers.prefix)));
    }
    if !customers.guests.is_empty() {
        parts.push(format!("{} is a guest", code(&customers.guests.join(", "))));
    }
    parts.join("; ")
}

fn environment_mark(preset: &Preset) -> Option<String> {
    Some(list_of(&preset.rules().environment_mark.as_ref()?.at.0))
}

fn objects_with_states(preset: &Preset) -> Vec<String> {
    let objects = preset.payloads().objects.into_iter();
    objects
        .filter_map(|(name, object)| object.states.map(|_| name))
        .collect()
}

fn paths(list: &Option<ValueSources>) -> String {
    list.as_ref()
        .map_or_else(|| "-".to_owned(), |list| list_of(&list.0))
}

fn list_of(list: &[ValueSource]) -> String {
    let texts: Vec<String> = list.iter().map(ValueSource::to_string).collect();
    texts.join(", ")
}

/// Generates `docs/reference/providers.md`.
fn index() -> String {
    let mut text = String::from(concat!(
        "# Providers\n\n",
        "A *preset* tells Sekali how a provider signs its webhooks, and where an event's id, type and time are. To use one, name it in a source:\n\n",
        "```toml\n[[source]]\nid = \"stripe\"\npreset = \"stripe\"\nsecrets = [\"env:STRIPE_WEBHOOK_SECRET\"]\n```\n\n",
        "Each preset has a page with the settings that it applies, which `sekali providers NAME` prints too. A key that you set in the source overrides the preset's value.\n",
        "[Describe a provider](own-provider.md) explains those keys. Some event types read their entity and time from other fields than the page lists.\n",
        "The `[[rule]]` tables in [the preset's file](../../crates/sekali-verify/src/presets) name those types.\n\n",
        "The pages are generated from the preset files, and a test keeps them current. An item marked *unconfirmed* comes from general knowledge, and was not\n",
        "checked against a reference. Check such an item before you rely on it.\n\n",
        "| column | means |\n| --- | --- |\n",
        "| checked: envelope | Sample requests test the signature, the event id and the event type. The table mapping that `sekali init` proposes is not tested, and `init` says so. |\n",
        "| checked: tables | The table mappings are tested too. For each kind of object on the provider's page, a sequence of sample events must leave the expected rows. ",
        "A language model wrote those events, based on a public sample or SDK type. No live account was used. |\n",
        "| signed | Which part of a request the signature covers. |\n",
        "| replay guard | If it is on, a body that arrives again under a new event id is [not applied](monitoring.md#repeated-bodies), because it may be a captured request. |\n",
        "| success | The HTTP status with which Sekali answers a new event. |\n",
        "| retries | How long the provider keeps retrying a failed delivery. |\n\n",
        "| preset | provider | checked | signed | replay guard | success | retries |\n| --- | --- | --- | --- | --- | --- | --- |\n",
    ));
    for preset in Preset::all() {
        let _ = writeln!(
            text,
            "| [`{0}`](providers/{0}.md) | {1} | {2} | {3} | {4} | {5} | {6} |",
            preset.name,
            preset.title,
            level(preset),
            preset.covers.word(),
            if preset.replay_guard { "on" } else { "off" },
            preset.answer.status.unwrap_or(202),
            preset.retries.window,
        );
    }
    text
}

/// Generates a provider's own page.
fn page(preset: &Preset) -> String {
    section(preset).replacen("\n## ", "# ", 1) + "\n[All providers](../providers.md)\n"
}

fn tables(preset: &Preset) -> Vec<ProviderLine> {
    let checked = match Vec::from_iter(scenarios::checked_objects(preset)).join(", ") {
        objects if objects.is_empty() => "signature and envelope, but no table".to_owned(),
        objects => format!("signature and envelope, and the tables of {objects}"),
    };

    let payloads = preset.payloads();
    let with_members = payloads
        .objects
        .iter()
        .filter(|(_, object)| !object.members.is_empty());
    let mut complete = Vec::new();
    if !payloads.types.is_empty() {
        complete.push("event types".to_owned());
    }
    complete.extend(with_members.map(|(name, _)| format!("fields of {name}")));

    let mut lines = vec![
        ("checked".to_owned(), checked),
        ("complete lists".to_owned(), complete.join(", ")),
    ];
    for (name, object) in payloads.objects {
        lines.push((format!("limits of `{name}`"), object.limits.join("; ")));
    }
    for scenario in scenarios::of(preset) {
        let origin = scenario
            .shaped_after
            .map(|origin| format!(" (shaped after {origin})"));
        lines.push((
            format!("scenario `{}`", scenario.name),
            scenario.about + &origin.unwrap_or_default(),
        ));
    }
    lines
}

/// Generates the Markdown section for one provider. Omits empty values.
fn section(preset: &Preset) -> String {
    let mut text = format!(
        "\n## {}\n\n{}. The signature covers {}.\n\n",
        preset.name,
        preset.title,
        preset.covers.word()
    );
    let lines = verification(preset)
        .into_iter()
        .chain(mapping(preset))
        .chain(delivery(preset))
        .chain(preset.rules().api.iter().flat_map(reconciling))
        .chain(reading(&objects_of(preset)))
        .chain(tables(preset));
    for (name, value) in lines {
        if !value.is_empty() && value != "`-`" {
            let _ = writeln!(text, "- {name}: {value}");
        }
    }
    text
}

/// A label and its value, which make one item of a provider's page.
type ProviderLine = (String, String);

fn verification(preset: &Preset) -> Vec<ProviderLine> {
    let mut lines = vec![("secret".to_owned(), preset.secret.clone())];
    for (name, rule) in &preset.settings {
        let kind = match (&rule.default, rule.optional) {
            (Some(default), _) if !default.is_empty() => format!(" (`{default}` by default)"),
            (Some(_), _) | (None, true) => " (optional)".to_owned(),
            (None, false) => String::new(),
        };
        lines.push((format!("setting `{name}`"), format!("{}{kind}", rule.about)));
    }
    let handshakes = preset
        .handshakes
        .iter()
        .map(|handshake| handshake.name.as_str());
    lines.extend([
        (
            "not covered by the signature".to_owned(),
            preset.uncovered.join("; "),
        ),
        ("tolerance".to_owned(), seconds(preset.tolerance)),
        (
            "handshakes".to_owned(),
            handshakes.collect::<Vec<_>>().join(", "),
        ),
    ]);
    lines
}

fn mapping(preset: &Preset) -> [ProviderLine; 15] {
    let signed = if preset.id_signed {
        "signed"
    } else {
        "not signed"
    };
    let patterns = preset
        .batch
        .iter()
        .map(|pattern| format!("`{}`", pattern.as_str()));
    let volatile = preset.volatile.iter().map(|path| format!("`{path}`"));

    [
        (
            "event id".to_owned(),
            format!("{}, {signed}", code(&ids(preset))),
        ),
        (
            "event type".to_owned(),
            code(&paths(&preset.map.event_type)),
        ),
        ("entity".to_owned(), code(&paths(&preset.map.entity_id))),
        ("customer".to_owned(), customer(preset)),
        ("order".to_owned(), code(&order(preset))),
        (
            "appended to some or all ids".to_owned(),
            preset
                .rules()
                .rules
                .iter()
                .flat_map(|rule| rule.event_id_suffix.iter().chain(&rule.delivery_id))
                .map(|places| code(&list_of(&places.0)))
                .collect::<Vec<_>>()
                .join(", "),
        ),
        (
            "with `revision = 2`".to_owned(),
            preset.rules().revision_2.clone().unwrap_or_default(),
        ),
        (
            "with `revision = 3`".to_owned(),
            preset.rules().revision_3.clone().unwrap_or_default(),
        ),
        (
            "with `revision = 4`".to_owned(),
            preset.rules().revision_4.clone().unwrap_or_default(),
        ),
        (
            "test events are marked in".to_owned(),
            environment_mark(preset)
                .map(|mark| code(&mark))
                .unwrap_or_default(),
        ),
        (
            "states known for".to_owned(),
            objects_with_states(preset).join(", "),
        ),
        ("time resolution".to_owned(), preset.clock.word().to_owned()),
        ("at equal times".to_owned(), tie_breakers(preset)),
        ("batch".to_owned(), patterns.collect::<Vec<_>>().join(", ")),
        (
            "may differ between deliveries of one event".to_owned(),
            volatile.collect::<Vec<_>>().join(", "),
        ),
    ]
}

fn delivery(preset: &Preset) -> [ProviderLine; 8] {
    let retries = &preset.retries;
    let repeated = format!(
        "{}; window {}; signed time: {}",
        retries.schedule,
        retries.window,
        retries.timestamp.word()
    );
    [
        (
            "success".to_owned(),
            preset.answer.status.unwrap_or(202).to_string(),
        ),
        ("answer within".to_owned(), seconds(preset.answer.deadline)),
        ("retries".to_owned(), repeated),
        ("limits".to_owned(), preset.limits.join("; ")),
        (
            "personal fields (to hide them in the console and in exports, copy this into `[admin]`)".to_owned(),
            private_setting(preset),
        ),
        ("confirmed by".to_owned(), preset.confirmed.join("; ")),
        (
            "times and types confirmed by".to_owned(),
            preset.clock_confirmed.join("; "),
        ),
        ("unconfirmed".to_owned(), preset.unconfirmed.join("; ")),
    ]
}

/// Returns the setting that hides a preset's personal fields, or an empty text if it has none.
fn private_setting(preset: &Preset) -> String {
    let paths = preset.payloads().personal;
    if paths.is_empty() {
        return String::new();
    }
    let quoted = Vec::from_iter(paths.iter().map(|path| json!(path).to_string()));
    format!("`private = [{}]`", quoted.join(", "))
}

fn reconciling(api: &Api) -> Vec<ProviderLine> {
    let resends = if api.resend.is_some() {
        ", and can resend"
    } else {
        ""
    };
    let days = api.keeps.0.as_secs() / 86_400;
    let mut lines = vec![
        (
            "reconcile".to_owned(),
            format!("`{}` lists {days} days{resends}", api.url),
        ),
        ("`api.key`".to_owned(), api.permission.clone()),
    ];
    lines.extend(
        api.settings
            .iter()
            .map(|(name, about)| (format!("`api.settings.{name}`"), about.clone())),
    );
    lines.push(("limits of reconciling".to_owned(), api.limits.join("; ")));
    lines
}

fn objects_of(preset: &Preset) -> ObjectApi {
    ObjectApi::of(Some(preset.name), None).unwrap_or_default()
}

fn reading(api: &ObjectApi) -> Vec<ProviderLine> {
    let names = |are_listed: bool| {
        let objects = api
            .objects
            .iter()
            .filter(|object| object.list.is_empty() != are_listed);
        Vec::from_iter(objects.map(|object| format!("`{}`", object.name))).join(", ")
    };
    let fetch = match api.fetch {
        Some(FetchRules::Thin(_)) => "gives thin events their objects",
        Some(FetchRules::Bare(_)) => "makes events of the object that a notice names",
        Some(FetchRules::Confirm(_)) => "holds each notification until the API confirms it",
        None => "",
    };

    let lines = [
        ("import lists", names(true)),
        ("import asks by id", names(false)),
        ("`fetch = true`", fetch.to_owned()),
        (
            "endpoint",
            api.endpoint
                .iter()
                .map(|endpoint| format!("`doctor` checks it; change it in {}", endpoint.place))
                .collect(),
        ),
        ("key for reading", api.permission.clone()),
        ("limits of reading", api.limits.join("; ")),
        ("reading confirmed by", api.confirmed.join("; ")),
    ];
    lines
        .into_iter()
        .filter(|(_, text)| !text.is_empty())
        .map(|(name, text)| (name.to_owned(), text))
        .collect()
}

fn seconds(span: Option<sekali_verify::Span>) -> String {
    span.map_or_else(String::new, |span| format!("{} s", span.0.as_secs()))
}

fn code(list: &str) -> String {
    let paths: Vec<String> = list.split(", ").map(|path| format!("`{path}`")).collect();
    paths.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_docs_pages_are_up_to_date() {
        let folder = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../docs/reference/providers"
        );
        let pages =
            Preset::all().map(|preset| (format!("{folder}/{}.md", preset.name), page(preset)));
        for (path, text) in pages.chain([(format!("{folder}.md"), index())]) {
            let file = std::fs::read_to_string(&path).unwrap_or_default();
            assert_eq!(
                text, file,
                "write {path} with `sekali providers [NAME] --markdown`"
            );
        }
        assert_eq!(
            std::fs::read_dir(folder).unwrap().count(),
            Preset::names().count()
        );
    }
}
