//! `sekali demo`: runs the server against a simulated unreliable provider.
//!
//! The real server starts on loopback in a new folder. It receives real events about public research datasets and simulated
//! payments, in random order, mixed with duplicates and invalid requests. At the end, its tables must have exactly the correct
//! balance and documents. A model of a plain handler gets the same requests, for comparison.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::Args;
use sekali_access::tokens::new_token;
use sekali_db::Store;
use sekali_model::reason;
use sekali_node::config::Config;
use sekali_node::role::Role;
use sekali_node::run;
use sekali_status::reports::ReadDepth;
use sekali_terminal::exit_code::{DONE, FAILED};
use sekali_terminal::output;
use tokio::sync::oneshot;

mod check;
mod events;
mod patience;
mod plain_handler;
mod provider;
mod requests;

use patience::Patience;
use requests::{DemoTraffic, SECRET};

/// The example `research-sync`, with a second source for the payments.
const CONFIG: &str = concat!(
    include_str!("../demo/sekali.toml"),
    include_str!("../demo/payments.toml")
);
const SCHEMA: &str = concat!(
    include_str!("../demo/schema.sql"),
    include_str!("../demo/payments.sql")
);

/// The arguments of `sekali demo`.
#[derive(Debug, Args)]
pub struct DemoArgs {
    /// Keep the server running afterwards, and print commands to explore the result
    #[arg(long)]
    keep: bool,
    /// Seed for the random order of requests
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Folder for the demo's files [default: a new temporary folder]
    #[arg(long, value_name = "FOLDER")]
    folder: Option<PathBuf>,
}

/// The server, running as a background task.
struct DemoServer {
    store: Store,
    url: String,
    /// The console's URL.
    console: String,
    stop: oneshot::Sender<()>,
    task: tokio::task::JoinHandle<anyhow::Result<()>>,
}

impl DemoArgs {
    /// Runs the command, and returns its exit code.
    pub async fn run(self) -> anyhow::Result<u8> {
        let folder = self.folder()?;
        let server = start(&folder).await?;
        let research = events::research()?;
        output::line(&format!(
            "Sekali is running, with its data in {}.",
            folder.display()
        ));
        output::lines(&format!(
            "It gets {} real events about research documents, and {} simulated payments\n\
             with {} refunds. The duplicates, the order and the attacks are simulated too.\n",
            research.len(),
            events::PAYMENTS,
            events::REFUNDS
        ));

        let traffic = DemoTraffic::plan([research, events::payments()].concat(), self.seed);
        let answers = provider::send(&server.url, &traffic).await?;
        wait_until_applied(&server.store).await?;
        let passed = check::report(&server.store, &traffic, &answers).await?;
        if self.keep {
            print_next_steps(&folder, &server, &traffic).await?;
            output::check()?;
            run::shutdown_signal()?.await;
        }

        let _ = server.stop.send(());
        drop(server.store);
        server.task.await.context("the server's task failed")??;

        // Remove only a temporary folder, and only after a success.
        if !self.keep && self.folder.is_none() && passed {
            let _ = std::fs::remove_dir_all(&folder);
        }
        Ok(if passed { DONE } else { FAILED })
    }

    fn folder(&self) -> anyhow::Result<PathBuf> {
        let Some(folder) = &self.folder else {
            let folder = tempfile::Builder::new()
                .prefix("sekali-demo-")
                .tempdir()
                .context("could not create a folder")?;
            return Ok(folder.keep());
        };
        std::fs::create_dir_all(folder)
            .with_context(|| format!("could not create {}", folder.display()))?;
        if folder.join("research.db").exists() {
            bail!(
                "{} already contains a demo; choose a new folder",
                folder.display()
            );
        }
        Ok(folder.clone())
    }
}

/// Writes the example's files into the folder and starts the server that they describe.
async fn start(folder: &Path) -> anyhow::Result<DemoServer> {
    // Let the system choose free ports, and write them into the example's config file.
    let listen = async || {
        tokio::net::TcpListener::bind("127.0.0.1:0")
            .await
            .context("could not listen on 127.0.0.1")
    };
    let (public, internal, admin) = (listen().await?, listen().await?, listen().await?);
    let [address, internal_address] = [public.local_addr()?, internal.local_addr()?];
    let console = admin.local_addr()?;
    let listeners = run::Listeners {
        public: Some(public),
        admin: Some(admin),
        internal: Some(internal),
    };

    let server = format!("listen = \"{address}\"\ninternal_listen = \"{internal_address}\"");
    let text = CONFIG
        .replace("listen = \"127.0.0.1:8686\"", &server)
        .replace("env:RESEARCH_WEBHOOK_SECRET", "file:secret");
    let text = format!("{text}\n[admin]\nlisten = \"{console}\"\n");

    let path = folder.join("sekali.toml");
    for (name, text) in [
        ("sekali.toml", text.as_str()),
        ("schema.sql", SCHEMA),
        ("secret", SECRET),
    ] {
        std::fs::write(folder.join(name), text)
            .with_context(|| format!("could not write {name}"))?;
    }

    let config = Config::load(Some(&path))?;
    let (stop, stopped) = oneshot::channel();
    let store = run::migrate_store(&config, true).await?;
    let served = store.clone();
    let task = tokio::spawn(async move {
        let stop = async {
            // A dropped sender also means stop.
            let _ = stopped.await;
        };
        let signals = run::Signals { stop, reload: None };
        run::run(config, Role::All, served, listeners, signals).await
    });
    Ok(DemoServer {
        store,
        url: format!("http://{address}"),
        console: format!("http://{console}"),
        stop,
        task,
    })
}

/// Waits until all accepted events are applied.
async fn wait_until_applied(store: &Store) -> anyhow::Result<()> {
    let mut patience = Patience::new(0, Instant::now());
    loop {
        let pending = store.read(ReadDepth).await?.pending().unsigned_abs();
        if pending == 0 {
            return Ok(());
        }
        patience
            .check(pending, Instant::now())
            .with_context(|| format!("{pending} events were not applied"))?;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

async fn print_next_steps(
    folder: &Path,
    server: &DemoServer,
    traffic: &DemoTraffic,
) -> anyhow::Result<()> {
    let config = folder.join("sekali.toml");
    let config = config.display();
    let known = traffic.an_event_with_variants();
    let (add, token) = new_token("demo", reason::Role::Operator, None)?;
    server.store.write(add).await?;
    output::lines(&format!(
        "\nTo explore the result in the console, open {} and log in with\n\
         \x20 {token}\n\n\
         The server is still running at {}. Press Ctrl-C to stop it. In another terminal:\n\
         \x20 sekali events list --config {config}\n\
         \x20 sekali events show {known} --config {config}\n\
         \x20 sekali events list --result late --config {config}\n\
         \x20 sqlite3 {} 'select * from balances'",
        server.console,
        server.url,
        folder.join("research.db").display(),
    ));
    Ok(())
}
