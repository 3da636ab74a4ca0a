//! Generates `docs/reference/admin-openapi.json` from the routes that are served.

use admin_core::routes::{Body, Method, Operation, Parameter, Route};
use admin_core::wire::api::Error;
use admin_core::wire::api::plan::Plan;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::{Routes, scope};

const FILE: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../docs/reference/admin-openapi.json"
);

const INTRODUCTION: &str = "Each operation names the scope that its token needs. `cluster:admin` includes `cluster:read`; no other scope includes another. `dunlin token admin` creates a token. A process without a token file needs none, but refuses unknown host names, and changes with an `Origin` header. It grants `content:read` only to the token in the file `content-token` of its data directory; `dunlin dev` grants it to all.

With `{\"plan\": true}`, a request that takes a body changes nothing and returns a plan. With the \
                            `expect` of that plan, it runs if the plan still holds, and gets 409 \
                            otherwise. Without either, it runs at once.

Every GET route also serves HEAD. Later versions may add members to responses.";

/// Status, name and meaning. Only requests for a change get the last three.
const ERRORS: [(u16, &str, &str); 9] = [
    (
        400,
        "BadRequest",
        "A parameter or the body is invalid. A query that cannot be decoded gets plain text.",
    ),
    (
        401,
        "Unauthorized",
        "The token is missing or unknown. Without a token file: the host name or the origin is refused.",
    ),
    (
        403,
        "Forbidden",
        "The token lacks a scope. Also replaces 401 if the request has `X-Dunlin-Authorization`.",
    ),
    (
        404,
        "NotFound",
        "The subject does not exist, or this kind of process does not serve the route.",
    ),
    (500, "Failed", "The response could not be made."),
    (
        503,
        "Unavailable",
        "A process that is needed is starting, is busy or has not answered. A change may still take effect.",
    ),
    (408, "Timeout", "The body has not arrived within 10 s."),
    (
        409,
        "Conflict",
        "The state of the cluster forbids the request, or the plan has changed.",
    ),
    (413, "TooLarge", "The body or the app is too large."),
];

pub(super) struct Description {
    paths: Value,
    requests: SchemaGenerator,
    responses: SchemaGenerator,
}

impl Description {
    pub(super) fn new() -> Self {
        let settings = SchemaSettings::draft2020_12()
            .with(|settings| settings.definitions_path = "/components/schemas".into())
            .with_transform(RecursiveTransform(for_readers));
        Self {
            paths: json!({}),
            requests: settings.clone().into_generator(),
            responses: settings.for_serialize().into_generator(),
        }
    }

    pub(super) fn add<R: JsonSchema>(&mut self, Route { operation, .. }: &Route<R>) {
        let scope = scope(operation.access).map(|scope| scope.as_str());
        let security =
            scope.map(|scope| json!([{ "bearer": [scope] }, { "behindProxy": [scope] }]));
        let mut described = json!({
            "operationId": operation.id,
            "tags": [operation.tag],
            "summary": operation.summary,
            "security": security.unwrap_or(json!([])),
            "responses": self.responses::<R>(operation),
        });
        if let Some(note) = operation.note {
            described["description"] = note.into();
        }
        let is_in_path = |name: &str| operation.path.contains(&format!("{{{name}}}"));
        let (in_url, in_body): (Vec<&Parameter>, _) = (operation.parameters.iter())
            .partition(|parameter| operation.method == Method::Get || is_in_path(parameter.name));
        if !in_url.is_empty() {
            described["parameters"] = Value::from_iter(in_url.into_iter().map(|parameter| {
                let mut value = self.parameter(parameter);
                value["name"] = parameter.name.into();
                value["in"] = if is_in_path(parameter.name) {
                    "path"
                } else {
                    "query"
                }
                .into();
                value
            }));
        }
        if operation.body != Body::Empty {
            described["requestBody"] = self.body(operation.body, &in_body);
        }
        self.paths[operation.path][format!("{:?}", operation.method).to_lowercase()] = described;
    }

    fn parameter(&mut self, parameter: &Parameter) -> Value {
        let mut schema = (parameter.schema)(&mut self.requests);
        schema.remove("format");
        json!({ "description": parameter.help, "required": parameter.is_required, "schema": schema })
    }

    fn body(&mut self, body: Body, members: &[&Parameter]) -> Value {
        let mut properties = json!({
            "plan": { "type": "boolean", "description": "Change nothing, and return the plan." },
            "expect": { "type": "string", "description": "The `expect` of a plan. The action runs \
             only if that plan still holds." },
        });
        for member in members {
            properties[member.name] = self.parameter(member)["schema"].take();
            properties[member.name]["description"] = member.help.into();
        }
        let required = members.iter().filter(|member| member.is_required);
        let required = Vec::from_iter(required.map(|member| member.name));
        let mut schema =
            json!({ "type": "object", "properties": properties, "required": required });
        if body == Body::Settings {
            schema["additionalProperties"] = true.into();
            schema["description"] =
                "The other members are the keys of `[[apps]]` in docs/reference/config.md.".into();
        }
        json!({ "required": !required.is_empty(), "content": { "application/json": { "schema": schema } } })
    }

    fn responses<R: JsonSchema>(&mut self, operation: &Operation) -> Value {
        let (result, plan) = (
            self.responses.subschema_for::<R>(),
            self.responses.subschema_for::<Plan>(),
        );
        let mut all = match (operation.media_types, operation.body, operation.status) {
            ([], Body::Empty, _) => json!({ "200": json_response("Success.", json!(result)) }),
            ([], _, 202) => json!({
                "200": json_response("The plan, on request.", json!(plan)),
                "202": json_response("The change has begun.", json!(result)),
            }),
            ([], ..) => json!({
                "200": json_response("The result, or the plan on \
                 request.", json!({ "anyOf": [result, plan] })),
            }),
            (types, ..) => {
                let content = Value::from_iter(types.iter().map(|name| (*name, json!({}))));
                json!({ "200": { "description": "Success.", "content": content } })
            }
        };
        for header in operation.headers {
            all["200"]["headers"][header.name] = self.parameter(header);
        }
        if scope(operation.access).is_none() {
            all["default"] =
                json!({ "description": "Why it has failed.", "content": { "text/plain": {} } });
            return all;
        }
        let of_changes = if operation.method == Method::Post {
            0
        } else {
            3
        };
        for (status, name, _) in &ERRORS[..ERRORS.len() - of_changes] {
            all[status.to_string()] = json!({ "$ref": format!("#/components/responses/{name}") });
        }
        all
    }

    fn finish(mut self) -> Value {
        let error = self.responses.subschema_for::<Error>();
        let errors = Value::from_iter(ERRORS.map(|(status, name, meaning)| {
            let mut response = json_response(meaning, json!(error));
            // These can also come from the HTTP library.
            if matches!(status, 400 | 413) {
                response["content"]["text/plain"] = json!({});
            }
            (name, response)
        }));
        let mut schemas = self.requests.take_definitions(true);
        schemas.extend(self.responses.take_definitions(true));
        json!({
            "openapi": "3.1.0",
            "x-generated-by": "make fix, from dunlin/admin/core/src/routes.rs",
            "info": {
                "title": "Dunlin: the HTTP API at the admin address",
                "version": "1",
                "license": { "name": "Apache-2.0", "identifier": "Apache-2.0" },
                "description": INTRODUCTION,
            },
            "servers": [{ "url": "http://127.0.0.1:9601" }],
            "paths": self.paths,
            "components": {
                "securitySchemes": {
                    "bearer": { "type": "http", "scheme": "bearer" },
                    "behindProxy": {
                        "type": "apiKey",
                        "in": "header",
                        "name": "X-Dunlin-Authorization",
                        "description": "`Bearer TOKEN`, behind a proxy that uses `Authorization` \
                         itself.",
                    },
                },
                "responses": errors,
                "schemas": schemas,
            },
        })
    }
}

fn json_response(description: &str, schema: Value) -> Value {
    let media = Map::from_iter([("schema".to_owned(), schema)]);
    json!({ "description": description, "content": { "application/json": media } })
}

/// Removes what only Rust knows, and makes one `enum` of documented variants, which generators of clients need.
fn for_readers(schema: &mut Schema) {
    schema.remove("format");
    schema.remove("default");
    let text = |value: Option<&Value>| {
        value
            .and_then(Value::as_str)
            .unwrap_or_default()
            .replace('\n', " ")
    };
    let mut description = text(schema.get("description"));
    if let Some(Value::Array(variants)) = schema.remove("oneOf") {
        let mut names = Vec::new();
        description.push('\n');
        for variant in variants {
            names.extend(variant["enum"].as_array().cloned().unwrap_or_default());
            if let Some(name) = variant["const"].as_str() {
                description += &format!("\n- `{name}`: {}", text(variant.get("description")));
                names.push(name.into());
            }
        }
        schema.insert("type".into(), "string".into());
        schema.insert("enum".into(), names.into());
    }
    schema.remove("description");
    let description = description.trim().replace("`None`", "`null`");
    let description = description
        .replace(" [`", " `")
        .replace("`] ", "` ")
        .replace("`].", "`.");
    if !description.is_empty() {
        schema.insert("description".into(), description.into());
    }
}

/// `UPDATE_REFERENCE` (`make fix`) writes the file instead of checking it.
#[tokio::test]
async fn the_description_matches_the_routes() {
    let routes = Routes::all(crate::tests::admin(Ok(())));
    let text = format!("{:#}\n", routes.description.finish());
    if std::env::var_os("UPDATE_REFERENCE").is_some() {
        std::fs::write(FILE, &text).unwrap();
    }
    let written = std::fs::read_to_string(FILE).unwrap();
    assert!(
        written == text,
        "{FILE} does not match the code; run `make fix`"
    );
}
