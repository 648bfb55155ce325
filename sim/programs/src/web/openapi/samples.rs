//! Values that fit a schema, as templates. Wherever it can, a value contains `{value}`, by which a read recognizes its item.

use openapiv3::{AnySchema, ReferenceOr, Schema, SchemaKind, Type};
use serde_json::{Map, Value, json};
use sim_linux::launch::placeholders::literal;

use super::document::Document;

/// These end a cyclic schema, and one whose references multiply.
const MAX_DEPTH: usize = 8;
const MAX_SCHEMAS: usize = 200;
/// A schema may demand any length, but a request with more is not worth sending.
const MAX_LENGTH: usize = 256;
const MAX_ITEMS: usize = 4;

const VALUE: &str = "{value}";
const VALUE_DIGITS: usize = 7;
/// It stands for `{value}` as a JSON number, which a `Value` cannot hold.
pub(super) const NUMBER: &str = "{value:json}";

/// The properties that a sample has.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Extent {
    /// Those that are required, and one that has the value.
    Least,
    /// The same, with the value in a number. That may mean a large sum, so it is only for a schema without any text.
    ValueAsNumber,
    All,
}

pub(super) struct Sampler<'a> {
    document: &'a Document,
    extent: Extent,
    schemas: usize,
    has_value: bool,
    /// Whether a field seems to name an item of another resource.
    pub(super) has_reference: bool,
}

fn is_reference(name: &str) -> bool {
    name.len() > 3 && ["_id", "Id", "ID", "_ids", "Ids"].iter().any(|end| name.ends_with(end))
}

/// Returns the keywords of any kind of schema in one form.
fn keywords(kind: SchemaKind) -> AnySchema {
    let none = AnySchema::default();
    match kind {
        SchemaKind::Any(any) => any,
        SchemaKind::AllOf { all_of } => AnySchema { all_of, ..none },
        SchemaKind::OneOf { one_of } => AnySchema { one_of, ..none },
        SchemaKind::AnyOf { any_of } => AnySchema { any_of, ..none },
        SchemaKind::Not { .. } => none,
        SchemaKind::Type(Type::Object(object)) => AnySchema {
            typ: Some("object".into()),
            properties: object.properties,
            required: object.required,
            ..none
        },
        SchemaKind::Type(Type::Array(array)) => AnySchema {
            typ: Some("array".into()),
            items: array.items,
            min_items: array.min_items,
            ..none
        },
        SchemaKind::Type(scalar) => {
            serde_json::to_value(scalar).and_then(serde_json::from_value).unwrap_or(none)
        }
    }
}

/// Returns a value of the document as a template.
fn quoted(value: &Value) -> Value {
    value.as_str().map_or_else(|| value.clone(), |text| literal(text).into())
}

fn text(name: &str, schema: &AnySchema, example: Option<&Value>) -> Value {
    let name = name.to_ascii_lowercase();
    let is_named = |ends: &[&str]| ends.iter().any(|end| name.ends_with(end));
    let format = schema.format.as_deref().unwrap_or_default();

    let form = match format {
        "date" => return "2040-01-01".into(),
        "date-time" => return "2040-01-01T12:00:00Z".into(),
        "time" => return "12:00:00".into(),
        "uuid" => return "00000000-0000-4000-8000-aaaaa{value}".into(),
        _ if format == "email" || is_named(&["email"]) => "user{value}@example.com",
        _ if format == "uri" || is_named(&["url", "link"]) => "https://example.com/{value}",
        _ if format == "password" || is_named(&["password"]) => "Secret-{value}!",
        _ if schema.pattern.is_some()
            && let Some(example) = example =>
        {
            return quoted(example);
        }
        _ => "item{value}",
    };

    let length = |form: &str| form.len() - VALUE.len() + VALUE_DIGITS;
    let min_length = schema.min_length.unwrap_or(0).min(MAX_LENGTH);
    let fitting = [form, VALUE]
        .into_iter()
        .find(|form| schema.max_length.is_none_or(|max| length(form) <= max));
    match fitting {
        Some(form) => {
            format!("{form}{}", "x".repeat(min_length.saturating_sub(length(form)))).into()
        }
        None => example.map_or_else(|| "x".repeat(min_length.max(1)).into(), quoted),
    }
}

fn number(schema: &AnySchema, example: Option<&Value>) -> Value {
    if let Some(example) = example.filter(|example| example.is_number()) {
        return example.clone();
    }
    let step = |is_exclusive: Option<bool>| f64::from(u8::from(is_exclusive == Some(true)));
    let min = schema.minimum.map_or(f64::MIN, |min| min.ceil() + step(schema.exclusive_minimum));
    let max = schema.maximum.map_or(f64::MAX, |max| max.floor() - step(schema.exclusive_maximum));
    (1_f64.max(min).min(max) as i64).into()
}

impl<'a> Sampler<'a> {
    pub(super) fn new(document: &'a Document, extent: Extent) -> Self {
        Self { document, extent, schemas: 0, has_value: false, has_reference: false }
    }

    /// Returns a value for the field `name`, unless its schema is beyond the limits, unreadable, or only for replies.
    pub(super) fn sample(
        &mut self,
        name: &str,
        schema: &ReferenceOr<Schema>,
        depth: usize,
    ) -> Option<Value> {
        self.schemas += 1;
        if depth > MAX_DEPTH || self.schemas > MAX_SCHEMAS {
            return None;
        }
        let Schema { schema_data, schema_kind } = self.document.resolve(schema)?;
        if schema_data.read_only {
            return None;
        }

        let schema = keywords(schema_kind);
        let example = schema_data.example.or(schema_data.default).filter(|value| !value.is_null());
        if let Some(choice) = schema.enumeration.iter().find(|choice| !choice.is_null()) {
            return Some(quoted(choice));
        }
        if !schema.one_of.is_empty() || !schema.any_of.is_empty() {
            let mut choices = schema.one_of.iter().chain(&schema.any_of);
            return choices.find_map(|choice| self.sample(name, choice, depth + 1));
        }

        let value = match schema.typ.as_deref() {
            _ if !schema.all_of.is_empty() => self.combination(name, &schema, depth)?,
            Some("null") => return None,
            Some("boolean") => example.unwrap_or(false.into()),
            // The client chooses this id, which must be unique.
            Some("integer") if name == "id" => NUMBER.into(),
            Some("integer" | "number") if self.takes_value_as_number(name, &schema) => {
                NUMBER.into()
            }
            Some("integer" | "number") => number(&schema, example.as_ref()),
            Some("array") => self.array(name, &schema, depth),
            Some("object") => self.object(&schema, depth).or(example)?,
            None if !schema.properties.is_empty() => self.object(&schema, depth)?,
            _ => text(name, &schema, example.as_ref()),
        };
        self.has_value |= value.as_str().is_some_and(|text| text.contains("{value"));
        Some(value)
    }

    fn takes_value_as_number(&self, name: &str, schema: &AnySchema) -> bool {
        let is_free = schema.maximum.is_none() && !is_reference(name);
        self.extent == Extent::ValueAsNumber && !self.has_value && is_free
    }

    fn array(&mut self, name: &str, schema: &AnySchema, depth: usize) -> Value {
        let count = schema.min_items.unwrap_or(1).clamp(1, MAX_ITEMS);
        let Some(item) = schema.items.clone().map(ReferenceOr::unbox) else { return json!([]) };
        (0..count).map_while(|_| self.sample(name, &item, depth + 1)).collect()
    }

    fn combination(&mut self, name: &str, schema: &AnySchema, depth: usize) -> Option<Value> {
        let mut fields = Map::new();
        for part in &schema.all_of {
            match self.sample(name, part, depth + 1)? {
                Value::Object(further) => fields.extend(further),
                other => return Some(other),
            }
        }
        if let Some(Value::Object(own)) =
            self.object(schema, depth).filter(|_| !schema.properties.is_empty())
        {
            fields.extend(own);
        }
        Some(fields.into())
    }

    fn object(&mut self, schema: &AnySchema, depth: usize) -> Option<Value> {
        if schema.properties.is_empty() {
            self.has_value = true;
            return Some(json!({"name": "item{value}"}));
        }

        let is_required = |name: &String| schema.required.contains(name);
        let required = schema.properties.iter().filter(|(name, _)| is_required(name));
        let optional =
            schema.properties.iter().filter(|(name, _)| !is_required(name) && *name != "id");

        let mut fields = Map::new();
        for (name, property) in required.chain(optional) {
            let is_needed = is_required(name) || self.extent == Extent::All;
            if !is_needed && (self.has_value || is_reference(name)) {
                continue;
            }

            let value = self.sample(name, &property.clone().unbox(), depth + 1);
            if let Some(value) = value.filter(|_| is_needed || self.has_value) {
                self.has_reference |= is_reference(name);
                fields.insert(name.clone(), value);
            }
        }
        Some(fields.into())
    }
}
