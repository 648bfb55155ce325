//! One request of a run: its sender, its target, and the outcome of a read.

use std::rc::Rc;

use sim_history::operations::Call;

use super::{
    api::{Api, TOO_MANY_REQUESTS, describe},
    client::{Client, NoReply},
    endpoint::Template,
    login::User,
    requests::WebResponse,
};
use crate::protocol::{Decoded, http_reply::Reply};

pub(super) type Outcome = Decoded<WebResponse>;

pub(super) struct Visit<'a> {
    pub(super) user: Rc<User>,
    pub(super) api: &'a Api,
    pub(super) client: &'a Client,
}

impl Visit<'_> {
    pub(super) async fn send(
        &self,
        request: &Template,
        arguments: &Call,
    ) -> Result<Reply, NoReply> {
        self.user.send(request, arguments, self.api, self.client).await
    }

    /// Sends a GET. `interpret` returns the response, unless the reply is an error.
    pub(super) async fn read(
        &self,
        request: &Template,
        arguments: &Call,
        interpret: impl FnOnce(&Reply) -> Option<WebResponse>,
    ) -> Outcome {
        match self.send(request, arguments).await {
            Ok(reply) => match interpret(&reply) {
                Some(response) => Decoded::Ok(response),
                None if reply.status == TOO_MANY_REQUESTS => Decoded::Ok(WebResponse::Inconclusive),
                None => Decoded::Failed(describe(&reply)),
            },
            Err(NoReply::TooLong) => Decoded::Ok(WebResponse::Inconclusive),
            Err(cause) => Decoded::Failed(cause.to_string()),
        }
    }
}
