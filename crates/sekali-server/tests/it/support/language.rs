//! Runs programs in Node, PHP and Python, with the project's libraries and the frameworks of `scripts/lint`.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use sekali_testkit::{program, require};

/// The project's root.
pub(crate) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Language {
    Node,
    Php,
    Python,
}

impl Language {
    pub(crate) fn script(self, name: &str) -> String {
        match self {
            Self::Node => format!("{name}.mjs"),
            Self::Php => format!("{name}.php"),
            Self::Python => format!("{name}.py"),
        }
    }

    /// Prepares its interpreter for a folder, in which `sekali-app` then counts as installed.
    pub(crate) fn interpreter(self, folder: &Path, database_url: &str) -> Command {
        self.install(folder);
        let mut command = match self {
            Self::Node => Command::new(program("node", "nodejs", &[])),
            Self::Php => Command::new(program("php", "php-cli", &[])),
            Self::Python => Command::new(installed("python/bin/python")),
        };
        command
            .current_dir(folder)
            .env("PYTHONPATH", format!("{ROOT}/libraries/python"))
            .env("DATABASE_URL", database_url)
            .env("DATABASE_DSN", pdo_dsn(database_url))
            // Nothing here verifies a certificate. PyMySQL would still parse those of the system for each connection,
            // and Node at each start.
            .env("SSL_CERT_FILE", "/dev/null")
            .env_remove("NODE_EXTRA_CA_CERTS");
        command
    }

    /// Links the library to where this language's package manager would put it.
    pub(crate) fn install(self, folder: &Path) {
        match self {
            Self::Node if !folder.join("node_modules").exists() => {
                symlink(installed("node_modules"), folder.join("node_modules")).unwrap()
            }
            Self::Php if !folder.join("vendor").exists() => {
                symlink(format!("{ROOT}/libraries/php"), folder.join("vendor")).unwrap()
            }
            _ => {}
        }
    }
}

/// Spells a database's URL as PHP's PDO wants it.
pub(crate) fn pdo_dsn(url: &str) -> String {
    let driver = match url.split_once("://") {
        Some(("postgres", _)) => "pgsql",
        Some(("mysql", _)) => "mysql",
        _ => return url.to_owned(),
    };
    let url: http::Uri = url.parse().unwrap();
    let (login, _) = url.authority().unwrap().as_str().split_once('@').unwrap();
    format!(
        "{driver}:host=127.0.0.1;port={};dbname={};user={}",
        url.port_u16().unwrap(),
        url.path().trim_start_matches('/'),
        login.replace(':', ";password=")
    )
}

/// Returns the path of something that `scripts/lint.sh install` has installed.
pub(crate) fn installed(name: &str) -> PathBuf {
    require("script-tools");
    let path = Path::new(ROOT).join("target/lint").join(name);
    assert!(path.exists(), "run `scripts/lint.sh install` first");
    path
}
