//! The route behind a library's `refresh`. It reads one customer, and answers with the request that
//! the relay would send. `docs/reference/app-protocol.md` specifies it.
//!
//! It is on the public listener, because an application on a platform can reach no other. So it
//! tells nothing to a caller without the secret of an application that gets the source's states.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::to_bytes;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use http::StatusCode;
use http::header::{CONTENT_TYPE, RETRY_AFTER};
use sekali_db::Store;
use sekali_engine::apply::side_paths::customers::ReaderSignals;
use sekali_engine::engine::Engine;
use sekali_model::event::CUSTOMER_STATE;
use sekali_provider::customers::{CustomerFetcher, ReadError, Urgency};
use sekali_sources::outbox::{Destination, Handlers};
use sekali_sources::{Sources, is_usable_id};
use serde::Deserialize;
use tokio::sync::Semaphore;
use tokio::time::timeout;

const SIGNATURE: &str = "sekali-signature";
const MAX_BODY_BYTES: usize = 4096;
/// How long the body may take to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(5);
/// How far the time of a signature may be from now, as for Sekali's own requests.
const TOLERANCE_SECONDS: u64 = 300;
const MAX_TIME_LIMIT: Duration = Duration::from_mins(1);
/// How many callers of one source may wait at the same time.
const MAX_CALLERS: usize = 16;

/// The route of one source.
struct RefreshRoute {
    reader: Arc<CustomerFetcher>,
    /// The applications that get the source's states.
    applications: Vec<(Destination, Handlers)>,
    callers: Semaphore,
    sources: Sources,
    store: Store,
    signals: ReaderSignals,
}

/// The body of a request.
#[derive(Deserialize)]
struct RefreshRequest {
    source: String,
    customer: String,
    tenant: Option<String>,
    destination: Option<String>,
    timeout_ms: u64,
}

/// An answer that has no state.
struct RefreshFailure(StatusCode, String);

/// Returns a route for each source that reads its customers.
pub(crate) fn routes(
    engine: &Engine,
    readers: &[Arc<CustomerFetcher>],
    destinations: &[Destination],
) -> Router {
    let mut router = Router::new();
    for reader in readers {
        let source = reader.source();
        let application = |to: &Destination| {
            let mut effects = source.effects_for(CUSTOMER_STATE);
            let gets_states = effects.any(|effect| effect.destination() == Some(&to.id));
            let handlers = to.outlet.as_ref()?.as_handlers()?;
            gets_states.then(|| (to.clone(), handlers.clone()))
        };
        let route = RefreshRoute {
            reader: reader.clone(),
            applications: destinations.iter().filter_map(application).collect(),
            callers: Semaphore::new(MAX_CALLERS),
            sources: engine.sources().clone(),
            store: engine.store().clone(),
            signals: engine.reader_signals(),
        };
        let path = format!("/refresh/{}", source.id);
        router = router.route(&path, post(refresh).with_state(Arc::new(route)));
    }
    router
}

async fn refresh(
    State(route): State<Arc<RefreshRoute>>,
    request: Request,
) -> Result<Response, RefreshFailure> {
    let (parts, body) = request.into_parts();
    let Ok(Ok(body)) = timeout(BODY_TIMEOUT, to_bytes(body, MAX_BODY_BYTES)).await else {
        return Err(bad_request("the body is too large or too slow"));
    };
    let signature = parts
        .headers
        .get(SIGNATURE)
        .and_then(|value| value.to_str().ok());
    let (request, to, handlers) = route.verify(signature.unwrap_or_default(), &body)?;
    route.answer(&request, to, handlers).await
}

impl RefreshRoute {
    /// Returns a request, and the application that has signed it.
    fn verify(
        &self,
        signature: &str,
        body: &[u8],
    ) -> Result<(RefreshRequest, &Destination, &Handlers), RefreshFailure> {
        let unauthorized = |problem: &str| RefreshFailure(StatusCode::UNAUTHORIZED, problem.into());
        let mut signers = Vec::from_iter(self.applications.iter().filter_map(|(to, handlers)| {
            Some((to, handlers, handlers.refresh_signed_at(signature, body)?))
        }));
        let Some(&(.., signed_at)) = signers.first() else {
            return Err(unauthorized(
                "the signature is wrong; the library needs the secret of a destination that gets \
                 this source's events",
            ));
        };
        if signed_at.abs_diff(self.store.clock().now_ms() / 1000) > TOLERANCE_SECONDS {
            return Err(unauthorized(
                "the signature has expired; compare the clocks of Sekali and the application",
            ));
        }

        let request: RefreshRequest =
            serde_json::from_slice(body).map_err(|error| bad_request(&error.to_string()))?;
        if *request.source != *self.reader.source().id {
            return Err(unauthorized("the request was signed for another source"));
        }
        let tenant = request.tenant.as_deref().filter(|id| !id.is_empty());
        if !is_usable_id(&request.customer) || !tenant.is_none_or(is_usable_id) {
            return Err(bad_request("the customer or the tenant is not an id"));
        }

        // The key of a receipt depends on the destination, so a guess could run the handlers twice.
        if let Some(named) = &request.destination {
            signers.retain(|(to, ..)| *to.id == **named);
        }
        match signers[..] {
            [(to, handlers, _)] => Ok((request, to, handlers)),
            [] => Err(unauthorized("the library's destination has another secret")),
            _ => Err(bad_request(
                "several destinations have this secret; give each its own",
            )),
        }
    }

    async fn answer(
        &self,
        request: &RefreshRequest,
        to: &Destination,
        handlers: &Handlers,
    ) -> Result<Response, RefreshFailure> {
        let Self { reader, store, .. } = self;
        let _place = self.callers.try_acquire().map_err(|_| ReadError::Busy)?;
        let tenant = request.tenant.as_deref().unwrap_or_default();
        let customer = reader.customer(tenant, &request.customer);

        // The rest of the caller's time is for the commit and for the way back.
        let time_limit = Duration::from_millis(request.timeout_ms).min(MAX_TIME_LIMIT);
        let read = reader.read_now(store, &customer, Urgency::Refresh, Some(time_limit * 4 / 5));
        let fresh = match read.await {
            Ok(fresh) => fresh,
            Err(error @ (ReadError::Api(_) | ReadError::TooSlow)) => {
                reader.read_later(store, &customer).await?;
                self.signals.announce_read();
                return Err(error.into());
            }
            Err(error) => return Err(error.into()),
        };

        reader
            .store_copy(store, &fresh, time_limit + handlers.timeout())
            .await?;
        self.signals.announce_state();
        if !fresh.state.goes_to(reader.source(), &to.id) {
            return Err(bad_request(
                "the effect's condition keeps this customer from the application",
            ));
        }

        let event = fresh.state.for_app(reader.source(), to, &self.sources);
        let signed = handlers.signed(&event).map_err(|error| {
            RefreshFailure(StatusCode::INTERNAL_SERVER_ERROR, error.to_string())
        })?;
        let headers = [
            ("content-type", "application/octet-stream"),
            (SIGNATURE, &signed.signature),
        ];
        Ok((headers, signed.body).into_response())
    }
}

fn bad_request(problem: &str) -> RefreshFailure {
    RefreshFailure(StatusCode::BAD_REQUEST, problem.to_owned())
}

impl From<ReadError> for RefreshFailure {
    fn from(error: ReadError) -> Self {
        let status = match error {
            ReadError::Erased => StatusCode::GONE,
            ReadError::Busy => StatusCode::TOO_MANY_REQUESTS,
            ReadError::Unknown => StatusCode::NOT_FOUND,
            ReadError::Unreadable(_) | ReadError::Behind | ReadError::Api(_) => {
                StatusCode::BAD_GATEWAY
            }
            ReadError::TooSlow => StatusCode::GATEWAY_TIMEOUT,
            ReadError::Store(_) => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self(status, error.to_string())
    }
}

impl IntoResponse for RefreshFailure {
    fn into_response(self) -> Response {
        let Self(status, message) = self;
        let body = serde_json::json!({ "message": message }).to_string();
        let mut response = (status, [(CONTENT_TYPE, "application/json")], body).into_response();
        if status == StatusCode::TOO_MANY_REQUESTS {
            response.headers_mut().insert(RETRY_AFTER, 1.into());
        }
        response
    }
}
