//! The incoming side of peer links. Each pair of nodes has one connection each way: a node receives a peer's messages on
//! the connection that the peer dialed, and sends only its own status back on it.

use std::sync::Arc;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::{Buf as _, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};
use tracing::{debug, warn};

pub use super::dialer::{greet, manage};
use super::{
    dialer::{ask_time, set_options},
    handshake::{self, LinkReply},
    join,
};
use crate::{
    core::{
        message::{Message, TopologyBody},
        types::{Epoch, NodeId},
    },
    node::{Batch, Outbox},
    server::{
        net::{
            accept::Acceptor,
            framing::{HANDSHAKE, answer, read_frame},
        },
        platform::{TcpListener, watch},
        state::{Server, status::Status},
        storage::lineage::Lineage,
    },
    wire::{self, Hello, Purpose, Refusal, Welcome},
};

/// The reason in the log of a node that fences a process.
const DUPLICATE: &str =
    "fenced a duplicate member: it runs on a copy of the data directory of another process";

/// Bytes of values that a peer may ask for before what it gets is handed to its link, which drops what is too much.
const MOST_ANSWERED: usize = 4 * 1024 * 1024;

/// Takes connections of peers, for ever.
pub async fn listen(server: Arc<Server>, listener: Arc<TcpListener>) {
    let most = server.settings.places.greetings;
    let greetings = Arc::new(Semaphore::new(most));
    // Those that want to join wait for a decision: they must not keep members from greeting.
    let joins = Arc::new(Semaphore::new((most / 2).max(1)));
    let mut acceptor = Acceptor::new(listener, "peer", "");
    loop {
        let (stream, from) = acceptor.next().await;
        let Ok(place) = greetings.clone().try_acquire_owned() else {
            // Peers try again; whoever else it was has nothing to do here.
            warn!(
                cause = "too many greetings",
                "the peer connection from {from} is closed: {most} others have not said who they are"
            );
            continue;
        };
        let (receiver, joins) = (server.clone(), joins.clone());
        server.spawn(async move {
            set_options(&stream);
            if let Err(why) = receive(&receiver, stream, place, &joins).await {
                let cause = cause(&why);
                warn!(cause, "the peer connection from {from} is closed: {why:#}");
            }
        });
    }
}

/// What kind of failure this is, whatever the numbers and addresses in its text: strangers choose those.
fn cause(why: &anyhow::Error) -> String {
    let mut cause = format!("{why:#}");
    cause.retain(|letter| !letter.is_ascii_digit());
    cause.truncate(cause.floor_char_boundary(48));
    cause
}

/// Somebody of this cluster knows other members at these addresses than we do: one of the two rings is older.
/// Who is of an older one may even have started again with the list of the first members, and have to learn
/// that the cluster is elsewhere. It is told our ring, and asked for its own.
fn compare_rings(server: &Server, hello: &Hello) {
    let (node, peer) = (&server.node, hello.from);
    let is_stranger = !node.ring().members().contains_key(&peer) && peer != node.id();
    if !is_stranger || !node.ports().directory().meet(peer, &hello.address) {
        return;
    }
    let ours = Message { epoch: node.ring().epoch(), body: TopologyBody::RingRequest.into() };
    let theirs = Message { epoch: Epoch(0), body: TopologyBody::RingRequest.into() };
    let (mut batch, mut outbox) = (node.batch(), Outbox::default());
    outbox.messages.push((peer, ours));
    node.flush(&mut outbox);
    node.message(&mut batch, peer, theirs);
    node.run_and_flush(&mut batch);
}

/// Receives a peer's messages. Once it is known who speaks, the place for those that greet is free again.
async fn receive(
    server: &Server,
    mut io: impl AsyncRead + AsyncWrite + Unpin,
    place: OwnedSemaphorePermit,
    joins: &Semaphore,
) -> Result<()> {
    let mut buffer = BytesMut::new();
    let greeting = read_frame(&mut io, &mut buffer, wire::MAX_GREETING);
    let greeting = timeout(HANDSHAKE, greeting).await.context("no greeting came in time")??;
    let Some(greeting) = greeting else { return Ok(()) };
    let (hello, lineage) = match handshake::decode_greeting(&greeting) {
        Ok((Purpose::Link(hello), lineage)) => (hello, lineage),
        Ok((Purpose::Join(join), _)) => {
            // At once: it is to know that it is heard.
            answer(&mut io, &Welcome::Accepted(server.links.instance())).await?;
            let Ok(_permit) = joins.try_acquire() else {
                return Ok(answer(&mut io, &Welcome::Wait).await?);
            };
            let welcome = tokio::select! {
                biased;
                welcome = join::answer(server, &join) => welcome,
                () = ended(&mut io) => return Ok(()),
            };
            answer(&mut io, &welcome).await?;
            return match welcome {
                Welcome::Refused(refusal) => bail!("{} may not join: {refusal}", join.address),
                Welcome::Accepted(_) | Welcome::Member(_) | Welcome::Wait => Ok(()),
            };
        }
        Ok((Purpose::Form(cluster), _)) => {
            let welcome = match server.links.judge_cluster(cluster) {
                Ok(()) => Welcome::Accepted(server.links.instance()),
                Err(refusal) => Welcome::Refused(refusal),
            };
            return Ok(answer(&mut io, &welcome).await?);
        }
        Err(refusal) => {
            answer(&mut io, &Welcome::Refused(refusal.clone())).await?;
            bail!("refused: {refusal}");
        }
    };
    let mut status = server.status.subscribe();
    let reply = reply_to(server, &hello, lineage.as_ref(), &mut status);
    server.links.save_instances().await;
    answer(&mut io, &reply).await?;
    match reply {
        LinkReply::Refused(refusal) => bail!("refused: {refusal}"),
        LinkReply::Fenced => bail!("{DUPLICATE} that ran as {}", hello.from),
        LinkReply::Accepted(_)
        | LinkReply::Linked { .. }
        | LinkReply::Member(_)
        | LinkReply::Wait => {}
    }
    drop(place);
    debug!("{} is connected to us", hello.from);
    take_all(server, &hello, lineage.as_ref(), status, io, buffer).await
}

/// Decides whether a process may send messages as a peer. It has a lineage unless it speaks protocol 16.
fn reply_to(
    server: &Server,
    hello: &Hello,
    lineage: Option<&Lineage>,
    status: &mut watch::Receiver<Status>,
) -> LinkReply {
    let (links, instance) = (&server.links, server.links.instance());
    match (links.judge(&server.node, hello), lineage) {
        (Err(refusal), _) => {
            if refusal == Refusal::Identity {
                compare_rings(server, hello);
            }
            LinkReply::Refused(refusal)
        }
        (Ok(()), None) => LinkReply::Accepted(instance),
        (Ok(()), Some(theirs)) if links.claim(hello, theirs).is_err() => LinkReply::Fenced,
        (Ok(()), Some(_)) => {
            let (lineage, status) = (links.lineage().clone(), *status.borrow_and_update());
            LinkReply::Linked { instance, lineage, status }
        }
    }
}

/// Runs a peer's messages until its connection ends, and reports changes of this node's status to it.
async fn take_all(
    server: &Server,
    hello: &Hello,
    lineage: Option<&Lineage>,
    mut status: watch::Receiver<Status>,
    mut io: impl AsyncRead + AsyncWrite + Unpin,
    mut buffer: BytesMut,
) -> Result<()> {
    let mut taken = Taken {
        most: (MOST_ANSWERED / server.node.ring().limits().value.max(1)).max(1),
        messages: 0,
        batch: server.node.batch(),
        outbox: Outbox::default(),
    };
    let (mut is_first, mut has_client) = (true, false);
    loop {
        let frame = tokio::select! {
            biased;
            Ok(()) = status.changed(), if lineage.is_some() => {
                let status = *status.borrow_and_update();
                timeout(HANDSHAKE, answer(&mut io, &status)).await.context("it does not read")??;
                continue;
            }
            frame = read_frame(&mut io, &mut buffer, wire::MAX_FRAME) => frame?,
        };
        let Some(frame) = frame else { return Ok(()) };
        let is_current = lineage.is_none_or(|theirs| server.links.is_current(hello.from, theirs));
        ensure!(is_current, "another process runs as {} now", hello.from);
        has_client = has_client || server.links.learn_client(&server.node.ring(), hello, lineage);
        // It may have been given up since its hello, and whoever speaks is to be answered.
        server.node.ports().directory().meet(hello.from, &hello.address);
        if std::mem::take(&mut is_first) {
            // From now on nothing that it says is lost; where we have no way to it yet, it is asked then.
            ask_time(server, hello.from);
        }
        let received = frame.len() + buffer.len();
        taken.take(server, hello.from, &frame)?;
        // Whatever else has arrived runs in the same batch.
        while let Some((content, used)) = wire::frame(&buffer)? {
            taken.take(server, hello.from, content)?;
            buffer.advance(used);
        }
        taken.run(server);
        server.charge_memory(received - buffer.len());
    }
}

/// What a peer said and did not run yet.
struct Taken {
    /// So many messages run at once: each may ask for a value.
    most: usize,
    messages: usize,
    batch: Batch,
    outbox: Outbox,
}

impl Taken {
    fn take(&mut self, server: &Server, from: NodeId, frame: &[u8]) -> Result<()> {
        for message in wire::decode_messages(frame)? {
            server.node.message(&mut self.batch, from, message);
            self.messages += 1;
            if self.messages >= self.most {
                self.run(server);
            }
        }
        Ok(())
    }

    fn run(&mut self, server: &Server) {
        self.messages = 0;
        server.node.run(&mut self.batch, &mut self.outbox);
        server.node.flush(&mut self.outbox);
    }
}

/// Waits until the other side ends the connection. What it says meanwhile is of no interest.
async fn ended(io: &mut (impl AsyncRead + Unpin)) {
    let mut said = [0; 64];
    while matches!(io.read(&mut said).await, Ok(size) if size > 0) {}
}
