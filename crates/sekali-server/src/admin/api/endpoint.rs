//! An endpoint is declared once, with what it takes and what it gives: its route and its description are both made of that.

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

use crate::admin::Admin;
use crate::admin::acts::Actor;
use crate::admin::input::{fields, read};
use crate::admin::problem::Problem;
use crate::http::whole;

/// The largest request.
const MAX_BODY_BYTES: usize = 64 << 10;

/// What an endpoint gets: who asks, and for what.
pub(super) struct Asked<Q> {
    pub(super) admin: Arc<Admin>,
    pub(super) by: Actor,
    pub(super) input: Q,
}

/// What an endpoint takes, from its path and from its query or its JSON.
pub(super) trait EndpointInput: DeserializeOwned + JsonSchema + Send + 'static {}
impl<T: DeserializeOwned + JsonSchema + Send + 'static> EndpointInput for T {}

/// What an endpoint gives.
pub(super) trait Output: Serialize + JsonSchema + 'static {}
impl<T: Serialize + JsonSchema + 'static> Output for T {}

/// The endpoints so far, and the document that describes them.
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

    /// Adds one that only reads; every role may ask it.
    pub(super) fn get<Q, A, F>(self, path: &str, about: &str, answer: fn(Asked<Q>) -> F) -> Self
    where
        Q: EndpointInput,
        A: Output,
        F: Future<Output = Result<A, Problem>> + Send + 'static,
    {
        self.add(Method::GET, path, about, answer)
    }

    /// Adds one that changes something; it needs an operator.
    pub(super) fn post<Q, A, F>(self, path: &str, about: &str, answer: fn(Asked<Q>) -> F) -> Self
    where
        Q: EndpointInput,
        A: Output,
        F: Future<Output = Result<A, Problem>> + Send + 'static,
    {
        self.add(Method::POST, path, about, answer)
    }

    fn add<Q, A, F>(
        mut self,
        method: Method,
        path: &str,
        about: &str,
        answer: fn(Asked<Q>) -> F,
    ) -> Self
    where
        Q: EndpointInput,
        A: Output,
        F: Future<Output = Result<A, Problem>> + Send + 'static,
    {
        let description = describe::<Q, A>(&mut self.schemas, &method, (path, about));
        let methods = self.paths.entry(path).or_insert_with(|| json!({}));
        methods[method.as_str().to_ascii_lowercase()] = description;
        let handle = async move |State(admin): State<Arc<Admin>>, request: Request| {
            let answered = match asked(admin, request).await {
                Ok(asked) => answer(asked).await,
                Err(problem) => Err(problem),
            };
            answered.map_or_else(IntoResponse::into_response, |answer| written(&answer))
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

    /// Ends the list, and shows its description beside it.
    pub(super) fn routes(mut self) -> Router<Arc<Admin>> {
        let document = json!({
            "openapi": "3.1.0",
            "info": {
                "title": "Sekali", "version": env!("CARGO_PKG_VERSION"),
                "description": "What a receiver of webhooks got, what became of it, and what people may do about it.",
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
        let document = axum::body::Bytes::from(serialized(&document));
        let show = async move || {
            (
                [(header::CONTENT_TYPE, "application/json")],
                document.clone(),
            )
        };
        self.router.route("/api/v1/openapi.json", get(show))
    }
}

/// Reads who asks for what.
async fn asked<Q: EndpointInput>(admin: Arc<Admin>, request: Request) -> Result<Asked<Q>, Problem> {
    let person = admin.caller(request.headers()).await?;
    let is_change = request.method() == Method::POST;
    if is_change && person.role != Role::Operator {
        return Err(Problem::not_allowed());
    }
    let invalid = |error: String| Problem::invalid(error);
    let (mut parts, body) = request.into_parts();
    let mut by = Actor::of(person);
    let path = RawPathParams::from_request_parts(&mut parts, &())
        .await
        .map_err(|error| invalid(error.to_string()))?;
    let path = path
        .iter()
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
    let input = if is_change {
        let body = whole(body, MAX_BODY_BYTES).await.map_err(invalid)?;
        by.request = request_key(&by.person, &parts, &body)?;
        let text = if body.is_empty() { b"{}" } else { &body[..] };
        let mut members = serde_json::from_slice::<Map<String, Value>>(text)
            .map_err(|error| invalid(error.to_string()))?;
        members.extend(path.map(|(name, value)| (name, Value::String(value))));
        serde_json::from_value(members.into()).map_err(|error| invalid(error.to_string()))?
    } else {
        let query = fields(parts.uri.query().unwrap_or_default().as_bytes());
        read(path.chain(query))?
    };
    Ok(Asked { admin, by, input })
}

/// Reads what a request is known by that may be repeated.
fn request_key(person: &Person, parts: &Parts, body: &[u8]) -> Result<Option<RequestKey>, Problem> {
    let Some(key) = parts.headers.get("idempotency-key") else {
        return Ok(None);
    };
    let key = key
        .to_str()
        .ok()
        .filter(|key| (1..=255).contains(&key.len()))
        .ok_or_else(|| {
            Problem::invalid("Idempotency-Key: write 1 to 255 letters, digits and signs")
        })?;
    let asked = Sha256::new()
        .chain_update(parts.uri.path())
        .chain_update([0]);
    Ok(Some(RequestKey {
        token_id: person.token_id.clone(),
        key: key.to_owned(),
        request_hash: asked.chain_update(body).finalize().into(),
    }))
}

fn serialized(answer: &impl Serialize) -> Vec<u8> {
    // What is listed has a JSON form.
    serde_json::to_vec(answer).unwrap_or_default()
}

fn written(answer: &impl Serialize) -> Response {
    (
        [(header::CONTENT_TYPE, "application/json")],
        serialized(answer),
    )
        .into_response()
}

/// Describes an endpoint after OpenAPI 3.1.
fn describe<Q: EndpointInput, A: Output>(
    schemas: &mut SchemaGenerator,
    method: &Method,
    (path, about): (&str, &str),
) -> Value {
    let whole = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    let taken = whole
        .into_generator()
        .into_root_schema_for::<Q>()
        .to_value();
    let in_path = |name: &str| path.contains(&format!("{{{name}}}"));
    let is_needed = |name: &str| {
        let needed = taken["required"].as_array();
        needed.is_some_and(|needed| needed.iter().any(|known| known == name))
    };
    let (mut parameters, mut members) = (Vec::new(), Map::new());
    for (name, schema) in taken["properties"].as_object().into_iter().flatten() {
        if *method == Method::POST && !in_path(name) {
            members.insert(name.clone(), schema.clone());
            continue;
        }
        parameters.push(json!({
            "name": name, "in": if in_path(name) { "path" } else { "query" }, "required": in_path(name) || is_needed(name),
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
            "description": "Whoever repeats a request under the same key within a day gets what the first came to, and changes nothing more.",
        }));
    }
    let mut described = json!({
        "summary": about,
        "parameters": parameters,
        "responses": {
            "200": answers("What was asked for", "application/json", schemas.subschema_for::<A>().to_value()),
            "default": answers("What went wrong, after RFC 9457", "application/problem+json", problem),
        },
    });
    if *method == Method::POST {
        let needed: Vec<&String> = members.keys().filter(|name| is_needed(name)).collect();
        let schema = json!({ "type": "object", "properties": members, "required": needed, "additionalProperties": false });
        described["requestBody"] =
            json!({ "content": { "application/json": { "schema": schema } } });
    }
    described
}
