//! An HTTP client on a node's simulated network. Each request has a connection of its own.
//!
//! Its methods are async, so that a sequence of requests reads as one. There are no wakers: a node polls all its tasks in each
//! step, and takes a step whenever a packet arrives or its deadline passes.

use std::{
    cell::Cell,
    fmt,
    future::poll_fn,
    io::ErrorKind,
    ops::Range,
    pin::{Pin, pin},
    rc::Rc,
    task::{Context, Poll, Waker},
    time::Duration,
};

use harness::{
    NodeId,
    guest::{Machine, Network, Stream},
};

use super::endpoint::Address;
use crate::protocol::http_reply::{
    Ending, Reply, {self},
};

/// A longer reply is cut off. It holds the OpenAPI document of a large service.
const MAX_REPLY_MEBIBYTES: usize = 4;
const MAX_REPLY_BYTES: usize = MAX_REPLY_MEBIBYTES << 20;

/// Work that waits for the network or the clock.
pub(crate) struct Task<T>(Pin<Box<dyn Future<Output = T>>>);

impl<T> Task<T> {
    pub(crate) fn new(work: impl Future<Output = T> + 'static) -> Self {
        Self(Box::pin(work))
    }

    /// Runs it until it must wait, and returns its result if it has ended.
    pub(crate) fn advance(&mut self) -> Option<T> {
        match self.0.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Some(result),
            Poll::Pending => None,
        }
    }
}

/// The reason why a request has no reply.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum NoReply {
    /// It was not sent, for this reason, and so has had no effect.
    Unsent(String),
    Closed,
    NotHttp,
    TooLong,
    TimedOut,
}

impl fmt::Display for NoReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unsent(reason) => f.write_str(reason),
            Self::Closed => f.write_str("the connection has closed without a reply"),
            Self::NotHttp => f.write_str("the reply is not HTTP/1"),
            Self::TooLong => write!(f, "the reply is longer than {MAX_REPLY_MEBIBYTES} MiB"),
            Self::TimedOut => f.write_str("the reply does not end in time"),
        }
    }
}

struct Host {
    node: NodeId,
    roles: Vec<(String, Range<NodeId>)>,
    network: Network,
    /// The time at which the node has started, since the Unix epoch.
    boot_time: Duration,
    uptime: Cell<Duration>,
    deadline: Cell<Option<Duration>>,
}

#[derive(Clone)]
pub(crate) struct Client {
    host: Rc<Host>,
    /// The time after which it closes a connection. Without one, the harness's clients have theirs.
    timeout: Option<Duration>,
}

impl Client {
    pub(crate) fn new(machine: &Machine<'_>) -> Self {
        let host = Host {
            node: machine.id(),
            roles: machine.roles(),
            network: machine.network().clone(),
            boot_time: machine.now().saturating_sub(machine.uptime()),
            uptime: Cell::new(machine.uptime()),
            deadline: Cell::new(None),
        };
        Self { host: Rc::new(host), timeout: None }
    }

    pub(super) fn with_timeout(&self, timeout: Duration) -> Self {
        Self { host: self.host.clone(), timeout: Some(timeout) }
    }

    /// Sets the clock, before the tasks are polled.
    pub(crate) fn begin_step(&self, uptime: Duration) {
        self.host.uptime.set(uptime);
        self.host.deadline.set(None);
    }

    /// Returns the uptime at which a task that has been polled in this step must run again.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        self.host.deadline.get()
    }

    pub(super) fn uptime(&self) -> Duration {
        self.host.uptime.get()
    }

    /// Returns the time since the Unix epoch, by a clock that does not jump.
    pub(super) fn now(&self) -> Duration {
        self.host.boot_time + self.uptime()
    }

    /// Returns whether an uptime has passed, and otherwise schedules a step for it.
    fn has_passed(&self, uptime: Duration) -> bool {
        if self.uptime() < uptime {
            self.host.deadline.set(Some(self.deadline().map_or(uptime, |other| other.min(uptime))));
        }
        self.uptime() >= uptime
    }

    pub(super) async fn sleep(&self, time: Duration) {
        let end = self.uptime() + time;
        poll_fn(|_| if self.has_passed(end) { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Cancels some work at the timeout, if there is one.
    async fn in_time<T>(
        &self,
        work: impl Future<Output = Result<T, NoReply>>,
    ) -> Result<T, NoReply> {
        let end = self.timeout.map(|timeout| self.uptime() + timeout);
        let mut work = pin!(work);
        poll_fn(|context| match work.as_mut().poll(context) {
            Poll::Pending if end.is_some_and(|end| self.has_passed(end)) => {
                Poll::Ready(Err(NoReply::TimedOut))
            }
            polled => polled,
        })
        .await
    }

    /// Returns the node of a role that gets its requests: this one if it belongs to the role, and otherwise the first.
    fn node_of(&self, role: &str) -> Option<NodeId> {
        let (_, nodes) = self.host.roles.iter().find(|(name, _)| name == role)?;
        Some(if nodes.contains(&self.host.node) { self.host.node } else { nodes.start })
    }

    async fn open(&self, address: &Address) -> Result<Stream, NoReply> {
        let refused = || NoReply::Unsent(format!("nothing listens on {address}"));
        let node = self.node_of(&address.role).ok_or_else(refused)?;
        if node == self.host.node && !self.host.network.is_listening(address.port) {
            return Err(refused());
        }

        let stream = self.host.network.connect(node, address.port);
        let has_failed = poll_fn(|_| match stream.state() {
            state if state.is_connecting && !state.has_failed => Poll::Pending,
            state => Poll::Ready(state.has_failed),
        });
        if has_failed.await { Err(refused()) } else { Ok(stream) }
    }

    /// Opens a connection, and closes it at once.
    pub(super) async fn connect(&self, address: &Address) -> Result<(), NoReply> {
        self.in_time(self.open(address)).await.map(drop)
    }

    pub(super) async fn send(&self, address: &Address, request: Vec<u8>) -> Result<Reply, NoReply> {
        self.in_time(async { exchange(&self.open(address).await?, request).await }).await
    }
}

async fn exchange(stream: &Stream, mut unsent: Vec<u8>) -> Result<Reply, NoReply> {
    let mut input = Vec::new();
    poll_fn(|_| {
        if !unsent.is_empty() {
            let count = stream.write(&unsent).unwrap_or(0);
            unsent.drain(..count);
        }

        let length_before = input.len();
        let ending = loop {
            match stream.read(MAX_REPLY_BYTES, false) {
                Ok(bytes) if bytes.is_empty() => break Ending::Closed,
                Ok(bytes) => input.extend(bytes),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break Ending::Open,
                Err(_) => break Ending::Closed,
            }
        };
        if ending == Ending::Open && input.len() == length_before {
            return Poll::Pending;
        }

        Poll::Ready(match http_reply::parse(&input, ending) {
            Ok(Some(reply)) => Ok(reply),
            Ok(None) if input.len() > MAX_REPLY_BYTES => Err(NoReply::TooLong),
            Ok(None) if ending == Ending::Open => return Poll::Pending,
            Ok(None) => Err(NoReply::Closed),
            Err(_) => Err(NoReply::NotHttp),
        })
    })
    .await
}
