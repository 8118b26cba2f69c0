//! Generates requests from the OpenAPI description, so that tests need no list of routes.

use serde_json::{Value, json};

use super::DESCRIPTION;

/// One operation with its parameters filled in.
pub(super) struct Call {
    /// The operation as the OpenAPI description names it.
    pub(super) operation: String,
    pub(super) method: String,
    pub(super) target: String,
    pub(super) body: Value,
    pub(super) only_reads: bool,
}

/// Requests for every operation, with `id` as their subject.
pub(super) fn calls(id: &str) -> Vec<Call> {
    let document = serde_json::to_value(&*DESCRIPTION).unwrap();
    let mut calls = Vec::new();
    for (path, item) in document["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            if !operation.is_object() || operation["security"].as_array().is_some() {
                continue;
            }
            let method = method.to_uppercase();
            let target = path.replace("{named}", &format!("uuid:{id}"));
            // TAXII serves an event as a report with its UUID.
            let target = target.replace("{collection}/objects/{id}", &format!("{{collection}}/objects/report--{id}"));
            let target = target.replace("/taxii2/cti/collections/{collection}", "/taxii2/cti/collections/all");
            let target = target.split('/').map(|part| if part.starts_with('{') { id } else { part });
            let target = target.collect::<Vec<_>>().join("/");
            let only_reads = ["GET", "OPTIONS"].contains(&method.as_str()) || operation["x-only-reads"] == true;
            // Parameters in the path replace the body.
            let has_tail = path.contains("{named}") && only_reads;
            let schema = if has_tail {
                &Value::Null
            } else {
                &operation["requestBody"]["content"]["application/json"]["schema"]
            };
            for body in bodies(schema, &document, id, only_reads) {
                let operation = format!("{method} {path}");
                let method = method.clone();
                let target = target.clone();
                calls.push(Call { operation, method, target, body, only_reads });
            }
        }
    }
    calls
}

/// Example bodies for a schema: one per field for reads, because filters narrow each other, and one with all fields for writes.
fn bodies(schema: &Value, document: &Value, id: &str, only_reads: bool) -> Vec<Value> {
    if schema.is_null() {
        return vec![Value::Null];
    }
    match example(schema, document, id) {
        Value::Object(fields) if only_reads => {
            fields.into_iter().map(|(name, value)| Value::Object([(name, value)].into_iter().collect())).collect()
        }
        body => vec![body],
    }
}

/// An example value for a schema, using `id` wherever possible.
fn example(schema: &Value, document: &Value, id: &str) -> Value {
    if let Some(target) = schema["$ref"].as_str() {
        return example(document.pointer(target.trim_start_matches('#')).unwrap(), document, id);
    }
    if let Some(first) = ["oneOf", "anyOf", "allOf"].iter().find_map(|way| schema[*way].as_array()) {
        let some = first.iter().find(|schema| schema["type"] != "null").unwrap();
        return example(some, document, id);
    }
    let kind = schema["type"].as_str().or_else(|| schema["type"][0].as_str());
    match kind {
        Some("object") if schema["properties"].is_object() => {
            let properties = schema["properties"].as_object().unwrap().iter();
            properties.map(|(name, schema)| (name.clone(), example(schema, document, id))).collect()
        }
        Some("array") => json!([example(&schema["items"], document, id)]),
        Some("integer" | "number") => json!(1),
        Some("boolean") => json!(true),
        Some("string") => json!(id),
        // For an unconstrained schema, use a typical MISP event.
        _ => json!({ "uuid": id, "info": "x", "published": true, "Tag": [{ "name": "tlp:green" }] }),
    }
}
