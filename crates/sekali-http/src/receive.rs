//! Webhooks over HTTP: a router to mount in an axum application.
//!
//! This module takes a delivery from its first byte to its answer:
//!
//! 1. It finds the source by the path, and the sender's address behind proxies.
//! 2. It reads the raw body, within limits on size, time and memory.
//! 3. It answers the request at once if that is a handshake.
//! 4. `sekali-verify` checks the signature with every active secret, and then the signed time. If a
//!    verification key is missing, this module fetches it and verifies again. A correctly signed
//!    request whose time has expired is accepted only as a duplicate of a stored event. With
//!    `secrets_query`, the secrets are those of the tenant in the URL, which `tenants` keeps.
//! 5. The engine identifies the request's events, and stores them.
//!    The sender is answered only after that commit.
//!
//! `hooks` has these steps. `idempotency` is a second entry point, for the routes of a Rust
//! application. The `sekali` crate's module `receive` has an example.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use sekali_engine::admit::admission::Admission;
use sekali_engine::apply::Applier;
use sekali_engine::engine::Engine;
use sekali_engine::store::Ping;
use sekali_model::timings::Timeout;
use sekali_sources::{Addresses, Entrance, RateLimit, Sources};

use axum::response::Response;
use axum::routing::any;
use http::request::Parts;
use sekali_db::Store;
use sekali_db::error::{Error, Result};
use sekali_model::clock::Clock;
use sekali_model::observer::Observer;
use tokio::sync::watch;

#[cfg(feature = "redis-lock")]
use sekali_engine::queue::lock::Lock;
#[cfg(doc)]
use sekali_sources::Source;

mod answer;
mod body;
mod handshake;
mod hooks;
mod idempotency;
mod keys;
mod proxies;
mod public_url;
mod store_health;
mod stray;
mod tenants;
mod throttle;

pub use body::{MemoryBudget, MemoryShare};
pub use idempotency::{Idempotent, Once};
pub use public_url::PublicUrl;
pub use tenants::{TenantReporter, Tenants};

use keys::FetchedKeys;
use store_health::StoreHealth;
use throttle::Throttle;

/// The timeout of the readiness check's database ping.
const PING_TIMEOUT: Timeout = Timeout::seconds(2);

/// The limits and network settings of a [`Receiver`].
#[derive(Clone, Debug)]
pub struct ReceiverOptions {
    /// The base URL that senders call. If `None`, it is derived from each request.
    pub public_url: Option<PublicUrl>,
    /// The proxies whose `Forwarded` and `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Addresses,
    /// The largest body, in bytes.
    pub max_body: usize,
    /// How long a body may take to arrive.
    pub body_timeout: Duration,
    /// The memory budget for all bodies in flight, in bytes.
    pub max_in_flight: usize,
    /// How long a sender waits for the store, or for its event to be applied.
    pub answer_within: Duration,
    /// The per-address limit on deliveries with a wrong signature.
    /// Above it, they are answered with 429.
    pub unverified_rate: RateLimit,
    /// How verification keys are fetched.
    pub keys: KeyOptions,
    /// The Redis lock for events of synchronous sources.
    #[cfg(feature = "redis-lock")]
    pub lock: Option<Lock>,
}

impl ReceiverOptions {
    /// Returns how many bytes of `max_in_flight` may be held by requests that wait for new secrets.
    fn max_waiting(&self) -> usize {
        self.max_in_flight / 4
    }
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

/// Settings for fetching the verification keys that providers publish.
#[derive(Clone, Debug)]
pub struct KeyOptions {
    /// How long a key document is cached.
    pub keep: Duration,
    /// The minimum time between fetches of a document that lacks a key.
    pub refresh: Duration,
    /// The timeout of one fetch.
    pub timeout: Duration,
    /// Additional root certificates, in PEM.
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

/// Receives webhooks for an engine. Clones share their state.
#[derive(Clone)]
pub struct Receiver {
    state: Arc<ReceiverState>,
}

/// The state that all requests share.
struct ReceiverState {
    admission: Admission,
    applier: Applier,
    sources: Sources,
    store: Store,
    clock: Clock,
    observer: Arc<dyn Observer>,
    config: ReceiverOptions,
    keys: FetchedKeys,
    tenants: Tenants,
    budget: MemoryBudget,
    /// Limits the requests that wait for new secrets. Their bodies count in `budget` too.
    waiting_budget: MemoryBudget,
    throttle: Throttle,
    store_health: StoreHealth,
    stopping: AtomicBool,
    /// Nothing is sent on this channel. It closes when this state is dropped and the tasks of
    /// `tenants` have ended, which completes [`Receiver::gone`].
    drop_signal: watch::Sender<()>,
}

impl ReceiverState {
    fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }
}

impl Receiver {
    /// Creates a receiver for an engine.
    pub fn new(engine: &Engine, options: ReceiverOptions) -> Result<Self> {
        // A source may allow larger bodies than the receiver's default.
        let largest_body = engine
            .sources()
            .iter()
            .filter_map(|source| source.max_body())
            .fold(options.max_body, usize::max);

        let drop_signal = watch::Sender::new(());
        let state = ReceiverState {
            admission: engine.admission().clone(),
            applier: engine.applier().clone(),
            sources: engine.sources().clone(),
            store: engine.store().clone(),
            clock: engine.clock().clone(),
            observer: engine.observer().clone(),
            keys: FetchedKeys::new(&options.keys, engine.sources())?,
            tenants: Tenants::start(engine.store(), engine.sources(), &drop_signal),
            budget: MemoryBudget::new(options.max_in_flight, largest_body),
            waiting_budget: MemoryBudget::new(options.max_waiting(), options.max_waiting()),
            throttle: Throttle::new(options.unverified_rate, engine.sources()),
            config: options,
            store_health: StoreHealth::default(),
            stopping: AtomicBool::new(false),
            drop_signal,
        };
        Ok(Self {
            state: Arc::new(state),
        })
    }

    /// Returns the router for `/hooks/{source}` and every path below it.
    pub fn router(&self) -> Router {
        Router::new()
            .route("/hooks/{source}", any(hooks::receive))
            .route("/hooks/{source}/", any(hooks::receive))
            .route("/hooks/{source}/{*tail}", any(hooks::receive))
            .with_state(self.state.clone())
    }

    /// Returns a layer that makes a route idempotent.
    /// `source` is the id of a source created by [`Source::route`].
    ///
    /// Idempotency keys are scoped to the id that `client` returns. Use an id that is stable across
    /// retries, such as an account id, and not a token or cookie. Any request with the same client
    /// id and key gets the stored answer, so authenticate the client before this layer.
    ///
    /// ```no_run
    /// # fn build(webhooks: sekali_http::receive::Receiver) -> sekali_db::error::Result<()> {
    /// # async fn pay() {}
    /// # #[derive(Clone)] struct Account { id: String }
    /// // An outer layer has authenticated the account.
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
            .state
            .sources
            .get(source)
            .filter(|source| source.entrance == Entrance::Route)
            .cloned()
            .ok_or_else(|| Error::NotFound {
                what: "route source",
                name: source.to_owned(),
            })?;
        Ok(Idempotent::new(self.clone(), source, Arc::new(client)))
    }

    /// Returns the `max_in_flight` budget, so that a server can count request headers against it.
    pub fn memory(&self) -> &MemoryBudget {
        &self.state.budget
    }

    /// Returns the tenants of the sources that have a `secrets_query`.
    pub fn tenants(&self) -> &Tenants {
        &self.state.tenants
    }

    /// Returns the 404 for an unknown path, and counts the request.
    pub fn unknown(&self) -> Response {
        stray::unknown_source(&self.state)
    }

    /// Like [`Self::unknown`], but tells the observer if the request is a source's webhook.
    pub async fn answer_unknown(&self, request: axum::extract::Request) -> Response {
        stray::answer(&self.state, request).await
    }

    /// Checks that deliveries can be accepted now. The error says why not.
    ///
    /// The receiver is ready if the database responds and accepts writes. Only a real write reveals
    /// a full disk. So after a delivery could not be stored, the receiver is not ready until
    /// another delivery is stored, or until senders have had time to retry.
    pub async fn ready(&self) -> std::result::Result<(), &'static str> {
        if self.state.is_stopping() {
            return Err("stopping");
        }
        if self.state.store.supervisor().is_restarting() {
            return Err("a task that stores deliveries is restarting");
        }
        if self.state.store_health.failed_recently() {
            return Err("a recent delivery could not be stored");
        }
        match tokio::time::timeout(PING_TIMEOUT.get(), self.state.store.read(Ping)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err("the database is not writable"),
            Err(_) => Err("the database is not responding"),
        }
    }

    /// Returns a future that completes when all clones are dropped and all requests have ended.
    pub fn gone(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut drop_signal = self.state.drop_signal.subscribe();
        // Nothing is ever sent, so `changed` returns only with the error that the channel is
        // closed.
        async move { while drop_signal.changed().await.is_ok() {} }
    }

    /// Answers all further deliveries with 503, so that senders and load balancers notice the
    /// shutdown.
    pub fn stop(&self) {
        self.state.stopping.store(true, Ordering::Relaxed);
    }
}
