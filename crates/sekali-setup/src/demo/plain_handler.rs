//! A model of the handler that people write first. It checks a request's signature and timestamp,
//! and then writes what the request says.
//!
//! It remembers no ids, compares no versions and never calls the provider. It runs in memory and
//! takes one request at a time, so it has no races or crashes, which a real one would add.

use serde_json::Value;

use super::business::{CREDITS_PER_INVOICE, CustomerRows};
use super::check::DemoData;
use super::requests::{DemoRequest, DemoSource};
use super::research::text;

/// Where a research event has the columns that the demo checks.
const COLUMNS: [&str; 6] = [
    "/entity/source_version",
    "/event_id",
    "/source/url",
    "/source/content_hash",
    "/data/summary",
    "/occurred_at",
];

/// Handles requests in the given order, and returns the resulting data.
pub(super) fn run<'r>(requests: impl Iterator<Item = &'r DemoRequest>) -> DemoData {
    let mut data = DemoData::default();
    for request in requests.filter(|request| !request.kind.is_attack()) {
        let body = request.event.json();
        let id = request.event.subject.clone();
        match request.event.source {
            DemoSource::Stripe => write_customer(data.customers.entry(id).or_default(), &body),
            DemoSource::Research => *data.documents.entry(id).or_default() = document(&body),
            DemoSource::Tickets => {}
        }
    }
    data
}

fn write_customer(rows: &mut CustomerRows, body: &Value) {
    let object = &body["data"]["object"];
    if body["type"] == "invoice.paid" {
        rows.paid_invoices += 1;
        rows.credits += CREDITS_PER_INVOICE;
    } else if object["object"] == "subscription" {
        let price = &object["items"]["data"][0]["price"]["id"];
        rows.subscription = Some((text(&object["status"]), text(price)));
    } else if object["object"] == "customer" {
        rows.email = Some(text(&object["email"]));
    }
}

/// Returns a document's columns, unless the event retracts it.
fn document(body: &Value) -> Option<Vec<String>> {
    if body["event_type"] == "research.document.retracted" {
        return None;
    }
    let columns = COLUMNS.map(|path| body.pointer(path).map(text).unwrap_or_default());
    Some(columns.to_vec())
}

#[cfg(test)]
mod tests {
    use super::super::business::Business;
    use super::super::requests::{DemoTraffic, RequestKind};
    use super::super::research;
    use super::*;

    /// If the model were wrong even then, the demo would blame duplicates and order for a fault of
    /// its own.
    #[test]
    fn it_is_right_if_every_event_arrives_once_and_in_order() {
        let mut business = Business::default();
        let story = business.whole_story(&mut fastrand::Rng::with_seed(1));
        let documents = research::events().unwrap();
        let events = story.all_events().into_iter().chain(&documents);
        let requests =
            Vec::from_iter(events.map(|event| DemoRequest::new(RequestKind::New, event)));

        let data = run(requests.iter());
        assert_eq!(data.customers, business.rows());
        assert_eq!(data.documents, research::final_documents().unwrap());
    }

    #[test]
    fn it_gets_subscriptions_and_credits_wrong_with_any_seed() {
        for seed in 0..50 {
            let mut rng = fastrand::Rng::with_seed(seed);
            let mut business = Business::default();
            let story = business.whole_story(&mut rng);
            let found = run(DemoTraffic::of_story(&story, &mut rng).requests());
            let expected = DemoData {
                customers: business.rows(),
                ..DemoData::default()
            };

            assert_eq!(found.right_subscriptions(&expected), 8, "seed {seed}");
            assert_eq!(found.credits() - expected.credits(), 500, "seed {seed}");
        }
    }
}
