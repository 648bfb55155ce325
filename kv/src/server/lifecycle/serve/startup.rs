//! Startup: decides, from the settings and the data directory, which member a process is and which records it starts
//! with. Blocks on file I/O.

use anyhow::{Result, bail, ensure};
use tracing::{info, warn};

use super::data_dir;
use crate::{
    core::{
        ring::{ClusterId, Ring},
        types::Limits,
    },
    node::durability::recovery::Recovered,
    server::{
        cluster::bootstrap,
        config::fatal::FatalError,
        config::{
            identity::Identity,
            settings::{Settings, Start, USUAL_REPLICATION},
        },
        storage::data_dir::{Found, Home, Kept},
    },
};

/// The initial state of a process.
pub struct First {
    /// Peer addresses through which it can join.
    pub known: Vec<String>,
    /// Its identity, or `None` if it has to join.
    pub next: Option<Identity>,
    pub kept: Option<Kept>,
    pub head_start: HeadStart,
}

/// Records from an earlier membership of this process.
#[derive(Default)]
pub struct HeadStart {
    pub records: Recovered,
    /// The cluster that they belong to, if that is certain. Members with corrupt journals may bootstrap a new one.
    pub cluster: Option<ClusterId>,
}

impl HeadStart {
    /// Takes the records of a member, bound to the cluster of its ring.
    fn whole(records: Recovered) -> Self {
        Self { cluster: records.ring().map(|ring| ring.cluster()), records }
    }

    /// Takes the records of the last member in a data directory.
    pub fn found(last: Found) -> Self {
        match last {
            Found::Member(_, kept) => Self::whole(kept.recovered),
            Found::Damaged(damaged) => Self::whole(damaged.recovered),
            Found::Nothing => Self::default(),
        }
    }

    /// Returns the records with which an initial member of `ring` may start.
    pub fn for_ring(self, ring: &Ring) -> Recovered {
        let is_alone = |ring: &Ring| ring.members().len() == 1;
        let was_alone = self.records.ring().is_some_and(|ring| is_alone(ring));
        self.records.without_identity(was_alone && is_alone(ring))
    }

    /// Returns the records with which a joining node may start, and their origin.
    pub fn for_others(self) -> (Belongs, Recovered) {
        let belongs = Belongs { cluster: self.cluster, records: self.records.counts().0 };
        (belongs, self.records.without_identity(false))
    }
}

/// The number of salvaged records, and their cluster if that is certain.
pub struct Belongs {
    cluster: Option<ClusterId>,
    records: usize,
}

impl Belongs {
    /// Checks that a member of `ring` may start with the records.
    ///
    /// # Errors
    ///
    /// They belong to another cluster.
    pub fn check(&self, ring: &Ring) -> Result<()> {
        let (records, ours) = (self.records, ring.cluster());
        if let Some(theirs) = self.cluster.filter(|theirs| *theirs != ours && records > 0) {
            bail!(
                "cannot join cluster {ours}: the data directory holds {records} records of cluster {theirs}; \
                 nothing was changed; to join, use an empty directory (--data)"
            );
        }
        Ok(())
    }
}

/// Determines the initial state of a process from its settings and its data directory.
pub fn first(
    settings: &Settings,
    home: Option<&Home>,
    require_data: bool,
    formed: Option<Result<Identity>>,
) -> Result<First> {
    let (Start::Form { members, .. } | Start::Join { members }) = settings.start.clone();
    let head_start = HeadStart::default();
    let mut first = First { known: members, next: None, kept: None, head_start };
    match home.map(|home| home.find(&settings.node)).transpose()? {
        None => {
            warn!("running in memory only; this node's records are lost when it exits");
            first.next = formed.transpose()?;
        }
        Some(Found::Nothing) if require_data => bail!(data_dir::missing(settings.data.as_deref())),
        Some(Found::Nothing) => first.next = formed.transpose()?,
        // It may hold the only copy of some records, if it joined with those of a corrupt journal.
        Some(Found::Member(Identity { ring, me, instance }, kept)) if ring.gave_up(instance) => {
            first.head_start = HeadStart::whole(kept.recovered);
            info!(node = %me, "previous join was cancelled; retrying");
            first.known.extend(ring.members().values().map(|member| member.address.clone()));
        }
        Some(Found::Member(identity, journal)) => {
            check_member(settings, &identity, &journal)?;
            say_what_stays(settings, &identity.ring);
            (first.next, first.kept) = (Some(identity), Some(*journal));
        }
        Some(Found::Damaged(damaged)) => {
            let forms_alone = formed_alone(settings);
            let others = damaged.others(settings.accept_loss, forms_alone)?;
            match damaged.recovered.ring().filter(|_| others.is_empty()) {
                // Continue alone, with the readable records.
                Some(ring) => first.next = Some(bootstrap::alone(settings, ring)?),
                // The old ring is unreadable too. Use a new cluster id, so as not to be mistaken for that cluster.
                None if others.is_empty() => {
                    let formed = formed.transpose()?;
                    let alone = formed.map(|formed| bootstrap::alone(settings, &formed.ring));
                    first.next = alone.transpose()?;
                }
                None => {
                    if let Start::Join { .. } = settings.start {
                        warn!(
                            "ignoring --join and rejoining through the members of the last ring; if all of them have been \
                             replaced, start with an empty data directory"
                        );
                    }
                    first.known = others;
                }
            }
            first.head_start = HeadStart { records: damaged.recovered, cluster: None };
        }
    }
    Ok(first)
}

/// Warns about settings that differ from the limits and the replication factor with which the cluster was formed.
fn say_what_stays(settings: &Settings, ring: &Ring) {
    if let Start::Form { replication, .. } = settings.start
        && replication != ring.replication()
        && replication != USUAL_REPLICATION
    {
        warn!(
            replication,
            cluster_replication = ring.replication(),
            "ignoring --replication; it is fixed when a cluster is formed"
        );
    }
    let (told, agreed) = (settings.node.limits, ring.limits());
    if told != agreed && told != Limits::default() {
        warn!(
            max_key = told.key,
            max_value = told.value,
            cluster_max_key = agreed.key,
            cluster_max_value = agreed.value,
            "ignoring --max-key and --max-value; they are fixed when a cluster is formed"
        );
    }
}

/// Returns whether the settings bootstrap a cluster of this process alone.
fn formed_alone(Settings { start, advertise_peer, .. }: &Settings) -> bool {
    matches!(start, Start::Form { members, .. } if members == std::slice::from_ref(advertise_peer))
}

/// Checks that the process may continue as the member in its journal.
fn check_member(
    settings: &Settings,
    Identity { ring, me, .. }: &Identity,
    kept: &Kept,
) -> Result<()> {
    let Some(member) = ring.members().get(me) else {
        let (records, was_evicted) = (kept.recovered.counts().0, kept.was_evicted);
        ensure!(records > 0 || was_evicted, FatalError::LeftCluster(*me));
        let then = if was_evicted { "rejoin" } else { "exit" };
        info!(node = %me, records, then, "restarting as a former member; handing over its records");
        return Ok(());
    };
    ensure!(
        member.address == settings.advertise_peer,
        "the journal belongs to {me}, whose peer address is {}, but this process has {}. Start it with --peer {0}, or \
         with the right directory (--data). If the address has changed permanently, run `orrery evict {me}` at another \
         member (unless {me} is already removed), then start with an empty directory and --join. If all members have \
         moved, keep their directories, and route the old addresses to the new machines",
        member.address,
        settings.advertise_peer,
    );
    info!(node = %me, "restarting as the same member");
    let (Start::Form { members, .. } | Start::Join { members }) = &settings.start;
    if ring.members().len() == 1 && members.iter().any(|at| *at != settings.advertise_peer) {
        warn!(
            node = %me,
            hint = "they apply only to a first start; `orrery join ADDRESS` moves an empty node to another cluster",
            "ignoring --initial-cluster and --join; staying a cluster of one"
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::core::{
        env::Entry,
        record::{Record, Version},
        ring::RING_SIZE,
        time::Timestamp,
        types::{Key, NodeId},
    };

    /// Joining removes the old journal, which may hold the only copy.
    #[test]
    fn records_of_another_cluster_stay_where_they_are() {
        let ring = |name| Ring::form(&["h1:1".into()], 1, RING_SIZE).unwrap().named(name).unwrap();
        let begins_in = |name| {
            let mut held = Recovered::default();
            held.take(Entry::Ring(Arc::new(ring("one"))));
            let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
            held.take(Entry::Record(Key::trusted("k"), Record { version, value: None }));
            let (belongs, records) = HeadStart::whole(held).for_others();
            belongs.check(&ring(name)).map(|()| records.counts().0)
        };
        assert_eq!(begins_in("one").unwrap(), 1);
        assert!(begins_in("another").unwrap_err().to_string().contains("nothing was changed"));
    }
}
