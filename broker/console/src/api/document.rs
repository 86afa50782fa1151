//! Completes the generated OpenAPI document with what all operations share.

use crate::problem::{self, Problem};
use serde_json::{Value, json};
use utoipa::OpenApi;

#[derive(OpenApi)]
#[openapi(
    info(
        title = "Cairn",
        version = "1",
        description = "Produce, consume and administer through any broker."
    ),
    components(schemas(Problem))
)]
struct Base;

pub(super) fn render() -> String {
    let mut document = json!(Base::openapi().merge_from(super::definition().into_openapi()));
    let paths = document.get_mut("paths").and_then(Value::as_object_mut);
    for (path, item) in paths.into_iter().flatten() {
        for operation in item.as_object_mut().into_iter().flat_map(|item| item.values_mut()) {
            complete(operation, path);
        }
    }
    let schemes =
        json!({"basic": {"type": "http", "scheme": "basic"}, "bearer": {"type": "http", "scheme": "bearer"}});
    set(&mut document, "/components", "securitySchemes", schemes);
    // A listener may have no authentication.
    set(&mut document, "", "security", json!([{}, {"basic": []}, {"bearer": []}]));
    format!("{document:#}\n")
}

fn set(value: &mut Value, pointer: &str, key: &str, field: Value) {
    if let Some(object) = value.pointer_mut(pointer).and_then(Value::as_object_mut) {
        object.insert(key.into(), field);
    }
}

/// Adds the path parameters, the error response and a tag.
fn complete(operation: &mut Value, path: &str) {
    let names = path.split('/').filter_map(|segment| segment.strip_prefix('{')?.strip_suffix('}'));
    let parameter = |name| {
        let schema = match name {
            "broker" | "partition" => json!({"type": "integer", "minimum": 0, "maximum": u32::MAX}),
            "offset" => json!({"type": "integer", "format": "int64", "minimum": 0}),
            "field" => {
                json!({"type": "string", "enum": ["key", "value", "decoded_key", "decoded_value", "headers"]})
            }
            _ => json!({"type": "string", "minLength": 1}),
        };
        json!({"name": name, "in": "path", "required": true, "schema": schema})
    };
    let declared = operation.get("parameters").and_then(Value::as_array).into_iter().flatten().cloned();
    let parameters = names.map(parameter).chain(declared).collect();
    set(operation, "", "parameters", parameters);
    set(operation, "", "tags", json!([path.split('/').nth(3)]));
    let content = json!({problem::CONTENT_TYPE: {"schema": {"$ref": "#/components/schemas/Problem"}}});
    set(
        operation,
        "/responses",
        "default",
        json!({"description": "The request failed.", "content": content}),
    );
}

#[cfg(test)]
mod tests {
    #[test]
    #[expect(clippy::disallowed_methods, reason = "the document is a source file")]
    fn committed_document_is_current() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/openapi.json");
        if std::env::var_os("WRITE_OPENAPI").is_some() {
            std::fs::write(path, super::render()).unwrap();
        }
        let is_current = std::fs::read_to_string(path).unwrap() == super::render();
        assert!(is_current, "docs/reference/openapi.json is stale: run this test with WRITE_OPENAPI=1");
    }
}
