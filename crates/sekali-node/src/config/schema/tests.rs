//! Compares the schema with the parser, on the template and on the repository's config files.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use boon::{Compiler, SchemaIndex, Schemas};
use sekali_verify::Preset;
use serde_json::{Value, json};

use super::{json_schema, pointer_to};
use crate::config::{Config, TEMPLATE, template};

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

/// Compiling also validates the schema against the meta-schema that it names.
static VALIDATOR: LazyLock<(Schemas, SchemaIndex)> = LazyLock::new(|| {
    let url = "urn:sekali:config";
    let mut schemas = Schemas::new();
    let mut compiler = Compiler::new();
    compiler.add_resource(url, json_schema()).unwrap();
    let index = compiler.compile(url, &mut schemas).unwrap();
    (schemas, index)
});

fn validate(document: &Value) -> Result<(), String> {
    let (schemas, index) = &*VALIDATOR;
    schemas
        .validate(document, *index)
        .map_err(|error| error.to_string())
}

fn to_json(text: &str) -> Value {
    toml::from_str(text).unwrap_or_else(|error| panic!("{error}"))
}

#[track_caller]
fn assert_accepts(name: impl AsRef<Path>, text: &str) {
    if let Err(error) = validate(&to_json(text)) {
        panic!("{}: {error}", name.as_ref().display());
    }
}

/// Lists the files with this extension below a folder of the repository, each with its text.
fn files(folder: impl AsRef<Path>, extension: &str) -> Vec<(PathBuf, String)> {
    let mut found = Vec::new();
    for entry in fs::read_dir(Path::new(REPOSITORY).join(folder)).unwrap() {
        let path = entry.unwrap().path();
        let is_built = ["target", "node_modules", "vendor", ".venv"]
            .iter()
            .any(|name| path.ends_with(name));
        if path.is_dir() && !is_built {
            found.extend(files(&path, extension));
        } else if path.extension().is_some_and(|actual| actual == extension) {
            let text = fs::read_to_string(&path).unwrap();
            found.push((path, text));
        }
    }
    found
}

/// Turns on every header and setting of a template, today's or that of the last release.
fn uncommented(template: &str) -> String {
    let lines = template.lines().map(|line| {
        let code = line.trim_start_matches("# ");
        let is_setting = code
            .split_once(" = ")
            .is_some_and(|(key, _)| !key.contains(' '));
        if is_setting || code.starts_with('[') {
            code
        } else {
            line
        }
    });
    Vec::from_iter(lines).join("\n")
}

/// Lists a value and all values inside it, each with its JSON pointer.
fn values_in(value: &Value, pointer: String) -> Vec<(String, &Value)> {
    let children = match value {
        Value::Object(table) => Vec::from_iter(table.iter().map(|(key, item)| (key.clone(), item))),
        Value::Array(items) => Vec::from_iter((0..).map(|i: usize| i.to_string()).zip(items)),
        _ => Vec::new(),
    };
    let mut values = Vec::new();
    for (step, child) in children {
        values.extend(values_in(child, format!("{pointer}/{step}")));
    }
    values.push((pointer, value));
    values
}

/// The template with every line turned on.
static EVERY_KEY: LazyLock<Value> = LazyLock::new(|| to_json(&uncommented(TEMPLATE)));

/// Returns [`EVERY_KEY`] with another value in one place.
fn replaced(pointer: &str, value: Value) -> Value {
    let mut document = EVERY_KEY.clone();
    *document.pointer_mut(pointer).unwrap() = value;
    document
}

fn parser_error(document: Value) -> Option<String> {
    let error = serde_json::from_value::<Config>(document).err()?;
    Some(error.to_string())
}

/// Returns the names that the parser offers instead of `?`. They include aliases.
fn expected_names(error: &str) -> impl Iterator<Item = &str> {
    let (_, expected) = error.split_once("`?`").unwrap_or_default();
    expected.split('`').skip(1).step_by(2)
}

#[test]
fn it_is_valid_draft_07_without_null() {
    let schema = json_schema();
    assert_eq!(schema["$schema"], "http://json-schema.org/draft-07/schema#");
    validate(&json!({})).unwrap();

    for (pointer, value) in values_in(&schema, String::new()) {
        let is_null_type = pointer.contains("/type") && value == "null";
        assert!(!is_null_type && !value.is_null(), "{pointer}");
    }
}

#[test]
fn it_has_nothing_that_editors_ignore_or_crash_on() {
    for (pointer, value) in values_in(&json_schema(), String::new()) {
        assert!(value.get("allOf").is_none(), "{pointer}");
        if let Some(reference) = value.get("$ref") {
            assert_eq!(*value, json!({ "$ref": reference }), "{pointer}");
        }
    }
}

#[test]
fn it_accepts_the_template() {
    assert_accepts("the template", TEMPLATE);
    assert_eq!(parser_error(EVERY_KEY.clone()), None);
    validate(&EVERY_KEY).unwrap();
}

#[test]
fn it_accepts_every_example() {
    let mut examples = files("examples", "toml");
    examples.retain(|(path, _)| path.ends_with("sekali.toml"));
    assert!(examples.len() >= 9, "{}", examples.len());
    for (path, text) in examples {
        assert_accepts(path, &text);
    }
}

#[test]
fn it_accepts_every_released_file() {
    let released = files("fixtures/released", "toml");
    assert!(released.len() >= 60, "{}", released.len());
    for (path, text) in released {
        assert_accepts(&path, &text);
        if path.ends_with("every-key.toml") {
            assert_accepts(&path, &uncommented(&text));
        }
    }
}

#[test]
fn it_accepts_the_configs_of_the_snapshots_and_benchmarks() {
    let mut configs = files("crates/sekali-server/tests/it/snapshots/cases", "toml");
    configs.retain(|(_, text)| Config::from_toml(text).is_ok());
    assert!(configs.len() >= 12, "{}", configs.len());
    for (path, text) in configs {
        assert_accepts(path, &text);
    }

    // A benchmark appends its file to a source.
    for (path, text) in files("bench/configs", "toml") {
        assert_accepts(path, &format!("[[source]]\nid = 'bench'\n{text}"));
    }
}

#[test]
fn it_accepts_the_configs_of_the_demo() {
    let configs = files("crates/sekali-setup/demo", "toml");
    assert!(configs.len() >= 2, "{}", configs.len());
    for (path, text) in configs {
        // The demo replaces a line such as `{mirror}` with further tables.
        let lines = text.lines().filter(|line| !line.starts_with('{'));
        assert_accepts(path, &Vec::from_iter(lines).join("\n"));
    }
}

#[test]
fn it_accepts_the_config_for_kubernetes() {
    let manifest = fs::read_to_string(format!("{REPOSITORY}/deploy/kubernetes.yaml")).unwrap();
    let (_, rest) = manifest.split_once("sekali.toml: |\n").unwrap();
    let (config, _) = rest.split_once("\n---").unwrap();
    assert_accepts("kubernetes.yaml", config);
}

#[test]
fn it_accepts_every_config_in_the_docs() {
    let readme = PathBuf::from(format!("{REPOSITORY}/README.md"));
    let mut pages = files("docs", "md");
    pages.push((readme.clone(), fs::read_to_string(readme).unwrap()));

    // Many blocks show only a part of a source, or of an effect.
    let contexts = [
        "",
        "[[source]]\n",
        "[[source]]\nid = 'shop'\n",
        "[[source]]\nid = 'shop'\n[[source.effect]]\nkind = 'upsert'\n",
    ];
    let mut count = 0;
    for (path, page) in pages {
        for rest in page.split("```toml\n").skip(1) {
            let (block, _) = rest.split_once("```").unwrap();
            let config = contexts
                .iter()
                .map(|context| format!("{context}{block}"))
                .find(|text| Config::from_toml(text).is_ok());
            if let Some(config) = config {
                assert_accepts(&path, &config);
                count += 1;
            }
        }
    }
    assert!(count >= 70, "{count}");
}

/// Users describe their own providers in the words of the presets, which use nearly all of them.
#[test]
fn it_accepts_the_description_of_every_provider() {
    let accept = |path: &Path, source: Value| {
        if let Err(error) = validate(&json!({ "source": [source] })) {
            panic!("{}: {error}", path.display());
        }
    };

    let presets = files("crates/sekali-verify/src/presets", "toml");
    assert_eq!(presets.len(), Preset::names().count());
    for (path, text) in presets {
        let preset = to_json(&text);
        let name = path.file_stem().unwrap().to_str().unwrap();
        let mut source = json!({ "id": "shop", "preset": name });
        for key in ["scheme", "handshake", "batch", "batch_when", "map"] {
            if let Some(value) = preset.get(key) {
                source[key] = value.clone();
            }
        }
        if let Some(api) = preset.get("api") {
            source["api"] = json!({ "key": "env:KEY", "description": api });
        }
        accept(&path, source);
    }

    let mut objects = files("crates/sekali-sources/src/objects", "toml");
    objects.retain(|(path, _)| !path.ends_with("stripe-thin.toml"));
    assert!(objects.len() >= 8, "{}", objects.len());
    for (path, text) in objects {
        let api = json!({ "key": "env:KEY", "read": to_json(&text) });
        accept(&path, json!({ "id": "shop", "api": api }));
    }
}

#[test]
fn it_agrees_with_the_parser_on_values_that_have_several_forms() {
    let source = "[[source]]\nid = 'shop'\n";
    let cases = [
        ("server.listen = 8080", true),
        ("server.listen = 'env:PORT'", true),
        ("server.listen = true", false),
        ("server.public_url = 'env:URL'", true),
        ("server.max_body = 1024", true),
        ("server.max_body = '1024'", true),
        ("server.max_body = '5MB'", false),
        ("server.drain = '1m 30s'", true),
        ("server.drain = '30'", false),
        ("retention.keys = 'forever'", true),
        ("retention.keys = 'never'", false),
        ("trace = { endpoint = 'env:URL', sample = 1 }", true),
        ("check.accept = ['event_id_as_key: upsert orders']", true),
        ("check.accept = ['event_id_as_kye']", false),
        ("[[source]]\npreset = 'stripe'", false),
        ("SOURCE environment = 'env:MODE'", true),
        ("SOURCE environment = 'production'", false),
        ("SOURCE map.event_id = ['/a', '/b']", true),
        ("SOURCE map.sequence = '/a'", true),
        ("SOURCE reconcile.start = 2027-01-01T00:00:00Z", false),
        (
            "SOURCE secrets = [{ from = 'env:A', until = 2027-01-01T00:00:00Z }]",
            false,
        ),
    ];
    for (case, is_valid) in cases {
        let text = case.replace("SOURCE ", source);
        assert_eq!(Config::from_toml(&text).is_ok(), is_valid, "{case}");
        assert_eq!(validate(&to_json(&text)).is_ok(), is_valid, "{case}");
    }
}

#[test]
fn it_has_the_edition_and_every_revision() {
    for pointer in ["/edition", "/source/0/revision"] {
        for number in 0..10 {
            let document = replaced(pointer, number.into());
            let is_valid = validate(&document).is_ok();
            assert_eq!(is_valid, parser_error(document).is_none(), "{pointer}");
        }
    }
}

#[test]
fn it_refuses_a_misspelt_key_in_every_table_that_the_parser_guards() {
    let mut count = 0;
    for (pointer, value) in values_in(&EVERY_KEY, String::new()) {
        let Some(table) = value.as_object() else {
            continue;
        };

        // The new key gets a valid value, so that a table of the user's own names accepts it.
        let mut misspelt = value.clone();
        misspelt["?"] = table.values().next().cloned().unwrap_or(json!("text"));
        let document = replaced(&pointer, misspelt);
        let is_refused = validate(&document).is_err();

        // The keys of `api.read` are checked later, when the source is built.
        let is_guarded = parser_error(document).is_some() || pointer.ends_with("/api/read");
        assert_eq!(is_refused, is_guarded, "{pointer}");
        count += usize::from(is_guarded);
    }
    assert!(count >= 40, "{count}");
}

#[test]
fn it_refuses_a_wrong_type_for_every_key() {
    for (pointer, value) in values_in(&EVERY_KEY, String::new()) {
        let wrong = if value.is_boolean() {
            json!("yes")
        } else {
            json!(true)
        };
        assert!(validate(&replaced(&pointer, wrong)).is_err(), "{pointer}");
    }
}

#[test]
fn it_has_the_same_closed_sets_of_values_as_the_parser() {
    let mut count = 0;
    for (pointer, _) in values_in(&EVERY_KEY, String::new()) {
        let document = replaced(&pointer, json!("?"));
        let error = parser_error(document.clone()).unwrap_or_default();
        if !error.starts_with("unknown variant") {
            continue;
        }

        assert!(validate(&document).is_err(), "{pointer}");
        for name in expected_names(&error) {
            // A variant such as `by = "page"` takes other keys than the template has.
            let document = replaced(&pointer, name.into());
            let is_valid = validate(&document).is_ok();
            assert_eq!(
                is_valid,
                parser_error(document).is_none(),
                "{pointer}: {name}"
            );
        }
        count += 1;
    }
    assert!(count >= 25, "{count}");
}

#[test]
fn it_refuses_an_unknown_preset_or_scheme() {
    for pointer in ["/source/0/preset", "/source/0/scheme"] {
        assert!(validate(&replaced(pointer, json!("strpie"))).is_err());
    }
}

#[test]
fn every_key_has_its_description_and_default_from_the_template() {
    let schema = json_schema();
    for key in template::keys() {
        let path = key.path();
        let pointer = pointer_to(&schema, &path).unwrap_or_else(|| panic!("{path} is missing"));
        let property = schema.pointer(&pointer).unwrap();
        let description = property["description"].as_str().unwrap_or_default();
        assert!(
            description.starts_with(key.meaning),
            "{path}: {description}"
        );
        let has_default = property.get("default").is_some();
        assert_eq!(has_default, key.default.is_none(), "{path}");
    }

    let max_body = pointer_to(&schema, "server.max_body").unwrap();
    assert_eq!(schema.pointer(&max_body).unwrap()["default"], "5MiB");
}

#[test]
fn no_doc_comment_becomes_a_description() {
    for (pointer, value) in values_in(&json_schema(), String::new()) {
        if let Some(description) = value["description"].as_str() {
            let first_paragraph = description.lines().next().unwrap();
            let meaning = first_paragraph.trim_end_matches('.');
            assert!(TEMPLATE.contains(meaning), "{pointer}: {description}");
        }
    }
}
