//! Webhooks over HTTP: a router to mount in an axum application.
//!
//! It is the way of a delivery from its first byte to its answer, and all that stands around that: limits on size, time and
//! number, addresses behind proxies, the senders' handshakes, and keys that have to be fetched. The server is made of it,
//! and so is whoever has an application already:
//!
//! ```no_run
//! # async fn start(engine: sekali::Engine) -> Result<(), Box<dyn std::error::Error>> {
//! use sekali::receive::{Receiver, ReceiverOptions};
//!
//! let webhooks = Receiver::new(&engine, ReceiverOptions::default())?;
//! // POST /hooks/{source}, for every source of the engine.
//! let app = axum::Router::new().merge(webhooks.router());
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:8686").await?;
//! axum::serve(listener, app).await?;
//! # Ok(())
//! # }
//! ```

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::DefaultBodyLimit;
use axum::response::Response;
use axum::routing::any;
use http::request::Parts;
use tokio::sync::watch;

use crate::admit::admission::Admission;
use crate::apply::Applier;
use crate::db::Store;
use crate::engine::Engine;
use crate::model::clock::Clock;
use crate::model::error::{Error, Result};
use crate::model::observer::Observer;
#[cfg(feature = "redis-lock")]
use crate::queue::lock::Lock;
#[cfg(doc)]
use crate::sources::source::Source;
use crate::sources::source::{Addresses, Entrance, RateLimit, Sources};
use crate::store::Ping;

mod answer;
mod applications;
mod body;
mod fetch;
mod handshake;
mod hooks;
mod keys;
mod once;
mod origin;
mod public_url;
mod store_health;
mod throttle;

pub use applications::Applications;
pub use body::{MemoryBudget, MemoryShare};
pub use fetch::tls_connector;
pub use once::{Idempotent, Once};
pub use public_url::PublicUrl;

use keys::Keys;
use store_health::StoreHealth;
use throttle::Throttle;

/// How long the store may take to show that it answers.
const READY_WITHIN: Duration = Duration::from_secs(2);

/// What is taken from whom.
#[derive(Clone, Debug)]
pub struct ReceiverOptions {
    /// Under which address senders know the receiver, where that is fixed.
    pub public_url: Option<PublicUrl>,
    /// Whose word counts about who sent a request, and where to.
    pub trusted_proxies: Addresses,
    /// The largest body, in bytes.
    pub max_body: usize,
    /// How long a body may take to arrive.
    pub body_timeout: Duration,
    /// How many bytes of bodies are held at once.
    pub max_in_flight: usize,
    /// How long a sender waits for the store, or for its event to be applied.
    pub answer_within: Duration,
    /// How many deliveries with a wrong signature an address may send before they are only answered 429.
    pub unverified_rate: RateLimit,
    /// How keys of senders are fetched.
    pub keys: KeyOptions,
    /// A lock on the events whose senders wait for them.
    #[cfg(feature = "redis-lock")]
    pub lock: Option<Lock>,
}

impl Default for ReceiverOptions {
    fn default() -> Self {
        Self {
            public_url: None,
            trusted_proxies: Addresses::default(),
            max_body: 5 << 20,
            body_timeout: Duration::from_secs(10),
            max_in_flight: 64 << 20,
            answer_within: Duration::from_secs(10),
            unverified_rate: RateLimit {
                per_second: 50,
                burst: Some(200),
            },
            keys: KeyOptions::default(),
            #[cfg(feature = "redis-lock")]
            lock: None,
        }
    }
}

/// How keys of senders are fetched that are not configured.
#[derive(Clone, Debug)]
pub struct KeyOptions {
    /// How long a fetched document is used.
    pub keep: Duration,
    /// How long one is not fetched anew, although a key is missing in it.
    pub refresh: Duration,
    /// How long fetching one may take.
    pub timeout: Duration,
    /// Further root certificates, in PEM.
    pub further_roots: Option<Vec<u8>>,
    /// Whether documents may come from private addresses, as in a test.
    pub allow_private: bool,
}

impl Default for KeyOptions {
    fn default() -> Self {
        Self {
            keep: Duration::from_secs(3600),
            refresh: Duration::from_secs(60),
            timeout: Duration::from_secs(5),
            further_roots: None,
            allow_private: false,
        }
    }
}

/// Receives webhooks for an engine; clones share everything.
#[derive(Clone)]
pub struct Receiver {
    app: Arc<ReceiverState>,
}

/// What all requests share.
struct ReceiverState {
    admission: Admission,
    applier: Applier,
    sources: Sources,
    store: Store,
    clock: Clock,
    observer: Arc<dyn Observer>,
    config: ReceiverOptions,
    keys: Keys,
    budget: MemoryBudget,
    throttle: Throttle,
    trouble: StoreHealth,
    stopping: AtomicBool,
    /// Closed once nobody shares this any more.
    shared: watch::Sender<()>,
}

impl ReceiverState {
    fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }
}

impl Receiver {
    /// Makes what receives for an engine.
    pub fn new(engine: &Engine, options: ReceiverOptions) -> Result<Self> {
        let app = ReceiverState {
            admission: engine.admission().clone(),
            applier: engine.applier().clone(),
            sources: engine.sources().clone(),
            store: engine.store().clone(),
            clock: engine.clock().clone(),
            observer: engine.observer().clone(),
            keys: Keys::new(&options.keys, engine.sources())?,
            budget: MemoryBudget::new(
                options.max_in_flight,
                engine
                    .sources()
                    .iter()
                    .filter_map(|source| source.max_body())
                    .fold(options.max_body, usize::max),
            ),
            throttle: Throttle::new(options.unverified_rate, engine.sources()),
            config: options,
            trouble: StoreHealth::default(),
            stopping: AtomicBool::new(false),
            shared: watch::channel(()).0,
        };
        Ok(Self { app: Arc::new(app) })
    }

    /// Returns the routes: `/hooks/{source}`, with whatever a sender puts behind it.
    pub fn router(&self) -> Router {
        Router::new()
            .route("/hooks/{source}", any(hooks::receive))
            .route("/hooks/{source}/", any(hooks::receive))
            .route("/hooks/{source}/{*tail}", any(hooks::receive))
            .layer(DefaultBodyLimit::disable())
            .with_state(self.app.clone())
    }

    /// Returns a layer that gives a route idempotency, by a source that [`Source::route`] made.
    ///
    /// A key belongs to the client that `client` names: by an account, say, and by nothing that changes between two tries, as
    /// tokens and cookies do. Whoever is the same client with the same key gets the stored answer, so what proves the client
    /// has to be checked before this layer.
    ///
    /// ```no_run
    /// # fn build(webhooks: sekali::receive::Receiver) -> Result<(), sekali::Error> {
    /// # async fn pay() {}
    /// # #[derive(Clone)] struct Account { id: String }
    /// // A layer around this one checked who it is.
    /// let once = webhooks.idempotent("payments", |request| {
    ///     let account = request.extensions.get::<Account>();
    ///     account.map_or(String::new(), |account| account.id.clone())
    /// })?;
    /// let app: axum::Router = axum::Router::new()
    ///     .route("/payments", axum::routing::post(pay))
    ///     .layer(once);
    /// # Ok(())
    /// # }
    /// ```
    pub fn idempotent(
        &self,
        source: &str,
        client: impl Fn(&Parts) -> String + Send + Sync + 'static,
    ) -> Result<Idempotent> {
        let source = self
            .app
            .sources
            .get(source)
            .filter(|source| source.entrance == Entrance::Route)
            .cloned()
            .ok_or_else(|| Error::NotFound {
                what: "source of a route",
                name: source.to_owned(),
            })?;
        Ok(Idempotent::new(self.clone(), source, Arc::new(client)))
    }

    /// Returns the budget of `max_in_flight`, so that a server can count the heads of requests against it.
    pub fn memory(&self) -> &MemoryBudget {
        &self.app.budget
    }

    /// Answers a request that leads nowhere, and counts it.
    pub fn unknown(&self) -> Response {
        hooks::unknown_source(&self.app)
    }

    /// Says why deliveries cannot be taken in now.
    ///
    /// A receiver is ready where the store answers and takes writes. That a disk is full shows only when something is
    /// stored: after a delivery that could not be, it is not ready until the next one is, or senders have come again.
    pub async fn ready(&self) -> std::result::Result<(), &'static str> {
        if self.app.is_stopping() {
            return Err("stopping");
        }
        if self.app.store.supervisor().is_restarting() {
            return Err("a task that takes deliveries is being restarted");
        }
        if self.app.trouble.is_recent() {
            return Err("a delivery could not be stored a moment ago");
        }
        match tokio::time::timeout(READY_WITHIN, self.app.store.read(Ping)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err("the store cannot be written"),
            Err(_) => Err("the store does not answer"),
        }
    }

    /// Returns what waits until every clone and every request that it answers is gone.
    pub fn gone(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut shared = self.app.shared.subscribe();
        // Nothing is ever sent.
        async move { while shared.changed().await.is_ok() {} }
    }

    /// Has every further delivery answered 503, so that senders and load balancers see the end coming.
    pub fn stop(&self) {
        self.app.stopping.store(true, Ordering::Relaxed);
    }
}
