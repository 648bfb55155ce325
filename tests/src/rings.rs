//! Helpers for membership tests: query a node's ring, and write and verify bulk data.

use redis::{Commands as _, Connection};
use serde_json::Value;

use crate::{
    cluster::Cluster,
    process::{Process, TEST_TIMEOUT, eventually, orrery},
};

/// Returns a node's RING reply, or `None` if the query fails.
pub fn ring(node: u16, cluster: &Cluster) -> Option<Value> {
    let client = redis::Client::open(format!("redis://{}", cluster.address(node))).ok()?;
    let mut connection = client.get_connection_with_timeout(TEST_TIMEOUT).ok()?;
    let text: String = redis::cmd("RING").query(&mut connection).ok()?;
    serde_json::from_str(&text).ok()
}

/// Returns the id and state of each member of a ring.
pub fn members(ring: &Value) -> Vec<(String, String)> {
    let text = |value: &Value| value.as_str().expect("a string").to_string();
    let all = ring["members"].as_array().expect("members");
    all.iter().map(|member| (text(&member["id"]), text(&member["state"]))).collect()
}

/// Waits until a node's ring is final and has these members.
pub fn wait_for_members(cluster: &Cluster, node: u16, ids: &[&str]) {
    eventually(&format!("a final ring of {ids:?}"), || {
        let ring = ring(node, cluster)?;
        let members = members(&ring);
        let found: Vec<&str> = members.iter().map(|(id, _)| id.as_str()).collect();
        (found == ids && ring["joint"] == false).then_some(())
    });
}

/// Runs `orrery` against a node, asserts success, and returns its standard output.
pub fn ask(cluster: &Cluster, node: u16, args: &[&str]) -> String {
    let address = cluster.address(node).to_string();
    let (code, out, stderr) = orrery(&[args, &["--connect", &address]].concat());
    assert_eq!(code, Some(0), "{args:?}: {out}{stderr}");
    out
}

/// Waits for a process's `ready` line, and returns its node id.
pub fn wait_until_ready(process: &mut Process) -> String {
    let line = process.line("ready ").expect("the node becomes ready");
    line.rsplit_once("node=").expect("the ready line has a node id").1.to_string()
}

/// Writes `count` keys, so that a membership change has data to move.
pub fn fill(cluster: &Cluster, node: u16, count: usize) {
    let mut connection = cluster.connect(node);
    for first in (0..count).step_by(500) {
        let pairs: Vec<(String, usize)> =
            (first..count.min(first + 500)).map(|n| (format!("k{n}"), n)).collect();
        // A busy machine may need retries, which are safe because the writes are idempotent.
        eventually("a write", || match connection.mset::<_, _, ()>(&pairs) {
            Ok(()) => Some(()),
            Err(error) if error.is_io_error() => {
                connection = cluster.connect(node);
                None
            }
            Err(error) => {
                assert_eq!(error.code(), Some("TIMEOUT"), "{error}");
                None
            }
        });
    }
}

/// Asserts that the `count` keys written by [`fill`] are readable through this connection.
pub fn assert_filled(connection: &mut Connection, count: usize) {
    for first in (0..count).step_by(500) {
        let numbers = first..count.min(first + 500);
        let keys: Vec<String> = numbers.clone().map(|n| format!("k{n}")).collect();
        let found: Vec<Option<usize>> = connection.mget(&keys).unwrap();
        assert_eq!(found, numbers.map(Some).collect::<Vec<_>>());
    }
}

/// Returns the value of a field of a node's INFO.
pub fn info_field(cluster: &Cluster, node: u16, name: &str) -> String {
    let info: String = redis::cmd("INFO").query(&mut cluster.connect(node)).unwrap();
    let line = info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    line.unwrap_or_else(|| panic!("no {name} in {info}")).to_string()
}
