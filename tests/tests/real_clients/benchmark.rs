//! redis-benchmark, which stops at the first error reply. Its speed is not asserted.

use std::process::Command;

use tests::{cluster::Cluster, process::eventually};

const REQUESTS: u32 = 500;

/// The key that redis-benchmark increments, unless `-r` spreads the keys.
const COUNTER: &str = "counter:__rand_int__";

/// The errors that an overloaded machine can cause.
const OVERLOAD: [&str; 7] = [
    "TIMEOUT",
    "UNAVAILABLE",
    "CLOCK",
    "PAUSED",
    "PARTIAL",
    "closed the connection",
    "reset by peer",
];

#[test]
#[ignore = "runs redis-benchmark; run by `cargo verify --all`"]
fn redis_benchmark_runs_set_get_incr_and_mset() {
    if Command::new("redis-benchmark").arg("--version").output().is_err() {
        return tests::skip("redis-benchmark is not installed");
    }
    let (cluster, report) = eventually("a run without overload", || {
        let cluster = Cluster::start(3, &[]);
        let address = cluster.address(0);
        let mut command = Command::new("redis-benchmark");
        command.args(["-h", &address.ip().to_string(), "-p", &address.port().to_string()]);
        command.args(["-t", "set,get,incr,mset", "-n", &REQUESTS.to_string(), "--csv"]);
        let output = command.output().expect("redis-benchmark starts");
        let errors = String::from_utf8_lossy(&output.stderr);
        let is_overloaded = OVERLOAD.iter().any(|error| errors.contains(error));
        assert!(output.status.success() || is_overloaded, "redis-benchmark failed: {errors}");
        output.status.success().then(|| (cluster, String::from_utf8(output.stdout).expect("text")))
    });
    let tests: Vec<&str> = report.lines().filter_map(|line| line.split('"').nth(1)).collect();
    assert_eq!(tests, ["test", "SET", "GET", "INCR", "MSET (10 keys)"], "{report}");
    let read = || redis::cmd("GET").arg(COUNTER).query::<Option<u32>>(&mut cluster.connect(1)).ok();
    assert_eq!(eventually("a read of the counter", read), Some(REQUESTS));
}
