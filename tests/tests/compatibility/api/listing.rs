//! A crate's public API as text, from rustdoc's JSON: a line for each item, field, variant and trait implementation.
//!
//! An item appears in full once, under its shortest path, and each further path to it takes one line. The `public-api` crate
//! would repeat a whole module for each of its aliases. Automatic and blanket implementations are left to
//! cargo-semver-checks.
//!
//! The text depends only on what a user can observe. It does not show where an item is defined, whether a trait is derived
//! or implemented by hand, or an implementation that involves an item that no public path or signature exposes.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
};

use serde_json::Value;

use super::signature::{bounds, function, generics, join, list, path, tagged, text, type_of};

/// The traits that a type gets one line for, because a derive may supply them.
const DERIVABLE: [&str; 11] = [
    "Clone",
    "Copy",
    "Debug",
    "Default",
    "Deserialize",
    "Eq",
    "Hash",
    "Ord",
    "PartialEq",
    "PartialOrd",
    "Serialize",
];
/// The traits that are a detail of the implementation.
const UNLISTED: [&str; 3] = ["Drop", "StructuralPartialEq", "TrivialClone"];

/// Returns the listing of a crate.
pub fn of(json: &Value) -> String {
    let mut listing = Listing {
        index: &json["index"],
        paths: BTreeMap::new(),
        pending: BTreeMap::new(),
        exposed: BTreeSet::new(),
        types: Vec::new(),
        lines: BTreeSet::new(),
    };

    listing.add_module("", listing.item(&json["root"]), false);
    while let Some((path, item)) = listing.pending.pop_first() {
        listing.add_path(&path, item);
    }

    // Only now is it known which items are exposed.
    for (name, blocks) in mem::take(&mut listing.types) {
        listing.add_trait_impls(&name, &blocks);
    }
    listing.lines.into_iter().map(|line| line + "\n").collect()
}

/// A public path. The order of the fields decides which of an item's paths lists it in full.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct PublicPath {
    /// Whether it is deprecated, or lies in a deprecated module or a prelude.
    is_alias: bool,
    depth: usize,
    prefix: String,
    name: String,
    /// It tells apart the items of one name in different namespaces.
    id: String,
}

struct Listing<'a> {
    index: &'a Value,
    /// The path under which each item is listed, by its id.
    paths: BTreeMap<String, String>,
    /// The paths that are not listed yet, each with its definition or its `pub use`.
    pending: BTreeMap<PublicPath, &'a Value>,
    /// The ids of the items that listed signatures name, with or without a public path.
    exposed: BTreeSet<String>,
    /// The listed types, each with its implementations of traits.
    types: Vec<(String, Vec<&'a Value>)>,
    lines: BTreeSet<String>,
}

fn has_attribute(item: &Value, name: &str) -> bool {
    list(&item["attrs"]).iter().any(|attribute| attribute == name)
}

fn is_public(item: &Value) -> bool {
    item["visibility"] == "public"
}

impl<'a> Listing<'a> {
    /// Returns null for an item of another crate.
    fn item(&self, id: &Value) -> &'a Value {
        &self.index[id.to_string()]
    }

    fn items(&self, ids: &Value) -> Vec<&'a Value> {
        list(ids).iter().map(|id| self.item(id)).collect()
    }

    fn add_module(&mut self, prefix: &str, module: &Value, in_alias: bool) {
        let items = self.items(&module["inner"]["module"]["items"]);
        for item in items.into_iter().filter(|item| is_public(item)) {
            let name = match item["inner"].get("use") {
                Some(export) if export["is_glob"] == true => "*",
                Some(export) => text(&export["name"]),
                None => text(&item["name"]),
            };
            let path = PublicPath {
                is_alias: in_alias || !item["deprecation"].is_null() || name == "prelude",
                depth: prefix.matches("::").count(),
                prefix: prefix.into(),
                name: name.into(),
                id: item["id"].to_string(),
            };
            self.pending.insert(path, item);
        }
    }

    fn add_path(&mut self, path: &PublicPath, item: &Value) {
        let export = item["inner"].get("use").unwrap_or(item);
        let target = self.item(&export["id"]);
        let name = format!("{}{}", path.prefix, path.name);

        let listed = self.paths.get(&export["id"].to_string()).map(String::as_str);
        match listed.or(target.is_null().then(|| text(&export["source"]))) {
            Some(original) => _ = self.lines.insert(format!("{name} = {original}")),
            None if path.name == "*" => self.add_module(&path.prefix, target, path.is_alias),
            None => self.add_item(&name, target, path.is_alias),
        }
    }

    fn add_item(&mut self, name: &str, item: &Value, is_alias: bool) {
        self.paths.entry(item["id"].to_string()).or_insert_with(|| name.into());
        let (kind, inner) = tagged(&item["inner"]);
        if kind == "module" {
            return self.add_module(&format!("{name}::"), item, is_alias);
        }
        self.lines.insert(format!("{name} {}", self.declaration(item)));
        self.expose(inner);
        let mut members = self.items(&inner["variants"]);
        if kind == "variant" {
            for field in self.fields(inner) {
                self.expose(&field["inner"]);
            }
        }
        if kind == "struct" {
            members.extend(self.fields(inner).into_iter().filter(|field| is_public(field)));
        }

        let blocks = self.items(&inner["impls"]).into_iter();
        let (inherent, of_traits): (Vec<_>, Vec<_>) =
            blocks.partition(|block| block["inner"]["impl"]["trait"].is_null());
        let methods =
            inherent.iter().flat_map(|block| self.items(&block["inner"]["impl"]["items"]));
        members.extend(methods.filter(|method| is_public(method)));
        self.types.push((name.into(), of_traits));

        for member in members {
            self.add_item(&format!("{name}::{}", text(&member["name"])), member, is_alias);
        }
        for member in self.items(&inner["items"]) {
            let inner = tagged(&member["inner"]).1;
            self.expose(inner);
            let is_provided = inner["has_body"] == true || inner["value"].is_string();
            let mark = if is_provided { " (provided)" } else { "" };
            let declaration = self.declaration(member);
            let member = text(&member["name"]);
            self.lines.insert(format!("{name}::{member} {declaration}{mark}"));
        }
    }

    /// Records the items that a signature names.
    fn expose(&mut self, json: &Value) {
        self.exposed.extend(json.get("id").map(Value::to_string));
        let fields = json.as_object().into_iter().flat_map(|object| object.values());
        for part in fields.chain(list(json)) {
            self.expose(part);
        }
    }

    fn add_trait_impls(&mut self, name: &str, blocks: &[&'a Value]) {
        let mut derivable = BTreeSet::new();
        for item in blocks {
            let block = &item["inner"]["impl"];
            let implemented = path(&block["trait"]);
            let bare = implemented.trim_end_matches("<'de>");
            let is_unlisted = block["is_synthetic"] == true
                || !block["blanket_impl"].is_null()
                || UNLISTED.contains(&bare)
                || self.names_private_item(&block["trait"]);
            if is_unlisted {
                continue;
            }

            if DERIVABLE.contains(&bare) {
                derivable.insert(bare.to_owned());
            } else if !has_attribute(item, "automatically_derived")
                && !self.names_private_item(&block["for"])
            {
                self.lines.insert(format!("{name} {}", self.trait_impl(block)));
            }
        }

        if !derivable.is_empty() {
            self.lines.insert(format!("{name} is {}", Vec::from_iter(derivable).join(" + ")));
        }
    }

    fn trait_impl(&self, block: &Value) -> String {
        let (parameters, conditions) = generics(&block["generics"]);
        let implemented = path(&block["trait"]);
        let target = type_of(&block["for"]);

        let members = self.items(&block["items"]);
        let types = members.iter().filter_map(|member| {
            let value = type_of(&member["inner"].get("assoc_type")?["type"]);
            Some(format!("; {} = {value}", text(&member["name"])))
        });
        let types = BTreeSet::from_iter(types);
        format!(
            "impl{parameters} {implemented} for {target}{conditions}{}",
            String::from_iter(types)
        )
    }

    /// Returns whether a type or a trait involves an item of this crate that nothing exposes.
    fn names_private_item(&self, json: &Value) -> bool {
        let Value::Object(fields) = json else {
            return list(json).iter().any(|element| self.names_private_item(element));
        };
        let id = json["id"].to_string();
        let is_exposed = self.paths.contains_key(&id) || self.exposed.contains(&id);
        (self.item(&json["id"])["crate_id"] == 0 && !is_exposed)
            || fields.values().any(|field| self.names_private_item(field))
    }

    /// Returns the fields of a struct or a variant.
    fn fields(&self, inner: &Value) -> Vec<&'a Value> {
        let shape = tagged(&inner["kind"]).1;
        self.items(shape.get("fields").unwrap_or(shape))
    }

    fn declaration(&self, item: &Value) -> String {
        let (kind, inner) = tagged(&item["inner"]);
        let (parameters, conditions) = generics(&inner["generics"]);
        let fields = self.fields(inner);
        let field_type = |field: &&Value| type_of(&field["inner"]["struct_field"]);
        let declaration = match (kind, tagged(&inner["kind"]).0) {
            ("function", _) => function(inner),
            ("struct", _) if !fields.iter().all(|field| is_public(field)) => {
                format!("struct{parameters}{conditions} (private fields)")
            }
            ("struct" | "enum" | "macro", _) => format!("{kind}{parameters}{conditions}"),
            ("struct_field", _) => format!("field {}", type_of(inner)),
            ("variant", "plain") => kind.into(),
            ("variant", "tuple") => format!("variant({})", join(&fields, ", ", field_type)),
            ("variant", _) => {
                let field = |it: &&Value| format!("{}: {}", text(&it["name"]), field_type(it));
                format!("variant {{ {} }}", join(&fields, ", ", field))
            }
            ("trait", _) => format!("trait{parameters}{}{conditions}", bounds(&inner["bounds"])),
            ("assoc_type", _) => {
                format!("type{parameters}{}{conditions}", bounds(&inner["bounds"]))
            }
            ("type_alias", _) => format!("type{parameters} = {}", type_of(&inner["type"])),
            ("constant" | "assoc_const", _) => format!("const {}", type_of(&inner["type"])),
            ("static", _) => format!("static {}", type_of(&inner["type"])),
            _ => panic!("the listing cannot format this item: {item}"),
        };
        declaration + if has_attribute(item, "non_exhaustive") { " (non-exhaustive)" } else { "" }
    }
}
