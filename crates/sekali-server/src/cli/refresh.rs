//! `sekali refresh`: gives the handlers the current state of one customer, or of all.
//!
//! It calls the applications itself, so that it can print what they have changed.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use clap::Args;
use futures_util::{StreamExt as _, stream};
use sekali_db::Store;
use sekali_model::event::{CUSTOMER_STATE, CustomerKey};
use sekali_model::reason::Reason;
use sekali_model::text::counted;
use sekali_node::config::Config;
use sekali_node::config::args::ConfigArgs;
use sekali_node::run;
use sekali_provider::customers::{CustomerFetcher, FreshState, ReadError, Urgency};
use sekali_sources::app::{AppAnswer, LibraryAction};
use sekali_sources::outbox::{Destination, Handlers};
use sekali_sources::{Sources, is_usable_id};
use sekali_status::customers::states::customers_with_states;
use sekali_terminal::exit_code::{DONE, FAILED};
use sekali_terminal::output::{self, Spinner};
use serde::Serialize;

use super::audit;

/// How many customers are refreshed at the same time.
const CUSTOMERS_AT_ONCE: usize = 4;
/// After this many failures in a row that would hit any customer, the command stops.
const MAX_OUTAGE_FAILURES: usize = 10;

#[derive(Debug, Args)]
pub(crate) struct RefreshArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Source id
    source: String,
    /// The provider's id of the customer
    #[arg(required_unless_present = "all", conflicts_with = "all")]
    customer: Option<String>,
    /// Refresh every customer
    #[arg(long)]
    all: bool,
    /// Use each customer's newest stored state, and do not ask the provider
    #[arg(long)]
    stored: bool,
    /// The connected account that has the customers
    ///
    /// With --all, the default is your own account and those that have stored states.
    #[arg(long, value_name = "TENANT")]
    tenant: Option<String>,
    /// Let the handlers commit. Without it, they are rolled back
    #[arg(long, short)]
    yes: bool,
    /// Print a line of JSON for each customer
    ///
    /// The fields are `customer`, `tenant`, `result`, `changes` and `error`.
    #[arg(long)]
    json: bool,
}

/// What became of one customer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
enum RefreshResult {
    /// The customer was erased, or a newer state has been handled.
    Skipped,
    Unchanged,
    /// The handlers ran, and did not return their changes.
    Unreported,
    Changed,
    Failed,
}

#[derive(Debug, Serialize)]
struct RefreshedCustomer {
    customer: String,
    tenant: String,
    result: RefreshResult,
    changes: Vec<String>,
    error: Option<String>,
    /// Whether any other customer would have failed too.
    #[serde(skip)]
    is_outage: bool,
}

/// One run of the command.
struct RefreshRun<'r> {
    args: &'r RefreshArgs,
    reader: CustomerFetcher,
    applications: Vec<(Destination, Handlers)>,
    sources: Sources,
    store: Store,
}

impl RefreshArgs {
    pub(crate) async fn run(self) -> anyhow::Result<u8> {
        let config = self.config.load_for_source(Some(&self.source))?;
        let sources = config.sources()?;
        let provider = config.provider(&sources, &self.source)?;
        let reader = provider.customer_fetcher()?.with_context(|| {
            let id = &self.source;
            format!("source {id} does not read its customers; set fetch_customers = true")
        })?;
        let applications = applications_of(&config, &sources, &reader)?;
        let store = run::open_store(&config).await?;
        let run = RefreshRun {
            args: &self,
            reader,
            applications,
            sources: sources.clone(),
            store,
        };

        let customers = run.customers().await?;
        if self.yes {
            // The audit log outlives an erasure, so it names no customer.
            let subject = format!(
                "{} of {}",
                counted(customers.len(), "customer"),
                self.source
            );
            audit::record(&run.store, "source.refresh", &subject).await;
        }
        let results = run.refresh_all(&customers).await?;
        if self.all && self.yes && !self.stored {
            provider.recheck_endpoint(&run.store).await;
        }
        if !self.json {
            self.print_summary(&results);
        }

        let has_failed = results.contains(&RefreshResult::Failed);
        Ok(if has_failed { FAILED } else { DONE })
    }

    fn print_summary(&self, results: &[RefreshResult]) {
        let count = |result| results.iter().filter(|own| **own == result).count();
        let changed = if self.yes { "changed" } else { "would change" };
        let mut parts = vec![format!("{} {changed}", count(RefreshResult::Changed))];
        for (result, words) in [
            (RefreshResult::Unchanged, "unchanged"),
            (RefreshResult::Unreported, "unknown"),
            (RefreshResult::Skipped, "skipped"),
            (RefreshResult::Failed, "failed"),
        ] {
            if count(result) > 0 {
                parts.push(format!("{} {words}", count(result)));
            }
        }
        let customers = counted(results.len(), "customer");
        output::line(&format!("{customers}: {}", parts.join(", ")));

        if count(RefreshResult::Unreported) > 0 {
            output::note(
                "The handler did not say what it changes. Let it return a list of texts, and \
                 upgrade its library.",
            );
        }
        if !self.yes {
            output::note("Nothing was changed. Repeat the command with --yes.");
        }
    }
}

/// Returns the applications that get a source's states.
fn applications_of(
    config: &Config,
    sources: &Sources,
    reader: &CustomerFetcher,
) -> anyhow::Result<Vec<(Destination, Handlers)>> {
    let source = reader.source();
    let mut applications = Vec::new();
    for application in config.applications() {
        let mut effects = source.effects_for(CUSTOMER_STATE);
        if effects.any(|effect| effect.destination() == Some(&application.id.destination)) {
            let client = config.app_client(application, sources)?;
            applications.extend(client.destination.map(|to| (to, client.handlers)));
        }
    }
    Ok(applications)
}

impl RefreshRun<'_> {
    async fn customers(&self) -> anyhow::Result<BTreeSet<CustomerKey>> {
        let Self {
            args,
            reader,
            store,
            ..
        } = self;
        let tenant = args.tenant.as_deref();
        if let Some(id) = args.customer.as_deref().map(str::trim) {
            ensure!(is_usable_id(id), "{id:?} is not the id of a customer");
            return Ok([reader.customer(tenant.unwrap_or_default(), id)].into());
        }

        let _spinner = Spinner::new("listing the customers");
        Ok(if args.stored {
            customers_with_states(store, &args.source, tenant).await?
        } else {
            reader.list_customers(store, tenant).await?
        })
    }

    /// Refreshes the customers, and prints each that has changed or failed.
    async fn refresh_all(
        &self,
        customers: &BTreeSet<CustomerKey>,
    ) -> anyhow::Result<Vec<RefreshResult>> {
        let refreshed = stream::iter(customers).map(|customer| self.refresh(customer));
        let mut refreshed = refreshed.buffer_unordered(CUSTOMERS_AT_ONCE);
        let mut results = Vec::new();
        let mut outage_failures = 0;

        while let Some(customer) = refreshed.next().await {
            results.push(customer.result);
            if self.args.json {
                output::json_line(&customer)?;
            } else if let Some(error) = &customer.error {
                output::line(&format!("{}  {error}", customer.customer));
            } else if !customer.changes.is_empty() {
                output::line(&format!(
                    "{}  {}",
                    customer.customer,
                    customer.changes.join("; ")
                ));
            }
            if results.len() % 100 == 0 {
                output::progress(&format!("{} of {}", results.len(), customers.len()));
            }

            outage_failures = if customer.is_outage {
                outage_failures + 1
            } else {
                0
            };
            if outage_failures == MAX_OUTAGE_FAILURES {
                bail!(
                    "stopped after {} of {} customers, because the last {MAX_OUTAGE_FAILURES} \
                     failed; it is safe to repeat the command",
                    results.len(),
                    customers.len()
                );
            }
        }
        Ok(results)
    }

    async fn refresh(&self, customer: &CustomerKey) -> RefreshedCustomer {
        let mut refreshed = RefreshedCustomer {
            customer: customer.id.clone(),
            tenant: customer.scope.clone(),
            result: RefreshResult::Skipped,
            changes: Vec::new(),
            error: None,
            is_outage: false,
        };
        match self.state_of(customer).await {
            Ok(fresh) => self.call_applications(&fresh, &mut refreshed).await,
            Err(ReadError::Erased) if self.args.all => {}
            Err(error) => {
                let is_own = matches!(
                    error,
                    ReadError::Unknown | ReadError::Unreadable(_) | ReadError::Behind
                );
                refreshed.fail(error.to_string(), !is_own);
            }
        }
        refreshed
    }

    /// Gets a customer's state. With `--yes`, it also stores the copy that the server sends later.
    async fn state_of(&self, customer: &CustomerKey) -> Result<FreshState, ReadError> {
        let Self {
            args,
            reader,
            store,
            ..
        } = self;
        let fresh = if args.stored {
            let missing = || ReadError::Unreadable("no state is stored; leave out --stored".into());
            reader
                .read_stored(store, customer)
                .await?
                .ok_or_else(missing)?
        } else {
            let urgency = if args.all {
                Urgency::Bulk
            } else {
                Urgency::Refresh
            };
            reader.read_now(store, customer, urgency, None).await?
        };

        if args.yes {
            let timeouts = self.applications.iter().map(|(_, app)| app.timeout());
            reader
                .store_copy(store, &fresh, timeouts.sum::<Duration>())
                .await?;
        }
        Ok(fresh)
    }

    async fn call_applications(&self, fresh: &FreshState, refreshed: &mut RefreshedCustomer) {
        let source = self.reader.source();
        let applications = self.applications.iter();
        for (to, handlers) in applications.filter(|(to, _)| fresh.state.goes_to(source, &to.id)) {
            let event = fresh.state.for_app(source, to, &self.sources);
            let reply = if self.args.yes {
                Ok(handlers.run_all(&event).await)
            } else {
                handlers.ask(&event, &LibraryAction::Rollback).await
            };
            match reply.map(|reply| reply.result) {
                Ok(Ok(answer)) => refreshed.add(&answer),
                Ok(Err(failure)) => {
                    let is_outage = failure.reason == Reason::DestinationUnavailable;
                    refreshed.fail(failure.message, is_outage);
                }
                Err(too_old) => refreshed.fail(too_old.to_string(), true),
            }
        }
    }
}

impl RefreshedCustomer {
    /// Adds what the handlers of one application have done.
    fn add(&mut self, answer: &AppAnswer) {
        let changes = answer.changes();
        let result = match (answer.reason, &changes) {
            (Some(Reason::NoEffect), _) => return self.fail(answer.summary.clone(), true),
            (Some(Reason::OlderTime | Reason::Unchanged), _) => RefreshResult::Skipped,
            (_, None) => RefreshResult::Unreported,
            (_, Some(changes)) if changes.is_empty() => RefreshResult::Unchanged,
            (_, Some(_)) => RefreshResult::Changed,
        };
        self.result = self.result.max(result);
        self.changes.extend(changes.into_iter().flatten());
    }

    fn fail(&mut self, error: String, is_outage: bool) {
        self.result = RefreshResult::Failed;
        self.error = Some(error);
        self.is_outage = is_outage;
    }
}
