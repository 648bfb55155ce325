//! A founder without data beside founders of a release that deals other first tokens.

use std::{fs, path::Path};

use tests::{
    cluster::Cluster,
    process::{binary, eventually},
    rings::{assert_filled, fill, ring, wait_until_ready},
};

use crate::release::V0_2_2;

/// More than R + 1, so that the releases' first rings differ.
const FOUNDERS: u16 = 5;
const RECORDS: usize = 200;

/// Restarts the last founder with another build, and without its data.
fn replace_last(cluster: &mut Cluster, program: &Path) {
    let last = FOUNDERS - 1;
    cluster.nodes[usize::from(last)].kill();
    fs::remove_dir_all(cluster.data(last)).unwrap();

    cluster.use_program(program);
    cluster.nodes[usize::from(last)] = cluster.process(last);
}

#[test]
#[ignore = "builds a release; run by `cargo verify --long`"]
fn founder_without_data_rejoins_a_cluster_of_56c93570() {
    let Some(old) = V0_2_2.binary("founders") else { return };
    let mut cluster = Cluster::start_program(&old, FOUNDERS, &[]);
    fill(&cluster, 0, RECORDS);

    replace_last(&mut cluster, binary());
    wait_until_ready(cluster.nodes.last_mut().unwrap());

    let cluster_id = |node| eventually("a ring", || ring(node, &cluster))["cluster"].clone();
    assert_eq!(cluster_id(FOUNDERS - 1), cluster_id(0));
    assert_filled(&mut cluster.connect(FOUNDERS - 1), RECORDS);
}

#[test]
#[ignore = "builds a release; run by `cargo verify --long`"]
fn founder_of_56c93570_without_data_refuses_spread_tokens() {
    let Some(old) = V0_2_2.binary("founders") else { return };
    let mut cluster = Cluster::start_program(binary(), FOUNDERS, &[]);

    replace_last(&mut cluster, &old);

    let founder = cluster.nodes.last_mut().unwrap();
    assert_eq!(founder.wait().code(), Some(1));
    assert!(founder.log().contains("belongs to another cluster"), "{}", founder.log());
}
