//! The table of a user's own operations.

use harness::low_level::text::{excerpt, unknown};
use serde_json::json;
use sim_history::operations::{Argument, Operation, OwnOperations};
use toml::{Spanned, Value};

use super::{error::Mistake, schema::Workload};

const FORMS: &str = r#"expected a range of integers such as [1, 5], choices such as ["a", "b"] or { choice = [1, 5] }, "unique", or { used = "OPERATION.ARGUMENT" }"#;

pub(super) fn own_operations(table: &Spanned<Workload>) -> Result<Option<OwnOperations>, Mistake> {
    let Workload { operations: Some(tables), final_reads, .. } = table.get_ref() else {
        return Ok(None);
    };
    if let Some(name) = final_reads.iter().find(|name| !tables.contains_key(name.get_ref())) {
        return Err(Mistake::at(
            name,
            unknown("operation", name.get_ref(), tables.keys().map(String::as_str)),
        ));
    }

    let mut operations = Vec::new();
    for (name, keys) in tables {
        let operation =
            operation(name, keys.get_ref()).map_err(|message| Mistake::at(keys, message))?;
        let is_final = final_reads.iter().any(|read| read.get_ref() == name);
        operations.push(if is_final { operation.final_read() } else { operation });
    }

    OwnOperations::new(operations).map(Some).map_err(|error| match &error.operation {
        Some(name) => Mistake::at(&tables[name], error.to_string()),
        None => Mistake::at(table, error.to_string()),
    })
}

fn operation(name: &str, keys: &toml::Table) -> Result<Operation, String> {
    let mut operation = Operation::new(name);
    for (key, value) in keys {
        operation = if key == "weight" {
            let weight = value.as_integer().and_then(|weight| weight.try_into().ok());
            operation.weight(
                weight
                    .ok_or("`weight` is the operation's frequency, and must be a whole number")?,
            )
        } else {
            operation.argument(
                key,
                argument(value).ok_or_else(|| format!("`{}`: {FORMS}", excerpt(key.as_bytes())))?,
            )
        };
    }
    Ok(operation)
}

fn argument(value: &Value) -> Option<Argument> {
    let choice = |values: &[Value]| Argument::choice(values.iter().map(|value| json!(value)));
    match value {
        Value::String(word) if word.eq_ignore_ascii_case("unique") => Some(Argument::unique()),
        Value::Float(number) if !number.is_finite() => None,
        Value::Integer(_) | Value::Float(_) | Value::Boolean(_) => {
            Some(choice(std::slice::from_ref(value)))
        }
        Value::Array(values) => match values[..] {
            [Value::Integer(min), Value::Integer(max)] => Some(Argument::range(min..=max)),
            // These look like a range, which only integers have.
            [Value::Float(_), Value::Float(_)] => None,
            _ => Some(choice(values)),
        },
        Value::Table(table) if table.len() == 1 => match (table.get("choice"), table.get("used")) {
            (Some(Value::Array(values)), _) => Some(choice(values)),
            (_, Some(Value::String(source))) => {
                source.split_once('.').map(|(operation, name)| Argument::used(operation, name))
            }
            _ => None,
        },
        Value::String(_) | Value::Table(_) | Value::Datetime(_) => None,
    }
}
