//! The differences between starting MySQL and starting MariaDB.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use tempfile::TempDir;

use crate::process::{as_user, copy_of, folder};

/// Which of the two servers to run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flavor {
    /// MariaDB, from the system's packages.
    MariaDb,
    /// MySQL. Debian has no package of it.
    MySql,
}

impl Flavor {
    /// Finds the server's program.
    ///
    /// # Panics
    ///
    /// A missing program fails the test and names its package.
    pub fn program(self) -> PathBuf {
        match self {
            Self::MariaDb => crate::program("mariadbd", "mariadb-server", &[]),
            Self::MySql => find_mysqld().expect(
                "MySQL is missing: run `micromamba create -p DIR -c conda-forge mysql-server=8.4` \
                 and set SEKALI_MYSQL_BIN=DIR/bin",
            ),
        }
    }

    /// Returns the environment variable with the [address](crate::Server::address) of a shared
    /// server that is running.
    pub fn variable(self) -> &'static str {
        match self {
            Self::MariaDb => "SEKALI_TEST_MARIADB",
            Self::MySql => "SEKALI_TEST_MYSQL",
        }
    }

    /// Returns the user that runs the server if the tests run as root.
    pub(super) fn user(self) -> &'static str {
        match self {
            Self::MariaDb => "mysql",
            // It may be installed in a folder that no other user can enter.
            Self::MySql => "root",
        }
    }

    /// Returns the arguments that every server of this flavor gets.
    pub(super) fn arguments(self) -> &'static [&'static str] {
        match self {
            Self::MariaDb => &[],
            // The character set and collation are those of Oracle's builds. conda-forge compiles
            // others in.
            Self::MySql => &[
                "--user=root",
                "--mysqlx=0",
                "--character-set-server=utf8mb4",
                "--collation-server=utf8mb4_0900_ai_ci",
            ],
        }
    }

    /// Returns the arguments of a server that never waits for the disk.
    pub(super) fn without_durability(self) -> &'static [&'static str] {
        match self {
            Self::MariaDb => &[
                "--innodb-flush-log-at-trx-commit=0",
                "--innodb-doublewrite=0",
            ],
            Self::MySql => &[
                "--innodb-flush-log-at-trx-commit=0",
                "--innodb-doublewrite=0",
                "--innodb-flush-method=nosync",
                "--innodb-file-per-table=0",
                "--innodb-log-writer-threads=0",
                "--innodb-log-spin-cpu-pct-hwm=0",
                "--innodb-sync-spin-loops=0",
                "--performance-schema=0",
                "--sync-binlog=0",
            ],
        }
    }

    /// Creates a folder with the data of a new server.
    pub(crate) fn initialize(self) -> TempDir {
        static TEMPLATES: [OnceLock<TempDir>; 2] = [OnceLock::new(), OnceLock::new()];
        copy_of(
            TEMPLATES[self as usize].get_or_init(|| self.install()),
            self.user(),
        )
    }

    fn install(self) -> TempDir {
        let (program, arguments) = match self {
            Self::MariaDb => (
                crate::program("mariadb-install-db", "mariadb-server", &[]),
                ["--auth-root-authentication-method=normal", "--skip-test-db"],
            ),
            Self::MySql => (
                self.program(),
                ["--initialize-insecure", "--innodb-flush-method=nosync"],
            ),
        };

        let folder = folder(self.user());
        let mut init = as_user(self.user(), &program);
        init.arg("--no-defaults")
            .args(arguments)
            .arg(format!(
                "--datadir={}",
                folder.path().join("data").display()
            ))
            // Two installers that share this folder would remove each other's temporary tables.
            .env("TMPDIR", folder.path())
            .current_dir("/");
        crate::run(&mut init);
        folder
    }
}

/// Looks in `SEKALI_MYSQL_BIN` if that is set.
/// Otherwise looks in the PATH, and then where `./test` installs MySQL.
#[expect(
    clippy::disallowed_methods,
    reason = "another version is chosen for a whole run"
)]
fn find_mysqld() -> Option<PathBuf> {
    const INSTALLED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/mysql/bin");
    crate::require("mysql-server");
    let folders: Vec<PathBuf> = match std::env::var_os("SEKALI_MYSQL_BIN") {
        Some(folder) => vec![folder.into()],
        None => std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())
            .chain([INSTALLED.into()])
            .collect(),
    };

    folders
        .iter()
        .map(|folder| folder.join("mysqld"))
        .find(|program| is_mysql(program))
}

/// Returns whether a program runs and is MySQL's. MariaDB installs a `mysqld`, too.
fn is_mysql(program: &Path) -> bool {
    let Ok(version) = Command::new(program).arg("--version").output() else {
        return false;
    };
    version.status.success() && !String::from_utf8_lossy(&version.stdout).contains("MariaDB")
}
