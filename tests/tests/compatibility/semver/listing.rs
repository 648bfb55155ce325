//! A crate's public API as text, from rustdoc's JSON: a line for each item, field, variant and trait implementation.
//!
//! An item appears in full once, and each further path to it takes one line. The `public-api` crate would repeat a whole
//! module for each of its aliases. Automatic, blanket and derived implementations are left to cargo-semver-checks.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::signature::{bounds, function, generics, join, list, path, tagged, text, type_of};

/// Returns the listing of a crate.
pub fn of(json: &Value) -> String {
    let mut listing = Listing {
        index: &json["index"],
        paths: BTreeMap::new(),
        exports: BTreeMap::new(),
        lines: BTreeSet::new(),
    };
    listing.add_module("", listing.item(&json["root"]), false);
    while let Some(((is_alias, prefix, _), export)) = listing.exports.pop_first() {
        listing.add_export(&prefix, export, is_alias);
    }
    listing.lines.into_iter().map(|line| line + "\n").collect()
}

struct Listing<'a> {
    index: &'a Value,
    /// The path under which each item is listed, by its id.
    paths: BTreeMap<String, String>,
    /// Pending `pub use` items. Deprecated aliases sort last, so that an item is listed under its current name.
    exports: BTreeMap<(bool, String, String), &'a Value>,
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
            let is_alias = in_alias || !item["deprecation"].is_null();
            if let Some(export) = item["inner"].get("use") {
                let name = format!("{} {}", export["name"], export["id"]);
                self.exports.insert((is_alias, prefix.into(), name), export);
            } else {
                self.add_item(&format!("{prefix}{}", text(&item["name"])), item, is_alias);
            }
        }
    }

    fn add_export(&mut self, prefix: &str, export: &Value, is_alias: bool) {
        let (target, is_glob) = (self.item(&export["id"]), export["is_glob"] == true);
        let name = format!("{prefix}{}", if is_glob { "*" } else { text(&export["name"]) });
        let listed = self.paths.get(&export["id"].to_string()).map(String::as_str);
        match listed.or(target.is_null().then(|| text(&export["source"]))) {
            Some(original) => _ = self.lines.insert(format!("{name} = {original}")),
            None if is_glob => self.add_module(prefix, target, is_alias),
            None => self.add_item(&name, target, is_alias),
        }
    }

    fn add_item(&mut self, name: &str, item: &Value, is_alias: bool) {
        self.paths.entry(item["id"].to_string()).or_insert_with(|| name.into());
        let (kind, inner) = tagged(&item["inner"]);
        if kind == "module" {
            return self.add_module(&format!("{name}::"), item, is_alias);
        }
        self.lines.insert(format!("{name} {}", self.declaration(item)));
        let mut members = self.items(&inner["variants"]);
        if kind == "struct" {
            members.extend(self.fields(inner).into_iter().filter(|field| is_public(field)));
        }
        for member in members {
            self.add_item(&format!("{name}::{}", text(&member["name"])), member, is_alias);
        }
        for member in self.items(&inner["items"]) {
            let inner = tagged(&member["inner"]).1;
            let is_provided = inner["has_body"] == true || inner["value"].is_string();
            let mark = if is_provided { " (provided)" } else { "" };
            let (member, declaration) = (text(&member["name"]), self.declaration(member));
            self.lines.insert(format!("{name}::{member} {declaration}{mark}"));
        }
        for block in self.items(&inner["impls"]) {
            self.add_impl(name, block);
        }
    }

    fn add_impl(&mut self, name: &str, item: &Value) {
        let block = &item["inner"]["impl"];
        if block["is_synthetic"] == true
            || !block["blanket_impl"].is_null()
            || has_attribute(item, "automatically_derived")
        {
            return;
        }
        let members = self.items(&block["items"]);
        if block["trait"].is_null() {
            for member in members.into_iter().filter(|member| is_public(member)) {
                self.add_item(&format!("{name}::{}", text(&member["name"])), member, false);
            }
        } else if !self.names_private_item(&block["trait"])
            && !self.names_private_item(&block["for"])
        {
            let (parameters, conditions) = generics(&block["generics"]);
            let (implemented, target) = (path(&block["trait"]), type_of(&block["for"]));
            let header = format!("{name} impl{parameters} {implemented} for {target}{conditions}");
            let types = members.iter().filter_map(|member| {
                let value = type_of(&member["inner"].get("assoc_type")?["type"]);
                Some(format!("; {} = {value}", text(&member["name"])))
            });
            self.lines.insert(header + &types.collect::<String>());
        }
    }

    fn names_private_item(&self, json: &Value) -> bool {
        let Value::Object(fields) = json else {
            return list(json).iter().any(|element| self.names_private_item(element));
        };
        let item = self.item(&json["id"]);
        (item["crate_id"] == 0 && !is_public(item))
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
