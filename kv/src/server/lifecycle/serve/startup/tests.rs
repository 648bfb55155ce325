use std::{collections::BTreeSet, fs, sync::Arc, time::Duration};

use tempfile::{NamedTempFile, TempDir};
use tokio::time::{sleep, timeout};

use super::*;
use crate::{
    core::{
        env::Entry,
        message::{Message, TopologyBody},
        record::{Record, Version},
        ring::{Change, Joiner, Placement, RING_SIZE, Weight},
        time::Timestamp,
        types::{Key, Limits, NodeId},
    },
    server::{
        config::options::Options,
        state::{Server, security::Security},
    },
};

/// Nothing binds or dials these addresses.
const PEERS: [&str; 2] = ["127.0.0.1:1", "127.0.0.1:2"];
const TEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The first founder of a cluster, with a data directory but without sockets and background tasks.
struct Founder {
    data: TempDir,
    settings: Settings,
    options: Options,
}

impl Founder {
    fn of(members: &[&str]) -> Self {
        let data = tempfile::tempdir().unwrap();
        let members = members.iter().map(ToString::to_string).collect();
        let settings = Settings {
            data: Some(data.path().into()),
            start: Start::Form { members, replication: DEFAULT_REPLICATION, name: String::new() },
            ..Settings::new("127.0.0.1:3", PEERS[0])
        };
        Self { data, settings, options: Options::default() }
    }

    fn with_weight(mut self) -> Self {
        self.options.weight = Some(weight());
        self
    }

    fn start(&self) -> Result<Arc<Server>> {
        let Self { data, settings, options } = self;
        let security = Security::load(options, settings)?;
        let address = PEERS[0].parse()?;
        let process = ProcessState::new(settings.clone(), options, security, address, address);
        let formed = match &settings.start {
            Start::Form { members, replication, name } => {
                Some(bootstrap::form(settings, members, *replication, name))
            }
            Start::Join { .. } => None,
        };

        let dir = DataDir::lock_dir(data.path())?;
        let plan = plan_startup(&process, Some(&dir), false, formed)?;
        let identity = plan.next_identity.expect("a founder has an identity");
        let journal = match plan.open_journal {
            Some(journal) => journal,
            None => dir.commit(dir.stage(identity.instance, Recovered::default())?, &identity)?,
        };
        let (server, ..) = Server::new(Arc::new(process), identity, Some(journal))?;
        Ok(server)
    }

    /// Starts and stops the node. Returns the error that has prevented its start.
    async fn refusal(&self) -> Option<String> {
        match self.start() {
            Ok(server) => stop(server).await,
            Err(error) => return Some(error.to_string()),
        }
        None
    }
}

fn weight() -> Weight {
    "2".parse().unwrap()
}

/// Closes the journal, and unlocks the directory.
async fn stop(server: Arc<Server>) {
    server.end().await;
}

/// Gives the node these rings, as if its cluster had decided them.
async fn adopt(server: &Server, rings: &[Ring]) {
    for ring in rings {
        let body = TopologyBody::Ring(Arc::new(ring.clone())).into();
        let mut batch = server.node.batch();
        server.node.message(&mut batch, NodeId(2), Message { epoch: ring.epoch(), body });
        server.node.run_and_flush(&mut batch);

        let adopted = async {
            while server.node.ring().epoch() < ring.epoch() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        timeout(TEST_TIMEOUT, adopted).await.expect("the node adopts the ring");
        assert_eq!(*server.node.ring(), *ring);
    }
}

/// Returns the joint and the final ring of a change.
fn completed(ring: &Ring, change: Change) -> [Ring; 2] {
    let joint = ring.after(&[change].into(), false).unwrap();
    let settled = joint.after(&BTreeSet::new(), true).unwrap();
    [joint, settled]
}

fn replacement(ring: &Ring) -> [Ring; 2] {
    completed(ring, Change::Join(Joiner::new(PEERS[1], 7)))
}

fn cancelled_rebalance(ring: &Ring) -> [Ring; 2] {
    let placements = [(NodeId(1), Placement::new(None, weight()))].into();
    let joint = ring.rebalanced(&placements).unwrap().unwrap();
    let cancelled = joint.after(&[Change::Cancel(joint.epoch())].into(), false).unwrap();
    [joint, cancelled]
}

/// Returns whether the node stops to wait for its initial weight, without any ring change.
async fn leaves_weight_to_operator(server: &Arc<Server>) -> bool {
    let before = server.node.ring();
    let assignment = timeout(Duration::from_secs(1), zones::assign_initial(server.clone()));
    assignment.await.is_ok() && server.node.ring() == before
}

#[tokio::test]
async fn initial_placement_applies_the_weight_after_a_restart() {
    let founder = Founder::of(&PEERS[..1]).with_weight();
    stop(founder.start().unwrap()).await;

    let server = founder.start().unwrap();
    timeout(TEST_TIMEOUT, zones::assign_initial(server.clone())).await.unwrap();
    assert_eq!(server.node.ring().placement_of(NodeId(1)).weight, weight());
}

#[tokio::test]
async fn initial_placement_ends_with_a_rebalance_between_two_polls() {
    let founder = Founder::of(&PEERS).with_weight();
    let server = founder.start().unwrap();
    adopt(&server, &cancelled_rebalance(&server.node.ring())).await;
    assert!(leaves_weight_to_operator(&server).await);
}

#[tokio::test]
async fn initial_placement_ends_with_a_rebalance_that_the_node_has_missed() {
    let founder = Founder::of(&PEERS).with_weight();
    let server = founder.start().unwrap();
    let [_, cancelled] = cancelled_rebalance(&server.node.ring());
    adopt(&server, &[cancelled]).await;
    assert!(leaves_weight_to_operator(&server).await);
}

#[tokio::test]
async fn initial_placement_ends_with_a_rebalance_before_a_restart() {
    for missed in [0, 1] {
        let founder = Founder::of(&PEERS).with_weight();
        let server = founder.start().unwrap();
        adopt(&server, &cancelled_rebalance(&server.node.ring())[missed..]).await;
        stop(server).await;

        assert!(leaves_weight_to_operator(&founder.start().unwrap()).await, "{missed} missed");
    }
}

#[tokio::test]
async fn initial_placement_outlasts_a_replacement_and_a_restart() {
    for missed in [0, 1] {
        let founder = Founder::of(&PEERS).with_weight();
        let server = founder.start().unwrap();
        adopt(&server, &replacement(&server.node.ring())[missed..]).await;
        assert!(!leaves_weight_to_operator(&server).await, "{missed} missed");
        stop(server).await;

        assert!(!leaves_weight_to_operator(&founder.start().unwrap()).await, "{missed} missed");
    }
}

#[tokio::test]
async fn limits_below_the_first_ones_are_rejected_after_any_ring_change() {
    let first = Limits::default();
    for change in [replacement, cancelled_rebalance] {
        let mut founder = Founder::of(&PEERS);
        let server = founder.start().unwrap();
        adopt(&server, &change(&server.node.ring())).await;
        stop(server).await;

        founder.options.expected.max_key = Some(first.key - 1);
        assert!(founder.refusal().await.is_some_and(|error| error.contains("--max-key is")));
        founder.options.expected.max_key = Some(first.key);
        assert_eq!(founder.refusal().await, None);
        founder.options.expected.max_value = Some(first.value - 1);
        assert!(founder.refusal().await.is_some_and(|error| error.contains("--max-value is")));
    }
}

#[tokio::test]
async fn limits_from_the_first_to_the_raised_ones_are_accepted() {
    let first = Limits::default();
    let raised = Limits { value: 2 * first.value, ..first };
    let mut founder = Founder::of(&PEERS);
    let server = founder.start().unwrap();
    adopt(&server, &[server.node.ring().with_raised_limits(raised).unwrap().unwrap()]).await;
    stop(server).await;

    for value in [first.value, first.value + 1, raised.value] {
        founder.options.expected.max_value = Some(value);
        assert_eq!(founder.refusal().await, None, "{value}");
    }
    for (value, advice) in [
        (first.value - 1, format!("was formed with {};", first.value)),
        (raised.value + 1, format!("has {};", raised.value)),
    ] {
        founder.options.expected.max_value = Some(value);
        let refusal = founder.refusal().await.unwrap();
        assert!(refusal.contains(&advice), "{refusal}");
    }
}

#[tokio::test]
async fn sole_founder_with_other_seeds_restarts_as_its_refusal_advises() {
    let mut founder = Founder::of(&PEERS[..1]);
    assert_eq!(founder.refusal().await, None);

    let joining = Start::Join { members: vec![PEERS[1].into()] };
    let founding = std::mem::replace(&mut founder.settings.start, joining);
    let refusal = founder.refusal().await.unwrap();
    assert!(refusal.contains(&format!("set --initial-cluster to {}", PEERS[0])), "{refusal}");

    founder.settings.start = founding;
    assert_eq!(founder.refusal().await, None);
}

#[tokio::test]
async fn last_member_warns_that_it_ignores_other_seeds() {
    let mut founder = Founder::of(&PEERS);
    let server = founder.start().unwrap();
    adopt(&server, &completed(&server.node.ring(), Change::Leave(NodeId(2)))).await;
    stop(server).await;

    for (seed, should_warn) in [(PEERS[1], true), (PEERS[0], false)] {
        let log = NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt().with_writer(log.reopen().unwrap()).finish();
        let _guard = tracing::subscriber::set_default(subscriber);

        founder.settings.start = Start::Join { members: vec![seed.into()] };
        assert_eq!(founder.refusal().await, None);
        let log = fs::read_to_string(log.path()).unwrap();
        assert_eq!(log.contains("ignoring --initial-cluster and --join"), should_warn, "{log}");
    }
}

/// Joining removes the old journal, which may hold the only copy.
#[test]
fn records_of_another_cluster_block_the_join() {
    let ring = |name| Ring::form(&["h1:1".into()], 1, RING_SIZE).unwrap().named(name).unwrap();
    let begins_in = |name| {
        let mut held = Recovered::default();
        held.take(Entry::Ring(Arc::new(ring("one"))));
        let version = Version { timestamp: Timestamp(1), node: NodeId(1) };
        held.take(Entry::Record(Key::trusted("k"), Record { version, value: None }));
        let (origin, records) = SalvagedRecords::of_member(held).for_join();
        origin.check(&ring(name)).map(|()| records.counts().0)
    };

    assert_eq!(begins_in("one").unwrap(), 1);
    assert!(begins_in("another").unwrap_err().to_string().contains("nothing was changed"));
}
