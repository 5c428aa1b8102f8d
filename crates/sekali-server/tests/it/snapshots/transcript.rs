//! Records what commands print, and masks what differs between two runs.

use regex_lite::{Captures, Regex};

use crate::support::{CA, Server, Start, TestStore, hook, now, now_ms, sign, with_patient_limits};

pub(super) const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/snapshots");

/// "fake-secret-for-these-checks", in a form that every preset takes.
const SECRET: &str = "whsec_ZmFrZS1zZWNyZXQtZm9yLXRoZXNlLWNoZWNrcw==";

/// What differs between runs, and what a snapshot has in its place.
/// The cases have their own times in January 2026, which stay.
const MASKS: &[(&str, &str)] = &[
    (r"20\d\d-\d\d-\d\dT[\d:.]+Z", "[time]"),
    (r"\b\d{13}\b", "[time in ms]"),
    (r#""seconds": [\d.e-]+"#, r#""seconds": [some]"#),
    (r"orders in [\d.]+ s\b", "orders in [some] s"),
    // A slow machine shows its progress.
    (
        r"stderr: (\d+ of \d+: |\d+ orders will take about ).*\n",
        "",
    ),
    (r"(postgres|mysql)://[\w.:@]+/\w+", "[database]"),
    (r"(127\.0\.0\.1|localhost):\d+", "[address]"),
    (
        r"tables take [\d.]+ MB; .* [\d.]+ MB",
        "tables take [size and estimate]",
    ),
    (r"\d+ MB free", "[some] MB free"),
    (r"\bnode [\w.-]+:\d+", "node [name]"),
    (r#""node": "[^"]+""#, r#""node": "[name]""#),
    (r"\(os error \d+\)", "(os error)"),
];

/// The commands of one case, with their output.
pub(super) struct Transcript<'s> {
    case: &'static str,
    store: &'s TestStore,
    /// `None` only while it is lent to a server.
    start: Option<Start>,
    text: String,
}

impl<'s> Transcript<'s> {
    /// Copies the files of a case into a new folder.
    /// In its `sekali.toml`, `CLOSED_PORT` becomes a port without a listener.
    pub(super) fn of(case: &'static str, store: &'s TestStore) -> Self {
        let read = |name: &str| std::fs::read_to_string(format!("{FOLDER}/cases/{case}/{name}"));
        let config = read("sekali.toml")
            .unwrap()
            .replace("CLOSED_PORT", &sekali_testkit::free_port().to_string());
        let mut start = store
            .receiver("", "")
            .env("SECRET", SECRET)
            .file("ca.pem", CA);
        for file in std::fs::read_dir(format!("{FOLDER}/cases/{case}")).unwrap() {
            let name = file.unwrap().file_name().into_string().unwrap();
            start = start.file(&name, read(&name).unwrap());
        }

        let own = format!(
            "[server]\nlisten = '127.0.0.1:0'\ninternal_listen = '127.0.0.1:0'\n[store]\n{}\n",
            store.settings
        );
        let start = start.file(
            "sekali.toml",
            with_patient_limits(format!("{config}\n{own}")),
        );

        if let Ok(tables) = read("schema.sql") {
            store.run(&tables);
        }
        Self {
            case,
            store,
            start: Some(start),
            text: String::new(),
        }
    }

    pub(super) fn start(&self) -> &Start {
        self.start.as_ref().unwrap()
    }

    /// Replaces a part of the config file.
    pub(super) fn edit_config(&self, old: &str, new: &str) {
        let config = self.start().read("sekali.toml");
        assert!(config.contains(old), "{old}");
        self.write("sekali.toml", &config.replace(old, new));
    }

    pub(super) fn write(&self, name: &str, content: &str) {
        std::fs::write(self.start().folder.path().join(name), content).unwrap();
    }

    /// Runs a file of statements, in which `NOW` is the present time in milliseconds.
    pub(super) fn run_sql(&self, file: &str) {
        self.store.run(
            &self
                .start()
                .read(file)
                .replace("NOW", &now_ms().to_string()),
        );
    }

    /// Records a command.
    pub(super) fn run(&mut self, line: &str) {
        self.text += &run(self.start(), line);
    }

    /// Records a command as text, and then as JSON.
    pub(super) fn run_both(&mut self, line: &str) {
        self.run(line);
        self.run(&format!("{line} --json"));
    }

    /// Records only those lines of a command that contain one of these words, and its exit code.
    pub(super) fn run_filtered(&mut self, line: &str, words: &[&str]) {
        let printed = run(self.start(), line);
        let is_wanted = |line: &&str| {
            words.iter().any(|word| line.contains(word)) || line.starts_with("exit code")
        };
        self.text += &format!("$ sekali {line}    # only the lines with {words:?}\n");
        for line in printed.lines().skip(1).filter(is_wanted) {
            self.text += &format!("{line}\n");
        }
        self.text += "\n";
    }

    /// Starts a server, records the warnings of its start, and stops it after `act`, whose result
    /// is recorded too.
    pub(super) fn serve(&mut self, act: impl FnOnce(&Server) -> String) {
        let mut server = self.start.take().unwrap().serve();
        self.text += "$ sekali serve\n";
        let log = server.log();
        let is_warning = |line: &&str| line.contains(" WARN ") && line.contains(".warning");
        let until_ready = log.lines().take_while(|line| !line.contains(" ready "));
        for line in until_ready.filter(is_warning) {
            self.text += &format!("{}\n", line.split_once(" WARN ").unwrap().1);
        }
        self.text += &format!("\n{}", act(&server));

        server.terminate();
        server.wait_ended();
        self.start = Some(std::mem::replace(&mut server.start, Start::new("")));
        // A node's name and times differ in each run.
        self.store.run("delete from webhook_nodes");
    }

    /// Runs a server that applies the events in `SOURCE.jsonl` of each source.
    pub(super) fn receive(&mut self, sources: &[&str]) {
        let store = self.store;
        self.serve(|server| {
            for source in sources {
                for body in server.start.read(&format!("{source}.jsonl")).lines() {
                    // It is signed for both of the schemes that the cases use.
                    let time = now().to_string();
                    let for_stripe =
                        format!("t={time},v1={}", sign(SECRET, &time, body.as_bytes()));
                    let delivery = hook("", body)
                        .to(source)
                        .secret(SECRET)
                        .header("Stripe-Signature", for_stripe);
                    assert_eq!(delivery.send(server).status, 202, "{body}");
                }
                store.wait_applied();
            }
            String::new()
        });
    }

    /// Compares what was recorded with the snapshot of the case.
    pub(super) fn assert(self) {
        let folder = self.start().folder.path().to_str().unwrap();
        let file = self.store.url.trim_start_matches("sqlite:");
        let mut text = self
            .text
            .replace(folder, "[folder]")
            .replace(file, "[database]");

        for &(pattern, mask) in MASKS {
            let replace = |found: &Captures<'_>| {
                let is_of_case = found[0].starts_with("2026-01") || found[0].starts_with("17672");
                if is_of_case {
                    found[0].to_owned()
                } else {
                    mask.to_owned()
                }
            };
            text = Regex::new(pattern)
                .unwrap()
                .replace_all(&text, replace)
                .into_owned();
        }

        let mut settings = insta::Settings::clone_current();
        settings.set_snapshot_path(format!("{FOLDER}/expected"));
        settings.set_prepend_module_to_snapshot(false);
        settings.set_omit_expression(true);
        settings.bind(|| insta::assert_snapshot!(self.case, text));
    }
}

/// Runs a command, and returns it with its output and its exit code.
pub(super) fn run(start: &Start, line: &str) -> String {
    let output = start
        .command(&Vec::from_iter(line.split(' ')))
        .output()
        .unwrap();
    let mut text = format!(
        "$ sekali {line}\n{}",
        String::from_utf8(output.stdout).unwrap()
    );
    for line in String::from_utf8(output.stderr).unwrap().lines() {
        text += &format!("stderr: {line}\n");
    }
    text + &format!("exit code {}\n\n", output.status.code().unwrap())
}
