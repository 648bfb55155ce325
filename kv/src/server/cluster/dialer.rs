//! The outgoing side of peer links: dials each peer, sends it the queued messages, and reads its status.
//!
//! Delivery is not guaranteed: a full queue drops messages, and a broken connection loses those in flight.
//!
//! A *sender* is the task that maintains one link. The handshake identifies the process that answers by its
//! *instance* and its *lineage*, the starts that led to it. A process that connects to this node as a member makes a
//! *claim*, which the next dial to that member decides.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::BytesMut;
use serde::{Serialize, de::DeserializeOwned};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tracing::{debug, error, info, warn};

use super::{
    feedback::Feedback,
    flow_control::SendWindow,
    handshake::{self, LinkReply},
};
use crate::{
    core::{message::Message, ring::ClusterId, types::NodeId},
    node::sync::atomic::Ordering::Relaxed,
    node::{Outbox, Ports as _, io::delivery::Peer, sync::queue::Queue},
    server::{
        net::{
            dial,
            framing::{self, HANDSHAKE_TIMEOUT, read_frame},
            peer_auth::PeerAuth,
        },
        platform::Stream,
        shared::status::{Status, Vitals},
        state::Server,
    },
    wire::{self, Greeting, NEWEST_PROTOCOL, PROBE_PROTOCOL, Purpose, Refusal, Welcome},
};

const INITIAL_BACKOFF: Duration = Duration::from_millis(50);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// The capacity that a link's output buffer keeps between writes.
const RETAINED_BUFFER_BYTES: usize = 256 * 1024;

/// Runs one sender for each peer. A peer that the ring gives a new address gets a new sender.
pub async fn manage(server: Arc<Server>) {
    // The stop signal of each peer's sender. Its channel closes when the sender ends.
    let mut stop_signals: BTreeMap<NodeId, mpsc::Sender<()>> = BTreeMap::new();
    loop {
        let directory = server.node.ports().directory();
        for (id, peer) in poll_fn(|cx| directory.poll_new(cx)).await {
            let (stop, mut stopped) = mpsc::channel(1);
            stop_signals.retain(|_, signal| !signal.is_closed());

            // Wait until the previous sender has ended, so that a peer never has two.
            let previous = stop_signals.insert(id, stop);
            if let Some(previous) = previous {
                let _ = previous.try_send(());
                previous.closed().await;
            }

            let sender = send(server.clone(), id, peer);
            server.spawn(async move {
                tokio::select! {
                    biased;
                    _ = stopped.recv() => {}
                    () = sender => {}
                }
            });
        }
    }
}

/// Probes a member's clock as soon as a link to or from it is up.
///
/// Earlier probes were lost, and shards that know enough clocks probe again only later. A member that joined meanwhile
/// would leave them with too few measurements, and they would reject writes.
pub fn probe_clock(server: &Server, peer: NodeId) {
    let node = &server.node;
    let ring = server.node.ring();
    if !ring.members().contains_key(&peer) {
        return;
    }

    let epoch = ring.epoch();
    let uptime = node.ports().uptime();
    // The first shard probes for all of them, because the reply reaches every shard.
    let body = node.inspect(0, |shard| shard.probe_at(uptime)).into();
    let mut outbox = Outbox::default();
    outbox.messages.push((peer, Message { epoch, body }));
    node.flush(&mut outbox);
}

/// Maintains the link to a peer: indefinitely for a member, and for a non-member until several dials in a row have
/// failed.
async fn send(server: Arc<Server>, id: NodeId, peer: Arc<Peer>) {
    let mut backoff = INITIAL_BACKOFF;
    let mut last_error = String::new();
    loop {
        let (address, linked) = locate(&server, id, &peer.address).await;
        // These messages are stale: their senders have retried or timed out.
        peer.queue.clear();

        match linked {
            Ok(link) => {
                backoff = INITIAL_BACKOFF;
                last_error = String::new();
                info!(peer = %id, %address, protocol = link.version, "connected to peer");
                mark_up(&server, id, &link);

                let ended = send_all(&server, id, link, &peer.queue).await;
                mark_down(&server, id);
                info!(peer = %id, error = format!("{ended:#}"), "disconnected from peer");
            }
            Err(DialError::Fenced) => return server.events.fenced(id),
            Err(DialError::Rejected) => {
                let error = format!("rejected by the peer: {}", Refusal::Restarted);
                if error != last_error {
                    error!(peer = %id, error = error, "peer rejected this process");
                }
                last_error = error;
                server.events.set_rejected(id, true);
            }
            Err(DialError::Other(error)) => {
                server.events.set_rejected(id, false);
                let kind = error.downcast_ref().map(io::Error::kind);
                let is_port_closed = kind == Some(io::ErrorKind::ConnectionRefused);
                server.links.dial_failed(id, is_port_closed);

                let error = format!("{error:#}");
                // Log each error once: a peer that is down is dialed for a long time.
                if error != last_error {
                    warn!(peer = %id, %address, error = error, "failed to connect to peer; retrying");
                }
                last_error = error;

                // A non-member is dropped only after several failures in a row. It may have left while the network was
                // bad, and we may be the only node that still owes it the reply for which it waits.
                let is_at_max_backoff = fires!(MAX_BACKOFF, backoff == MAX_BACKOFF);
                let is_dropped =
                    is_at_max_backoff && server.node.ports().directory().forget(id, &peer);
                if is_dropped {
                    server.links.forget(id, &server.node.ring());
                    info!(peer = %id, %address, "non-member is unreachable; not reconnecting");
                    return;
                }
            }
        }

        sleep(backoff + jitter(server.node.id(), id)).await;
        fires!(INITIAL_BACKOFF);
        backoff = (backoff * 2).min(MAX_BACKOFF);
    }
}

/// Returns a delay below 20 ms that varies with the link and its direction. Peers that lost each other at the same moment
/// should not all reconnect at the same moment.
fn jitter(from: NodeId, to: NodeId) -> Duration {
    let link_hash = u64::from(from.0 * 7 + to.0 * 3);
    Duration::from_millis(link_hash % 20)
}

/// Dials a peer at its current address and, if it does not answer there, at the one to which it claims to have moved.
/// `in_ring` is the peer's address according to the ring. Returns the last address dialed, and the result there.
async fn locate(server: &Server, id: NodeId, in_ring: &str) -> (String, Result<Link, DialError>) {
    let mut address = server.links.address_of(id, in_ring);
    let mut linked = connect(server, id, &address).await;
    if let Err(DialError::Other(_)) = linked
        && let Some(claimed) = server.links.follow_move(id, in_ring)
    {
        linked = connect(server, id, &claimed).await;
        address = claimed;
    }

    match linked {
        Ok(_) => server.links.drop_move(id),
        // A sender that was replaced leaves its link marked as up, so that requests do not fail in between.
        Err(_) if server.links.is_up(id) => mark_down(server, id),
        Err(_) => {}
    }
    (address, linked)
}

/// Records that the link to a peer is up, and probes the peer's clock.
fn mark_up(server: &Server, peer: NodeId, link: &Link) {
    server.links.connected(peer, link.version, link.status);
    server.node.set_link_down(peer, false);
    server.events.set_rejected(peer, false);
    probe_clock(server, peer);
}

/// Records that the link to a peer is down, so that requests prefer other replicas.
fn mark_down(server: &Server, peer: NodeId) {
    server.links.disconnected(peer);
    server.node.set_link_down(peer, true);
}

/// Greets the node at an address, whichever member it is, so that it learns this node's new address. It then dials
/// this node, and so reveals its own.
pub async fn introduce(server: Arc<Server>, address: String) {
    let links = &server.links;
    let mut request = Vec::new();
    let hello = links.hello(server.node.id());
    handshake::encode_hello(handshake::newest(), hello, links.lineage(), &mut request);

    let introduced = async {
        let mut stream =
            dial::connect_peer(&server.process.security.peer_auth(), &address, &address).await?;
        exchange::<LinkReply>(&mut stream, &request, &mut BytesMut::new()).await
    };
    if let Err(error) = introduced.await {
        debug!(address, error = format!("{error:#}"), "failed to announce the new peer address");
    }
}

/// The reason why a dial produced no link.
enum DialError {
    /// The peer knows another instance as this member.
    Rejected,
    /// The peer has seen another process run from a copy of this data directory.
    Fenced,
    /// The peer is unreachable, or the handshake failed for another reason.
    Other(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for DialError {
    fn from(error: E) -> Self {
        DialError::Other(error.into())
    }
}

/// An established outgoing link.
struct Link {
    stream: Stream,
    /// Bytes that followed the handshake.
    input: BytesMut,
    /// The negotiated protocol version.
    version: u16,
    /// The peer's status at the time of the handshake.
    status: Status,
}

/// Connects to the process that advertises `name`, at one of its addresses, and sends it a founder's probe.
///
/// # Errors
///
/// The process is unreachable, or its reply is missing or invalid.
pub async fn greet(
    auth: &PeerAuth,
    name: &str,
    address: &str,
    cluster: ClusterId,
) -> Result<Welcome> {
    let mut request = Vec::new();
    wire::encode(&Greeting::new(PROBE_PROTOCOL, Purpose::Form(cluster)), &mut request);
    let mut stream = dial::connect_peer(auth, name, address).await?;
    exchange(&mut stream, &request, &mut BytesMut::new()).await
}

/// Sends a handshake, and reads its reply. Any bytes that follow the reply stay in `input`.
async fn exchange<Reply: Serialize + DeserializeOwned>(
    stream: &mut Stream,
    request: &[u8],
    input: &mut BytesMut,
) -> Result<Reply> {
    framing::send(stream, request).await?;

    let next_frame = read_frame(stream, input, wire::MAX_GREETING);
    let received = timeout(HANDSHAKE_TIMEOUT, next_frame)
        .await
        .inspect_err(|_| fires!(HANDSHAKE_TIMEOUT))
        .context("handshake timed out")?;

    let Some(frame) = received? else { bail!("connection closed during the handshake") };
    Ok(wire::decode(&frame)?)
}

/// A connection whose handshake has a reply.
struct Answered {
    stream: Stream,
    /// Bytes that followed the reply.
    input: BytesMut,
    reply: LinkReply,
}

/// Requests a link in one version.
async fn send_hello(
    server: &Server,
    peer: NodeId,
    address: &str,
    version: u16,
) -> Result<Answered> {
    let links = &server.links;
    let mut request = Vec::new();
    let mut input = BytesMut::new();
    handshake::encode_hello(version, links.hello(peer), links.lineage(), &mut request);

    let mut stream =
        dial::connect_peer(&server.process.security.peer_auth(), address, address).await?;
    let reply = exchange(&mut stream, &request, &mut input).await?;
    Ok(Answered { stream, input, reply })
}

/// Checks that a peer still speaks nothing newer than `version`. If it was upgraded between its refusal and the next
/// handshake, the link would keep the old version for as long as it stays up.
async fn confirm_fallback(
    server: &Server,
    peer: NodeId,
    address: &str,
    version: u16,
) -> Result<()> {
    let newest = handshake::newest();
    let reply = send_hello(server, peer, address, newest).await?.reply;
    ensure!(
        reply.fallback(newest) == Some(version),
        "the peer restarted with another release during the handshake"
    );
    Ok(())
}

/// Dials a peer at the newest version that both speak, and checks which process answers.
async fn connect(server: &Server, peer: NodeId, address: &str) -> Result<Link, DialError> {
    let links = &server.links;
    // Other processes may claim to be this peer. A dial settles only the claims made before it, so read them first.
    let claims = links.claims(peer);

    // A peer that does not speak a version offers an older one, with which the next attempt is made.
    let mut version = handshake::newest();
    let Answered { stream, input, reply } = loop {
        let answered = send_hello(server, peer, address, version).await?;
        match answered.reply.fallback(version) {
            Some(older) => version = older,
            None => break answered,
        }
    };

    let (instance, lineage, status) = match reply {
        LinkReply::Linked { instance, lineage, status } => (instance, lineage, status),
        LinkReply::Fenced => return Err(DialError::Fenced),
        LinkReply::Refused(Refusal::Restarted) => return Err(DialError::Rejected),
        LinkReply::Refused(refusal) => {
            return Err(anyhow!("rejected by the peer: {refusal}").into());
        }
        LinkReply::Accepted(_) | LinkReply::Member(_) | LinkReply::Wait => {
            return Err(anyhow!("invalid handshake reply").into());
        }
    };

    if version < handshake::newest() {
        confirm_fallback(server, peer, address, version).await?;
    }

    // An instance that is seen for the first time is persisted before the link is used.
    let is_admitted = links.admit(&server.node.ring(), peer, instance);
    if !is_admitted {
        return Err(anyhow!("{}", Refusal::Restarted).into());
    }
    server.save_instances().await;

    // The process that answered decides the claims that were read above.
    let verdict = links.answered(peer, instance, &lineage, claims);
    if verdict.is_err() {
        return Err(anyhow!("the peer runs on an outdated copy of its data directory").into());
    }
    Ok(Link { stream, input, version, status })
}

/// Sends queued messages until the link fails, and returns the error.
async fn send_all(
    server: &Server,
    peer: NodeId,
    Link { mut stream, mut input, version, .. }: Link,
    queue: &Queue<Message>,
) -> anyhow::Error {
    let mut messages = Vec::<Message>::new();
    let mut out = Vec::new();
    let mut window = SendWindow::new(queue.max_weight());
    let mut ring = server.node.ring();
    let mut claimed = std::pin::pin!(server.links.claimed(peer));

    loop {
        tokio::select! {
            biased;
            // A claim by another process is checked first: replies to it must not go to the process on this link.
            () = &mut claimed => return anyhow!("another process connected as {peer}"),
            // Feedback is read before the queue, which is never empty under load and would starve it.
            frame = read_frame(&mut stream, &mut input, wire::MAX_GREETING) => {
                let frame = match frame {
                    Ok(Some(frame)) => frame,
                    Ok(None) => return anyhow!("closed by the peer"),
                    Err(error) => return error,
                };
                let Ok(feedback) = wire::decode(&frame) else {
                    return anyhow!("unexpected frame from the peer");
                };
                on_feedback(server, peer, feedback, &mut window);
            }
            _ = poll_fn(|cx| queue.poll_take(cx, &mut messages)) => {}
        }

        if version < NEWEST_PROTOCOL {
            messages = messages.drain(..).flat_map(Message::for_previous_release).collect();
        }
        for message in messages.drain(..) {
            let is_accepted = window.push(message);
            if !is_accepted {
                queue.count_dropped();
            }
        }

        // The ring is cached, and is needed only to count the bytes that cross zones.
        if server.node.epoch() > ring.epoch() {
            ring = server.node.ring();
        }
        let bytes = match send_window(&mut stream, &mut window, &mut out).await {
            Ok(bytes) => bytes,
            Err(error) => return error.into(),
        };
        if ring.crosses_zones(server.node.id(), peer) {
            server.cross_zone_bytes.fetch_add(bytes as u64, Relaxed);
        }
    }
}

/// Applies a frame that the peer sent back on the link.
fn on_feedback(server: &Server, peer: NodeId, feedback: Feedback, window: &mut SendWindow) {
    match feedback {
        Feedback::Acknowledged(offset) => window.acknowledge(offset, Instant::now()),
        Feedback::Status { status, vitals, gc_grace, largest_record } => {
            let vitals = Vitals { largest_record, ..vitals };
            let has_other_gc_grace = gc_grace != server.settings.node.gc_grace;
            server.links.reported(peer, status, vitals, has_other_gc_grace);
        }
        Feedback::Profile(profile) => server.links.set_profile(peer, profile),
    }
}

/// Writes what the window allows, and returns the number of bytes. The remaining messages wait until the peer's
/// acknowledgement opens the window. `out` is a buffer.
async fn send_window(
    stream: &mut Stream,
    window: &mut SendWindow,
    out: &mut Vec<u8>,
) -> io::Result<usize> {
    window.encode(out, Instant::now);
    let bytes = out.len();
    if bytes > 0 {
        framing::send(stream, out).await?;
        out.clear();
        out.shrink_to(RETAINED_BUFFER_BYTES);
    }
    Ok(bytes)
}
