//! `sekali storm`: sends events to any local endpoint as providers do at their worst, and checks
//! what it did with them.
//!
//! A calm round shows the right result. Every other case starts from a reset, and has to end with
//! that result too. The endpoint is a black box: `endpoint` reaches it, `probe` resets and reads
//! its data, and `round` plays one case.
//!
//! A result can be the same in every case and still be wrong, so `ending` compares the calm result
//! with the scenario's story. If the endpoint is Sekali, the storm also reads its `store`, judges
//! what the `handlers` answered, and asks them for a `rollback`. If its source reads customers,
//! the storm runs a stand-in of the API, and tests the handlers of those `states`.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use clap::{ArgGroup, Args};
use sekali_model::clock::Clock;
use sekali_model::event::NewEvent;
use sekali_model::text::counted;
use sekali_node::config::args::ConfigArgs;
use sekali_node::config::{resolve_secret, resolve_url};
use sekali_sources::{Source, SourceDefinition};
use sekali_verify::Revision;
use sekali_verify::Span;
use serde_json::json;

use super::samples::scenarios::Scenario;
use super::samples::{Sample, SampleArgs, describe};
use super::send::{parse_setting, read_secret};
use super::stand_in::{StandIn, StandInAddress, Story};
use super::tenant::SigningIdentity;
use super::trial::{
    CaseResult, ReportArgs, TrialCase, TrialProgress, TrialReport, unless_interrupted,
};

mod attacks;
mod calm;
mod cases;
mod ending;
mod endpoint;
mod handlers;
mod html;
mod late;
mod load;
mod lost;
mod probe;
mod remedy;
mod renew;
mod repeat;
mod rollback;
mod round;
mod state;
mod states;
mod store;
mod timeline;
mod verdict;

use calm::Calm;
use cases::{Kind, StormCase};
use endpoint::Endpoint;
use handlers::HandlerJudge;
use probe::Probe;
use round::{Baseline, Player, RoundResult};
use store::SekaliStore;
use verdict::Verdict;

/// Every case sends every event, so more would take long and show nothing new.
pub(crate) const MAX_EVENTS: usize = 100;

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
    /// Files with one event, or one per line, in the order in which they happened
    ///
    /// `-` is standard input. A storm takes at most 100 events.
    #[arg(value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Sign and identify events as this configured source does [default: the only one]
    #[arg(long, value_name = "ID", conflicts_with = "preset")]
    source: Option<String>,
    /// Send as this tenant, with its secret, if the source has `secrets_query`.
    /// It is added to a URL that ends with /hooks/SOURCE
    #[arg(long, value_name = "TENANT", conflicts_with = "preset")]
    tenant: Option<String>,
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
    /// SQL statements that reset the data to its state before the events. They run before each case
    #[arg(long, value_name = "SQL", requires = "database")]
    reset: Option<String>,
    /// SQL query that selects the data that the events change. Every case must give the same result
    #[arg(long, value_name = "SQL", requires = "database")]
    check: Option<String>,
    /// Shell command to run instead of --reset
    ///
    /// It runs in `sh`, must exit with 0, and needs --destroy.
    #[arg(long, value_name = "COMMAND")]
    reset_command: Option<String>,
    /// Shell command to run instead of --check
    ///
    /// Each line of its output is a row, whose values are separated by tabs or by `|`.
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
    /// Send the same ids, times and versions in every round.
    /// The reset must then make the endpoint forget them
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

/// What a storm has found so far.
#[derive(Default)]
struct StormReport {
    trial: TrialReport,
    /// The round that shows a fault, by the name of its line in the report.
    /// The faults `ending` and `handlers` have none.
    failed_rounds: BTreeMap<String, RoundResult>,
}

impl StormReport {
    fn add_fault(&mut self, fault: TrialCase, round: RoundResult) {
        self.failed_rounds.insert(fault.name.clone(), round);
        self.trial.cases.push(fault);
    }

    fn has_fault(&self, kind: Kind) -> bool {
        self.failed_rounds.contains_key(kind.name())
    }

    fn add_note(&mut self, note: String) {
        if !self.trial.notes.contains(&note) {
            self.trial.notes.push(note);
        }
    }
}

impl Storm {
    /// Runs the command, and returns its exit code.
    pub async fn run(self) -> anyhow::Result<u8> {
        let began = Instant::now();
        let mut report = StormReport::default();
        let mut ended = unless_interrupted(self.storm(&mut report)).await;

        if let Some(path) = &self.html {
            let error = ended.as_ref().err().map(|error| format!("{error:#}"));
            let written = std::fs::write(path, html::page(&report, error.as_deref()))
                .with_context(|| format!("could not write {}", path.display()));
            ended = ended.and(written);
        }
        self.report
            .finish("storm", &report.trial, ended, began.elapsed())
    }

    /// Prepares the events and the endpoint, and runs the cases.
    async fn storm(&self, report: &mut StormReport) -> anyhow::Result<()> {
        let within: Span = self
            .within
            .parse()
            .map_err(|problem| anyhow::anyhow!("--within: {problem}"))?;
        let within = Duration::from(within).min(Duration::from_secs(3600));
        let mut url = resolve_url("URL", &self.url)?;
        let mut endpoint = Endpoint::new(&url, self.ca_file.as_deref()).await?;

        let (source, identity) = self.sender().await?;
        let ends_at_source = url
            .trim_end_matches('/')
            .ends_with(&format!("/hooks/{}", source.path));
        if self.tenant.is_some() && ends_at_source {
            url = identity.url(&url);
            endpoint.path = identity.url(&endpoint.path);
        }

        // Load the events, and plan their cases.
        let loaded = self.samples.load_for(&self.files, &source)?;
        let events = self.samples.events_of(&loaded, &source)?;
        ensure!(
            events.len() <= MAX_EVENTS,
            "there are {} events; a storm takes at most {MAX_EVENTS}",
            events.len()
        );
        let mut cases = cases::plan(events.len(), self.seed, &self.only)?;

        let signed_url = if let Some(public_url) = &self.public_url {
            resolve_url("--public-url", public_url)?
        } else if let Some(public_url) = &source.public_url {
            identity.url(public_url)
        } else {
            url
        };
        let signer = attacks::Signer::new(&source, identity, signed_url, &events[0].0)?;

        let api = match Story::of(&source, &loaded)? {
            Some(story) => Some((StandInAddress::of(&self.config.load()?, &source)?, story)),
            None => None,
        };

        // Find out what is behind the endpoint.
        // By default, only Sekali with handlers gets the rollback case.
        endpoint.await_start(within).await?;
        let probe = Probe::open(self).await?;
        let sekali = self.open_sekali(&source, &endpoint, &events).await?;
        let mut stand_in = None;
        if let Some((address, story)) = api {
            let sekali = sekali
                .as_ref()
                .with_context(|| format!("the URL must end with /hooks/{}", source.path))?;
            let store = sekali
                .database()
                .context("could not read Sekali's database")?;
            address.check_servers(store, &source.id).await?;
            stand_in = Some(StandIn::start(&address, story).await?);
        }

        let has_handlers = sekali.as_ref().is_some_and(|sekali| sekali.has_handlers);
        if self.only.is_empty() && !has_handlers {
            cases.retain(|case| case.kind != Kind::Rollback);
        }
        if let Some(sekali) = &sekali
            && let Err(error) = sekali.database()
        {
            report.add_note(format!(
                "could not read Sekali's database, so the calm rounds, which send the events one \
                 at a time, cannot wait for Sekali or see late events: {error}"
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
            sekali,
            stand_in,
            endpoint,
            signer,
            within,
            sent_ids: BTreeMap::new(),
            last_mark: None,
            has_hung: false,
        };

        report.trial.notes.extend(player.renewer.note());
        let story = self.samples.story(&events, &source);
        let ended = self.play(&mut player, story, &cases, report).await;

        // The report gets its counts even if a case could not be run.
        let requests = player.endpoint.requests();
        report.trial.summary = format!(
            "{} in {}",
            counted(events.len(), "event"),
            counted(requests, "request")
        );
        report.trial.facts.extend([
            ("events".to_owned(), json!(events.len())),
            ("requests".to_owned(), json!(requests)),
        ]);
        ended
    }

    /// Plays the calm rounds, and then the cases.
    /// `story` is the scenario that the events tell, if its ending applies to them.
    async fn play(
        &self,
        player: &mut Player<'_>,
        story: Option<&Scenario>,
        cases: &[StormCase],
        report: &mut StormReport,
    ) -> anyhow::Result<()> {
        let mut progress = TrialProgress::new(cases.len() * usize::from(self.times) + 1);
        progress.step("calm");
        let calm = self.play_calm(player, story, report).await;

        // A failing handler may be why the calm rounds failed.
        // If they passed, it still makes their result unfit for comparisons.
        let mut judge = HandlerJudge::default();
        let findings = judge.after_calm(player).await;
        let baseline = match calm {
            Ok(Some(baseline)) if !findings.is_fault() => baseline,
            unusable => {
                findings.add_to(&mut report.trial);
                report.trial.has_stopped_early = true;
                return unusable.map(drop);
            }
        };
        if let Some(story) = story {
            ending::report(story, &baseline, player, &mut report.trial);
        }

        if !baseline.states.is_empty() {
            progress.step(states::NAME);
            if !self.play_states(player, &baseline, report).await? {
                judge.after_cases(player).await.add_to(&mut report.trial);
                report.trial.has_stopped_early = true;
                return Ok(());
            }
        } else if player.stand_in.is_some() {
            let why = "none of these events makes Sekali read a customer";
            let skipped = TrialCase::new(states::NAME, CaseResult::Skipped, why);
            report.trial.cases.push(skipped);
        }

        // Each kind of case gets one line in the report, and ends at its first fault or skipped
        // case.
        let mut load = load::Load::default();
        'kinds: for of_kind in cases.chunk_by(|one, other| one.kind == other.kind) {
            let kind = of_kind[0].kind;
            let runs = of_kind
                .iter()
                .flat_map(|case| std::iter::repeat_n(case, usize::from(self.times)));
            for case in runs {
                progress.step(&case.name);
                let verdict = match kind.builds_on() {
                    Some(cause) if report.has_fault(cause) => {
                        Verdict::Skipped(format!("fix the fault under {} first", cause.name()))
                    }
                    _ => self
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
                            report.add_note(note);
                        }
                    }
                    Verdict::Skipped(reason) => {
                        let skipped = TrialCase::new(kind.name(), CaseResult::Skipped, reason);
                        report.trial.cases.push(skipped);
                        continue 'kinds;
                    }
                    Verdict::Fault(fault) => {
                        let (fault, round) = *fault;
                        let repeat = Some(repeat::command(self, &player.probe, Some(case)));
                        report.add_fault(TrialCase { repeat, ..fault }, round);
                        continue 'kinds;
                    }
                }
            }

            let passed = TrialCase::new(kind.name(), CaseResult::Ok, kind.passed(of_kind.len()));
            report.trial.cases.push(passed);
        }

        // A busy machine can hide a race. That is worth a note only if no race has shown a fault.
        let has_race_fault = cases
            .iter()
            .any(|case| case.kind.is_race() && report.has_fault(case.kind));
        if !has_race_fault {
            report.trial.notes.extend(load.note());
        }
        judge.after_cases(player).await.add_to(&mut report.trial);
        Ok(())
    }

    /// Plays and reports the case `states`. Returns `false` if it is a fault.
    async fn play_states(
        &self,
        player: &mut Player<'_>,
        baseline: &Baseline,
        report: &mut StormReport,
    ) -> anyhow::Result<bool> {
        let verdict = states::play(player, baseline)
            .await
            .with_context(|| format!("could not run the case {}", states::NAME))?;
        let case = match verdict {
            Verdict::Right(_) => TrialCase::new(states::NAME, CaseResult::Ok, states::PASSED),
            Verdict::Skipped(reason) => TrialCase::new(states::NAME, CaseResult::Skipped, reason),
            Verdict::Fault(fault) => {
                let (fault, round) = *fault;
                let repeat = Some(repeat::command(self, &player.probe, None));
                report.add_fault(TrialCase { repeat, ..fault }, round);
                return Ok(false);
            }
        };
        report.trial.cases.push(case);
        Ok(true)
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

        let round = player.play(case, baseline).await?;
        if round.is_right() {
            return Ok(Verdict::Right(Vec::from_iter(verdict::note(case, &round))));
        }
        let fault = verdict::fault(case, &round, baseline, player);
        Ok(Verdict::Fault((fault, round).into()))
    }

    /// Plays and reports the calm rounds. Returns `None` if they are a fault.
    async fn play_calm(
        &self,
        player: &mut Player<'_>,
        story: Option<&Scenario>,
        report: &mut StormReport,
    ) -> anyhow::Result<Option<Baseline>> {
        let (fault, round) = match calm::play(player, &mut report.trial.notes).await? {
            Calm::Applied(baseline) => {
                report.trial.cases.push(verdict::calm(&baseline, story));
                report.trial.notes.extend(baseline.note());
                return Ok(Some(baseline));
            }
            Calm::Unchanged(round) => {
                let has_states = player.stand_in.is_some();
                (verdict::unchanged(&round, &self.within, has_states), round)
            }
            Calm::Late(round, names) => (verdict::late(&round, names), round),
            Calm::Lost(round, losses) => (verdict::lost(&round, &losses, &player.names), round),
        };

        let repeat = Some(repeat::command(self, &player.probe, None));
        report.add_fault(TrialCase { repeat, ..fault }, round);
        Ok(None)
    }

    /// Opens Sekali's store, if the config file suggests that the endpoint is Sekali.
    async fn open_sekali(
        &self,
        source: &Source,
        endpoint: &Endpoint,
        events: &[(Sample, Vec<NewEvent>)],
    ) -> anyhow::Result<Option<SekaliStore>> {
        if self.preset.is_some() {
            return Ok(None);
        }
        let len = events.iter().map(|(_, parts)| parts.len()).sum();
        SekaliStore::open(self.config.load()?, source, &endpoint.path, len).await
    }

    /// Builds the source that identifies the events, and says how they are signed.
    /// Its effects and its application play no part.
    async fn sender(&self) -> anyhow::Result<(Source, SigningIdentity)> {
        let Some(preset) = &self.preset else {
            let config = self
                .config
                .load()
                .context("name a provider with --preset and --secret, or a config file")?;
            let source = config.sender(self.source.as_deref())?;
            anyhow::ensure!(
                source.fetch().is_none(),
                "this source fetches from its provider, which does not know the storm's made-up \
             events; use a copy of the config file with fetch = false"
            );

            let tenant = self.tenant.as_deref();
            let identity = SigningIdentity::read(&config, &source, tenant).await?;
            return Ok((source.assuming_tenant(tenant.unwrap_or_default()), identity));
        };

        let secret = self.secret.as_deref().unwrap_or_default();
        read_secret(secret)?;
        let settings = BTreeMap::from_iter(self.settings.clone());
        let definition = json!({
            "id": preset,
            "preset": preset,
            "revision": Revision::NEWEST as u8,
            "secrets": [secret],
            "settings": settings,
        });
        let definition: SourceDefinition = serde_json::from_value(definition)?;
        let source = Source::new(definition, &resolve_secret)
            .with_context(|| format!("could not use --preset {preset}"))?;
        let identity = SigningIdentity::of_source(&source);
        Ok((source, identity))
    }
}

/// Returns whether a storm can sign all of these requests for a source that has its own secrets.
pub(crate) fn can_sign(source: &Source, samples: &[Sample]) -> bool {
    let url = source.public_url.as_deref().unwrap_or("http://localhost/");
    samples.iter().all(|sample| {
        let identity = SigningIdentity::of_source(source);
        let Ok(signer) = attacks::Signer::new(source, identity, url.to_owned(), sample) else {
            return false;
        };
        let Ok(signed) = signer.genuine(sample, Clock::System.now_ms()) else {
            return false;
        };

        // Midtrans' classic scheme can sign a notification of BI-SNAP, which then looks forged.
        source
            .mapping
            .stored_contradiction(&signed.headers, &signed.body)
            .is_none()
    })
}

/// Lists the pairs of requests whose events have the same entity, time and version.
fn ties(events: &[(Sample, Vec<NewEvent>)]) -> Vec<[usize; 2]> {
    let place = |index: usize| {
        let event = events[index].1.first()?;
        let position = &event.position;
        if !position.is_placed() {
            return None;
        }
        Some((&event.entity_id, position.occurred_at, position.version))
    };

    let mut pairs = Vec::new();
    for later in 0..events.len() {
        for earlier in 0..later {
            if place(earlier).is_some() && place(earlier) == place(later) {
                pairs.push([earlier, later]);
            }
        }
    }
    pairs
}
