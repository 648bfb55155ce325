//! Startup: which member a process is, and with which records, by its flags and its data directory. Blocks on file I/O.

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
        config::{
            identity::Identity,
            settings::{Settings, Start, USUAL_REPLICATION},
        },
        storage::data_dir::{Found, Home, Kept},
    },
};

/// What a process begins with.
pub struct First {
    /// Members that it may ask.
    pub known: Vec<String>,
    /// Who it is. None: it has to join.
    pub next: Option<Identity>,
    pub kept: Option<Kept>,
    pub head_start: HeadStart,
}

/// Records of an earlier member that the process was.
#[derive(Default)]
pub struct HeadStart {
    pub records: Recovered,
    /// Where they belong, if that is certain: members that are damaged may begin a cluster anew.
    pub cluster: Option<ClusterId>,
}

impl HeadStart {
    /// What a member that was whole held.
    fn whole(records: Recovered) -> Self {
        Self { cluster: records.ring().map(|ring| ring.cluster()), records }
    }

    /// What a folder has of the member that it was last.
    pub fn found(found: Found) -> Self {
        match found {
            Found::Member(_, kept) => Self::whole(kept.recovered),
            Found::Damaged(found) => Self::whole(found.recovered),
            Found::Nothing => Self::default(),
        }
    }

    /// What of it the first member of a ring may begin with.
    pub fn for_ring(self, ring: &Ring) -> Recovered {
        let is_alone = |ring: &Ring| ring.members().len() == 1;
        let was_alone = self.records.ring().is_some_and(|ring| is_alone(ring));
        self.records.without_identity(was_alone && is_alone(ring))
    }

    /// What of it one may begin with that joins others, and where that belongs.
    pub fn for_others(self) -> (Belongs, Recovered) {
        let belongs = Belongs { cluster: self.cluster, records: self.records.counts().0 };
        (belongs, self.records.without_identity(false))
    }
}

/// So many records belong to a cluster, if that is certain.
pub struct Belongs {
    cluster: Option<ClusterId>,
    records: usize,
}

impl Belongs {
    /// Whether a member of this ring may begin with them.
    ///
    /// # Errors
    ///
    /// They are of another cluster.
    pub fn check(&self, ring: &Ring) -> Result<()> {
        let (records, ours) = (self.records, ring.cluster());
        if let Some(theirs) = self.cluster.filter(|theirs| *theirs != ours && records > 0) {
            bail!(
                "the data folder holds {records} records of the cluster {theirs}, and this process was about to join \
                 {ours}: nothing was changed; to join it, give an empty folder (--data)"
            );
        }
        Ok(())
    }
}

/// What a process begins with, by its flags and by what is in its data folder.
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
            warn!("records are in memory only: what this process holds is lost when it ends");
            first.next = formed.transpose()?;
        }
        Some(Found::Nothing) if require_data => bail!(data_dir::missing(settings.data.as_deref())),
        Some(Found::Nothing) => first.next = formed.transpose()?,
        // What it holds may be nowhere else, if it joined with the records of a damaged journal.
        Some(Found::Member(Identity { ring, me, instance }, kept)) if ring.gave_up(instance) => {
            first.head_start = HeadStart::whole(kept.recovered);
            info!("the members gave up the join of {me}: this process tries anew");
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
                // It goes on alone, with what can be read.
                Some(ring) => first.next = Some(bootstrap::alone(settings, ring)?),
                // Which one it was in cannot be read either. It must not seem to be that one.
                None if others.is_empty() => {
                    let formed = formed.transpose()?;
                    let alone = formed.map(|formed| bootstrap::alone(settings, &formed.ring));
                    first.next = alone.transpose()?;
                }
                None => {
                    if let Start::Join { .. } = settings.start {
                        warn!(
                            "it asks the members of its last ring for a place, not those that --join names; if all of \
                             them were replaced since, start it with an empty folder"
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

/// Says that a cluster keeps the limits and the replication with which it was formed.
fn say_what_stays(settings: &Settings, ring: &Ring) {
    if let Start::Form { replication, .. } = settings.start
        && replication != ring.replication()
        && replication != USUAL_REPLICATION
    {
        warn!(
            "--replication {replication} is ignored: this cluster was formed with {}, and keeps it",
            ring.replication()
        );
    }
    let (told, agreed) = (settings.node.limits, ring.limits());
    if told != agreed && told != Limits::default() {
        warn!(
            "--max-key {} and --max-value {} are ignored: this cluster was formed with {} and {}, and keeps them",
            told.key, told.value, agreed.key, agreed.value
        );
    }
}

/// Whether the process is told to form a cluster of which it is the only member.
fn formed_alone(Settings { start, advertise_peer, .. }: &Settings) -> bool {
    matches!(start, Start::Form { members, .. } if members == std::slice::from_ref(advertise_peer))
}

/// Whether a process may go on as the one that its journal is of.
fn check_member(
    settings: &Settings,
    Identity { ring, me, .. }: &Identity,
    kept: &Kept,
) -> Result<()> {
    let Some(member) = ring.members().get(me) else {
        let (records, was_evicted) = (kept.recovered.counts().0, kept.was_evicted);
        ensure!(
            records > 0 || was_evicted,
            "the journal is of {me}, which has left its cluster; the other members have what it held. To join as a new member, \
             give an empty folder (--data), and --join"
        );
        let then = if was_evicted { "joins anew" } else { "ends" };
        info!(
            "{me} is no member any more: it hands over what others lack of its {records} records, and {then}"
        );
        return Ok(());
    };
    ensure!(
        member.address == settings.advertise_peer,
        "the journal is of {me}, whose address for peers is {}, and this process has {}: start it with --peer {0}, or \
         give the right folder (--data). If this machine has another address for good: `orrery evict {me}` at another \
         member, unless {me} is out already, and then start this process with an empty folder and --join. If all members \
         have moved, empty no folder: make the old addresses lead to the new machines",
        member.address,
        settings.advertise_peer,
    );
    info!("{me} restarts as the same member");
    let (Start::Form { members, .. } | Start::Join { members }) = &settings.start;
    if ring.members().len() == 1 && members.iter().any(|at| *at != settings.advertise_peer) {
        warn!(
            "{me} is the only member of its cluster, and stays alone: --initial-cluster and --join apply only if there \
             is no data yet. To move it into another cluster with `orrery join ADDRESS`, it has to be empty"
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

    /// Found in review: the folder was removed, and nothing else had them.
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
