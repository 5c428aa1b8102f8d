//! Counts the statements of a node that gets no events, and reads what else it holds.
//!
//! The nodes run side by side. Each has the console and alerts, and has applied one event. The
//! count starts two minutes later, and lasts `--minutes`. The default of ten includes all that a
//! node does periodically, except a daily scan for old rows.

use std::time::Duration;

use sekali_testkit::pgbouncer::PgBouncer;
use sekali_testkit::proxy::Proxy;
use tokio::time::sleep;

use super::table;
use crate::error::Result;
use crate::harness::Harness;
use crate::load::Load;
use crate::product::{Mode, Product};
use crate::quiet;
use crate::report::mark;
use crate::servers::{BenchDatabase, Servers, Store};

/// A node does more while it has recently started, or had an event.
const WARM_UP: Duration = Duration::from_mins(2);

/// Each set-up's name and database, and whether the node connects through a transaction pooler.
const SETUPS: [(&str, Store, bool); 3] = [
    ("PostgreSQL", Store::Postgres, false),
    ("PostgreSQL behind PgBouncer", Store::Postgres, true),
    ("MariaDB", Store::MariaDb, false),
];

struct IdleNode {
    name: &'static str,
    product: Product,
    db: BenchDatabase,
    proxy: Proxy,
    _pooler: Option<PgBouncer>,
}

/// Measures the set-ups, and returns their table.
pub(super) async fn measure(harness: &mut Harness<'_>) -> Result<String> {
    let settings = harness.settings;
    let mut nodes = Vec::new();
    for (name, store, is_pooled) in SETUPS {
        if settings.includes(&format!("idle on {name}")) {
            eprintln!("counts: idle on {name}");
            nodes.push(start(name, store, is_pooled, &mut harness.servers).await?);
        }
    }
    if nodes.is_empty() {
        return Ok(String::new());
    }

    // On a busy machine polls are slow, and a node then asks more often.
    quiet::wait(settings.patience).await;
    sleep(WARM_UP).await;
    let before = Vec::from_iter(nodes.iter().map(|node| {
        node.proxy.take_transcript();
        node.product.usage()
    }));
    sleep(Duration::from_mins(settings.minutes.try_into()?)).await;

    let mut rows = String::new();
    for (node, before) in nodes.iter().zip(before) {
        let statements = node.proxy.take_transcript().statements.len();
        let used = before.until(&node.product.usage());
        rows += &format!(
            "| {}{} | {:.0} | {} | {:.0} | {:.2} |\n",
            node.name,
            mark(used.is_disturbed),
            statements as f64 / settings.minutes as f64,
            node.proxy.open_connections(),
            used.resident_bytes as f64 / 1e6,
            used.receiver / used.took * 100.0,
        );
    }
    for IdleNode { product, db, .. } in nodes {
        drop(product);
        db.remove();
    }

    let columns = [
        "database",
        "statements a minute",
        "connections",
        "MB",
        "% of a processor",
    ];
    Ok(table("An idle node", &columns, &rows))
}

async fn start(
    name: &'static str,
    store: Store,
    is_pooled: bool,
    servers: &mut Servers,
) -> Result<IdleNode> {
    let db = servers.create_database(store)?;
    let (direct_url, mut port) = (db.on_server()?.url.clone(), db.on_server()?.port()?);
    let mut pooler = None;
    let mut pooler_keys = String::new();
    if is_pooled {
        let started = pooler.insert(PgBouncer::in_front_of(port, &["pool_mode = transaction"]));
        port = started.port();
        pooler_keys = format!("\npooler = \"transaction\"\ndirect_url = {direct_url:?}");
    }

    let (proxy, url) = db.record(port)?;
    let edit = (format!("{direct_url:?}"), format!("{url:?}{pooler_keys}"));
    let product = Product::start_wrapped(Mode::Apply, db.clone(), &[edit], &[])?;
    Load::new(product.address, 1).run().await?;
    product.wait_until_done().await?;

    Ok(IdleNode {
        name,
        product,
        db,
        proxy,
        _pooler: pooler,
    })
}
