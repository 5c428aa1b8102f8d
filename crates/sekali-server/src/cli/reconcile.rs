//! `sekali reconcile`: compares a provider's log with the inbox, and fills in what is missing.

use std::collections::BTreeSet;

use anyhow::ensure;
use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use sekali_model::clock::Clock;
use sekali_model::text::{or_dash, time};
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_provider::reconcile::{MissingEvent, Obstacle, Progress, Recovery, Report, RunOptions};
use sekali_status::display::format::parse_time;
use sekali_terminal::exit_code::DONE;
use sekali_terminal::output;
use sekali_terminal::output::Spinner;
use sekali_verify::Span;

use super::audit;

#[derive(Debug, Args)]
pub(crate) struct ReconcileArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Source id
    source: String,
    /// Start of the window: a time, or an age such as 2h or 7d
    #[arg(long, default_value = "24h", value_name = "TIME", value_parser = parse_time)]
    since: i64,
    /// End of the window [default: now]
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    until: Option<i64>,
    /// Compare and fill only these event types; * matches any text [default: reconcile.types]
    #[arg(long = "type", value_name = "EVENT_TYPE", value_delimiter = ',', value_parser = NonEmptyStringValueParser::new())]
    types: Vec<String>,
    /// Store the missing events, so that the server applies them
    #[arg(long)]
    fill: bool,
    /// Also fill events from before `reconcile.start`, which may have been applied already
    ///
    /// By default, that is the time of the source's first webhook. This option also fills events
    /// whose ids Sekali may have pruned, and those whose loss you have dismissed.
    #[arg(long, requires = "fill")]
    include_older: bool,
    /// Also fill events from which the provider removed values that an effect reads
    #[arg(long, requires = "fill")]
    include_redacted: bool,
    /// Also fill events without a time, even if they overwrite what a later event wrote
    #[arg(long, requires = "fill")]
    include_overtaken: bool,
    /// Also fill events of another API version that lack a field which an effect reads
    #[arg(long, requires = "fill")]
    include_other_version: bool,
    /// Stop after this many pages of the log. Repeat the command to continue [default:
    /// reconcile.max_pages]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    max_pages: Option<u32>,
    /// Stop after this time, such as 10m [default: reconcile.max_time]
    #[arg(long, value_name = "DURATION", value_parser = str::parse::<Span>)]
    max_time: Option<Span>,
    /// Run all effects, not only upserts and deletes, for events that have no id in the log. Such
    /// an event may be stored already, so its effects may run twice
    #[arg(long, requires = "fill")]
    all_effects: bool,
    /// Print JSON
    ///
    /// If the counts are incomplete, the field `unknown` says why.
    #[arg(long)]
    json: bool,
}

impl ReconcileArgs {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        ensure!(
            self.since < self.until.unwrap_or(i64::MAX).min(Clock::System.now_ms()),
            "--since must be in the past, and before --until"
        );

        let config = self.config.load_for_source(Some(&self.source))?;
        let sources = config.sources()?;
        let provider = config.provider(&sources, &self.source)?;
        let reconciler = provider.reconciler()?;
        let store = run::open_store(&config).await?;
        if self.fill {
            let until = self.until.unwrap_or_else(|| Clock::System.now_ms());
            let subject = format!(
                "{} from {} to {}",
                self.source,
                time(self.since),
                time(until)
            );
            audit::record(&store, "source.reconcile", &subject).await;
        }

        let spinner = Spinner::new("asking the provider");
        let show = |progress: Progress| spinner.show(progress.to_string(), progress.is_wait());
        let report = reconciler.run(&store, &self.options(), &show).await;
        drop(spinner);
        let report = report?;
        if self.fill {
            provider.recheck_endpoint(&store).await;
        }

        for warning in report.gap.iter().chain(&report.other_version) {
            output::note(&format!("warning: {warning}"));
        }
        if self.json {
            output::json(&report)?;
        } else {
            self.print(&report);
        }
        Ok(DONE)
    }

    fn options(&self) -> RunOptions {
        let mut options = RunOptions::default();
        options.since_ms = self.since;
        options.until_ms = self.until;
        options.fill = self.fill;
        options.types.clone_from(&self.types);
        options.all_effects = self.all_effects;
        options.max_pages = self.max_pages;
        options.max_time = self.max_time.map(Into::into);
        options
            .include
            .extend(self.include_other_version.then_some(Obstacle::OtherVersion));
        options
            .include
            .extend(self.include_older.then_some(Obstacle::Older));
        options
            .include
            .extend(self.include_redacted.then_some(Obstacle::Redacted));
        options
            .include
            .extend(self.include_overtaken.then_some(Obstacle::Overtaken));
        options
    }

    fn print(&self, report: &Report) {
        let Report {
            listed,
            applied,
            pending,
            dead_letters,
            ..
        } = report;
        // A type that the operator has asked for is listed, even if the source has no use for it.
        let (missing, others): (Vec<_>, Vec<_>) = report.missing.iter().partition(|event| {
            let is_asked_for = !self.types.is_empty() && event.obstacle != Some(Obstacle::Older);
            event.is_open() || event.recovery.is_some() || is_asked_for
        });
        let second = |at_ms: i64| time(at_ms / 1000 * 1000);

        if !missing.is_empty() {
            let row = |event: &MissingEvent| {
                vec![
                    second(event.listed_at),
                    event.event_id.clone(),
                    or_dash(event.event_type.as_deref()),
                    state(event).0.to_owned(),
                ]
            };
            output::table(
                &["time", "event", "type", "state"],
                missing.iter().copied().map(row).collect(),
            );
            output::line("");
        }
        for (state, meaning) in missing.iter().copied().map(state).collect::<BTreeSet<_>>() {
            output::note(&format!("{state}: {meaning}"));
        }

        if !self.all_effects
            && missing
                .iter()
                .any(|event| !event.has_id && event.obstacle.is_none())
        {
            output::note(
                "some events have no id in the provider's log, so they may be stored already. To \
                 be safe, they run only upserts and deletes; add --all-effects to run their other \
                 effects too",
            );
        }
        let is_unfilled_new_type = |event: &&MissingEvent| {
            event.is_new_type && event.obstacle.is_none() && event.recovery.is_none()
        };
        let new_types = missing.iter().copied().filter(is_unfilled_new_type);
        let new_types =
            BTreeSet::from_iter(new_types.filter_map(|event| event.event_type.as_deref()));
        if !new_types.is_empty() {
            output::note(&format!(
                "when these events happened, this source had never received their types, so \
                 another endpoint may have handled them: {}; --fill stores them too, unless you \
                 have dismissed them or --type excludes them",
                Vec::from_iter(new_types).join(", ")
            ));
        }
        if let Some(problem) = &report.resend_problem {
            output::note(&format!(
                "{problem}, so events were taken from its log instead"
            ));
        }

        output::line(&format!(
            "{} from {} to {}",
            report.source,
            second(report.since),
            second(report.until)
        ));
        let filled = report.filled();
        output::line(&format!(
            "{listed} listed: {applied} applied, {pending} pending, {dead_letters} dead letters, {filled} filled now"
        ));
        if !others.is_empty() {
            output::line(&summary_of_others(&others));
        }
        output::line(&match (missing.len() - filled, &report.unknown) {
            (count, None) => format!("events missing: {count}"),
            (0, Some(why)) => format!("events missing: unknown, because {why}"),
            (count, Some(why)) => format!("events missing: {count} or more, because {why}"),
        });
    }
}

/// Sums up the listed events that the inbox lacks, and that were never this source's job.
fn summary_of_others(others: &[&MissingEvent]) -> String {
    let is_older = |event: &&&MissingEvent| event.obstacle == Some(Obstacle::Older);
    let older = others.iter().filter(is_older).count();
    let unused = others.len() - older;

    let mut parts = Vec::new();
    if older > 0 {
        parts.push(format!(
            "{older} older or dismissed, which may have been applied already (if they were not, \
             add --fill --include-older)"
        ));
    }
    if unused > 0 {
        parts.push(format!(
            "{unused} of types that this source neither receives nor handles (--fill stores them)"
        ));
    }
    format!("not counted: {}; --json lists them", parts.join(", and "))
}

/// Returns a missing event's state, and what that means.
fn state(event: &MissingEvent) -> (&'static str, &'static str) {
    match (event.recovery, event.obstacle) {
        (Some(Recovery::Resent), _) => ("resent", "the provider delivered it again"),
        (Some(_), _) => (
            "reconciled",
            "stored from the provider's log, without a signature; the server applies it",
        ),
        (None, None) => ("missing", "add --fill to store it"),
        (None, Some(Obstacle::Redacted)) => (
            "redacted",
            "the provider removed a value that an effect reads; to store the event without that \
             value, add --fill --include-redacted",
        ),
        (None, Some(Obstacle::Overtaken)) => (
            "overtaken",
            "the event has no time to order it by, so it would overwrite the values of a later \
             event; to allow that, add --fill --include-overtaken",
        ),
        (None, Some(Obstacle::OtherVersion)) => (
            "other version",
            "the event is in another API version, and lacks a field that an effect reads; resend \
             it at the provider, add the field's path in that version to the effect, or add --fill \
             --include-other-version",
        ),
        (None, Some(_)) => (
            "no payload",
            "the provider has no payload for it that this source accepts, so it cannot be filled",
        ),
    }
}
