//! Which keys each kind of effect takes.

use sekali_model::error::chain;
use sekali_sources::{EffectDefinition, Source};

/// Each kind with the least settings that are valid.
const KINDS: [(&str, &str); 5] = [
    ("upsert", "table = 'docs'\nkey.id = '/id'"),
    ("delete", "table = 'docs'\nkey.id = '/id'"),
    (
        "sql",
        "order = 'none'\nno_row = 'skip'\nstatements = ['DELETE FROM docs']",
    ),
    (
        "transition",
        "state = '/state'\ninitial = 'a'\ntransitions.a = ['b']",
    ),
    ("message", "to = 'there'"),
];

/// Each key that only some kinds take: its name, a value, the value that counts as absent, and
/// those kinds.
const KEYS: [(&str, &str, Option<&str>, &[&str]); 17] = [
    (
        "table",
        "'docs'",
        None,
        &["upsert", "delete", "sql", "transition"],
    ),
    (
        "key",
        "{ id = '/id' }",
        Some("{}"),
        &["upsert", "delete", "sql", "transition"],
    ),
    ("columns", "{ name = '/name' }", Some("{}"), &["upsert"]),
    ("version_column", "'version'", None, &["upsert", "delete"]),
    ("statements", "['select 1']", Some("[]"), &["sql"]),
    (
        "parameters",
        "{ id = '/id' }",
        Some("{}"),
        &["sql", "transition"],
    ),
    ("only_if_changed", "true", Some("false"), &["sql"]),
    ("to", "''", None, &["message"]),
    ("transform", "'.'", None, &["message"]),
    ("topic", "'docs'", None, &["message"]),
    ("state", "'/state'", None, &["transition"]),
    ("values", "{ x = 'a' }", Some("{}"), &["transition"]),
    ("initial", "'a'", None, &["transition"]),
    ("transitions", "{ a = ['b'] }", Some("{}"), &["transition"]),
    ("wait", "'1h'", None, &["transition"]),
    ("on", "{ b = [] }", Some("{}"), &["transition"]),
    ("column", "'state'", None, &["transition"]),
];

/// Builds a source's only effect, and returns its name.
fn build(effect: &str) -> Result<String, String> {
    let text = format!(
        "id = 'a'\nunsigned = true\nmap = {{ event_id = '/id', entity_id = '/doc', version = '/version' }}\n[[effect]]\n{effect}"
    );
    let no_secret = |name: &str| Err(format!("{name} is not set"));
    let source = Source::new(toml::from_str(&text).unwrap(), &no_secret);
    let effect = source.map_err(|error| chain(&error))?.effects.remove(0);
    Ok(effect.name().to_owned())
}

#[test]
fn each_kind_has_a_default_name() {
    let names = [
        "upsert docs",
        "delete docs",
        "delete docs",
        "transition",
        "message there",
    ];
    for ((name, least), expected) in KINDS.into_iter().zip(names) {
        let built = build(&format!("kind = '{name}'\n{least}"));
        assert_eq!(built, Ok(expected.to_owned()));
    }
}

#[test]
fn a_key_of_another_kind_is_refused_by_name() {
    for (kind, ..) in KINDS {
        for (key, value, _, kinds) in KEYS {
            let refusal = format!("source.a.effect[0]: {key} does not apply to kind = \"{kind}\"");
            let built = build(&format!("kind = '{kind}'\n{key} = {value}"));
            assert_eq!(
                built == Err(refusal),
                !kinds.contains(&kind),
                "{kind} {key}: {built:?}"
            );
        }
    }
}

#[test]
fn an_empty_key_of_another_kind_is_ignored() {
    for (kind, least) in KINDS {
        let empty: Vec<String> = KEYS
            .iter()
            .filter(|(.., kinds)| !kinds.contains(&kind))
            .filter_map(|(key, _, empty, _)| Some(format!("{key} = {}", (*empty)?)))
            .collect();
        let built = build(&format!("kind = '{kind}'\n{least}\n{}", empty.join("\n")));
        assert!(built.is_ok(), "{kind}: {built:?}");
    }
}

#[test]
fn a_handler_cannot_be_configured() {
    assert!(toml::from_str::<EffectDefinition>("kind = 'handler'").is_err());
}
