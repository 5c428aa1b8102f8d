//! Runs the walkthroughs of the guide. Writes a page's files, runs its commands in one shell, and checks the output
//! that the page shows.

use std::fs::File;
use std::io::Write as _;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use sekali_testkit::nats::Nats;
use sekali_testkit::postgres::Postgres;
use sekali_testkit::rabbitmq::RabbitMq;
use sekali_testkit::redis::Redis;
use sekali_testkit::{free_port, python};
use tempfile::TempDir;

use crate::reconcile::{READ_KEY, SECRET, STRIPE, StandIn};
use crate::support::{CA, Group, PATIENCE, ROOT, installed};

/// The addresses that the guide uses.
const RECEIVER: &str = "127.0.0.1:8686";
const APPLICATION: &str = "127.0.0.1:8001";

/// The folder of a Python that has Django.
static DJANGO: LazyLock<PathBuf> = LazyLock::new(|| installed("python/bin"));

/// A page, with the guide's addresses replaced by the test's.
pub(crate) struct Page {
    pub(crate) folder: TempDir,
    pub(crate) places: Vec<(&'static str, String)>,
    pub(crate) env: Vec<(&'static str, String)>,
    /// The folder of a Python that has the page's libraries.
    clients: Option<&'static Path>,
}

impl Page {
    pub(crate) fn new(address: &'static str, port: u16) -> Self {
        let at = |port| format!("127.0.0.1:{port}");
        Self {
            folder: tempfile::tempdir().unwrap(),
            places: vec![(RECEIVER, at(free_port())), (address, at(port))],
            env: Vec::new(),
            clients: None,
        }
    }

    fn of_broker(address: &'static str, port: u16) -> Self {
        Self {
            clients: Some(python::programs()),
            ..Self::new(address, port)
        }
    }

    pub(crate) fn placed(&self, text: &str) -> String {
        self.places
            .iter()
            .fold(text.to_owned(), |text, (known, here)| {
                text.replace(known, here)
            })
    }

    /// Writes a file. A config file gets its own ports, since another test may be using the defaults.
    pub(crate) fn write(&self, name: &str, text: &str) {
        let mut text = self.placed(text);
        if name.ends_with("sekali.toml") {
            let (_, listen) = &self.places[0];
            text = text.replace(&format!("[server]\nlisten = \"{listen}\"\n"), "");
            text += &self.listens();
        }
        let path = self.folder.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }

    fn append(&self, name: &str, text: &str) {
        let path = self.folder.path().join(name);
        let mut file = File::options().append(true).open(path).unwrap();
        write!(file, "\n{}", self.placed(text)).unwrap();
    }

    fn listens(&self) -> String {
        let (_, listen) = &self.places[0];
        let internal = free_port();
        format!("\n[server]\nlisten = \"{listen}\"\ninternal_listen = \"127.0.0.1:{internal}\"\n")
    }

    /// Runs all code blocks of a page in order.
    pub(crate) fn play(&self, page: &str) {
        let folder = self.folder.path();
        let (programs, said) = (folder.join("bin"), folder.join("said"));
        std::fs::create_dir(&programs).unwrap();
        symlink(env!("CARGO_BIN_EXE_sekali"), programs.join("sekali")).unwrap();
        let output = File::create(&said).unwrap();
        let mut shell = Command::new("bash");
        shell
            .arg("-e")
            .current_dir(folder)
            .envs(self.env.iter().map(|(name, value)| (name, value)))
            .stdin(Stdio::piped())
            .stdout(output.try_clone().unwrap())
            .stderr(output);
        let mut shell = Group::start(&mut shell);
        let mut commands = shell.process().stdin.take().unwrap();
        let path = std::iter::once(programs.as_path()).chain(self.clients);
        let path = std::env::join_paths(path).unwrap();
        writeln!(commands, "PATH={}:$PATH", path.display()).unwrap();
        let mut wait = |what: &str, ends: &str| {
            let began = Instant::now();
            loop {
                let read = std::fs::read_to_string(&said).unwrap();
                if read.lines().any(|line| line.trim_end().ends_with(ends)) {
                    break;
                }
                let goes_on = shell.process().try_wait().unwrap().is_none();
                let is_late = began.elapsed() > PATIENCE * 10;
                assert!(goes_on && !is_late, "{what}: not done in\n{read}");
                std::thread::sleep(Duration::from_millis(20));
            }
        };
        for (number, (language, text)) in blocks(&with_opening(page)).enumerate() {
            let first = text.lines().next().unwrap_or_default();
            let sql_file = first
                .strip_prefix("-- ")
                .filter(|name| name.ends_with(".sql"));
            let name = first.strip_prefix("# ").or(sql_file);
            match (language, name) {
                ("sh", _) => {
                    let done = format!("block {number} is done");
                    let text = self.placed(&text);
                    // The generated configuration has the default ports.
                    let moves = if text.contains("sekali init") {
                        let (known, here) = &self.places[1];
                        format!(
                            "sed -i 's/{known}/{here}/' sekali.toml; cat >> sekali.toml <<'END'\n{}END\n",
                            self.listens()
                        )
                    } else {
                        String::new()
                    };
                    let text = text + &moves;
                    write!(commands, "{text}\necho; echo {done}\n").unwrap();
                    wait(&text, &done);
                    if text.contains("sekali serve") {
                        wait("the receiver is ready", "role=All");
                    }
                }
                ("text", _) => text.lines().for_each(|line| wait(line, line)),
                (_, Some(name)) => match name.strip_prefix("add to ") {
                    Some(name) => self.append(name, &text),
                    None => self.write(name, &text),
                },
                _ => {}
            }
        }
    }
}

/// Puts the opening that the destinations' pages share before a page that links to it.
fn with_opening(page: &str) -> String {
    const DELIVER: &str = include_str!("../../../../docs/guide/deliver.md");
    if page.contains("(deliver.md#try-a-destination)") {
        let mut sections = DELIVER.split("\n## ");
        let opening = sections.find(|section| section.starts_with("Try a destination"));
        format!("{}{page}", opening.unwrap())
    } else {
        page.to_owned()
    }
}

/// Lists the blocks of a page, with their languages.
fn blocks(page: &str) -> impl Iterator<Item = (&str, String)> {
    page.split("\n```").skip(1).step_by(2).map(|block| {
        let (language, text) = block.split_once('\n').unwrap();
        (language, format!("{text}\n"))
    })
}

macro_rules! page {
    ($name:literal) => {
        include_str!(concat!("../../../../docs/guide/", $name, ".md"))
    };
}

fn play_on_postgres(text: &str) {
    let server = Postgres::start(&[]);
    let mut page = Page::new(APPLICATION, free_port());
    page.env.push(("DATABASE_URL", server.database()));
    page.play(text);
}

#[test]
fn the_first_event_of_the_readme() {
    const README: &str = include_str!("../../../../README.md");
    let (_, commands) = blocks(README)
        .find(|(_, text)| text.contains("sekali init"))
        .unwrap();
    // Between blocks, `play` moves the server to free ports, and waits until it is ready.
    let (setup, rest) = commands.split_once("sekali serve & sleep 1\n").unwrap();
    let script: String = [setup, "sekali serve &\n", rest]
        .map(|block| format!("\n```sh\n{block}```\n"))
        .concat();
    let mut page = Page::new(APPLICATION, free_port());
    let folder = page.folder.path().display().to_string();
    page.env.push(("TMPDIR", folder));
    page.play(&(script + "\n```text\n200     duplicate  1\n202     accepted   1\n```"));
}

#[test]
fn first_hour() {
    play_on_postgres(page!("first-hour"));
}

#[test]
fn repairing_emptied_rows() {
    play_on_postgres(page!("partial-events"));
}

fn play_with_django(text: &str) {
    let server = Postgres::start(&[]);
    let mut page = Page {
        clients: Some(&**DJANGO),
        ..Page::new(APPLICATION, free_port())
    };
    page.env.push(("DATABASE_URL", server.database()));
    page.play(text);
}

#[test]
fn billing_with_django() {
    play_with_django(page!("django"));
}

#[test]
fn migrations_under_load_with_django() {
    play_with_django(page!("deploys"));
}

#[test]
fn handlers_in_django() {
    let mut page = Page {
        clients: Some(&**DJANGO),
        ..Page::new("127.0.0.1:8000", free_port())
    };
    let cache = page.folder.path().display().to_string();
    page.env.extend([
        ("XDG_CACHE_HOME", cache),
        ("PYTHONPATH", format!("{ROOT}/libraries/python")),
    ]);
    page.env
        .extend(["PYTHONUNBUFFERED", "PYTHONDONTWRITEBYTECODE"].map(|name| (name, "1".to_owned())));
    page.play(page!("handlers"));
}

#[test]
fn finding_webhooks_that_never_came() {
    const TABLE: &str = "\n[source.api]\n";
    let text = page!("reconcile");
    assert!(text.contains(TABLE), "the page would call the real Stripe");
    let api = StandIn::start(&STRIPE);
    api.lose(1);
    let mut page = Page::new(APPLICATION, free_port());
    let table = format!("{TABLE}url = '{}'\nca_file = 'ca.pem'\n", api.url());
    page.places.push((TABLE, table));
    page.write("ca.pem", CA);
    page.env.push(("STRIPE_API_KEY", READ_KEY.into()));
    page.env.push(("STRIPE_WEBHOOK_SECRET", SECRET.into()));
    page.play(text);
}

#[test]
fn rabbitmq() {
    let broker = RabbitMq::start();
    Page::of_broker("127.0.0.1:5672", broker.port()).play(page!("rabbitmq"));
}

#[test]
fn nats() {
    let broker = Nats::start();
    Page::of_broker("127.0.0.1:4222", broker.port()).play(page!("nats"));
}

#[test]
fn redis_streams() {
    let broker = Redis::start(&[]);
    Page::of_broker("127.0.0.1:6379", broker.port()).play(page!("redis-streams"));
}

#[test]
fn testing_in_ci() {
    let mut page = Page::new(APPLICATION, free_port());
    let folder = page.folder.path().display().to_string();
    page.env.push(("XDG_CACHE_HOME", folder));
    let (_, verdict) = blocks(include_str!("../../../../README.md"))
        .find(|(language, _)| *language == "text")
        .unwrap();
    page.play(&format!("{}\n```text\n{verdict}```", page!("testing")));
}

#[test]
fn files() {
    Page::new(APPLICATION, free_port()).play(page!("files"));
}

#[test]
fn an_application() {
    const EXAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/handing-on");
    let port = free_port();
    let mut page = Page::new(APPLICATION, port);
    page.env.push(("PORT", port.to_string()));
    for name in ["sekali.toml", "app.py"] {
        let text = std::fs::read_to_string(Path::new(EXAMPLE).join(name)).unwrap();
        page.write(&format!("examples/handing-on/{name}"), &text);
    }
    page.play(page!("http"));
}

#[cfg(feature = "sqs")]
#[test]
fn sqs() {
    let sqs = sekali_testkit::sqs::Sqs::start();
    let mut page = Page::of_broker(APPLICATION, free_port());
    let queue = "https://sqs.eu-west-1.amazonaws.com";
    let here = format!("http://127.0.0.1:{}", sqs.port());
    page.env.push(("AWS_ENDPOINT_URL", here.clone()));
    page.places.push((queue, here));
    page.env.push(("AWS_DEFAULT_REGION", "eu-west-1".into()));
    let login = sekali_testkit::sqs::LOGIN.map(|(name, value)| (name, value.into()));
    page.env.extend(login);
    page.play(page!("sqs"));
}
