//! `sekali storm`: sends events to any local endpoint as providers do at their worst, and checks what it did with them.
//!
//! A calm round shows the right result. Every other case starts from a reset, and has to end with that result too. The endpoint is
//! a black box: `endpoint` reaches it, `probe` resets and reads its data, and `round` plays one case.
//! If the endpoint is Sekali, the storm also looks `inside`, and asks the application for a `rollback`.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::{ArgGroup, Args};
use sekali_engine::sources::source::{Source, SourceDefinition};
use sekali_model::event::NewEvent;
use sekali_model::text::counted;
use sekali_node::config::args::ConfigArgs;
use sekali_node::config::{resolve_secret, resolve_url};
use sekali_verify::Span;
use serde_json::json;

use super::samples::{Sample, SampleArgs, describe};
use super::send::{parse_setting, read_secret};
use super::trial::{
    CaseResult, ReportArgs, TrialCase, TrialProgress, TrialReport, unless_interrupted,
};

mod attacks;
mod calm;
mod cases;
mod endpoint;
mod handlers;
mod html;
mod inside;
mod late;
mod load;
mod probe;
mod remedy;
mod renew;
mod repeat;
mod rollback;
mod round;
mod state;
mod timeline;
mod verdict;

use calm::Calm;
use cases::{Kind, StormCase};
use endpoint::Endpoint;
use inside::Inside;
use probe::Probe;
use round::{Baseline, Played, Player};
use verdict::Verdict;

/// Every case sends every event, so more would take long and show nothing new.
const MAX_EVENTS: usize = 100;

#[derive(Debug, Args)]
#[command(
    group = ArgGroup::new("resets").args(["reset", "reset_command"]).required(true),
    group = ArgGroup::new("checks").args(["check", "check_command"]).required(true),
)]
/// The arguments of `sekali storm`.
pub struct Storm {
    #[command(flatten)]
    config: ConfigArgs,
    /// Endpoint on this machine, such as http://127.0.0.1:3000/webhook, or env:NAME
    url: String,
    /// Files with one event, or one per line, in the order in which they happened. `-` is standard input
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Sign and identify events as this configured source does [default: the only one]
    #[arg(long, value_name = "ID", conflicts_with = "preset")]
    source: Option<String>,
    /// Sign as this provider would, without a config file (see `sekali providers`)
    #[arg(long, value_name = "NAME", requires = "secret")]
    preset: Option<String>,
    /// Signing secret: env:NAME or file:PATH, never the secret itself
    #[arg(long, requires = "preset")]
    secret: Option<String>,
    /// Setting for the provider's preset (repeatable)
    #[arg(long = "setting", value_name = "NAME=VALUE", requires = "preset", value_parser = parse_setting)]
    settings: Vec<(String, String)>,
    #[command(flatten)]
    samples: SampleArgs,
    /// Test database of the endpoint: sqlite:PATH, postgres://…, mysql://… or env:NAME
    #[arg(long, value_name = "URL")]
    database: Option<String>,
    /// Statements that put the data back to what it is before the events
    #[arg(long, value_name = "SQL", requires = "database")]
    reset: Option<String>,
    /// Query that shows what the events did
    #[arg(long, value_name = "SQL", requires = "database")]
    check: Option<String>,
    /// Shell command to run instead of --reset
    #[arg(long, value_name = "COMMAND")]
    reset_command: Option<String>,
    /// Shell command to run instead of --check. Each line of its output is a row
    #[arg(long, value_name = "COMMAND")]
    check_command: Option<String>,
    /// Name of the database, to confirm that the reset may destroy its data
    #[arg(long, value_name = "NAME")]
    destroy: Option<String>,
    /// How long the endpoint may take to start, and to apply an event after it has answered
    #[arg(long, value_name = "TIME", default_value = "5s")]
    within: String,
    /// Run only this case, such as twins-2, or this kind of case, such as twins (repeatable)
    #[arg(long, value_name = "CASE")]
    only: Vec<String>,
    /// Run each case this many times, because a race does not show every time
    #[arg(long, default_value_t = 1, value_name = "COUNT", value_parser = clap::value_parser!(u8).range(1..=100))]
    times: u8,
    /// Seed of the shuffled orders
    #[arg(long, default_value_t = 0)]
    seed: u64,
    /// Send the same ids, times and versions in every round. The reset must then make the endpoint forget them
    #[arg(long)]
    as_written: bool,
    /// URL to sign, if the signature covers the URL and the endpoint expects its public one
    #[arg(long, value_name = "URL")]
    public_url: Option<String>,
    /// PEM file with an additional certificate authority to trust
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    #[command(flatten)]
    report: ReportArgs,
    /// Also write a page with a timeline of each failing case to this file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
}

impl Storm {
    /// Runs the command, and returns its exit code.
    pub async fn run(self) -> anyhow::Result<u8> {
        let (began, mut report, mut failed) = (Instant::now(), TrialReport::default(), Vec::new());
        let mut ended = unless_interrupted(self.storm(&mut report, &mut failed)).await;
        if let Some(path) = &self.html {
            let error = ended.as_ref().err().map(|error| format!("{error:#}"));
            let written = std::fs::write(path, html::page(&report, &failed, error.as_deref()));
            ended =
                ended.and(written.with_context(|| format!("could not write {}", path.display())));
        }
        self.report.finish("storm", &report, ended, began.elapsed())
    }

    /// Runs the cases. `failed` gets the round of each case that the report lists as a fault. A fault of
    /// the handlers has no round, and is the last case.
    async fn storm(
        &self,
        report: &mut TrialReport,
        failed: &mut Vec<Played>,
    ) -> anyhow::Result<()> {
        let within: Span = self
            .within
            .parse()
            .map_err(|problem| anyhow::anyhow!("--within: {problem}"))?;
        let within = Duration::from(within).min(Duration::from_secs(3600));
        let url = resolve_url("URL", &self.url)?;
        let endpoint = Endpoint::new(&url, self.ca_file.as_deref()).await?;

        // Load the events, plan their cases, and prepare to sign them.
        let source = self.source()?;
        let events = self.samples.load_for(&self.files, &source)?;
        ensure!(
            events.len() <= MAX_EVENTS,
            "there are {} events; a storm takes at most {MAX_EVENTS}",
            events.len()
        );
        let mut cases = cases::plan(events.len(), self.seed, &self.only)?;
        let public_url = self
            .public_url
            .as_deref()
            .map(|url| resolve_url("--public-url", url));
        let public_url = public_url
            .transpose()?
            .or_else(|| source.public_url.clone());
        let signer = attacks::Signer::new(&source, public_url.unwrap_or(url), &events[0].0)?;

        // Find out what is behind the endpoint. By default, only Sekali with handlers gets the rollback case.
        endpoint.await_start(within).await?;
        let probe = Probe::open(self).await?;
        let inside = self.look_inside(&source, &endpoint, &events).await?;
        if self.only.is_empty() && !inside.as_ref().is_some_and(|inside| inside.has_handlers) {
            cases.retain(|case| case.kind != Kind::Rollback);
        }
        if let Some(Err(error)) = inside.as_ref().map(Inside::store) {
            report.notes.push(format!(
                "the calm rounds cannot wait for Sekali or see late events, because its store could not be read: {error}"
            ));
        }

        let mut player = Player {
            names: events
                .iter()
                .map(|(sample, parts)| describe(sample, parts, &source))
                .collect(),
            entities: events
                .iter()
                .map(|(_, parts)| parts.iter().map(|event| event.entity_id.clone()).collect())
                .collect(),
            ties: ties(&events),
            renewer: renew::Renewer::new(&source, &events, self.as_written)?,
            probe,
            inside,
            endpoint,
            signer,
            within,
        };
        report.notes.extend(player.renewer.note());
        let ended = self.play(&mut player, &cases, report, failed).await;

        // The report gets its counts even if a case could not be run.
        let requests = player.endpoint.requests();
        report.summary = format!(
            "{} in {}",
            counted(events.len(), "event"),
            counted(requests, "request")
        );
        report.facts.extend([
            ("events".to_owned(), json!(events.len())),
            ("requests".to_owned(), json!(requests)),
        ]);
        ended
    }

    async fn play(
        &self,
        player: &mut Player<'_>,
        cases: &[StormCase],
        report: &mut TrialReport,
        failed: &mut Vec<Played>,
    ) -> anyhow::Result<()> {
        let mut progress = TrialProgress::new(cases.len() * usize::from(self.times) + 1);
        progress.step("calm");
        let baseline = self.play_calm(player, report, failed).await;
        // A failing handler may be why the calm rounds failed.
        let findings = handlers::findings(player.inside.as_ref(), player.within).await;
        if findings.is_fault() || !matches!(baseline, Ok(Some(_))) {
            findings.add_to(report);
            return baseline.map(drop);
        }
        let Some(baseline) = baseline? else {
            return Ok(());
        };

        // Each kind of case gets one line in the report, and ends at its first fault or skipped case.
        let (mut faulty, mut load) = (Vec::new(), load::Load::default());
        for of_kind in cases.chunk_by(|one, other| one.kind == other.kind) {
            let kind = of_kind[0].kind;
            let mut result =
                TrialCase::new(kind.name(), CaseResult::Ok, kind.passed(of_kind.len()));
            for case in of_kind
                .iter()
                .flat_map(|case| std::iter::repeat_n(case, usize::from(self.times)))
            {
                progress.step(&case.name);
                let verdict = match kind.builds_on().filter(|other| faulty.contains(other)) {
                    Some(cause) => {
                        Verdict::Skipped(format!("mend the fault under {} first", cause.name()))
                    }
                    None => self
                        .play_case(player, case, &baseline)
                        .await
                        .with_context(|| format!("could not run the case {}", case.name))?,
                };
                match verdict {
                    Verdict::Right(notes) => {
                        if kind.is_race() {
                            load.sample();
                        }
                        for note in notes {
                            if !report.notes.contains(&note) {
                                report.notes.push(note);
                            }
                        }
                    }
                    Verdict::Skipped(reason) => {
                        result = TrialCase::new(kind.name(), CaseResult::Skipped, reason);
                        break;
                    }
                    Verdict::Fault(fault) => {
                        let (fault, played) = *fault;
                        let repeat = Some(repeat::command(self, &player.probe, Some(case)));
                        result = TrialCase { repeat, ..fault };
                        faulty.push(kind);
                        failed.push(played);
                        break;
                    }
                }
            }
            report.cases.push(result);
        }

        // The note on load is only needed if no race has shown a fault.
        report.notes.extend(
            load.note()
                .filter(|_| !faulty.iter().any(|kind| kind.is_race())),
        );
        let findings = handlers::findings(player.inside.as_ref(), player.within).await;
        findings.add_to(report);
        Ok(())
    }

    async fn play_case(
        &self,
        player: &mut Player<'_>,
        case: &StormCase,
        baseline: &Baseline,
    ) -> anyhow::Result<Verdict> {
        if case.kind == Kind::Rollback {
            return rollback::play(player, baseline, self.ca_file.as_ref()).await;
        }
        if let Some(reason) = player.cannot_play(case) {
            return Ok(Verdict::Skipped(reason));
        }
        let played = player.play(case, baseline).await?;
        Ok(if played.is_right() {
            Verdict::Right(Vec::from_iter(verdict::note(case, &played)))
        } else {
            let fault = verdict::fault(case, &played, baseline, player);
            Verdict::Fault((fault, played).into())
        })
    }

    /// Plays and reports the calm rounds. Returns `None` if they are a fault.
    async fn play_calm(
        &self,
        player: &mut Player<'_>,
        report: &mut TrialReport,
        failed: &mut Vec<Played>,
    ) -> anyhow::Result<Option<Baseline>> {
        let (fault, played) = match calm::play(player, &mut report.notes).await? {
            Calm::Applied(baseline) => {
                report.cases.push(verdict::calm(&baseline));
                report.notes.extend(baseline.note());
                return Ok(Some(baseline));
            }
            Calm::Unchanged(played) => (verdict::unchanged(&played, &self.within), played),
            Calm::Late(played, names) => (verdict::late(&played, names), played),
        };
        let repeat = Some(repeat::command(self, &player.probe, None));
        report.cases.push(TrialCase { repeat, ..fault });
        failed.push(played);
        Ok(None)
    }

    async fn look_inside(
        &self,
        source: &Source,
        endpoint: &Endpoint,
        events: &[(Sample, Vec<NewEvent>)],
    ) -> anyhow::Result<Option<Inside>> {
        if self.preset.is_some() {
            return Ok(None);
        }
        let len = events.iter().map(|(_, parts)| parts.len()).sum();
        Inside::open(self.config.load()?, source, &endpoint.path, len).await
    }

    /// Builds the source that signs and identifies the events. Its effects and its application play no part.
    fn source(&self) -> anyhow::Result<Source> {
        let Some(preset) = &self.preset else {
            let config = self
                .config
                .load()
                .context("name a provider with --preset and --secret, or a config file")?;
            let source = config.sender(self.source.as_deref())?;
            anyhow::ensure!(
                source.fetch().is_none(),
                "with fetch = true, the provider would be asked about made-up events; use a copy of the file without that key"
            );
            return Ok(source);
        };
        let secret = self.secret.as_deref().unwrap_or_default();
        read_secret(secret)?;
        let settings = std::collections::BTreeMap::from_iter(self.settings.clone());
        let definition = json!({ "id": preset, "preset": preset, "edition": 2, "secrets": [secret], "settings": settings });
        let definition: SourceDefinition = serde_json::from_value(definition)?;
        Source::from_definition(definition, &resolve_secret)
            .with_context(|| format!("could not use --preset {preset}"))
    }
}

/// Lists the pairs of requests whose events have the same entity, time and version.
fn ties(events: &[(Sample, Vec<NewEvent>)]) -> Vec<[usize; 2]> {
    let place = |index: usize| {
        let event = events[index].1.first()?;
        let position = &event.position;
        position
            .is_placed()
            .then_some((&event.entity_id, position.occurred_at, position.version))
    };
    let pairs = (0..events.len()).flat_map(|later| (0..later).map(move |earlier| [earlier, later]));
    pairs
        .filter(|[one, other]| place(*one).is_some() && place(*one) == place(*other))
        .collect()
}
