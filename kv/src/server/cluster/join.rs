//! The join protocol: a process sends a join request to the peer port of a member, which proposes the ring change.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};
use bytes::BytesMut;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::{handshake, zones};
use crate::{
    core::{
        ring::{Change, ChangeError, ClusterId, Joiner, MemberState, Placement, Ring},
        types::{Epoch, NodeId},
    },
    server::{
        config::{fatal::FatalError, ring_settings::RingSettings},
        net::{
            dial,
            framing::{HANDSHAKE_TIMEOUT, is_tls_rejection, read_frame, send},
        },
        platform::{JoinSet, Tls},
        shared::{peers::pending_joins::CANCELLATION_TTL, status::Profile},
        state::{ProcessState, Server},
    },
    wire::{self, Join, Refusal, Welcome},
};

/// How long a member waits for the decision before it has the joiner retry.
const DECISION_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which the ring is polled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Interval between retries of a request or a proposal.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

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
        // A member of its interim zone keeps its own zone, which may have started since. Any member keeps its
        // interim zone, because its own may be gone.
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
    /// The joiner's peer protocol.
    version: u16,
}

impl<'a> JoinRequest<'a> {
    fn begin(server: &'a Server, joiner: Joiner, profile: &'a Profile, version: u16) -> Self {
        server.pending_joins.begin(joiner.instance, &joiner.address);
        Self { server, change: Change::Join(joiner.clone()), joiner, profile, version }
    }
}

impl Drop for JoinRequest<'_> {
    fn drop(&mut self) {
        let withdraw = || self.server.node.withdraw(self.change.clone());
        self.server.pending_joins.end(self.joiner.instance, withdraw);
    }
}

/// Handles a join request, and returns the reply.
pub async fn handle_request(
    server: &Server,
    Candidate { join, profile }: &Candidate,
    (version, expected): (u16, RingSettings),
) -> Welcome {
    let ring = server.node.ring();
    if !ring.members().contains_key(&server.node.id()) {
        return Welcome::Refused(Refusal::NotAMember);
    }
    let Join { cluster, address, client, instance } = join.clone();
    if let Err(refusal) = cluster.map_or(Ok(()), |theirs| server.links.check_cluster(theirs)) {
        return Welcome::Refused(refusal);
    }
    if let Some(mismatch) = expected.mismatch(&ring) {
        // Of the final refusals, only this one and `Full` carry a text.
        return Welcome::Refused(Refusal::Address(mismatch));
    }
    let replaces = members_at(&ring, &address).await;
    if replaces.contains(&server.node.id()) {
        let reason =
            format!("{address} is the address of the contacted member itself; {PEER_ADVICE}");
        return Welcome::Refused(Refusal::Address(reason));
    }
    if let Some(member) = live_member_among(server, &ring, &replaces, instance) {
        let reason = format!(
            "{member} is still running at that address. To replace it, stop it first; otherwise {PEER_ADVICE}"
        );
        return Welcome::Refused(Refusal::Unreachable(reason));
    }
    let request = JoinRequest::begin(
        server,
        Joiner { address, client, instance, replaces },
        profile,
        version,
    );
    if let Err(refusal) = check_allowed(server, &ring, &request) {
        return Welcome::Refused(refusal);
    }
    if server.may_have_grown() || zones::is_assignment_due(server, &ring) {
        return Welcome::Wait;
    }
    if !ring.reflects(&request.change)
        && let Err(refusal) = check_address(server.links.address(), &join.address).await
    {
        return Welcome::Refused(refusal);
    }
    info!(address = %join.address, "received a join request");
    await_decision(server, &request).await
}

/// Proposes a join until it is decided or refused, or until the joiner must ask again.
async fn await_decision(server: &Server, request: &JoinRequest<'_>) -> Welcome {
    let started = Instant::now();
    let mut proposed = None::<(Instant, Epoch)>;
    while started.elapsed() < DECISION_TIMEOUT {
        let ring = server.node.ring();
        if ring.reflects(&request.change) {
            return Welcome::Member(ring);
        }
        if let Err(refusal) = check_allowed(server, &ring, request) {
            return Welcome::Refused(refusal);
        }
        // Propose again on each new ring: other changes displace a proposal, and joins run one at a time.
        if proposed.is_none_or(|(at, epoch)| {
            fires!(RETRY_INTERVAL, at.elapsed() >= RETRY_INTERVAL) || epoch != ring.epoch()
        }) {
            proposed = Some((Instant::now(), ring.epoch()));
            let placement = match zones::admit(server, &ring, &request.joiner, request.profile) {
                Ok(placement) => placement,
                Err(refusal) => return Welcome::Refused(refusal),
            };
            let limit = request.profile.max_memory;
            let propose =
                || server.node.propose_limited_join(request.joiner.clone(), placement, limit);
            if server.events.unless_moving(propose).is_none() {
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
    let is_another = |id: &&NodeId| ring.members()[id].instance != instance;
    let mut others = at_its_address.iter().filter(is_another);
    others.find(|id| server.links.is_up(**id)).copied()
}

/// Checks that the ring allows the join, and that no operator has cancelled it.
fn check_allowed(server: &Server, ring: &Ring, request: &JoinRequest<'_>) -> Result<(), Refusal> {
    if !handshake::supports(request.version, ring) {
        return Err(Refusal::Protocol(handshake::newest()));
    }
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

async fn poll_until(limit: Duration, is_done: impl Fn() -> bool) {
    let started = Instant::now();
    while !is_done() && started.elapsed() < limit {
        sleep(POLL_INTERVAL).await;
    }
}

const PEER_ADVICE: &str = "--peer (or --advertise-peer) must be an address at which the other members can reach the joining node";

/// Returns the members at a joiner's address, under any of its names. They must be dead, because the joiner listens
/// there. Names that do not resolve here are compared as text.
async fn members_at(ring: &Ring, theirs: &str) -> BTreeSet<NodeId> {
    let port = |address: &str| address.rsplit_once(':').map(|(_, port)| port.to_string());
    let members = ring.members().iter();
    let mut same: BTreeSet<NodeId> =
        members.clone().filter(|(_, m)| m.address == theirs).map(|(id, _)| *id).collect();
    let candidates =
        members.filter(|(_, m)| m.address != theirs && port(&m.address) == port(theirs));
    let candidates: Vec<(NodeId, String)> =
        candidates.map(|(id, member)| (*id, member.address.clone())).collect();
    if candidates.is_empty() {
        return same;
    }
    let ours = resolve(theirs.to_string()).await;
    let mut lookups = JoinSet::new();
    for (id, address) in candidates {
        lookups.spawn(async move { (id, resolve(address).await) });
    }
    while let Some(found) = lookups.join_next().await {
        if let Ok((id, addresses)) = found
            && !addresses.is_disjoint(&ours)
        {
            same.insert(id);
        }
    }
    same
}

/// Resolves an address. Returns an empty set on failure.
pub async fn resolve(address: String) -> BTreeSet<SocketAddr> {
    dial::resolve(&address).await.unwrap_or_default().into_iter().collect()
}

/// Checks that the joiner is reachable at its advertised address. An unreachable member would stall the ring change.
async fn check_address(ours: &str, theirs: &str) -> Result<(), Refusal> {
    let local = |address: &str| {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let host = host.trim_matches(['[', ']']);
        host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    };
    if local(theirs) && !local(ours) {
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

/// The failure of a join request.
#[derive(Debug)]
pub enum JoinError {
    /// A final rejection: every member would reply the same.
    Refused(anyhow::Error),
    /// The process is not a node, belongs to another cluster or protocol version, or disagrees about TLS. It is not
    /// contacted again.
    Incompatible(anyhow::Error),
    /// A transient failure: retry with this member or another.
    Other(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for JoinError {
    fn from(error: E) -> Self {
        match error.into() {
            error if is_tls_rejection(&error) => JoinError::Incompatible(error),
            error => JoinError::Other(error),
        }
    }
}

/// Sends join requests to all `members` concurrently, and retries until one returns a ring with this process in it.
///
/// # Errors
///
/// A member rejects the join permanently, or no address belongs to a compatible node.
pub async fn join_any(
    process: &Arc<ProcessState>,
    candidate: &Candidate,
    members: &[String],
) -> Result<Arc<Ring>> {
    let mut attempts = JoinSet::new();
    for member in members.iter().filter(|member| **member != candidate.join.address) {
        attempts.spawn(join_with_retries(process.clone(), candidate.clone(), member.clone()));
    }
    let mut error = anyhow!("--join lists only this process; pass the --peer address of a member");
    while let Some(result) = attempts.join_next().await {
        match result? {
            Ok(ring) => return Ok(ring),
            Err(JoinError::Refused(error)) => return Err(error),
            // Something else may be listening at an old member's address by now.
            Err(JoinError::Incompatible(incompatible) | JoinError::Other(incompatible)) => {
                warn!(error = format!("{incompatible:#}"), "failed to join; skipping this address");
                error = incompatible;
            }
        }
    }
    Err(error)
}

async fn join_with_retries(
    process: Arc<ProcessState>,
    candidate: Candidate,
    member: String,
) -> Result<Arc<Ring>, JoinError> {
    let mut last_error = String::new();
    loop {
        let error = match request_join(&process, &candidate, &member).await {
            Ok(Some(ring)) => return Ok(ring),
            Ok(None) => {
                "the join is not decided yet: another membership change is in progress, or too few members are up; \
                 run `orrery ring` at a member for details"
                    .to_string()
            }
            Err(JoinError::Other(error)) => format!("{error:#}"),
            Err(failed) => return Err(failed),
        };
        // Log each error once.
        if last_error != error {
            warn!(member = %member, error = error, "failed to join; retrying");
            last_error = error;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Requests a join from one member. Returns `None` if the join is not decided yet.
pub async fn request_join(
    process: &ProcessState,
    candidate: &Candidate,
    member: &str,
) -> Result<Option<Arc<Ring>>, JoinError> {
    let tls = process.security.tls();
    let mut welcome =
        exchange(&tls, candidate, (handshake::newest(), process.expected), member).await?;
    if let Welcome::Refused(Refusal::Protocol(offered)) = welcome
        && offered < handshake::newest()
    {
        welcome = exchange(&tls, candidate, (offered, process.expected), member).await?;
    }
    match welcome {
        Welcome::Member(ring) => {
            if let Some(mismatch) = process.expected.mismatch(&ring) {
                warn!(mismatch, "joined with the cluster's settings");
            }
            Ok(Some(ring))
        }
        Welcome::Accepted(_) | Welcome::Wait => Ok(None),
        Welcome::Refused(refusal) => Err(rejection(&candidate.join, member, &refusal)),
    }
}

/// Sends one join request, and returns the member's last reply.
async fn exchange(
    tls: &Tls,
    Candidate { join, profile }: &Candidate,
    (version, expected): (u16, RingSettings),
    member: &str,
) -> Result<Welcome, JoinError> {
    let mut stream = dial::connect_peer(tls, member, member).await?;
    let mut out = Vec::new();
    handshake::encode_join(version, join.clone(), (expected, profile), &mut out);
    send(&mut stream, &out).await?;
    let no_peer_port = || {
        JoinError::Incompatible(anyhow!(
            "{member} is not a peer port: --join takes the --peer addresses of members, not their client \
             addresses (`orrery ring` lists both; by default the peer port is the client port plus 10000)"
        ))
    };
    let mut buffer = BytesMut::new();
    // Before it decides, the member resolves our name twice and the names of its peers once.
    let is_name = join.address.parse::<SocketAddr>().is_err();
    let lookups = if is_name { 3 * dial::RESOLVE_TIMEOUT } else { Duration::ZERO };
    let mut reply_timeout = HANDSHAKE_TIMEOUT;
    loop {
        let reply =
            timeout(reply_timeout, read_frame(&mut stream, &mut buffer, wire::MAX_FRAME)).await;
        let reply = match reply {
            // A client port waits for the end of a line. Send one, so that its reply reveals the mistake.
            Err(_) if reply_timeout == HANDSHAKE_TIMEOUT => {
                reply_timeout = HANDSHAKE_TIMEOUT - Duration::from_millis(1);
                send(&mut stream, b"\r\nPING\r\n").await?;
                continue;
            }
            Err(_) => return Err(JoinError::Other(anyhow!("join request timed out"))),
            Ok(Err(error)) if error.is::<wire::WireError>() => return Err(no_peer_port()),
            Ok(Err(error)) => return Err(error.into()),
            Ok(Ok(None)) => {
                return Err(JoinError::Other(anyhow!("connection closed by the member")));
            }
            Ok(Ok(Some(reply))) => reply,
        };
        match wire::decode(&reply).map_err(|_| no_peer_port())? {
            // The member has the request, and is proposing the change.
            Welcome::Accepted(_) => {
                reply_timeout = DECISION_TIMEOUT + 2 * HANDSHAKE_TIMEOUT + lookups
            }
            last @ (Welcome::Member(_) | Welcome::Wait | Welcome::Refused(_)) => return Ok(last),
        }
    }
}

/// Converts a member's rejection of a join into an error.
fn rejection(join: &Join, member: &str, refusal: &Refusal) -> JoinError {
    let rejected = format!("{member} rejected the join");
    match refusal {
        Refusal::Cluster(theirs) => {
            let ours = join.cluster.map(|ours| ours.to_string()).unwrap_or_default();
            JoinError::Incompatible(anyhow!(
                "{member} belongs to cluster {theirs}, but this data directory belongs to cluster {ours}; to join \
                 that cluster, use an empty directory (--data)"
            ))
        }
        Refusal::Protocol(_) => JoinError::Incompatible(anyhow!("{rejected}: {refusal}")),
        Refusal::GivenUp => {
            JoinError::Refused(anyhow!(FatalError::JoinCancelled).context(rejected))
        }
        _ if refusal.is_final() => JoinError::Refused(anyhow!("{rejected}: {refusal}")),
        _ => JoinError::Other(anyhow!("{refusal}")),
    }
}
