//! HTTP/1.1, with a request for each operation.

use std::{collections::BTreeMap, marker::PhantomData};

use data_encoding::BASE64;
use harness::low_level::text::excerpt;
use serde_json::Value;
use sim_history::operations::{Call, NamedWorkload, Signature};
use sim_linux::launch::placeholders::literal;

use super::{
    encoding::Place,
    http_reply::{
        Ending, Reply, {self},
    },
    interface::{Decoded, Exchange, Protocol},
    outcome::success,
    template::{Template, TemplateError, parse_each},
};

/// The HTTP request of an operation, and where its reply has the result.
///
/// By default the result is the body of a reply with a status of 2xx: JSON, or else text.
#[derive(Clone, Debug)]
#[must_use]
pub struct HttpRequest {
    method: String,
    path: String,
    headers: Vec<(String, String)>,
    body: String,
    reading: Reading,
}

#[derive(Clone, Debug, Default)]
struct Reading {
    pointer: Option<String>,
    is_base64: bool,
    null_statuses: Vec<u16>,
}

impl HttpRequest {
    /// Creates a request without a body. The path may have placeholders.
    pub fn new(method: impl Into<String>, path: impl Into<String>) -> Self {
        Self {
            method: method.into(),
            path: path.into(),
            headers: Vec::new(),
            body: String::new(),
            reading: Reading::default(),
        }
    }

    /// Adds a header, whose value may have placeholders.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Sets the body, which may have placeholders.
    pub fn body(mut self, body: impl Into<String>) -> Self {
        self.body = body.into();
        self
    }

    /// Takes the result from a field of a JSON body, by its pointer (RFC 6901), such as `/kvs/0/value`. A missing field is null.
    pub fn result(mut self, pointer: impl Into<String>) -> Self {
        self.reading.pointer = Some(pointer.into());
        self
    }

    /// Declares that the result is in base64.
    pub fn base64_result(mut self) -> Self {
        self.reading.is_base64 = true;
        self
    }

    /// Declares a status as a success whose result is null: an absent value, or a condition that did not hold.
    pub fn null_status(mut self, status: u16) -> Self {
        self.reading.null_statuses.push(status);
        self
    }

    /// Returns its bytes for one call. Its own headers replace the `common` ones, which have no placeholders.
    pub(crate) fn encode(
        &self,
        common: &[(String, String)],
        signature: &Signature,
        call: &Call,
    ) -> Result<Vec<u8>, String> {
        Ok(Route::parse(self, common, signature)?.fill(call))
    }
}

/// The requests of an [`Http`].
///
/// ```
/// use programs::{operations::KeyValue, protocol::{HttpBuilder, HttpRequest}};
///
/// let protocol = HttpBuilder::new()
///     .request("get", HttpRequest::new("GET", "/keys/{key}").null_status(404))
///     .request("put", HttpRequest::new("PUT", "/keys/{key}").body("{value}"))
///     .not_applied_status(503)
///     .build::<KeyValue>()?;
/// # Ok::<(), programs::protocol::TemplateError>(())
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct HttpBuilder {
    requests: BTreeMap<String, HttpRequest>,
    headers: Vec<(String, String)>,
    not_applied: NotApplied,
}

/// The errors after which a request has had no effect.
#[derive(Clone, Debug, Default)]
struct NotApplied {
    statuses: Vec<u16>,
    texts: Vec<String>,
}

impl HttpBuilder {
    /// Starts without requests.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the request of an operation.
    pub fn request(mut self, operation: impl Into<String>, request: HttpRequest) -> Self {
        self.requests.insert(operation.into(), request);
        self
    }

    /// Adds a header to every request. `Host` is `localhost` unless it is set.
    pub fn header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }

    /// Declares that this status means that the request had no effect. After any other error its outcome is unknown.
    pub fn not_applied_status(mut self, status: u16) -> Self {
        self.not_applied.statuses.push(status);
        self
    }

    /// Declares that an error whose body contains `text` means that the request had no effect.
    pub fn not_applied(mut self, text: impl Into<String>) -> Self {
        self.not_applied.texts.push(text.into());
        self
    }

    /// Returns the protocol for the workload `W`.
    ///
    /// # Errors
    ///
    /// Fails if an operation has no request, or if a request is malformed or has an unknown operation or placeholder.
    pub fn build<W: NamedWorkload>(self) -> Result<Http<W>, TemplateError> {
        self.build_with(W::OPERATIONS)
    }

    /// Like [`build`](Self::build), for a workload whose operations depend on its value.
    ///
    /// # Errors
    ///
    /// As for `build`.
    pub fn build_for<W: NamedWorkload>(self, workload: &W) -> Result<Http<W>, TemplateError> {
        self.build_with(&workload.signatures())
    }

    pub(crate) fn build_with<W: NamedWorkload>(
        mut self,
        operations: &[Signature],
    ) -> Result<Http<W>, TemplateError> {
        if !self.headers.iter().any(|(name, _)| name.eq_ignore_ascii_case("host")) {
            self.headers.insert(0, ("Host".to_owned(), "localhost".to_owned()));
        }
        let routes = parse_each(&self.requests, operations, |request, signature| {
            Route::parse(request, &self.headers, signature)
        })?;
        Ok(Http { routes, not_applied: self.not_applied, workload: PhantomData })
    }
}

/// An [`HttpRequest`] whose templates are parsed.
#[derive(Clone, Debug)]
struct Route {
    method: String,
    path: Template,
    headers: Vec<(String, Template)>,
    body: Template,
    reading: Reading,
}

impl Route {
    fn parse(
        request: &HttpRequest,
        common: &[(String, String)],
        signature: &Signature,
    ) -> Result<Self, String> {
        let HttpRequest { method, path, headers, body, reading } = request;
        if method.is_empty() || !method.bytes().all(|byte| byte.is_ascii_uppercase()) {
            return Err("the method must be a word in upper case, such as `POST`".to_owned());
        }
        if !path.starts_with('/') || !path.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err("the path must start with `/`, and be ASCII without spaces".to_owned());
        }
        if reading.pointer.as_ref().is_some_and(|pointer| !pointer.starts_with('/')) {
            return Err("the result must be a JSON pointer, such as `/value`".to_owned());
        }

        // The request's own headers replace the common ones of their names.
        let kept = common.iter().filter(|(name, _)| header(headers, name).is_none());
        let mut all = Vec::from_iter(kept.map(|(name, value)| (name.clone(), literal(value))));
        all.extend_from_slice(headers);

        let content_type = header(&all, "content-type");
        let place = Place::of_body(body, content_type);
        if signature.is_own && place == Place::Json && content_type.is_none() {
            all.push(("Content-Type".into(), "application/json".into()));
        }

        let parse_header = |(name, value): (String, String)| {
            Ok((name, Template::parse(&value, signature, Place::Header)?))
        };
        Ok(Self {
            method: method.clone(),
            path: Template::parse(path, signature, Place::Url)?,
            headers: all.into_iter().map(parse_header).collect::<Result<_, String>>()?,
            body: Template::parse(body, signature, place)?,
            reading: reading.clone(),
        })
    }

    fn fill(&self, call: &Call) -> Vec<u8> {
        let body = self.body.fill(call);
        let start = format!("{} {} HTTP/1.1", self.method, self.path.fill(call));
        let mut headers = String::from_iter(
            self.headers.iter().map(|(name, value)| format!("{name}: {}\r\n", value.fill(call))),
        );
        headers += &format!("Content-Length: {}\r\n", body.len());
        format!("{start}\r\n{headers}\r\n{body}").into_bytes()
    }
}

fn header<'a>(headers: &'a [(String, String)], name: &str) -> Option<&'a str> {
    headers
        .iter()
        .find(|(other, _)| other.eq_ignore_ascii_case(name))
        .map(|(_, value)| value.as_str())
}

impl Reading {
    fn result(&self, body: &[u8]) -> Result<Value, String> {
        let text = || Value::from(String::from_utf8_lossy(body).trim());
        let result = match (&self.pointer, serde_json::from_slice::<Value>(body)) {
            (Some(pointer), Ok(json)) => json.pointer(pointer).cloned().unwrap_or_default(),
            (Some(_), Err(_)) => return Err(format!("expected JSON, but found {}", excerpt(body))),
            (None, Ok(json)) if json.is_string() || !self.is_base64 => json,
            (None, _) => text(),
        };

        match result {
            Value::String(encoded) if self.is_base64 => {
                let encoded = encoded.as_bytes();
                let invalid = |_| format!("expected base64, but found {}", excerpt(encoded));
                Ok(String::from_utf8_lossy(&BASE64.decode(encoded).map_err(invalid)?).into())
            }
            result => Ok(result),
        }
    }
}

/// HTTP/1.1 for the workload `W`. [`HttpBuilder`] creates it.
#[derive_where::derive_where(Clone, Debug)]
pub struct Http<W> {
    routes: BTreeMap<String, Route>,

    not_applied: NotApplied,
    workload: PhantomData<fn() -> W>,
}

impl<W: NamedWorkload> Http<W> {
    fn interpret(&self, exchange: &Exchange<'_, W>, reply: &Reply) -> Decoded<W::Response> {
        let Reply { status, body, .. } = reply;
        let Some(route) = self.routes.get(W::call(exchange.request).operation()) else {
            return Decoded::Invalid("a reply arrived, but no request was sent".to_owned());
        };

        if route.reading.null_statuses.contains(status) {
            return success(exchange, &Value::Null);
        }
        if (200..300).contains(status) {
            let result = route.reading.result(body);
            return result.map_or_else(Decoded::Invalid, |result| success(exchange, &result));
        }

        let text = String::from_utf8_lossy(body);
        let reason = format!("{status} {}", excerpt(body)).trim_end().to_owned();
        let has_failed = self.not_applied.statuses.contains(status)
            || self.not_applied.texts.iter().any(|part| text.contains(part));
        if has_failed { Decoded::Failed(reason) } else { Decoded::Unknown(reason) }
    }
}

impl<W: NamedWorkload> Protocol for Http<W> {
    type Workload = W;

    fn describe_request(request: &W::Request) -> Call {
        W::call(request)
    }

    fn describe_response(request: &W::Request, response: &W::Response) -> Value {
        W::result(request, response)
    }

    fn encode(&self, exchange: &Exchange<'_, W>) -> Option<Vec<u8>> {
        let call = W::call(exchange.request);
        Some(self.routes.get(call.operation())?.fill(&call))
    }

    fn decode(&self, exchange: &Exchange<'_, W>, reply: &[u8]) -> Decoded<W::Response> {
        let ending = if exchange.has_ended { Ending::ClosedAfterBody } else { Ending::Open };
        match http_reply::parse(reply, ending) {
            Ok(None) => Decoded::Incomplete,
            // Waiting for the close keeps the next request off this connection.
            Ok(Some(reply)) if reply.is_last && !exchange.has_ended => Decoded::Incomplete,
            Ok(Some(reply)) => self.interpret(exchange, &reply),
            Err(cause) => {
                Decoded::Invalid(format!("expected HTTP/1, but found {} ({cause})", excerpt(reply)))
            }
        }
    }
}
