//! Streams deliver bytes once and in order under all faults, or fail with the cause.

use std::{
    cell::{Cell, RefCell},
    io::{self, ErrorKind},
    rc::Rc,
    time::Duration,
};

use harness::{
    Sim,
    service::{Async, Env, Refusal, Service, Stream},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    task::spawn_local,
    time::sleep,
};

const PORT: u16 = 7;
/// More than a stream buffers.
const LARGE: usize = 150_000;

/// A node that echoes streams, and keeps sending random bytes through the next node.
struct Echo {
    /// Whether the last exchange succeeded.
    is_working: Rc<Cell<bool>>,
}

async fn exchange(env: &Env<Echo>, size: usize) -> io::Result<()> {
    let mut random = env.random();
    let sent: Vec<u8> =
        (0..size).map(|_| random.random_range(b'a' as u32..=b'z' as u32) as u8).collect();

    let stream = env.connect(env.id() % env.nodes().end() + 1, PORT).await?;
    let (mut reader, mut writer) = tokio::io::split(stream);
    let mut received = Vec::new();
    let write = async {
        writer.write_all(&sent).await?;
        writer.shutdown().await
    };
    let result = tokio::try_join!(write, reader.read_to_end(&mut received));

    // An echo that fails closes its stream early.
    assert!(sent.starts_with(&received), "the bytes were lost, repeated or reordered");
    result?;
    if received.len() < size {
        return Err(ErrorKind::UnexpectedEof.into());
    }

    env.sometimes("a large exchange completes", size == LARGE);
    Ok(())
}

impl Service for Echo {
    type Call = ();
    type Answer = ();
    type Record = ();
    type Spec = ();

    async fn start(env: Env<Self>, _: Vec<()>) -> Self {
        let mut listener = env.listen(PORT).unwrap();
        assert_eq!(env.listen(PORT).unwrap_err().kind(), ErrorKind::AddrInUse);
        tokio::spawn(async move {
            while let Ok(stream) = listener.accept().await {
                let (mut reader, mut writer) = tokio::io::split(stream);
                tokio::spawn(async move { tokio::io::copy(&mut reader, &mut writer).await });
            }
        });

        let is_working = Rc::new(Cell::new(false));
        let result = is_working.clone();
        spawn_local(async move {
            for size in [0, 1, 5_000, LARGE].into_iter().chain(std::iter::repeat(9_000)) {
                let error = exchange(&env, size).await.err().map(|error| error.to_string());
                let is_restart = error
                    .as_ref()
                    .is_some_and(|it| it.contains("restarted") || it.contains("link"));
                env.sometimes("a restart resets a stream", is_restart);
                result.set(error.is_none());
                sleep(Duration::from_millis(500)).await;
            }
        });
        Self { is_working }
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }
}

fn echo() -> Sim<Async<Echo>> {
    let is_working = |node: &&Async<Echo>| node.service().is_some_and(|it| it.is_working.get());
    Sim::new().eventually("every echo works", move |nodes| nodes.iter().all(is_working))
}

#[test]
fn streams_are_reliable_on_an_unreliable_network() {
    echo().seeds(25).nodes(1..=3).reaches("a restart resets a stream").check();
}

#[test]
fn streams_work_on_ordered_links() {
    echo().seeds(25).nodes(2..=2).ordered_links(true).check();
}

thread_local! {
    /// A stream that outlives its node.
    static LEAKED: RefCell<Option<Stream>> = const { RefCell::new(None) };
}

/// A node that uses the stream of an earlier process.
struct Leaky;

impl Service for Leaky {
    type Call = ();
    type Answer = ();
    type Record = ();
    type Spec = ();

    async fn start(env: Env<Self>, recovered: Vec<()>) -> Self {
        let refused = env.connect(env.id(), PORT).await.unwrap_err();
        assert_eq!(
            refused.to_string(),
            "the stream to n1 has failed: nothing listens on that port"
        );

        if !recovered.is_empty() {
            let error = LEAKED.take().unwrap().write_all(b"late").await.unwrap_err();
            assert_eq!(error.to_string(), "n1 has crashed, which closed all its streams");
            env.sometimes("a stream is used after a crash", true);
        }

        let _listener = env.listen(PORT).unwrap();
        LEAKED.set(Some(env.connect(env.id(), PORT).await.unwrap()));
        env.append(());
        Self
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }
}

#[test]
fn stream_of_a_crashed_node_says_so() {
    Sim::<Async<Leaky>>::new()
        .seeds(30)
        .nodes(1..=1)
        .reaches("a stream is used after a crash")
        .check();
}
