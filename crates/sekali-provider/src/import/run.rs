//! The state of one run, and its steps.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_engine::engine::Stepper;
use sekali_engine::sources::source::Source;
use sekali_engine::store::ReadGrants;
use sekali_model::facts::EventOrigin;
use sekali_status::nodes::RequireNewNodes;

use tokio::time::Instant;

use super::checkpoint::{Checkpoint, Round};
use super::kinds::{self, IdColumn};
use super::lists::List;
use super::payments::Payments;
use super::plan::Planner;
use super::store::{Mark, ProbeTables, ReadUnfinished};
use super::writers::Writers;
use super::{Difference, ImportOptions, Importer, Input, OnProgress, Progress, Report, narrow};
use crate::api::client::{Client, OnWait};
use crate::api::envelope::{FetchedObject, SourceObjectKind};
use crate::api::objects::ObjectReader;
use crate::api::received::{ReadReceived, SourceSample};
use crate::api::state::RunLease;
use crate::reconcile::{self, tenants};

const DEFAULT_LAG: Duration = Duration::from_secs(5);

/// The right to run.
pub(super) struct Turn {
    pub(super) lease: RunLease,
    pub(super) is_scheduled: bool,
    pub(super) now_ms: i64,
    /// The stored [`Checkpoint`]: first that of the last run, and in the end the one for the next.
    pub(super) rest: Option<String>,
}

enum Step {
    List(List),
    /// Looks for the ids of a column that no list has had.
    Column(Arc<IdColumn>),
    Ids(Arc<SourceObjectKind>, BTreeSet<String>),
}

pub(super) struct Run<'r> {
    pub(super) importer: &'r Importer,
    pub(super) source: &'r Arc<Source>,
    pub(super) store: &'r Store,
    pub(super) options: &'r ImportOptions,
    pub(super) turn: &'r mut Turn,
    pub(super) progress: OnProgress<'r>,
    on_wait: OnWait<'r>,
    pub(super) requests: &'r AtomicU64,
    began: Instant,
    pub(super) pages: u32,
    pub(super) stepper: Stepper,
    pub(super) planner: Arc<Planner>,
    pub(super) received: SourceSample,
    pub(super) payments: Payments,
    /// Asks for single objects. `None` for a file.
    pub(super) reader: Option<ObjectReader<'r>>,
    pub(super) tenants: Vec<String>,
    /// Whether an object must name its tenant, since the run cannot know it.
    pub(super) needs_tenant: bool,
    pub(super) is_for_unfinished: bool,
    pub(super) writers: Writers,
    /// The postponed objects of a file, each with its ordinal.
    pub(super) postponed_lines: Vec<(FetchedObject, i64)>,
    /// The marks that are not stored yet.
    pub(super) marks: Vec<Mark>,
    /// When the last object was put aside.
    pub(super) doubted_at: Instant,

    pub(super) state: Checkpoint,
}

pub(super) fn refusal(problem: impl Into<String>) -> Error {
    Error::Conflict {
        problem: problem.into(),
    }
}

pub(super) async fn run(
    importer: &Importer,
    store: &Store,
    input: Input,
    options: &ImportOptions,
    turn: &mut Turn,
    progress: OnProgress<'_>,
) -> Result<Report> {
    let source = &importer.source;
    narrow::check_columns(source.importing_effects(), &options.scope.columns).map_err(refusal)?;
    store.write(ProbeTables).await?;
    if options.write {
        store.read(RequireNewNodes("import --yes")).await?;
    }
    let received = store.read(ReadReceived(source.clone())).await?;
    let planner = Planner {
        sources: importer.engine.sources.clone(),
        origin: if matches!(input, Input::File(_)) {
            EventOrigin::File
        } else {
            EventOrigin::Api
        },
        api_version: received.api_version.clone(),
        handler_types: options.handler_types.clone(),
        undated_at: matches!(&input, Input::File(file) if file.as_of_ms.is_none())
            .then_some(turn.now_ms * 1_000_000),
    };
    let left_out = source
        .left_out_effects()
        .chain(kinds::effects_without_object(source))
        .filter(|effect| options.handler_types.is_empty() || !effect.is_for_app());
    let report = Report {
        source: source.id.to_string(),
        began_at: turn.now_ms,
        left_out: left_out.map(|effect| effect.name().to_owned()).collect(),
        ..Report::default()
    };
    let mut run = Run {
        importer,
        source,
        store,
        options,
        turn,
        progress,
        on_wait: &|wait| progress(Progress::Provider(reconcile::Progress::of_wait(wait))),
        requests: &AtomicU64::new(0),
        began: Instant::now(),
        pages: 0,
        stepper: Stepper::new(store, &importer.engine).with_grants(store.write(ReadGrants).await?),
        planner: Arc::new(planner),
        received,
        payments: Payments::new(importer, store).await?,
        reader: None,
        tenants: options.scope.tenants.clone(),
        needs_tenant: false,
        is_for_unfinished: matches!(input, Input::Unfinished),
        writers: Writers::default(),
        postponed_lines: Vec::new(),
        marks: Vec::new(),
        doubted_at: Instant::now(),

        state: Checkpoint::new(report),
    };
    let result = run.read(input).await;
    // A stored cursor may be the cause of a failure. And a comparison alone is better repeated than continued.
    if result.is_err() && (run.pages == 0 || !options.write) {
        run.turn.rest = None;
    }
    result?;
    if !run.state.report.continues {
        run.start_over().await?;
    }
    run.state.report.requests += run.requests.load(Ordering::Relaxed);
    Ok(run.state.report)
}

impl Importer {
    pub(super) fn unfinished_ids(&self) -> Result<ReadUnfinished> {
        let settings = self.settings.unfinished.as_ref();
        let query = settings.map(|settings| ReadUnfinished(settings.query.clone()));
        query.ok_or_else(|| refusal("--unfinished needs import.unfinished.query, which selects the provider's ids of your unfinished rows"))
    }

    /// Returns how far the provider's answers may be behind.
    pub(super) fn lag(&self) -> Duration {
        self.source.objects.lag.map_or(DEFAULT_LAG, Into::into)
    }
}

impl<'r> Run<'r> {
    async fn read(&mut self, input: Input) -> Result<()> {
        let steps = match input {
            Input::File(file) => {
                self.start_over().await?;
                self.read_file(file).await?;
                self.require_comparison();
                return Ok(());
            }
            Input::All => self.steps_for_all().await?,
            Input::Unfinished => self.steps_for_unfinished().await?,
        };
        if steps.is_empty() {
            return Ok(());
        }
        self.continue_last_run(steps.len()).await?;
        while let Some(step) = self.next_step(&steps) {
            if self.is_at_limit() {
                self.state.report.continues = true;
                self.state.report.incomplete =
                    Some("the run has reached its limit; the same command continues it".to_owned());
                return Ok(());
            }
            match step {
                Step::List(list) => self.read_list(list).await?,
                Step::Column(column) => self.read_column(column).await?,
                Step::Ids(kind, ids) => self.read_ids(kind, ids).await?,
            }
        }
        if self.state.postponed.values().any(|left| *left > 0) {
            self.state.report.incomplete.get_or_insert_with(|| {
                "some objects were gone when they were read again; repeat the run".to_owned()
            });
        }
        self.look_again().await?;
        if !matches!(steps[..], [Step::Ids(..)]) {
            self.require_comparison();
        }
        Ok(())
    }

    fn next_step<'s>(&mut self, steps: &'s [Step]) -> Option<&'s Step> {
        let state = &mut self.state;
        if state.round == Round::First && state.step == steps.len() {
            state.round = Round::Postponed;
            state.step = 0;
        }
        if state.round == Round::Postponed {
            state.step = *state.postponed.range(state.step..).next()?.0;
        }
        steps.get(state.step)
    }

    /// An empty account is more often the wrong one.
    fn require_comparison(&mut self) {
        let report = &mut self.state.report;
        if report.compared + report.for_handlers == 0 {
            let why = if report.objects.is_empty() {
                "no object was read; check the mode and the account of api.key"
            } else {
                "no object was compared with a row"
            };
            report.incomplete.get_or_insert_with(|| why.to_owned());
        }
    }

    async fn steps_for_all(&mut self) -> Result<Vec<Step>> {
        let kinds = kinds::to_read(self.source, self.options).map_err(refusal)?;
        narrow::check_columns(
            kinds.iter().flat_map(|kind| kinds::effects_of(kind)),
            &self.options.scope.columns,
        )
        .or_else(|problem| {
            // The settings also name the columns of other objects.
            if self.options.scope.columns == self.importer.settings.columns {
                Ok(())
            } else {
                Err(refusal(problem))
            }
        })?;
        // A row does not say whose it is.
        let columns = if self.tenants.is_empty() {
            kinds::id_columns(&kinds)
        } else {
            Vec::new()
        };
        self.connect(&columns).await?;
        let mut steps = Vec::new();
        self.writers = Writers::new(self.source, &kinds);
        let awaited = if self.options.scope.objects.is_empty() {
            kinds::only_awaited(self.source, &kinds)
        } else {
            Vec::new()
        };
        for (index, kind) in kinds.iter().chain(&awaited).enumerate() {
            for tenant in &self.tenants {
                steps.extend(kind.object.list.iter().map(|call| {
                    Step::List(List {
                        kind: kind.clone(),
                        call: call.clone(),
                        tenant: tenant.clone(),
                        is_optional: index >= kinds.len(),
                    })
                }));
            }
        }
        steps.extend(columns.into_iter().map(Step::Column));
        Ok(steps)
    }

    async fn steps_for_unfinished(&mut self) -> Result<Vec<Step>> {
        let ids = self.store.read(self.importer.unfinished_ids()?).await?;
        let (Some(settings), false) = (&self.importer.settings.unfinished, ids.is_empty()) else {
            return Ok(Vec::new());
        };
        self.connect(&[]).await?;
        let kind = kinds::of_unfinished(self.source, settings).map_err(refusal)?;
        self.writers = Writers::new(self.source, std::slice::from_ref(&kind));
        Ok(vec![Step::Ids(kind, ids)])
    }

    async fn connect(&mut self, columns: &[Arc<IdColumn>]) -> Result<()> {
        let reader = self.new_reader().await?;
        let api = reader.client.api;
        self.reader = Some(reader);
        if self.tenants.is_empty() {
            self.tenants = tenants(api, &self.importer.reconcile.tenants, self.store).await?;
            if !self.tenants.contains(&String::new()) {
                self.state.report.skip(
                    "the accounts",
                    "the key's own has sent no event; --tenant \"\" reads it",
                );
            }
        } else if !api.has_tenants() {
            return Err(refusal(
                "this provider has no header that names a tenant; leave --tenant out",
            ));
        }
        if self.options.trust_key {
            Ok(())
        } else {
            self.check_account(columns).await
        }
    }

    pub(super) async fn new_reader(&self) -> Result<ObjectReader<'r>> {
        let api = self
            .importer
            .api
            .as_ref()
            .ok_or_else(|| refusal("the source needs api.key"))?;
        let mut client = Client::new(api, self.store, self.on_wait);
        client.requests = Some(self.requests);
        let mut reader =
            ObjectReader::new(client, self.source, self.store, self.importer.lag()).await?;
        reader.ask_for_version(self.received.api_version.as_deref());
        Ok(reader)
    }

    pub(super) fn pages_left(&self) -> u32 {
        self.options
            .max_pages
            .unwrap_or(u32::MAX)
            .saturating_sub(self.pages)
    }

    pub(super) fn is_at_limit(&self) -> bool {
        self.pages_left() == 0
            || (self.pages > 0
                && self
                    .options
                    .max_time
                    .is_some_and(|limit| self.began.elapsed() >= limit))
    }

    pub(super) fn found(&mut self, difference: Difference) {
        self.state.report.count(&difference);
        (self.progress)(Progress::Found(difference));
    }
}
