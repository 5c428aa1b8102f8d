//! Reads what became of the demo's requests, and finds every result that is wrong.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use sekali_db::error::{Result, StepContext as _};
use sekali_db::{Conn, Store, Transaction};
use sekali_engine::store::EventFilter;
use sekali_model::facts::EventOrigin;
use sekali_status::reports::{EventRow, ListEvents, ReadDepth, ResultKind};

use super::business::{CustomerRows, Customers};
use super::patience::Patience;
use super::requests::{DemoTraffic, RequestKind};
use super::research::Documents;
use super::sender::DemoAnswer;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// More than the demo sends, so that a list of the stored events would show any surplus.
const MAX_EVENTS: i64 = 1_000;

/// The contents of the application's tables.
#[derive(Clone, Default)]
pub(super) struct DemoData {
    pub(super) customers: Customers,
    pub(super) documents: Documents,
}

/// What the demo sent, and what came of it.
pub(super) struct DemoOutcome {
    pub(super) stripe: DemoTraffic,
    pub(super) research: DemoTraffic,
    /// The answers to the requests of `stripe` and `research`.
    pub(super) answers: Vec<DemoAnswer>,
    pub(super) ticket_answers: Vec<DemoAnswer>,
    pub(super) tickets_opened: u64,
    /// How the event whose webhook was never sent has reached the store.
    pub(super) lost_event_origin: EventOrigin,
    /// The id and the result of each stored event.
    pub(super) results: Vec<(String, ResultKind)>,
    pub(super) expected: DemoData,
    /// What Sekali has written.
    pub(super) found: DemoData,
    /// What the plain handler has written.
    pub(super) plain: DemoData,
}

impl DemoData {
    pub(super) fn credits(&self) -> i64 {
        self.customers.values().map(|rows| rows.credits).sum()
    }

    /// Counts the subscriptions that have the expected status and price.
    pub(super) fn right_subscriptions(&self, expected: &Self) -> usize {
        let right = expected.customers.iter().filter(|(id, rows)| {
            let own = self.customers.get(*id);
            own.is_some_and(|own| own.subscription == rows.subscription)
        });
        right.count()
    }

    /// Counts the documents that have the expected values, or are rightly absent.
    pub(super) fn right_documents(&self, expected: &Self) -> usize {
        let ids = expected.documents.keys();
        ids.filter(|id| self.document(id) == expected.document(id))
            .count()
    }

    fn document(&self, id: &str) -> Option<&Vec<String>> {
        self.documents.get(id)?.as_ref()
    }

    /// Describes each customer and document that has other values, is missing, or should not exist.
    fn differences(&self, expected: &Self) -> Vec<String> {
        let mut errors = Vec::new();
        for id in BTreeSet::from_iter(self.customers.keys().chain(expected.customers.keys())) {
            let found = self.customers.get(id);
            let right = expected.customers.get(id);
            if found != right {
                errors.push(format!("{id}: expected {right:?}, found {found:?}"));
            }
        }

        for id in BTreeSet::from_iter(self.documents.keys().chain(expected.documents.keys())) {
            let found = self.document(id);
            let right = expected.document(id);
            if found != right {
                errors.push(format!("{id}: expected {right:?}, found {found:?}"));
            }
        }
        errors
    }
}

impl DemoOutcome {
    /// Describes everything that Sekali got wrong.
    pub(super) fn errors(&self) -> Vec<String> {
        let mut errors = self.found.differences(&self.expected);

        for (kind, reply) in &self.answers {
            // Either of two parallel twins may arrive first, and the other is the duplicate.
            let right_outcomes = if kind.is_attack() {
                ["rejected_signature", "rejected_timestamp"]
            } else {
                ["accepted", "duplicate"]
            };
            if !right_outcomes.contains(&&*reply.outcome) {
                errors.push(format!("a {kind:?} request got {}", reply.outcome));
            }
        }

        // The ticket and the lost event are stored too.
        let is_first = |kind| matches!(kind, RequestKind::New | RequestKind::Late);
        let event_count = self.stripe.count(is_first) + self.research.count(is_first) + 2;
        if self.results.len() != event_count {
            let stored = self.results.len();
            errors.push(format!("{stored} events are stored, and not {event_count}"));
        }
        for (id, result) in &self.results {
            if !matches!(result, ResultKind::Done | ResultKind::Late) {
                errors.push(format!("the result of {id} is: {result}"));
            }
        }
        if self.lost_event_origin != EventOrigin::Reconciled {
            errors.push("the lost event was not read from Stripe's log".to_owned());
        }

        if self.tickets_opened != 1 {
            errors.push(format!("{} tickets were opened", self.tickets_opened));
        }
        for (_, reply) in &self.ticket_answers {
            if reply.status != Some(200) || reply.body != r#"{"ticket":1}"# {
                errors.push(format!("the request for a ticket got {:?}", reply.body));
            }
        }
        errors
    }
}

/// Waits until an event of Stripe is stored and meets a condition, and returns it.
pub(super) async fn wait_for_event(
    store: &Store,
    id: &str,
    condition: impl Fn(&EventRow) -> bool,
) -> anyhow::Result<EventRow> {
    let filter = EventFilter {
        id_prefix: Some(id.to_owned()),
        ..EventFilter::default()
    };

    let mut patience = Patience::new(0, Instant::now());
    loop {
        let events = read_events(store, filter.clone()).await?;
        if let Some(event) = events.into_iter().find(&condition) {
            return Ok(event);
        }
        patience
            .check(0, Instant::now())
            .with_context(|| format!("the event {id} did not get its expected result"))?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until all events are applied, and all messages are sent.
pub(super) async fn wait_until_idle(store: &Store) -> anyhow::Result<()> {
    let mut patience = Patience::new(0, Instant::now());
    loop {
        let depth = store.read(ReadDepth).await?;
        let queues = depth.sources.values().chain(depth.destinations.values());
        let pending: u64 = queues.map(|queue| queue.pending.unsigned_abs()).sum();
        if pending == 0 {
            return Ok(());
        }
        patience
            .check(pending, Instant::now())
            .with_context(|| format!("{pending} events or messages are still waiting"))?;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Reads the id and the result of each stored event.
pub(super) async fn read_results(store: &Store) -> Result<Vec<(String, ResultKind)>> {
    let events = read_events(store, EventFilter::default()).await?;
    let results = events
        .into_iter()
        .map(|event| (event.event_id, event.result.kind));
    Ok(results.collect())
}

async fn read_events(store: &Store, filter: EventFilter) -> Result<Vec<EventRow>> {
    let list = ListEvents {
        filter,
        before_seq: None,
        limit: MAX_EVENTS,
    };
    Ok(store.read(list).await?.events)
}

/// Reads the tables that Sekali has written.
pub(super) struct ReadDemoData;

impl Transaction for ReadDemoData {
    type Output = DemoData;
    const STEP: &'static str = "read the result";

    async fn run(&self, conn: &mut Conn<'_>) -> Result<DemoData> {
        const CUSTOMERS: &str = "select c.id, c.email, s.status, s.price, \
            (select count(*) from stripe_invoices i where i.customer = c.id and i.status = 'paid') \
            as paid_invoices, coalesce(a.credits, 0) as credits from stripe_customers c \
            left join stripe_subscriptions s on s.customer = c.id \
            left join accounts a on a.customer = c.id";
        const DOCUMENTS: &str = "select entity_id, current_source_version, last_event_id, \
            source_url, source_content_hash, summary, updated_at from research_documents";

        let customers = conn.query(CUSTOMERS, &[], |row| {
            let status: Option<String> = row.get("status")?;
            let rows = CustomerRows {
                email: row.get("email")?,
                subscription: status.zip(row.get("price")?),
                paid_invoices: row.get("paid_invoices")?,
                credits: row.get("credits")?,
            };
            Ok((row.get("id")?, rows))
        });
        let customers = customers.await.step(Self::STEP)?;

        let documents = conn.query(DOCUMENTS, &[], |row| {
            let columns = vec![
                row.get::<i64>("current_source_version")?.to_string(),
                row.get("last_event_id")?,
                row.get("source_url")?,
                row.get("source_content_hash")?,
                row.get("summary")?,
                row.get("updated_at")?,
            ];
            Ok((row.get("entity_id")?, Some(columns)))
        });
        let documents = documents.await.step(Self::STEP)?;

        Ok(DemoData {
            customers: Customers::from_iter(customers),
            documents: Documents::from_iter(documents),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::super::business::Business;
    use super::super::research;
    use super::*;
    use sekali_try::traffic::SendReply;

    fn answer(kind: RequestKind, outcome: &str, body: &'static str) -> DemoAnswer {
        let reply = SendReply {
            status: Some(200),
            outcome: outcome.to_owned(),
            body: body.into(),
            took: Duration::ZERO,
        };
        (kind, reply)
    }

    fn right_outcome() -> DemoOutcome {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut business = Business::default();
        let story = business.whole_story(&mut rng);
        let events = research::events().unwrap();
        let event_count = story.all_events().len() + events.len() + 1;
        let expected = DemoData {
            customers: business.rows(),
            documents: research::final_documents().unwrap(),
        };
        DemoOutcome {
            stripe: DemoTraffic::of_story(&story, &mut rng),
            research: DemoTraffic::of_research(events, &mut rng),
            answers: vec![answer(RequestKind::Forged, "rejected_signature", "")],
            ticket_answers: vec![answer(RequestKind::Duplicate, "-", r#"{"ticket":1}"#)],
            tickets_opened: 1,
            lost_event_origin: EventOrigin::Reconciled,
            results: vec![("evt".to_owned(), ResultKind::Done); event_count],
            found: expected.clone(),
            plain: DemoData::default(),
            expected,
        }
    }

    fn bakery(outcome: &mut DemoOutcome) -> &mut CustomerRows {
        outcome.found.customers.get_mut("cus_bakery").unwrap()
    }

    #[test]
    fn each_wrong_result_is_an_error() {
        assert_eq!(right_outcome().errors(), [""; 0]);

        let faults: [fn(&mut DemoOutcome); 12] = [
            |outcome| bakery(outcome).credits += 100,
            |outcome| bakery(outcome).paid_invoices -= 1,
            |outcome| bakery(outcome).subscription = None,
            |outcome| outcome.found.documents.clear(),
            |outcome| drop(outcome.found.documents.insert("x".into(), Some(vec![]))),
            |outcome| outcome.answers[0].1.outcome = "accepted".to_owned(),
            |outcome| outcome.answers[0].0 = RequestKind::New,
            |outcome| outcome.results.push(outcome.results[0].clone()),
            |outcome| outcome.results[0].1 = ResultKind::Failed,
            |outcome| outcome.lost_event_origin = EventOrigin::Webhook,
            |outcome| outcome.tickets_opened = 2,
            |outcome| outcome.ticket_answers[0].1.body = r#"{"ticket":2}"#.into(),
        ];
        for (number, fault) in faults.into_iter().enumerate() {
            let mut outcome = right_outcome();
            fault(&mut outcome);
            assert!(!outcome.errors().is_empty(), "fault {number}");
        }
    }
}
