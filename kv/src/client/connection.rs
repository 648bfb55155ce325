//! A pipelined connection to one node, shared by many operations. When it fails, it reports for each command whether
//! the node may have received it.

use std::{
    collections::VecDeque,
    io,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::{Buf as _, BytesMut};
use rustix::net::sockopt;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpStream, lookup_host},
    sync::{Notify, mpsc, oneshot},
    time::{sleep, timeout},
};

use crate::resp::codec::{reply, reply_parser::Answer};

/// Timeout for connecting, including the handshake.
const PATIENCE: Duration = Duration::from_secs(1);
/// Time for which a connection without handles waits for outstanding replies before it closes.
const FORGOTTEN: Duration = Duration::from_secs(60);
/// Interval at which, after a write was abandoned, the connection checks whether any caller still waits.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// Limits on queued commands and on buffered output bytes. Beyond them, callers wait.
const MOST_WAITING: usize = 1024;
const MOST_BYTES: usize = 1024 * 1024;

/// `TCP_USER_TIMEOUT`: if sent data stays unacknowledged this long, the OS drops the connection and that data.
const UNCONFIRMED_MS: u32 = 5_000;

/// A handle to a connection. The connection closes when it fails, or after the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Link {
    asked: mpsc::Sender<Asked>,
    /// Signaled to reset the connection at once.
    given_up: Arc<Notify>,
    /// Signaled when a write is abandoned. The connection then closes as soon as no other caller waits for a reply.
    left: Arc<Notify>,
    heard: Arc<Heard>,
}

/// The start of a connection's current silence: the last reply, or the last command sent on an idle connection.
#[derive(Debug)]
struct Heard {
    opened: Instant,
    /// Milliseconds since `opened`.
    at_ms: AtomicU64,
}

impl Heard {
    fn now(&self) {
        let ms = u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.at_ms.store(ms, Ordering::Relaxed);
    }

    /// Returns the length of the current silence.
    fn silence(&self) -> Duration {
        let at = Duration::from_millis(self.at_ms.load(Ordering::Relaxed));
        self.opened.elapsed().saturating_sub(at)
    }
}

/// Guard for a write that awaits its reply. An abandoned write must not reach the node later, after a newer write of
/// its key. So dropping the guard early resets the connection: at once if it has been silent for a while, and otherwise
/// when no other caller waits for a reply.
pub struct PendingWrite {
    link: Link,
    since: Instant,
    is_answered: bool,
}

/// The silence after which a connection is suspected dead. A write abandoned sooner is no evidence of that.
const SILENT: Duration = Duration::from_millis(200);

impl PendingWrite {
    /// Records that the write got its result, so dropping the guard leaves the connection open.
    pub fn answered(&mut self) {
        (self.since, self.is_answered) = (Instant::now(), true);
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        if !self.is_answered {
            self.link.left.notify_one();
        }
        if self.link.heard.silence().min(self.since.elapsed()) >= SILENT {
            self.link.given_up.notify_one();
        }
    }
}

/// The commands and checks with which a connection starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Greeting {
    /// The encoded CONSISTENCY command, if any. It must succeed.
    pub levels: Option<Vec<u8>>,
    /// The cluster that the node must belong to, if known. An address may have been reused by another cluster.
    pub cluster: Option<String>,
}

/// The reason why a command got no reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lost {
    /// The command was not fully sent, so the node did not run it.
    Unsent(String),
    /// The node may have received the command.
    Unanswered(String),
}

/// An encoded command, and the channel for its reply.
#[derive(Debug)]
struct Asked {
    bytes: Vec<u8>,
    answer: Waits,
}

impl Link {
    /// Starts to connect in the background. Commands queue until the handshake completes.
    pub fn open(address: String, greeting: Greeting) -> Self {
        let (link, asked) = mpsc::channel(MOST_WAITING);
        let heard = Arc::new(Heard { opened: Instant::now(), at_ms: AtomicU64::new(0) });
        let given_up = Arc::new(Notify::new());
        let left = Arc::new(Notify::new());
        let (ends, hears, leaves) = (given_up.clone(), heard.clone(), left.clone());
        tokio::spawn(async move {
            match timeout(PATIENCE, connect(&address, greeting)).await {
                Ok(Ok(stream)) => Talk::new(stream, hears).go_on(asked, &ends, &leaves).await,
                Ok(Err(why)) => refuse(asked, &why).await,
                Err(_) => refuse(asked, "connect timed out").await,
            }
        });
        Self { asked: link, given_up, left, heard }
    }

    /// Starts a write. Hold the guard until the write gets its result or is abandoned.
    pub fn begin_write(&self) -> PendingWrite {
        PendingWrite { link: self.clone(), since: Instant::now(), is_answered: false }
    }

    /// Returns whether the connection is still open or opening.
    pub fn is_open(&self) -> bool {
        !self.asked.is_closed()
    }

    /// Returns whether the connection has been silent long enough to be suspected dead.
    pub fn is_silent(&self) -> bool {
        self.heard.silence() >= SILENT
    }

    /// Returns whether both handles refer to the same connection.
    pub fn is_same(&self, other: &Self) -> bool {
        self.asked.same_channel(&other.asked)
    }

    /// Sends a command, and waits for its reply. If the future is dropped while the command is queued, it is never
    /// sent.
    pub async fn ask(&self, bytes: Vec<u8>) -> Result<Answer, Lost> {
        let unsent = || Lost::Unsent("the connection is closed".into());
        let (answer, answered) = oneshot::channel();
        self.asked.send(Asked { bytes, answer }).await.map_err(|_| unsent())?;
        // The runtime in which the connection was opened has shut down.
        let lost = || Lost::Unanswered("the connection was dropped".into());
        answered.await.unwrap_or_else(|_| Err(lost()))
    }
}

/// Connects, and performs the handshake.
async fn connect(address: &str, greeting: Greeting) -> Result<TcpStream, String> {
    let mut stream = reach(address).await?;
    let _ = stream.set_nodelay(true);
    // Make the OS discard unsent data when the connection closes or the process exits.
    let _ = sockopt::set_tcp_user_timeout(&stream, UNCONFIRMED_MS);
    let _ = sockopt::set_socket_linger(&stream, Some(Duration::ZERO));
    // Pipeline both commands to save a round trip.
    let mut bytes = greeting.levels.clone().unwrap_or_default();
    if greeting.cluster.is_some() {
        reply::command(&mut bytes, &["CLUSTER", "MYID"]);
    }
    stream.write_all(&bytes).await.map_err(|why| why.to_string())?;
    let mut input = BytesMut::new();
    if greeting.levels.is_some() {
        match next_answer(&mut stream, &mut input).await? {
            Answer::Text(_) => {}
            Answer::Error(why) => return Err(why),
            other => return Err(format!("unexpected reply {other:?}")),
        }
    }
    if let Some(cluster) = greeting.cluster {
        match next_answer(&mut stream, &mut input).await? {
            Answer::Bytes(id) if id.starts_with(cluster.as_bytes()) => {}
            Answer::Error(why) => return Err(why),
            _ => return Err("the node at this address belongs to another cluster".into()),
        }
    }
    Ok(stream)
}

/// Minimum connect timeout per address, however many addresses a hostname has.
const LEAST: Duration = Duration::from_millis(250);

/// Connects to the first reachable address of a hostname. Each address gets an equal share of the timeout.
async fn reach(address: &str) -> Result<TcpStream, String> {
    let found: Vec<_> = lookup_host(address).await.map_err(|why| why.to_string())?.collect();
    let share = PATIENCE * 4 / 5 / u32::try_from(found.len().max(1)).unwrap_or(u32::MAX);
    let mut why = "hostname did not resolve".to_string();
    for at in found {
        match timeout(share.max(LEAST), TcpStream::connect(at)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => why = error.to_string(),
            Err(_) => why = "connect timed out".into(),
        }
    }
    Err(why)
}

/// Reads the next reply.
async fn next_answer(stream: &mut TcpStream, input: &mut BytesMut) -> Result<Answer, String> {
    loop {
        if let Some((answer, length)) = Answer::read(input).map_err(|why| why.to_string())? {
            input.advance(length);
            return Ok(answer);
        }
        let read = stream.read_buf(input).await;
        if read.map_err(|why| why.to_string())? == 0 {
            return Err("the node closed the connection".into());
        }
    }
}

/// Closes the queue, and fails every queued command as unsent.
async fn refuse(mut asked: mpsc::Receiver<Asked>, why: &str) {
    asked.close();
    while let Some(Asked { answer, .. }) = asked.recv().await {
        let _ = answer.send(Err(Lost::Unsent(why.to_string())));
    }
}

/// The task that drives a connection.
struct Talk {
    stream: TcpStream,
    input: BytesMut,
    output: BytesMut,
    /// For each command without a reply: its end offset in the output stream, and its reply channel.
    waiting: VecDeque<(u64, Waits)>,
    /// The total bytes added to the output, and the total written to the socket.
    said: u64,
    bytes_sent: u64,
    heard: Arc<Heard>,
}

impl Talk {
    fn new(stream: TcpStream, heard: Arc<Heard>) -> Self {
        let (input, output) = Default::default();
        Self { stream, input, output, waiting: VecDeque::new(), said: 0, bytes_sent: 0, heard }
    }

    /// Runs until all handles are dropped or the connection fails. On failure, reports each command as unsent or
    /// unanswered.
    async fn go_on(mut self, mut asked: mpsc::Receiver<Asked>, given_up: &Notify, left: &Notify) {
        let ended = tokio::select! {
            biased;
            () = given_up.notified() => Err(io::Error::other("connection reset after an abandoned write")),
            ended = self.until_the_end(&mut asked, left) => ended,
        };
        let why = match ended {
            Ok(()) => {
                // Nothing is in flight, so close gracefully.
                let _ = sockopt::set_socket_linger(&self.stream, None);
                return;
            }
            Err(why) => why.to_string(),
        };
        for (end, answer) in self.waiting {
            let lost = if end > self.bytes_sent { Lost::Unsent } else { Lost::Unanswered };
            let _ = answer.send(Err(lost(why.clone())));
        }
        refuse(asked, &why).await;
    }

    async fn until_the_end(
        &mut self,
        asked: &mut mpsc::Receiver<Asked>,
        left: &Notify,
    ) -> io::Result<()> {
        let (mut reader, mut writer) = self.stream.split();
        let (mut is_asked, mut is_left) = (true, false);
        while is_asked || !self.waiting.is_empty() {
            tokio::select! {
                biased;
                () = sleep(FORGOTTEN), if !is_asked => {
                    return Err(io::Error::other("all pending commands were abandoned"));
                }
                () = left.notified() => {
                    is_left = true;
                    end_if_left(&self.waiting, asked)?;
                }
                () = sleep(LOOK_EVERY), if is_left => {
                    end_if_left(&self.waiting, asked)?;
                    is_left = self.waiting.iter().any(|(_, waits)| waits.is_closed());
                }
                read = reader.read_buf(&mut self.input) => {
                    if read? == 0 {
                        return Err(io::Error::other("the node closed the connection"));
                    }
                    while let Some((answer, size)) = Answer::read(&self.input).map_err(io::Error::other)? {
                        self.input.advance(size);
                        self.heard.now();
                        let Some((_, waits)) = self.waiting.pop_front() else {
                            return Err(io::Error::other("unsolicited reply"));
                        };
                        let _ = waits.send(Ok(answer));
                    }
                }
                written = writer.write_buf(&mut self.output), if !self.output.is_empty() => {
                    self.bytes_sent += written? as u64;
                }
                next = asked.recv(), if is_asked && self.output.len() < MOST_BYTES => {
                    is_asked = next.is_some();
                    let mut next = next;
                    // Batch all queued commands into one write.
                    while let Some(Asked { bytes, answer }) = next {
                        if !answer.is_closed() {
                            if self.waiting.is_empty() {
                                self.heard.now();
                            }
                            self.output.extend_from_slice(&bytes);
                            self.said += bytes.len() as u64;
                            self.waiting.push_back((self.said, answer));
                        }
                        let has_room = self.output.len() < MOST_BYTES;
                        next = if has_room { asked.try_recv().ok() } else { None };
                    }
                }
            }
        }
        Ok(())
    }
}

type Waits = oneshot::Sender<Result<Answer, Lost>>;

/// Fails the connection if only abandoned commands remain, so that the node does not run them later. While other
/// callers wait, it stays open, and their later commands are ordered after the abandoned ones.
fn end_if_left(waiting: &VecDeque<(u64, Waits)>, asked: &mpsc::Receiver<Asked>) -> io::Result<()> {
    let is_left = waiting.iter().all(|(_, waits)| waits.is_closed());
    match is_left && !waiting.is_empty() && asked.is_empty() {
        true => Err(io::Error::other("all pending commands were abandoned")),
        false => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    fn lost(answer: Result<Answer, Lost>) -> &'static str {
        match answer {
            Ok(_) => "answered",
            Err(Lost::Unsent(_)) => "unsent",
            Err(Lost::Unanswered(_)) => "unanswered",
        }
    }

    fn hello() -> Greeting {
        Greeting { levels: Some(b"hello".to_vec()), cluster: None }
    }

    /// Otherwise the write could arrive after the network heals, and supersede a newer one.
    #[tokio::test]
    async fn a_connection_that_is_given_up_ends_at_once_and_what_it_had_is_gone() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let link = Link::open(address, Greeting::default());
        let (mut node, _) = listener.accept().await.unwrap();
        let given_up = async {
            let write = link.begin_write();
            node.read_exact(&mut [0; 3]).await.unwrap();
            sleep(SILENT).await;
            drop(write);
            node.read(&mut [0; 3]).await.map_err(|why| why.kind())
        };
        let (answer, end) = tokio::join!(link.ask(b"one".to_vec()), given_up);
        assert_eq!(lost(answer), "unanswered");
        assert_eq!(end, Err(io::ErrorKind::ConnectionReset));
    }

    /// Even a write that is abandoned early must not stay at the node, where it could supersede a newer one.
    #[tokio::test]
    async fn a_connection_whose_write_was_given_up_ends_when_nobody_else_waits() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let link = Link::open(address, Greeting::default());
        let (mut node, _) = listener.accept().await.unwrap();
        let (write, mut got) = (link.begin_write(), [0; 3]);
        tokio::select! {
            answer = link.ask(b"one".to_vec()) => panic!("{answer:?}"),
            got = node.read_exact(&mut got) => drop(got.unwrap()),
        }
        drop(write);
        let end = node.read(&mut [0; 3]).await.map_err(|why| why.kind());
        assert_eq!(end, Err(io::ErrorKind::ConnectionReset));
    }

    /// One slot without a quorum must not fail all other writes on the connection.
    #[tokio::test]
    async fn a_connection_over_which_others_are_answered_goes_on() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let link = Link::open(address, Greeting::default());
        let (mut node, _) = listener.accept().await.unwrap();
        let serves = async {
            node.read_exact(&mut [0; 3]).await.unwrap();
            let write = link.begin_write();
            sleep(2 * SILENT).await;
            node.write_all(b":1\r\n").await.unwrap();
            sleep(SILENT / 4).await;
            drop(write);
            node.read_exact(&mut [0; 3]).await.unwrap();
            node.write_all(b":2\r\n").await.unwrap();
        };
        let asks = async {
            let first = link.ask(b"one".to_vec()).await;
            sleep(SILENT).await;
            (first, link.ask(b"two".to_vec()).await)
        };
        let (answers, ()) = tokio::join!(asks, serves);
        assert_eq!(answers, (Ok(Answer::Number(1)), Ok(Answer::Number(2))));
    }

    #[tokio::test]
    async fn a_node_of_another_cluster_is_not_asked() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        for (id, expected) in [("aa11", "answered"), ("bb11", "unsent")] {
            let greeting = Greeting { levels: None, cluster: Some("aa".into()) };
            let link = Link::open(address.clone(), greeting);
            let (mut node, _) = listener.accept().await.unwrap();
            let serves = async {
                let mut command = Vec::new();
                reply::command(&mut command, &["CLUSTER", "MYID"]);
                node.read_exact(&mut command).await.unwrap();
                node.write_all(format!("$4\r\n{id}\r\n").as_bytes()).await.unwrap();
                if matches!(node.read(&mut [0; 3]).await, Ok(3)) {
                    node.write_all(b":1\r\n").await.unwrap();
                }
            };
            let asks = async {
                let answer = link.ask(b"one".to_vec()).await;
                drop(link);
                answer
            };
            let (answer, ()) = tokio::join!(asks, serves);
            assert_eq!(lost(answer), expected, "{id}");
        }
    }

    #[tokio::test]
    async fn what_became_of_commands_is_known_when_a_connection_ends() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let link = Link::open(address.clone(), hello());
        let (mut node, _) = listener.accept().await.unwrap();
        node.read_exact(&mut [0; 5]).await.unwrap();
        node.write_all(b"+OK\r\n").await.unwrap();
        let large = vec![b'x'; 64 * MOST_BYTES];
        let asks = async {
            tokio::join!(
                link.ask(b"one".to_vec()),
                link.ask(b"two".to_vec()),
                link.ask(large),
                link.ask(b"last".to_vec()),
            )
        };
        let serves = async move {
            node.read_exact(&mut [0; 6]).await.unwrap();
            node.write_all(b":1\r\n").await.unwrap();
            // Most of the large command is still unsent.
            sleep(Duration::from_millis(50)).await;
        };
        let ((one, two, large, last), ()) = tokio::join!(asks, serves);
        assert_eq!(one, Ok(Answer::Number(1)));
        assert_eq!([two, large, last].map(lost), ["unanswered", "unsent", "unsent"]);
        drop(listener);
        assert!(!link.is_open());
        assert_eq!(lost(link.ask(b"more".to_vec()).await), "unsent");
        let nobody = Link::open(address, Greeting::default());
        assert_eq!(lost(nobody.ask(b"one".to_vec()).await), "unsent");
    }

    #[tokio::test]
    async fn who_gave_up_before_it_was_sent_sends_nothing() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let link = Link::open(address, hello());
        let (mut node, _) = listener.accept().await.unwrap();
        node.read_exact(&mut [0; 5]).await.unwrap();
        // The handshake has no reply yet.
        assert!(timeout(Duration::from_millis(10), link.ask(b"one".to_vec())).await.is_err());
        node.write_all(b"+OK\r\n").await.unwrap();
        let second = async {
            let mut bytes = [0; 3];
            node.read_exact(&mut bytes).await.unwrap();
            node.write_all(b"$-1\r\n").await.unwrap();
            bytes
        };
        let (answer, bytes) = tokio::join!(link.ask(b"two".to_vec()), second);
        assert_eq!((answer, &bytes), (Ok(Answer::Nothing), b"two"));
    }
}
