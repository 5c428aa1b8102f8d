//! `init` learns from rows which field a column copies, and never what a word means.

use serde_json::{Value, json};

use super::Setup;
use super::guesses::at_terminal;
use crate::docs::manual;
use crate::support::{Kind, TestStore, assert_has, on_each_server};

on_each_server! {
    an_enum_with_the_providers_words_is_a_copy;
}

const SUBSCRIPTIONS: &str =
    "--preset stripe --environment any --table teams --object subscription --sample events.jsonl";
const CHECKOUTS: &str = "--preset stripe --environment any --table teams --object checkout_session --sample events.jsonl";

/// Some rows: the provider's state, the column's value in SQL, and the number of such rows.
type Rows<'r> = &'r [(&'r str, &'r str, usize)];

/// Builds an event for a subscription, or for a checkout if the state is written as
/// `status:payment_status`.
fn event(number: usize, state: &str) -> String {
    let id = format!("id_{number}");
    let (event_type, object) = match state.split_once(':') {
        Some((status, payment)) => (
            "checkout.session.completed",
            json!({ "id": id, "object": "checkout.session", "status": status, "payment_status": payment }),
        ),
        None => (
            "customer.subscription.updated",
            json!({ "id": id, "object": "subscription", "status": state }),
        ),
    };
    let event = json!({
        "id": format!("evt_{number}"), "type": event_type, "created": 1_767_225_600, "data": { "object": object },
    });
    format!("{event}\n")
}

/// Creates a table with this column, its rows, and a sample with an event for each row.
fn with_rows<'s>(store: &'s TestStore, column: &str, rows: Rows<'_>) -> Setup<'s> {
    let schema = format!(
        "create table teams (stripe_id varchar(64) primary key, {column}, livemode boolean)"
    );
    let setup = Setup::new(store, &schema);
    let each_row = rows
        .iter()
        .flat_map(|(state, value, count)| std::iter::repeat_n((state, value), *count));
    let (values, events): (Vec<String>, String) = each_row
        .enumerate()
        .map(|(n, (state, value))| (format!("('id_{n}', {value}, null)"), event(n, state)))
        .unzip();
    store.run(&format!("insert into teams values {}", values.join(", ")));
    setup.write("events.jsonl", &events);
    setup
}

/// Deletes the marks, and returns the row that an event with this state then creates.
fn row_after(setup: &Setup<'_>, state: &str) -> Value {
    setup.folder.confirm_guesses("sekali.toml");
    setup.store.run("delete from teams");
    setup.write("1.json", &event(0, state));
    setup.test("--json 1.json").expect(0, &[]).json()["rows"]["teams"][0].clone()
}

/// Checks that a column has a mark, that these lines follow it, and that no event writes the
/// column.
#[track_caller]
fn assert_left_to_the_user(setup: &Setup<'_>, column: &str, lines: &[&str]) {
    let file = setup.folder.read("sekali.toml");
    let mark = format!("# sekali-guess: teams.{column} is not written, because it has values of");
    let (_, below) = file.split_once(&mark).expect(&file);
    for line in lines {
        assert_has(below, &format!("\n#   {line}\n"));
    }
    assert!(!file.contains(&format!("\n{column} = ")), "{file}");
}

#[test]
fn a_column_with_the_providers_words_is_a_copy_although_rows_disagree() {
    // The old handler has ignored `past_due`, and has missed every cancellation that the sample
    // shows.
    for (active, trialing, canceled) in [
        ("'active'", "'trialing'", "canceled"),
        ("'ACTIVE'", "'TRIALING'", "CANCELED"),
        ("'Active'", "'Trialing'", "Canceled"),
    ] {
        for missed in [2, 30, 200] {
            let rows = [
                ("active", active, 70),
                ("trialing", trialing, 14),
                ("past_due", active, 4),
                ("canceled", active, missed),
            ];
            let store = TestStore::sqlite();
            let setup = with_rows(&store, "status text", &rows);
            assert_has(&setup.init(SUBSCRIPTIONS), "teams.status ");
            assert_eq!(row_after(&setup, "canceled")["status"], canceled);
        }
    }
}

#[test]
fn a_state_that_no_object_has_any_more_is_still_the_providers_word() {
    let store = TestStore::sqlite();
    let rows = [("active", "'active'", 9), ("canceled", "'paused'", 3)];
    let setup = with_rows(&store, "status text", &rows);
    setup.init(SUBSCRIPTIONS);
    assert_eq!(row_after(&setup, "canceled")["status"], "canceled");
}

fn an_enum_with_the_providers_words_is_a_copy(kind: Kind) {
    let store = TestStore::on(kind);
    let column = if kind == Kind::Postgres {
        store.run("create type standing as enum ('ACTIVE', 'CANCELED')");
        "status standing"
    } else {
        "status enum('ACTIVE', 'CANCELED')"
    };
    let rows = [("active", "'ACTIVE'", 60), ("canceled", "'ACTIVE'", 20)];
    let setup = with_rows(&store, column, &rows);
    assert_has(&setup.init(SUBSCRIPTIONS), "it is an enum");
    assert_eq!(row_after(&setup, "canceled")["status"], "CANCELED");
}

#[test]
fn one_word_of_its_own_leaves_a_state_unwritten_however_few_rows_there_are() {
    for active in [3, 200] {
        let store = TestStore::sqlite();
        let rows = [
            ("active", "'active'", active),
            ("canceled", "'active'", 2),
            ("canceled", "'cancelled'", 1),
        ];
        let setup = with_rows(&store, "status text", &rows);
        setup.init(SUBSCRIPTIONS);
        assert_left_to_the_user(
            &setup,
            "status",
            &[
                &format!(r#""active" is stored as "active" in {active} rows"#),
                r#""canceled" is stored as "active" in 2 rows"#,
                r#""canceled" is stored as "cancelled" in 1 row"#,
                r#""past_due" occurs in no row"#,
            ],
        );
    }
}

#[test]
fn a_flag_a_number_and_a_word_that_follow_the_state_are_not_written() {
    for (column, on, off) in [
        ("has_access boolean", "1", "0"),
        ("rank integer", "7", "3"),
        ("tier text", "'paying'", "'free'"),
    ] {
        let store = TestStore::sqlite();
        let rows = [("active", on, 60), ("unpaid", off, 20), ("canceled", on, 2)];
        let setup = with_rows(&store, column, &rows);
        setup.init(SUBSCRIPTIONS);
        let (name, _) = column.split_once(' ').unwrap();
        let line = format!(
            r#""canceled" is stored as "{}" in 2 rows"#,
            on.trim_matches('\'')
        );
        assert_left_to_the_user(&setup, name, &[&line]);
        assert_eq!(row_after(&setup, "canceled")[name], Value::Null);
    }
}

#[test]
fn a_required_column_with_words_of_its_own_keeps_their_table() {
    let store = TestStore::sqlite();
    let rows = [("active", "'paying'", 60), ("canceled", "'free'", 20)];
    let setup = with_rows(&store, "status text not null", &rows);
    setup.init(SUBSCRIPTIONS);
    let file = setup.folder.read("sekali.toml");
    assert_has(&file, r#"#   "canceled" is stored as "free" in 20 rows"#);
    assert_eq!(row_after(&setup, "active")["status"], "");
}

#[test]
fn a_complete_checkout_is_not_taken_for_a_paid_one() {
    // Every word is Stripe's, but `paid` is one of `payment_status`, and `expired` one of `status`.
    let store = TestStore::sqlite();
    let rows = [
        ("complete:paid", "'paid'", 90),
        ("expired:unpaid", "'expired'", 30),
    ];
    let setup = with_rows(&store, "status text", &rows);
    setup.init(CHECKOUTS);
    let line = r#""complete" is stored as "paid" in 90 rows"#;
    assert_left_to_the_user(&setup, "status", &[line]);
}

#[test]
fn a_column_with_the_words_of_another_field_copies_that_field() {
    // The old handler has taken every complete checkout for paid.
    for pending_debits in [0, 2, 30] {
        let store = TestStore::sqlite();
        let rows = [
            ("complete:paid", "'paid'", 90),
            ("expired:unpaid", "'unpaid'", 30),
            ("complete:unpaid", "'paid'", pending_debits),
        ];
        let setup = with_rows(&store, "status text", &rows);
        setup.init(CHECKOUTS);
        assert_eq!(row_after(&setup, "complete:unpaid")["status"], "unpaid");
    }
}

#[test]
fn a_terminal_shows_the_table_and_the_manuals_filter_completes_the_file() {
    let store = TestStore::sqlite();
    let rows = [("active", "'paying'", 70), ("canceled", "'free'", 8)];
    let setup = with_rows(&store, "status text", &rows);
    let line = r#""canceled" is stored as "free" in 8 rows"#;
    at_terminal(&setup, SUBSCRIPTIONS, &"\n".repeat(6)).expect(0, &[&format!("    {line}")]);
    assert_left_to_the_user(&setup, "status", &[line]);

    let page = manual("reference/columns");
    let filter = page
        .lines()
        .find(|line| line.starts_with("status = { jq = "));
    let file = setup.folder.read("sekali.toml");
    let translated = format!("\n{}\n# status = ", filter.unwrap());
    setup.write("sekali.toml", &file.replace("\n# status = ", &translated));
    assert_eq!(row_after(&setup, "canceled")["status"], "free");

    setup.write("1.json", &event(0, "paused"));
    setup.test("1.json").expect(1, &["unknown status"]);
}

#[test]
fn each_effect_that_could_write_a_state_asks_for_its_translation() {
    // Midtrans also reports payments in BI-SNAP's form, which has no `payment_type`.
    for other_column in ["paid_at timestamp", "payment_type text"] {
        let store = TestStore::sqlite();
        let schema =
            format!("create table orders (order_id text primary key, status text, {other_column})");
        let setup = Setup::new(&store, &schema);
        store.run(
            "insert into orders (order_id, status) values ('o1', 'expired'), ('o2', 'pending')",
        );
        let events = [("o1", "expire"), ("o2", "pending")].map(|(id, state)| {
            json!({ "order_id": id, "transaction_id": format!("t{id}"), "transaction_status": state }).to_string()
        });
        setup.write("events.jsonl", &events.join("\n"));
        setup.init("--preset midtrans --table orders --sample events.jsonl");

        let file = setup.folder.read("sekali.toml");
        let (usual, snap) = file.split_once("(BI-SNAP)").expect(&file);
        assert_has(usual, r#""expire" is stored as "expired" in 1 row"#);
        for effect in [usual, snap] {
            assert_has(effect, "\n# sekali-guess: orders.status is not written");
            assert_has(effect, "# status = { ");
        }
        assert!(!file.contains("\nstatus = "), "{file}");
    }
}
