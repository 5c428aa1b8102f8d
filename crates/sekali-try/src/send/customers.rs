//! Plays the provider's API while a scenario goes to a source with `fetch_customers`, and reports
//! what the server has made of its customers.
//!
//! The stand-in keeps nothing when `send` ends. The next one starts from each customer's newest
//! state in Sekali's store, and so has the subscriptions and purchases of all earlier ones.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::Context as _;
use sekali_db::Store;
use sekali_model::reason::Status;
use sekali_model::timings::Timeout;
use sekali_node::config::Config;
use sekali_node::run;
use sekali_sources::Source;
use sekali_status::customers::states::{ReadAnswers, ReadNewestState, StateAnswer};
use sekali_status::reports::EventRow;
use sekali_terminal::output;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use crate::stand_in::reads::ReadProgress;
use crate::stand_in::{StandIn, StandInAddress, Story};
use crate::trial::mark::Mark;

/// How long the server may take to read the customers and to call their handlers.
/// If an earlier `send` was interrupted, the server repeats its read only once a minute.
const WITHIN: Timeout = Timeout(Duration::from_secs(75));
const POLL: Duration = Duration::from_millis(100);

/// The stand-in of one `send`, and the store of the server that reads it.
pub(super) struct CustomerWatch {
    config: Config,
    source: String,
    customers: BTreeSet<String>,
    store: Store,
    /// The store's newest rows before the first event was sent.
    start: Mark,
    _stand_in: StandIn,
}

/// What became of the customers.
#[derive(Serialize)]
pub(super) struct CustomerReport {
    states: Vec<StateOutcome>,
    /// Why a customer has not been read.
    problem: Option<String>,
}

/// What one destination or the effects did with one state.
#[derive(Serialize)]
struct StateOutcome {
    customer: String,
    ok: bool,
    /// Which handlers ran, or the error.
    result: String,
    /// What the handlers returned.
    changes: Vec<String>,
}

impl CustomerWatch {
    /// Starts the stand-in. Fails if the server must not get made-up events.
    pub(super) async fn start(
        config: Config,
        source: &Source,
        mut story: Story,
    ) -> anyhow::Result<Self> {
        let address = StandInAddress::of(&config, source)?;
        let store = run::open_store(&config)
            .await
            .context("could not open the server's database")?;
        address.check_servers(&store, &source.id).await?;

        let mut customers = BTreeSet::new();
        for customer in story.customers.clone() {
            customers.insert(customer.id.clone());
            if let Some(state) = store.read(ReadNewestState(customer)).await? {
                story.continue_from(&state.body)?;
            }
        }

        Ok(Self {
            start: Mark::read(&store, &source.id).await?,
            _stand_in: StandIn::start(&address, story).await?,
            source: source.id.to_string(),
            config,
            customers,
            store,
        })
    }

    /// Waits until the server has read the customers and the handlers have answered.
    pub(super) async fn finish(self) -> anyhow::Result<CustomerReport> {
        let deadline = Instant::now() + WITHIN.get();
        let is_called = |destination: &str| self.config.is_called(destination);
        let progress = loop {
            let progress =
                ReadProgress::read(&self.store, &self.source, self.start, &self.customers).await?;
            let is_over = progress.problem().is_some() || Instant::now() >= deadline;
            if is_over || !progress.is_busy(is_called) {
                break progress;
            }
            sleep(POLL).await;
        };

        let mut states = Vec::new();
        for state in &progress.states {
            let answers = self.store.read(ReadAnswers(state.seq)).await?;
            let called = Vec::from_iter(answers.iter().filter(|to| is_called(&to.destination)));
            if called.is_empty() {
                states.push(StateOutcome::of_effects(state));
            }
            states.extend(
                called
                    .iter()
                    .map(|answer| StateOutcome::of_answer(state, answer)),
            );
        }

        let mut problem = progress.problem();
        if problem.is_none() && progress.is_reading() {
            problem = Some("the server has not finished in time");
        }
        Ok(CustomerReport {
            states,
            problem: problem.map(str::to_owned),
        })
    }
}

impl CustomerReport {
    pub(super) fn is_ok(&self) -> bool {
        self.problem.is_none() && self.states.iter().all(|state| state.ok)
    }

    pub(super) fn print(&self) {
        for state in &self.states {
            output::line(&format!("customer {}: {}", state.customer, state.result));
            for change in &state.changes {
                output::line(&format!("  {change}"));
            }
        }

        if let Some(problem) = &self.problem {
            output::line(&format!(
                "A customer was not read: {problem}. Repeat this command to let the server try again."
            ));
        } else if self.states.is_empty() {
            output::line(
                "No customer was read, because no new event was about a customer's plan or money.",
            );
        }
    }
}

impl StateOutcome {
    fn of_effects(state: &EventRow) -> Self {
        let said = state.error_message.as_deref();
        Self::new(state, Status::from_code(&state.status), said)
    }

    fn of_answer(state: &EventRow, answer: &StateAnswer) -> Self {
        let status = Status::from_code(&answer.status);
        let mut outcome = Self::new(state, status, answer.message.as_deref());
        outcome.changes = answer.changes.clone().unwrap_or_default();
        // An error such as "connection refused" could otherwise be about the stand-in.
        if !outcome.ok {
            outcome.result += &format!(" (destination {})", answer.destination);
        }
        outcome
    }

    fn new(state: &EventRow, status: Option<Status>, said: Option<&str>) -> Self {
        let ok = status.is_some_and(|status| !status.is_pending() && status != Status::DeadLetter);
        let usual = if ok { "applied" } else { "not finished yet" };
        Self {
            customer: state.entity_id.clone(),
            ok,
            result: said.unwrap_or(usual).to_owned(),
            changes: Vec::new(),
        }
    }
}
