//! Describes the endpoints in OpenAPI 3.1.

use http::Method;
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::examples;
use super::numbers::describe_twins;
use super::output::{ENVELOPE, EndpointOutput};

/// A builder for the OpenAPI document.
pub(super) struct OpenApi {
    schemas: SchemaGenerator,
    paths: Map<String, Value>,
}

impl OpenApi {
    pub(super) fn new() -> Self {
        let settings = SchemaSettings::draft2020_12().with(|settings| {
            settings.definitions_path = "/components/schemas".into();
            settings.meta_schema = None;
        });
        Self {
            schemas: settings.into_generator(),
            paths: Map::new(),
        }
    }

    /// Adds an operation with the input `Q` and the output `A`.
    pub(super) fn add<Q: JsonSchema, A: EndpointOutput>(
        &mut self,
        method: &Method,
        path: &str,
        id: &str,
        summary: &str,
    ) {
        let is_change = *method == Method::POST;
        let example = examples::operation(id);
        let mut operation = request(
            &inlined_schema::<Q>(),
            path,
            is_change,
            A::IS_LIST,
            &example["input"],
        );
        operation["operationId"] = id.into();
        operation["summary"] = summary.into();
        operation["responses"] = json!({
            "200": self.success::<A>(&example["output"]),
            "default": failure(&examples::problems(path, is_change, A::IS_LIST)),
        });
        let methods = self.paths.entry(path).or_insert_with(|| json!({}));
        methods[method.as_str().to_ascii_lowercase()] = operation;
    }

    fn success<A: EndpointOutput>(&mut self, example: &Value) -> Value {
        let mut response = json!({ "description": "Success" });
        let mut examples = json!({ "default": { "value": example } });
        if A::IS_LIST {
            let items = example.get("events").unwrap_or(example);
            examples[ENVELOPE] = json!({ "summary": "With envelope=true", "value": { "items": items, "next": null } });
            response["headers"]["Link"] = json!({
                "description": "The next page, as `<URL>; rel=\"next\"` (RFC 8288). Absent on the last page.",
                "schema": { "type": "string" },
            });
        }
        response["content"]["application/json"] =
            json!({ "schema": A::schema(&mut self.schemas), "examples": examples });
        response
    }

    /// Returns the document.
    pub(super) fn finish(mut self) -> Value {
        let mut schemas = self.schemas.take_definitions(true);
        schemas.values_mut().for_each(describe_twins);
        let mut document = json!({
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
                "schemas": schemas,
            },
        });
        join_lines(&mut document);
        document
    }
}

/// Joins the lines of each paragraph in all descriptions. They come from doc comments, which are
/// wrapped for the source.
fn join_lines(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(join_lines),
        Value::Object(fields) => {
            if let Some(Value::String(text)) = fields.get_mut("description") {
                let paragraphs = text.split("\n\n").map(|lines| lines.replace('\n', " "));
                *text = paragraphs.collect::<Vec<_>>().join("\n\n");
            }
            fields.values_mut().for_each(join_lines);
        }
        _ => {}
    }
}

fn inlined_schema<Q: JsonSchema>() -> Value {
    let inlined = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    inlined
        .into_generator()
        .into_root_schema_for::<Q>()
        .to_value()
}

/// Describes an operation's parameters and request body.
fn request(input: &Value, path: &str, is_change: bool, is_list: bool, example: &Value) -> Value {
    let in_path = |name: &str| path.contains(&format!("{{{name}}}"));
    let is_required = |name: &str| {
        let required = input["required"].as_array();
        required.is_some_and(|required| required.iter().any(|known| known == name))
    };

    // A change takes everything but its path parameters as members of the JSON body.
    // The example is split in the same way.
    let mut parameters = Vec::new();
    let mut members = Map::new();
    let mut body = example.as_object().cloned().unwrap_or_default();
    for (name, schema) in input["properties"].as_object().into_iter().flatten() {
        if is_change && !in_path(name) {
            members.insert(name.clone(), schema.clone());
            continue;
        }
        let mut parameter = json!({
            "name": name, "in": if in_path(name) { "path" } else { "query" }, "required": in_path(name) || is_required(name),
            "description": schema["description"], "schema": schema,
        });
        if let Some(value) = body.remove(name) {
            parameter["example"] = value;
        }
        parameters.push(parameter);
    }

    if is_list {
        parameters.push(json!({
            "name": ENVELOPE, "in": "query", "required": false, "schema": { "type": "boolean", "default": false },
            "description": "Whether to return `{items, next}`, in which `next` is the URL of the next page.",
        }));
    }
    if !is_change {
        return json!({ "parameters": parameters });
    }

    parameters.push(json!({
        "name": "Idempotency-Key", "in": "header", "required": false, "schema": { "type": "string", "minLength": 1, "maxLength": 255 },
        "description": "Repeating a request with the same key within a day returns the first result and makes no further changes.",
    }));

    let required: Vec<&String> = members.keys().filter(|name| is_required(name)).collect();
    let schema = json!({ "type": "object", "properties": members, "required": required, "additionalProperties": false });
    json!({
        "parameters": parameters,
        "requestBody": { "content": { "application/json": { "schema": schema, "example": body } } },
    })
}

fn failure(examples: &Map<String, Value>) -> Value {
    let schema = json!({
        "type": "object", "required": ["title", "status", "code", "detail"],
        "properties": {
            "title": { "type": "string" }, "status": { "type": "integer" }, "code": { "type": "string" }, "detail": { "type": "string" },
        },
    });
    json!({
        "description": "An error, as problem details (RFC 9457)",
        "content": { "application/problem+json": { "schema": schema, "examples": examples } },
    })
}
