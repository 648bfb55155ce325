//! The join protocol: a process sends a join request to the peer port of a member, which proposes the ring change.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow};
use bytes::BytesMut;
use tokio::{
    io::AsyncWriteExt as _,
    time::{sleep, timeout},
};
use tracing::{info, warn};

use crate::{
    core::{
        ring::{Change, ChangeError, Joiner, MemberState, Ring},
        types::{Epoch, NodeId},
    },
    server::{
        config::fatal::FatalError,
        net::{
            dial,
            framing::{HANDSHAKE, read_frame},
        },
        platform::JoinSet,
        state::{Server, pending_joins::REMEMBERED},
    },
    wire::{self, Greeting, Join, Purpose, Refusal, Welcome},
};

/// How long a member waits for the decision before it has the joiner retry.
const DECISION: Duration = Duration::from_secs(10);
/// Interval at which the ring is polled.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// Interval between retries of a request or a proposal.
const ASK_EVERY: Duration = Duration::from_millis(500);

/// How long a joiner that shuts down waits for the ring without it.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(3);
/// How long it then waits for a majority to confirm that ring. The members that accepted it spread it in any case.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(200);

/// A join request in progress. Dropping a process's last request withdraws its proposal.
struct Asking<'a> {
    server: &'a Server,
    change: Change,
    instance: u64,
}

impl<'a> Asking<'a> {
    fn begin(server: &'a Server, joiner: Joiner) -> Self {
        server.waiting.begin(joiner.instance, &joiner.address);
        Self { server, instance: joiner.instance, change: Change::Join(joiner) }
    }
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        if self.server.waiting.end(self.instance) {
            self.server.node.withdraw(self.change.clone());
        }
    }
}

/// Handles a join request, and returns the reply.
pub async fn answer(server: &Server, join: &Join) -> Welcome {
    let ring = server.node.ring();
    if !ring.members().contains_key(&server.node.id()) {
        return Welcome::Refused(Refusal::NotAMember);
    }
    let Join { cluster, address, client, instance } = join.clone();
    if let Err(refusal) = cluster.map_or(Ok(()), |theirs| server.links.judge_cluster(theirs)) {
        return Welcome::Refused(refusal);
    }
    let replaces = same_address(&ring, &address).await;
    if replaces.contains(&server.node.id()) {
        let why = format!("{address} is the address of the contacted member itself; {PEER_ADVICE}");
        return Welcome::Refused(Refusal::Address(why));
    }
    if let Some(member) = other_process(server, &ring, &replaces, instance) {
        let why = format!(
            "{member} is still running at that address. To replace it, stop it first; otherwise {PEER_ADVICE}"
        );
        return Welcome::Refused(Refusal::Unreachable(why));
    }
    let asking = Asking::begin(server, Joiner { address, client, instance, replaces });
    if let Err(refusal) = may_join(server, &ring, &asking) {
        return Welcome::Refused(refusal);
    }
    if server.may_have_grown() {
        return Welcome::Wait;
    }
    if !ring.reflects(&asking.change)
        && let Err(refusal) = check_address(server.links.address(), &join.address).await
    {
        return Welcome::Refused(refusal);
    }
    info!(address = %join.address, "received a join request");
    let (started, mut asked) = (Instant::now(), None::<(Instant, Epoch)>);
    while started.elapsed() < DECISION {
        let ring = server.node.ring();
        if ring.reflects(&asking.change) {
            return Welcome::Member(ring);
        }
        if let Err(refusal) = may_join(server, &ring, &asking) {
            return Welcome::Refused(refusal);
        }
        // Propose again on each new ring: other changes displace a proposal, and joins run one at a time.
        if asked.is_none_or(|(at, epoch)| at.elapsed() >= ASK_EVERY || epoch != ring.epoch()) {
            asked = Some((Instant::now(), ring.epoch()));
            if !server.change_and_stay(&asking.change) {
                return Welcome::Wait;
            }
        }
        sleep(LOOK_EVERY).await;
    }
    Welcome::Wait
}

/// Returns a member at the joiner's address that is another process, and is still connected.
fn other_process(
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
fn may_join(server: &Server, ring: &Ring, asking: &Asking<'_>) -> Result<(), Refusal> {
    match ring.allows(&asking.change) {
        Err(ChangeError::GivenUp) => Err(Refusal::GivenUp),
        Err(why) => Err(Refusal::Full(why.to_string())),
        Ok(()) if server.waiting.refuses(asking.instance, Instant::now()) => Err(Refusal::GivenUp),
        Ok(()) => Ok(()),
    }
}

/// Evicts a process if it appears in the ring although its join was cancelled. The decision may already have been in
/// progress.
pub async fn keep_out(server: Arc<Server>, instance: u64) {
    let started = Instant::now();
    while started.elapsed() < REMEMBERED {
        let ring = server.node.ring();
        let found = ring.members().iter().find(|(_, member)| member.instance == instance);
        if let Some((id, member)) = found
            && member.state == MemberState::Joining
        {
            info!(node = %id, address = %member.address, "evicting a node whose join was cancelled");
            server.node.change(Change::Evict(*id));
        }
        sleep(ASK_EVERY).await;
    }
}

/// Withdraws the join of this node, if it is still joining. It is about to shut down, and quorums must not count on it.
pub async fn withdraw(server: &Server) {
    let (node, me) = (&server.node, server.node.id());
    let is_joining = || node.ring().states().get(me) == Some(MemberState::Joining);
    if !is_joining() {
        return;
    }
    node.withdraw(Change::Join(Joiner::new(server.links.address(), server.links.instance())));
    poll_until(WITHDRAW_TIMEOUT, || !is_joining()).await;
    match node.ring().states().get(me) {
        None => {
            poll_until(CONFIRM_TIMEOUT, || node.is_let_go()).await;
            info!(node = %me, "join withdrawn");
        }
        Some(MemberState::Joining) => {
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
        sleep(LOOK_EVERY).await;
    }
}

const PEER_ADVICE: &str = "--peer (or --advertise-peer) must be an address at which the other members can reach the joining node";

/// Returns the members at a joiner's address, under any of its names. They must be dead, because the joiner listens
/// there. Names that do not resolve here are compared as text.
async fn same_address(ring: &Ring, theirs: &str) -> BTreeSet<NodeId> {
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
        let why = format!("{theirs} is a loopback address; {PEER_ADVICE}");
        return Err(Refusal::Address(why));
    }
    match dial::connect(theirs).await {
        Ok(_) => Ok(()),
        Err(why) => Err(Refusal::Unreachable(format!(
            "{theirs} is unreachable from {ours}: {why}; {PEER_ADVICE}"
        ))),
    }
}

/// The failure of a join request.
#[derive(Debug)]
pub enum Failed {
    /// A final rejection: every member would reply the same.
    Refused(anyhow::Error),
    /// The process is not a node, or belongs to another cluster or protocol version. It is not contacted again.
    Stranger(anyhow::Error),
    /// A transient failure: retry with this member or another.
    Other(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for Failed {
    fn from(error: E) -> Self {
        Failed::Other(error.into())
    }
}

/// Sends join requests to all `members` concurrently, and retries until one returns a ring with this process in it.
///
/// # Errors
///
/// A member rejects the join for good, or no address belongs to a compatible node.
pub async fn ask_until_told(join: &Join, members: &[String]) -> Result<Arc<Ring>> {
    let mut asked = JoinSet::new();
    for member in members.iter().filter(|member| **member != join.address) {
        asked.spawn(ask_one_until_told(join.clone(), member.clone()));
    }
    let mut why = anyhow!("--join lists only this process; pass the --peer address of a member");
    while let Some(told) = asked.join_next().await {
        match told? {
            Ok(ring) => return Ok(ring),
            Err(Failed::Refused(why)) => return Err(why),
            // Something else may be listening at an old member's address by now.
            Err(Failed::Stranger(stranger) | Failed::Other(stranger)) => {
                warn!(error = format!("{stranger:#}"), "failed to join; skipping this address");
                why = stranger;
            }
        }
    }
    Err(why)
}

async fn ask_one_until_told(join: Join, member: String) -> Result<Arc<Ring>, Failed> {
    let mut told = String::new();
    loop {
        let why = match ask(&join, &member).await {
            Ok(Some(ring)) => return Ok(ring),
            Ok(None) => {
                "the join is not decided yet: another membership change is in progress, or too few members are up; \
                 run `orrery ring` at a member for details"
                    .to_string()
            }
            Err(Failed::Other(why)) => format!("{why:#}"),
            Err(failed) => return Err(failed),
        };
        // Log each error once.
        if told != why {
            warn!(member = %member, error = why, "failed to join; retrying");
            told = why;
        }
        sleep(ASK_EVERY).await;
    }
}

/// Sends one join request to one member. Returns `None` if the join is not decided yet.
pub async fn ask(join: &Join, member: &str) -> Result<Option<Arc<Ring>>, Failed> {
    let mut stream = dial::connect(member).await?;
    let _ = stream.set_nodelay(true);
    let mut out = Vec::new();
    wire::encode(&Greeting::new(Purpose::Join(join.clone())), &mut out);
    stream.write_all(&out).await?;
    let no_peer_port = || {
        Failed::Stranger(anyhow!(
            "{member} is not a peer port: --join takes the --peer addresses of members, not their client \
             addresses (`orrery ring` lists both; by default the peer port is the client port plus 10000)"
        ))
    };
    let mut buffer = BytesMut::new();
    // Before it decides, the member resolves our name twice and the names of its peers once.
    let is_name = join.address.parse::<SocketAddr>().is_err();
    let lookups = if is_name { 3 * dial::RESOLVE_TIMEOUT } else { Duration::ZERO };
    let mut patience = HANDSHAKE;
    loop {
        let answer = timeout(patience, read_frame(&mut stream, &mut buffer, wire::MAX_FRAME)).await;
        let answer = match answer {
            // A client port waits for the end of a line. Send one, so that its reply reveals the mistake.
            Err(_) if patience == HANDSHAKE => {
                patience = HANDSHAKE - Duration::from_millis(1);
                stream.write_all(b"\r\nPING\r\n").await?;
                continue;
            }
            Err(_) => return Err(Failed::Other(anyhow!("join request timed out"))),
            Ok(Err(why)) if why.is::<wire::WireError>() => return Err(no_peer_port()),
            Ok(Err(why)) => return Err(Failed::Other(why)),
            Ok(Ok(None)) => return Err(Failed::Other(anyhow!("connection closed by the member"))),
            Ok(Ok(Some(answer))) => answer,
        };
        match wire::decode(&answer).map_err(|_| no_peer_port())? {
            // The member has the request, and is proposing the change.
            Welcome::Accepted(_) => patience = DECISION + 2 * HANDSHAKE + lookups,
            Welcome::Member(ring) => return Ok(Some(ring)),
            Welcome::Wait => return Ok(None),
            Welcome::Refused(Refusal::Cluster(theirs)) => {
                let ours = join.cluster.map(|ours| ours.to_string()).unwrap_or_default();
                return Err(Failed::Stranger(anyhow!(
                    "{member} belongs to cluster {theirs}, but this data directory belongs to cluster {ours}; to join \
                     that cluster, use an empty directory (--data)"
                )));
            }
            Welcome::Refused(refusal @ Refusal::Protocol(_)) => {
                return Err(Failed::Stranger(anyhow!("{member} rejected the join: {refusal}")));
            }
            Welcome::Refused(Refusal::GivenUp) => {
                let error = anyhow!(FatalError::JoinCancelled);
                return Err(Failed::Refused(error.context(format!("{member} rejected the join"))));
            }
            Welcome::Refused(refusal) if refusal.is_final() => {
                return Err(Failed::Refused(anyhow!("{member} rejected the join: {refusal}")));
            }
            Welcome::Refused(refusal) => return Err(Failed::Other(anyhow!("{refusal}"))),
        }
    }
}
