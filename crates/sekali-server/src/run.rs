//! Serving: everything started in order, and stopped in reverse once it is told to.

use std::future::Future;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use sekali::db::Setup;
use sekali::error::DbErrorKind;
use sekali::{Database, Schema, Store, StoreSettings, chain};
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::config::Config;
use crate::http::{ConnectionLimits, Listener, Routes};
use crate::role::Role;
use crate::telemetry;

mod prune;
mod reload;
mod serving;

pub(crate) use prune::prune_all;
pub(crate) use reload::Reload;
use reload::next;
use serving::{Base, Serving};

/// How long new connections still get a 503 instead of none at all, so that a load balancer sees the end coming.
const GRACE: Duration = Duration::from_millis(500);

/// Where a server listens.
pub(crate) struct Listeners {
    /// For webhooks, where they are received.
    pub(crate) public: Option<TcpListener>,
    /// For metrics.
    pub(crate) internal: Option<TcpListener>,
    /// For the console and the API.
    pub(crate) admin: Option<TcpListener>,
}

impl Listeners {
    /// Opens the configured addresses.
    pub(crate) async fn bind(config: &Config, role: Role) -> anyhow::Result<Self> {
        let bind = async |address: Option<SocketAddr>| match address {
            Some(address) => TcpListener::bind(address)
                .await
                .with_context(|| format!("could not listen on {address}"))
                .map(Some),
            None => Ok(None),
        };
        let public = role.receives().then_some(config.server.listen);
        Ok(Self {
            admin: bind(config.admin.as_ref().map(|admin| admin.listen)).await?,
            internal: bind(config.server.internal_listen).await?,
            public: bind(public).await?,
        })
    }

    /// Tells which of the configured addresses are in use, which they are while the same configuration is served; one that
    /// cannot be had at all is an error.
    pub(crate) async fn in_use(config: &Config) -> anyhow::Result<Vec<SocketAddr>> {
        let inside = [
            config.admin.as_ref().map(|admin| admin.listen),
            config.server.internal_listen,
        ];
        let (mut in_use, mut held) = (Vec::new(), Vec::<(SocketAddr, TcpListener)>::new());
        for address in inside.into_iter().flatten().chain([config.server.listen]) {
            // Held until the end: two listeners cannot share an address.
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

    /// Tells where they really listen, which differs from the configuration where that asks for any free port.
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

/// Opens the store of a configuration for a command; a database that is not there yet is not made.
pub(crate) async fn open_store(config: &Config) -> anyhow::Result<Store> {
    let database = config.database()?;
    if let Database::Sqlite(path) = &database
        && !path.exists()
    {
        let (what, name) = ("database", path.display().to_string());
        let missing = anyhow::Error::new(sekali::Error::NotFound { what, name });
        return Err(missing.context("`sekali serve` or `sekali migrate` makes the database"));
    }
    Ok(Store::open(config.store_settings(StoreSettings::beside)?).await?)
}

/// Opens the store of a configuration as it is, to try the configuration out.
pub(crate) async fn try_store(config: &Config) -> anyhow::Result<Store> {
    let mut settings = config.store_settings(StoreSettings::beside)?;
    settings.schema = Schema::Any;
    Ok(Store::open(settings).await?)
}

/// Opens the store of a configuration, makes what is missing and runs the set-up statements.
pub(crate) async fn make_store(config: &Config, exclusive: bool) -> anyhow::Result<Store> {
    let mut settings = config.store_settings(StoreSettings::serving)?;
    settings.exclusive = exclusive;
    if let Some(within) = config.store.connect_within {
        settings.connect_within = within.into();
    }
    let store = Store::open(settings).await?;
    if let Some(sql) = config.setup()? {
        match store.write(Setup { sql }).await {
            // A role that serves need not have the right; what is missing then is told by the check of the effects.
            Err(error) if exclusive && is_forbidden(&error) => tracing::warn!(
                error = chain(&error),
                "this role may not run store.setup; `sekali migrate` does it with one that may"
            ),
            ran => ran.map_err(|error| config.setup_failed(error))?,
        }
    }
    Ok(store)
}

/// Tells whether the role lacks a right.
pub(crate) fn is_forbidden(error: &sekali::Error) -> bool {
    matches!(error, sekali::Error::Store { source, .. } if source.kind() == DbErrorKind::Forbidden)
}

/// Tells whether something took longer than it may.
pub(crate) fn is_interrupted(error: &sekali::Error) -> bool {
    matches!(error, sekali::Error::Store { source, .. } if source.kind() == DbErrorKind::Interrupted)
}

/// What a process is asked for while it serves.
pub(crate) struct Orders<S> {
    /// Ready once it is asked to stop.
    pub(crate) stop: S,
    /// How it changes its configuration, where that was read from a file.
    pub(crate) reload: Option<Reload>,
}

/// Serves until it is asked to stop, then finishes what was begun.
pub(crate) async fn run(
    mut config: Config,
    role: Role,
    store: Store,
    listeners: Listeners,
    orders: Orders<impl Future<Output = ()>>,
) -> anyhow::Result<()> {
    let tls = config.tls()?.map(Arc::new);
    let base = Base::new((&config, role), store)?;
    let [public, internal, admin] = base.routes.clone();
    let mut serving = Serving::start(&base, &config).await?;
    let ((close, closing), (end, ended)) = (watch::channel(false), watch::channel(false));
    let (limits, supervisor) = (
        ConnectionLimits::of_process(config.server.max_connections),
        base.store.supervisor(),
    );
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
    let inside = [
        listen(
            listeners.internal,
            internal,
            None,
            limits.inside,
            ended.clone(),
        ),
        listen(listeners.admin, admin, tls.clone(), limits.inside, ended),
    ];
    let public = listen(listeners.public, public, tls, limits.public, closing);
    let floods = tokio::spawn(
        supervisor
            .clone()
            .keep("log summaries", telemetry::tell_of_floods),
    );
    let Orders { stop, mut reload } = orders;
    tokio::pin!(stop);
    let mut former = JoinSet::new();
    loop {
        let change = async {
            let read = next(&mut reload).await;
            serving.change(&base, &mut config, read).await
        };
        tokio::select! {
            () = &mut stop => break,
            ending = change => former.extend(ending),
        }
    }
    tracing::info!("stopping: new deliveries are answered 503, what was begun is finished");
    serving.refuse();
    tokio::time::sleep(GRACE).await;
    let _ = close.send(true);
    if let Some(public) = public {
        // It ends within `server.drain`.
        let _ = public.await;
    }
    let _ = end.send(true);
    for listener in inside.into_iter().flatten() {
        let _ = tokio::time::timeout(Duration::from_secs(1), listener).await;
    }
    floods.abort();
    telemetry::end_minute();
    // Nobody asks any more.
    base.routes.iter().for_each(Routes::lead_nowhere);
    former.spawn(serving.end());
    former.join_all().await;
    base.end().await;
    Ok(())
}

/// Returns what waits for the signal that asks a process to end.
///
/// Signals are listened for from the call on and not only from the first wait: one that comes while a process starts
/// must not end it in the middle.
pub(crate) fn asked_to_stop() -> anyhow::Result<impl Future<Output = ()>> {
    let listen = |kind| signal(kind).context("could not listen for signals");
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    // At a limit on the size of files, a write should fail as on a full disk. The signal would end the process.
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
