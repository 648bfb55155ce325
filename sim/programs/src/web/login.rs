//! The requests of one user to one endpoint, with the token and the cookies of their login.

use std::{
    cell::{Cell, RefCell},
    rc::{Rc, Weak},
    time::Duration,
};

use serde_json::Value;
use sim_history::operations::Call;

use super::{
    api::{Api, FORBIDDEN, NOT_FOUND, UNAUTHORIZED, describe},
    client::{Client, NoReply},
    cookies::Cookies,
    endpoint::{Template, has_placeholder},
    values,
};
use crate::protocol::http_reply::Reply;

/// The usual names of a token, which may also be in an object `data` or `user`.
const TOKEN_NAMES: [&str; 6] =
    ["access_token", "accessToken", "token", "jwt", "auth_token", "access"];
const TOKEN_PARENTS: [&str; 3] = ["", "/data", "/user"];

/// A request waits this long for the login of another, and then begins its own: that one may hang for good.
const MAX_LOGIN_WAIT: Duration = Duration::from_secs(2);
const LOGIN_POLL: Duration = Duration::from_millis(20);

/// Fewer would make each outage a series of logins, whose hashes of passwords are costly.
const MAX_ERRORS: u32 = 5;

#[derive(Clone, Default, PartialEq)]
struct Credentials {
    token: Option<String>,
    cookies: Cookies,
}

impl Credentials {
    /// Returns the headers that every request has, unless the test replaces them.
    fn headers(&self, api: &Api, now: Duration) -> Vec<(String, String)> {
        let mut headers = vec![
            ("Host".to_owned(), format!("localhost:{}", api.address.port)),
            ("Accept".to_owned(), "*/*".to_owned()),
            ("Connection".to_owned(), "close".to_owned()),
        ];
        let is_placed = api.headers.values().any(|value| has_placeholder(value, "token"));
        if let Some(token) = self.token.as_ref().filter(|_| !is_placed) {
            headers.push(("Authorization".to_owned(), format!("Bearer {token}")));
        }
        headers.extend(self.cookies.header(now).map(|pairs| ("Cookie".to_owned(), pairs)));
        headers
    }

    async fn send(
        &self,
        request: &Template,
        arguments: &Call,
        api: &Api,
        client: &Client,
    ) -> Result<Reply, NoReply> {
        let mut of_endpoint = api.headers.clone();
        of_endpoint.retain(|_, value| self.token.is_some() || !has_placeholder(value, "token"));

        let arguments = arguments.clone().with("token", self.token.clone().unwrap_or_default());
        let bytes = request.encode(&of_endpoint, &self.headers(api, client.now()), &arguments);
        client.send(&api.address, bytes.map_err(NoReply::Unsent)?).await
    }
}

fn token_in(reply: &Reply, pointer: Option<&str>) -> Option<String> {
    let json: Value = serde_json::from_slice(&reply.body).ok()?;
    let at = |pointer: &str| Some(json.pointer(pointer)?.as_str()?.to_owned());

    let usual = || {
        let of_parent =
            |parent| TOKEN_NAMES.iter().find_map(|name| at(&format!("{parent}/{name}")));
        TOKEN_PARENTS.into_iter().find_map(of_parent)
    };
    pointer.map_or_else(usual, at).filter(|token| !token.contains(char::is_control))
}

/// Takes the steps of a login. Only the last must succeed, because a sign-up is refused from its second time on.
/// Adds the status of each reply to `statuses`.
async fn log_in(
    api: &Api,
    client: &Client,
    statuses: &mut Vec<u16>,
) -> Result<Credentials, String> {
    let mut credentials = Credentials::default();
    let arguments = Call::new("login").with("value", values::FIRST);

    for (index, step) in api.login.iter().enumerate() {
        let failure = |cause: &dyn std::fmt::Display| format!("the login fails at {step}: {cause}");
        let reply = credentials.send(step, &arguments, api, client).await;
        let reply = reply.map_err(|cause| failure(&cause))?;
        statuses.push(reply.status);
        for header in &reply.cookies {
            credentials.cookies.set(header, client.now());
        }
        credentials.token = token_in(&reply, api.token.as_deref()).or(credentials.token);

        let is_last = index + 1 == api.login.len();
        if is_last && reply.status >= 400 {
            return Err(failure(&describe(&reply)));
        }
        if is_last && credentials == Credentials::default() {
            return Err(failure(&"its reply has no cookie, and no token (`token`)"));
        }
    }
    Ok(credentials)
}

#[derive(Default)]
pub(super) struct User {
    credentials: RefCell<Option<Credentials>>,
    /// It is alive while a login is in flight. Concurrent sign-ups of one name are not what a user does.
    login: RefCell<Weak<()>>,
    /// The number of the latest replies that were errors.
    errors: Cell<u32>,
    requests: Cell<usize>,
}

impl User {
    /// Returns the credentials, and whether they are new.
    async fn credentials(
        &self,
        api: &Api,
        client: &Client,
    ) -> Result<(Credentials, bool), NoReply> {
        let end = client.uptime() + MAX_LOGIN_WAIT;
        while self.login.borrow().strong_count() > 0 && client.uptime() < end {
            client.sleep(LOGIN_POLL).await;
        }
        if let Some(known) = self.credentials.borrow().clone() {
            return Ok((known, false));
        }

        let in_flight = Rc::new(());
        self.login.replace(Rc::downgrade(&in_flight));
        let credentials = log_in(api, client, &mut Vec::new()).await.map_err(NoReply::Unsent)?;
        self.credentials.replace(Some(credentials.clone()));
        Ok((credentials, true))
    }

    /// Returns the number of requests that it has tried to send, apart from those of logins.
    pub(super) fn requests(&self) -> usize {
        self.requests.get()
    }

    /// Returns a user who has logged in. Adds the status of each reply to `statuses`.
    pub(super) async fn logged_in(
        api: &Api,
        client: &Client,
        statuses: &mut Vec<u16>,
    ) -> Result<Self, String> {
        let credentials = log_in(api, client, statuses).await?;
        Ok(Self { credentials: Some(credentials).into(), ..Self::default() })
    }

    /// Drops the credentials after several errors in a row, since a service may answer a stale session with any status.
    fn count(&self, reply: &Reply) {
        let is_error = reply.status >= 400 && reply.status != NOT_FOUND;
        self.errors.update(|errors| if is_error { errors + 1 } else { 0 });
        if self.errors.get() == MAX_ERRORS {
            self.errors.set(0);
            self.credentials.take();
        }
    }

    /// Sends a request. A restart may end a session, so one that is turned away logs in again, and is repeated once.
    pub(super) async fn send(
        &self,
        request: &Template,
        arguments: &Call,
        api: &Api,
        client: &Client,
    ) -> Result<Reply, NoReply> {
        self.requests.update(|count| count + 1);
        loop {
            let (credentials, is_new) = self.credentials(api, client).await?;
            let mut reply = credentials.send(request, arguments, api, client).await?;
            if api.login.is_empty() {
                return Ok(reply);
            }
            if !is_turned_away(&reply) {
                self.count(&reply);
                return Ok(reply);
            }
            if is_new {
                // A redirection to the login must not pass for the acknowledgment of a form.
                reply.status = reply.status.max(UNAUTHORIZED);
                return Ok(reply);
            }
            self.credentials.borrow_mut().take_if(|current| *current == credentials);
        }
    }
}

fn is_turned_away(reply: &Reply) -> bool {
    let target = reply.location.as_deref().unwrap_or_default().to_ascii_lowercase();
    let leads_to_login =
        ["login", "signin", "sign-in", "sign_in"].iter().any(|word| target.contains(word));
    matches!(reply.status, UNAUTHORIZED | FORBIDDEN)
        || (300..400).contains(&reply.status) && leads_to_login
}
