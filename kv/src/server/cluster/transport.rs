//! The incoming side of peer links. Each pair of nodes has one connection each way: a node receives a peer's messages on
//! the connection that the peer dialed, and sends only [feedback](super::feedback) back on it.
//!
//! A *lineage* lists the starts that led to a process. It exposes a *duplicate*, which runs on a copy of
//! another's data directory. A *heavy* message is a large one, which its sender expects to have acknowledged.

use std::{future::pending, pin::Pin, sync::Arc};

use anyhow::{Context as _, Result, bail, ensure};
use bytes::{Buf as _, BytesMut};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite},
    sync::{OwnedSemaphorePermit, Semaphore},
    time::{Sleep, sleep, timeout},
};
use tracing::{debug, info, warn};

pub use super::dialer::{greet, manage};
use super::{
    dialer::probe_clock,
    feedback::Feedback,
    flow_control::{ACK_DELAY, is_ack_due},
    handshake::{self, LinkReply, Request},
    join::{self, Candidate},
};
use crate::{
    core::{
        message::Body,
        message::bundle::MAX_BUNDLE_MESSAGES,
        message::{
            KeyAnswer, KeyRequest, Message, ShardBody, TopologyBody, batch::MAX_BATCH_ITEMS,
        },
        types::{Epoch, NodeId},
    },
    node::{Batch, Outbox, sync::queue::is_heavy},
    server::{
        config::ring_settings::RingSettings,
        net::{
            accept::{AcceptedPeer, Acceptor, accept_peer},
            framing::{HANDSHAKE_TIMEOUT, read_frame, write_frame},
        },
        platform::{TcpListener, watch},
        shared::{peers::lineage::Lineage, status::Status},
        state::Server,
    },
    wire::{self, Hello, Refusal, Welcome},
};

/// The error that a node logs when it fences a process.
const DUPLICATE: &str =
    "fenced a duplicate member: it runs on a copy of the data directory of another process";

/// Bytes of values that a peer's messages may request before the replies are flushed to its link, which drops any
/// excess.
const MAX_REPLY_BYTES: usize = 4 * 1024 * 1024;

/// The size of the smallest item of a batch.
const MIN_ITEM_BYTES: usize = 3;

/// Accepts peer connections. Never returns.
pub async fn listen(server: Arc<Server>, listener: Arc<TcpListener>) {
    let max_handshakes = server.settings.places.greetings;
    let handshakes = Arc::new(Semaphore::new(max_handshakes));
    // Join requests wait for a decision, so they must not use up the permits for members' handshakes.
    let joins = Arc::new(Semaphore::new((max_handshakes / 2).max(1)));

    let mut acceptor = Acceptor::new(listener, "peer", "");
    loop {
        let (stream, from) = acceptor.next().await;
        let Ok(permit) = handshakes.clone().try_acquire_owned() else {
            // A real peer will retry.
            warn!(
                cause = "too many handshakes",
                %from,
                limit = max_handshakes,
                "closed peer connection; too many pending handshakes"
            );
            continue;
        };

        let receiver = server.clone();
        let joins = joins.clone();
        server.spawn(async move {
            let received = async {
                let auth = receiver.process.security.peer_auth();
                let Some(peer) = accept_peer(&auth, stream).await? else { return Ok(()) };
                receive(&receiver, peer, permit, &joins).await
            };
            if let Err(error) = received.await {
                let cause = cause(&error);
                warn!(cause, %from, error = format!("{error:#}"), "closed peer connection");
            }
        });
    }
}

/// Returns the rate limiter's key for an error. Digits are removed, because remote input controls the numbers and
/// addresses in the text.
fn cause(error: &anyhow::Error) -> String {
    let mut cause = format!("{error:#}");
    cause.retain(|letter| !letter.is_ascii_digit());
    let max_bytes = 48;
    cause.truncate(cause.floor_char_boundary(max_bytes));
    cause
}

/// Exchanges rings with a node of this cluster that disagrees about the members at these addresses. One of the two
/// rings is older. The sender may even have restarted with the initial member list, and need to learn that the cluster
/// has moved.
fn exchange_rings(server: &Server, hello: &Hello) {
    let node = &server.node;
    let peer = hello.from;
    let is_member = node.ring().members().contains_key(&peer) || peer == node.id();
    if is_member {
        return;
    }
    let is_contact_added = node.ports().directory().add_contact(peer, &hello.address);
    if !is_contact_added {
        return;
    }

    let ours = Message { epoch: node.ring().epoch(), body: TopologyBody::RingRequest.into() };
    let mut batch = node.batch();
    let mut outbox = Outbox::default();
    outbox.messages.push((peer, ours));
    node.flush(&mut outbox);

    // The peer gets no link on which to request our ring, so run that request on its behalf.
    let theirs = Message { epoch: Epoch(0), body: TopologyBody::RingRequest.into() };
    node.message(&mut batch, peer, theirs);
    node.run_and_flush(&mut batch);
}

/// Serves an incoming connection: the handshake, then the peer's messages. Releases `permit` once the peer is
/// identified.
async fn receive(
    server: &Server,
    peer: AcceptedPeer,
    permit: OwnedSemaphorePermit,
    joins: &Semaphore,
) -> Result<()> {
    let AcceptedPeer { stream: mut io, request, input: buffer } = peer;

    // Only a link keeps its connection after the reply.
    let (hello, lineage) = match handshake::decode_greeting(&request) {
        Ok(Request::Link { hello, lineage }) => (hello, lineage),
        Ok(Request::Join { join, expected, profile }) => {
            return answer_join(server, io, &Candidate { join, profile }, expected, joins).await;
        }
        Ok(Request::Form(cluster)) => {
            let reply = match server.links.check_cluster(cluster) {
                Ok(()) => Welcome::Accepted(server.links.instance()),
                Err(refusal) => Welcome::Refused(refusal),
            };
            return Ok(write_frame(&mut io, &reply).await?);
        }
        Err(refusal) => {
            write_frame(&mut io, &Welcome::Refused(refusal.clone())).await?;
            bail!("handshake refused: {refusal}");
        }
    };

    if server.links.is_move(&server.node.ring(), &hello) {
        return answer_move(server, io, &hello, &lineage).await;
    }

    let mut status = server.serving.subscribe();
    let reply = reply_to(server, &hello, &lineage, &mut status);
    // The peer's instance id must be on disk before the reply lets the peer use the link.
    server.save_instances().await;
    write_frame(&mut io, &reply).await?;
    match reply {
        LinkReply::Refused(refusal) => bail!("handshake refused: {refusal}"),
        LinkReply::Fenced => bail!("{DUPLICATE} that ran as {}", hello.from),
        LinkReply::Accepted(_)
        | LinkReply::Linked { .. }
        | LinkReply::Member(_)
        | LinkReply::Wait => {}
    }

    drop(permit);
    debug!(peer = %hello.from, "accepted peer connection");
    receive_messages(server, &hello, &lineage, status, io, buffer).await
}

/// Answers a join request.
async fn answer_join(
    server: &Server,
    mut io: impl AsyncRead + AsyncWrite + Unpin,
    candidate: &Candidate,
    expected: RingSettings,
    joins: &Semaphore,
) -> Result<()> {
    // Acknowledge the request immediately, so that the joiner waits for the decision.
    write_frame(&mut io, &Welcome::Accepted(server.links.instance())).await?;
    let Ok(_permit) = joins.try_acquire() else {
        return Ok(write_frame(&mut io, &Welcome::Wait).await?);
    };

    // If the joiner disconnects, its request is dropped. Dropping its last one withdraws the proposal.
    let reply = tokio::select! {
        biased;
        reply = join::handle_request(server, candidate, expected) => reply,
        () = wait_for_close(&mut io) => return Ok(()),
    };

    write_frame(&mut io, &reply).await?;
    match reply {
        Welcome::Refused(refusal) => bail!("{} may not join: {refusal}", candidate.join.address),
        Welcome::Accepted(_) | Welcome::Member(_) | Welcome::Wait => Ok(()),
    }
}

/// Answers a member that claims a new address. It gets no link until the dialer has followed the claim.
async fn answer_move(
    server: &Server,
    mut io: impl AsyncWrite + Unpin,
    hello: &Hello,
    lineage: &Lineage,
) -> Result<()> {
    if server.links.claim_move(&server.node.ring(), hello, lineage).is_err() {
        write_frame(&mut io, &LinkReply::Fenced).await?;
        bail!("{DUPLICATE} that ran as {}", hello.from);
    }
    info!(peer = %hello.from, address = hello.address, "member claims a new peer address");
    Ok(write_frame(&mut io, &LinkReply::Refused(Refusal::Identity)).await?)
}

/// Decides whether a process may send messages as a peer.
fn reply_to(
    server: &Server,
    hello: &Hello,
    theirs: &Lineage,
    status: &mut watch::Receiver<Status>,
) -> LinkReply {
    let links = &server.links;
    let instance = server.links.instance();

    let ring = server.node.ring();
    if let Err(refusal) = links.check_hello(&ring, server.node.ports().directory(), hello) {
        if refusal == Refusal::Identity {
            exchange_rings(server, hello);
        }
        return LinkReply::Refused(refusal);
    }
    if links.claim(hello, theirs).is_err() {
        return LinkReply::Fenced;
    }

    let lineage = links.lineage().clone();
    let status = *status.borrow_and_update();
    LinkReply::Linked { instance, lineage, status }
}

/// Runs a peer's messages until its connection ends, and reports changes of this node's status to it.
async fn receive_messages(
    server: &Server,
    hello: &Hello,
    lineage: &Lineage,
    mut status: watch::Receiver<Status>,
    mut io: impl AsyncRead + AsyncWrite + Unpin,
    mut buffer: BytesMut,
) -> Result<()> {
    let mut inbox = Inbox {
        messages: 0,
        has_heavy: false,
        batch: server.node.batch(),
        outbox: Outbox::default(),
    };

    report(&mut io, &Feedback::Profile(server.process.profile.clone())).await?;

    let mut has_probed_clock = false;
    let mut knows_client_address = false;
    let mut vitals = server.vitals.subscribe();
    let mut is_status_due = true;
    let mut receipts = Receipts::default();
    loop {
        if is_status_due {
            is_status_due = false;
            let gc_grace = server.settings.node.gc_grace;
            let status = *status.borrow_and_update();
            let vitals = *vitals.borrow_and_update();
            let largest_record = vitals.largest_record;
            report(&mut io, &Feedback::Status { status, vitals, gc_grace, largest_record }).await?;
        }

        // Feedback comes first, so that a busy link cannot starve it.
        let frame = tokio::select! {
            biased;
            Ok(()) = status.changed() => {
                is_status_due = true;
                continue;
            }
            Ok(()) = vitals.changed() => {
                is_status_due = true;
                continue;
            }
            () = receipts.due() => {
                receipts.acknowledge(&mut io).await?;
                continue;
            }
            frame = read_frame(&mut io, &mut buffer, wire::MAX_FRAME) => frame?,
        };
        let Some(frame) = frame else { return Ok(()) };

        let is_current = server.links.is_current(hello.from, lineage);
        ensure!(is_current, "another process now runs as {}", hello.from);
        if !knows_client_address {
            knows_client_address = server.links.learn_client(&server.node.ring(), hello, lineage);
        }

        // The dialer may have dropped this peer since its handshake, and its messages need replies.
        server.node.ports().directory().add_contact(hello.from, &hello.address);
        if !has_probed_clock {
            has_probed_clock = true;
            // Its replies now reach us. If our link to it is not up yet, the dialer probes when it is.
            probe_clock(server, hello.from);
        }

        let bytes = inbox.push_buffered(server, hello.from, &frame, &mut buffer)?;
        inbox.run(server);

        server.charge_memory(bytes);
        let has_heavy = std::mem::take(&mut inbox.has_heavy);
        receipts.add(bytes, has_heavy, &mut io).await?;
    }
}

/// Sends a frame of feedback.
async fn report(io: &mut (impl AsyncWrite + Unpin), feedback: &Feedback) -> Result<()> {
    let sent = timeout(HANDSHAKE_TIMEOUT, write_frame(io, feedback)).await;
    Ok(sent.context("status write timed out")??)
}

/// The bytes that a connection has received, for the sender's flow control.
#[derive(Default)]
struct Receipts {
    received: u64,
    acknowledged: u64,
    /// Whether the sender awaits an acknowledgement.
    is_awaited: bool,
    /// The timer of a delayed acknowledgement. It is never cancelled: firing early is cheaper than a new timer each time.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Receipts {
    /// Counts the bytes of frames that have run, and acknowledges them now or soon if that is awaited.
    async fn add(
        &mut self,
        bytes: usize,
        has_heavy: bool,
        io: &mut (impl AsyncWrite + Unpin),
    ) -> Result<()> {
        self.received += bytes as u64;
        self.is_awaited |= has_heavy;

        if is_ack_due(self.received - self.acknowledged) {
            self.acknowledge(io).await?;
        }
        if self.is_awaited && self.timer.is_none() {
            self.timer = Some(Box::pin(sleep(ACK_DELAY)));
        }
        Ok(())
    }

    /// Waits until the timer fires.
    async fn due(&mut self) {
        match &mut self.timer {
            Some(timer) => timer.await,
            None => pending().await,
        }
        fires!(ACK_DELAY);
        self.timer = None;
    }

    /// Reports the total of received bytes to the sender, if it awaits that.
    async fn acknowledge(&mut self, io: &mut (impl AsyncWrite + Unpin)) -> Result<()> {
        if self.is_awaited {
            self.is_awaited = false;
            self.acknowledged = self.received;
            report(io, &Feedback::Acknowledged(self.received)).await?;
        }
        Ok(())
    }
}

/// A peer's messages that were received and have not run yet.
struct Inbox {
    /// The number of messages in the batch. Each may request a value.
    messages: usize,
    /// Whether a heavy message has arrived since this was reset.
    has_heavy: bool,
    batch: Batch,
    outbox: Outbox,
}

impl Inbox {
    /// Adds a frame and all complete frames after it, so that they run in one batch. Returns their bytes, with headers.
    fn push_buffered(
        &mut self,
        server: &Server,
        from: NodeId,
        first: &[u8],
        buffer: &mut BytesMut,
    ) -> Result<usize> {
        let mut bytes = wire::FRAME_HEADER_BYTES + first.len();
        self.push(server, from, first)?;

        while let Some((content, used)) = wire::frame(buffer)? {
            self.push(server, from, content)?;
            buffer.advance(used);
            bytes += used;
        }
        Ok(bytes)
    }

    /// Adds the messages of a frame. Runs the batch early if its replies could reach [`MAX_REPLY_BYTES`].
    fn push(&mut self, server: &Server, from: NodeId, frame: &[u8]) -> Result<()> {
        for message in wire::decode_messages(frame)? {
            let bytes = message.body.bytes();
            self.has_heavy |= is_heavy(bytes);

            // Each item of a batch or a bundle may request a value. The size bounds their number without decoding them.
            let max_items = bytes / MIN_ITEM_BYTES;
            match &message.body {
                Body::Batch(_) => self.messages += max_items.min(MAX_BATCH_ITEMS),
                Body::RegisterBundle(_) => self.messages += max_items.min(MAX_BUNDLE_MESSAGES),
                Body::KeyRequest(KeyRequest::Write { .. })
                | Body::Shard(ShardBody::KeyAnswer(KeyAnswer::Found { .. })) => {
                    server.largest_value.observe(bytes);
                }
                _ => {}
            }

            if let Body::Script(content) = &message.body
                && let Some(script_message) = content.decode()
            {
                server.scripts.on_message(&server.node, from, script_message);
            } else {
                server.node.message(&mut self.batch, from, message);
            }

            self.messages += 1;
            let largest_value = server.largest_value.get(server.node.limits().value);
            if self.messages * largest_value >= knob!(MAX_REPLY_BYTES) {
                self.run(server);
            }
        }
        Ok(())
    }

    /// Runs the batch, and sends the messages that it produces.
    fn run(&mut self, server: &Server) {
        self.messages = 0;
        server.node.run(&mut self.batch, &mut self.outbox);
        server.node.flush(&mut self.outbox);
    }
}

/// Waits until the other side closes the connection, and discards its input.
async fn wait_for_close(io: &mut (impl AsyncRead + Unpin)) {
    let mut discard = [0; 64];
    while matches!(io.read(&mut discard).await, Ok(size) if size > 0) {}
}
