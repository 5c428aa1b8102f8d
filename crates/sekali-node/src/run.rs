//! Starts the server's components in order, and stops them in reverse order.

use std::future::Future;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use sekali_db::error::DbErrorKind;
use sekali_db::error::Error;
use sekali_db::{Database, Schema, Setup, Store, StoreSettings};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::Config;
use crate::http::{ConnectionLimits, Listener, Routes};
use crate::node::LocalNode;
use crate::role::Role;
use crate::telemetry;

mod config_file;
mod history;
mod mirror;
mod order;
mod prune;
mod reload;
mod serving;
mod setup;
mod upgrade;

pub use mirror::prepare_mirrors;
pub use prune::prune_all;
pub use reload::Reload;
use reload::Reloader;
use serving::{ProcessState, RunningServices};
pub use upgrade::validate;

/// How long a shutdown keeps accepting connections and answering 503, so that a load balancer
/// notices it.
const GRACE: Duration = Duration::from_millis(500);

/// The server's listening sockets.
pub struct Listeners {
    /// For webhooks, if the role receives them.
    pub public: Option<TcpListener>,
    /// For metrics.
    pub internal: Option<TcpListener>,
    /// For the console and the API.
    pub admin: Option<TcpListener>,
}

impl Listeners {
    /// Opens the configured addresses.
    pub async fn bind(config: &Config, role: Role) -> anyhow::Result<Self> {
        let bind = async |address: Option<SocketAddr>| match address {
            Some(address) => TcpListener::bind(address)
                .await
                .with_context(|| format!("could not listen on {address}"))
                .map(Some),
            None => Ok(None),
        };
        let public = role.receives().then(|| config.listen()).transpose()?;
        Ok(Self {
            admin: bind(config.admin_listen()?).await?,
            internal: bind(Some(config.internal_listen()?)).await?,
            public: bind(public).await?,
        })
    }

    /// Returns the configured addresses that are in use, as they are if the server is already
    /// running. Any other failure to bind is an error.
    pub async fn in_use(config: &Config) -> anyhow::Result<Vec<SocketAddr>> {
        let always = [config.internal_listen()?, config.listen()?];
        let mut in_use = Vec::new();
        let mut held = Vec::<(SocketAddr, TcpListener)>::new();
        for address in config.admin_listen()?.into_iter().chain(always) {
            // The sockets stay open, to detect two listeners configured with the same address.
            let is_ours = held.iter().any(|(other, _)| other.port() == address.port());
            match TcpListener::bind(address).await {
                Ok(listener) => held.push((address, listener)),
                Err(error) if error.kind() == ErrorKind::AddrInUse && !is_ours => {
                    in_use.push(address);
                }
                Err(error) => {
                    return Err(error).with_context(|| format!("could not listen on {address}"));
                }
            }
        }
        Ok(in_use)
    }

    /// Returns the port by which operators know this node.
    fn port(&self) -> u16 {
        let listener = self.public.as_ref().or(self.internal.as_ref());
        listener
            .and_then(|listener| listener.local_addr().ok())
            .map_or(0, |address| address.port())
    }

    /// Returns the bound addresses. They differ from the configured ones for port 0.
    fn addresses(&self) -> [String; 3] {
        let text = |listener: &TcpListener| {
            let address = listener.local_addr();
            address.map_or_else(|_| "unknown".to_owned(), |address| address.to_string())
        };
        [&self.public, &self.internal, &self.admin].map(|listener| match listener {
            Some(listener) => text(listener),
            None => "none".to_owned(),
        })
    }
}

/// Opens the store for a command. Does not create a missing database.
pub async fn open_store(config: &Config) -> anyhow::Result<Store> {
    // This comes before the check for the file, because its error about an interrupted restore
    // explains a missing file better.
    let settings = config.store_settings(StoreSettings::beside)?;
    if let Database::Sqlite(path) = &settings.database
        && !path.exists()
    {
        let missing = anyhow::Error::new(Error::NotFound {
            what: "database",
            name: path.display().to_string(),
        });
        return Err(
            missing.context("run `sekali serve` or `sekali migrate` to create the database")
        );
    }
    Ok(Store::open(settings).await?)
}

/// Opens the store without requiring or changing its schema, to check a configuration.
pub async fn open_store_unmigrated(config: &Config) -> anyhow::Result<Store> {
    let mut settings = config.store_settings(StoreSettings::beside)?;
    settings.schema = Schema::Any;
    Ok(Store::open(settings).await?)
}

/// Opens the store, creates or migrates its schema, and runs the setup statements.
pub async fn migrate_store(config: &Config, exclusive: bool) -> anyhow::Result<Store> {
    let mut settings = config.store_settings(StoreSettings::serving)?;
    settings.exclusive = exclusive;
    migrate_store_with(config, settings).await
}

/// Like [`migrate_store`], with settings that the caller has adjusted.
pub async fn migrate_store_with(
    config: &Config,
    mut settings: StoreSettings,
) -> anyhow::Result<Store> {
    let exclusive = settings.exclusive;
    if let Some(within) = config.store.connect_within {
        settings.connect_within = within.into();
    }
    let store = Store::open(settings).await?;
    let upgrade = upgrade::Upgrade::prepare(config, &store).await?;
    if let Some(sql) = config.setup()? {
        let ran = if exclusive {
            setup::run_before_serving(&store, config, sql).await
        } else {
            store.write(Setup { sql }).await
        };
        ran.map_err(|error| config.setup_failed(error))?;
    }
    if let Some(upgrade) = upgrade {
        upgrade.run(config, &store, exclusive).await?;
    }
    Ok(store)
}

/// Returns whether a statement was interrupted at its time limit.
pub fn is_interrupted(error: &Error) -> bool {
    matches!(error, Error::Store { source, .. } if source.kind() == DbErrorKind::Interrupted)
}

/// The signals that control a running server.
pub struct Signals<S> {
    /// Completes when the server should stop.
    pub stop: S,
    /// Reloads the configuration, if it came from a file.
    pub reload: Option<Reload>,
}

/// Serves until asked to stop, then finishes the work in flight.
pub async fn run(
    config: Config,
    role: Role,
    store: Store,
    listeners: Listeners,
    signals: Signals<impl Future<Output = ()>>,
) -> anyhow::Result<()> {
    let tls = config.tls()?.map(Arc::new);
    let serves_tls = listeners.public.is_some() || listeners.admin.is_some();
    let served_tls = if serves_tls { tls.clone() } else { None };
    let node = LocalNode::new(role, listeners.port(), served_tls);
    let process = ProcessState::new(&config, role, store, node)?;
    let [public, internal, admin] = process.routes.clone();
    let mut serving = RunningServices::start(&process, &config, config.sources()?).await?;
    serving.record_names(&process).await;
    let Signals { stop, reload } = signals;
    let mut reloader = Reloader::new(reload, config.clone(), &process).await;
    process.node.join(&process.store).await;

    // There are two stop signals, because metrics and the console stay available until the public
    // listener has drained.
    let (stop_public, public_stopping) = watch::channel(false);
    let (stop_internal, internal_stopping) = watch::channel(false);
    let limits = ConnectionLimits::of_process(config.server.max_connections);
    let supervisor = process.store.supervisor();
    serving.announce(listeners.addresses(), role);
    let listen = |socket: Option<TcpListener>, routes, tls, max_connections, stop| {
        let listener = Listener {
            routes,
            tls,
            max_connections,
            config: config.server.clone(),
            supervisor: supervisor.vital(),
        };
        socket.map(|socket| tokio::spawn(listener.serve(socket, stop)))
    };
    let internal_listeners = [
        listen(
            listeners.internal,
            internal,
            None,
            limits.internal,
            internal_stopping.clone(),
        ),
        listen(
            listeners.admin,
            admin,
            tls.clone(),
            limits.internal,
            internal_stopping,
        ),
    ];
    let public = listen(
        listeners.public,
        public,
        tls,
        limits.public,
        public_stopping,
    );

    let floods = tokio::spawn(
        supervisor
            .clone()
            .keep("log summaries", telemetry::report_suppressed_periodically),
    );
    let sampling = supervisor.spawn(
        "sampling deliveries",
        process.last_hour.clone(),
        async |last_hour| last_hour.sample_every_minute().await,
    );
    let heartbeat = supervisor.spawn(
        "heartbeat",
        (process.node.clone(), process.store.clone()),
        async |(node, store)| node.run(&store).await,
    );

    // Serve until the stop signal. After each reload, the previous engine finishes its work in the
    // background.
    let mut stopping_engines = JoinSet::new();
    tokio::select! {
        () = stop => {}
        () = reloader.run(&process, &mut serving, &mut stopping_engines) => {}
    }

    serving.refuse();
    tracing::info!(
        target: "sekali::run",
        event = "server.stopping",
        "stopping: answering new deliveries with 503 and finishing work in progress"
    );
    tokio::time::sleep(GRACE).await;
    let _ = stop_public.send(true);
    if let Some(public) = public {
        // This needs no timeout, because the listener ends within `server.drain`.
        let _ = public.await;
    }
    let _ = stop_internal.send(true);
    for listener in internal_listeners.into_iter().flatten() {
        let _ = tokio::time::timeout(Duration::from_secs(1), listener).await;
    }

    sampling.abort();
    floods.abort();
    telemetry::report_suppressed();

    // The routers hold the receiver, and the engine waits for it to be dropped.
    process.routes.iter().for_each(Routes::clear);
    stopping_engines.spawn(serving.end());
    stopping_engines.join_all().await;

    heartbeat.abort();
    process.end().await;
    Ok(())
}

/// Returns a future that completes on SIGINT or SIGTERM.
///
/// The handlers are installed by this call, not by the first poll, so that a signal cannot kill the
/// process halfway through startup.
pub fn shutdown_signal() -> anyhow::Result<impl Future<Output = ()>> {
    let listen = |kind| signal(kind).context("could not listen for signals");
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    // SIGXFSZ would kill the process at the file size limit.
    // With a handler, the write fails as on a full disk.
    drop(listen(SignalKind::from_raw(
        rustix::process::Signal::XFSZ.as_raw(),
    ))?);
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}
