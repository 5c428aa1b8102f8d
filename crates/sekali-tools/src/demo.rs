//! `sekali demo`: runs the server against a simulated unreliable provider.
//!
//! The real server starts on loopback in a new folder and receives 400 update events about public research datasets, in
//! random order. They are mixed with duplicates (some concurrent), with late, replayed, forged, tampered and expired
//! requests, and with different bodies under known ids. At the end, the table must hold exactly the expected documents.

use std::convert::identity;
use std::path::{Path, PathBuf};
use std::time::Duration;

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

use super::traffic::{SendRate, SendTarget, progress, send};

mod check;
mod requests;

use check::{expected, report};
use requests::DemoTraffic;

const CONFIG: &str = include_str!("../demo/sekali.toml");
const SCHEMA: &str = include_str!("../demo/schema.sql");
const EVENTS: &str = include_str!("../demo/research-events.jsonl");
const EXPECTED: &str = include_str!("../demo/research-events.final.json");

/// How long to wait for accepted events to be applied.
const APPLY_TIMEOUT: Duration = Duration::from_secs(60);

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
        let traffic = DemoTraffic::new(EVENTS, self.seed)?;
        let server = start(&folder, traffic.secret()).await?;
        output::line(&format!(
            "Sekali is running at {}, with its data in {}.",
            server.url,
            folder.display()
        ));
        output::lines(&format!(
            "Simulating an unreliable provider: {} real events about {} research documents …\n",
            traffic.event_count(),
            expected()?.len()
        ));

        let target = SendTarget::parse(&server.url)?;
        let requests = traffic.requests();
        let bar = progress(Some(requests.len()));
        let rate = SendRate {
            concurrency: 8,
            per_second: None,
        };
        let requests = requests.into_iter().map(Ok);
        let mut replies = Vec::new();
        send(&target, requests, identity, rate, &bar, &mut replies).await?;
        bar.finish_and_clear();

        wait_until_applied(&server.store).await?;
        let passed = report(&server.store, &replies).await?;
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
async fn start(folder: &Path, secret: &str) -> anyhow::Result<DemoServer> {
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
        ("secret", secret),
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
        url: format!("http://{address}/hooks/research"),
        console: format!("http://{console}"),
        stop,
        task,
    })
}

/// Waits until all accepted events are applied.
async fn wait_until_applied(store: &Store) -> anyhow::Result<()> {
    let until_empty = async {
        while store.read(ReadDepth).await?.pending() > 0 {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        anyhow::Ok(())
    };
    tokio::time::timeout(APPLY_TIMEOUT, until_empty)
        .await
        .context("events were still waiting after a minute")?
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
         \x20 sekali events list --status ignored_out_of_order --config {config}\n\
         \x20 sqlite3 {} 'select * from research_documents'",
        server.console,
        server.url,
        folder.join("research.db").display(),
    ));
    Ok(())
}
