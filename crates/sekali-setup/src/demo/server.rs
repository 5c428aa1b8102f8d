//! Writes the demo's files, and runs the server that they describe.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use sekali_db::Store;
use sekali_model::clock::Clock;
use sekali_model::text::time;
use sekali_node::config::Config;
use sekali_node::role::Role;
use sekali_node::run;
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::requests::SECRET;

const CONFIG: &str = include_str!("../../demo/sekali.toml");
/// The example `research-sync`, whose source is part of the demo.
const RESEARCH_CONFIG: &str = include_str!("../../demo/research.toml");
const RESEARCH_TABLES: &str = include_str!("../../demo/research.sql");
const CREDIT_TABLES: &str = "\
    create table if not exists accounts (customer text primary key, credits integer not null);\n\
    create table if not exists credited_invoices (id text primary key);";
const DATABASE_FILE: &str = "demo.db";

/// The server, running as a background task.
pub(super) struct DemoServer {
    pub(super) store: Store,
    pub(super) url: String,
    pub(super) console_url: String,
    pub(super) config_path: PathBuf,
    pub(super) database_path: PathBuf,
    stop: oneshot::Sender<()>,
    task: JoinHandle<anyhow::Result<()>>,
}

/// Listens on a free port of the loopback address.
pub(super) async fn listen() -> anyhow::Result<TcpListener> {
    TcpListener::bind("127.0.0.1:0")
        .await
        .context("could not listen on 127.0.0.1")
}

impl DemoServer {
    /// Writes the files into a folder, and starts the server.
    pub(super) async fn start(folder: &Path, stand_in_url: &str) -> anyhow::Result<Self> {
        let public = listen().await?;
        let internal = listen().await?;
        let admin = listen().await?;
        let address = public.local_addr()?;
        let console_address = admin.local_addr()?;

        let database_path = folder.join(DATABASE_FILE);
        let config = CONFIG
            .replace("{listen}", &address.to_string())
            .replace("{internal_listen}", &internal.local_addr()?.to_string())
            .replace("{admin_listen}", &console_address.to_string())
            .replace("{stand_in}", stand_in_url)
            .replace("{now}", &time(Clock::System.now_ms()))
            .replace("{research}", &research_source()?);
        let schema = [CREDIT_TABLES, "", RESEARCH_TABLES].join("\n");
        let files = [
            ("sekali.toml", config.as_str()),
            ("schema.sql", &schema),
            ("secret", SECRET),
        ];
        write_files(folder, &files)?;

        let config_path = folder.join("sekali.toml");
        let config = Config::load(Some(&config_path))?;
        let store = run::migrate_store(&config, true).await?;
        let listeners = run::Listeners {
            public: Some(public),
            admin: Some(admin),
            internal: Some(internal),
        };
        let (stop, stopped) = oneshot::channel();
        let signals = run::Signals {
            // A dropped sender also means stop.
            stop: async { stopped.await.unwrap_or_default() },
            reload: None,
        };
        let serve = run::run(config, Role::All, store.clone(), listeners, signals);

        Ok(Self {
            store,
            url: format!("http://{address}"),
            console_url: format!("http://{console_address}"),
            config_path,
            database_path,
            stop,
            task: tokio::spawn(serve),
        })
    }

    /// Stops the server, and waits until it has finished its work.
    pub(super) async fn stop(self) -> anyhow::Result<()> {
        let _ = self.stop.send(());
        drop(self.store);
        self.task.await.context("the server's task failed")?
    }
}

/// Returns the part of the example's config file that describes its source.
fn research_source() -> anyhow::Result<String> {
    let start = RESEARCH_CONFIG
        .find("[[source]]")
        .context("the example has no source")?;
    Ok(RESEARCH_CONFIG[start..].replace("env:RESEARCH_WEBHOOK_SECRET", "file:secret"))
}

/// Writes files, unless one of them or the database exists. The folder may be a user's own project.
fn write_files(folder: &Path, files: &[(&str, &str)]) -> anyhow::Result<()> {
    ensure!(
        !folder.join(DATABASE_FILE).exists(),
        "{} already contains a demo; choose a new folder",
        folder.display()
    );
    for (name, _) in files {
        ensure!(
            !folder.join(name).exists(),
            "{} already contains {name}, which the demo would overwrite; choose a new folder",
            folder.display()
        );
    }

    for (name, text) in files {
        std::fs::write(folder.join(name), text)
            .with_context(|| format!("could not write {name}"))?;
    }
    Ok(())
}
