//! Compares the reference pages with the program, and follows the links of all pages. `guide` runs the walkthroughs.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use sekali_model::reason::Reason;

use crate::forwarded::APPLICATION_SECRET;
use crate::released::receiver_with_a_history;
use crate::support::{Server, Start};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");

fn page(name: &str) -> String {
    fs::read_to_string(format!("{ROOT}/docs/guide/{name}.md")).unwrap()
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
    let listed = rows(&page("reasons")).map(|row| row.join(" | ")).collect();
    let real = Reason::ALL
        .iter()
        .map(|reason| format!("`{reason}` | {}", reason.sentence()))
        .collect();
    assert_listed("reasons.md", &listed, &real);
}

#[test]
fn every_table_is_listed_and_the_described_ones_have_their_columns() {
    const TABLES: &str = "select name from sqlite_schema where type in ('table', 'view') \
        and (name like 'webhook%' or name like 'sekali%')";
    const COLUMNS: &str = "select name from pragma_table_info(?)";
    let (server, page) = (Server::start(""), page("tables"));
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
    let listed = rows(&page("metrics"))
        .map(|row| row[..3].join(" | ").replace('`', ""))
        .collect();
    assert_listed("metrics.md", &listed, &real);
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
    let examples: String = page("effects")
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
    assert!(printed.contains("source gateway"), "{printed}");
}

#[test]
fn links_lead_to_files_and_headings() {
    let mut pages = pages_in(Path::new(ROOT));
    for folder in [
        "bench",
        "docs",
        "docs/decisions",
        "docs/deploy",
        "docs/guide",
    ] {
        pages.extend(pages_in(&Path::new(ROOT).join(folder)));
    }
    let (mut followed, mut broken) = (0, Vec::new());
    for page in pages {
        let text = fs::read_to_string(&page).unwrap();
        for link in local_links(&text) {
            followed += 1;
            if !leads_somewhere(&page, link) {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(followed > 0 && broken.is_empty(), "{broken:#?}");
}

fn pages_in(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|extension| extension == "md"))
        .collect()
}

/// Returns the lines outside of code blocks.
fn prose(text: &str) -> impl Iterator<Item = &str> {
    text.split("```").step_by(2).flat_map(str::lines)
}

/// Returns the targets of `[text](target)` and `[name]: target`, except URLs.
fn local_links(text: &str) -> impl Iterator<Item = &str> {
    prose(text)
        .flat_map(|line| {
            let inline = line.split("](").skip(1);
            let named = line
                .strip_prefix('[')
                .and_then(|line| line.split_once("]: "));
            inline
                .filter_map(|rest| rest.split(')').next())
                .chain(named.map(|(_, target)| target))
        })
        .filter(|target| !target.contains("://"))
}

fn leads_somewhere(from: &Path, link: &str) -> bool {
    let (file, heading) = link.split_once('#').unwrap_or((link, ""));
    let target = match file {
        "" => from.to_owned(),
        file => from.with_file_name(file),
    };
    if heading.is_empty() {
        return target.exists();
    }
    fs::read_to_string(target).is_ok_and(|text| {
        prose(&text)
            .filter(|line| line.starts_with('#'))
            .any(|line| anchor(line) == heading)
    })
}

/// Returns the anchor that GitHub gives a heading.
fn anchor(heading: &str) -> String {
    heading
        .trim_start_matches(['#', ' '])
        .to_lowercase()
        .replace(' ', "-")
        .replace(|c: char| !c.is_alphanumeric() && !"-_".contains(c), "")
}
