//! The OpenAPI 3.0 description of the endpoints.

use serde_json::{Value, json};

use super::{Access, BASE, Endpoint, Handler, Verb};

const INTRODUCTION: &str = "Sign in with POST /api/login and a JSON body {\"user\": …, \"password\": …}, and send the \
    cookie of the reply with every request. Requests other than GET also need the header X-Requested-With.";

pub(crate) fn describe(endpoints: &[Endpoint]) -> Value {
    let mut paths = json!({});
    for endpoint in endpoints {
        let method = match endpoint.verb {
            Verb::Get => "get",
            Verb::Post => "post",
            Verb::Upload => "put",
            Verb::Delete => "delete",
        };
        paths[endpoint.path][method] = operation(endpoint);
    }
    let reply = json!({ "type": "object", "required": ["message"], "properties": { "message": text(), "result": {} } });
    json!({
        "openapi": "3.0.3",
        "info": { "title": "ika", "version": "1", "description": INTRODUCTION },
        "servers": [{ "url": BASE }],
        "security": [{ "session": [] }],
        "components": {
            "securitySchemes": { "session": { "type": "apiKey", "in": "cookie", "name": "ika_session" } },
            "schemas": { "Reply": reply },
        },
        "paths": paths,
    })
}

fn text() -> Value {
    json!({ "type": "string" })
}

fn operation(endpoint: &Endpoint) -> Value {
    let parameter =
        |name, place, is_required| json!({ "name": name, "in": place, "required": is_required, "schema": text() });
    let in_path = endpoint.path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let mut parameters: Vec<Value> = in_path.map(|name| parameter(name, "path", true)).collect();
    if endpoint.verb != Verb::Get {
        parameters.push(parameter("X-Requested-With", "header", true));
    }
    if endpoint.verb != Verb::Post {
        parameters.extend(endpoint.declared().map(|(name, is_required)| parameter(name, "query", is_required)));
    }
    let role = match (endpoint.access, endpoint.is_for_s3_users) {
        (Access::View | Access::Personal, false) => "Requires any role.",
        (Access::View | Access::Personal, true) => "Any signed-in user.",
        (Access::Inspect | Access::Audited, false) => "Requires the admin role.",
        (Access::Inspect | Access::Audited, true) => "Requires the admin role, or an S3 user with the permission.",
    };
    let description = match endpoint.handler {
        Handler::Command(command) => format!("{role} `result` is the JSON output of `ika {command}`."),
        Handler::Function(_) => role.to_owned(),
    };
    let content = json!({ "application/json": { "schema": { "$ref": "#/components/schemas/Reply" } } });
    let mut operation = json!({
        "summary": endpoint.summary,
        "description": description,
        "parameters": parameters,
        "responses": {
            "200": { "description": "Success", "content": content },
            "default": { "description": "Failure; `message` names the cause", "content": content },
        },
    });
    if endpoint.verb == Verb::Post {
        let properties: Value = endpoint.declared().map(|(name, _)| (name, text())).collect();
        let mut schema = json!({ "type": "object", "properties": properties, "additionalProperties": false });
        let required: Vec<&str> =
            endpoint.declared().filter(|(_, is_required)| *is_required).map(|(name, _)| name).collect();
        if !required.is_empty() {
            schema["required"] = json!(required);
        }
        operation["requestBody"] = json!({ "content": { "application/json": { "schema": schema } } });
    } else if endpoint.verb == Verb::Upload {
        let schema = json!({ "type": "string", "format": "binary" });
        operation["requestBody"] = json!({ "content": { "application/octet-stream": { "schema": schema } } });
    }
    operation
}
