//! The three example systems on every store.

use crate::forwarded::{APPLICATION_SECRET, Application};
use crate::payments::{self, payment};
use crate::research;
use crate::support::{Server, TestStore, at_once, on_each_store};

pub(crate) const CURRENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples");

on_each_store! {
    #[ignore = "needs PHP"]
    the_examples_work;
}

pub(crate) fn the_examples_work(store: &TestStore) {
    run_all(store, CURRENT);
}

/// Returns what [`run_all`] reads from a folder, without the lines that are comments.
pub(crate) fn lines_in(folder: &str) -> Vec<String> {
    let files = [
        "research-sync/sekali.toml",
        "research-sync/schema.sql",
        "payments/sekali.toml",
        "payments/schema.sql",
        "response-caching/sekali.toml",
    ];
    files
        .map(|file| std::fs::read_to_string(format!("{folder}/{file}")).unwrap())
        .iter()
        .flat_map(|text| text.lines())
        .filter(|line| !line.starts_with('#') && !line.starts_with("--"))
        .map(str::to_owned)
        .collect()
}

/// Runs the examples in a folder, one after the other.
pub(crate) fn run_all(store: &TestStore, folder: &str) {
    let application = Application::start();
    let serve = |example: &str| {
        let read = |file: &str| std::fs::read_to_string(format!("{folder}/{example}/{file}"));
        // The leading space keeps `Start` from replacing this line as the store's URL.
        let forward = format!(" url = \"http://127.0.0.1:{}", application.port);
        let config = read("sekali.toml")
            .unwrap()
            .replace("url = \"http://127.0.0.1:8000", &forward);
        let server = store
            .receiver(&config, &read("schema.sql").unwrap_or_default())
            .env("GATEWAY_WEBHOOK_SECRET", payments::SECRET)
            .env("APPLICATION_SECRET", APPLICATION_SECRET)
            .file("events.jsonl", research::EVENTS)
            .serve();

        // A slow statement says nothing about the example.
        let warns = |line: &str| line.contains("WARN") && !line.contains("slow statement");
        assert!(
            folder != CURRENT || !server.log().lines().any(warns),
            "{example} starts with a warning"
        );
        server
    };

    research_sync(store, &serve("research-sync"));
    twins_pay_once(store, &serve("payments"));
    answers_are_stored(&application, &serve("response-caching"));
}

/// Lists the authors and the citations' URLs that the documents' own JSON has, as the two tables
/// should.
fn lists_in_documents(store: &TestStore) -> String {
    let mut rows = Vec::new();
    for (column, path) in [("authors", ""), ("citations", "/reference_url")] {
        for row in store
            .query(&format!(
                "select entity_id, {column} from research_documents order by 1"
            ))
            .lines()
        {
            let (id, list) = row.split_once('|').unwrap();
            let list: Vec<serde_json::Value> = serde_json::from_str(list).unwrap();
            rows.extend(
                list.iter()
                    .map(|item| format!("{id}|{}", item.pointer(path).unwrap().as_str().unwrap())),
            );
        }
    }
    rows.join("\n")
}

fn research_sync(store: &TestStore, server: &Server) {
    let file = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/../../examples/research-sync/documents.jsonl"
    );
    let import = || {
        server
            .start
            .succeeds(&["import", "research", "--file", file, "--yes"])
    };
    import();
    assert_eq!(store.query("select count(*) from research_documents"), "5");
    assert!(import().contains("no differences"));
    let send = format!(
        "send --secret env:RESEARCH_WEBHOOK_SECRET events.jsonl --shuffle 1 --duplicates 1 --concurrency 8 --url {}",
        server.url("/hooks/research")
    );
    server.start.succeeds(&send.split(' ').collect::<Vec<_>>());
    store.wait_applied();
    let expected: Vec<String> = research::expected()
        .iter()
        .map(|(id, row)| format!("{id}|{}", row[..3].join("|")))
        .collect();
    assert_eq!(expected.len(), 26);
    let documents = "select entity_id, current_source_version, last_event_id, source_content_hash from research_documents order by 1";
    assert_eq!(store.query(documents), expected.join("\n"));
    if server
        .start
        .read("sekali.toml")
        .contains("research_authors")
    {
        let rows = |column, table| {
            store.query(&format!(
                "select entity_id, {column} from {table} order by entity_id, position"
            ))
        };
        let lists = [
            rows("name", "research_authors"),
            rows("reference_url", "research_citations"),
        ];
        assert_eq!(lists.join("\n"), lists_in_documents(store));
    }
    store.run("delete from research_documents");
    server
        .start
        .succeeds(&["rebuild", "research_documents", "--yes"]);
    assert_eq!(store.query(documents), expected.join("\n"));
    server.start.succeeds(&["prune"]);
    server.start.succeeds(&["doctor"]);
}

fn twins_pay_once(store: &TestStore, server: &Server) {
    store.run("insert into inventory values ('book', 10); insert into orders (id, sku) values ('o-1', 'book')");
    let statuses = at_once(8, |_| {
        payments::send(server, &payment("paid", "o-1", "SUCCESS")).status
    });
    assert!(
        statuses.contains(&200) && statuses.iter().all(|status| [200, 429].contains(status)),
        "{statuses:?}"
    );
    assert_eq!(
        store.query("select status, stock from orders, inventory"),
        "PAID|9"
    );
}

fn answers_are_stored(application: &Application, server: &Server) {
    let [first, again] =
        [(); 2].map(|()| payments::send(server, &crate::forwarded::event("credit")));
    assert!(first.status < 300, "{}", first.text());
    assert_eq!((again.status, again.text()), (first.status, first.text()));
    assert_eq!(application.ledger().len(), 1);
}
