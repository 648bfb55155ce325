//! Rust syntax for the types in rustdoc's JSON. Paths are cut to their last segment, so that imports do not matter.

use serde_json::Value;

pub fn text(json: &Value) -> &str {
    json.as_str().unwrap_or_default()
}

pub fn list(json: &Value) -> &[Value] {
    json.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the variant and the content of a serialized enum.
pub fn tagged(json: &Value) -> (&str, &Value) {
    let entry = json.as_object().and_then(|object| object.iter().next());
    entry.map_or((text(json), &Value::Null), |(tag, content)| (tag, content))
}

pub fn join<T>(elements: &[T], separator: &str, format: impl Fn(&T) -> String) -> String {
    let parts: Vec<_> = elements.iter().map(format).filter(|part| !part.is_empty()).collect();
    parts.join(separator)
}

/// Encloses a text, unless it is empty.
fn enclose(before: &str, text: &str, after: &str) -> String {
    if text.is_empty() { String::new() } else { format!("{before}{text}{after}") }
}

pub fn type_of(json: &Value) -> String {
    let (kind, inner) = tagged(json);
    let lifetime = text(&inner["lifetime"]);
    match kind {
        "" => String::new(),
        "generic" | "primitive" | "lifetime" | "outlives" => text(inner).into(),
        "type" => type_of(inner),
        "const" => text(&inner["expr"]).into(),
        "resolved_path" => path(inner),
        "tuple" => format!("({})", join(list(inner), ", ", type_of)),
        "slice" => format!("[{}]", type_of(inner)),
        "array" => format!("[{}; {}]", type_of(&inner["type"]), text(&inner["len"])),
        "borrowed_ref" => {
            let mutable = if inner["is_mutable"] == true { "mut " } else { "" };
            format!("&{}{mutable}{}", enclose("", lifetime, " "), type_of(&inner["type"]))
        }
        "function_pointer" => function(inner),
        "impl_trait" => format!("impl {}", join(list(inner), " + ", type_of)),
        "dyn_trait" => {
            let traits = join(list(&inner["traits"]), " + ", |it| path(&it["trait"]));
            format!("dyn {traits}{}", enclose(" + ", lifetime, ""))
        }
        "trait_bound" if inner["modifier"] == "maybe" => format!("?{}", path(&inner["trait"])),
        "trait_bound" => path(&inner["trait"]),
        "use" => format!("use<{}>", join(list(inner), ", ", |it| text(tagged(it).1).into())),
        "qualified_path" => {
            let owner = type_of(&inner["self_type"]);
            format!("{owner}::{}{}", text(&inner["name"]), arguments(&inner["args"]))
        }
        "bound_predicate" => type_of(&inner["type"]) + &bounds(&inner["bounds"]),
        _ => panic!("the listing cannot format this type: {json}"),
    }
}

pub fn path(json: &Value) -> String {
    format!("{}{}", text(&json["path"]).rsplit("::").next().unwrap(), arguments(&json["args"]))
}

fn arguments(json: &Value) -> String {
    let (kind, inner) = tagged(json);
    if kind == "parenthesized" {
        return format!("({}){}", join(list(&inner["inputs"]), ", ", type_of), output(inner));
    }
    let constraint = |it: &Value| match tagged(&it["binding"]) {
        ("equality", term) => format!("{} = {}", text(&it["name"]), type_of(term)),
        (_, traits) => format!("{}{}", text(&it["name"]), bounds(traits)),
    };
    let mut all: Vec<_> = list(&inner["args"]).iter().map(type_of).collect();
    all.extend(list(&inner["constraints"]).iter().map(constraint));
    enclose("<", &all.join(", "), ">")
}

fn output(signature: &Value) -> String {
    enclose(" -> ", &type_of(&signature["output"]), "")
}

pub fn bounds(json: &Value) -> String {
    enclose(": ", &join(list(json), " + ", type_of), "")
}

/// Returns the parameter list and the `where` clause.
pub fn generics(json: &Value) -> (String, String) {
    let parameter = |it: &Value| match (text(&it["name"]), tagged(&it["kind"])) {
        (_, (_, inner)) if inner["is_synthetic"] == true => String::new(),
        (name, ("const", inner)) => format!("const {name}: {}", type_of(&inner["type"])),
        (name, (_, inner)) => {
            let default = enclose(" = ", &type_of(&inner["default"]), "");
            format!("{name}{}{default}", bounds(&inner["bounds"]))
        }
    };
    let parameters = join(list(&json["params"]), ", ", parameter);
    let conditions = join(list(&json["where_predicates"]), ", ", type_of);
    (enclose("<", &parameters, ">"), enclose(" where ", &conditions, ""))
}

pub fn function(json: &Value) -> String {
    let qualifiers = join(&["const", "async"], "", |word| {
        if json["header"][format!("is_{word}")] == true {
            format!("{word} ")
        } else {
            String::new()
        }
    });
    let inputs = join(list(&json["sig"]["inputs"]), ", ", |input| match text(&input[0]) {
        "self" => type_of(&input[1]).replace("Self", "self"),
        _ => type_of(&input[1]),
    });
    let (parameters, conditions) = generics(&json["generics"]);
    format!("{qualifiers}fn{parameters}({inputs}){}{conditions}", output(&json["sig"]))
}
