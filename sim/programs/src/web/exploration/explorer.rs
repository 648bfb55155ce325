//! The state of the exploration of one endpoint, and its requests.

use std::{cell::Cell, sync::Mutex, time::Duration};

use sim_history::operations::Call;

use crate::{
    protocol::http_reply::Reply,
    web::{
        api::{Api, TOO_MANY_REQUESTS},
        client::{Client, NoReply},
        endpoint::{Endpoint, Template},
        login::User,
        openapi::Forms,
    },
};

/// The number of retries for all requests of an endpoint. A service that has started may wait that long for its database.
const MAX_RETRIES: u32 = 30;
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The paths that show whether a port speaks HTTP. The second helps if the first is slow or endless.
const GREETINGS: [&str; 3] = ["/", "/favicon.ico", "/favicon.ico"];

/// The replies that make a route's absence from the load the service's doing, and not that of a wrong guess.
#[derive(Clone, Copy, Default)]
struct Troubles {
    /// Whether the latest reply is an error of the server.
    is_broken: bool,
    is_rate_limited: bool,
}

pub(super) struct Explorer<'a> {
    /// All that has worked so far.
    pub(super) api: Api,
    /// The descriptions of what has not.
    pub(super) dropped: Vec<String>,
    /// The same for what should have worked, each with its remedy. A load without those gives no pass.
    pub(super) omissions: Vec<String>,
    /// Those of the present trial.
    troubles: Cell<Troubles>,
    /// The names of the resources that the test lists, and the number of items that have been created.
    pub(super) listed: Vec<String>,
    pub(super) items: u64,
    /// The id of the latest parent.
    pub(super) parent: Option<String>,
    /// The forms of the pages that it has crawled.
    pub(super) forms: Forms,
    pub(super) client: &'a Client,
    user: User,
    retries: u32,
    last_request: &'a Mutex<Option<String>>,
}

impl<'a> Explorer<'a> {
    pub(super) fn new(
        endpoint: &Endpoint,
        client: &'a Client,
        last_request: &'a Mutex<Option<String>>,
    ) -> Self {
        let api = Api {
            address: endpoint.address(),
            headers: endpoint.headers.clone(),
            login: endpoint.login.clone(),
            token: endpoint.token.clone(),
            pages: Vec::new(),
            pairs: Vec::new(),
        };
        let listed =
            endpoint.resources.iter().map(|resource| resource.create.to_string()).collect();
        Self {
            api,
            dropped: Vec::new(),
            omissions: Vec::new(),
            troubles: Cell::default(),
            listed,
            items: 0,
            parent: None,
            forms: Forms::default(),
            client,
            user: User::default(),
            retries: 0,
            last_request,
        }
    }

    pub(super) async fn send_once(
        &self,
        request: &Template,
        arguments: &Call,
    ) -> Result<Reply, NoReply> {
        let description = format!("{request} to {}", self.api.address);
        *self.last_request.lock().expect("lock is not poisoned") = Some(description);
        let reply = self.user.send(request, arguments, &self.api, self.client).await;

        let status = reply.as_ref().ok().map(|reply| reply.status);
        self.troubles.update(|troubles| Troubles {
            is_broken: status.is_some_and(|status| status >= 500),
            is_rate_limited: troubles.is_rate_limited || status == Some(TOO_MANY_REQUESTS),
        });
        reply
    }

    /// Begins the trial of a page or a resource.
    pub(super) fn begin_trial(&self) {
        self.troubles.take();
    }

    pub(super) fn is_broken(&self) -> bool {
        self.troubles.get().is_broken
    }

    /// Adds a limit on the rate to the cause of a failure, if the present trial has met one.
    pub(super) fn explained(&self, cause: String) -> String {
        if self.troubles.get().is_rate_limited {
            format!(
                "{cause}. The service has replied with 429, so raise its limit on the rate for the test"
            )
        } else {
            cause
        }
    }

    /// Records that the subject of the present trial is not in the load.
    pub(super) fn leave_out(&mut self, what: String) {
        let Troubles { is_broken, is_rate_limited } = self.troubles.get();
        if is_rate_limited {
            self.omissions.push(self.explained(what));
        } else if is_broken {
            self.omissions.push(format!(
                "{what}. Fix that route, or list the others in an [[endpoint]] without `openapi`, as `orrery-sim init --from` does"
            ));
        } else {
            self.dropped.push(what);
        }
    }

    /// Sends a request, and repeats it while the service seems to be starting.
    pub(super) async fn send(
        &mut self,
        request: &Template,
        arguments: &Call,
    ) -> Result<Reply, NoReply> {
        // A request that always fails must leave some retries to the others.
        let max_retries = self.retries + (MAX_RETRIES - self.retries).div_ceil(2);
        loop {
            let result = self.send_once(request, arguments).await;
            let may_be_starting = match &result {
                Ok(reply) => reply.status >= 500,
                Err(cause) => matches!(cause, NoReply::Unsent(_) | NoReply::Closed),
            };
            if !may_be_starting || self.retries == max_retries {
                return result;
            }
            self.retries += 1;
            self.client.sleep(RETRY_DELAY).await;
        }
    }

    pub(super) async fn get(&mut self, path: &str) -> Result<Reply, NoReply> {
        self.send(&Template::page(path), &Call::new("get")).await
    }

    /// Finds out whether the port speaks HTTP. Another server closes the connection, waits, or replies in its own protocol.
    pub(super) async fn greet(&self) -> Result<(), NoReply> {
        for path in GREETINGS {
            match self.send_once(&Template::page(path), &Call::new("get")).await {
                Ok(_) | Err(NoReply::TooLong) => return Ok(()),
                Err(NoReply::NotHttp) => break,
                Err(_) => self.client.sleep(RETRY_DELAY).await,
            }
        }
        Err(NoReply::NotHttp)
    }

    /// Keeps the first login that works, unless the test has its own.
    pub(super) async fn try_logins(&mut self, logins: &[Vec<Template>]) {
        if !self.api.login.is_empty() {
            return;
        }

        let mut failures = Vec::new();
        for steps in logins {
            self.api.login.clone_from(steps);
            let mut statuses = Vec::new();
            match User::logged_in(&self.api, self.client, &mut statuses).await {
                Ok(user) => {
                    self.user = user;
                    return;
                }
                Err(cause) => {
                    let is_broken = statuses.iter().any(|status| *status >= 500);
                    let is_rate_limited = statuses.contains(&TOO_MANY_REQUESTS);
                    failures.push((cause, Troubles { is_broken, is_rate_limited }));
                }
            }
        }
        self.api.login.clear();

        // A login that the service has broken says more than one that was only a wrong guess.
        let is_guess = |troubles: &Troubles| !troubles.is_broken && !troubles.is_rate_limited;
        let failure = failures.into_iter().min_by_key(|(_, troubles)| is_guess(troubles));
        if let Some((cause, troubles)) = failure {
            self.troubles.set(troubles);
            self.leave_out(format!("all behind the login, as {cause}"));
        }
    }
}
