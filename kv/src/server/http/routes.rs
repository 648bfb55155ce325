//! The resources of the HTTP endpoint.

use std::net::SocketAddr;

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::Full;

use super::{
    login::{Rejection, authorize},
    metrics, status,
};
use crate::server::{admin::readiness, state::ProcessState};

const TEXT: &str = "text/plain; charset=utf-8";
/// The status page may load only its own files, and may not be framed.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
     img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// Answers a request.
pub fn respond<B>(
    process: &ProcessState,
    client: SocketAddr,
    request: &Request<B>,
) -> Response<Full<Bytes>> {
    let (status, kind, body) = match resource(process, client, request) {
        Ok((kind, body)) => (StatusCode::OK, kind, body),
        Err((status, reason)) => (status, TEXT, format!("{reason}\n").into()),
    };
    let mut response = Response::new(Full::new(body));
    *response.status_mut() = status;
    let specific = match status {
        StatusCode::UNAUTHORIZED => {
            Some((header::WWW_AUTHENTICATE, r#"Basic realm="Orrery", charset="UTF-8""#))
        }
        StatusCode::METHOD_NOT_ALLOWED => Some((header::ALLOW, "GET, HEAD")),
        StatusCode::TOO_MANY_REQUESTS => Some((header::RETRY_AFTER, "1")),
        _ => None,
    };
    let common = [
        (header::CONTENT_TYPE, kind),
        (header::CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, CONTENT_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    for (name, value) in common.into_iter().chain(specific) {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Returns the content type and the content of the requested resource.
fn resource<B>(
    process: &ProcessState,
    client: SocketAddr,
    request: &Request<B>,
) -> Result<(&'static str, Bytes), Rejection> {
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        return Err((StatusCode::METHOD_NOT_ALLOWED, "this endpoint is read-only".into()));
    }
    let require = |commands| authorize(&process.security, client, request.headers(), commands);
    Ok(match request.uri().path() {
        "/healthz" => {
            // Takes each shard's lock, so a node that is deadlocked does not answer.
            process.node().map(|server| server.node.counts());
            (TEXT, "ok\n".into())
        }
        "/readyz" => match readiness::check(process) {
            Ok(()) => (TEXT, "ready\n".into()),
            Err(reason) => return Err((StatusCode::SERVICE_UNAVAILABLE, reason.to_string())),
        },
        "/metrics" => {
            require(&["info"])?;
            (prometheus::TEXT_FORMAT, metrics::render(process).into())
        }
        "/status.json" => {
            require(&["info", "ring"])?;
            ("application/json", status::describe(process).to_string().into())
        }
        "/" => {
            require(&["info", "ring"])?;
            ("text/html; charset=utf-8", include_str!("page/index.html").into())
        }
        "/status.css" => ("text/css; charset=utf-8", include_str!("page/status.css").into()),
        "/status.js" => ("text/javascript; charset=utf-8", include_str!("page/status.js").into()),
        _ => {
            let reason = "not found; try /, /metrics, /healthz or /readyz";
            return Err((StatusCode::NOT_FOUND, reason.into()));
        }
    })
}
