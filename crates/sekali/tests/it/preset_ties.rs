//! How each preset orders two events with the same timestamp, in both arrival orders and both id
//! orders.

use sekali_model::order::Tie;
use sekali_verify::Preset;

use super::support::{Options, Rig, sources};

/// Returns the config of a source that uses `preset` with the test's own mapping.
fn table(preset: &Preset) -> String {
    let settings: Vec<String> = preset
        .settings
        .iter()
        .filter(|(_, rule)| rule.default.is_none() && !rule.optional)
        .map(|(name, _)| format!("{name} = \"env:X\""))
        .collect();
    format!(
        r#"
[[source]]
id = "{0}"
preset = "{0}"
fetch = false
revision = 4
scheme = "timestamped"
secrets = ["test"]
handshake = []
settings = {{ {1} }}
[source.map]
event_id = "/id"
event_type = "/type"
entity_id = "/entity"
occurred_at = "/at"
[[source.effect]]
kind = "upsert"
table = "last"
key = {{ entity = "event:entity_id" }}
columns = {{ event = "event:id" }}
"#,
        preset.name,
        settings.join(", ")
    )
}

/// Starts a rig with one source per preset.
/// The presets must not map a version, which would override the time.
async fn rig(presets: &[&Preset]) -> Rig {
    let options = Options {
        setup: "create table last (entity text primary key, event text)",
        ..Options::default()
    };
    let tables: Vec<String> = presets.iter().map(|preset| table(preset)).collect();
    Rig::with(sources(&tables.concat()), options).await
}

fn without_versions() -> Vec<&'static Preset> {
    let presets = Preset::all();
    presets
        .filter(|preset| preset.map.version.is_none())
        .collect()
}

/// Applies two events in order, and returns the id of the winner.
async fn last(rig: &Rig, preset: &Preset, number: usize, events: [(&str, &str); 2]) -> String {
    let entity = format!("{}-{number}", preset.name);
    for (id, kind) in events {
        let body = format!(
            r#"{{"id":"{entity}-{id}","type":"{kind}","entity":"{entity}","at":"2026-12-01T00:00:00Z"}}"#
        );
        rig.accept(preset.name, body).await;
        rig.drain().await;
    }
    let sql = format!("select event from last where entity = '{entity}'");
    let winner = rig.column(&sql).await;
    winner.rsplit('-').next().unwrap_or_default().to_owned()
}

#[tokio::test]
async fn every_preset_breaks_ties_by_its_configured_rule() {
    let presets = without_versions();
    let rig = rig(&presets).await;
    for preset in &presets {
        let tie = rig.engine.sources().get(preset.name).unwrap().tie;
        for (number, ids) in [["a", "b"], ["b", "a"]].into_iter().enumerate() {
            let events = ids.map(|id| (id, "thing.seen"));
            let expected = match tie {
                Tie::Arrival => ids[1],
                Tie::Id => "b",
            };
            let winner = last(&rig, preset, number, events).await;
            assert_eq!(winner, expected, "{} {tie:?}", preset.name);
        }
    }
    assert!(presets.len() > 90, "only {} presets", presets.len());
}

#[tokio::test]
async fn the_higher_ranked_type_wins_in_either_arrival_order() {
    let mut presets = without_versions();
    presets.retain(|preset| preset.rank.len() > 1);
    let rig = rig(&presets).await;
    for preset in &presets {
        let step = |pattern: &String| pattern.replace('*', "thing");
        let (begin, end) = (
            step(&preset.rank[0]),
            step(&preset.rank[preset.rank.len() - 1]),
        );
        let source = rig.engine.sources().get(preset.name).unwrap();
        assert!(source.rank(&begin) < source.rank(&end), "{}", preset.name);
        for (number, ids) in [["a", "b"], ["b", "a"]].into_iter().enumerate() {
            let (early, late) = ((ids[0], begin.as_str()), (ids[1], end.as_str()));
            for (turn, events) in [[early, late], [late, early]].into_iter().enumerate() {
                let winner = last(&rig, preset, 2 * number + turn, events).await;
                assert_eq!(winner, ids[1], "{}: {events:?}", preset.name);
            }
        }
    }
    assert!(
        presets.len() > 25,
        "only {} presets have ranks",
        presets.len()
    );
}

#[tokio::test]
async fn a_shared_timestamp_is_not_a_version_conflict() {
    const INTERCOM: &str = r#"
[[source]]
id = "intercom"
preset = "intercom"
scheme = "timestamped"
secrets = ["test"]
handshake = []
[[source.effect]]
kind = "upsert"
table = "last"
key = { entity = "event:entity_id" }
columns = { event = "event:id" }
"#;
    let options = Options {
        setup: "create table last (entity text primary key, event text)",
        ..Options::default()
    };
    let rig = Rig::with(sources(INTERCOM), options).await;
    for (id, who) in [("b", "user"), ("a", "admin")] {
        let body = format!(
            r#"{{"id":"{id}","topic":"conversation.{who}.replied","created_at":1767225600,"data":{{"item":{{"type":"conversation","id":"c","updated_at":1767225600}}}}}}"#
        );
        rig.accept("intercom", body).await;
        rig.drain().await;
        let status_and_reason = rig.status_and_reason(id).await;
        assert_eq!(
            status_and_reason,
            ("processed".to_owned(), String::new()),
            "{id}"
        );
    }
    assert_eq!(rig.column("select event from last").await, "a");
}
