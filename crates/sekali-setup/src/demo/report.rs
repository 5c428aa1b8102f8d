//! Prints the demo's result, on one screen of 24 lines and 80 columns. The README shows its start.

use sekali_terminal::output;

use super::check::{DemoData, DemoOutcome};
use super::requests::{DemoTraffic, RequestKind};

/// The most errors that are printed.
const MAX_ERRORS: usize = 10;

/// Prints the result. Returns whether all of it is right.
pub(super) fn print(outcome: &DemoOutcome) -> bool {
    let errors = outcome.errors();
    print_business(outcome);
    if !errors.is_empty() {
        output::line("");
        for error in errors.iter().take(MAX_ERRORS) {
            output::line(&format!("error: {error}"));
        }
        output::line("\nThe demo FAILED. Its data is kept in the folder above.");
        return false;
    }

    output::lines(
        "\n   Sekali kept a mirror of Stripe in SQL tables, and added 100 credits once for\n   \
         each paid invoice. It found the lost webhook in Stripe's log of events.\n   \
         The plain handler is a model. It checks the signature, and writes what comes.",
    );
    print_research(outcome);
    print_ticket(outcome);
    output::line("\nSekali's results are exactly the expected ones.");
    true
}

fn print_business(outcome: &DemoOutcome) {
    let expected = &outcome.expected;
    let customers = expected.customers.len();
    output::lines(&format!(
        "\n1. A subscription business with {customers} customers. \
         They and Stripe are simulated.\n   \
         {}, and 1 never came.\n",
        mishaps(&outcome.stripe),
    ));

    let row = |name: &str, subscriptions: &str, credits: &str| {
        output::line(&format!("   {name:<15}{subscriptions:>21}{credits:>10}"));
    };
    let data_row = |name: &str, data: &DemoData| {
        let right = format!("{} of {customers}", data.right_subscriptions(expected));
        row(name, &right, &data.credits().to_string());
    };
    row("", "correct subscriptions", "credits");
    data_row("expected", expected);
    data_row("Sekali", &outcome.found);
    data_row("plain handler", &outcome.plain);
}

fn print_research(outcome: &DemoOutcome) {
    let expected = &outcome.expected;
    let events = outcome
        .research
        .count(|kind| matches!(kind, RequestKind::New | RequestKind::Late));
    output::lines(&format!(
        "\n2. {events} real events about public research documents, from a simulated sender.\n   \
         {}.\n   \
         Sekali has {} of {} documents right, and the plain handler has {}.",
        mishaps(&outcome.research),
        outcome.found.right_documents(expected),
        expected.documents.len(),
        outcome.plain.right_documents(expected),
    ));
}

fn print_ticket(outcome: &DemoOutcome) {
    if let Some((_, last)) = outcome.ticket_answers.last() {
        output::line(&format!(
            "\n3. A request sent {} times ran once. Each got the stored response {}.",
            outcome.ticket_answers.len(),
            String::from_utf8_lossy(&last.body),
        ));
    }
}

/// Says what went wrong on the way to the receiver.
fn mishaps(traffic: &DemoTraffic) -> String {
    format!(
        "{} webhooks came twice, {} came late, {} were forged",
        traffic.count(|kind| kind == RequestKind::Duplicate),
        traffic.count(|kind| kind == RequestKind::Late),
        traffic.count(RequestKind::is_attack),
    )
}
