//! The trait of a protocol.

use harness::workload::Workload;
use serde_json::Value;
use sim_history::operations::Call;

/// The translation between a workload's requests and a program's bytes.
///
/// A connection has one request in flight. It is used again after [`Decoded::Ok`], [`Decoded::Failed`] and
/// [`Decoded::Redirected`], unless the program has closed it. The standard input and output of a client program are one such connection.
pub trait Protocol: Send + Sync + 'static {
    /// The workload whose requests it carries.
    type Workload: Workload;

    /// Returns the bytes of a request. With `None` the request is rejected, and nothing is sent.
    fn encode(&self, exchange: &Exchange<'_, Self::Workload>) -> Option<Vec<u8>>;

    /// Interprets all bytes that have arrived since the request was sent. It is called again whenever more arrive.
    fn decode(
        &self,
        exchange: &Exchange<'_, Self::Workload>,
        reply: &[u8],
    ) -> Decoded<<Self::Workload as Workload>::Response>;

    /// Returns the name and the arguments of a request, for checks and summaries. By default the name is the first word of
    /// its `Debug` text, and the one argument is `request`.
    fn describe_request(request: &<Self::Workload as Workload>::Request) -> Call
    where
        Self: Sized,
    {
        let text = format!("{request:?}");
        let name =
            text.split(|it: char| !it.is_alphabetic()).next().filter(|name| !name.is_empty());
        Call::new(name.unwrap_or("request"))
            .with("request", serde_json::to_value(request).unwrap_or_default())
    }

    /// Returns the result that a check reads. By default it is the response's `Debug` text.
    fn describe_response(
        request: &<Self::Workload as Workload>::Request,
        response: &<Self::Workload as Workload>::Response,
    ) -> Value
    where
        Self: Sized,
    {
        let _ = request;
        format!("{response:?}").into()
    }
}

/// A request, with the state of its connection.
#[non_exhaustive]
pub struct Exchange<'a, W: Workload> {
    /// The request.
    pub request: &'a W::Request,
    /// Whether it is the first on its connection, so that a handshake must precede it.
    pub is_first: bool,
    /// Whether the program has closed the connection, so that no further bytes will arrive.
    pub has_ended: bool,
    /// The redirection that has led it to this connection, if any.
    pub redirection: Option<&'a Redirection>,
}

impl<'a, W: Workload> Exchange<'a, W> {
    /// Creates the first exchange of a connection that is open.
    pub fn new(request: &'a W::Request) -> Self {
        Self { request, is_first: true, has_ended: false, redirection: None }
    }
}

/// A reply that refers a request to another server.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Redirection {
    /// The name or the address of that server's node. If it is empty, that is the node which has replied.
    pub host: String,
    /// The port of that server.
    pub port: u16,
    /// Whether it holds only for this request, as `ASK` does.
    pub is_temporary: bool,
    /// The reply, which is the request's error if it cannot be followed.
    pub reason: String,
}

/// The meaning of a reply.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Decoded<R> {
    /// More bytes must arrive.
    Incomplete,
    /// The request has succeeded, with this response.
    Ok(R),
    /// The request has not taken effect, and never will. The story shows the reason.
    Failed(String),
    /// The request has not taken effect here, and is sent to another server. After five redirections it fails.
    Redirected(Redirection),
    /// The request may take effect, now or later. The story shows the reason.
    Unknown(String),
    /// The bytes are not a reply of this protocol. That ends the test with an error, and is not a verdict on the system.
    Invalid(String),
    /// The client has found that a property of its own does not hold, which fails the run.
    Violation {
        /// The name of the property.
        property: String,
        /// The evidence.
        message: String,
    },
}
