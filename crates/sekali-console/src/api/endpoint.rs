//! Builds an endpoint's route and its OpenAPI description from one declaration.

use std::sync::Arc;

use axum::Router;
use axum::extract::{FromRequestParts as _, RawPathParams, Request, State};
use axum::response::IntoResponse as _;
use axum::routing::{MethodFilter, get, on};
use http::request::Parts;
use http::{Method, header};
use schemars::JsonSchema;
use sekali_access::Person;
use sekali_access::actor::Actor;
use sekali_access::idempotency::RequestKey;
use sekali_model::reason::Role;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use sha2::{Digest as _, Sha256};

use super::openapi::OpenApi;
use super::output::{ENVELOPE, EndpointOutput};
use crate::input::{fields, read, read_body, read_json};
use crate::problem::Problem;
use crate::state::ConsoleState;

/// The size limit of a request's body.
const MAX_BODY_BYTES: usize = 64 << 10;

pub(super) type ApiResult<T> = Result<T, Problem>;

/// The number of events, messages or other items affected.
#[derive(Serialize, JsonSchema)]
pub(super) struct Changed {
    pub(super) count: usize,
}

/// An authenticated, parsed request.
pub(super) struct ApiCall<Q> {
    pub(super) console: Arc<ConsoleState>,
    pub(super) actor: Actor,
    pub(super) input: Q,
}

/// An endpoint's input, read from the path and from the query or JSON body.
pub(super) trait EndpointInput: DeserializeOwned + JsonSchema + Send + 'static {}
impl<T: DeserializeOwned + JsonSchema + Send + 'static> EndpointInput for T {}

/// A builder for the router and the OpenAPI document.
pub(super) struct ApiBuilder {
    router: Router<Arc<ConsoleState>>,
    document: OpenApi,
}

impl ApiBuilder {
    pub(super) fn new() -> Self {
        Self {
            router: Router::new(),
            document: OpenApi::new(),
        }
    }

    /// Adds a read-only endpoint, which every role may call.
    pub(super) fn get<Q, A, F>(
        self,
        path: &str,
        id: &str,
        summary: &str,
        answer: fn(ApiCall<Q>) -> F,
    ) -> Self
    where
        Q: EndpointInput,
        A: EndpointOutput,
        F: Future<Output = Result<A, Problem>> + Send + 'static,
    {
        self.add(Method::GET, path, id, summary, answer)
    }

    /// Adds an endpoint that makes changes, which only operators may call.
    pub(super) fn post<Q, A, F>(
        self,
        path: &str,
        id: &str,
        summary: &str,
        answer: fn(ApiCall<Q>) -> F,
    ) -> Self
    where
        Q: EndpointInput,
        A: EndpointOutput,
        F: Future<Output = Result<A, Problem>> + Send + 'static,
    {
        self.add(Method::POST, path, id, summary, answer)
    }

    fn add<Q, A, F>(
        mut self,
        method: Method,
        path: &str,
        id: &str,
        summary: &str,
        answer: fn(ApiCall<Q>) -> F,
    ) -> Self
    where
        Q: EndpointInput,
        A: EndpointOutput,
        F: Future<Output = Result<A, Problem>> + Send + 'static,
    {
        self.document.add::<Q, A>(&method, path, id, summary);

        let handle = async move |State(console): State<Arc<ConsoleState>>, request: Request| {
            let uri = request.uri().clone();
            let answered = match parse_call(console, request, A::IS_LIST).await {
                Ok(call) => answer(call).await,
                Err(problem) => Err(problem),
            };
            answered
                .and_then(|answer| answer.respond(&uri))
                .into_response()
        };

        let filter = if method == Method::POST {
            MethodFilter::POST
        } else {
            MethodFilter::GET
        };
        self.router = self
            .router
            .route(&format!("/api/v1{path}"), on(filter, handle));
        self
    }

    /// Returns the router, which also serves the OpenAPI document.
    pub(super) fn routes(self) -> Router<Arc<ConsoleState>> {
        let document = axum::body::Bytes::from(self.document.finish().to_string());
        let show = async move || {
            (
                [(header::CONTENT_TYPE, "application/json")],
                document.clone(),
            )
        };
        self.router
            .route("/api/v1/openapi.json", get(show))
            // axum adds the `Allow` header.
            .method_not_allowed_fallback(async |method: Method| Problem::wrong_method(&method))
    }
}

/// Authenticates a request, checks the caller's role and parses the input.
async fn parse_call<Q: EndpointInput>(
    console: Arc<ConsoleState>,
    request: Request,
    is_list: bool,
) -> Result<ApiCall<Q>, Problem> {
    let person = console.caller(request.headers()).await?;
    let is_change = request.method() == Method::POST;
    if is_change && person.role != Role::Operator {
        return Err(Problem::not_allowed());
    }

    let invalid = |error: String| Problem::invalid(error);
    let (mut parts, body) = request.into_parts();
    let mut actor = Actor::new(person);
    let path = RawPathParams::from_request_parts(&mut parts, &())
        .await
        .map_err(|error| invalid(error.to_string()))?;
    let path = path
        .iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()));

    // A change takes its input from the JSON body, and a read from the query.
    // Both add the parameters of the path.
    let input = if is_change {
        let body = read_body(body, MAX_BODY_BYTES).await.map_err(invalid)?;
        actor.request = request_key(&actor.person, &parts, &body)?;
        let text = if body.is_empty() { b"{}" } else { &body[..] };
        let mut members = serde_json::from_slice::<Map<String, Value>>(text)
            .map_err(|error| invalid(error.to_string()))?;
        members.extend(path.map(|(name, value)| (name, Value::String(value))));
        read_json(members.into())?
    } else {
        let mut query = fields(parts.uri.query().unwrap_or_default().as_bytes());
        if is_list {
            query.retain(|(name, _)| name != ENVELOPE);
        }
        read(path.chain(query))?
    };

    Ok(ApiCall {
        console,
        actor,
        input,
    })
}

/// Reads the `Idempotency-Key` header, if present, and hashes the request.
fn request_key(person: &Person, parts: &Parts, body: &[u8]) -> Result<Option<RequestKey>, Problem> {
    let Some(key) = parts.headers.get("idempotency-key") else {
        return Ok(None);
    };
    let key = key
        .to_str()
        .ok()
        .filter(|key| (1..=255).contains(&key.len()))
        .ok_or_else(|| {
            Problem::invalid("Idempotency-Key: must be 1 to 255 printable ASCII characters")
        })?;
    let hasher = Sha256::new()
        .chain_update(parts.uri.path())
        .chain_update([0]);
    Ok(Some(RequestKey {
        token_id: person.token_id.clone(),
        key: key.to_owned(),
        request_hash: hasher.chain_update(body).finalize().into(),
    }))
}
