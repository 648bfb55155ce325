//! A pipelined connection to one node, shared by many operations. When it fails, it reports for each command whether
//! the node may have received it.

use std::{
    collections::VecDeque,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::{Buf as _, BytesMut};
use rustix::net::sockopt;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, WriteHalf},
    sync::{Notify, mpsc, oneshot},
    time::sleep,
};

use super::{error::RequestError, handshake::Handshake};
use crate::{
    node::sync::atomic::{Ordering, Statistic},
    resp::codec::reply_parser::RespValue,
    tls::Stream,
};

/// Time for which a connection without handles waits for outstanding replies before it closes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// Interval at which, after a write was abandoned, the connection checks whether any caller still waits.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Limits on queued commands and on buffered output bytes. Beyond them, callers wait.
const MAX_QUEUED: usize = 1024;
const MAX_OUTPUT_BYTES: usize = 1024 * 1024;

/// A handle to a connection. The connection closes when it fails, or after the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Link {
    queue: mpsc::Sender<QueuedCommand>,
    /// Signaled to reset the connection at once.
    reset: Arc<Notify>,
    /// Signaled when a write is abandoned. The connection then closes as soon as no other caller waits for a reply.
    abandoned: Arc<Notify>,
    activity: Arc<Activity>,
}

/// The start of a connection's current silence: the last reply, or the last command sent on an idle connection.
#[derive(Debug)]
struct Activity {
    opened: Instant,
    /// Milliseconds since `opened`.
    at_ms: Statistic,
}

impl Activity {
    fn touch(&self) {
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
const SILENCE_THRESHOLD: Duration = Duration::from_millis(200);

impl PendingWrite {
    /// Records that the write got its result, so dropping the guard leaves the connection open.
    pub fn answered(&mut self) {
        self.since = Instant::now();
        self.is_answered = true;
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        if !self.is_answered {
            self.link.abandoned.notify_one();
        }
        if self.link.activity.silence().min(self.since.elapsed()) >= SILENCE_THRESHOLD {
            self.link.reset.notify_one();
        }
    }
}

/// An encoded command, and the channel for its reply.
#[derive(Debug)]
struct QueuedCommand {
    bytes: Vec<u8>,
    answer: ReplySender,
}

impl Link {
    /// Starts to connect in the background. Commands queue until the handshake completes.
    pub fn open(address: String, handshake: Handshake) -> Self {
        let (link, queue) = mpsc::channel(MAX_QUEUED);
        let activity = Arc::new(Activity { opened: Instant::now(), at_ms: Statistic::new(0) });
        let reset = Arc::new(Notify::new());
        let abandoned = Arc::new(Notify::new());
        let task_reset = reset.clone();
        let task_activity = activity.clone();
        let task_abandoned = abandoned.clone();
        tokio::spawn(async move {
            match handshake.connect(&address).await {
                Ok(stream) => {
                    Driver::new(stream, task_activity)
                        .run(queue, &task_reset, &task_abandoned)
                        .await
                }
                Err(error) => fail_queued(queue, &error).await,
            }
        });
        Self { queue: link, reset, abandoned, activity }
    }

    /// Starts a write. Hold the guard until the write gets its result or is abandoned.
    pub fn begin_write(&self) -> PendingWrite {
        PendingWrite { link: self.clone(), since: Instant::now(), is_answered: false }
    }

    /// Returns whether the connection is still open or opening.
    pub fn is_open(&self) -> bool {
        !self.queue.is_closed()
    }

    /// Returns whether the connection has been silent long enough to be suspected dead.
    pub fn is_silent(&self) -> bool {
        self.activity.silence() >= SILENCE_THRESHOLD
    }

    /// Returns whether both handles refer to the same connection.
    pub fn is_same(&self, other: &Self) -> bool {
        self.queue.same_channel(&other.queue)
    }

    /// Sends a command, and waits for its reply. If the future is dropped while the command is queued, it is never
    /// sent.
    pub async fn request(&self, bytes: Vec<u8>) -> Result<RespValue, RequestError> {
        let unsent = || RequestError::Unsent("the connection is closed".into());
        let (answer, answered) = oneshot::channel();
        self.queue.send(QueuedCommand { bytes, answer }).await.map_err(|_| unsent())?;
        // The runtime in which the connection was opened has shut down.
        let lost = || RequestError::Unanswered("the connection was dropped".into());
        answered.await.unwrap_or_else(|_| Err(lost()))
    }
}

/// Closes the queue, and fails every queued command.
async fn fail_queued(mut queue: mpsc::Receiver<QueuedCommand>, error: &RequestError) {
    queue.close();
    while let Some(QueuedCommand { answer, .. }) = queue.recv().await {
        let _ = answer.send(Err(error.clone()));
    }
}

/// The task that drives a connection.
struct Driver {
    stream: Stream,
    input: BytesMut,
    output: BytesMut,
    /// For each command without a reply: its end offset in the output stream, and its reply channel.
    waiting: VecDeque<(u64, ReplySender)>,
    /// The total bytes added to the output, and the total written to the socket.
    bytes_queued: u64,
    bytes_sent: u64,
    activity: Arc<Activity>,
}

impl Driver {
    fn new(stream: Stream, activity: Arc<Activity>) -> Self {
        let (input, output) = Default::default();
        Self {
            stream,
            input,
            output,
            waiting: VecDeque::new(),
            bytes_queued: 0,
            bytes_sent: 0,
            activity,
        }
    }

    /// Runs until all handles are dropped or the connection fails. On failure, reports each command as unsent or
    /// unanswered.
    async fn run(
        mut self,
        mut queue: mpsc::Receiver<QueuedCommand>,
        reset: &Notify,
        abandoned: &Notify,
    ) {
        let ended = tokio::select! {
            biased;
            () = reset.notified() => Err(io::Error::other("connection reset after an abandoned write")),
            ended = self.exchange(&mut queue, abandoned) => ended,
        };
        let error = match ended {
            Ok(()) => {
                // Nothing is in flight, so close gracefully.
                let _ = sockopt::set_socket_linger(self.stream.socket(), None);
                return;
            }
            Err(error) => error.to_string(),
        };
        for (end, answer) in self.waiting {
            let lost =
                if end > self.bytes_sent { RequestError::Unsent } else { RequestError::Unanswered };
            let _ = answer.send(Err(lost(error.clone())));
        }
        fail_queued(queue, &RequestError::Unsent(error)).await;
    }

    async fn exchange(
        &mut self,
        queue: &mut mpsc::Receiver<QueuedCommand>,
        abandoned: &Notify,
    ) -> io::Result<()> {
        let (mut reader, mut writer) = tokio::io::split(&mut self.stream);
        let mut has_handles = true;
        let mut is_abandoned = false;
        let mut is_flushed = true;
        while has_handles || !self.waiting.is_empty() {
            tokio::select! {
                biased;
                () = sleep(DRAIN_TIMEOUT), if !has_handles => {
                    return Err(io::Error::other("all pending commands were abandoned"));
                }
                () = abandoned.notified() => {
                    is_abandoned = true;
                    close_if_abandoned(&self.waiting, queue)?;
                }
                () = sleep(POLL_INTERVAL), if is_abandoned => {
                    close_if_abandoned(&self.waiting, queue)?;
                    is_abandoned = self.waiting.iter().any(|(_, sender)| sender.is_closed());
                }
                read = reader.read_buf(&mut self.input) => {
                    if read? == 0 {
                        return Err(io::Error::other("the node closed the connection"));
                    }
                    while let Some((answer, size)) = RespValue::read(&self.input).map_err(io::Error::other)? {
                        self.input.advance(size);
                        self.activity.touch();
                        let Some((_, sender)) = self.waiting.pop_front() else {
                            return Err(io::Error::other("unsolicited reply"));
                        };
                        let _ = sender.send(Ok(answer));
                    }
                }
                written = write_or_flush(&mut writer, &mut self.output), if !is_flushed || !self.output.is_empty() => {
                    let written = written?;
                    (self.bytes_sent, is_flushed) = (self.bytes_sent + written as u64, written == 0);
                }
                next = queue.recv(), if has_handles && self.output.len() < MAX_OUTPUT_BYTES => {
                    has_handles = next.is_some();
                    let mut next = next;
                    // Batch all queued commands into one write.
                    while let Some(QueuedCommand { bytes, answer }) = next {
                        if !answer.is_closed() {
                            if self.waiting.is_empty() {
                                self.activity.touch();
                            }
                            self.output.extend_from_slice(&bytes);
                            self.bytes_queued += bytes.len() as u64;
                            self.waiting.push_back((self.bytes_queued, answer));
                        }
                        let has_room = self.output.len() < MAX_OUTPUT_BYTES;
                        next = if has_room { queue.try_recv().ok() } else { None };
                    }
                }
            }
        }
        Ok(())
    }
}

/// Writes some of the output, or flushes what TLS has buffered if there is none. Returns the number of bytes written.
async fn write_or_flush(
    writer: &mut WriteHalf<&mut Stream>,
    output: &mut BytesMut,
) -> io::Result<usize> {
    if output.is_empty() {
        writer.flush().await.map(|()| 0)
    } else {
        writer.write_buf(output).await
    }
}

type ReplySender = oneshot::Sender<Result<RespValue, RequestError>>;

/// Fails the connection if only abandoned commands remain, so that the node does not run them later. While other
/// callers wait, it stays open, and their later commands are ordered after the abandoned ones.
fn close_if_abandoned(
    waiting: &VecDeque<(u64, ReplySender)>,
    queue: &mpsc::Receiver<QueuedCommand>,
) -> io::Result<()> {
    let is_abandoned = waiting.iter().all(|(_, sender)| sender.is_closed());
    if is_abandoned && !waiting.is_empty() && queue.is_empty() {
        Err(io::Error::other("all pending commands were abandoned"))
    } else {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tokio::{net::TcpListener, time::timeout};

    use super::*;
    use crate::resp::codec::reply;

    fn lost(answer: Result<RespValue, RequestError>) -> &'static str {
        match answer {
            Ok(_) => "answered",
            Err(RequestError::Unsent(_) | RequestError::Denied(_)) => "unsent",
            Err(RequestError::Unanswered(_)) => "unanswered",
        }
    }

    fn handshake_with_levels() -> Handshake {
        Handshake { levels: Some(b"hello".to_vec()), ..Handshake::default() }
    }

    /// Otherwise the write could arrive after the network heals, and supersede a newer one.
    #[tokio::test]
    async fn abandoned_write_resets_silent_connection_at_once() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let link = Link::open(address, Handshake::default());
        let (mut node, _) = listener.accept().await.unwrap();
        let reset = async {
            let write = link.begin_write();
            node.read_exact(&mut [0; 3]).await.unwrap();
            sleep(SILENCE_THRESHOLD).await;
            drop(write);
            node.read(&mut [0; 3]).await.map_err(|error| error.kind())
        };
        let (answer, end) = tokio::join!(link.request(b"one".to_vec()), reset);
        assert_eq!(lost(answer), "unanswered");
        assert_eq!(end, Err(io::ErrorKind::ConnectionReset));
    }

    /// Even a write that is abandoned early must not stay at the node, where it could supersede a newer one.
    #[tokio::test]
    async fn abandoned_write_resets_connection_without_other_waiters() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let link = Link::open(address, Handshake::default());
        let (mut node, _) = listener.accept().await.unwrap();
        let write = link.begin_write();
        let mut got = [0; 3];
        tokio::select! {
            answer = link.request(b"one".to_vec()) => panic!("{answer:?}"),
            got = node.read_exact(&mut got) => drop(got.unwrap()),
        }
        drop(write);
        let end = node.read(&mut [0; 3]).await.map_err(|error| error.kind());
        assert_eq!(end, Err(io::ErrorKind::ConnectionReset));
    }

    /// One slot without a quorum must not fail all other writes on the connection.
    #[tokio::test]
    async fn abandoned_write_leaves_responsive_connection_open() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let link = Link::open(address, Handshake::default());
        let (mut node, _) = listener.accept().await.unwrap();
        let serves = async {
            node.read_exact(&mut [0; 3]).await.unwrap();
            let write = link.begin_write();
            sleep(2 * SILENCE_THRESHOLD).await;
            node.write_all(b":1\r\n").await.unwrap();
            sleep(SILENCE_THRESHOLD / 4).await;
            drop(write);
            node.read_exact(&mut [0; 3]).await.unwrap();
            node.write_all(b":2\r\n").await.unwrap();
        };
        let asks = async {
            let first = link.request(b"one".to_vec()).await;
            sleep(SILENCE_THRESHOLD).await;
            (first, link.request(b"two".to_vec()).await)
        };
        let (answers, ()) = tokio::join!(asks, serves);
        assert_eq!(answers, (Ok(RespValue::Number(1)), Ok(RespValue::Number(2))));
    }

    #[tokio::test]
    async fn node_of_another_cluster_gets_no_commands() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        for (id, expected) in [("aa11", "answered"), ("bb11", "unsent")] {
            let handshake = Handshake { cluster: Some("aa".into()), ..Handshake::default() };
            let link = Link::open(address.clone(), handshake);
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
                let answer = link.request(b"one".to_vec()).await;
                drop(link);
                answer
            };
            let (answer, ()) = tokio::join!(asks, serves);
            assert_eq!(lost(answer), expected, "{id}");
        }
    }

    #[tokio::test]
    async fn closed_connection_reports_unsent_and_unanswered_commands() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let link = Link::open(address.clone(), handshake_with_levels());
        let (mut node, _) = listener.accept().await.unwrap();
        node.read_exact(&mut [0; 5]).await.unwrap();
        node.write_all(b"+OK\r\n").await.unwrap();
        let large = vec![b'x'; 64 * MAX_OUTPUT_BYTES];
        let asks = async {
            tokio::join!(
                link.request(b"one".to_vec()),
                link.request(b"two".to_vec()),
                link.request(large),
                link.request(b"last".to_vec()),
            )
        };
        let serves = async move {
            node.read_exact(&mut [0; 6]).await.unwrap();
            node.write_all(b":1\r\n").await.unwrap();
            // Most of the large command is still unsent.
            sleep(Duration::from_millis(50)).await;
        };
        let ((one, two, large, last), ()) = tokio::join!(asks, serves);
        assert_eq!(one, Ok(RespValue::Number(1)));
        assert_eq!([two, large, last].map(lost), ["unanswered", "unsent", "unsent"]);
        drop(listener);
        assert!(!link.is_open());
        assert_eq!(lost(link.request(b"more".to_vec()).await), "unsent");
        let unreachable = Link::open(address, Handshake::default());
        assert_eq!(lost(unreachable.request(b"one".to_vec()).await), "unsent");
    }

    #[tokio::test]
    async fn command_abandoned_while_queued_is_never_sent() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let link = Link::open(address, handshake_with_levels());
        let (mut node, _) = listener.accept().await.unwrap();
        node.read_exact(&mut [0; 5]).await.unwrap();
        // The handshake has no reply yet.
        assert!(timeout(Duration::from_millis(10), link.request(b"one".to_vec())).await.is_err());
        node.write_all(b"+OK\r\n").await.unwrap();
        let second = async {
            let mut bytes = [0; 3];
            node.read_exact(&mut bytes).await.unwrap();
            node.write_all(b"$-1\r\n").await.unwrap();
            bytes
        };
        let (answer, bytes) = tokio::join!(link.request(b"two".to_vec()), second);
        assert_eq!((answer, &bytes), (Ok(RespValue::Nothing), b"two"));
    }
}
