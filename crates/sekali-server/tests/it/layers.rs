//! Enforces the order of crates in ARCHITECTURE.md, and the layers in their `lib.rs`, so that there are no cycles.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

const CRATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Returns the layer of each module of a crate, numbered from the top.
fn layers(name: &str) -> BTreeMap<String, usize> {
    let text = fs::read_to_string(format!("{CRATES}/{name}/src/lib.rs")).unwrap();
    let (_, section) = text.split_once("# Layers").unwrap();
    let (_, list) = section.split_once("```text\n").unwrap();
    list.lines()
        .map(|line| line.trim_start_matches(['/', '!', ' ']))
        .take_while(|line| *line != "```")
        .enumerate()
        .flat_map(|(layer, line)| line.split(' ').map(move |name| (name, layer)))
        .map(|(name, layer)| (name.to_owned(), layer))
        .collect()
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut all = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            all.extend(files(&path))
        } else {
            all.push(path)
        }
    }
    all
}

/// Returns the lines of a file without its comments and tests.
fn code(text: &str) -> impl Iterator<Item = &str> {
    let code = text.split("#[cfg(test)]").next().unwrap_or_default();
    code.lines()
        .filter(|line| !line.trim_start().starts_with("//"))
}

/// Lists the modules that a file names with `crate::`.
fn used(text: &str) -> Vec<String> {
    let is_name = |character: char| character.is_ascii_lowercase() || character == '_';
    code(text)
        .flat_map(|line| {
            let rest = line.split("crate::").skip(1);
            rest.map(move |rest| rest.split(|character| !is_name(character)).next())
        })
        .flatten()
        .map(str::to_owned)
        .collect()
}

fn assert_no_upward_imports(name: &str) {
    let (layers, folder) = (layers(name), PathBuf::from(format!("{CRATES}/{name}/src")));
    let mut uses = 0;
    for file in files(&folder) {
        let place = file.strip_prefix(&folder).unwrap();
        let module = place.iter().next().unwrap().to_str().unwrap();
        let module = module.trim_end_matches(".rs");
        if module == "lib"
            || module == "compat"
            || place.ends_with("tests.rs")
            || file.extension() != Some("rs".as_ref())
        {
            continue;
        }
        let own = layers
            .get(module)
            .unwrap_or_else(|| panic!("{module} is in no layer of the lib.rs of {name}"));
        for other in used(&fs::read_to_string(&file).unwrap()) {
            let Some(layer) = layers.get(&other).filter(|_| other != module) else {
                continue;
            };
            uses += 1;
            assert!(layer > own, "{} uses {other}", place.display());
        }
    }
    assert!(uses > 20, "only {uses} uses were found in {name}");
}

#[test]
fn modules_use_only_lower_layers() {
    for name in [
        "sekali-node",
        "sekali-status",
        "sekali-engine",
        "sekali-verify",
    ] {
        assert_no_upward_imports(name);
    }
}

#[test]
fn crates_depend_only_on_those_listed_before_them() {
    let text = fs::read_to_string(format!("{CRATES}/../ARCHITECTURE.md")).unwrap();
    let crates: Vec<&str> = text
        .lines()
        .filter_map(|line| Some(line.strip_prefix("| `")?.split_once('`')?.0))
        .filter(|name| name.starts_with("sekali"))
        .collect();
    // The testkit is not part of the product.
    assert_eq!(crates.len(), fs::read_dir(CRATES).unwrap().count() - 1);
    for (index, name) in crates.iter().enumerate() {
        let manifest = fs::read_to_string(format!("{CRATES}/{name}/Cargo.toml")).unwrap();
        let manifest: toml::Table = toml::from_str(&manifest).unwrap();
        let used = manifest["dependencies"].as_table().unwrap().keys();
        for other in used.filter(|other| other.starts_with("sekali")) {
            assert!(crates[..index].contains(&&**other), "{name} uses {other}");
        }
    }
}

/// A module's path below its crate, such as `["apply", "batch"]`.
type Module = Vec<String>;

/// Returns the module of `known` in which a path such as `super::gate::Gate` ends, if the path is written in `from`.
fn resolve(path: &str, from: &Module, known: &BTreeMap<Module, String>) -> Option<Module> {
    let mut module = from.clone();
    for name in path.split("::") {
        match name {
            "crate" => module.clear(),
            "super" => drop(module.pop()),
            name => module.push(name.to_owned()),
        }
    }
    while !known.contains_key(&module) {
        module.pop()?;
    }
    Some(module)
}

/// Returns the modules that each module in a folder of the engine uses, among those of that folder.
fn imports_within(folder: &str) -> BTreeMap<Module, BTreeSet<Module>> {
    let root = PathBuf::from(format!("{CRATES}/sekali-engine/src"));
    let texts: BTreeMap<Module, String> = files(&root.join(folder))
        .into_iter()
        .chain([root.join(folder).with_extension("rs")])
        .map(|file| {
            let path = file.strip_prefix(&root).unwrap().with_extension("");
            let module = path.iter().map(|name| name.to_str().unwrap().to_owned());
            (module.collect(), fs::read_to_string(file).unwrap())
        })
        .collect();
    let is_in_path = |character: char| character.is_alphanumeric() || "_:".contains(character);
    let imports = |(module, text): (&Module, &String)| {
        let code = code(text).collect::<Vec<_>>().join("\n");
        let used = code
            .replace("pub(in crate::", "pub(in ")
            .split(|character| !is_in_path(character))
            .filter(|word| word.contains("::"))
            .filter_map(|path| resolve(path, module, &texts))
            .filter(|other| other != module)
            .collect();
        (module.clone(), used)
    };
    texts.iter().map(imports).collect()
}

#[test]
fn the_files_of_apply_have_no_import_cycle() {
    let mut imports = imports_within("apply");
    let uses: usize = imports.values().map(BTreeSet::len).sum();
    assert!(uses > 50, "only {uses} uses were found");
    // A module is in no cycle if it uses none of the remaining ones, or none of them uses it.
    while let Some(module) = imports.keys().find(|module| {
        !imports[*module]
            .iter()
            .any(|other| imports.contains_key(other))
            || !imports.values().any(|used| used.contains(*module))
    }) {
        imports.remove(&module.clone());
    }
    let cycle: Vec<String> = imports.keys().map(|module| module.join("::")).collect();
    assert!(cycle.is_empty(), "these modules use each other: {cycle:?}");
}
