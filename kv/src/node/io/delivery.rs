//! Delivery of a node's outputs: messages to peer queues, and replies to session queues. The server drains the queues.
//! This module does no I/O, so that loom can explore its interleavings.
//!
//! A *session* serves one client connection. A request id has the session's number in its high 32 bits and a sequence
//! number in its low 32 bits, so the id alone routes a reply.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::RangeInclusive,
    sync::Arc,
    task::{Context, Poll, Waker},
};

use crate::{
    core::{
        conditional::Registers,
        env::Reply,
        message::Message,
        ring::Ring,
        types::{Epoch, NodeId, RequestId},
    },
    node::{
        Outbox,
        sync::{ordered::OrderedMutex, queue::Queue},
    },
};

/// A destination of messages.
#[derive(Debug)]
pub struct Peer {
    /// The peer address.
    pub address: String,
    /// The messages waiting to be sent.
    pub queue: Queue<Message>,
}

/// The peers by their ids.
pub type Peers = BTreeMap<NodeId, Arc<Peer>>;

/// A session's queue of replies, each with its request's sequence number.
pub type Answers = Queue<(u32, Reply)>;

/// A request id, split into a session number and a sequence number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionRequest {
    /// The session.
    pub session: u32,
    /// The request's sequence number within the session.
    pub sequence: u32,
}

impl SessionRequest {
    /// Packs both numbers into the core's request id.
    pub fn id(self) -> RequestId {
        RequestId(u64::from(self.session) << 32 | u64::from(self.sequence))
    }

    /// Returns the ids of `count` consecutive requests, starting with this one: two ranges if the sequence number
    /// wraps.
    pub fn id_ranges(self, count: u32) -> Vec<RangeInclusive<RequestId>> {
        let at = |sequence| Self { sequence, ..self }.id();
        let last = self.sequence.wrapping_add(count.saturating_sub(1));
        if last >= self.sequence {
            vec![self.id()..=at(last)]
        } else {
            vec![self.id()..=at(u32::MAX), at(0)..=at(last)]
        }
    }

    /// Unpacks a request id.
    pub fn of(id: RequestId) -> Self {
        let sequence = u32::try_from(id.0 & u64::from(u32::MAX)).expect("32 bits");
        let session = u32::try_from(id.0 >> 32).expect("32 bits");
        Self { session, sequence }
    }
}

/// Approximate limit on the bytes of records queued for a peer. Messages beyond it are dropped, and their protocols
/// retry them.
const QUEUE_BYTES: usize = 32 * 1024 * 1024;
/// Maximum peers that are not members of the current ring, such as members of an older or a newer one.
const MAX_NON_MEMBERS: usize = 256;

/// The peer directory: all other members of the ring, and the non-members that have contacted this node.
#[derive(Debug)]
pub struct Directory {
    me: NodeId,
    /// The capacity of each peer's queue.
    bound: usize,
    inner: OrderedMutex<Entries>,
}

/// The state under the directory's lock.
#[derive(Debug, Default)]
struct Entries {
    /// Copied on write, so that senders can use a snapshot without the lock.
    peers: Arc<Peers>,
    /// The members and epoch of the newest ring. The epoch is needed because two threads may adopt rings out of order.
    members: BTreeSet<NodeId>,
    epoch: Epoch,
    /// Peers that have no sender task yet.
    new: Vec<(NodeId, Arc<Peer>)>,
    /// The waker of the task that polls for them.
    waker: Option<Waker>,
}

impl Entries {
    /// Adds or replaces a peer, with an empty queue for `bound` messages. The caller must wake the polling task.
    fn add(&mut self, id: NodeId, address: &str, bound: usize) {
        let queue =
            Queue::weighed(bound, knob!(QUEUE_BYTES), |message: &Message| message.body.bytes());
        let peer = Arc::new(Peer { address: address.to_string(), queue });
        Arc::make_mut(&mut self.peers).insert(id, peer.clone());
        self.new.push((id, peer));
    }
}

impl Directory {
    /// Creates an empty directory. Each peer's queue will hold `bound` messages.
    pub fn new(me: NodeId, bound: usize) -> Self {
        Self { me, bound, inner: OrderedMutex::default() }
    }

    /// Returns a snapshot of the peers.
    pub fn peers(&self) -> Arc<Peers> {
        self.inner.lock().peers.clone()
    }

    /// Adds the members of `ring` as peers. Former members stay until [`Directory::forget`], because they may still
    /// need to learn of the new ring.
    pub fn adopt(&self, ring: &Ring) {
        let waker = {
            let mut inner = self.inner.lock();
            if ring.epoch() < inner.epoch {
                return;
            }

            inner.epoch = ring.epoch();
            inner.members = ring.members().keys().copied().filter(|id| *id != self.me).collect();
            for (id, member) in ring.members().iter().filter(|(id, _)| **id != self.me) {
                let is_known =
                    inner.peers.get(id).is_some_and(|peer| peer.address == member.address);
                if !is_known {
                    inner.add(*id, &member.address, self.bound);
                }
            }
            inner.waker.take()
        };

        if let Some(waker) = waker {
            waker.wake();
        }
    }

    /// Adds a node that contacted this one, so that it can get replies. Returns false if there are too many
    /// non-members.
    pub fn add_contact(&self, id: NodeId, address: &str) -> bool {
        let waker = {
            let mut inner = self.inner.lock();
            if inner.peers.contains_key(&id) {
                return true;
            }
            if inner.peers.len() >= inner.members.len() + MAX_NON_MEMBERS {
                return false;
            }

            inner.add(id, address, self.bound);
            inner.waker.take()
        };

        if let Some(waker) = waker {
            waker.wake();
        }
        true
    }

    /// Handles an unreachable peer. Returns true, and drops its queue, if the caller should stop reconnecting because
    /// the peer is not a member or has a new address.
    pub fn forget(&self, id: NodeId, peer: &Arc<Peer>) -> bool {
        let mut inner = self.inner.lock();
        // A new address replaces the entry, so the caller's peer may no longer be the one in the directory.
        let is_current = inner.peers.get(&id).is_some_and(|held| Arc::ptr_eq(held, peer));
        if is_current && inner.members.contains(&id) {
            return false;
        }

        if is_current {
            Arc::make_mut(&mut inner.peers).remove(&id);
        }
        true
    }

    /// Waits for peers that have no sender task yet, and returns each of them once. Supports one consumer only.
    pub fn poll_new(&self, cx: &mut Context<'_>) -> Poll<Vec<(NodeId, Arc<Peer>)>> {
        let mut inner = self.inner.lock();
        if inner.new.is_empty() {
            inner.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(mem::take(&mut inner.new))
    }
}

/// The peers and the sessions of a node.
#[derive(Debug)]
pub struct Delivery {
    /// The peers.
    pub directory: Directory,
    /// The sessions.
    pub sessions: Sessions,
}

impl Delivery {
    /// Starts with no peers and no sessions. Each peer's queue will hold `bound` messages.
    pub fn new(me: NodeId, bound: usize) -> Self {
        Self { directory: Directory::new(me, bound), sessions: Sessions::default() }
    }

    /// Moves all messages and replies from an outbox to their queues, and wakes the consumers.
    pub fn send(&self, outbox: &mut Outbox) {
        let messages = mem::take(&mut outbox.messages);
        if !messages.is_empty() {
            self.send_messages(messages);
        }

        let replies = mem::take(&mut outbox.replies);
        if !replies.is_empty() {
            self.sessions.answer(replies);
        }
    }

    /// Moves each message to the queue of its recipient.
    fn send_messages(&self, mut messages: Vec<(NodeId, Message)>) {
        let peers = self.directory.peers();

        // Each peer's queue is locked once. The sort is stable, so its messages keep their order.
        messages.sort_by_key(|(to, _)| *to);
        let mut remaining = messages.into_iter();
        while let Some(&(to, _)) = remaining.as_slice().first() {
            // The messages for this peer are at the front. They must be consumed even if it has no queue.
            let count = remaining.as_slice().partition_point(|(peer, _)| *peer == to);
            let for_peer = remaining.by_ref().take(count).map(|(_, message)| message);
            match peers.get(&to) {
                Some(peer) => peer.queue.push_all(for_peer),
                // A non-member that has not contacted this node. The protocols tolerate message loss.
                None => for _lost in for_peer {},
            }
        }
    }
}

/// The number of the first session. Session numbers wrap around.
const FIRST_SESSION: u64 = 1;

/// The reply queues of the open sessions.
#[derive(Debug, Default)]
pub struct Sessions {
    open: OrderedMutex<Open>,
}

/// The state under the lock of the sessions.
#[derive(Debug, Default)]
struct Open {
    /// The reply queues, by session number.
    queues: BTreeMap<u32, Arc<Answers>>,
    /// The number of sessions ever opened.
    opened: u64,
    /// Whether all sessions are signaled to finish, including those that open later.
    draining: bool,
}

/// Consecutive replies to one session.
struct ReplyGroup {
    /// `None` if the session is closed.
    queue: Option<Arc<Answers>>,
    count: usize,
}

/// Returns the session that a reply is for.
fn session_of(reply: &(RequestId, Reply)) -> u32 {
    let (id, _) = reply;
    SessionRequest::of(*id).session
}

impl Sessions {
    /// Opens a session. Numbers are not reused until they wrap around, so a late reply cannot reach the wrong session.
    /// Returns the session's number and its queue, which holds `bound` replies.
    pub fn open(&self, bound: usize) -> (u32, Arc<Answers>) {
        let answers = Arc::new(Queue::new(bound));
        let mut open = self.open.lock();

        // Skip the register machine's number and, after a wraparound, those of sessions that are still open.
        let session = loop {
            let unwrapped = open.opened + knob!(FIRST_SESSION);
            open.opened += 1;
            let session = u32::try_from(unwrapped & u64::from(u32::MAX)).expect("32 bits");
            let is_reserved = Registers::is_own(SessionRequest { session, sequence: 0 }.id());
            if !is_reserved && !open.queues.contains_key(&session) {
                break session;
            }
        };

        // Both under one lock: a concurrent drain either finds this queue, or has already set the flag.
        open.queues.insert(session, answers.clone());
        let draining = open.draining;
        drop(open);

        if draining {
            answers.close();
        }
        (session, answers)
    }

    /// Closes a session.
    pub fn close(&self, session: u32) {
        self.open.lock().queues.remove(&session);
    }

    /// Signals all sessions to finish, including those that open later.
    pub fn drain(&self) {
        let queues: Vec<Arc<Answers>> = {
            let mut open = self.open.lock();
            open.draining = true;
            open.queues.values().cloned().collect()
        };
        for queue in &queues {
            queue.close();
        }
    }

    /// Signals the sessions that are open now to finish, and returns their number.
    pub fn end_all(&self) -> usize {
        let queues: Vec<Arc<Answers>> = self.open.lock().queues.values().cloned().collect();
        for queue in &queues {
            queue.close();
        }
        queues.len()
    }

    /// Stops draining: sessions that open from now on are served normally.
    pub fn resume(&self) {
        self.open.lock().draining = false;
    }

    /// Returns the number of open sessions, and the number ever opened.
    pub fn counts(&self) -> (usize, u64) {
        let open = self.open.lock();
        (open.queues.len(), open.opened)
    }

    /// Delivers replies to their sessions. Replies to a closed session are dropped.
    pub fn answer(&self, mut replies: Vec<(RequestId, Reply)>) {
        // The sort is stable, so a session's replies keep their order.
        replies.sort_by_key(session_of);
        // The queues are looked up first, because none may be locked under the lock of the sessions.
        let groups = self.group_by_session(&replies);

        let mut remaining =
            replies.into_iter().map(|(id, reply)| (SessionRequest::of(id).sequence, reply));
        for ReplyGroup { queue, count } in groups {
            let for_session = remaining.by_ref().take(count);
            match queue {
                Some(queue) => queue.push_all(for_session),
                // Consume the replies, so that the next group starts at its own.
                None => for _unwanted in for_session {},
            }
        }
    }

    /// Returns a group for each session among the replies, which must be sorted by session.
    fn group_by_session(&self, replies: &[(RequestId, Reply)]) -> Vec<ReplyGroup> {
        let open = self.open.lock();
        let mut groups = Vec::new();
        for same_session in replies.chunk_by(|left, right| session_of(left) == session_of(right)) {
            let session = session_of(&same_session[0]);
            let queue = open.queues.get(&session).cloned();
            groups.push(ReplyGroup { queue, count: same_session.len() });
        }
        groups
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::core::ring::RING_SIZE;

    fn ring(count: usize) -> Ring {
        let addresses: Vec<String> = (1..=count).map(|n| format!("h{n}:1")).collect();
        Ring::form(&addresses, 1, RING_SIZE).unwrap()
    }

    fn new(directory: &Directory) -> Vec<(NodeId, Arc<Peer>)> {
        match directory.poll_new(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(new) => new,
            Poll::Pending => Vec::new(),
        }
    }

    fn ids(new: &[(NodeId, Arc<Peer>)]) -> Vec<u32> {
        new.iter().map(|(id, _)| id.0).collect()
    }

    #[test]
    fn directory_yields_members_once_and_forgets_only_non_members() {
        let directory = Directory::new(NodeId(1), 4);
        directory.adopt(&ring(3));
        let peers = new(&directory);
        assert_eq!(ids(&peers), [2, 3]);

        let (id, peer) = &peers[1];
        assert!(!directory.forget(*id, peer), "a member is kept");

        directory.adopt(&ring(2));
        assert_eq!(directory.peers().len(), 2, "a former member may still need the new ring");
        assert!(directory.forget(*id, peer));
        assert_eq!(directory.peers().len(), 1);

        directory.adopt(&ring(3));
        assert_eq!(ids(&new(&directory)), [3], "a returning member gets a new sender");
        assert!(directory.forget(*id, peer), "the old queue is obsolete");
        assert_eq!(directory.peers().len(), 2);
    }

    #[test]
    fn id_ranges_cover_all_requests_across_wraparound() {
        for (first, count) in [(7, 1), (7, 3), (u32::MAX - 1, 2), (u32::MAX - 1, 5)] {
            let at = |sequence| SessionRequest { session: 9, sequence };
            let ranges = at(first).id_ranges(count);
            let contains = |sequence| ranges.iter().any(|range| range.contains(&at(sequence).id()));

            for offset in 0..count {
                assert!(contains(first.wrapping_add(offset)), "{first} {count} {offset}");
            }
            assert!(!contains(first.wrapping_add(count)));
            assert!(!contains(first.wrapping_sub(1)));
        }
    }

    /// When session numbers wrap around, a session that is still open must keep receiving its replies.
    #[test]
    fn session_numbers_skip_open_sessions_after_wraparound() {
        let sessions = Sessions::default();
        let (first, _) = sessions.open(1);
        sessions.open.lock().opened = u64::from(u32::MAX);
        let next = [sessions.open(1).0, sessions.open(1).0];
        assert_eq!(first, 1, "{next:?}");
        assert_eq!(next, [0, 2], "{next:?}");
    }

    #[test]
    fn non_members_are_reachable_and_limited_in_number() {
        let directory = Directory::new(NodeId(1), 4);
        directory.adopt(&ring(2));
        assert!(directory.add_contact(NodeId(2), "elsewhere:1"));
        assert_eq!(directory.peers()[&NodeId(2)].address, "h2:1");

        for id in 3..3 + 256 {
            assert!(directory.add_contact(NodeId(id), "s:1"));
        }
        assert!(!directory.add_contact(NodeId(999), "s:1"));

        new(&directory);
        directory.adopt(&ring(3));
        assert_eq!(ids(&new(&directory)), [3], "the ring's address takes precedence");
        assert_eq!(directory.peers()[&NodeId(3)].address, "h3:1");
    }
}
