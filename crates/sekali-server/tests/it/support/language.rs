//! Runs programs with the project's libraries.
//! Node and Python get the frameworks of `scripts/lint`, and Go, PHP and Ruby those of Debian.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Once;

use sekali_testkit::{program, require, run};

/// The project's root.
pub(crate) const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Language {
    Go,
    Node,
    Php,
    Python,
    Ruby,
}

impl Language {
    pub(crate) fn script(self, name: &str) -> String {
        match self {
            Self::Go => format!("{name}.go"),
            Self::Node => format!("{name}.mjs"),
            Self::Php => format!("{name}.php"),
            Self::Python => format!("{name}.py"),
            Self::Ruby => format!("{name}.rb"),
        }
    }

    /// Prepares its interpreter for a folder, in which `sekali-app` then counts as installed.
    pub(crate) fn interpreter(self, folder: &Path, database_url: &str) -> Command {
        self.install(folder);
        let mut command = match self {
            Self::Go => Command::new(program("go", "golang-go", &[])),
            Self::Node => Command::new(program("node", "nodejs", &[])),
            Self::Php => Command::new(program("php", "php-cli", &[])),
            Self::Python => Command::new(installed("python/bin/python")),
            Self::Ruby => Command::new(program("ruby", "ruby", &[])),
        };

        command
            .current_dir(folder)
            .envs(self.variables())
            .env("PYTHONPATH", format!("{ROOT}/libraries/python"))
            .env("RUBYLIB", format!("{ROOT}/libraries/ruby/lib"))
            .env("DATABASE_URL", database_url)
            .env("DATABASE_DSN", pdo_dsn(database_url))
            // Nothing here verifies a certificate. PyMySQL would still parse those of the system
            // for each connection, and Node at each start.
            .env("SSL_CERT_FILE", "/dev/null")
            .env_remove("NODE_EXTRA_CA_CERTS");
        command
    }

    /// Returns the environment variables that its programs need in a test.
    pub(crate) fn variables(self) -> Vec<(&'static str, String)> {
        match self {
            Self::Go => vec![
                ("GOCACHE", format!("{ROOT}/target/go/cache")),
                ("GOPATH", format!("{ROOT}/target/go/path")),
                ("GOFLAGS", "-buildvcs=false".to_owned()),
                ("GOPROXY", "off".to_owned()),
                ("PGSSLMODE", "disable".to_owned()),
            ],
            Self::Node | Self::Php | Self::Python | Self::Ruby => Vec::new(),
        }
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

/// Makes the Go module in a folder use Debian's database drivers.
pub(crate) fn link_go_drivers(folder: &Path) {
    for (module, package) in [
        (
            "go-sql-driver/mysql",
            "golang-github-go-sql-driver-mysql-dev",
        ),
        ("lib/pq", "golang-github-lib-pq-dev"),
        ("mattn/go-sqlite3", "golang-github-mattn-go-sqlite3-dev"),
    ] {
        let source = format!("/usr/share/gocode/src/github.com/{module}");
        assert_installed(package, Path::new(&source).exists());
        let replace = format!("-replace=github.com/{module}={source}");
        run(Language::Go
            .interpreter(folder, "")
            .args(["mod", "edit", &replace]));
    }
}

/// Fails with the name of a package unless Rails, its server and its database drivers are
/// installed.
pub(crate) fn require_rails() {
    static CHECKED: Once = Once::new();
    const PACKAGES: [&str; 6] = [
        "ruby-railties",
        "ruby-activerecord",
        "ruby-mysql2",
        "ruby-pg",
        "ruby-sqlite3",
        "puma",
    ];

    PACKAGES.into_iter().for_each(require);
    program("bundle", "ruby-bundler", &[]);
    CHECKED.call_once_force(|_| {
        for package in PACKAGES {
            let script = format!("gem '{}'", package.trim_start_matches("ruby-"));
            let mut ruby = Command::new(program("ruby", "ruby", &[]));
            let output = ruby.args(["-e", &script]).output().unwrap();
            assert_installed(package, output.status.success());
        }
    });
}

fn assert_installed(package: &str, is_installed: bool) {
    require(package);
    assert!(
        is_installed,
        "{package} is missing: install it with `apt-get install {package}`"
    );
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
