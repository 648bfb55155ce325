//! `/readyz` as the only gate of a rolling restart.

use std::{
    io::Write as _,
    sync::{
        RwLock,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    thread,
};

use rustix::process::Signal;
use tests::{
    cluster::{Cluster, ask, stream},
    process::{Process, eventually},
    rings::{fill, info_field},
};

use crate::get;

const RECORDS: usize = 5_000;

fn await_ready(node: &Process) {
    let http = node.http_address();
    eventually("/readyz", || (get(http, "/readyz").0 == 200).then_some(()));
}

/// Stops the clients when the test ends, also by a panic.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

#[test]
fn rolling_restart_gated_by_readyz_fails_no_quorum_request() {
    // A long timeout, so that a busy machine fails no request.
    let mut cluster =
        Cluster::start_with_data(3, &["--http", "127.0.0.1:0", "--request-timeout", "10s"]);
    cluster.nodes.iter().for_each(await_ready);
    fill(&cluster, 0, RECORDS);
    let addresses = [0, 1, 2].map(|node| cluster.address(node));
    // A client holds its node's lock for a request, so a node stops only between requests.
    let is_up = [(); 3].map(|()| RwLock::new(true));
    let is_done = AtomicBool::new(false);
    let requests = AtomicU64::new(0);
    thread::scope(|scope| {
        let _stop = StopOnDrop(&is_done);
        for (address, is_up) in addresses.into_iter().zip(&is_up) {
            let is_done = &is_done;
            let requests = &requests;
            scope.spawn(move || {
                for number in (0..).take_while(|_| !is_done.load(Relaxed)) {
                    thread::sleep(std::time::Duration::from_millis(2));
                    let is_up = is_up.read().unwrap();
                    if *is_up {
                        let key = format!("{}:{number}", address.port());
                        let replies =
                            ask(&stream(address), &format!("SET {key} v\r\nGET {key}\r\n"));
                        assert_eq!(replies, ["+OK", "v"], "at {address}");
                        requests.fetch_add(2, Relaxed);
                    }
                }
            });
        }
        for node in [0, 1, 2, 0] {
            *is_up[node].write().unwrap() = false;
            cluster.nodes[node].signal(Signal::TERM);
            cluster.nodes[node].wait();
            let goal = requests.load(Relaxed) + 100;
            eventually("requests without the node", || {
                (requests.load(Relaxed) > goal).then_some(())
            });
            let other = cluster.nodes[(node + 1) % 3].http_address();
            assert_eq!(get(other, "/readyz").0, 200, "a node stays ready while another is down");
            cluster.nodes[node] = cluster.process(node as u16);
            await_ready(&cluster.nodes[node]);
            *is_up[node].write().unwrap() = true;
        }
    });
    writeln!(std::io::stdout(), "{} QUORUM requests, none failed", requests.into_inner()).unwrap();
}

#[test]
fn node_is_ready_only_with_the_records_that_it_missed() {
    let mut cluster = Cluster::start_with_data(3, &["--http", "127.0.0.1:0"]);
    cluster.nodes[2].kill();
    fill(&cluster, 0, 10 * RECORDS);
    cluster.nodes[2] = cluster.process(2);
    await_ready(&cluster.nodes[2]);
    assert_eq!(info_field(&cluster, 2, "live_records"), (10 * RECORDS).to_string());
}
