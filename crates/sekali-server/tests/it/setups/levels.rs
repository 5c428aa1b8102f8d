//! A preset claims that its tables are checked only if they are.

use sekali_verify::{PayloadObject, Preset};
use serde_json::{Value, json};

use super::{Setup, for_each};
use crate::providers::secret;
use crate::support::{Start, TestStore, assert_has};
use crate::test_command::Ended;

const CHECKED: &str = "adyen app-store chargebee clerk doku github lemon-squeezy midtrans paddle paypal paystack razorpay resend \
    revenuecat shopify stripe twilio xendit";

#[test]
fn every_object_of_a_checked_preset_passes_its_scenarios() {
    let all = Ended::of(&Start::new(""), &["providers", "--json"]).json();
    let (mut names, mut runs) = (Vec::new(), Vec::new());
    for described in all
        .as_array()
        .unwrap()
        .iter()
        .filter(|preset| preset["checked"] == "tables")
    {
        let preset = Preset::find(described["preset"].as_str().unwrap()).unwrap();
        names.push(preset.name);
        for (name, object) in preset.payloads().objects {
            let scenarios: Vec<&str> = (described["scenarios"].as_array().unwrap().iter())
                .filter(|scenario| {
                    scenario["shaped_after"].is_string()
                        && scenario["objects"]
                            .as_array()
                            .unwrap()
                            .contains(&json!(name))
                })
                .map(|scenario| scenario["name"].as_str().unwrap())
                .collect();
            assert!(!scenarios.is_empty(), "{} {name}", preset.name);
            runs.push((
                preset,
                name.clone(),
                with_all_fields(&object),
                vec![scenarios[0]],
            ));
            runs.push((preset, name, "select 1".to_owned(), scenarios));
        }
    }
    assert_eq!(names.join(" "), CHECKED);
    for_each(&runs, |(preset, object, schema, scenarios)| {
        play(preset, object, schema, scenarios)
    });
}

/// Defines a table that has a column for each field, so that `check` sees every path of the preset.
fn with_all_fields(object: &PayloadObject) -> String {
    let column = |(name, kind): (&str, _)| {
        let kind = if kind == sekali_verify::FieldKind::Json {
            "json"
        } else {
            "text"
        };
        format!(", \"{}\" {kind}", name.replace('/', "_").to_lowercase())
    };
    let columns: std::collections::BTreeSet<String> = object
        .fields()
        .filter(|(name, _)| ![&*object.id, "id"].contains(name))
        .map(column)
        .collect();
    format!(
        "create table things (id text primary key{})",
        String::from_iter(columns)
    )
}

fn play(preset: &Preset, object: &str, schema: &str, scenarios: &[&str]) {
    let store = TestStore::migrated_sqlite();
    let mut setup = Setup::new(&store, schema);
    let variable = format!(
        "{}_WEBHOOK_SECRET",
        preset.name.to_uppercase().replace('-', "_")
    );
    setup.folder = setup.folder.env(&variable, &secret(preset));

    let printed = setup.init(&format!(
        "--preset {} --table things --object {object} --key id",
        preset.name
    ));
    assert_has(&printed, "gives:\n  things:\n");

    // These names mean something else in many tables, and the key is ours for every object.
    let written = setup.folder.read("sekali.toml");
    for mark in written
        .lines()
        .filter(|line| line.starts_with("# sekali-guess"))
    {
        assert!(
            mark.contains("often means") || mark.contains("things.id is the key"),
            "{mark}"
        );
    }
    setup.folder.confirm_guesses("sekali.toml");

    setup.run("check --strict=all").expect(0, &[]);
    for scenario in scenarios {
        let report = setup
            .test(&format!("--json --scenario {scenario}"))
            .expect(0, &[])
            .json();
        let is_ending = |case: &Value| case["name"] == "ending";
        // An inbound message never changes, so nothing orders it.
        assert!(
            object == "inbound_message"
                || report["cases"].as_array().unwrap().iter().any(is_ending),
            "{} {object} {scenario}: {report}",
            preset.name
        );
    }
}
