//! Compares the reference pages with the program.
//! `links` follows all links, and `guide` runs the walkthroughs.

use std::collections::BTreeSet;
use std::fs;

use sekali_model::reason::{Detail, Reason};

use crate::forwarded::APPLICATION_SECRET;
use crate::released::receiver_with_a_history;
use crate::support::{ROOT, Server, Start};

mod accepted;
mod comments;
mod links;

/// Reads a file of the repository.
pub(crate) fn read(path: &str) -> String {
    fs::read_to_string(format!("{ROOT}/{path}")).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Reads a page of the manual, such as `use/table`.
pub(crate) fn manual(name: &str) -> String {
    read(&format!("docs/{name}.md"))
}

/// Returns the text below a second-level heading, with its subsections.
pub(crate) fn section<'p>(page: &'p str, title: &str) -> &'p str {
    page.split("\n## ")
        .find_map(|section| section.strip_prefix(title)?.strip_prefix('\n'))
        .unwrap_or_else(|| panic!("the page has no section {title:?}"))
}

/// Returns the cells of each table row that starts with a name in backticks.
fn rows(text: &str) -> impl Iterator<Item = Vec<&str>> {
    text.lines()
        .filter(|line| line.starts_with("| `"))
        .map(|line| line.trim_matches('|').split('|').map(str::trim).collect())
}

/// Returns the names in backticks.
fn names(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

#[track_caller]
fn assert_listed(what: &str, listed: &BTreeSet<String>, real: &BTreeSet<String>) {
    let add: Vec<_> = real.difference(listed).collect();
    let remove: Vec<_> = listed.difference(real).collect();
    assert!(
        add.is_empty() && remove.is_empty(),
        "{what}: add {add:#?}, remove {remove:#?}"
    );
}

#[test]
fn every_reason_is_listed_with_its_sentence() {
    let listed = rows(section(&manual("reference/codes"), "Reasons"))
        .map(|row| row.join(" | "))
        .collect();
    let real = Reason::ALL
        .iter()
        .map(|reason| format!("`{reason}` | {}", reason.sentence()))
        .collect();
    assert_listed("codes.md", &listed, &real);
}

#[test]
fn every_detail_is_listed_with_its_sentence() {
    let listed = rows(section(&manual("reference/codes"), "Details"))
        .map(|row| row[..2].join(" | "))
        .collect();
    let real = Detail::ALL
        .iter()
        .map(|detail| format!("`{detail}` | {}", detail.sentence()))
        .collect();
    assert_listed("codes.md", &listed, &real);
}

#[test]
fn every_table_is_listed_and_the_described_ones_have_their_columns() {
    const TABLES: &str = "select name from sqlite_schema where type in ('table', 'view') \
        and (name like 'webhook%' or name like 'sekali%')";
    const COLUMNS: &str = "select name from pragma_table_info(?)";
    let server = Server::start("");
    let page = manual("reference/tables");
    let sections: Vec<_> = page.split("\n## ").skip(1).collect();
    assert!(sections.len() > 1);
    for section in sections {
        let title = section.lines().next().unwrap();
        let listed = rows(section)
            .flat_map(|row| names(row[0]))
            .map(str::to_owned);
        let real = match names(title).next() {
            Some(table) => server.column(COLUMNS, &[&table]),
            None => server.column(TABLES, &[]),
        };
        let what = format!("tables.md, {title}");
        assert_listed(&what, &listed.collect(), &real.into_iter().collect());
    }
}

#[test]
fn every_metric_is_listed_with_its_type_and_labels() {
    let (server, _api) = receiver_with_a_history();
    let text = server.internal("/metrics").text();
    let real: BTreeSet<String> = text.split("# TYPE ").skip(1).map(metric_row).collect();
    let listed = rows(section(&manual("reference/monitoring"), "Metrics"))
        .map(|row| row[..3].join(" | ").replace('`', ""))
        .collect();
    assert_listed("monitoring.md", &listed, &real);
}

/// Turns what follows `# TYPE ` into `name | type | label, label`.
fn metric_row(family: &str) -> String {
    let mut lines = family.lines();
    let (name, kind) = lines.next().unwrap().split_once(' ').unwrap();
    let suffix = if kind == "counter" { "_total" } else { "" };
    // A histogram starts with its sum, which lacks the buckets' label `le`.
    let sample = lines.next().unwrap();
    let labels: Vec<_> = sample
        .split('"')
        .step_by(2)
        .filter_map(|before_value| before_value.strip_suffix('=')?.rsplit(['{', ',']).next())
        .collect();
    format!("{name}{suffix} | {kind} | {}", labels.join(", "))
}

#[test]
fn the_examples_of_effects_pass_a_strict_check() {
    const TABLES: &str = "
        create table customers (id text primary key, email text unique, updated_at text, version bigint);
        create table orders (id text primary key, sku text, status text);
        create table order_items (order_id text references orders (id), sku text, quantity integer, place integer, primary key (order_id, sku));
        create table invoices (id integer primary key, code text unique, customer_id text, total numeric, is_open boolean, reminders integer not null);
        create table balances (account text primary key, amount numeric);
        create table inventory (sku text primary key, stock integer);";
    let examples: String = manual("reference/effects")
        .split("```toml\n")
        .skip(1)
        .map(|block| block.split("```").next().unwrap())
        .collect();
    let store = "[store]\nsetup = 'schema.sql'\n";
    let printed = Start::new("")
        .file("schema.sql", TABLES)
        .file("sekali.toml", format!("{examples}{store}"))
        .env("SHOP_SECRET", "fake-secret-of-the-shop")
        .env("GATEWAY_SECRET", "fake-secret-of-the-gateway")
        .env("APPLICATION_SECRET", APPLICATION_SECRET)
        .succeeds(&["check", "--strict"]);
    crate::setups::assert_no_mistake(&printed);
    assert!(printed.contains("source gateway"), "{printed}");
}

#[test]
fn the_readme_starts_with_the_demo_and_the_tests() {
    let readme = read("README.md");
    let blocks: Vec<_> = readme.split("```").skip(1).step_by(2).collect();
    assert_eq!(blocks[..2], ["sh\ncargo run -- demo\n", "sh\ncargo test\n"]);
}
