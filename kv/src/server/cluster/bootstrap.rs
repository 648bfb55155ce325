//! Before a cluster is formed: who is to be in it, and whether one of them belongs to another one.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Result, anyhow, bail};
use tokio::time::timeout;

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
        net::dial,
        platform::{JoinSet, TcpStream},
    },
    wire::{Purpose, Refusal, Welcome},
};

/// Who is there answers within this time. A cluster is formed without those that are not.
const ANSWERS_WITHIN: Duration = Duration::from_millis(500);

/// The first ring of a cluster, and who in it listens at this process's address.
///
/// # Errors
///
/// There is no such ring, or this process is not in it.
pub fn form(
    settings: &Settings,
    members: &[String],
    replication: usize,
    name: &str,
) -> Result<Identity> {
    let ring = Ring::form(members, replication, RING_SIZE)?;
    let ring = ring.with_limits(settings.node.limits)?.named(name)?;
    let peer = &settings.advertise_peer;
    let me = ring.members().iter().find(|(_, member)| member.address == *peer).map(|(id, _)| *id);
    let me = me.ok_or_else(|| {
        anyhow!(
            "--peer {peer} is not one of --initial-cluster {}; that list has the addresses at which nodes are \
             reached (--advertise-peer, where it is another one)",
            members.join(",")
        )
    })?;
    Ok(Identity { ring: Arc::new(ring), me, instance: identity::random() })
}

/// Refuses a list of first members of which two are one: the ring would have a member that is not there.
/// Names that cannot be resolved here are taken as they are written.
///
/// # Errors
///
/// Two of them resolve to one address.
pub async fn check_distinct(members: &[String]) -> Result<()> {
    if members.len() < 2 {
        return Ok(());
    }
    let mut known: BTreeMap<SocketAddr, String> = BTreeMap::new();
    for (member, at) in resolve_all(members.to_vec()).await? {
        if let Some(other) = known.insert(at, member.clone()).filter(|other| *other != member) {
            bail!("--initial-cluster has {other} and {member}, which are one address: {at}");
        }
    }
    Ok(())
}

/// Resolves names concurrently, and pairs each with each of its addresses. Probes go to these addresses, so that a slow
/// resolver does not use up [`ANSWERS_WITHIN`] and make a running member look absent.
async fn resolve_all(names: Vec<String>) -> Result<Vec<(String, SocketAddr)>> {
    let mut lookups = JoinSet::new();
    for name in names {
        lookups.spawn(async move { (dial::resolve(&name).await.unwrap_or_default(), name) });
    }
    let mut all = Vec::new();
    while let Some(found) = lookups.join_next().await {
        let (addresses, name) = found?;
        all.extend(addresses.into_iter().map(|address| (name.clone(), address)));
    }
    Ok(all)
}

/// The peer addresses of all members but one.
fn others(ring: &Ring, me: Option<NodeId>) -> Vec<String> {
    let others = ring.members().iter().filter(|(id, _)| Some(**id) != me);
    others.map(|(_, member)| member.address.clone()).collect()
}

/// Refuses to form a cluster beside another one: beside one that this process was in, too.
///
/// # Errors
///
/// There is one.
pub async fn check(identity: &Identity, before: &Recovered) -> Result<()> {
    check_free(identity).await?;
    match before.ring() {
        Some(ring) => check_gone(ring, before.member()).await,
        None => Ok(()),
    }
}

/// Refuses to form a cluster of which a member belongs to another one already: those that are left would form it, and
/// clients would find two.
///
/// # Errors
///
/// One of them belongs to another cluster.
async fn check_free(Identity { ring, me, .. }: &Identity) -> Result<()> {
    let mut questions = JoinSet::new();
    for (address, at) in resolve_all(others(ring, Some(*me))).await? {
        let (at, cluster) = (at.to_string(), ring.cluster());
        questions.spawn(async move {
            let answer = transport::greet(&at, Purpose::Form(cluster));
            let answer = timeout(ANSWERS_WITHIN, answer).await;
            (answer, address)
        });
    }
    while let Some(found) = questions.join_next().await {
        let (Ok(Ok((_, Welcome::Refused(refusal)))), address) = found? else { continue };
        if let Refusal::Protocol(_) = refusal {
            bail!("{address} runs already, and cannot be asked for its cluster: {refusal}");
        }
        if let Refusal::Cluster(_) = refusal {
            bail!(
                "{address} belongs to another cluster, and no second one is formed with the rest of --initial-cluster. To \
                 join that cluster, start this process with --join {address}. If all were started just now, give them the \
                 same options. To form a new cluster, stop that process first, and empty its data folder"
            );
        }
    }
    Ok(())
}

/// Refuses to form a cluster of this process alone from what it held of another one, as long as a member of that is there.
///
/// # Errors
///
/// One is.
async fn check_gone(before: &Ring, me: Option<NodeId>) -> Result<()> {
    let mut questions = JoinSet::new();
    for (address, at) in resolve_all(others(before, me)).await? {
        let (at, cluster) = (at.to_string(), before.cluster());
        questions.spawn(async move {
            let answer = transport::greet(&at, Purpose::Form(cluster));
            (timeout(ANSWERS_WITHIN, answer).await, address, at)
        });
    }
    while let Some(found) = questions.join_next().await {
        let (answer, address, at) = found?;
        // One that reads its journal takes connections, and does not answer yet.
        let is_there = || timeout(ANSWERS_WITHIN, TcpStream::connect(&at));
        if answer.is_err() && matches!(is_there().await, Ok(Ok(_))) {
            bail!(
                "{address}, a member of the cluster that this process was in, runs and does not answer yet: a second cluster is \
                 not formed beside it. Try again when it has started"
            );
        }
        if let Ok(Ok((_, Welcome::Refused(Refusal::Protocol(refusal))))) = &answer {
            bail!("{address} runs already, and cannot be asked for its cluster: {refusal}");
        }
        if let Ok(Ok((_, Welcome::Accepted(_)))) = answer {
            bail!(
                "{address} is a member of the cluster that this process was in: a second one is not formed beside it. Start this \
                 process with --accept-loss and --join {address}. If no majority is left there to take it in, tell that \
                 member first to go on without those that are gone: orrery evict --accept-loss"
            );
        }
    }
    Ok(())
}

/// A cluster of this process alone, with the replication and the limits of the one that it was in. It is another one: who
/// comes back from that one has an older ring of it, with members that are gone.
///
/// # Errors
///
/// There is no such ring.
pub fn alone(settings: &Settings, before: &Ring) -> Result<Identity> {
    let members = [settings.advertise_peer.clone()];
    let ring = Ring::form(&members, before.replication(), before.size())?;
    let ring = ring.with_limits(before.limits())?.named(&identity::random().to_string())?;
    let ring = Arc::new(ring);
    let me = *ring.members().keys().next().expect("it has one member");
    Ok(Identity { ring, me, instance: identity::random() })
}
