//! Builds an endpoint's route and its OpenAPI description from one declaration.

use std::sync::Arc;

use axum::Router;
use axum::extract::{FromRequestParts as _, RawPathParams, Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, get, on};
use http::request::Parts;
use http::{Method, header};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use sekali::reason::Role;
use sekali::store::{Person, RequestKey};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};

use crate::admin::actor::Actor;
use crate::admin::input::{fields, read};
use crate::admin::problem::Problem;
use crate::admin::state::Admin;
use crate::http::read_body;

/// The largest request.
const MAX_BODY_BYTES: usize = 64 << 10;

pub(super) type ApiResult<T> = Result<T, Problem>;

/// The number of events, messages or other items affected.
#[derive(Serialize, JsonSchema)]
pub(super) struct Changed {
    pub(super) count: usize,
}

/// An authenticated, parsed request.
pub(super) struct ApiCall<Q> {
    pub(super) admin: Arc<Admin>,
    pub(super) actor: Actor,
    pub(super) input: Q,
}

/// An endpoint's input, read from the path and from the query or JSON body.
pub(super) trait EndpointInput: DeserializeOwned + JsonSchema + Send + 'static {}
impl<T: DeserializeOwned + JsonSchema + Send + 'static> EndpointInput for T {}

/// An endpoint's response body.
pub(super) trait Output: Serialize + JsonSchema + 'static {}
impl<T: Serialize + JsonSchema + 'static> Output for T {}

/// A builder for the router and the OpenAPI document.
pub(super) struct Endpoints {
    router: Router<Arc<Admin>>,
    schemas: SchemaGenerator,
    paths: Map<String, Value>,
}

impl Endpoints {
    pub(super) fn new() -> Self {
        let settings = SchemaSettings::draft2020_12().with(|settings| {
            settings.definitions_path = "/components/schemas".into();
            settings.meta_schema = None;
        });
        Self {
            router: Router::new(),
            schemas: settings.into_generator(),
            paths: Map::new(),
        }
    }

    /// Adds a read-only endpoint, which every role may call.
    pub(super) fn get<Q, A, F>(self, path: &str, summary: &str, answer: fn(ApiCall<Q>) -> F) -> Self
    where
        Q: EndpointInput,
        A: Output,
        F: Future<Output = Result<A, Problem>> + Send + 'static,
    {
        self.add(Method::GET, path, summary, answer)
    }

    /// Adds an endpoint that makes changes, which only operators may call.
    pub(super) fn post<Q, A, F>(
        self,
        path: &str,
        summary: &str,
        answer: fn(ApiCall<Q>) -> F,
    ) -> Self
    where
        Q: EndpointInput,
        A: Output,
        F: Future<Output = Result<A, Problem>> + Send + 'static,
    {
        self.add(Method::POST, path, summary, answer)
    }

    fn add<Q, A, F>(
        mut self,
        method: Method,
        path: &str,
        summary: &str,
        answer: fn(ApiCall<Q>) -> F,
    ) -> Self
    where
        Q: EndpointInput,
        A: Output,
        F: Future<Output = Result<A, Problem>> + Send + 'static,
    {
        let description = describe::<Q, A>(&mut self.schemas, &method, path, summary);
        let methods = self.paths.entry(path).or_insert_with(|| json!({}));
        methods[method.as_str().to_ascii_lowercase()] = description;
        let handle = async move |State(admin): State<Arc<Admin>>, request: Request| {
            let answered = match parse_call(admin, request).await {
                Ok(call) => answer(call).await,
                Err(problem) => Err(problem),
            };
            answered.map_or_else(IntoResponse::into_response, |answer| json_response(&answer))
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
    pub(super) fn routes(mut self) -> Router<Arc<Admin>> {
        let document = json!({
            "openapi": "3.1.0",
            "info": {
                "title": "Sekali", "version": env!("CARGO_PKG_VERSION"),
                "description": "Inspect, retry and replay received webhooks, and manage their destinations.",
                "license": { "name": "Apache-2.0 OR MIT" },
            },
            "servers": [{ "url": "/api/v1" }],
            "security": [{ "token": [] }],
            "paths": self.paths,
            "components": {
                "securitySchemes": { "token": { "type": "http", "scheme": "bearer", "description": "sekali token create NAME" } },
                "schemas": self.schemas.take_definitions(true),
            },
        });
        let document = axum::body::Bytes::from(to_json(&document));
        let show = async move || {
            (
                [(header::CONTENT_TYPE, "application/json")],
                document.clone(),
            )
        };
        self.router.route("/api/v1/openapi.json", get(show))
    }
}

/// Authenticates a request, checks the caller's role and parses the input.
async fn parse_call<Q: EndpointInput>(
    admin: Arc<Admin>,
    request: Request,
) -> Result<ApiCall<Q>, Problem> {
    let person = admin.caller(request.headers()).await?;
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
    let input = if is_change {
        let body = read_body(body, MAX_BODY_BYTES).await.map_err(invalid)?;
        actor.request = request_key(&actor.person, &parts, &body)?;
        let text = if body.is_empty() { b"{}" } else { &body[..] };
        let mut members = serde_json::from_slice::<Map<String, Value>>(text)
            .map_err(|error| invalid(error.to_string()))?;
        members.extend(path.map(|(name, value)| (name, Value::String(value))));
        serde_json::from_value(members.into()).map_err(|error| invalid(error.to_string()))?
    } else {
        let query = fields(parts.uri.query().unwrap_or_default().as_bytes());
        read(path.chain(query))?
    };
    Ok(ApiCall {
        admin,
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

fn to_json(answer: &impl Serialize) -> Vec<u8> {
    // Serializing the API's types cannot fail.
    serde_json::to_vec(answer).unwrap_or_default()
}

fn json_response(answer: &impl Serialize) -> Response {
    (
        [(header::CONTENT_TYPE, "application/json")],
        to_json(answer),
    )
        .into_response()
}

/// Describes an endpoint in OpenAPI 3.1.
fn describe<Q: EndpointInput, A: Output>(
    schemas: &mut SchemaGenerator,
    method: &Method,
    path: &str,
    summary: &str,
) -> Value {
    let inlined = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    let input = inlined
        .into_generator()
        .into_root_schema_for::<Q>()
        .to_value();
    let in_path = |name: &str| path.contains(&format!("{{{name}}}"));
    let is_required = |name: &str| {
        let required = input["required"].as_array();
        required.is_some_and(|required| required.iter().any(|known| known == name))
    };
    let (mut parameters, mut members) = (Vec::new(), Map::new());
    for (name, schema) in input["properties"].as_object().into_iter().flatten() {
        if *method == Method::POST && !in_path(name) {
            members.insert(name.clone(), schema.clone());
            continue;
        }
        parameters.push(json!({
            "name": name, "in": if in_path(name) { "path" } else { "query" }, "required": in_path(name) || is_required(name),
            "description": schema["description"], "schema": schema,
        }));
    }
    let answers = |description: &str, kind: &str, schema: Value| json!({ "description": description, "content": { (kind): { "schema": schema } } });
    let problem = json!({
        "type": "object", "required": ["title", "status", "code", "detail"],
        "properties": {
            "title": { "type": "string" }, "status": { "type": "integer" }, "code": { "type": "string" }, "detail": { "type": "string" },
        },
    });
    if *method == Method::POST {
        parameters.push(json!({
            "name": "Idempotency-Key", "in": "header", "required": false, "schema": { "type": "string", "minLength": 1, "maxLength": 255 },
            "description": "Repeating a request with the same key within a day returns the first result and makes no further changes.",
        }));
    }
    let mut described = json!({
        "summary": summary,
        "parameters": parameters,
        "responses": {
            "200": answers("Success", "application/json", schemas.subschema_for::<A>().to_value()),
            "default": answers("An error, as problem details (RFC 9457)", "application/problem+json", problem),
        },
    });
    if *method == Method::POST {
        let required: Vec<&String> = members.keys().filter(|name| is_required(name)).collect();
        let schema = json!({ "type": "object", "properties": members, "required": required, "additionalProperties": false });
        described["requestBody"] =
            json!({ "content": { "application/json": { "schema": schema } } });
    }
    described
}
