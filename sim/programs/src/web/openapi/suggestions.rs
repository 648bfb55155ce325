//! The pages, the resources and the logins that the operations of a document suggest.

use std::collections::BTreeMap;

use harness::low_level::sort;
use openapiv3::{Operation, Parameter, ParameterSchemaOrContent};
use serde_json::{Map, Value};

use super::{
    bodies::{Format, form_text, plain_text},
    document::Document,
    samples::{Extent, Sampler},
};
use crate::web::{
    endpoint::{Template, has_placeholder},
    links::is_safe,
    values,
};

/// Each candidate costs a few requests, and most of those that work are among the first.
const MAX_CANDIDATES: usize = 24;
const MAX_READS: usize = 3;
const MAX_LOGINS: usize = 4;

const LOGIN_WORDS: [&str; 6] = ["login", "signin", "sign-in", "token", "session", "authenticate"];
/// OpenAPI ignores a parameter that names one of these headers.
const RESERVED_HEADERS: [&str; 3] = ["accept", "authorization", "content-type"];

/// An operation that may create items, with the ways to send it and to read them, the likeliest first.
#[derive(Debug)]
pub(in crate::web) struct Candidate {
    pub(in crate::web) creates: Vec<Template>,
    /// The paths of a read, each with that of its delete.
    pub(in crate::web) reads: Vec<(String, Option<String>)>,
    /// Whether its items seem to belong to those of another resource.
    pub(in crate::web) has_reference: bool,
    /// The path of the read of another resource's item, if its own paths are below that.
    pub(in crate::web) parent: Option<String>,
    pub(in crate::web) is_form: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Suggestions {
    pub(in crate::web) pages: Vec<String>,
    /// The paths of the GETs without a parameter in their path that are not pages.
    pub(in crate::web) untried_pages: Vec<String>,
    /// The headers that some GET or DELETE requires. One may select a tenant, so every request has the same.
    pub(in crate::web) headers: BTreeMap<String, String>,
    pub(in crate::web) candidates: Vec<Candidate>,
    /// The steps of each possible login.
    pub(in crate::web) logins: Vec<Vec<Template>>,
    /// The operations that may create items, and that are not candidates.
    pub(in crate::web) untried: Vec<String>,
}

/// Returns a path with another text in place of its parameter, if it has exactly one.
fn with_parameter(path: &str, text: &str) -> Option<String> {
    let (before, rest) = path.split_once('{')?;
    let (_, after) = rest.split_once('}')?;
    (!after.contains('{')).then(|| format!("{before}{text}{after}"))
}

/// Returns the path of the collection of which a path names one item.
fn collection_of(path: &str) -> Option<&str> {
    let (collection, last) = path.trim_end_matches('/').rsplit_once('/')?;
    (last.starts_with('{') && !collection.contains('{')).then_some(collection)
}

/// Returns the path of the item below which a path names a collection: `/lists/{a}` for `/lists/{a}/entries`.
fn parent_of(path: &str) -> Option<&str> {
    let (parent, last) = path.trim_end_matches('/').rsplit_once('/')?;
    collection_of(parent).filter(|_| !last.contains('{')).map(|_| parent)
}

/// Returns a template as it is for one value, so that all requests have the same text.
fn fixed(template: &str) -> String {
    template.replace("{value}", &values::FIRST.to_string())
}

fn is_query(parameter: &Parameter) -> bool {
    matches!(parameter, Parameter::Query { .. })
}

fn is_header(parameter: &Parameter) -> bool {
    matches!(parameter, Parameter::Header { parameter_data, .. }
        if !RESERVED_HEADERS.contains(&parameter_data.name.to_ascii_lowercase().as_str()))
}

/// Returns a sample of each of an operation's required parameters that `is_wanted`, by its name.
fn required(
    operation: &Operation,
    is_wanted: fn(&Parameter) -> bool,
    sampler: &mut Sampler<'_>,
) -> Option<Map<String, Value>> {
    let parameters = operation.parameters.iter().filter_map(|parameter| parameter.as_item());
    let wanted = parameters.filter(|parameter| is_wanted(parameter));

    let mut samples = Map::new();
    for data in wanted.map(Parameter::parameter_data_ref).filter(|data| data.required) {
        let schema = match &data.format {
            ParameterSchemaOrContent::Schema(schema) => schema,
            ParameterSchemaOrContent::Content(content) => {
                content.values().next()?.schema.as_ref()?
            }
        };
        samples.insert(data.name.clone(), sampler.sample(&data.name, schema, 0)?);
    }
    Some(samples)
}

/// Returns the query that an operation requires, with its `?`.
fn query(operation: &Operation, sampler: &mut Sampler<'_>) -> Option<String> {
    let fields = required(operation, is_query, sampler)?;
    Some(if fields.is_empty() { String::new() } else { format!("?{}", form_text(&fields)) })
}

/// Returns the headers that an operation requires. No read returns those, so they have a sampler of their own.
fn headers(operation: &Operation, document: &Document) -> BTreeMap<String, String> {
    let samples = required(operation, is_header, &mut Sampler::new(document, Extent::Least));
    samples.into_iter().flatten().map(|(name, value)| (name, plain_text(&value))).collect()
}

/// Returns the headers that every request gets.
fn common_headers(document: &Document) -> BTreeMap<String, String> {
    let operations = document.paths().flat_map(|path| [("get", path), ("delete", path)]);
    let operations = operations.filter_map(|(method, path)| document.operation(method, path));

    let all = operations.flat_map(|operation| headers(&operation, document));
    all.map(|(name, value)| (name.to_ascii_lowercase(), fixed(&value))).collect()
}

struct Reader<'a> {
    document: &'a Document,
    base: &'a str,
    common_headers: BTreeMap<String, String>,
}

impl Reader<'_> {
    /// Returns a request for an operation, and whether it refers to another item. `target` is its path without parameters.
    fn request(
        &self,
        method: &str,
        path: &str,
        target: &str,
        extent: Extent,
    ) -> Option<(Template, bool)> {
        let operation = self.document.operation(method, path)?;
        let mut sampler = Sampler::new(self.document, extent);
        let target = format!("{}{target}{}", self.base, query(&operation, &mut sampler)?);
        let mut request = Template::new(&method.to_ascii_uppercase(), &target);

        // One that only this request has may be a key for idempotency, so it differs for each item.
        request.headers = headers(&operation, self.document);
        request
            .headers
            .retain(|name, _| !self.common_headers.contains_key(&name.to_ascii_lowercase()));

        if let Some(body) = &operation.request_body {
            let content = self.document.resolve(body)?.content;
            let known = content.keys().filter_map(|kind| Some((Format::of(kind)?, kind)));
            let (format, kind) = known.min()?;
            let value = match &content[kind].schema {
                Some(schema) => sampler.sample("", schema, 0)?,
                None => content[kind].example.clone()?,
            };

            let (kind, text) = format.encode(kind, &value);
            request.headers.insert("Content-Type".into(), kind);
            request.body = text;
        }
        Some((request, sampler.has_reference))
    }

    /// Returns the query that an operation other than a create requires. It is the same for all items.
    fn fixed_query(&self, method: &str, path: &str) -> Option<String> {
        let operation = self.document.operation(method, path)?;
        query(&operation, &mut Sampler::new(self.document, Extent::Least)).as_deref().map(fixed)
    }

    /// Returns the target of the GET of a path without parameters.
    fn page(&self, path: &str) -> Option<String> {
        let query = self.fixed_query("get", path).unwrap_or_default();
        self.document.has("get", path).then(|| format!("{}{path}{query}", self.base))
    }

    fn item_path(&self, method: &str, path: &str, placeholder: &str) -> Option<String> {
        let target =
            with_parameter(path, placeholder).filter(|_| self.document.has(method, path))?;
        Some(format!("{}{target}{}", self.base, self.fixed_query(method, path).unwrap_or_default()))
    }

    /// Returns the reads of what a POST to a collection creates: that of its items, its list, and that of any other item.
    fn reads_of(&self, collection: &str) -> Vec<(String, Option<String>)> {
        let is_own = |path: &&str| collection_of(path) == Some(collection.trim_end_matches('/'));
        let own = || self.document.paths().filter(is_own);
        let delete = own().find_map(|path| self.item_path("delete", path, "{id}"));

        let items = own().filter_map(|path| self.item_path("get", path, "{id}"));
        let list = self.page(collection);
        let mut reads = Vec::from_iter(items.chain(list).map(|read| (read, delete.clone())));

        // An item of another collection could have the same id.
        let has_own_create = |path: &&str| {
            let create = |collection: &str| self.document.has("post", collection);
            collection_of(path).is_some_and(|other| create(other) || create(&format!("{other}/")))
        };
        let is_item = |path: &&str| collection_of(path).is_some() && !has_own_create(path);
        for path in self.document.paths().filter(is_item) {
            let delete = self.item_path("delete", path, "{id}");
            reads.extend(self.item_path("get", path, "{id}").map(|read| (read, delete)));
        }
        reads.truncate(MAX_READS);
        reads
    }

    /// Returns the reads of what a POST below a parent creates: that of its items, its list, and that of the parent.
    fn nested_reads(&self, collection: &str, parent: &str) -> Vec<(String, Option<String>)> {
        let start = collection.trim_end_matches('/');
        let item_path = |method: &str| {
            let mut paths = self.document.paths().filter(|path| self.document.has(method, path));
            let end = paths.find_map(|path| {
                path.strip_prefix(start).filter(|end| collection_of(end) == Some(""))
            })?;
            Some(format!(
                "{}{}{}",
                self.base,
                with_parameter(start, "{parent}")?,
                with_parameter(end, "{id}")?
            ))
        };

        let lists = [collection, parent].map(|path| self.item_path("get", path, "{parent}"));
        let reads = [item_path("get")].into_iter().chain(lists).flatten();
        reads.map(|read| (read, item_path("delete"))).collect()
    }

    fn candidate(&self, method: &str, path: &str) -> Option<Candidate> {
        let parent = parent_of(path);
        let (target, reads) = match with_parameter(path, "{value}") {
            None => (path.to_owned(), self.reads_of(path)),
            Some(_) if let Some(parent) = parent => {
                (with_parameter(path, "{parent}")?, self.nested_reads(path, parent))
            }
            // The client chooses the key.
            Some(target) => {
                let list = collection_of(path).and_then(|list| self.page(list));
                let delete = self.item_path("delete", path, "{value}");
                let reads = self.item_path("get", path, "{value}").into_iter().chain(list);
                (target, reads.map(|read| (read, delete.clone())).collect())
            }
        };

        let request = |extent| self.request(method, path, &target, extent);
        let least = request(Extent::Least);
        let lacks_value = least.as_ref().is_some_and(|(least, _)| {
            !has_placeholder(&least.path, "value") && !has_placeholder(&least.body, "value")
        });
        let numeric = lacks_value.then(|| request(Extent::ValueAsNumber)).flatten();

        let requests = [numeric, least, request(Extent::All)];
        let has_reference = requests.iter().flatten().any(|(_, has_reference)| *has_reference);
        let mut creates =
            Vec::from_iter(requests.into_iter().flatten().map(|(request, _)| request));
        creates.dedup();

        let parent = match parent {
            Some(parent) => Some(self.item_path("get", parent, "{id}")?),
            None => None,
        };
        (!creates.is_empty()).then_some(Candidate {
            creates,
            reads,
            has_reference,
            parent,
            is_form: false,
        })
    }

    /// Returns whether an operation may create items. A PUT beside the POST of its collection only changes them.
    fn may_create(&self, method: &str, path: &str) -> bool {
        let has_post = |list: &str| {
            self.document.has("post", list) || self.document.has("post", &format!("{list}/"))
        };
        self.document.has(method, path)
            && match collection_of(path) {
                Some(collection) => !has_post(collection),
                None => method == "post",
            }
    }
}

/// Returns the steps of the logins that some requests with a password allow: the sign-ups, and then one of the others.
fn logins(with_password: Vec<Template>) -> Vec<Vec<Template>> {
    let is_login = |request: &Template| {
        LOGIN_WORDS.iter().any(|word| request.path.to_ascii_lowercase().contains(word))
    };
    let (logins, mut sign_ups): (Vec<_>, Vec<_>) = with_password.into_iter().partition(is_login);
    sign_ups.truncate(MAX_LOGINS - 1);

    let mut choices = Vec::new();
    for login in logins.into_iter().take(MAX_LOGINS) {
        // The form of OAuth 2.0 has a `username` even where that is the address of the sign-up.
        let body =
            login.body.replace("username=item{value}", "username=user{value}%40example%2Ecom");
        let by_address = Some(Template { body, ..login.clone() }).filter(|other| *other != login);
        choices.extend(
            [login].into_iter().chain(by_address).map(|last| [&sign_ups[..], &[last]].concat()),
        );
    }
    choices
}

impl Suggestions {
    /// Derives them from a document whose paths are served below `base`.
    pub(crate) fn new(document: &Document, base: &str) -> Self {
        let reader = Reader { document, base, common_headers: common_headers(document) };
        let plain_paths = document.paths().filter(|path| !path.contains('{'));
        let (pages, untried_pages) =
            plain_paths.filter_map(|path| reader.page(path)).partition(|page| is_safe(page));

        let headers = reader.common_headers.clone();
        let mut suggestions = Self { pages, untried_pages, headers, ..Self::default() };
        let mut with_password = Vec::new();

        let operations = document.paths().flat_map(|path| [("post", path), ("put", path)]);
        for (method, path) in operations.filter(|(method, path)| reader.may_create(method, path)) {
            let is_triable = suggestions.candidates.len() < MAX_CANDIDATES
                && is_safe(&with_parameter(path, "1").unwrap_or_else(|| path.to_owned()))
                && (collection_of(path).or(parent_of(path)).is_some() || !path.contains('{'));

            match is_triable.then(|| reader.candidate(method, path)).flatten() {
                Some(mut candidate)
                    if candidate.creates[0].body.to_ascii_lowercase().contains("password") =>
                {
                    with_password.push(candidate.creates.remove(0));
                }
                Some(candidate) => suggestions.candidates.push(candidate),
                None => suggestions.untried.push(format!("{} {path}", method.to_ascii_uppercase())),
            }
        }

        // An item that refers to another can only be created after that.
        sort::by_key(&mut suggestions.candidates, |candidate| {
            (candidate.parent.is_some(), candidate.has_reference)
        });
        suggestions.logins = logins(with_password);
        suggestions
    }
}
