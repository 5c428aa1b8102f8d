//! The shortest file of every preset with checked tables is right for duplicates, late events and
//! test events.

use sekali_verify::{PayloadObject, Preset, ValueSource};
use serde_json::{Value, json};

use super::{Ended, Setup, for_each};
use crate::providers::secret;
use crate::support::{Start, TestStore};

const TABLE: &str = "create table things (id text primary key, status text)";

/// Returns an effect with nothing but what its user must decide: the events, the key and a column.
fn effect(object: &PayloadObject) -> String {
    let value = |path: &str| {
        if path.starts_with('.') {
            format!("jq = {path:?}")
        } else {
            format!("from = {path:?}")
        }
    };
    let state = object.states.as_ref().and_then(|known| known.state.last());
    let id = format!("{}{}", object.at, object.id);
    let condition = object
        .condition
        .iter()
        .map(|filter| format!("condition = {filter:?}\n"));
    format!(
        "[[source.effect]]\nkind = 'upsert'\ntable = 'things'\nwhen = {:?}\n{}\
         key.id = {{ {} }}\ncolumns.status = {{ {}, missing = 'keep' }}\n",
        object.changed,
        String::from_iter(condition),
        value(object.key.as_ref().unwrap_or(&id)),
        value(state.unwrap_or(&id)),
    )
}

/// Returns the option of `sekali send` that marks events as tests, if one option can do that.
fn test_mark(preset: &Preset) -> Option<[String; 2]> {
    let mark = preset.rules().environment_mark.as_ref()?;
    let value = mark.test[0].replace('*', "1");
    Some(match &mark.at.0[0] {
        // Its mark is in each event's id. `defaults::payments` sends such an event.
        _ if preset.name == "paddle" => return None,
        ValueSource::Header(name) => ["--header".into(), format!("{name}:{value}")],
        // Adyen's mark is above the event, at the top of its request.
        place => [
            "--set".into(),
            format!("{}={value}", place.to_string().replace("../../../", "/")),
        ],
    })
}

#[test]
fn every_checked_preset_is_safe_by_default() {
    let all = Ended::of(&Start::new(""), &["providers", "--json"]).json();
    let mut runs = Vec::new();
    for described in all
        .as_array()
        .unwrap()
        .iter()
        .filter(|preset| preset["checked"] == "tables")
    {
        let preset = Preset::find(described["preset"].as_str().unwrap()).unwrap();
        let scenarios = described["scenarios"].as_array().unwrap();

        // Each payment is played, and one object of a provider that has none.
        let objects = preset.payloads().objects;
        let has_payments = objects.values().any(PayloadObject::is_payment);
        let mut chosen = Vec::from_iter(
            objects
                .into_iter()
                .filter(|(_, object)| object.is_payment() || !has_payments),
        );
        if !has_payments {
            chosen.sort_by_key(|(_, object)| object.states.is_none());
            chosen.truncate(1);
        }
        for (name, object) in chosen {
            let has_object = |scenario: &&Value| {
                scenario["objects"]
                    .as_array()
                    .unwrap()
                    .contains(&json!(name))
            };
            let names = scenarios
                .iter()
                .filter(has_object)
                .map(|scenario| scenario["name"].as_str().unwrap())
                // These events of Xendit have another form, which needs an effect of its own.
                .filter(|name| *name != "payment-v2");
            runs.push((preset, object, Vec::from_iter(names)));
        }
    }
    assert!(runs.len() >= 18, "{}", runs.len());
    for_each(&runs, |(preset, object, scenarios)| {
        play(preset, object, scenarios)
    });
}

fn play(preset: &Preset, object: &PayloadObject, scenarios: &[&str]) {
    let store = TestStore::migrated_sqlite();
    let setup = Setup::new(&store, TABLE);
    let source = crate::providers::table(preset, &effect(object));
    let variable = crate::providers::variable(preset);
    let setup = Setup {
        folder: setup.folder.env(&variable, &secret(preset)),
        ..setup
    };
    setup.write(
        "sekali.toml",
        &format!("store.url = 'env:DATABASE_URL'\n{source}"),
    );

    // `test` sends each event twice, and all of them in other orders. The scenario's own ending is
    // about a table with more columns.
    for scenario in scenarios {
        let report = setup.test(&format!("--json --scenario {scenario}")).json();
        let cases = report["cases"].as_array().unwrap().iter();
        let mut faults = cases.filter(|case| case["result"] == "fault" && case["name"] != "ending");
        assert_eq!(faults.next(), None, "{} {scenario}", preset.name);
    }

    // Only its provider can sign with a private key.
    let can_sign = !preset
        .schemes
        .iter()
        .all(sekali_verify::Scheme::is_asymmetric);
    let Some([option, mark]) = test_mark(preset).filter(|_| can_sign) else {
        return;
    };
    let server = store
        .receiver(&source, "")
        .env(&variable, &secret(preset))
        .serve();
    let config = server.config_with_address();
    server.start.succeeds(&[
        "send",
        "-c",
        config,
        "--source",
        preset.name,
        "--scenario",
        scenarios[0],
        &option,
        &mark,
    ]);
    store.wait_applied();
    assert_ne!(store.query("select count(*) from webhook_inbox"), "0");
    assert_eq!(
        store.query("select count(*) from things"),
        "0",
        "{}",
        preset.name
    );
}
