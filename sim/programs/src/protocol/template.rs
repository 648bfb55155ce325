//! Text with placeholders for the arguments of an operation.
//!
//! `{word}` and `{word:ENCODING}` are placeholders, and `{{` is a brace. Any other brace is text, so JSON needs no escapes.

use std::collections::BTreeMap;

use harness::low_level::text::unknown;
use serde_json::Value;
use sim_history::operations::{Call, Signature};

use super::encoding::{Encoding, Place};

/// The reason why the templates of a protocol do not fit its workload.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct TemplateError {
    /// The operation whose template is wrong. A missing template has none.
    pub(crate) operation: Option<String>,
    message: String,
}

/// Parses the template of each operation, and checks that there is no other.
pub(super) fn parse_each<S, T>(
    sources: &BTreeMap<String, S>,
    operations: &[Signature],
    parse: impl Fn(&S, &Signature) -> Result<T, String>,
) -> Result<BTreeMap<String, T>, TemplateError> {
    let names = || operations.iter().map(|operation| operation.name);

    let mut templates = BTreeMap::new();
    for (name, source) in sources {
        let error = |message| TemplateError { operation: Some(name.clone()), message };
        let signature = operations.iter().find(|operation| operation.name == name);
        let signature = signature.ok_or_else(|| error(unknown("operation", name, names())))?;
        let template = parse(source, signature)
            .map_err(|cause| error(format!("the request of `{name}`: {cause}")))?;
        templates.insert(name.clone(), template);
    }

    if let Some(missing) = names().find(|name| !sources.contains_key(*name)) {
        let message = format!("the workload needs a request for the operation `{missing}`");
        return Err(TemplateError { operation: None, message });
    }
    Ok(templates)
}

#[derive(Clone, Debug)]
pub(super) struct Template(Vec<Part>);

#[derive(Clone, Debug)]
enum Part {
    Text(String),
    Argument { name: String, encoding: Encoding },
}

impl Template {
    pub(super) fn parse(source: &str, signature: &Signature, place: Place) -> Result<Self, String> {
        let mut text = source;
        let mut parts = Vec::new();
        while let Some((before, after)) = text.split_once('{') {
            parts.push(Part::Text(before.to_owned()));

            if let Some((inside, rest)) = after.split_once('}')
                && is_placeholder(inside)
            {
                let preceding = &source[..source.len() - after.len() - 1];
                let default =
                    if signature.is_own { place.encoding_after(preceding) } else { Encoding::Raw };
                parts.push(argument(inside, signature, default)?);
                text = rest;
            } else {
                parts.push(Part::Text("{".to_owned()));
                text = after.strip_prefix('{').unwrap_or(after);
            }
        }

        parts.push(Part::Text(text.to_owned()));
        Ok(Self(parts))
    }

    pub(super) fn has_placeholders(&self) -> bool {
        self.0.iter().any(|part| matches!(part, Part::Argument { .. }))
    }

    /// Returns the text for a call. An argument that is not a string appears as JSON.
    pub(super) fn fill(&self, call: &Call) -> String {
        let mut text = String::new();
        for part in &self.0 {
            match part {
                Part::Text(literal) => text.push_str(literal),
                Part::Argument { name, encoding } => {
                    text += &encoding.apply(call.arguments.get(name).unwrap_or(&Value::Null));
                }
            }
        }
        text
    }
}

fn is_placeholder(inside: &str) -> bool {
    inside.starts_with(|first: char| first.is_ascii_alphabetic())
        && inside.chars().all(|next| next.is_ascii_alphanumeric() || matches!(next, '_' | ':'))
}

fn argument(placeholder: &str, signature: &Signature, default: Encoding) -> Result<Part, String> {
    let (name, encoding) = match placeholder.split_once(':') {
        None => (placeholder, default),
        Some((name, encoding)) => (name, Encoding::named(encoding)?),
    };

    if !signature.arguments.contains(&name) {
        return Err(unknown("placeholder", name, signature.arguments.iter().copied()));
    }
    Ok(Part::Argument { name: name.to_owned(), encoding })
}
