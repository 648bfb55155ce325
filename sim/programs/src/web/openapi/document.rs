//! The operations of an OpenAPI document. Each is read by itself, so that a mistake in one does not hide the others.

use openapiv3::{Operation, ReferenceOr};
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;
use serde_json::Value;

use super::dialects::{request_of, translate_schemas};

/// The paths at which frameworks serve their documents by default.
pub(in crate::web) const USUAL_PATHS: [&str; 20] = [
    "/openapi.json",
    "/openapi.yaml",
    "/swagger.json",
    "/api/openapi.json",
    "/api/v1/openapi.json",
    "/api/swagger.json",
    "/api/schema/?format=json",
    "/api-docs.json",
    "/api-docs/openapi.json",
    "/api-docs/swagger-ui-init.js",
    "/docs/swagger-ui-init.js",
    "/api-json",
    "/apispec_1.json",
    "/docs/json",
    "/documentation/json",
    "/openapi/v1.json",
    "/q/openapi",
    "/swagger/doc.json",
    "/swagger/v1/swagger.json",
    "/v3/api-docs",
];

/// In the script of Swagger UI for Express, the document follows this.
const EMBEDDING: &str = "\"swaggerDoc\":";

/// Aliases multiply YAML up to a hundredfold, and its parser takes quadratic time in the depth of brackets.
const MAX_YAML_BYTES: usize = 512 << 10;
const MAX_YAML_BRACKETS: usize = 200;

/// Far more than an exploration tries.
const MAX_PATHS: usize = 1_000;
const MAX_SERVER_VARIABLES: usize = 16;
/// A longer chain of references is taken for a cycle.
const MAX_REFERENCES: usize = 8;

#[derive(PartialEq)]
pub(crate) struct Document(pub(super) Value);

fn parse_yaml(text: &str) -> Option<Value> {
    let mut depth = 0_usize;
    for byte in text.bytes() {
        depth = match byte {
            b'[' | b'{' if depth == MAX_YAML_BRACKETS => return None,
            b'[' | b'{' => depth + 1,
            b']' | b'}' => depth.saturating_sub(1),
            _ => depth,
        };
    }

    let has_version =
        text.lines().any(|line| line.starts_with("openapi:") || line.starts_with("swagger:"));
    (has_version && text.len() <= MAX_YAML_BYTES).then(|| yaml_serde::from_str(text).ok())?
}

impl Document {
    /// Reads a reply, if it is a document in JSON or YAML.
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        let text = str::from_utf8(bytes).ok()?.trim_start_matches('\u{feff}');
        let embedded = || {
            let (_, rest) = text.split_once(EMBEDDING)?;
            serde_json::Deserializer::from_str(rest).into_iter().next()?.ok()
        };
        let mut value: Value =
            serde_json::from_str(text).ok().or_else(embedded).or_else(|| parse_yaml(text))?;

        let has_version = value.get("openapi").or(value.get("swagger")).is_some();
        if !has_version || !value.get("paths")?.is_object() {
            return None;
        }
        translate_schemas(&mut value);
        Some(Self(value))
    }

    /// Returns whether a reply begins as a document does, whether or not it can be read.
    pub(in crate::web) fn is_intended(bytes: &[u8]) -> bool {
        let start = bytes.iter().position(u8::is_ascii_alphabetic).unwrap_or(0);
        [&b"openapi"[..], b"swagger"].iter().any(|key| bytes[start..].starts_with(key))
    }

    /// Returns the start that it declares for all its paths.
    pub(in crate::web) fn base_path(&self) -> String {
        let declared = self.0.pointer("/servers/0/url").or(self.0.get("basePath"));
        let mut url = declared.and_then(Value::as_str).unwrap_or_default().to_owned();
        let variables = self.0.pointer("/servers/0/variables").and_then(Value::as_object);
        for (name, variable) in variables.into_iter().flatten().take(MAX_SERVER_VARIABLES) {
            url = url.replacen(
                &format!("{{{name}}}"),
                variable["default"].as_str().unwrap_or_default(),
                1,
            );
        }

        let path = match url.split_once("://") {
            Some((_, rest)) => rest.find('/').map_or("", |start| &rest[start..]),
            None => &url,
        };
        path.trim_end_matches('/').to_owned()
    }

    pub(super) fn paths(&self) -> impl Iterator<Item = &str> {
        let paths = self.0["paths"].as_object().into_iter().flatten();
        paths.map(|(path, _)| path.as_str()).take(MAX_PATHS)
    }

    pub(super) fn has(&self, method: &str, path: &str) -> bool {
        self.entry_of(path, method).is_object()
    }

    /// Returns an entry of a path's item, which may have it itself or by a reference. A missing one is null.
    fn entry_of(&self, path: &str, key: &str) -> &Value {
        let item = &self.0["paths"][path];
        item.get(key).or_else(|| self.follow(item)?.get(key)).unwrap_or(&Value::Null)
    }

    /// Returns the value that a reference names. That is the fragment of a URI, and so may be percent-encoded.
    fn target(&self, reference: &str) -> Option<&Value> {
        let pointer = reference.strip_prefix('#')?;
        self.0
            .pointer(&percent_decode_str(pointer).decode_utf8_lossy())
            .or_else(|| self.0.pointer(pointer))
    }

    /// Follows references, which must stay within the document.
    fn follow<'a>(&'a self, mut value: &'a Value) -> Option<&'a Value> {
        for _ in 0..MAX_REFERENCES {
            let Some(reference) = value.get("$ref") else { return Some(value) };
            value = self.target(reference.as_str()?)?;
        }
        None
    }

    pub(super) fn resolve<T: Clone + DeserializeOwned>(&self, item: &ReferenceOr<T>) -> Option<T> {
        match item {
            ReferenceOr::Item(item) => Some(item.clone()),
            ReferenceOr::Reference { reference } => {
                T::deserialize(self.follow(self.target(reference)?)?).ok()
            }
        }
    }

    /// Returns an operation by its method in lower case, with the parameters of its path.
    pub(super) fn operation(&self, method: &str, path: &str) -> Option<Operation> {
        let operation = Some(self.entry_of(path, method)).filter(|entry| entry.is_object())?;

        let lists = [self.entry_of(path, "parameters"), &operation["parameters"]];
        let lists = lists.into_iter().filter_map(Value::as_array);
        let parameters = lists.flatten().filter_map(|parameter| self.follow(parameter).cloned());
        serde_json::from_value(request_of(operation, parameters.collect())).ok()
    }
}
