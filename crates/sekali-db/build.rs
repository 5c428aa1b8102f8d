//! Lists the files in `migrations/` for `src/migrations.rs`, so that adding a file to each folder
//! adds a migration.

use std::fmt::Write as _;
use std::path::Path;
use std::{env, fs, io};

fn main() -> io::Result<()> {
    println!("cargo::rerun-if-changed=migrations");
    let names = file_names("sqlite")?;
    let mut code = format!(
        "pub(crate) const SCHEMA_VERSION: usize = {};\n",
        names.len()
    );
    for folder in ["sqlite", "postgres", "mysql"] {
        assert_eq!(
            file_names(folder)?,
            names,
            "migrations/{folder} and migrations/sqlite must have the same file names"
        );
        let constant = folder.to_uppercase();
        let _ = writeln!(code, "pub(crate) const {constant}: &[&str] = &[");
        for name in &names {
            let _ = writeln!(
                code,
                r#"include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/migrations/{folder}/{name}")),"#
            );
        }
        code.push_str("];\n");
    }
    #[expect(
        clippy::disallowed_methods,
        reason = "Cargo passes the folder this way"
    )]
    let out = env::var_os("OUT_DIR").ok_or(io::ErrorKind::NotFound)?;
    fs::write(Path::new(&out).join("migrations.rs"), code)
}

/// Returns the names of a folder's migrations, oldest first.
fn file_names(folder: &str) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(Path::new("migrations").join(folder))? {
        let name = entry?.file_name().to_string_lossy().into_owned();
        // Editors leave backups and hidden files.
        if name.ends_with(".sql") && !name.starts_with('.') {
            names.push(name);
        }
    }
    names.sort();
    for (version, name) in (1..).zip(&names) {
        assert!(
            name.starts_with(&format!("{version:04}_")),
            "migrations/{folder}/{name} must have the number {version:04}"
        );
    }
    Ok(names)
}
