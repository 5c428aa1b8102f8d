//! Enforces the order of crates in ARCHITECTURE.md, and the layers in their `lib.rs`, so that there
//! are no cycles.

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
        if module == "lib" || place.ends_with("tests.rs") || file.extension() != Some("rs".as_ref())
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
        "sekali-db",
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

/// The modules that each module uses.
type Imports = BTreeMap<Module, BTreeSet<Module>>;

/// Returns the module of `known` in which a path such as `super::gate::Gate` ends, if the path is
/// written in `from`.
fn resolve(path: &str, from: &Module, known: &BTreeMap<Module, String>) -> Option<Module> {
    let mut module = from.clone();
    for name in path.split("::") {
        match name {
            "crate" => module.clear(),
            "super" => drop(module.pop()),
            "self" => {}
            name => module.push(name.to_owned()),
        }
    }
    while !known.contains_key(&module) {
        module.pop()?;
    }
    Some(module)
}

/// Lists the paths in some code. A group such as `super::{a, b::C}` gives `super::a` and
/// `super::b::C`.
fn paths(code: &str) -> Vec<String> {
    let is_in_path = |character: char| character.is_alphanumeric() || "_:".contains(character);
    let mut found = Vec::new();
    let mut open_groups: Vec<String> = Vec::new();
    for piece in code.split_inclusive(|character| !is_in_path(character)) {
        let word = piece.trim_end_matches(|character| !is_in_path(character));
        let path = format!("{}{word}", open_groups.last().map_or("", String::as_str));
        if piece.ends_with("::{") {
            open_groups.push(path);
        } else if !word.is_empty() && path.contains("::") {
            found.push(path);
        }
        if piece.ends_with('}') {
            open_groups.pop();
        }
    }
    found
}

/// Returns the imports among the files of a crate's module. An empty `top` is the whole crate.
///
/// A re-export counts as an import. So a file that takes a name from its parent's re-exports, and
/// not from the file that defines it, usually closes a cycle.
fn imports_within(name: &str, top: &[&str]) -> Imports {
    let root = PathBuf::from(format!("{CRATES}/{name}/src"));
    let mut texts: BTreeMap<Module, String> = BTreeMap::new();
    for file in files(&root) {
        let path = file.strip_prefix(&root).unwrap().with_extension("");
        let mut module: Vec<&str> = path.iter().map(|name| name.to_str().unwrap()).collect();
        if module == ["lib"] {
            module.clear();
        }
        if module.starts_with(top) {
            let module = module.into_iter().map(str::to_owned).collect();
            texts.insert(module, fs::read_to_string(file).unwrap());
        }
    }

    let imports = |(module, text): (&Module, &String)| {
        let code = code(text).collect::<Vec<_>>().join("\n");
        // Neither is an import. An exported macro has to call itself through the crate's root.
        let code = code
            .replace("pub(in crate::", "pub(in ")
            .replace("$crate::from_row!", "from_row!");
        let used = paths(&code)
            .iter()
            .filter_map(|path| resolve(path, module, &texts))
            .filter(|other| other != module)
            .collect();
        (module.clone(), used)
    };
    texts.iter().map(imports).collect()
}

/// Returns the modules that a module uses, directly or through others.
fn reachable<'i>(imports: &'i Imports, from: &Module) -> BTreeSet<&'i Module> {
    let mut reached = BTreeSet::new();
    let mut pending = Vec::from_iter(&imports[from]);
    while let Some(module) = pending.pop() {
        if reached.insert(module) {
            pending.extend(&imports[module]);
        }
    }
    reached
}

/// Asserts that exactly the `allowed` groups of modules use each other.
/// Groups and names are sorted.
fn assert_cycles(imports: &Imports, allowed: &[&[&str]]) {
    let uses: usize = imports.values().map(BTreeSet::len).sum();
    assert!(uses > 50, "only {uses} uses were found");

    let reached: BTreeMap<&Module, BTreeSet<&Module>> = imports
        .keys()
        .map(|module| (module, reachable(imports, module)))
        .collect();
    let mut cycles = BTreeSet::new();
    for (module, others) in &reached {
        let cycle: Vec<String> = others
            .iter()
            .filter(|other| reached[**other].contains(module))
            .map(|other| other.join("::"))
            .collect();
        if !cycle.is_empty() {
            cycles.insert(cycle);
        }
    }
    assert_eq!(
        Vec::from_iter(cycles),
        allowed,
        "the modules in each group use each other"
    );
}

#[test]
fn the_files_of_apply_have_no_import_cycle() {
    assert_cycles(&imports_within("sekali-engine", &["apply"]), &[]);
}

#[test]
fn the_files_of_the_engines_store_have_no_import_cycle() {
    assert_cycles(&imports_within("sekali-engine", &["store"]), &[]);
}

#[test]
fn the_files_of_sekali_db_have_only_the_known_import_cycles() {
    // The conversion is recursive: an array's elements are converted like any other value.
    let conversion = ["convert", "convert::nested"];
    // `TableWriter` owns the statements of each database and the cache of column types. They are
    // parts of one type, and read the writer's columns.
    let table_writer = [
        "tables",
        "tables::mysql",
        "tables::postgres",
        "tables::single",
        "tables::sqlite",
        "tables::targets",
    ];
    assert_cycles(
        &imports_within("sekali-db", &[]),
        &[&conversion, &table_writer],
    );
}
