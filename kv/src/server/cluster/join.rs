//! The join protocol: a process sends a join request to the peer port of a member, which proposes the ring change.
//!
//! This is the part that runs in a ring. `joiner.rs` sends the requests.
//!
//! A joiner has no member id yet, so its random *instance* id identifies it. It *replaces* any member at its
//! address. Its *placement* is its zone and weight, and its *interim zone* is the one that it joins while its
//! own has no members.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use tokio::time::sleep;
use tracing::{info, warn};

use super::zones;
use crate::{
    core::{
        ring::{Change, ChangeError, ClusterId, Joiner, MemberState, Placement, Ring},
        types::{Epoch, NodeId},
    },
    server::{
        config::ring_settings::RingSettings,
        net::dial,
        platform::JoinSet,
        shared::{peers::pending_joins::CANCELLATION_TTL, status::Profile},
        state::{ProcessState, Server},
    },
    wire::{Join, Refusal, Welcome},
};

/// How long a member waits for the decision before it has the joiner retry.
pub(super) const DECISION_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which the ring is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between retries of a request or a proposal.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// How long a joiner that shuts down waits for the ring without it.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(3);
/// How long it then waits for a majority to confirm that ring. The members that accepted it spread it in any case.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(200);

/// A process that requests to join, with its options.
#[derive(Clone, Debug)]
pub struct Candidate {
    pub join: Join,
    pub profile: Profile,
}

impl Candidate {
    /// Builds this process's request, with a new instance id. A former member keeps its `last` placement, which an operator
    /// may have changed since the process started.
    pub fn new(process: &ProcessState, cluster: Option<ClusterId>, last: &Placement) -> Self {
        let settings = &process.settings;
        let mut profile = process.profile.clone();
        if *last != Placement::default() {
            profile.weight = Some(last.weight);
        }

        // The last zone replaces the configured one, unless it was only the interim zone: the configured zone may
        // have members by now. The interim zone always stays in the profile, because the last zone may be gone.
        if last.zone.is_some() && last.zone != profile.interim_zone {
            profile.zone.clone_from(&last.zone);
        }

        let client = settings.advertised_client_address(process.client_address);
        Self { join: settings.join_request(client, cluster), profile }
    }
}

/// A join request in progress. Dropping a process's last request withdraws its proposal.
struct JoinRequest<'a> {
    server: &'a Server,
    change: Change,
    joiner: Joiner,
    profile: &'a Profile,
}

impl<'a> JoinRequest<'a> {
    fn begin(server: &'a Server, joiner: Joiner, profile: &'a Profile) -> Self {
        server.pending_joins.begin(joiner.instance, &joiner.address);
        Self { server, change: Change::Join(joiner.clone()), joiner, profile }
    }
}

impl Drop for JoinRequest<'_> {
    fn drop(&mut self) {
        let withdraw = || self.server.node.withdraw(self.change.clone());
        self.server.pending_joins.end(self.joiner.instance, withdraw);
    }
}

/// Handles a join request, and returns the reply. `expected` holds the
/// settings that it expects the cluster to have.
pub async fn handle_request(
    server: &Server,
    Candidate { join, profile }: &Candidate,
    expected: RingSettings,
) -> Welcome {
    let ring = server.node.ring();
    if let Err(refusal) = check_cluster(server, &ring, join, expected) {
        return Welcome::Refused(refusal);
    }

    let Join { address, client, instance, .. } = join.clone();
    let replaces = members_at(&ring, &address).await;
    let joiner = Joiner { address, client, instance, replaces };
    if let Err(refusal) = check_replaced(server, &ring, &joiner) {
        return Welcome::Refused(refusal);
    }

    let request = JoinRequest::begin(server, joiner, profile);
    if let Err(refusal) = check_allowed(server, &ring, &request) {
        return Welcome::Refused(refusal);
    }

    // This ring may be outdated, or is about to get its zones. The joiner retries.
    if server.may_have_grown() || zones::is_assignment_due(server, &ring) {
        return Welcome::Wait;
    }

    // A retry of a join that is already decided needs no check.
    if !ring.reflects(&request.change)
        && let Err(refusal) = check_address(server.links.address(), &join.address).await
    {
        return Welcome::Refused(refusal);
    }

    info!(address = %join.address, "received a join request");
    await_decision(server, &request).await
}

/// Checks that this node is a member of the cluster that the joiner expects.
fn check_cluster(
    server: &Server,
    ring: &Ring,
    join: &Join,
    expected: RingSettings,
) -> Result<(), Refusal> {
    if !ring.members().contains_key(&server.node.id()) {
        return Err(Refusal::NotAMember);
    }
    if let Some(theirs) = join.cluster {
        server.links.check_cluster(theirs)?;
    }

    match expected.mismatch(ring, server.first_limits) {
        // A mismatch has no refusal of its own. `Address` is used because it is final and carries a text.
        Some(mismatch) => Err(Refusal::Address(mismatch)),
        None => Ok(()),
    }
}

/// Checks that no member that the joiner would replace is still running.
fn check_replaced(server: &Server, ring: &Ring, joiner: &Joiner) -> Result<(), Refusal> {
    let Joiner { address, instance, replaces, .. } = joiner;
    if replaces.contains(&server.node.id()) {
        let reason =
            format!("{address} is the address of the contacted member itself; {PEER_ADVICE}");
        return Err(Refusal::Address(reason));
    }

    if let Some(member) = live_member_among(server, ring, replaces, *instance) {
        let reason = format!(
            "{member} is still running at that address. To replace it, stop it first; otherwise {PEER_ADVICE}"
        );
        return Err(Refusal::Unreachable(reason));
    }
    Ok(())
}

/// Proposes a join until it is decided or refused, or until the joiner must repeat its request.
async fn await_decision(server: &Server, request: &JoinRequest<'_>) -> Welcome {
    let started = Instant::now();
    // When the join was last proposed, and the epoch of the ring at that time.
    let mut last_proposal: Option<(Instant, Epoch)> = None;
    while started.elapsed() < DECISION_TIMEOUT {
        let ring = server.node.ring();
        if ring.reflects(&request.change) {
            return Welcome::Member(ring);
        }
        if let Err(refusal) = check_allowed(server, &ring, request) {
            return Welcome::Refused(refusal);
        }

        // Propose again on each new ring: other changes displace a proposal, and joins run one at a time.
        let is_proposal_due = match last_proposal {
            None => true,
            Some((proposed_at, epoch)) => {
                let is_retry_due = fires!(RETRY_INTERVAL, proposed_at.elapsed() >= RETRY_INTERVAL);
                is_retry_due || epoch != ring.epoch()
            }
        };
        if is_proposal_due {
            last_proposal = Some((Instant::now(), ring.epoch()));
            let placement = match zones::admit(server, &ring, &request.joiner, request.profile) {
                Ok(placement) => placement,
                Err(refusal) => return Welcome::Refused(refusal),
            };

            let limit = request.profile.max_memory;
            let propose =
                || server.node.propose_limited_join(request.joiner.clone(), placement, limit);
            let proposed = server.events.unless_moving(propose);
            if proposed.is_none() {
                // This node is about to move to another cluster, so it proposed nothing.
                return Welcome::Wait;
            }
        }

        sleep(POLL_INTERVAL).await;
        fires!(POLL_INTERVAL);
    }

    fires!(DECISION_TIMEOUT);
    Welcome::Wait
}

/// Returns a member at the joiner's address that is another process, and is still connected.
fn live_member_among(
    server: &Server,
    ring: &Ring,
    at_its_address: &BTreeSet<NodeId>,
    instance: u64,
) -> Option<NodeId> {
    at_its_address.iter().copied().find(|id| {
        let is_another_process = ring.members()[id].instance != instance;
        is_another_process && server.links.is_up(*id)
    })
}

/// Checks that the ring allows the join, and that no operator has cancelled it.
fn check_allowed(server: &Server, ring: &Ring, request: &JoinRequest<'_>) -> Result<(), Refusal> {
    match ring.allows(&request.change) {
        Err(ChangeError::GivenUp) => Err(Refusal::GivenUp),
        Err(error) => Err(Refusal::Full(error.to_string())),
        Ok(()) if server.pending_joins.is_cancelled(request.joiner.instance, Instant::now()) => {
            Err(Refusal::GivenUp)
        }
        Ok(()) => Ok(()),
    }
}

/// Evicts a process if it appears in the ring although its join was cancelled. The decision may already have been in
/// progress.
pub async fn evict_if_admitted(server: Arc<Server>, instance: u64) {
    let started = Instant::now();
    while started.elapsed() < CANCELLATION_TTL {
        let ring = server.node.ring();
        let found = ring.members().iter().find(|(_, member)| member.instance == instance);
        if let Some((id, member)) = found
            && member.state == MemberState::Joining
        {
            info!(node = %id, address = %member.address, "evicting a node whose join was cancelled");
            server.node.change(Change::Evict(*id));
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Withdraws the join of this node, if it is still joining. It is about to shut down, and quorums must not count on it.
pub async fn withdraw(server: &Server) {
    let node = &server.node;
    let me = server.node.id();
    let is_joining = || node.ring().states().get(me) == Some(MemberState::Joining);
    if !is_joining() {
        return;
    }

    node.withdraw(Change::Join(Joiner::new(server.links.address(), server.links.instance())));
    poll_until(WITHDRAW_TIMEOUT, || !is_joining()).await;

    // The withdrawal has succeeded if this node is no longer in the ring.
    match node.ring().states().get(me) {
        None => {
            poll_until(CONFIRM_TIMEOUT, || node.is_removal_confirmed()).await;
            info!(node = %me, "join withdrawn");
        }
        Some(MemberState::Joining) => {
            fires!(WITHDRAW_TIMEOUT);
            warn!(node = %me, "join not withdrawn in time; the members drop this node once a majority is up");
        }
        Some(_) => {
            warn!(node = %me, "join finished before it could be withdrawn; this node stays a member")
        }
    }
}

/// Waits until `is_done` returns true, but no longer than `limit`.
async fn poll_until(limit: Duration, is_done: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_done() && started.elapsed() < limit {
        sleep(POLL_INTERVAL).await;
    }
}

/// The advice that ends a refusal of the joiner's address.
const PEER_ADVICE: &str = "--peer (or --advertise-peer) must be an address at which the other members can reach the joining node";

/// Returns the members at a joiner's address, under any of its names. They must be dead, because the joiner listens
/// there. Names that do not resolve here are compared as text.
async fn members_at(ring: &Ring, theirs: &str) -> BTreeSet<NodeId> {
    let port = |address: &str| address.rsplit_once(':').map(|(_, port)| port.to_string());

    // Only a member on the same port can be an alias, so the others need no lookup.
    let mut same = BTreeSet::new();
    let mut candidates = Vec::new();
    for (id, member) in ring.members() {
        if member.address == theirs {
            same.insert(*id);
        } else if port(&member.address) == port(theirs) {
            candidates.push((*id, member.address.clone()));
        }
    }
    if candidates.is_empty() {
        return same;
    }

    let resolved = resolve(theirs.to_string()).await;
    let mut lookups = JoinSet::new();
    for (id, address) in candidates {
        lookups.spawn(async move { (id, resolve(address).await) });
    }
    while let Some(found) = lookups.join_next().await {
        if let Ok((id, addresses)) = found
            && !addresses.is_disjoint(&resolved)
        {
            same.insert(id);
        }
    }
    same
}

/// Resolves an address. Returns an empty set on failure.
async fn resolve(address: String) -> BTreeSet<SocketAddr> {
    dial::resolve(&address).await.unwrap_or_default().into_iter().collect()
}

/// Returns whether `host:port` names the loopback interface.
fn is_loopback(address: &str) -> bool {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let host = host.trim_matches(['[', ']']);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Checks that the joiner is reachable at its advertised address. An unreachable member would stall the ring change.
async fn check_address(ours: &str, theirs: &str) -> Result<(), Refusal> {
    if is_loopback(theirs) && !is_loopback(ours) {
        let reason = format!("{theirs} is a loopback address; {PEER_ADVICE}");
        return Err(Refusal::Address(reason));
    }

    match dial::connect(theirs).await {
        Ok(_) => Ok(()),
        Err(reason) => Err(Refusal::Unreachable(format!(
            "{theirs} is unreachable from {ours}: {reason}; {PEER_ADVICE}"
        ))),
    }
}
