//! One membership of a process: waits until the node can serve, reports readiness, follows the node's state in the
//! ring, and finally drains its connections.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, ensure};
use tokio::time::{sleep, timeout};
use tracing::{error, info, warn};

use crate::{
    core::{
        env::Note,
        ring::{MemberState, Ring},
        shard::Shard,
        types::{Epoch, NodeId},
    },
    server::{
        admin::ring,
        cluster::{
            join::{self, Failed},
            membership_log::log_changes,
        },
        config::{
            identity::{Identity, identity},
            settings::Ended,
        },
        host::ports::Standing,
        platform::watch,
        state::{COME_BACK, FIRST_RING, News, Server, duplicates::DuplicateMember},
    },
};

/// Polling interval while the node is not serving, or is no longer a member.
const LOOK_EVERY: Duration = Duration::from_millis(10);
/// A restarted node that has served for this long has learned everything that was decided while it was down.
const HEARS_WITHIN: Duration = Duration::from_secs(2);
/// How long a node stays up after it has left, so that a polling operator sees the result.
const FAREWELL: Duration = Duration::from_secs(1);
/// How long a removed node waits for a handover that makes no progress.
const STUCK: Duration = Duration::from_secs(30);
/// Number of join requests for one `RING JOIN`.
const ASKED: usize = 6;
/// Delay between those requests.
const ASK_AFTER: Duration = Duration::from_millis(500);

/// The way in which a membership ended.
pub enum Over {
    /// The process exits.
    Ended(Ended),
    /// The process rejoins as a new member. It brings its records along if it may hold the only copy of some.
    JoinsAnew { brings_records: bool },
    /// Peers know another process as this member.
    Refused,
    /// The process has become a member of another cluster.
    Joined(Identity),
}

/// The state of one membership.
struct Life<'a, R> {
    server: &'a Arc<Server>,
    ready: &'a mut R,
    /// The last logged reason for not serving.
    waits_for: String,
    /// Whether the node started from an existing journal.
    came_back: bool,
    /// Whether the node started with records.
    had_records: bool,
    /// When the node started serving.
    serves_since: Option<Instant>,
    /// Set once the node is no longer a member.
    out: Option<Out>,
    /// The last ring whose changes were logged.
    ring: Arc<Ring>,
}

/// The progress of a handover. A newer ring counts as progress, because it has other replicas to hand over to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Progress {
    epoch: Epoch,
    /// Slots still to hand over.
    slots: usize,
    /// Records sent, which shows progress within a large slot.
    records: u64,
}

impl Progress {
    /// Describes the outcome of the handover, for the log.
    fn rest(&self, is_released: bool) -> String {
        match self.slots {
            _ if is_released => "complete".to_string(),
            slots => format!("incomplete for {slots} slots; no progress for {} s", STUCK.as_secs()),
        }
    }
}

/// The state of a node that is no longer a member.
struct Out {
    progress: Progress,
    /// When `progress` last changed.
    since: Instant,
    /// Since when the cluster has not needed this node.
    released: Option<Instant>,
}

impl Out {
    /// Returns whether the handover has made no progress for [`HANDOVER_STALL_TIMEOUT`].
    fn is_stuck(&mut self, progress: Progress, now: Instant) -> bool {
        if progress != self.progress {
            (self.progress, self.since) = (progress, now);
        }
        now.duration_since(self.since) >= STUCK
    }
}

/// Runs one membership: waits until the node can serve, serves, and drains when `stop` completes or the membership
/// ends. `is_restart` means that the node started from an existing journal.
pub async fn attend<R: FnMut(SocketAddr, NodeId)>(
    server: &Arc<Server>,
    came_back: bool,
    mut heard: watch::Receiver<News>,
    mut stop: Pin<&mut impl Future<Output = ()>>,
    ready: &mut R,
) -> Result<Over> {
    let mut standing = server.node.ports().standing();
    server.door.set_node(Some(server.clone()));
    let waits_for = String::new();
    let ring = standing.borrow().ring.clone();
    let had_records = server.node.counts().0 > 0;
    let (serves_since, out) = (None, None);
    let mut life =
        Life { server, ready, waits_for, came_back, had_records, serves_since, out, ring };
    let over = loop {
        let News { refused_by, fenced_by, join } = heard.borrow_and_update().clone();
        if let Some(fenced_by) = fenced_by {
            // Without draining: this process must not complete any more requests.
            return Err(DuplicateMember { member: server.node.id(), fenced_by }.into());
        }
        let now = standing.borrow_and_update().clone();
        if life.gives_way(&refused_by) {
            break Over::Refused;
        }
        if let Some(over) = life.follow(&now) {
            break over;
        }
        if let Some(member) = join {
            life.drain().await;
            tokio::select! {
                biased;
                () = &mut stop => return Ok(Over::Ended(Ended::Drained)),
                joined = life.join(&member) => match joined {
                    Ok(identity) => return Ok(Over::Joined(identity)),
                    Err(why) => life.stay(&member, &why),
                },
            }
        }
        life.take_clients(&now);
        let waits = !server.serves() || !now.is_member;
        tokio::select! {
            biased;
            () = &mut stop => {
                server.set_serves(false);
                join::withdraw(server).await;
                break Over::Ended(Ended::Drained);
            }
            heard = heard.changed() => ensure!(heard.is_ok(), "the server was dropped"),
            changed = standing.changed() => ensure!(changed.is_ok(), "the node was dropped"),
            () = sleep(LOOK_EVERY), if waits => {}
        }
    };
    life.drain().await;
    Ok(over)
}

impl<R: FnMut(SocketAddr, NodeId)> Life<'_, R> {
    /// Follows this node's state in the ring. Returns `Some` if the membership has ended.
    fn follow(&mut self, standing: &Standing) -> Option<Over> {
        let me = self.server.node.id();
        let before = std::mem::replace(&mut self.ring, standing.ring.clone());
        log_changes(&before, &standing.ring, me);
        if standing.is_member {
            return None;
        }
        let (progress, now) = (self.progress(standing), Instant::now());
        let out = self.out.get_or_insert_with(|| {
            info!(node = %me, epoch = standing.ring.epoch().0, "no longer a member");
            Out { progress, since: now, released: None }
        });
        let is_stuck = out.is_stuck(progress, now);
        let is_released = self.server.node.is_released();
        out.released = is_released.then(|| out.released.unwrap_or(now));
        let released = out.released;
        // A restarted node may serve briefly before it learns what was decided while it was down.
        let is_news = self.serves_since.is_none_or(|since| now - since < HEARS_WITHIN);
        let last = match standing.ring.gave_up(self.server.links.instance()) {
            true => MemberState::Joining,
            false => standing.last,
        };
        let rest = || progress.rest(is_released);
        match last {
            // No handover is needed, because no acknowledged write depends on this node alone. At every level, an old
            // replica acknowledged it too (on a joint ring, ONE waits for one replica in each set), and that replica
            // keeps it or hands it over.
            MemberState::Joining if self.came_back && is_news => {
                info!(node = %me, "join was cancelled while this node was down; retrying");
                // It may have joined with records salvaged from a corrupt journal.
                Some(Over::JoinsAnew { brings_records: true })
            }
            MemberState::Joining => {
                error!(node = %me, "join was cancelled; start it again to retry");
                Some(Over::Ended(Ended::Cancelled))
            }
            MemberState::Leaving if released.is_some_and(|since| now - since >= FAREWELL) => {
                info!(node = %me, handover = rest(), "left the cluster");
                Some(Over::Ended(Ended::Left))
            }
            // Until it is let go, the others may need its vote.
            MemberState::Leaving if is_stuck && self.server.node.is_let_go() => {
                warn!(node = %me, handover = rest(), "left the cluster");
                Some(Over::Ended(Ended::Left))
            }
            MemberState::Leaving => None,
            MemberState::Active | MemberState::Evicted => {
                if !is_released && !is_stuck {
                    return None;
                }
                warn!(node = %me, handover = rest(), "evicted; rejoining as a new member");
                Some(Over::JoinsAnew { brings_records: !is_released })
            }
        }
    }

    /// Returns whether this process should abandon its id, because peers know another process under it.
    ///
    /// A node that lost its data is rejected before it serves, and yields to any peer. A node with something to lose
    /// yields only if at least as many reject it as do not. Otherwise one node returning with an old directory could
    /// stop a newly bootstrapped cluster.
    fn gives_way(&self, refused_by: &BTreeSet<NodeId>) -> bool {
        let has_served = self.serves_since.is_some_and(|since| since.elapsed() >= HEARS_WITHIN);
        if refused_by.is_empty() || !(has_served || self.had_records) {
            return !refused_by.is_empty();
        }
        let ring = self.server.node.ring();
        // A non-member's knowledge is outdated, unless this is the first ring: then the cluster may have moved on.
        let counts = |id: &&NodeId| ring.epoch() == FIRST_RING || ring.members().contains_key(id);
        let stay = ring.members().keys().filter(|id| !refused_by.contains(id)).count();
        refused_by.iter().filter(counts).count() >= stay
    }

    fn progress(&self, standing: &Standing) -> Progress {
        let mut notes = self.server.node.ports().notes();
        let records = notes.find(|(note, _)| *note == Note::RecordHandedOver);
        Progress {
            epoch: standing.ring.epoch(),
            slots: self.server.node.moving().1,
            records: records.map_or(0, |(_, count)| count),
        }
    }

    /// Starts serving clients once a majority is connected and the clock is measured. A process that a majority has
    /// accepted will not be rejected later, and one with an unmeasured clock would have to reject writes.
    fn take_clients(&mut self, standing: &Standing) {
        if self.server.serves() || !standing.is_member {
            return;
        }
        let server = self.server;
        if server.may_have_grown() {
            let (me, wait) = (server.node.id(), COME_BACK);
            return self.wait_for(format!(
                "{me} is alone in its first ring; waiting {wait:?} for peers, in case it restarted and the cluster has grown"
            ));
        }
        let (there, members) = server.links.deciding(&standing.ring);
        let majority = members / 2 + 1;
        if there < majority {
            let others = server.links.others();
            let others = match others.is_empty() {
                true => String::new(),
                false => format!(
                    "; {} restarted without the earlier data. If it is serving clients, this data \
                     directory belongs to an earlier cluster: move it away, and start with an empty one",
                    others.join(", ")
                ),
            };
            return self.wait_for(format!(
                "waiting for peers: {there} of {members} members are reachable, {majority} are needed{others}"
            ));
        }
        let mut shards = 0..server.node.shards();
        if !shards.all(|shard| server.node.inspect(shard, Shard::has_measured_clocks)) {
            let why = "waiting to compare this node's clock with its peers'";
            return self.wait_for(why.into());
        }
        server.set_serves(true);
        self.serves_since = Some(Instant::now());
        let address = server.door.client_address;
        info!(node = %server.node.id(), %address, "serving clients");
        (self.ready)(address, server.node.id());
    }

    /// Logs why the node is not serving, unless the reason is unchanged.
    fn wait_for(&mut self, what: String) {
        if what != self.waits_for {
            info!(reason = what, "not serving yet");
            self.waits_for = what;
        }
    }

    /// Stops serving, and waits for requests in flight for as long as one can take.
    async fn drain(&mut self) {
        let server = self.server;
        // Serve no new clients while the existing ones drain.
        server.set_serves(false);
        let sessions = server.node.ports().sessions();
        info!(open = sessions.counts().0, "draining client connections");
        sessions.drain();
        let request = server.settings.node.request_timeout.duration();
        let gone = async {
            while sessions.counts().0 > 0 {
                sleep(Duration::from_millis(5)).await;
            }
        };
        if timeout(2 * request + Duration::from_millis(500), gone).await.is_err() {
            warn!(open = sessions.counts().0, "drain timed out; closing client connections");
        }
    }

    /// Joins another cluster through `member`, provided that this node holds no data.
    async fn join(&self, member: &str) -> Result<Identity> {
        ring::has_nothing_to_lose(self.server)?;
        // No cluster id: the request is meant for another cluster.
        let join = self.server.settings.join(self.server.client.clone(), None);
        for _ in 0..ASKED {
            match join::ask(&join, member).await {
                Ok(Some(ring)) => {
                    // Check again: an operation that started before the drain may have completed since.
                    ring::has_nothing_to_lose(self.server).map_err(|why| {
                        anyhow!(
                            "{why}; run `orrery cancel` in the other cluster to cancel the join"
                        )
                    })?;
                    return identity(ring, join.instance);
                }
                // The member may have replied immediately, so wait before retrying.
                Ok(None) => sleep(ASK_AFTER).await,
                Err(Failed::Refused(why) | Failed::Stranger(why) | Failed::Other(why)) => {
                    return Err(why);
                }
            }
        }
        Err(anyhow!("timed out waiting for the other cluster to decide"))
    }

    /// Records a failed join, and resumes serving in the current cluster.
    fn stay(&mut self, member: &str, why: &anyhow::Error) {
        error!(member = %member, error = format!("{why:#}"), "failed to join another cluster");
        *self.server.join_error.lock() = Some(format!("cannot join through {member}: {why:#}"));
        self.server.news.send_modify(|news| news.join = None);
        self.server.node.ports().sessions().resume();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_evicted_node_goes_on_as_long_as_something_moves() {
        let start = Instant::now();
        let first = Progress { epoch: Epoch(3), slots: 9, records: 0 };
        let mut out = Out { progress: first, since: start, released: None };
        let moves = [
            Progress { slots: 8, ..first },
            Progress { slots: 8, records: 1, ..first },
            Progress { slots: 8, records: 1, epoch: Epoch(4) },
            Progress { slots: 9, records: 1, epoch: Epoch(4) },
        ];
        let mut now = start;
        for progress in moves {
            now += STUCK - Duration::from_millis(1);
            assert!(!out.is_stuck(progress, now));
        }
        now += STUCK - Duration::from_millis(1);
        assert!(!out.is_stuck(moves[3], now));
        now += Duration::from_millis(1);
        assert!(out.is_stuck(moves[3], now), "no progress for the entire timeout");
    }
}
