//! HTTP Basic authentication (RFC 7617) against the node's users.

use std::{net::SocketAddr, sync::Arc, time::Instant};

use data_encoding::BASE64;
use http::{HeaderMap, StatusCode, header::AUTHORIZATION};
use tracing::warn;

use crate::{
    resp::{acl::User, command::client::USER as DEFAULT_USER},
    server::state::security::{Security, denial_log::Reason},
};

/// The status and the text with which a request is rejected.
pub type Rejection = (StatusCode, String);

/// Checks that the sender of a request may run these commands, which reveal the same as the resource.
pub fn authorize(
    security: &Security,
    client: SocketAddr,
    headers: &HeaderMap,
    commands: &[&'static str],
) -> Result<(), Rejection> {
    let Some(header) = headers.get(AUTHORIZATION) else {
        let users = security.users();
        let user = users.anonymous().filter(|user| commands.iter().all(|name| user.may_run(name)));
        return user.map(drop).ok_or((StatusCode::UNAUTHORIZED, "authentication required".into()));
    };
    let user = authenticate(security, client, header.as_bytes())?;
    let Some(denied) = commands.iter().find(|name| !user.may_run(name)) else { return Ok(()) };
    let command = (*denied).to_string();
    let name = user.name().to_string();
    security.denials.record(Reason::Command, command, name, format!("addr={client}"));
    Err((StatusCode::FORBIDDEN, format!("this user lacks the permission +{denied}")))
}

fn authenticate(
    security: &Security,
    client: SocketAddr,
    header: &[u8],
) -> Result<Arc<User>, Rejection> {
    let address = Some(client.ip());
    let now = Instant::now();
    // The password is not checked meanwhile, so that parallel connections gain nothing.
    if security.throttle.delay(address, now).is_some() {
        return Err((StatusCode::TOO_MANY_REQUESTS, "too many failed logins; retry later".into()));
    }
    let (name, password) = credentials(header)
        .ok_or((StatusCode::UNAUTHORIZED, "expected Basic authentication".into()))?;
    let users = security.users();
    if let Some(user) = users.authenticate(&name, &password) {
        return Ok(user.clone());
    }
    security.throttle.fail(address, now);
    // An unknown name may be a password in the wrong place.
    let user = users.get(&name).map_or("(unknown)", |user| user.name());
    warn!(cause = "failed login", %client, user, "rejected an HTTP login");
    security.denials.record(Reason::Auth, "AUTH".into(), user.into(), format!("addr={client}"));
    Err((StatusCode::UNAUTHORIZED, "wrong user name or password".into()))
}

/// Returns the user name and the password in a header. An empty name means the default user.
fn credentials(header: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, token) = header.split_at_checked("Basic ".len())?;
    scheme.eq_ignore_ascii_case(b"Basic ").then_some(())?;
    let decoded = BASE64.decode(token.trim_ascii()).ok()?;
    let (name, password) = decoded.split_at(decoded.iter().position(|byte| *byte == b':')?);
    let name = if name.is_empty() { DEFAULT_USER.as_bytes() } else { name };
    Some((name.into(), password[1..].into()))
}
