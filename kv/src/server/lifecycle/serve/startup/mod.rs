//! Startup: decides, from the settings and the data directory, which member a process is and which records it starts
//! with. Blocks on file I/O.

use anyhow::{Result, bail, ensure};
use tracing::{info, warn};

use super::data_dir;
use crate::{
    core::ring::{ClusterId, Ring},
    node::durability::recovery::Recovered,
    server::{
        cluster::{bootstrap, zones},
        config::fatal::FatalError,
        config::{
            identity::Identity,
            settings::{DEFAULT_REPLICATION, Settings, Start},
        },
        state::{ProcessState, security::NO_PEER_CREDENTIALS},
        storage::{
            data_dir::{DataDir, LastMember, OpenJournal, last_journal, record_owner},
            first_limits,
            salvage::Salvage,
        },
    },
};

/// The initial state of a process.
pub struct StartupPlan {
    /// Peer addresses through which it can join.
    pub known_peers: Vec<String>,
    /// Its identity, or `None` if it has to join.
    pub next_identity: Option<Identity>,
    /// The journal to continue, if it restarts as the same member.
    pub open_journal: Option<OpenJournal>,
    pub salvaged: SalvagedRecords,
}

/// Records from an earlier membership of this process.
#[derive(Default)]
pub struct SalvagedRecords {
    pub records: Recovered,
    /// The cluster that they belong to, if that is certain. Members with corrupt journals may bootstrap a new one.
    pub cluster: Option<ClusterId>,
}

impl SalvagedRecords {
    /// Takes the records of a member, bound to the cluster of its ring.
    fn of_member(records: Recovered) -> Self {
        Self { cluster: records.ring().map(|ring| ring.cluster()), records }
    }

    /// Takes the records of the last member in a data directory.
    pub fn from_last_member(last: LastMember) -> Self {
        match last {
            LastMember::Member(_, open_journal) => Self::of_member(open_journal.recovered),
            LastMember::Corrupt(salvage) => Self::of_member(salvage.recovered),
            LastMember::Nothing => Self::default(),
        }
    }

    /// Returns the number of records, including tombstones.
    pub(super) fn count(&self) -> usize {
        let (records, _) = self.records.counts();
        records
    }

    /// Returns the records with which an initial member of `ring` may start.
    pub fn for_bootstrap(self, ring: &Ring) -> Recovered {
        let is_alone = |ring: &Ring| ring.members().len() == 1;
        let was_alone = self.records.ring().is_some_and(|ring| is_alone(ring));
        // Only a member that continues alone keeps its GC horizons, because no peer compares them with its own.
        let continues_alone = was_alone && is_alone(ring);
        self.records.without_identity(continues_alone)
    }

    /// Returns the records with which a joining node may start, and their origin.
    pub fn for_join(self) -> (RecordOrigin, Recovered) {
        let origin = RecordOrigin { cluster: self.cluster, records: self.count() };
        let continues_alone = false;
        (origin, self.records.without_identity(continues_alone))
    }
}

/// The number of salvaged records, and their cluster if that is certain.
pub struct RecordOrigin {
    cluster: Option<ClusterId>,
    records: usize,
}

impl RecordOrigin {
    /// Checks that a member of `ring` may start with the records.
    ///
    /// # Errors
    ///
    /// They belong to another cluster.
    pub fn check(&self, ring: &Ring) -> Result<()> {
        let records = self.records;
        let ours = ring.cluster();
        if let Some(theirs) = self.cluster
            && theirs != ours
            && records > 0
        {
            bail!(
                "cannot join cluster {ours}: the data directory holds {records} records of cluster {theirs}; \
                 nothing was changed; to join, use an empty directory (--data)"
            );
        }
        Ok(())
    }
}

/// Determines the initial state of a process from its settings and its data directory.
///
/// `formed` is its identity in the new cluster that the flags describe, or `None` if they make it join one. An error
/// in it counts only if that identity is needed.
pub fn plan_startup(
    process: &ProcessState,
    dir: Option<&DataDir>,
    require_data: bool,
    formed: Option<Result<Identity>>,
) -> Result<StartupPlan> {
    let ProcessState { settings, profile, .. } = process;
    let (Start::Form { members, .. } | Start::Join { members }) = settings.start.clone();
    let salvaged = SalvagedRecords::default();
    let mut plan =
        StartupPlan { known_peers: members, next_identity: None, open_journal: None, salvaged };

    let Some(dir) = dir else {
        warn!("running in memory only; this node's records are lost when it exits");
        plan.next_identity = formed.transpose()?;
        return Ok(plan);
    };

    match dir.find(&settings.node)? {
        LastMember::Nothing if require_data => bail!(data_dir::missing(settings.data.as_deref())),
        LastMember::Nothing => plan.next_identity = formed.transpose()?,

        // A cancelled joiner keeps its records. If they came from a corrupt journal, some may have no other copy.
        LastMember::Member(Identity { ring, me, instance }, open_journal)
            if ring.is_join_cancelled(instance) =>
        {
            check_stored_ring(process, &ring)?;
            plan.salvaged = SalvagedRecords::of_member(open_journal.recovered);
            info!(node = %me, "previous join was cancelled; retrying");
            plan.known_peers.extend(ring.members().values().map(|member| member.address.clone()));
        }
        LastMember::Member(identity, journal) => {
            zones::check_restart(&identity.ring, identity.me, profile)?;
            check_stored_ring(process, &identity.ring)?;
            check_member(settings, &identity, &journal)?;
            plan.next_identity = Some(identity);
            plan.open_journal = Some(*journal);
        }

        LastMember::Corrupt(salvage) => {
            if let Some(ring) = salvage.recovered.ring() {
                check_stored_ring(process, ring)?;
            }
            plan_salvage(&mut plan, settings, salvage, formed)?;
        }
    }
    Ok(plan)
}

/// Plans the start from a corrupt journal: the process keeps the readable records, and rejoins or continues alone.
fn plan_salvage(
    plan: &mut StartupPlan,
    settings: &Settings,
    salvage: Salvage,
    formed: Option<Result<Identity>>,
) -> Result<()> {
    let others = salvage.rejoin_addresses(settings.accept_loss, forms_alone(settings))?;

    if !others.is_empty() {
        if let Start::Join { .. } = settings.start {
            warn!(
                "ignoring --join and rejoining through the members of the last ring; if all of them have been \
                 replaced, start with an empty data directory"
            );
        }
        plan.known_peers = others;
    } else if let Some(ring) = salvage.recovered.ring() {
        // There is no member to rejoin through, so the process continues alone.
        plan.next_identity = Some(bootstrap::form_alone(settings, ring)?);
    } else if let Some(formed) = formed.transpose()? {
        // The old ring is unreadable too. Use a new cluster id, so as not to be mistaken for that cluster.
        plan.next_identity = Some(bootstrap::form_alone(settings, &formed.ring)?);
    }

    plan.salvaged = SalvagedRecords { records: salvage.recovered, cluster: None };
    Ok(())
}

/// Checks the settings against the ring in the data directory.
fn check_stored_ring(process: &ProcessState, ring: &Ring) -> Result<()> {
    let ProcessState { settings, expected, security, .. } = process;
    ensure!(ring.members().len() == 1 || security.can_have_peers(), NO_PEER_CREDENTIALS);

    // `Settings` cannot show whether a value was chosen, so only one that is not the default counts.
    let mut expected = expected.or_chosen(settings.node.limits);
    if let Start::Form { replication, .. } = settings.start
        && replication != DEFAULT_REPLICATION
    {
        expected.replication = Some(replication);
    }

    let member_dir = settings.data.as_deref().and_then(last_journal);
    let first_limits = member_dir.as_deref().and_then(first_limits::read);
    let Some(mismatch) = expected.mismatch(ring, first_limits) else { return Ok(()) };
    bail!(
        "the data directory contradicts the options: {mismatch}; nothing was changed. `orrery limits` raises the limits \
         of a running cluster, and another --replication needs a new one"
    )
}

/// Returns whether the settings bootstrap a cluster of this process alone.
fn forms_alone(Settings { start, advertise_peer, .. }: &Settings) -> bool {
    matches!(start, Start::Form { members, .. } if members == std::slice::from_ref(advertise_peer))
}

/// Checks that the process may continue as the member in its journal.
fn check_member(
    settings: &Settings,
    Identity { ring, me, .. }: &Identity,
    open_journal: &OpenJournal,
) -> Result<()> {
    let Some(member) = ring.members().get(me) else {
        // A former member that was not evicted, and has no records to hand over, has left.
        let (records, _) = open_journal.recovered.counts();
        let was_evicted = open_journal.was_evicted;
        ensure!(records > 0 || was_evicted, FatalError::LeftCluster(*me));
        let then = if was_evicted { "rejoin" } else { "exit" };
        info!(node = %me, records, then, "restarting as a former member; handing over its records");
        return Ok(());
    };

    // Clients would take this node for a member of the other cluster, and find none of its data. A sole founder that has
    // dropped --initial-cluster is rejected too: it has the same directory and options as a node that was started alone
    // by mistake, and silence at the other addresses proves nothing.
    let (Start::Form { members, .. } | Start::Join { members }) = &settings.start;
    let names_others = members.iter().any(|address| *address != settings.advertise_peer);
    ensure!(
        !(names_others && ring.has_always_had_one_member()),
        "the data directory contradicts the options: it holds a cluster of this node alone, but --initial-cluster or --join \
         names other nodes; nothing was changed. To be one of their members, start with an empty directory (--data). To \
         continue alone, omit those options, or set --initial-cluster to {}",
        settings.advertise_peer
    );
    if names_others && ring.members().len() == 1 {
        warn!(
            node = %me,
            hint = "they apply only to a first start; `orrery join ADDRESS` moves an empty node to another cluster",
            "ignoring --initial-cluster and --join; staying a cluster of one"
        );
    }

    if member.address != settings.advertise_peer {
        warn!(node = %me, from = member.address, to = settings.advertise_peer, "peer address has changed");
    }
    record_owner(&open_journal.dir, &settings.advertise_peer);
    info!(node = %me, "restarting as the same member");
    Ok(())
}

#[cfg(test)]
mod tests;
