//! A connection to a node that many operations share, and what became of those whose answers do not come.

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

/// How long it may take to connect, and to agree on the levels.
const PATIENCE: Duration = Duration::from_secs(1);
/// Nobody uses a connection any more, and what was asked last is not answered for so long: it ends.
const FORGOTTEN: Duration = Duration::from_secs(60);
/// A write was given up: so often it is looked at whether anybody else waits for an answer.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// Operations that wait for their turn, and bytes of those that are about to leave: whoever has more waits.
const MOST_WAITING: usize = 1024;
const MOST_BYTES: usize = 1024 * 1024;

/// If a node confirms nothing for so long, the system gives up the connection, and what was sent over it.
const UNCONFIRMED_MS: u32 = 5_000;

/// A connection. It ends with the last of its clones, or by itself.
#[derive(Clone, Debug)]
pub struct Link {
    asked: mpsc::Sender<Asked>,
    /// Told when it has to end at once.
    given_up: Arc<Notify>,
    /// Told that a write over it was given up: where nobody else waits for an answer, it ends.
    left: Arc<Notify>,
    heard: Arc<Heard>,
}

/// Since when a connection is silent: since the last answer, or since something was asked while nothing else was.
#[derive(Debug)]
struct Heard {
    opened: Instant,
    /// Milliseconds after that.
    at_ms: AtomicU64,
}

impl Heard {
    fn now(&self) {
        let ms = u64::try_from(self.opened.elapsed().as_millis()).unwrap_or(u64::MAX);
        self.at_ms.store(ms, Ordering::Relaxed);
    }

    /// For how long that is.
    fn silence(&self) -> Duration {
        let at = Duration::from_millis(self.at_ms.load(Ordering::Relaxed));
        self.opened.elapsed().saturating_sub(at)
    }
}

/// Held while a write waits for its answer. If it is dropped when the connection has been silent for a while, the
/// connection ends at once: what the node did not get yet must not arrive later, when something else may have been
/// written. Else it ends unless others wait for answers over it.
pub struct PendingWrite {
    link: Link,
    since: Instant,
    is_answered: bool,
}

/// A write that is given up sooner than this says nothing about its connection.
const SILENT: Duration = Duration::from_millis(200);

impl PendingWrite {
    /// It is answered: its connection works.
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

/// What a connection begins with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Greeting {
    /// A command that has to be answered with OK, if any.
    pub levels: Option<Vec<u8>>,
    /// The cluster that the node has to be of, if it is known: there may be another one at an address by now.
    pub cluster: Option<String>,
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Lost {
    /// The node never had all of the command, and so did nothing.
    Unsent(String),
    /// The node may have it.
    Unanswered(String),
}

/// A command, and who waits for its answer.
#[derive(Debug)]
struct Asked {
    bytes: Vec<u8>,
    answer: Waits,
}

impl Link {
    /// Begins to connect.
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
                Err(_) => refuse(asked, "it does not take the connection").await,
            }
        });
        Self { asked: link, given_up, left, heard }
    }

    /// A write begins. Hold what is returned until the write is answered or given up.
    pub fn begin_write(&self) -> PendingWrite {
        PendingWrite { link: self.clone(), since: Instant::now(), is_answered: false }
    }

    /// Whether it did not end yet.
    pub fn is_open(&self) -> bool {
        !self.asked.is_closed()
    }

    /// Whether answers are awaited, and none has come for a while.
    pub fn is_silent(&self) -> bool {
        self.heard.silence() >= SILENT
    }

    /// Whether both are one connection.
    pub fn is_same(&self, other: &Self) -> bool {
        self.asked.same_channel(&other.asked)
    }

    /// Sends a command, and waits for its answer. If the caller gives up before it is sent, it is not.
    pub async fn ask(&self, bytes: Vec<u8>) -> Result<Answer, Lost> {
        let unsent = || Lost::Unsent("the connection ended".into());
        let (answer, answered) = oneshot::channel();
        self.asked.send(Asked { bytes, answer }).await.map_err(|_| unsent())?;
        // The runtime that this connection was opened in ended.
        let lost = || Lost::Unanswered("the connection was dropped".into());
        answered.await.unwrap_or_else(|_| Err(lost()))
    }
}

/// Connects, and says what is to be said first.
async fn connect(address: &str, greeting: Greeting) -> Result<TcpStream, String> {
    let mut stream = reach(address).await?;
    let _ = stream.set_nodelay(true);
    // When the connection or this program ends, the system drops what it did not send yet.
    let _ = sockopt::set_tcp_user_timeout(&stream, UNCONFIRMED_MS);
    let _ = sockopt::set_socket_linger(&stream, Some(Duration::ZERO));
    // At once, for the node may be far away.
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
            other => return Err(format!("it answers {other:?}")),
        }
    }
    if let Some(cluster) = greeting.cluster {
        match next_answer(&mut stream, &mut input).await? {
            Answer::Bytes(id) if id.starts_with(cluster.as_bytes()) => {}
            Answer::Error(why) => return Err(why),
            _ => return Err("a node of another cluster is there now".into()),
        }
    }
    Ok(stream)
}

/// Who is there takes a connection within this time, however many addresses there are.
const LEAST: Duration = Duration::from_millis(250);

/// Connects to the first address of a name that answers. Each has its share of the time.
async fn reach(address: &str) -> Result<TcpStream, String> {
    let found: Vec<_> = lookup_host(address).await.map_err(|why| why.to_string())?.collect();
    let share = PATIENCE * 4 / 5 / u32::try_from(found.len().max(1)).unwrap_or(u32::MAX);
    let mut why = "its name stands for no address".to_string();
    for at in found {
        match timeout(share.max(LEAST), TcpStream::connect(at)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => why = error.to_string(),
            Err(_) => why = "it does not take the connection".into(),
        }
    }
    Err(why)
}

/// Waits for the next answer.
async fn next_answer(stream: &mut TcpStream, input: &mut BytesMut) -> Result<Answer, String> {
    loop {
        if let Some((answer, length)) = Answer::read(input).map_err(|why| why.to_string())? {
            input.advance(length);
            return Ok(answer);
        }
        let read = stream.read_buf(input).await;
        if read.map_err(|why| why.to_string())? == 0 {
            return Err("it closed the connection".into());
        }
    }
}

/// Tells all who asked that nothing was sent.
async fn refuse(mut asked: mpsc::Receiver<Asked>, why: &str) {
    asked.close();
    while let Some(Asked { answer, .. }) = asked.recv().await {
        let _ = answer.send(Err(Lost::Unsent(why.to_string())));
    }
}

/// What is said over a connection.
struct Talk {
    stream: TcpStream,
    input: BytesMut,
    output: BytesMut,
    /// Where the commands that are not answered end in what was said, and who waits for each.
    waiting: VecDeque<(u64, Waits)>,
    /// Bytes that were said, and those that left.
    said: u64,
    left: u64,
    heard: Arc<Heard>,
}

impl Talk {
    fn new(stream: TcpStream, heard: Arc<Heard>) -> Self {
        let (input, output) = Default::default();
        Self { stream, input, output, waiting: VecDeque::new(), said: 0, left: 0, heard }
    }

    /// Goes on until nobody asks any more, or the connection ends: then all learn what became of their commands.
    async fn go_on(mut self, mut asked: mpsc::Receiver<Asked>, given_up: &Notify, left: &Notify) {
        let ended = tokio::select! {
            biased;
            () = given_up.notified() => Err(io::Error::other("a write over the connection was given up")),
            ended = self.until_the_end(&mut asked, left) => ended,
        };
        let why = match ended {
            Ok(()) => {
                // Nothing is under way.
                let _ = sockopt::set_socket_linger(&self.stream, None);
                return;
            }
            Err(why) => why.to_string(),
        };
        for (end, answer) in self.waiting {
            let lost = if end > self.left { Lost::Unsent } else { Lost::Unanswered };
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
                    return Err(io::Error::other("nobody waits any more"));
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
                            return Err(io::Error::other("an answer to nothing"));
                        };
                        let _ = waits.send(Ok(answer));
                    }
                }
                written = writer.write_buf(&mut self.output), if !self.output.is_empty() => {
                    self.left += written? as u64;
                }
                next = asked.recv(), if is_asked && self.output.len() < MOST_BYTES => {
                    is_asked = next.is_some();
                    let mut next = next;
                    // All that are there leave together.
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

/// Ends a connection over which something was given up, unless others wait for answers: the node is not to do it later. While
/// others wait, what they ask next comes after it.
fn end_if_left(waiting: &VecDeque<(u64, Waits)>, asked: &mpsc::Receiver<Asked>) -> io::Result<()> {
    let is_left = waiting.iter().all(|(_, waits)| waits.is_closed());
    match is_left && !waiting.is_empty() && asked.is_empty() {
        true => Err(io::Error::other("nobody waits any more")),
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

    /// Found in review: the network healed, and the write beat what was written meanwhile.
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

    /// Found in review: a write that was given up soon stayed with the node, and could beat what was written meanwhile.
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

    /// Found in review: one slot without a majority spoilt all writes over a connection.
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
            // Most of the large one is still to come.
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
        // The greeting is not answered yet.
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
