use std::cell::Cell;
use std::convert::Infallible;

use super::*;
use crate::rules::states::ConfiguredTieBreakers;
use crate::rules::states::tests::{states, update};

/// What the user's row has in its column `status` when the last event arrives.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Status {
    /// The value that the earlier events left.
    AsWritten,
    /// PAID or SHIPPED, which the application wrote.
    PaidByShop,
}

use Status::{AsWritten, PaidByShop};

/// Each case has the events in their order of arrival, the row's status, and what the last event
/// does.
///
/// An event is an attempt, a state and a time. Every event gives `status` a value.
/// One with `+` also gives `reason` one.
#[rustfmt::skip]
const CASES: &[(&str, Status, &str)] = &[
    // One attempt.
    ("a pending 1", AsWritten, "own values"),
    ("a pending 1, a capture 2", AsWritten, "own values"),
    ("a capture 2, a pending 1", AsWritten, "own values"),

    // Several attempts.
    ("a expire 1, b capture 2", AsWritten, "own values"),
    ("a expire 9, b capture 2", AsWritten, "own values"),
    ("a capture 1, b expire 2", AsWritten, "record only, a capture wins"),
    ("a capture 1, b pending 2", AsWritten, "record only, a capture wins"),
    ("a capture 2, b capture 1", AsWritten, "record only, a capture wins"),
    ("a refund 1, b pending 2", AsWritten, "record only, a refund wins"),
    ("a pending 1, b pending 2, b expire 3", AsWritten, "write status from a pending"),
    ("a capture 1, b capture 2, b refund 3", AsWritten, "write status from a capture"),
    ("a expire 1 +, b capture 2", AsWritten, "write reason from nothing, status from b capture"),
    ("a pending 1 +, b pending 2, a capture 3", AsWritten, "write reason from a pending, status from a capture"),

    // Which events take the money back, and so overwrite SHIPPED.
    ("a capture 1, a refund 2", PaidByShop, "own values, takes money back"),
    ("a capture 1, a partial 2", PaidByShop, "own values"),
    ("a capture 1, a expire 2", PaidByShop, "own values, takes money back"),
    ("a expire 2, a capture 1", PaidByShop, "own values, takes money back"),
    ("a refund 2, a capture 1", PaidByShop, "own values"),
    ("a capture 1, a refund 2, a refund 2", PaidByShop, "own values, takes money back"),
    ("a capture 1, b partial 2, a refund 3", PaidByShop, "write status from b partial"),
    ("a capture 1, b pending 2, a expire 3", PaidByShop, "write status from b pending, takes money back"),
    ("a refund 5, b refund 4", PaidByShop, "write status from a refund, takes money back"),
    ("a refund 5, b refund 4", AsWritten, "record only, a refund wins"),
    ("a refund 5, b refund 4, b refund 4", PaidByShop, "record only, a refund wins"),

    // A payment that no event has reported.
    ("a expire 1", PaidByShop, "paid elsewhere"),
    ("a pending 1", PaidByShop, "paid elsewhere"),
    ("a pending 1, a pending 1", PaidByShop, "paid elsewhere"),
    ("a pending 1, b pending 2, b expire 3", PaidByShop, "paid elsewhere"),
    ("a capture 1, a expire 2, a expire 2", PaidByShop, "paid elsewhere"),
    ("a capture 1", PaidByShop, "own values"),
    ("a pending 2, b expire 1", PaidByShop, "record only, a pending wins"),
];

#[test]
fn each_event_does_what_the_table_says() {
    for (events, status, expected) in CASES {
        let outcome = last_outcome(events, &UserRow::new(*status));
        assert_eq!(outcome, *expected, "{events}, {status:?}");
    }
}

#[test]
fn the_row_is_read_only_if_it_can_change_the_decision() {
    for (events, is_read) in [
        ("a pending 1, a capture 2", false),
        ("a capture 1, b expire 2", false),
        ("a capture 1, a refund 2", false),
        ("a pending 1", true),
        ("a refund 5, b refund 4", true),
    ] {
        let row = UserRow::new(AsWritten);
        last_outcome(events, &row);
        assert_eq!(row.was_read.get(), is_read, "{events}");
    }
}

struct UserRow {
    status: Status,
    was_read: Cell<bool>,
}

impl UserRow {
    fn new(status: Status) -> Self {
        Self {
            status,
            was_read: Cell::new(false),
        }
    }
}

impl<'s> StateColumns<'s> for UserRow {
    type Error = Infallible;

    fn paid_elsewhere(&self) -> Result<Option<&'s str>, Infallible> {
        self.was_read.set(true);
        Ok((self.status == PaidByShop).then_some("status"))
    }

    fn showing_payment(&self) -> Result<Vec<&'s str>, Infallible> {
        Ok(Vec::from_iter(self.paid_elsewhere()?))
    }
}

/// Applies all events but the last to a row that only Sekali writes, and describes what the last
/// one does.
fn last_outcome(events: &str, row: &UserRow) -> String {
    let columns = ["reason", "status"].map(str::to_owned);
    let mut events: Vec<PaymentUpdate> = events.split(", ").map(parse).collect();
    let event = events.pop().unwrap();
    let add = |history: &mut PaymentHistory, update| {
        let tie_breakers = ConfiguredTieBreakers::default();
        history.add(update, &states(), tie_breakers, Origin::is_newer);
    };

    let mut history_before = PaymentHistory::default();
    for earlier in &events {
        add(&mut history_before, earlier);
    }
    let mut origins = RowOrigins::default();
    if let Some(winner) = history_before.winning_update() {
        for column in &columns {
            let origin = history_before.origin_of(&winner.attempt, column);
            origins.set_column(column, origin.cloned());
        }
    }

    let mut history = history_before.clone();
    add(&mut history, &event);
    let payment_events: Vec<_> = events.iter().map(|event| event.origin.clone()).collect();
    let facts = PaymentFacts {
        event: &event,
        history_before: &history_before,
        history: &history,
        origins: &origins,
        payment_events: &payment_events,
        columns: &columns,
    };
    let Ok(case) = classify(&facts, row);
    describe(&case)
}

fn parse(event: &str) -> PaymentUpdate {
    let words: Vec<&str> = event.split(' ').collect();
    let mut update = update(words[0], words[1], Some(words[2].parse().unwrap()));
    if words.contains(&"+") {
        update.columns.push("reason".to_owned());
    }
    update
}

fn describe(case: &PaymentCase<'_, '_>) -> String {
    let suffix = |takes_money_back: bool| {
        if takes_money_back {
            ", takes money back"
        } else {
            ""
        }
    };
    match case {
        PaymentCase::WriteOwnValues { takes_money_back } => {
            format!("own values{}", suffix(*takes_money_back))
        }
        PaymentCase::RecordOnly { winner } => {
            format!("record only, {} wins", winner.origin.position.event_id)
        }
        PaymentCase::WriteWinner {
            changes,
            takes_money_back,
            ..
        } => {
            let changes: Vec<String> = changes.iter().map(describe_change).collect();
            format!("write {}{}", changes.join(", "), suffix(*takes_money_back))
        }
        PaymentCase::PaidElsewhere { .. } => "paid elsewhere".to_owned(),
    }
}

fn describe_change(change: &OriginChange<'_>) -> String {
    match &change.origin {
        Some(origin) => format!("{} from {}", change.column, origin.position.event_id),
        None => format!("{} from nothing", change.column),
    }
}
