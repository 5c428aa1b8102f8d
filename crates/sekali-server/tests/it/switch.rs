//! Moving an existing handler to Sekali: the guides, `examples/switch` and `import-keys`.

use std::path::{Path, PathBuf};
use std::process::Command;

use sekali_testkit::{free_port, run};
use tempfile::TempDir;

use crate::guide::Page;
use crate::support::{Kind, Language, ROOT, TestStore};

mod business;
mod handlers;
mod import;

pub(crate) use business::redirect_to;

const GUIDE: &str = include_str!("../../../../examples/switch/README.md");
const REFERENCE: &str = include_str!("../../../../docs/reference/operations.md");

fn folder_of(language: Language) -> &'static str {
    match language {
        Language::Node => "node",
        Language::Php => "php",
        Language::Python => "python",
        Language::Go | Language::Ruby => panic!("the example is not written in {language:?}"),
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
        self.copy.path().join(folder_of(self.language))
    }

    fn interpreter(&self) -> Command {
        self.language
            .interpreter(&self.folder(), &self.database.url)
    }
}

fn copy_example(to: &Path) {
    run(Command::new("cp")
        .current_dir(format!("{ROOT}/examples/switch"))
        .args(["-r", "node", "php", "python", "schema.sql"])
        .arg(to));
    Language::Node.install(to);
    Language::Php.install(to);
}

fn read_sql(name: &str) -> String {
    std::fs::read_to_string(format!("{ROOT}/examples/switch/{name}")).unwrap()
}

/// Returns the first code block of the guide or its reference that contains a text.
fn guide_block(part: &str) -> &'static str {
    let block = [GUIDE, REFERENCE]
        .into_iter()
        .flat_map(|page| page.split("\n```").skip(1).step_by(2))
        .find(|block| block.contains(part));
    block.unwrap().split_once('\n').unwrap().1
}

#[test]
#[ignore = "needs the programs of the guide"]
fn the_guide_works() {
    let port = free_port();
    let mut page = Page::new("127.0.0.1:8001", port);
    page.env.push(("PORT", port.to_string()));
    let store = TestStore::on(Kind::Postgres);
    page.env.push(("DATABASE_URL", store.url.clone()));
    copy_example(page.folder.path());
    page.play(GUIDE);
}
