//! The forms of HTML pages that send a POST, as an OpenAPI document.

use std::collections::BTreeMap;

use quick_xml::{
    Reader,
    events::{BytesStart, Event},
};
use serde_json::{Map, Value, json};
use sim_linux::launch::placeholders::literal;

use super::{bodies::FORM, document::Document, suggestions::Suggestions};
use crate::web::links;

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

/// Returns the attributes of a tag, by their names in lower case.
fn attributes_of(tag: &BytesStart<'_>) -> BTreeMap<String, String> {
    let attributes = tag.html_attributes().map_while(Result::ok);
    attributes
        .map(|attribute| (attribute.key.0.to_ascii_lowercase(), attribute.value.into_owned()))
        .collect()
}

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

/// Returns the action and the fields of the form with which some HTML begins, if it sends a POST.
fn read_form(html: &str) -> Option<(String, Map<String, Value>)> {
    let mut reader = Reader::from_str(html);
    reader.config_mut().check_end_names = false;
    reader.config_mut().allow_unmatched_ends = true;
    reader.config_mut().allow_dangling_amp = true;

    let mut action = None;
    let mut fields = Map::new();
    let mut open_select = None;
    loop {
        let tag = match reader.read_event() {
            Ok(Event::Start(tag) | Event::Empty(tag)) => tag,
            Ok(Event::Eof) | Err(_) => return Some((action?, fields)),
            Ok(_) => continue,
        };

        let mut attributes = attributes_of(&tag);
        let name = attributes.get("name").cloned();
        match tag.name().0.to_ascii_lowercase().as_str() {
            "form" if attributes.get("method")?.eq_ignore_ascii_case("post") => {
                action = Some(attributes.remove("action").unwrap_or_default());
            }
            "form" => return None,
            "input" | "textarea" => fields.extend(name.zip(schema_of(&attributes).ok()?)),
            "select" => open_select = name,
            "option"
                if let Some(value) = attributes.get("value").filter(|value| !value.is_empty()) =>
            {
                fields.extend(open_select.take().map(|name| (name, json!({"enum": [value]}))));
            }
            _ => {}
        }
    }
}

impl Forms {
    /// Adds those of a page that have a field for a text or a number.
    pub(in crate::web) fn add(&mut self, body: &[u8], page: &str, port: u16) {
        let html = String::from_utf8_lossy(body);
        let lower_case = html.to_ascii_lowercase();

        for (start, _) in lower_case.match_indices("<form").take(8 * MAX_FORMS) {
            let length =
                lower_case[start..].find("</form").filter(|length| *length <= MAX_FORM_BYTES);
            let Some((action, fields)) =
                length.and_then(|length| read_form(&html[start..start + length]))
            else {
                continue;
            };

            let path = links::resolve(if action.is_empty() { page } else { &action }, page, port);
            let has_input = fields.values().any(|schema| schema.get("type").is_some());
            if let Some(path) = path.filter(|_| has_input && self.0.len() < MAX_FORMS) {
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
