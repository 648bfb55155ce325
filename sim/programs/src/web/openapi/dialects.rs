//! The translation of Swagger 2.0 and OpenAPI 3.1 to 3.0, which the crate `openapiv3` reads, as far as requests need it.

use serde_json::{Map, Value, json};

/// Rewrites the schemas below a value. The readers of JSON and YAML bound its depth.
pub(super) fn translate_schemas(value: &mut Value) {
    match value {
        Value::Array(values) => {
            for value in values {
                translate_schemas(value);
            }
        }
        Value::Object(entries) => {
            translate_keywords(entries);
            for (key, value) in entries {
                match (key.as_str(), value) {
                    ("example" | "default" | "enum", _) => {}
                    // A property may have the name of a keyword.
                    ("properties" | "schemas" | "$defs", Value::Object(schemas)) => {
                        for schema in schemas.values_mut() {
                            translate_schema(schema);
                        }
                    }
                    ("allOf" | "anyOf" | "oneOf", Value::Array(schemas)) => {
                        for schema in schemas {
                            translate_schema(schema);
                        }
                    }
                    ("schema" | "items" | "not", schema) => translate_schema(schema),
                    (_, value) => translate_schemas(value),
                }
            }
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// Rewrites a value in the place of a schema. `true` allows any value there, and `false` none that a request could have.
fn translate_schema(schema: &mut Value) {
    match schema {
        Value::Bool(true) => *schema = json!({}),
        Value::Bool(false) => *schema = json!({"readOnly": true}),
        _ => translate_schemas(schema),
    }
}

fn translate_keywords(schema: &mut Map<String, Value>) {
    if let Some(Value::Array(types)) = schema.get("type") {
        let first = types.iter().find(|name| *name != "null").cloned();
        schema.insert("type".into(), first.unwrap_or_default());
    }
    if let Some(only) = schema.remove("const") {
        schema.insert("enum".into(), json!([only]));
    }
    if let Some(Value::Array(examples)) = schema.remove("examples") {
        schema.extend(examples.into_iter().next().map(|first| ("example".into(), first)));
    }

    for (exclusive, bound) in [("exclusiveMinimum", "minimum"), ("exclusiveMaximum", "maximum")] {
        if let Some(number) = schema.get(exclusive).filter(|value| value.is_number()).cloned() {
            schema.insert(bound.into(), number);
            schema.insert(exclusive.into(), true.into());
        }
    }

    // Handwritten documents often mark a property itself as required.
    if schema.contains_key("type") && !schema.contains_key("in") {
        schema.retain(|key, value| key != "required" || value.is_array());
    }
}

/// Returns an operation with only its parameters and its body. Swagger 2.0 has the body among the parameters.
pub(super) fn request_of(operation: &Value, parameters: Vec<Value>) -> Value {
    let mut body = operation.get("requestBody").cloned();
    let mut fields = Map::new();
    let mut others = Vec::new();

    for mut parameter in parameters.into_iter().filter(Value::is_object) {
        let inline_schema = json!({"type": parameter["type"]});
        match (parameter["in"].as_str(), parameter["name"].as_str()) {
            (Some("body"), _) => {
                body =
                    Some(json!({"content": {"application/json": {"schema": parameter["schema"]}}}));
            }
            (Some("formData"), Some(name)) => _ = fields.insert(name.into(), inline_schema),
            _ => {
                if parameter["schema"].is_null() && parameter["content"].is_null() {
                    parameter["schema"] = inline_schema;
                }
                others.push(parameter);
            }
        }
    }

    if !fields.is_empty() {
        let schema = json!({"type": "object", "properties": fields});
        body = Some(json!({"content": {"application/x-www-form-urlencoded": {"schema": schema}}}));
    }
    json!({"parameters": others, "requestBody": body, "responses": {}})
}
