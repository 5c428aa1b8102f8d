//! Enforces the layers in ARCHITECTURE.md. A module uses only modules of lower layers, so there are no cycles.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const CRATES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// Returns the layer of each module of a crate, numbered from the top.
fn layers(name: &str) -> BTreeMap<String, usize> {
    let text = fs::read_to_string(format!("{CRATES}/../ARCHITECTURE.md")).unwrap();
    let (_, list) = text.split_once(&format!("\n`{name}`\n\n")).unwrap();
    list.lines()
        .map_while(|line| line.strip_prefix("    "))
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

/// Lists the modules that a file names with `crate::`, outside of comments and tests.
fn used(text: &str) -> Vec<String> {
    let code = text.split("#[cfg(test)]").next().unwrap_or_default();
    let code = code
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    let is_name = |character: char| character.is_ascii_lowercase() || character == '_';
    code.flat_map(|line| {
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
            .unwrap_or_else(|| panic!("{module} is in no layer of ARCHITECTURE.md"));
        for other in used(&fs::read_to_string(&file).unwrap()) {
            let Some(layer) = layers.get(&other).filter(|_| other != module) else {
                continue;
            };
            uses += 1;
            assert!(layer > own, "{} uses {other}", place.display());
        }
    }
    assert!(uses > 50, "only {uses} uses were found");
}

#[test]
fn modules_use_only_lower_layers() {
    assert_no_upward_imports("sekali-engine");
    assert_no_upward_imports("sekali-verify");
}
