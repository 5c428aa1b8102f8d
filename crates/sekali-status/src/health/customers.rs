//! Detects the customers whose state is behind their events, for sources with `fetch_customers`.

use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction, Value, from_row};
use sekali_model::clock::millis;
use sekali_model::text::{counted, shell_word};
use sekali_model::timings;

use super::{DetectedProblem, HealthFacts, HealthProblem, HealthSettings, ProblemKind};
use crate::watch::event_types::{Dismissal, Dismissals, ReadDismissed, is_dismissed};

/// The most customers that a problem names.
const MAX_NAMED: usize = 10;
/// The most customers that are counted.
const MAX_COUNTED: i64 = 100_000;
/// The name under which a dismissal is stored. It covers the events up to its time.
const CAUSE: &str = "customers behind";

/// The customers of one source who wait for a read, the longest wait first.
pub(super) struct WaitingCustomers {
    source: String,
    customers: Vec<WaitingCustomer>,
}

struct WaitingCustomer {
    /// The customer's id, or that of the object which names the customer.
    id: String,
    first_asked_at: i64,
    last_asked_at: i64,
    problem: Option<String>,
}

pub(super) async fn read(
    store: &Store,
    settings: &HealthSettings,
) -> Result<Vec<WaitingCustomers>> {
    let mut all = Vec::new();
    for source in settings
        .built_sources()
        .filter(|source| source.customer_reads.is_some())
    {
        let source = source.id.to_string();
        let mut customers = store.read(ReadWaiting(source.clone())).await?;
        if !customers.is_empty() {
            let dismissed = store
                .read(ReadDismissed)
                .await?
                .remove(&source)
                .unwrap_or_default();
            customers.retain(|own| !is_dismissed(&dismissed, CAUSE, 0, Some(own.last_asked_at)));
        }
        all.push(WaitingCustomers { source, customers });
    }
    Ok(all)
}

pub(super) fn detect(
    health: &HealthFacts,
    all: &[WaitingCustomers],
    settings: &HealthSettings,
) -> Vec<DetectedProblem> {
    let now_ms = health.traffic.now_ms;
    let found = all
        .iter()
        .filter_map(|waiting| waiting.detect(now_ms, millis(settings.backlog)));
    found.collect()
}

impl WaitingCustomers {
    fn detect(&self, now_ms: i64, backlog_ms: i64) -> Option<DetectedProblem> {
        let waited_ms = |customer: &WaitingCustomer| now_ms - customer.first_asked_at;
        let is_behind =
            |own: &&WaitingCustomer| own.problem.is_some() || waited_ms(own) > backlog_ms;
        let behind = Vec::from_iter(self.customers.iter().filter(is_behind));
        let longest = behind.first()?;

        let count = behind.len();
        let text = format!(
            "source {} is behind with {}",
            self.source,
            counted(count, "customer")
        );
        let cause = behind
            .iter()
            .find_map(|customer| customer.problem.as_deref());
        let cause = cause.unwrap_or(
            "their events come faster than they are read, or no node has the role to read them",
        );
        if waited_ms(longest) < timings::FAILING_AFTER.ms() {
            return Some(DetectedProblem::Note(format!("{text}: {cause}")));
        }

        let advice = format!(
            "{cause}. `sekali refresh {} CUSTOMER --yes` reads one customer now",
            shell_word(&self.source)
        );
        let dismissal = Dismissal::Found {
            cause: CAUSE.to_owned(),
            count: 0,
            at: behind.iter().map(|customer| customer.last_asked_at).max()?,
        };
        let ids = Vec::from_iter(behind.iter().take(MAX_NAMED).map(|customer| &*customer.id));
        let kind = ProblemKind::CustomersBehind;
        let problem = HealthProblem {
            error: Some(format!("customers: {}", ids.join(", "))),
            ..HealthProblem::new(
                kind,
                &self.source,
                count as i64,
                longest.first_asked_at,
                text,
            )
        };
        Some(
            problem
                .with_dismissal(Dismissals::from_iter([dismissal]), &advice)
                .into(),
        )
    }
}

/// Reads the customers of a source for whom a read was asked.
struct ReadWaiting(String);

impl Transaction for ReadWaiting {
    type Output = Vec<WaitingCustomer>;
    const STEP: &'static str = "read the customers that are behind";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<Self::Output> {
        const WAITING: &str = "select coalesce(customer_id, linked_id) as id, min(asked_at) as first_asked_at, \
            max(asked_at) as last_asked_at, max(problem) as problem from webhook_customer_reads where source = ? \
            group by scope, coalesce(customer_id, linked_id) order by first_asked_at limit ?";
        let values = [Value::Text(&self.0), MAX_COUNTED.into()];
        let rows = conn.query(WAITING, &values, |row| {
            Ok(from_row!(row => WaitingCustomer { id, first_asked_at, last_asked_at, problem }))
        });
        rows.await.step(Self::STEP)
    }
}
