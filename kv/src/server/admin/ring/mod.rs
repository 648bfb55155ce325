//! The `RING` command: reports this node's ring, and starts an operator's membership changes.
//!
//! A member that *leaves* hands over its data first, while one that is *evicted* is presumed dead. The ring is
//! *joint* while a change is in progress. Most commands only propose a change, so `OK` does not mean that it has
//! completed.

mod blocker;
mod reconfigure;
mod report;
mod zones;

use std::{collections::BTreeSet, fmt, sync::Arc, time::Instant};

use tracing::{info, warn};

use self::reconfigure::ReconfigureError;
pub(in crate::server) use self::report::{blocker, describe};
use crate::{
    core::{
        detector::Health,
        ring::{Change, ChangeError, MemberState, Ring, Zone},
        types::NodeId,
    },
    resp::{
        codec::args::Args,
        command::{
            RingCommand,
            reconfigure::{RaiseLimits, Rebalance, parse_zone},
        },
        table::verb::AdminVerb,
    },
    server::{
        cluster::{capacity, join::evict_if_admitted},
        config::settings::NOT_A_MEMBER_YET,
        state::Server,
    },
};

/// The reason why a `RING` command was rejected. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum RingError {
    /// This node is no longer a member.
    #[error("{me} is no longer a member; connect to a member{}", such_as(.other))]
    NotMember {
        /// This node.
        me: NodeId,
        /// The client address of a member, if one is known.
        other: Option<String>,
    },
    /// This process has not joined a ring yet.
    #[error("{NOT_A_MEMBER_YET}")]
    NotJoinedYet,
    /// The ring does not allow the change.
    #[error(transparent)]
    NotAllowed(#[from] ChangeError),
    /// The eviction would remove every member.
    #[error("cannot evict every member; at least one must remain")]
    EvictsAll,
    /// A member to be evicted is responding.
    #[error(
        "{node} seems alive: {suggestion}; nothing was done. If it is down, retry in a few seconds. To evict it anyway, \
         use --force (RING EVICT {node} FORCE); it then hands over less data, and rejoins"
    )]
    SeemsAlive {
        /// The member.
        node: NodeId,
        /// The operation that the operator probably intended.
        suggestion: Suggestion,
    },
    /// A forced eviction names the node that received it.
    #[error("{0} received this command, so it is not lost; connect to a member that will remain")]
    EvictsSelf(NodeId),
    /// A rebalance or a change of limits was rejected.
    #[error("{0}; nothing was changed")]
    Reconfigure(#[from] ReconfigureError),
    /// The remaining members lack the memory to take over from a leaving or an evicted one.
    #[error("{reason}; nothing was changed; {advice}")]
    NoRoom {
        /// The member, its peak and its limit.
        reason: String,
        /// The steps that free enough memory.
        advice: String,
    },
    /// The zone has no members.
    #[error("no member is in zone {0}; nothing was changed")]
    NoZone(Zone),
    /// The address to join is this node's own.
    #[error("{member} is {me} itself; give the peer address of another member")]
    JoinsSelf {
        /// This node.
        me: NodeId,
        /// The address that was given.
        member: String,
    },
    /// This node has peers or data, so it cannot join another cluster.
    #[error("{why}; start an empty node with --join {member}")]
    WouldLose {
        /// The obstacle.
        why: WouldLose,
        /// The peer address of a member of the other cluster.
        member: String,
    },
}

/// Formats the end of the `NotMember` message, which is empty if no address is known.
fn such_as(other: &Option<String>) -> String {
    other.as_ref().map_or(String::new(), |at| format!(", such as the one at {at}"))
}

/// The probable intent of an operator who evicts a live member.
#[derive(Debug)]
pub enum Suggestion {
    /// To cancel its join.
    Cancel,
    /// Nothing: it is already leaving.
    AlreadyLeaving,
    /// To make it leave.
    Leave(NodeId),
}

impl fmt::Display for Suggestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Suggestion::Cancel => f.write_str("use `orrery cancel` to cancel its join"),
            Suggestion::AlreadyLeaving => {
                f.write_str("it is already leaving, and handing over its data")
            }
            Suggestion::Leave(node) => {
                write!(f, "use `orrery leave {node}`, so that it hands over its data")
            }
        }
    }
}

/// The reason why a node cannot join another cluster.
#[derive(Debug, thiserror::Error)]
pub enum WouldLose {
    /// Its ring has other members.
    #[error("{me} is in a ring with {others} other members; run `orrery leave` first")]
    Others {
        /// The node.
        me: NodeId,
        /// The number of other members.
        others: usize,
    },
    /// It holds records.
    #[error("{me} holds {all} records (including tombstones), which would be lost")]
    Records {
        /// The node.
        me: NodeId,
        /// The number of records, including tombstones.
        all: usize,
    },
}

/// Runs a `RING` command, and returns the text of the reply.
///
/// # Errors
///
/// The command was rejected, and nothing was changed.
pub fn run(server: &Arc<Server>, command: &RingCommand<'_>) -> Result<String, RingError> {
    let ring = server.node.ring();
    match command {
        RingCommand::Show => Ok(format!("{:#}", report::reply(server, &ring))),
        RingCommand::Leave(node) => leave(server, &ring, &[*node]),
        RingCommand::Evict { nodes, force, accept_loss: true } => {
            accept_loss(server, &ring, nodes, *force)
        }
        RingCommand::Evict { nodes, force, accept_loss: false } => {
            evict(server, &ring, nodes, *force)
        }
        RingCommand::Cancel => cancel(server, &ring),
        RingCommand::Join(member) => join(server, member),
    }
}

/// Parses and runs a subcommand that [`RingCommand`] does not cover. Returns its report, if it has one.
pub(in crate::server) fn run_admin(
    server: &Server,
    verb: AdminVerb,
    args: Args<'_>,
) -> Result<Option<String>, String> {
    let message = |error: RingError| error.to_string();
    match verb {
        AdminVerb::RingUpgrade => upgrade(server).map_err(message)?,
        AdminVerb::RingLeaveZone => leave_zone(server, parse_zone(args)?).map_err(message)?,
        AdminVerb::RingLimits => {
            let request = RaiseLimits::parse(args)?;
            raise_limits(server, request).map_err(message)?;
        }
        AdminVerb::RingRebalance => {
            let request = Rebalance::parse(args)?;
            return rebalance(server, &request).map(Some).map_err(message);
        }
    }
    Ok(None)
}

/// Checks that this node is a member, because only members can propose changes.
fn check_is_member(server: &Server, ring: &Ring) -> Result<(), RingError> {
    let me = server.node.id();
    if ring.members().contains_key(&me) {
        return Ok(());
    }

    let mut addresses = ring.members().values().map(|member| member.client.as_str());
    let other = addresses.find(|address| !address.is_empty());
    Err(RingError::NotMember { me, other: other.map(str::to_string) })
}

/// Runs `RING UPGRADE`. It has nothing to propose, because [the members do that](crate::server::cluster::migration).
///
/// # Errors
///
/// This node is not a member.
pub fn upgrade(server: &Server) -> Result<(), RingError> {
    check_is_member(server, &server.node.ring())
}

/// Runs `RING REBALANCE`, and returns its plan as JSON.
///
/// # Errors
///
/// The command was rejected, and nothing was changed.
pub fn rebalance(server: &Server, request: &Rebalance) -> Result<String, RingError> {
    let ring = server.node.ring();
    check_is_member(server, &ring)?;
    Ok(format!("{:#}", reconfigure::rebalance(server, &ring, request)?))
}

/// Runs `RING LIMITS`.
///
/// # Errors
///
/// The command was rejected, and nothing was changed.
pub fn raise_limits(server: &Server, request: RaiseLimits) -> Result<(), RingError> {
    let ring = server.node.ring();
    check_is_member(server, &ring)?;
    Ok(reconfigure::raise_limits(server, &ring, request)?)
}

/// Runs `RING LEAVE-ZONE`, which decommissions all members of a zone in one change.
///
/// # Errors
///
/// The command was rejected, and nothing was changed.
pub fn leave_zone(server: &Server, zone: Zone) -> Result<(), RingError> {
    let ring = server.node.ring();
    let members = members_in(&ring, &zone);
    if members.is_empty() {
        return Err(RingError::NoZone(zone));
    }
    leave(server, &ring, &members).map(drop)
}

fn members_in(ring: &Ring, zone: &Zone) -> Vec<NodeId> {
    ring.states().keys().filter(|id| ring.zone_of(*id) == Some(zone)).collect()
}

/// Proposes that these members leave together. `nodes` must not be empty.
fn leave(server: &Server, ring: &Ring, nodes: &[NodeId]) -> Result<String, RingError> {
    check_is_member(server, ring)?;
    let changes = check_leaves(ring, nodes)?;

    if let Err(overflow) = capacity::check_removals(server, ring, &changes) {
        let mut advice = capacity::advice(ring, &overflow);
        // The members that stay in a zone take over the leaver's data, so removing the entire zone may fit where this did not.
        if let Some(zone) = ring.zone_of(nodes[0])
            && let Ok(all) = check_leaves(ring, &members_in(ring, zone))
            && capacity::check_removals(server, ring, &all).is_ok()
        {
            advice += &format!("; to remove the entire zone, run `orrery leave --zone {zone}`");
        }
        return Err(RingError::NoRoom { reason: capacity::explain(&overflow), advice });
    }

    let is_forced = false;
    server.node.propose_removals(changes, is_forced);
    Ok("OK".into())
}

/// Returns the leaves of these members, if the ring allows them together.
fn check_leaves(ring: &Ring, nodes: &[NodeId]) -> Result<BTreeSet<Change>, ChangeError> {
    let changes: BTreeSet<Change> = nodes.iter().copied().map(Change::Leave).collect();
    for change in &changes {
        ring.allows(change)?;
    }

    // The ring has checked each leave on its own. Several together must also leave enough replicas.
    // `is_new` means that a member is still in the ring after the change in progress.
    let staying = ring.states().iter().filter(|(id, state)| state.is_new() && !nodes.contains(id));
    let stay = staying.count();
    if nodes.len() > 1 && stay < ring.replication() {
        return Err(ChangeError::TooFew { stay, replication: ring.replication() });
    }
    Ok(changes)
}

/// Proposes to evict these members. `force` skips the checks that they are down and that their data fits elsewhere.
fn evict(server: &Server, ring: &Ring, nodes: &[NodeId], force: bool) -> Result<String, RingError> {
    check_is_member(server, ring)?;
    let changes: BTreeSet<Change> = nodes.iter().copied().map(Change::Evict).collect();
    for change in &changes {
        ring.allows(change)?;
    }
    if ring.members().keys().all(|id| nodes.contains(id)) {
        return Err(RingError::EvictsAll);
    }

    if !force {
        // Members that are already being evicted passed this check earlier.
        let newly_evicted = nodes.iter().filter(|node| !ring.reflects(&Change::Evict(**node)));
        check_not_alive(server, ring, newly_evicted)?;

        if let Err(overflow) = capacity::check_removals(server, ring, &changes) {
            let dead = nodes.iter().copied().collect();
            let advice = capacity::eviction_advice(ring, &dead, &overflow) + ", or use --force";
            return Err(RingError::NoRoom { reason: capacity::explain(&overflow), advice });
        }
    }

    server.node.propose_removals(changes, force);
    Ok("OK".into())
}

/// Checks that none of `nodes` is alive. Evicting a live member is rarely intended: it does not hand over the data that
/// only it holds, and then rejoins.
fn check_not_alive<'a>(
    server: &Server,
    ring: &Ring,
    nodes: impl IntoIterator<Item = &'a NodeId>,
) -> Result<(), RingError> {
    let health = server.node.health();
    let is_alive = |node: &NodeId| {
        // Check the link too: it closes as soon as a process exits, while the failure detector needs seconds.
        let is_responding = health.get(node) == Some(&Health::Alive) && server.links.is_up(*node);
        *node == server.node.id() || is_responding
    };

    let Some(alive) = nodes.into_iter().find(|node| is_alive(node)) else { return Ok(()) };
    let suggestion = match ring.members().get(alive).map(|member| member.state) {
        Some(MemberState::Joining) => Suggestion::Cancel,
        Some(MemberState::Leaving) => Suggestion::AlreadyLeaving,
        Some(MemberState::Active | MemberState::Evicted) | None => Suggestion::Leave(*alive),
    };
    Err(RingError::SeemsAlive { node: *alive, suggestion })
}

/// Cancels the change in progress, and the joins that are queued at this node.
fn cancel(server: &Arc<Server>, ring: &Ring) -> Result<String, RingError> {
    check_is_member(server, ring)?;
    let change = Change::Cancel(ring.epoch());
    let allowed = ring.allows(&change);

    // An instance identifies a joiner's process, which has no node id before it is admitted.
    let is_member = |instance| ring.members().values().any(|member| member.instance == instance);
    let joins = server.pending_joins.cancel_all(is_member, Instant::now());

    let mut cancelled = Vec::new();
    match &allowed {
        Ok(()) => {
            server.node.change(change);
            cancelled.push(format!("the change of epoch {}", ring.epoch().0));
        }
        // The command fails only if there is nothing at all to cancel.
        Err(error) if joins.is_empty() => return Err(error.clone().into()),
        Err(_) => {}
    }

    for (instance, address) in joins {
        info!(%address, "operator cancelled a pending join");
        cancelled.push(format!("the join of the process at {address}"));
        // The join may already have been proposed, and so may still be decided.
        server.spawn(evict_if_admitted(server.clone(), instance));
    }
    Ok(format!("OK, cancelled: {}", cancelled.join(", ")))
}

/// Forces an eviction without consensus, because the members needed for it are permanently lost.
fn accept_loss(
    server: &Server,
    ring: &Ring,
    nodes: &[NodeId],
    force: bool,
) -> Result<String, RingError> {
    check_is_member(server, ring)?;
    let me = server.node.id();
    if nodes.contains(&me) {
        return Err(RingError::EvictsSelf(me));
    }

    let forced = ring.forced(me, &nodes.iter().copied().collect())?;
    if !force {
        check_not_alive(server, ring, nodes)?;
    }

    let evicted = nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let remaining = forced.members().keys().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let message = format!(
        "ring {} without {evicted} is in force at {me}; its members: {remaining}. Data that only {evicted} held is lost, \
         possibly including acknowledged writes. Reads may miss other writes until the remaining members \
         complete anti-entropy. Never start {evicted} again with an old ring: such members could still agree \
         on a ring of their own. New nodes may join",
        forced.epoch().0,
    );

    warn!(
        epoch = forced.epoch().0,
        evicted = %evicted,
        members = %remaining,
        "operator forced an eviction; data held only by the evicted members is lost, and they must never be restarted \
         with their old data"
    );
    server.node.install(forced.into());
    Ok(message)
}

/// Runs `RING JOIN`, which moves this empty node to the cluster of the member at this peer address.
fn join(server: &Server, member: &str) -> Result<String, RingError> {
    let me = server.node.id();
    let member = member.to_string();

    let listen_address = server.process.client_address.to_string();
    let own_addresses = [&server.settings.advertise_peer, &server.client, &listen_address];
    if own_addresses.contains(&&member) {
        return Err(RingError::JoinsSelf { me, member });
    }
    if let Err(why) = check_can_join(server) {
        return Err(RingError::WouldLose { why, member });
    }

    server.events.join_other_cluster(member);

    Ok("OK".into())
}

/// Checks that this node may join another cluster.
///
/// # Errors
///
/// Its ring has other members, or it holds records.
pub fn check_can_join(server: &Server) -> Result<(), WouldLose> {
    let me = server.node.id();
    let ring = server.node.ring();
    let others = ring.members().keys().filter(|id| **id != me).count();
    if others > 0 {
        return Err(WouldLose::Others { me, others });
    }

    let (all, _) = server.node.counts();
    if all > 0 {
        return Err(WouldLose::Records { me, all });
    }
    Ok(())
}
