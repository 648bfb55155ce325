//! Cluster bootstrap: builds the first ring, and checks that no initial member belongs to another cluster.
//!
//! A *probe* is a handshake that sends a cluster id to another node, which accepts it only if it has the same id.
//!
//! A founder forms the cluster once all others wait to form it too, or one of them has formed it. Otherwise a majority
//! whose volumes are not mounted would serve an empty cluster while the others are down.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Result, anyhow, bail};
use tokio::time::{sleep, timeout};
use tracing::info;

use super::transport;
use crate::{
    core::{
        ring::{RING_SIZE, Ring},
        types::NodeId,
    },
    node::durability::recovery::Recovered,
    server::{
        config::{
            identity::{self, Identity},
            settings::Settings,
        },
        net::{
            dial,
            framing::{HANDSHAKE_TIMEOUT, is_auth_rejection},
            peer_auth::PeerAuth,
        },
        platform::{JoinSet, TcpStream, spreads_tokens},
    },
    wire::{Refusal, Welcome},
};

/// A running member of a previous cluster replies within this time.
const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// The delay between the probes of founders that have not replied.
const FOUNDER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Builds the first ring of a cluster, and finds this process in it by its peer address.
///
/// # Errors
///
/// The settings do not describe a valid ring, or this process is not in it.
pub fn form(
    settings: &Settings,
    members: &[String],
    replication: usize,
    name: &str,
) -> Result<Identity> {
    let ring = Ring::form(members, replication, RING_SIZE)?;
    let mut ring = ring.with_limits(settings.node.limits)?.named(name)?.with_conditional_writes();
    if spreads_tokens() {
        ring = ring.with_spread_tokens();
    }

    let peer = &settings.advertise_peer;
    let own_entry = ring.members().iter().find(|(_, member)| member.address == *peer);
    let (&me, _) = own_entry.ok_or_else(|| {
        anyhow!(
            "--peer {peer} is not one of --initial-cluster {}; that list must contain each node's advertised address \
             (--advertise-peer, if set)",
            members.join(",")
        )
    })?;
    Ok(Identity { ring: Arc::new(ring), me, instance: identity::random() })
}

/// Checks that no process is listed twice among the initial members, which would give the ring a member that does not
/// exist. Names that do not resolve here are assumed to be distinct.
///
/// # Errors
///
/// Two names resolve to the same address.
pub async fn check_distinct(members: &[String]) -> Result<()> {
    if members.len() < 2 {
        return Ok(());
    }

    // The name that resolved to each address. One name may yield the same address twice, which is harmless.
    let mut known: BTreeMap<SocketAddr, String> = BTreeMap::new();
    for (member, at) in resolve_all(members.to_vec()).await? {
        let previous_name = known.insert(at, member.clone());
        if let Some(other) = previous_name
            && other != member
        {
            bail!(
                "--initial-cluster lists {other} and {member}, which resolve to the same address {at}"
            );
        }
    }
    Ok(())
}

/// Resolves names concurrently, and pairs each with each of its addresses. Probes go to these addresses, so that a slow
/// resolver does not use up [`PROBE_TIMEOUT`] and make a running member look absent.
async fn resolve_all(names: Vec<String>) -> Result<Vec<(String, SocketAddr)>> {
    let mut lookups = JoinSet::new();
    for name in names {
        // A name that does not resolve has no addresses.
        lookups.spawn(async move { (dial::resolve(&name).await.unwrap_or_default(), name) });
    }

    let mut all = Vec::new();
    while let Some(found) = lookups.join_next().await {
        let (addresses, name) = found?;
        all.extend(addresses.into_iter().map(|address| (name.clone(), address)));
    }
    Ok(all)
}

/// Returns the peer addresses of all members except `me`.
fn others(ring: &Ring, me: Option<NodeId>) -> Vec<String> {
    let others = ring.members().iter().filter(|(id, _)| Some(**id) != me);
    others.map(|(_, member)| member.address.clone()).collect()
}

/// Waits for the other founders, and checks that bootstrapping would not create a second cluster, beside that of a founder
/// or the one that this process was in before.
///
/// # Errors
///
/// Such a cluster is running.
pub async fn check(auth: &PeerAuth, identity: &Identity, before: &Recovered) -> Result<()> {
    wait_for_founders(auth, identity).await?;
    match before.ring() {
        Some(ring) => check_previous_cluster_gone(auth, ring, before.member()).await,
        None => Ok(()),
    }
}

/// The result of a bootstrap handshake with one address of a member.
struct Probe {
    /// The address that the member advertises.
    address: String,
    /// The address that was dialed.
    resolved: String,
    /// The member's reply, or the error of the connection. `None` if the probe timed out.
    reply: Option<Result<Welcome>>,
}

/// Sends the ring's cluster id to these members, concurrently. Each has `limit` to reply.
async fn probe(
    auth: &PeerAuth,
    ring: &Ring,
    members: Vec<String>,
    limit: Duration,
) -> Result<JoinSet<Probe>> {
    let mut probes = JoinSet::new();
    for (address, resolved) in resolve_all(members).await? {
        let auth = auth.clone();
        let resolved = resolved.to_string();
        let cluster = ring.cluster();
        probes.spawn(async move {
            let reply = transport::greet(&auth, &address, &resolved, cluster);
            let reply = timeout(limit, reply).await.ok();
            Probe { address, resolved, reply }
        });
    }
    Ok(probes)
}

/// Waits until all other founders wait to form the same cluster, or some founder is running it.
///
/// # Errors
///
/// See [`is_running`].
async fn wait_for_founders(auth: &PeerAuth, Identity { ring, me, .. }: &Identity) -> Result<()> {
    let mut missing = others(ring, Some(*me));
    let mut logged = Vec::new();
    loop {
        if is_running(auth, ring, &mut missing).await? || missing.is_empty() {
            return Ok(());
        }

        if missing != logged {
            let founders = missing.join(",");
            info!(
                founders,
                "not serving yet; a first start waits for every node of --initial-cluster"
            );
            logged.clone_from(&missing);
        }
        fires!(FOUNDER_POLL_INTERVAL);
        sleep(FOUNDER_POLL_INTERVAL).await;
    }
}

/// Probes the `missing` founders, and removes those that wait to form `ring`. Returns whether any is running its cluster.
///
/// # Errors
///
/// One of them belongs to another cluster, and clients would find two. Or one speaks no common protocol version, or has
/// other credentials.
async fn is_running(auth: &PeerAuth, ring: &Ring, missing: &mut Vec<String>) -> Result<bool> {
    // The cluster forms only if the founders reply, so each step gets as long as it does for a link: the connection, TLS or the
    // proof, and the handshake.
    let mut probes = probe(auth, ring, missing.clone(), 3 * HANDSHAKE_TIMEOUT).await?;
    let mut is_running = false;

    while let Some(found) = probes.join_next().await {
        let Probe { address, reply, .. } = found?;
        let reply = match reply {
            Some(Ok(reply)) => reply,
            Some(Err(error)) if is_auth_rejection(&error) => {
                return Err(error.context(format!("cannot form a cluster with {address}")));
            }
            Some(Err(_)) | None => continue,
        };

        match reply {
            Welcome::Accepted(_) => is_running = true,
            Welcome::Refused(refusal @ Refusal::Protocol(_)) => {
                bail!(
                    "{address} is already running, but its cluster id cannot be checked: {refusal}"
                );
            }
            Welcome::Refused(Refusal::Cluster(_)) => {
                bail!(
                    "{address} belongs to another cluster; refusing to bootstrap a second one from --initial-cluster. To \
                     join that cluster, start this process with --join {address}. If all nodes were just started, give them \
                     the same options, including --max-key and --max-value. To form a new cluster, first stop that process and empty its data directory"
                );
            }
            Welcome::Refused(refusal @ Refusal::Address(_)) => {
                bail!("cannot form a cluster with {address}: {refusal}");
            }
            Welcome::Wait => missing.retain(|founder| *founder != address),
            Welcome::Refused(_) | Welcome::Member(_) => {}
        }
    }
    Ok(is_running)
}

/// Checks that no member of this process's previous cluster is running, before it bootstraps alone from that cluster's
/// records.
///
/// # Errors
///
/// One of them is running.
async fn check_previous_cluster_gone(
    auth: &PeerAuth,
    before: &Ring,
    me: Option<NodeId>,
) -> Result<()> {
    let mut probes = probe(auth, before, others(before, me), PROBE_TIMEOUT).await?;

    while let Some(found) = probes.join_next().await {
        let Probe { address, resolved, reply } = found?;

        let Some(reply) = reply else {
            // A node that is replaying its journal accepts connections, but does not reply yet.
            if accepts_connections(resolved).await {
                bail!(
                    "{address}, a member of this process's previous cluster, is running but not responding yet; refusing to \
                     bootstrap a second cluster. Retry once it has started"
                );
            }
            continue;
        };

        match reply {
            Ok(Welcome::Refused(refusal @ (Refusal::Protocol(_) | Refusal::Address(_)))) => {
                bail!(
                    "{address} is already running, but its cluster id cannot be checked: {refusal}"
                );
            }
            Err(error) if is_auth_rejection(&error) => {
                bail!(
                    "{address} is already running, but its cluster id cannot be checked: {error}"
                );
            }
            // A node accepts the probe only if it has the same cluster id.
            Ok(Welcome::Accepted(_)) => bail!(
                "{address} is a member of this process's previous cluster; refusing to bootstrap a second one. Start this \
                 process with --accept-loss and --join {address}. If that cluster has lost its majority, first remove the \
                 lost members there with `orrery evict --accept-loss`"
            ),
            // No member of that cluster answers at this address.
            Ok(_) | Err(_) => {}
        }
    }
    Ok(())
}

/// Returns whether a connection to this address succeeds within [`PROBE_TIMEOUT`].
async fn accepts_connections(address: String) -> bool {
    let attempt = timeout(PROBE_TIMEOUT, TcpStream::connect(&address)).await;
    attempt.is_ok_and(|connection| connection.is_ok())
}

/// Builds a single-member ring with the replication factor and limits of `before`. It gets a new cluster id, because a
/// returning member of the old cluster would bring a ring with members that are gone.
///
/// # Errors
///
/// These values do not describe a valid ring.
pub fn form_alone(settings: &Settings, before: &Ring) -> Result<Identity> {
    let members = [settings.advertise_peer.clone()];
    let ring = Ring::form(&members, before.replication(), before.size())?;
    let ring = ring.with_limits(before.limits())?;
    let unique_name = identity::random().to_string();
    let ring = ring.named(&unique_name)?.with_conditional_writes();

    let me = *ring.members().keys().next().expect("the ring has one member");
    Ok(Identity { ring: Arc::new(ring), me, instance: identity::random() })
}
