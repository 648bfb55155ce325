//! The forms of HTML pages that send a POST, as an OpenAPI document.

use std::collections::BTreeMap;

use html5gum::Token;
use serde_json::{Map, Value, json};
use sim_linux::launch::placeholders::literal;

use super::{bodies::FORM, document::Document, suggestions::Suggestions};
use crate::web::{html, links};

/// A page with a form in each row has many that are alike.
const MAX_FORMS: usize = 4;
const MAX_FORM_BYTES: usize = 64 << 10;

/// The parts of the names of hidden fields that are valid for only one session.
const TOKEN_WORDS: [&str; 3] = ["csrf", "nonce", "token"];

struct Form {
    /// The path of the page that has it.
    page: String,
    /// The schemas of its fields.
    fields: Map<String, Value>,
}

/// Forms by the paths of their actions.
#[derive(Default)]
pub(in crate::web) struct Forms(BTreeMap<String, Form>);

/// Returns the schema of an input. The error is that of a form which a load cannot send.
fn schema_of(input: &BTreeMap<String, String>) -> Result<Option<Value>, ()> {
    let text = |name: &str| input.get(name).map_or("", String::as_str);
    let number = |name: &str| text(name).parse::<u32>().ok();
    let is_token = TOKEN_WORDS.iter().any(|word| text("name").to_ascii_lowercase().contains(word));

    Ok(Some(match text("type").to_ascii_lowercase().as_str() {
        "password" | "file" => return Err(()),
        "hidden" if is_token => return Err(()),
        "button" | "checkbox" | "image" | "reset" => return Ok(None),
        "hidden" | "radio" | "submit" => json!({"enum": [text("value")]}),
        "number" | "range" => {
            json!({"type": "integer", "minimum": number("min"), "maximum": number("max")})
        }
        kind => {
            let format = if kind == "url" { "uri" } else { kind };
            json!({"type": "string", "format": format, "minLength": number("minlength"), "maxLength": number("maxlength")})
        }
    }))
}

/// Reads the fields of a form, up to its end tag. Returns `None` if a load cannot send it.
fn read_fields(
    tokens: &mut impl Iterator<Item = Token<usize>>,
    start: usize,
) -> Option<Map<String, Value>> {
    let mut fields = Map::new();
    let mut open_select = None;
    loop {
        let tag = match tokens.next()? {
            Token::StartTag(tag) => tag,
            Token::EndTag(tag) if tag.name == b"form" => {
                return (tag.span.start - start <= MAX_FORM_BYTES).then_some(fields);
            }
            _ => continue,
        };

        let attributes = html::attributes(&tag);
        let name = attributes.get("name").cloned();
        match tag.name.as_slice() {
            b"input" | b"textarea" => fields.extend(name.zip(schema_of(&attributes).ok()?)),
            b"select" => open_select = name,
            b"option"
                if let Some(value) = attributes.get("value").filter(|value| !value.is_empty()) =>
            {
                fields.extend(open_select.take().map(|name| (name, json!({"enum": [value]}))));
            }
            _ => {}
        }
    }
}

impl Forms {
    /// Adds those of a page that send a POST, and have a field for a text or a number.
    pub(in crate::web) fn add(&mut self, body: &[u8], page: &str, port: u16) {
        let mut tokens = html::tokens(body);
        while self.0.len() < MAX_FORMS
            && let Some(token) = tokens.next()
        {
            let tag = match token {
                Token::StartTag(tag) if tag.name == b"form" => tag,
                _ => continue,
            };
            let attributes = html::attributes(&tag);
            let text = |name: &str| attributes.get(name).map_or("", String::as_str);

            if text("method").eq_ignore_ascii_case("post")
                && let Some(path) = links::resolve(text("action"), page, port)
                && let Some(fields) = read_fields(&mut tokens, tag.span.start)
                && fields.values().any(|schema| schema.get("type").is_some())
            {
                self.0.entry(path).or_insert(Form { page: page.into(), fields });
            }
        }
    }

    /// Returns the document that has them, unless there are none.
    pub(in crate::web) fn document(&self) -> Option<Document> {
        let operation = |(path, Form { fields, .. }): (&String, &Form)| {
            let schema = json!({"type": "object", "properties": fields, "required": Vec::from_iter(fields.keys())});
            (
                path.clone(),
                json!({"post": {"requestBody": {"content": {FORM: {"schema": schema}}}}}),
            )
        };
        let paths = Map::from_iter(self.0.iter().map(operation));
        (!paths.is_empty()).then(|| Document(json!({"paths": paths})))
    }

    /// Suggests each form of that document, with the pages that may list its items: its own, its action, and the root.
    pub(in crate::web) fn suggestions(&self, document: &Document) -> Suggestions {
        let mut suggestions = Suggestions::new(document, "");
        for candidate in &mut suggestions.candidates {
            let action = &candidate.creates[0].path;
            let mut lists = vec![self.0[action].page.as_str(), action, "/"];
            lists.dedup();
            candidate.reads = lists.into_iter().map(|path| (literal(path), None)).collect();
            candidate.is_form = true;
        }
        suggestions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn form_has_decoded_entities_and_a_relative_action() {
        let page = r#"<FORM method=POST action="../notes?a=1&amp;b=2"><input name="title">
            <input type="hidden" name="kind" value="R&amp;D &#8211; &euro;"></FORM>"#;
        let mut forms = Forms::default();
        forms.add(page.as_bytes(), "/app/new/", 80);

        assert_eq!(forms.0["/app/notes?a=1&b=2"].fields["kind"], json!({"enum": ["R&D – €"]}));
    }
}
