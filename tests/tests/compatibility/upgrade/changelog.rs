//! The changelog's steps from 0.3.0, under load: for an open cluster, and for one with a password.

use std::fs;

use redis::Commands as _;
use rustix::process::Signal;
use tests::{
    cluster::Cluster,
    process::{Process, binary, eventually},
    rings::{ask, wait_until_ready},
    rolling::{Written, with_writers},
};

use super::{MEMBERS, WRITERS, WRITES_PER_STEP};
use crate::release::previous_binary;

const PASSWORD: &str = "sesame";

/// Does a rolling restart with each list of flags, and checks every acknowledged write on every replica. `login` has the
/// flags of `orrery ring`, and `credentials` what precedes the host in a URL.
fn roll(cluster: &mut Cluster, rolls: &[&[&str]], login: &[&str], credentials: &str) {
    let nodes: Vec<_> = (0..3).map(|it| format!("{credentials}{}", cluster.address(it))).collect();
    cluster.use_program(binary());

    // No key is written twice, so a later write cannot hide a lost one.
    let written = with_writers(&nodes, WRITERS, u64::MAX, |progress| {
        for flags in rolls {
            cluster.start_with(flags);
            for node in 0..3 {
                let index = usize::from(node);
                progress.wait_for(WRITES_PER_STEP);
                cluster.nodes[index].signal(Signal::TERM);
                assert!(cluster.nodes[index].wait().success());

                progress.wait_for(WRITES_PER_STEP);
                cluster.nodes[index] = cluster.process(node);
                assert_eq!(wait_until_ready(&mut cluster.nodes[index]), MEMBERS[index]);
                ask(cluster, node, &[&["ring", "--wait", "--timeout", "60"], login].concat());
            }
        }
    });

    for node in &nodes {
        eventually("every write on every replica", || has_all(node, &written).ok()?.then_some(()));
    }
    println!(
        "{} writes acknowledged, none lost; errors: {:?}",
        written.acknowledged, written.refused
    );
}

/// Reads at ONE, which each member answers from its own store.
fn has_all(node: &str, written: &Written) -> redis::RedisResult<bool> {
    let mut connection = redis::Client::open(format!("redis://{node}"))?.get_connection()?;
    redis::cmd("CONSISTENCY").arg("READ").arg("one").exec(&mut connection)?;

    let keys: Vec<_> = written.last.keys().collect();
    let mut found: Vec<Option<u64>> = Vec::new();
    for chunk in keys.chunks(200) {
        found.extend(connection.mget::<_, Vec<Option<u64>>>(chunk)?);
    }
    Ok(found.into_iter().eq(written.last.values().copied().map(Some)))
}

#[test]
#[ignore = "builds a release; run by `cargo verify --long`"]
fn open_cluster_upgrades_in_one_roll() {
    let Some(old) = previous_binary() else { return };
    let mut cluster = Cluster::start_program(&old, 3, &[]);
    roll(&mut cluster, &[&["--trusted-network"]], &[], "");
}

#[test]
#[ignore = "builds a release; run by `cargo verify --long`"]
fn cluster_with_a_password_upgrades_in_two_rolls_and_is_then_closed() {
    let Some(old) = previous_binary() else { return };
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, PASSWORD).unwrap();
    let closed = ["--password-file", file.path().to_str().unwrap()];
    let trusting = [&closed[..], &["--trusted-network"]].concat();

    let mut cluster = Cluster::start_program(&old, 3, &closed);
    roll(&mut cluster, &[&trusting, &closed], &closed, &format!(":{PASSWORD}@"));

    let mut stranger = Process::start_program("stranger", &old, &cluster.joiner_args(3, 0));
    assert_eq!(stranger.wait().code(), Some(1));
    stranger.logs("admits only peers that prove its secret");
    stranger.logs("an older release must go through 0.3.0");
}
