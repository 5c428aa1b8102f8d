//! What `test` and `storm` share: their report, as text, JSON and JUnit XML, and their exit codes.
//!
//! `orders` generates the orders in which events are delivered.
//! `noise` masks the values that differ between any two runs, such as `now()`.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::Args;
use indicatif::ProgressBar;
use sekali_model::text::counted;
use sekali_terminal::exit_code::{DONE, FAILED};
use sekali_terminal::output;
use serde::Serialize;
use serde_json::{Map, Value};
use tokio::signal::unix::{SignalKind, signal};

use super::traffic;

pub(crate) mod command;
mod junit;
pub(crate) mod mark;
pub(crate) mod noise;
pub(crate) mod orders;

/// The exit code of a run that could not be completed.
pub const COULD_NOT_RUN: u8 = 2;

/// The remedy if a customer's state counts each time it is read.
pub(crate) const LEDGER: &str = "every state has all of the customer's purchases. Store what you \
    have granted for each purchase, and book only the difference";

/// What happened to an event that the replay guard dropped, and the remedy.
pub(crate) const DROPPED_AS_REPLAY: (&str, &str) = (
    "is dropped as a replay, because an event with another id has the same body",
    "if the provider really sends both, write replay_guard = false",
);
/// What happened to an event that became a variant, and the remedy.
pub(crate) const DROPPED_AS_VARIANT: (&str, &str) = (
    "is dropped, because an event with other content has the same id",
    "give each event its own id, or add a field that tells them apart to map.event_id",
);

/// The options that choose the forms of the report.
#[derive(Debug, Args)]
pub(crate) struct ReportArgs {
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
    /// Also write the report to this file, as JUnit XML
    #[arg(long, value_name = "FILE")]
    junit: Option<PathBuf>,
}

/// What a run has found so far.
#[derive(Debug, Default, Serialize)]
pub(crate) struct TrialReport {
    pub(crate) cases: Vec<TrialCase>,
    /// Facts that are worth knowing, but are not faults.
    pub(crate) notes: Vec<String>,
    /// Findings that are mistakes unless the user intends them.
    pub(crate) prominent_notes: Vec<String>,
    /// The lines that show the resulting rows. The JSON has the result in `facts` instead.
    #[serde(skip)]
    pub(crate) result: Vec<String>,
    /// Whether a fault has ended the run before its other cases, which have no line.
    #[serde(skip)]
    pub(crate) has_stopped_early: bool,
    /// What was run, for the report's last line.
    pub(crate) summary: String,
    /// Further members of the JSON.
    #[serde(flatten)]
    pub(crate) facts: Map<String, Value>,
}

/// One check of a run, with its result.
#[derive(Debug, Serialize)]
pub(crate) struct TrialCase {
    pub(crate) name: String,
    pub(crate) result: CaseResult,
    /// The result in one line.
    pub(crate) verdict: String,
    /// The evidence for a fault, line by line.
    pub(crate) details: Vec<String>,
    pub(crate) remedy: Option<String>,
    /// The command that runs this case alone.
    pub(crate) repeat: Option<String>,
    /// Further members of the JSON.
    #[serde(flatten)]
    pub(crate) facts: Map<String, Value>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum CaseResult {
    Ok,
    Skipped,
    Fault,
}

impl TrialCase {
    pub(crate) fn new(name: &str, result: CaseResult, verdict: impl Into<String>) -> Self {
        Self {
            name: name.to_owned(),
            result,
            verdict: verdict.into(),
            details: Vec::new(),
            remedy: None,
            repeat: None,
            facts: Map::new(),
        }
    }

    /// Lists the lines below the verdict.
    pub(crate) fn explanation(&self) -> impl Iterator<Item = String> {
        let remedy = self.remedy.iter().map(|remedy| format!("remedy: {remedy}"));
        let repeat = self
            .repeat
            .iter()
            .map(|command| format!("repeat: {command}"));
        self.details.iter().cloned().chain(remedy).chain(repeat)
    }
}

impl CaseResult {
    pub(crate) fn word(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Skipped => "skip",
            Self::Fault => "FAULT",
        }
    }
}

impl TrialReport {
    pub(crate) fn count(&self, result: CaseResult) -> usize {
        self.cases
            .iter()
            .filter(|case| case.result == result)
            .count()
    }

    fn print(&self, is_complete: bool, took: Duration) {
        for line in &self.result {
            output::line(line);
        }
        for case in &self.cases {
            output::line(&format!(
                "{:6}{:12}{}",
                case.result.word(),
                format!("{} ", case.name),
                case.verdict
            ));
            for text in case.explanation() {
                output::line(&format!("      {text}"));
            }
        }

        for note in &self.notes {
            output::line(&format!("note: {note}"));
        }
        for note in &self.prominent_notes {
            output::line(&format!("NOTE  {note}"));
        }

        if !is_complete {
            return;
        }
        let result = match self.count(CaseResult::Fault) {
            0 => "passed".to_owned(),
            faults => format!("failed with {}", counted(faults, "fault")),
        };
        let advice = match self.prominent_notes.len() {
            0 => String::new(),
            len => format!(", with {} to read", counted(len, "NOTE")),
        };
        output::line(&format!(
            "{result}: {} in {:.1} s{advice}{}",
            self.summary,
            took.as_secs_f64(),
            self.skipped()
        ));
    }

    /// Returns the end of the last line, which names what the run did not check.
    fn skipped(&self) -> String {
        let mut names: Vec<&str> = self
            .cases
            .iter()
            .filter(|case| case.result == CaseResult::Skipped)
            .map(|case| &*case.name)
            .collect();
        if self.has_stopped_early {
            names.push("all further cases");
        }
        if names.is_empty() {
            return String::new();
        }
        format!("; skipped: {}", names.join(", "))
    }
}

impl ReportArgs {
    /// Writes the report, even if the run ended in an error, and returns the exit code.
    pub(crate) fn finish(
        &self,
        command: &str,
        report: &TrialReport,
        ended: anyhow::Result<()>,
        took: Duration,
    ) -> anyhow::Result<u8> {
        let error = ended.as_ref().err().map(|error| format!("{error:#}"));
        let has_passed = ended.is_ok() && report.count(CaseResult::Fault) == 0;

        if self.json {
            let mut json = serde_json::to_value(report)?;
            json["ok"] = has_passed.into();
            json["error"] = error.clone().into();
            json["seconds"] = took.as_secs_f64().into();
            output::json(&json)?;
        } else {
            report.print(ended.is_ok(), took);
        }

        let written = match &self.junit {
            Some(path) => {
                std::fs::write(path, junit::write(command, report, error.as_deref(), took))
                    .with_context(|| format!("could not write {}", path.display()))
            }
            None => Ok(()),
        };
        ended.and(written)?;
        Ok(if has_passed { DONE } else { FAILED })
    }
}

/// Runs `work` until it ends, or until SIGINT, SIGTERM or SIGHUP.
pub(crate) async fn unless_interrupted<T>(
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let interrupted = sekali_node::run::shutdown_signal()?;
    let mut hangup = signal(SignalKind::hangup()).context("could not listen for signals")?;
    tokio::select! {
        biased;
        _ = hangup.recv() => anyhow::bail!("interrupted"),
        () = interrupted => anyhow::bail!("interrupted"),
        ended = work => ended,
    }
}

/// Shows how far a run is: as a bar on a terminal, and otherwise as a line now and then.
pub(crate) struct TrialProgress {
    bar: ProgressBar,
    shown_at: Instant,
}

impl TrialProgress {
    pub(crate) fn new(len: usize) -> Self {
        Self {
            bar: traffic::progress(Some(len)),
            shown_at: Instant::now(),
        }
    }

    /// Counts a step that is about to begin.
    pub(crate) fn step(&mut self, name: &str) {
        const INTERVAL: Duration = Duration::from_secs(5);
        self.bar.set_message(name.to_owned());
        self.bar.inc(1);
        if self.bar.is_hidden() && self.shown_at.elapsed() >= INTERVAL {
            let done = self.bar.position();
            let len = self.bar.length().unwrap_or_default();
            output::note(&format!("{done} of {len}: {name}"));
            self.shown_at = Instant::now();
        }
    }
}

impl Drop for TrialProgress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

/// Formats a value of a row, on one line.
pub(crate) fn spelled(value: Option<&str>) -> String {
    match value {
        None => "NULL".to_owned(),
        Some(number) if number.parse::<f64>().is_ok_and(f64::is_finite) => number.to_owned(),
        Some(text) => super::samples::edit::quoted(text),
    }
}

/// Formats two values that differ. Long ones are cut to the part around their first difference.
pub(crate) fn spelled_apart(values: [Option<&str>; 2]) -> [String; 2] {
    const SHOWN: usize = 80;

    let [one, other] = values.map(Option::unwrap_or_default);
    let common_len = one
        .chars()
        .zip(other.chars())
        .take_while(|(a, b)| a == b)
        .count();
    let is_long = one.len().max(other.len()) > SHOWN;
    let start = if is_long {
        common_len.saturating_sub(SHOWN / 3)
    } else {
        0
    };

    let cut = |text: &str| {
        let part: String = text.chars().skip(start).take(SHOWN).collect();
        let is_end_cut = text.chars().count() > start + SHOWN;
        let before = if start > 0 { "…" } else { "" };
        let after = if is_end_cut { "…" } else { "" };
        format!("{before}{part}{after}")
    };
    values.map(|value| spelled(value.map(cut).as_deref()))
}

/// Keeps the first lines of a list, and says how many more there are.
pub(crate) fn shortened(mut lines: Vec<String>) -> Vec<String> {
    const SHOWN: usize = 12;
    if lines.len() > SHOWN + 1 {
        let more = lines.split_off(SHOWN).len();
        lines.push(format!("and {more} more; --json lists all"));
    }
    lines
}

/// Returns whether a database's URL holds a password, and so must not be printed.
pub fn has_password(url: &str) -> bool {
    let login = url
        .split_once("://")
        .and_then(|(_, rest)| rest.rsplit_once('@'));
    login.is_some_and(|(login, _)| login.contains(':')) || url.contains("password=")
}
