//! A user's async service for release c9aa626. It is frozen: if it fails to compile, fix the library.

#![allow(deprecated, reason = "it uses the names of its release")]
#![allow(dead_code, reason = "that it compiles is the test")]

use std::{cell::Cell, io, time::Duration};

use harness::{
    Model, NodeId, Sim,
    random::Random,
    service::{Async, Connector, Env, Listener, Packet, Refusal, Replayed, Service, Stream},
    specs::{Counter, CounterRequest},
};

const PRIMARY: NodeId = 1;

/// A counter on the primary, which the other nodes call.
struct Server {
    env: Env<Self>,
    count: Cell<u64>,
}

impl Service for Server {
    type Call = CounterRequest;
    type Answer = u64;
    type Record = u64;
    type Spec = Counter;

    async fn start(env: Env<Self>, recovered: Vec<u64>) -> Self {
        env.note(format_args!("recovered {} records", recovered.len()));
        Self { env, count: Cell::new(recovered.last().copied().unwrap_or(0)) }
    }

    async fn request(&self, request: CounterRequest) -> Result<u64, Refusal> {
        if self.env.has_flag("reject") {
            return Err(Refusal::Rejected);
        }
        if self.env.has_flag("do not wait") {
            self.env.send(PRIMARY, request);
            return Err(Refusal::Unknown);
        }

        Ok(self.env.call(PRIMARY, request).await)
    }

    async fn serve(&self, from: NodeId, call: CounterRequest) -> Option<u64> {
        self.env.sometimes("a peer calls", from != self.env.id());
        if call == CounterRequest::Increment {
            self.count.set(self.count.get() + 1);
            self.env.append(self.count.get());
        }

        let count = self.count.get();
        self.env.sync().await;
        Some(count)
    }

    fn status(&self) -> Option<String> {
        Some(format!("counts {}", self.count.get()))
    }

    fn describe_call(call: &CounterRequest) -> Option<String> {
        Some(format!("{call:?}"))
    }

    fn describe_answer(_: &u64) -> Option<String> {
        None
    }
}

fn simulate(input: &[u8]) {
    let counts = |node: &&Async<Server>| node.service().is_some_and(|it| it.count.get() > 0);
    let sim = Sim::<Async<Server>>::new()
        .always("only the primary counts", move |nodes| {
            nodes.iter().copied().filter(counts).count() <= 1
        })
        .seeds(10);
    sim.check();
    let _ = sim.main_with(input.iter().map(u8::to_string));
}

fn explore() {
    Model::<Replayed<Server>>::new().nodes(2).request(2, CounterRequest::Increment).check();
}

fn describe(packet: &Packet<CounterRequest, u64>) -> String {
    format!("{packet:?}")
}

fn surroundings(env: &Env<Server>) -> (Vec<NodeId>, usize, Duration, u64, Random, Connector) {
    (env.nodes().collect(), env.majority(), env.now(), env.seed(), env.random(), env.connector())
}

async fn exchange_streams(env: Env<Server>) -> io::Result<[NodeId; 2]> {
    let mut listener: Listener = env.listen(80)?;
    let outgoing: Stream = env.connect(PRIMARY, 80).await?;
    let incoming: Stream = listener.accept().await?;
    Ok([outgoing.peer(), incoming.peer()])
}

/// `tokio::spawn` needs this of a task that uses its environment.
fn spawnable(env: &Env<Server>) -> impl Future + Send + 'static {
    exchange_streams(env.clone())
}
