//! Moving an existing handler behind Sekali: the guide, `examples/switch` and `import-keys`.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use sekali_testkit::{free_port, program, require, run};
use tempfile::TempDir;

use crate::guide::Page;
use crate::support::{Kind, TestStore};

mod handlers;
mod import;
mod once;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const GUIDE: &str = include_str!("../../../../docs/guide/switch.md");

#[derive(Clone, Copy, Debug, PartialEq)]
enum Language {
    Node,
    Php,
    Python,
}

impl Language {
    fn folder(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Php => "php",
            Self::Python => "python",
        }
    }

    fn script(self, name: &str) -> String {
        match self {
            Self::Node => format!("{name}.mjs"),
            Self::Php => format!("{name}.php"),
            Self::Python => format!("{name}.py"),
        }
    }
}

/// A copy of the example in one language, with its database.
struct Example<'a> {
    language: Language,
    database: &'a TestStore,
    copy: TempDir,
}

impl<'a> Example<'a> {
    fn new(language: Language, database: &'a TestStore) -> Self {
        let copy = TempDir::new().unwrap();
        copy_example(copy.path());
        database.run(&read_sql("schema.sql"));
        Self {
            language,
            database,
            copy,
        }
    }

    fn folder(&self) -> PathBuf {
        self.copy.path().join(self.language.folder())
    }

    fn interpreter(&self) -> Command {
        let mut command = match self.language {
            Language::Node => Command::new(program("node", "nodejs", &[])),
            Language::Php => Command::new(program("php", "php-cli", &[])),
            Language::Python => Command::new(installed("python/bin/python")),
        };
        command
            .current_dir(self.folder())
            .env("DATABASE_URL", &self.database.url)
            .env("DATABASE_DSN", pdo_dsn(self.database));
        command
    }
}

fn pdo_dsn(database: &TestStore) -> String {
    let driver = match database.kind {
        None => return database.url.clone(),
        Some(Kind::Postgres) => "pgsql",
        Some(Kind::MySql(_)) => "mysql",
    };
    let url: http::Uri = database.url.parse().unwrap();
    let (login, _) = url.authority().unwrap().as_str().split_once('@').unwrap();
    format!(
        "{driver}:host=127.0.0.1;port={};dbname={};user={}",
        url.port_u16().unwrap(),
        url.path().trim_start_matches('/'),
        login.replace(':', ";password=")
    )
}

pub(crate) fn installed(name: &str) -> PathBuf {
    require("script-tools");
    let path = Path::new(ROOT).join("target/lint").join(name);
    assert!(path.exists(), "run `scripts/lint.sh install` first");
    path
}

fn copy_example(to: &Path) {
    run(Command::new("cp")
        .current_dir(format!("{ROOT}/examples/switch"))
        .args(["-r", "node", "php", "python", "schema.sql"])
        .arg(to));
    symlink(installed("node_modules"), to.join("node_modules")).unwrap();
}

fn read_sql(name: &str) -> String {
    std::fs::read_to_string(format!("{ROOT}/examples/switch/{name}")).unwrap()
}

/// Returns the guide's first code block that contains a text.
fn guide_block(part: &str) -> &'static str {
    let block = GUIDE
        .split("\n```")
        .skip(1)
        .step_by(2)
        .find(|block| block.contains(part));
    block.unwrap().split_once('\n').unwrap().1
}

#[test]
fn the_guide_works() {
    let port = free_port();
    let mut page = Page::new("127.0.0.1:8001", port);
    page.env.push(("PORT", port.to_string()));
    page.env
        .push(("DATABASE_URL", TestStore::on(Kind::Postgres).url));
    copy_example(page.folder.path());
    page.play(GUIDE);
}
