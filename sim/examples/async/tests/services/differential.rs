//! Generated sequences of socket operations have the same results on real loopback sockets and in the simulation.
//!
//! Each operation is polled once, after the effects of the one before have arrived.
//!
//! The sequences avoid these differences, which are deliberate:
//!
//! - An idle stream probes its peer every second, unless the test sets `keepalive(false)`. A probe
//!   to a peer that has closed gets a reset, because no closed stream is kept.
//! - The backoff ends when a run heals, because that wait would count against the liveness limit.
//! - There is no fast retransmit, slow start, congestion control or Nagle's algorithm. They only
//!   change delays, which the network varies anyway.
//! - A machine without power and a closed UDP port are silent, as they are behind a firewall.
//! - A closed stream frees an ephemeral port at once, and a datagram of any size is one packet.
//! - A writer waits while the peer has 64 KiB to read, so that tests reach backpressure with little
//!   data.
//! - A reset takes a round trip, also within one node.
//! - What a dying process has written is sent only once more, because it has no timers.
//! - A backlog holds 1,024 streams, or 128 while its process is paused.

use std::{
    collections::BTreeSet,
    future::poll_fn,
    io::{self, ErrorKind},
    pin::pin,
    sync::Mutex,
    task::Poll,
    time::Duration,
};

use harness::{
    Random,
    service::{Async, Env, Listener, Refusal, Service, Stream},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    net::{TcpListener, TcpSocket, TcpStream},
    task::{JoinSet, spawn_local, yield_now},
    time::sleep,
};

const SEQUENCES: u64 = 10_000;
/// The number of sequences that run on real sockets at a time.
const CONCURRENT_SEQUENCES: usize = 50;
const PORT: u16 = 1;
const UNUSED_PORT: u16 = 2;

/// An operation. The number of an end is 0 for the client, and 1 for the server.
#[derive(Clone, Copy, Debug)]
enum Operation {
    Accept,
    DropListener,
    ConnectToUnusedPort,
    Write {
        end: usize,
        length: usize,
    },
    Read {
        end: usize,
        length: usize,
    },
    /// Reads single bytes until the task would wait or yield.
    ReadEach {
        end: usize,
    },
    /// Writes single bytes until the task would yield.
    WriteEach {
        end: usize,
    },
    Shutdown {
        end: usize,
    },
    Close {
        end: usize,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    /// The socket does not exist yet, or no longer.
    Skipped,
    Pending,
    Done,
    Count(usize),
    Bytes(Vec<u8>),
    Error(ErrorKind),
}

fn generate(seed: u64) -> Vec<Operation> {
    let mut random = Random::new(seed, "sockets");
    let mut operations = Vec::new();
    if random.random_bool(0.8) {
        operations.push(Operation::Accept);
    }

    for _ in 0..random.random_range(3..=14_u32) {
        let end = random.random_range(0..2);
        let length = [1, 5, 200][random.random_range(0..3_usize)];
        operations.push(match random.random_range(0..40_u32) {
            0..12 => Operation::Write { end, length },
            12..25 => Operation::Read { end, length },
            25..28 => Operation::Shutdown { end },
            28..32 => Operation::Close { end },
            32..34 => Operation::Accept,
            34..36 => Operation::DropListener,
            36..38 => Operation::ReadEach { end },
            38 => Operation::WriteEach { end },
            _ => Operation::ConnectToUnusedPort,
        });
    }
    operations
}

/// Real or simulated sockets.
trait Network {
    type Listener;
    type Stream: AsyncRead + AsyncWrite + Unpin;

    /// Returns a listener, and a client whose stream it has yet to accept.
    async fn open(&self) -> (Self::Listener, Self::Stream);
    async fn accept(listener: &mut Self::Listener) -> io::Result<Self::Stream>;
    async fn connect_to_unused_port(&self) -> io::Result<Self::Stream>;
    /// Waits until the effects of an operation have arrived, and renews the task's budget.
    async fn settle(&self);
}

/// Polls an operation once.
async fn attempt<T>(
    operation: impl Future<Output = io::Result<T>>,
    outcome: impl FnOnce(T) -> Outcome,
) -> Outcome {
    let mut operation = pin!(operation);
    match poll_fn(|context| Poll::Ready(operation.as_mut().poll(context))).await {
        Poll::Ready(Ok(value)) => outcome(value),
        Poll::Ready(Err(error)) => Outcome::Error(error.kind()),
        Poll::Pending => Outcome::Pending,
    }
}

async fn read(stream: &mut (impl AsyncRead + Unpin), length: usize) -> Outcome {
    let mut bytes = vec![0; length];
    match attempt(stream.read(&mut bytes), Outcome::Count).await {
        Outcome::Count(count) => Outcome::Bytes(bytes[..count].to_vec()),
        other => other,
    }
}

/// Applies an operation to a stream. `has_peer` is false once the other end is gone.
async fn apply<S: AsyncRead + AsyncWrite + Unpin>(
    operation: Operation,
    stream: &mut S,
    byte: u8,
    has_peer: bool,
) -> Outcome {
    let mut count = 0;
    match operation {
        Operation::Write { length, .. } => {
            return attempt(stream.write(&vec![byte; length]), Outcome::Count).await;
        }
        Operation::Read { length, .. } => return read(stream, length).await,
        Operation::Shutdown { .. } => return attempt(stream.shutdown(), |()| Outcome::Done).await,
        Operation::ReadEach { .. } => {
            while matches!(read(stream, 1).await, Outcome::Bytes(bytes) if !bytes.is_empty()) {
                count += 1;
            }
        }
        // On loopback a reset returns within the write that causes it. On any other link it takes a round trip.
        Operation::WriteEach { .. } if !has_peer => return Outcome::Skipped,
        Operation::WriteEach { .. } => {
            while attempt(stream.write(&[byte]), Outcome::Count).await == Outcome::Count(1) {
                count += 1;
            }
        }
        _ => unreachable!("it is not an operation on an open stream"),
    }
    Outcome::Count(count)
}

async fn run<N: Network>(network: &N, operations: &[Operation]) -> Vec<Outcome> {
    let (listener, client) = network.open().await;
    let mut listener = Some(listener);
    let mut ends = [Some(client), None];
    let mut has_closed = false;
    let mut outcomes = Vec::new();

    for (byte, &operation) in (0..).zip(operations) {
        network.settle().await;
        let outcome = match operation {
            Operation::Accept => match &mut listener {
                Some(listener) => {
                    let keep = |stream| {
                        ends[1] = Some(stream);
                        Outcome::Done
                    };
                    attempt(N::accept(listener), keep).await
                }
                None => Outcome::Skipped,
            },
            Operation::DropListener => {
                has_closed |= ends[1].is_none();
                listener.take().map_or(Outcome::Skipped, |_| Outcome::Done)
            }
            Operation::ConnectToUnusedPort => match network.connect_to_unused_port().await {
                Ok(_) => Outcome::Done,
                Err(error) => Outcome::Error(error.kind()),
            },
            Operation::Close { end } => {
                has_closed |= ends[end].is_some();
                ends[end].take().map_or(Outcome::Skipped, |_| Outcome::Done)
            }
            Operation::Write { end, .. }
            | Operation::Read { end, .. }
            | Operation::ReadEach { end }
            | Operation::WriteEach { end }
            | Operation::Shutdown { end } => match &mut ends[end] {
                Some(stream) => apply(operation, stream, byte, !has_closed).await,
                None => Outcome::Skipped,
            },
        };
        outcomes.push(outcome);
    }
    outcomes
}

struct Loopback {
    /// A socket that holds a port without listening on it.
    unused: TcpSocket,
    /// The time to wait after each operation. The kernel has normally delivered a segment when its call returns.
    delay: Duration,
}

impl Network for Loopback {
    type Listener = TcpListener;
    type Stream = TcpStream;

    async fn open(&self) -> (TcpListener, TcpStream) {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        client.set_nodelay(true).unwrap();
        (listener, client)
    }

    async fn accept(listener: &mut TcpListener) -> io::Result<TcpStream> {
        let (stream, _) = listener.accept().await?;
        stream.set_nodelay(true)?;
        Ok(stream)
    }

    async fn connect_to_unused_port(&self) -> io::Result<TcpStream> {
        TcpStream::connect(self.unused.local_addr()?).await
    }

    async fn settle(&self) {
        if !self.delay.is_zero() {
            sleep(self.delay).await;
        }
        yield_now().await;
    }
}

/// Runs the sequences of some seeds on real sockets, and returns each seed with its outcomes.
fn run_real(seeds: &[u64], delay: Duration) -> Vec<(u64, Vec<Outcome>)> {
    let run_seed = move |seed| async move {
        let unused = TcpSocket::new_v4().unwrap();
        unused.bind(([127, 0, 0, 1], 0).into()).unwrap();
        (seed, run(&Loopback { unused, delay }, &generate(seed)).await)
    };

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut outcomes = Vec::new();
    for batch in seeds.chunks(CONCURRENT_SEQUENCES) {
        let tasks =
            async { JoinSet::from_iter(batch.iter().copied().map(run_seed)).join_all().await };
        outcomes.extend(runtime.block_on(tasks));
    }
    outcomes
}

/// The outcomes of each sequence in the simulation.
static SIMULATED: Mutex<Vec<Vec<Outcome>>> = Mutex::new(Vec::new());

/// A node that runs every sequence on streams to itself.
struct Simulated(Env<Self>);

impl Network for Simulated {
    type Listener = Listener;
    type Stream = Stream;

    async fn open(&self) -> (Listener, Stream) {
        let listener = self.0.listen(PORT).unwrap();
        (listener, self.0.connect(1, PORT).await.unwrap())
    }

    async fn accept(listener: &mut Listener) -> io::Result<Stream> {
        listener.accept().await
    }

    async fn connect_to_unused_port(&self) -> io::Result<Stream> {
        self.0.connect(1, UNUSED_PORT).await
    }

    async fn settle(&self) {
        sleep(Duration::from_millis(1)).await;
        yield_now().await;
    }
}

impl Service for Simulated {
    type Call = ();
    type Answer = ();
    type Record = ();
    type Spec = ();

    async fn start(env: Env<Self>, _: Vec<()>) -> Self {
        let network = Self(env.clone());
        spawn_local(async move {
            let mut outcomes = Vec::new();
            for seed in 0..SEQUENCES {
                outcomes.push(run(&network, &generate(seed)).await);
            }
            *SIMULATED.lock().unwrap() = outcomes;
        });
        Self(env)
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }
}

#[test]
fn streams_give_the_results_of_real_sockets() {
    let sim = crate::without_faults::<Async<Simulated>>().nodes(1..=1).seeds(1);
    sim.duration(Duration::from_secs(300)).max_steps(5_000_000).check();
    let simulated = std::mem::take(&mut *SIMULATED.lock().unwrap());
    assert_eq!(simulated.len() as u64, SEQUENCES);

    // The kernel may deliver late, if it is busy or waits for an acknowledgement. So a difference must persist when it
    // gets more time.
    let mut differing = Vec::from_iter((0..SEQUENCES).map(|seed| (seed, Vec::new())));
    for delay_ms in [0, 5, 100, 500] {
        let seeds = Vec::from_iter(differing.iter().map(|(seed, _)| *seed));
        differing = run_real(&seeds, Duration::from_millis(delay_ms));
        differing.retain(|(seed, real)| *real != simulated[*seed as usize]);
    }
    if let Some((seed, real)) = differing.first() {
        assert_eq!(simulated[*seed as usize], *real, "{:?}", generate(*seed));
    }

    let seen = BTreeSet::from_iter(simulated.into_iter().flatten());
    let errors = [ErrorKind::BrokenPipe, ErrorKind::ConnectionRefused, ErrorKind::ConnectionReset];
    let others = [Outcome::Pending, Outcome::Bytes(Vec::new()), Outcome::Count(128)];
    for outcome in errors.map(Outcome::Error).into_iter().chain(others) {
        assert!(seen.contains(&outcome), "no sequence has {outcome:?}");
    }
}
