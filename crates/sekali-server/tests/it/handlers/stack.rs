//! Runs the application of `libraries/conformance` on one library, database layer and framework.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Command;

use sekali_testkit::{free_port, require, run};
use tempfile::TempDir;

use super::SECRET;
use crate::support::{
    Connection, Group, Language, ROOT, eventually, link_go_drivers, require_rails,
};

pub(super) const SCHEMA: &str = "create table ledger (event_id varchar(64) not null);
    create table balances (id varchar(64) primary key, amount integer not null);
    create table states (id varchar(64) primary key, state varchar(64) not null);
    create table webhook_once (idempotency_key varchar(64) primary key);";

/// The sources that the application has handlers for. `APP` stands for its address.
const CONFIG: &str = r#"
[[source]]
id = "shop"
unsigned = true
map = { event_id = "/id", event_type = "/type", entity_id = "/entity", occurred_at = "/at" }
effect = [{ kind = "message", to = "app" }]

[[source]]
id = "sync"
mode = "sync"
unsigned = true
map = { event_id = "/id", event_type = "/type", entity_id = "/entity", occurred_at = "/at" }
retry = { base = "100ms", cap = "300ms", max_attempts = 200 }
forward = { format = "app", url = "http://APP/sekali", secret = "env:SEKALI_APP_SECRET" }

[[destination]]
id = "app"
kind = "app"
 url = "http://APP/sekali"
secret = "env:SEKALI_APP_SECRET"
retry = { base = "100ms", cap = "300ms", max_attempts = 200 }
"#;

/// Returns Sekali's configuration for an application at a port.
/// It ends within the destination's table.
pub(super) fn config(port: u16) -> String {
    CONFIG.replace("http://APP/", &format!("http://127.0.0.1:{port}/"))
}

/// A language, and the name by which its application knows a database layer with a framework.
#[derive(Clone, Copy, Debug)]
pub(super) struct Stack(pub(super) Language, pub(super) &'static str);

/// The name of the stacks that have no library, but the smallest receiver.
pub(super) const COPIED: &str = "copied";

impl Stack {
    /// Returns whether its library has forwards.
    pub(super) fn has_forwards(self) -> bool {
        !matches!(self.0, Language::Go | Language::Ruby)
    }

    /// Returns [`config`]. For a library without forwards, the source `sync` sends messages.
    pub(super) fn config(self, port: u16) -> String {
        let line = |line: &str| match line {
            _ if self.has_forwards() => format!("{line}\n"),
            "mode = \"sync\"" => String::new(),
            _ if line.starts_with("forward = ") => {
                "effect = [{ kind = \"message\", to = \"app\" }]\n".to_owned()
            }
            _ => format!("{line}\n"),
        };
        config(port).lines().map(line).collect()
    }
}

pub(super) struct App {
    stack: Stack,
    database_url: String,
    pub(super) port: u16,
    /// The port at which `refresh` expects Sekali.
    pub(super) sekali_port: u16,
    process: Option<Group>,
    folder: TempDir,
}

impl App {
    pub(super) fn start(stack: Stack, database_url: &str) -> Self {
        let folder = TempDir::new().unwrap();
        copy("libraries/conformance/.", folder.path());

        let mut app = Self {
            stack,
            database_url: database_url.to_owned(),
            port: free_port(),
            sekali_port: free_port(),
            process: None,
            folder,
        };
        app.build();
        app.restart();
        app
    }

    /// Does what the first start needs.
    fn build(&self) {
        let Stack(language, name) = self.stack;
        let folder = self.folder.path();
        match language {
            Language::Go => {
                let main = if name == COPIED {
                    copy("libraries/conformance/copied/go/.", folder);
                    "copied/main.go"
                } else {
                    copy("examples/go/go.mod", folder);
                    let library = format!("-replace=example.com/sekali={ROOT}/libraries/go");
                    run(self.command().args(["mod", "edit", &library]));
                    "app.go"
                };
                link_go_drivers(folder);
                run(self
                    .command()
                    .args(["build", "-mod=mod", "-o", "app", main]));
            }
            Language::Php => {
                require("php-laravel-framework");
                run(self.command().arg("app.php"));
            }
            Language::Ruby => {
                require_rails();
                if name == COPIED {
                    copy("libraries/conformance/copied/rails/.", &self.file(COPIED));
                }
            }
            Language::Node | Language::Python => {}
        }
    }

    /// Returns the command that serves the application.
    fn server(&self) -> Command {
        let language = self.stack.0;
        let mut command = self.command();
        if language == Language::Go {
            // `go run` would link the program again at each start.
            let mut built = Command::new(self.file("app"));
            let variables = command
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?)));
            built.current_dir(self.folder.path()).envs(variables);
            return built;
        }

        if language == Language::Php {
            command
                .args(["-S", &self.address()])
                .env("PHP_CLI_SERVER_WORKERS", "4");
        }
        let folder = if self.stack.1 == COPIED { COPIED } else { "" };
        command.arg(Path::new(folder).join(language.script("app")));
        command
    }

    /// Starts a second process, which must fail, and returns what it printed.
    pub(super) fn refusal(&self) -> String {
        let output = self.server().output().unwrap();
        assert!(!output.status.success());
        String::from_utf8_lossy(&output.stderr).into_owned()
    }

    fn command(&self) -> Command {
        let Stack(language, name) = self.stack;
        let mut command = language.interpreter(self.folder.path(), &self.database_url);
        command
            .env("STACK", name)
            .env("PORT", self.port.to_string())
            .env(
                "SEKALI_URL",
                format!("http://127.0.0.1:{}", self.sekali_port),
            )
            .env("SEKALI_APP_SECRET", SECRET);
        command
    }

    /// Ends it as `kill -9` does.
    pub(super) fn kill(&mut self) {
        self.process = None;
        eventually("the application is gone", || {
            Connection::try_open(&self.address()).is_err()
        });
    }

    pub(super) fn restart(&mut self) {
        self.kill();
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.file("log"))
            .unwrap();

        let mut process = Group::start(self.server().stdout(log.try_clone().unwrap()).stderr(log));
        eventually("the application listens", || {
            assert!(
                process.process().try_wait().unwrap().is_none(),
                "the application has ended"
            );
            Connection::try_open(&self.address()).is_ok()
        });
        self.process = Some(process);
    }

    pub(super) fn address(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Creates one of the files that steer the handlers, until the result is dropped.
    pub(super) fn set(&self, name: &str) -> Flag {
        File::create(self.file(name)).unwrap();
        Flag(self.file(name))
    }

    /// Stops an event's handler at a point, after `send` has delivered it.
    pub(super) fn hold(&self, point: &str, id: &str, send: impl FnOnce()) -> Flag {
        let flag = self.set(&format!("hold-{point}-{id}"));
        send();
        eventually(&format!("{id} is at {point}"), || {
            self.file(&format!("at-{point}-{id}")).exists()
        });
        flag
    }

    /// Counts how often the `after` handler has finished for an event.
    pub(super) fn notified(&self, id: &str) -> usize {
        read(&self.file("notified"))
            .lines()
            .filter(|line| *line == id)
            .count()
    }

    /// Returns the lines that the task has written for all events.
    pub(super) fn mails(&self) -> String {
        read(&self.file("mailed"))
    }

    /// Lists the text and the key of each call that the task has finished for an event.
    pub(super) fn mailed(&self, id: &str) -> Vec<String> {
        read(&self.file("mailed"))
            .lines()
            .filter_map(|line| Some(line.strip_prefix(id)?.strip_prefix(' ')?.to_owned()))
            .collect()
    }
}

impl Drop for App {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = read(&self.file("log"));
            println!(
                "{:?} logged:\n{}",
                self.stack,
                &log[log.floor_char_boundary(log.len().saturating_sub(4000))..]
            );
        }
    }
}

/// Copies a file or a folder of the project.
pub(super) fn copy(path: &str, to: &Path) {
    run(Command::new("cp")
        .arg("-r")
        .arg(format!("{ROOT}/{path}"))
        .arg(to));
}

fn read(file: &Path) -> String {
    std::fs::read_to_string(file).unwrap_or_default()
}

pub(super) struct Flag(PathBuf);

impl Drop for Flag {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}
