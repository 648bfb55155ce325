//! One membership of a process: waits until the node can serve, reports readiness, follows the node's state in the
//! ring, and finally drains its connections.
//!
//! A node that is removed from the ring sends its records to their new replicas: the *handover*. It is
//! *released* once that is complete and a majority knows of the removal. A process is *fenced* if a peer
//! finds that it duplicates another.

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
        env::Counter,
        ring::{MemberState, Placement, Ring},
        shard::Shard,
        types::{Epoch, NodeId},
    },
    server::{
        admin::ring,
        cluster::{
            join::{self, Candidate},
            joiner::{self, JoinError},
            membership_log::log_changes,
        },
        config::{
            identity::{Identity, identity},
            settings::Ended,
        },
        platform::watch,
        shared::{
            member_events::MemberEvents, membership::Membership, peers::duplicates::DuplicateMember,
        },
        state::{FIRST_RING, RECONNECT_WINDOW, Server},
    },
};

/// Polling interval while the node is not serving, or is no longer a member.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A restarted node that has served for this long has learned everything that was decided while it was down.
const CATCH_UP_TIME: Duration = Duration::from_secs(2);
/// How long a node stays up after it has left, so that a polling operator sees the result.
const LINGER_AFTER_LEAVE: Duration = Duration::from_secs(1);
/// How long a removed node waits for a handover that makes no progress.
const HANDOVER_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Number of join requests for one `RING JOIN`.
const JOIN_ATTEMPTS: usize = 6;
/// Delay between those requests.
const JOIN_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Polling interval while the connections drain.
const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// How long a drain waits beyond twice the request timeout.
const DRAIN_MARGIN: Duration = Duration::from_millis(500);

/// The way in which a membership ended.
pub enum MemberExit {
    /// The process exits.
    Ended(Ended),
    /// The process rejoins as a new member. It brings its records along if it may hold the only copy of some.
    Rejoin { brings_records: bool },
    /// Peers know another process as this member.
    Refused,
    /// The process has become a member of another cluster.
    Joined(Identity),
}

/// The state of one membership.
struct MemberRun<'a, R> {
    server: &'a Arc<Server>,
    /// Called with the client address and the member id when the node starts serving.
    ready: &'a mut R,
    /// The last logged reason for not serving.
    wait_reason: String,
    /// Whether the node started from an existing journal.
    is_restart: bool,
    /// Whether the node started with records.
    had_records: bool,
    /// When the node started serving.
    serves_since: Option<Instant>,
    /// Set once the node is no longer a member.
    removal: Option<Removal>,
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
    fn outcome(&self, is_released: bool) -> String {
        if is_released {
            return "complete".to_string();
        }
        let seconds = HANDOVER_STALL_TIMEOUT.as_secs();
        format!("incomplete for {} slots; no progress for {seconds} s", self.slots)
    }
}

/// The state of a node that is no longer a member.
struct Removal {
    progress: Progress,
    /// When `progress` last changed.
    since: Instant,
    /// Since when the cluster has not needed this node.
    released: Option<Instant>,
}

impl Removal {
    /// Records the current progress, and returns whether there has been none for [`HANDOVER_STALL_TIMEOUT`].
    fn is_stuck(&mut self, progress: Progress, now: Instant) -> bool {
        if progress != self.progress {
            self.progress = progress;
            self.since = now;
        }
        fires!(HANDOVER_STALL_TIMEOUT, now.duration_since(self.since) >= HANDOVER_STALL_TIMEOUT)
    }

    /// Records whether the node is released, and returns whether it has been for [`LINGER_AFTER_LEAVE`] without
    /// interruption.
    fn has_lingered(&mut self, is_released: bool, now: Instant) -> bool {
        if !is_released {
            self.released = None;
            return false;
        }

        let released_at = *self.released.get_or_insert(now);
        now - released_at >= LINGER_AFTER_LEAVE
    }
}

/// Runs one membership: waits until the node can serve, serves, and drains when `stop` completes or the membership
/// ends. `is_restart` means that the node started from an existing journal.
pub async fn run<R: FnMut(SocketAddr, NodeId)>(
    server: &Arc<Server>,
    is_restart: bool,
    mut events: watch::Receiver<MemberEvents>,
    mut stop: Pin<&mut impl Future<Output = ()>>,
    ready: &mut R,
) -> Result<MemberExit> {
    let mut membership = server.node.ports().membership();
    server.process.set_node(Some(server.clone()));

    let ring = membership.borrow().ring.clone();
    let (records, _) = server.node.counts();
    let mut member_run = MemberRun {
        server,
        ready,
        wait_reason: String::new(),
        is_restart,
        had_records: records > 0,
        serves_since: None,
        removal: None,
        ring,
    };

    let exit = loop {
        let MemberEvents { refused_by, fenced_by, join, .. } = events.borrow_and_update().clone();
        if let Some(fenced_by) = fenced_by {
            // Without draining: this process must not complete any more requests.
            return Err(DuplicateMember { member: server.node.id(), fenced_by }.into());
        }

        let current = membership.borrow_and_update().clone();
        if member_run.should_yield(&refused_by) {
            break MemberExit::Refused;
        }
        if let Some(exit) = member_run.follow(&current) {
            break exit;
        }

        // `RING JOIN` needs a node without data, so the clients must stop writing first.
        if let Some(member) = join {
            member_run.drain().await;
            tokio::select! {
                biased;
                () = &mut stop => return Ok(MemberExit::Ended(Ended::Drained)),
                joined = member_run.join(&member) => match joined {
                    Ok(identity) => return Ok(MemberExit::Joined(identity)),
                    Err(error) => member_run.abort_join(&member, &error),
                },
            }
        }

        member_run.serve_if_ready(&current);

        // Neither channel signals a measured clock or the progress of a handover.
        let must_poll = !server.serves() || !current.is_member;
        tokio::select! {
            biased;
            () = &mut stop => {
                server.set_serves(false);
                join::withdraw(server).await;
                break MemberExit::Ended(Ended::Drained);
            }
            events = events.changed() => ensure!(events.is_ok(), "the server was dropped"),
            changed = membership.changed() => ensure!(changed.is_ok(), "the node was dropped"),
            () = sleep(POLL_INTERVAL), if must_poll => fires!(POLL_INTERVAL),
        }
    };

    member_run.drain().await;
    Ok(exit)
}

impl<R: FnMut(SocketAddr, NodeId)> MemberRun<'_, R> {
    /// Follows this node's state in the ring. Returns `Some` if the membership has ended.
    fn follow(&mut self, membership: &Membership) -> Option<MemberExit> {
        let me = self.server.node.id();
        let before = std::mem::replace(&mut self.ring, membership.ring.clone());
        log_changes(&before, &membership.ring, me);
        if membership.is_member {
            return None;
        }

        self.follow_removal(membership)
    }

    /// Follows the handover of a node that is no longer a member. Returns `Some` once it may exit or rejoin.
    fn follow_removal(&mut self, membership: &Membership) -> Option<MemberExit> {
        let me = self.server.node.id();
        let progress = self.progress(membership);
        let now = Instant::now();
        let removal = self.removal.get_or_insert_with(|| {
            info!(node = %me, epoch = membership.ring.epoch().0, "no longer a member");
            Removal { progress, since: now, released: None }
        });

        let is_stuck = removal.is_stuck(progress, now);
        let is_released = self.server.node.is_released();
        let has_lingered = removal.has_lingered(is_released, now);

        // A restarted node may serve briefly before it learns what was decided while it was down.
        let has_caught_up = self
            .serves_since
            .is_some_and(|since| fires!(CATCH_UP_TIME, now - since >= CATCH_UP_TIME));

        // The state in which the node was removed decides what it does next.
        let last_state = if membership.ring.is_join_cancelled(self.server.links.instance()) {
            MemberState::Joining
        } else {
            membership.last
        };

        let outcome = || progress.outcome(is_released);
        match last_state {
            // No handover is needed, because no acknowledged write depends on this node alone. At every level, an old
            // replica acknowledged it too (on a joint ring, ONE waits for one replica in each set), and that replica
            // keeps it or hands it over.
            MemberState::Joining if self.is_restart && !has_caught_up => {
                info!(node = %me, "join was cancelled while this node was down; retrying");
                // It may have joined with records salvaged from a corrupt journal.
                Some(MemberExit::Rejoin { brings_records: true })
            }
            MemberState::Joining => {
                error!(node = %me, "join was cancelled; start it again to retry");
                Some(MemberExit::Ended(Ended::Cancelled))
            }

            MemberState::Leaving if has_lingered => {
                fires!(LINGER_AFTER_LEAVE);
                info!(node = %me, handover = outcome(), "left the cluster");
                Some(MemberExit::Ended(Ended::Left))
            }
            // A stuck handover is abandoned only once a majority knows of the removal. Until then they may need its vote.
            MemberState::Leaving if is_stuck && self.server.node.is_removal_confirmed() => {
                warn!(node = %me, handover = outcome(), "left the cluster");
                Some(MemberExit::Ended(Ended::Left))
            }
            MemberState::Leaving => None,

            MemberState::Active | MemberState::Evicted => {
                if !is_released && !is_stuck {
                    return None;
                }
                warn!(node = %me, handover = outcome(), "evicted; rejoining as a new member");
                Some(MemberExit::Rejoin { brings_records: !is_released })
            }
        }
    }

    /// Returns whether this process should abandon its id, because peers know another process under it.
    ///
    /// A node that lost its data is rejected before it serves, and yields to any peer. A node with something to lose
    /// yields only if at least as many reject it as do not. Otherwise one node returning with an old directory could
    /// stop a newly bootstrapped cluster.
    fn should_yield(&self, refused_by: &BTreeSet<NodeId>) -> bool {
        let has_served = self.serves_since.is_some_and(|since| since.elapsed() >= CATCH_UP_TIME);
        if refused_by.is_empty() {
            return false;
        }
        if !has_served && !self.had_records {
            return true;
        }

        let ring = self.server.node.ring();
        // Rejections by non-members are ignored, because their knowledge is outdated. On the first ring they count,
        // because the cluster may have grown without this node knowing.
        let rejecting = if ring.epoch() == FIRST_RING {
            refused_by.len()
        } else {
            ring.members().keys().filter(|id| refused_by.contains(id)).count()
        };
        let accepting = ring.members().keys().filter(|id| !refused_by.contains(id)).count();
        rejecting >= accepting
    }

    /// Measures how far the handover has come.
    fn progress(&self, membership: &Membership) -> Progress {
        let (_, slots_to_hand_over) = self.server.node.moving();
        Progress {
            epoch: membership.ring.epoch(),
            slots: slots_to_hand_over,
            records: self.server.node.ports().counter(Counter::RecordHandedOver),
        }
    }

    /// Starts serving clients once a majority is connected and the clock is measured. A process that a majority has
    /// accepted will not be rejected later, and one with an unmeasured clock would have to reject writes.
    fn serve_if_ready(&mut self, membership: &Membership) {
        if self.server.serves() || !membership.is_member {
            return;
        }

        let server = self.server;
        if server.may_have_grown() {
            let me = server.node.id();
            let wait = RECONNECT_WINDOW;
            return self.log_wait_reason(format!(
                "{me} is alone in its first ring; waiting {wait:?} for peers, in case it restarted and the cluster has grown"
            ));
        }

        let (reachable, members) = server.links.voter_counts(&membership.ring);
        // At a first start, any founder may know an earlier process under this id, whose data this one lacks.
        let is_first_start = !self.is_restart && membership.ring.epoch() == FIRST_RING;
        let needed = if is_first_start { members } else { members / 2 + 1 };
        if reachable < needed {
            let advice = restarted_peers_advice(server);
            return self.log_wait_reason(format!(
                "waiting for peers: {reachable} of {members} members are reachable, {needed} are needed{advice}"
            ));
        }

        let mut shards = 0..server.node.shards();
        if !shards.all(|shard| server.node.inspect(shard, Shard::has_measured_clocks)) {
            let reason = "waiting to compare this node's clock with its peers'";
            return self.log_wait_reason(reason.into());
        }

        server.set_serves(true);
        self.serves_since = Some(Instant::now());
        let address = server.process.client_address;
        info!(node = %server.node.id(), %address, "serving clients");
        (self.ready)(address, server.node.id());
    }

    /// Logs why the node is not serving, unless the reason is unchanged.
    fn log_wait_reason(&mut self, reason: String) {
        if reason != self.wait_reason {
            info!(reason = reason, "not serving yet");
            self.wait_reason = reason;
        }
    }

    /// Stops serving, and waits for requests in flight for as long as one can take.
    async fn drain(&mut self) {
        let server = self.server;
        // Serve no new clients while the existing ones drain.
        server.set_serves(false);
        let sessions = server.node.ports().sessions();
        let open_sessions = || {
            let (open, _ever_opened) = sessions.counts();
            open
        };
        info!(open = open_sessions(), "draining client connections");
        sessions.drain();

        let request_timeout = server.settings.node.request_timeout.duration();
        let drained = async {
            while open_sessions() > 0 {
                sleep(DRAIN_POLL_INTERVAL).await;
            }
        };
        if timeout(2 * request_timeout + DRAIN_MARGIN, drained).await.is_err() {
            warn!(open = open_sessions(), "drain timed out; closing client connections");
        }
    }

    /// Joins another cluster through `member`, provided that this node holds no data.
    async fn join(&self, member: &str) -> Result<Identity> {
        ring::check_can_join(self.server)?;

        // No cluster id: the request is meant for another cluster.
        let candidate = Candidate::new(&self.server.process, None, &Placement::default());
        for _ in 0..JOIN_ATTEMPTS {
            match joiner::request_join(&self.server.process, &candidate, member).await {
                Ok(Some(ring)) => {
                    // Check again: an operation that started before the drain may have completed since.
                    ring::check_can_join(self.server).map_err(|error| {
                        anyhow!(
                            "{error}; run `orrery cancel` in the other cluster to cancel the join"
                        )
                    })?;
                    return identity(ring, candidate.join.instance);
                }
                // The member may have replied immediately, so wait before retrying.
                Ok(None) => sleep(JOIN_RETRY_INTERVAL).await,
                Err(
                    JoinError::Refused(error)
                    | JoinError::Incompatible(error)
                    | JoinError::Other(error),
                ) => {
                    return Err(error);
                }
            }
        }
        Err(anyhow!("timed out waiting for the other cluster to decide"))
    }

    /// Records a failed join, and resumes serving in the current cluster.
    fn abort_join(&mut self, member: &str, error: &anyhow::Error) {
        error!(member = %member, error = format!("{error:#}"), "failed to join another cluster");
        self.server.events.abort_join(format!("cannot join through {member}: {error:#}"));
        self.server.node.ports().sessions().resume();
    }
}

/// Returns a clause about the peers that restarted without their data. It is empty if there are none.
fn restarted_peers_advice(server: &Server) -> String {
    let restarted = server.links.restarted();
    if restarted.is_empty() {
        return String::new();
    }

    format!(
        "; {} restarted without the earlier data. If it is serving clients, this data \
         directory belongs to an earlier cluster: move it away, and start with an empty one",
        restarted.join(", ")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handover_is_stuck_only_without_progress() {
        let start = Instant::now();
        let first = Progress { epoch: Epoch(3), slots: 9, records: 0 };
        let mut removal = Removal { progress: first, since: start, released: None };
        let moves = [
            Progress { slots: 8, ..first },
            Progress { slots: 8, records: 1, ..first },
            Progress { slots: 8, records: 1, epoch: Epoch(4) },
            Progress { slots: 9, records: 1, epoch: Epoch(4) },
        ];

        let mut now = start;
        for progress in moves {
            now += HANDOVER_STALL_TIMEOUT - Duration::from_millis(1);
            assert!(!removal.is_stuck(progress, now));
        }

        now += HANDOVER_STALL_TIMEOUT - Duration::from_millis(1);
        assert!(!removal.is_stuck(moves[3], now));
        now += Duration::from_millis(1);
        assert!(removal.is_stuck(moves[3], now), "no progress for the entire timeout");
    }
}
