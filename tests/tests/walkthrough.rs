//! Runs the commands that the manual shows, either as written or scaled down. [`NOT_RUN`] lists the exceptions.
//!
//! `cargo test --test walkthrough -- --nocapture` prints each command, and how and why it was changed.
//! Commands that need a program that is not installed are reported as SKIPPED.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

use std::{
    collections::BTreeSet,
    net::TcpListener,
    path::Path,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Pid, Signal, kill_process};
use tests::process::cargo;
use tests::{
    cluster::{consecutive_ports, local},
    documents::commands,
    process::{
        Process, TEST_TIMEOUT, assert_no_panic, binary, build_example, default_to_several_workers,
    },
};

/// A documented command, and the commands that run in its place. Braces mark placeholders for addresses, ports and
/// directories.
struct Entry {
    documented: &'static str,
    /// If there are none, the documented command runs with `flags`, which replace its flags of the same names.
    runs: &'static [&'static str],
    flags: &'static str,
    expect: Expect,
    /// How this run differs from the documented command, and why.
    changed: &'static str,
}

/// The expected behavior of a command.
#[derive(Clone, Copy)]
enum Expect {
    /// Exits with this code.
    Exits(i32),
    /// Succeeds with exactly this output.
    Outputs(&'static str),
    /// Runs a node, which serves until it is killed or the scene ends.
    Serves,
    /// Keeps running and prints this text, and is then interrupted.
    Prints(&'static str),
    /// Prints this text, and keeps running in the background until the scene ends.
    Background(&'static str),
}

const fn entry(
    documented: &'static str,
    runs: &'static [&'static str],
    expect: Expect,
    changed: &'static str,
) -> Entry {
    Entry { documented, runs, flags: "", expect, changed }
}

/// Returns the entry of a command that succeeds as the manual shows it.
const fn shown(documented: &'static str) -> Entry {
    entry(documented, &[], Expect::Exits(0), "")
}

impl Entry {
    const fn with(self, flags: &'static str, changed: &'static str) -> Self {
        Self { flags, changed, ..self }
    }

    const fn expecting(self, expect: Expect) -> Self {
        Self { expect, ..self }
    }

    fn commands(&self) -> Vec<String> {
        if !self.runs.is_empty() {
            return self.runs.iter().map(ToString::to_string).collect();
        }

        // The programs come from the test build.
        let mut words: Vec<_> =
            self.documented.trim_start_matches("target/release/").split(' ').collect();
        if words.starts_with(&["cargo", "run"]) {
            words.retain(|word| !["cargo", "run", "--release", "--bin", "--"].contains(word));
            words.drain(..2);
            words[0] = words[0].trim_start_matches("--");
        }

        let mut flags = self.flags.split_whitespace();
        while let Some(word) = flags.next() {
            match words.iter().position(|shown| word.starts_with('-') && *shown == word) {
                Some(index) => words[index + 1] = flags.next().expect("the flag has a value"),
                None => words.push(word),
            }
        }
        vec![words.join(" ")]
    }
}

const PORTS: &str = "other ports";
const FEWER: &str = "fewer seeds";

/// The development cluster and the command-line client.
const DEVELOPMENT: &[Entry] = &[
    shown("target/release/orrery dev --nodes 3")
        .with("--port {port}", PORTS)
        .expecting(Expect::Background("Ctrl-C stops the cluster")),
    shown("target/release/orrery put greeting hello")
        .with("--connect {n1}", PORTS)
        .expecting(Expect::Outputs("OK")),
    shown("orrery put greeting hello").with("--connect {n1}", PORTS),
    shown("orrery get greeting --connect 127.0.0.1:7002 --level all").with("--connect {n2}", PORTS),
    shown("orrery status").with("--connect {n3}", PORTS),
    shown("redis-cli -p 7002 GET greeting")
        .with("-p {port}", PORTS)
        .expecting(Expect::Outputs("hello")),
    shown("redis-cli -p 7001 INCR visits").with("-p {port}", PORTS).expecting(Expect::Outputs("1")),
    shown("redis-cli -p 7001 SET visits 10 IFEQ 1")
        .with("-p {port}", PORTS)
        .expecting(Expect::Outputs("OK")),
    shown("redis-cli -p 7001 SET lock:report 7f3a NX PX 30000")
        .with("-p {port}", PORTS)
        .expecting(Expect::Outputs("OK")),
    shown("orrery upgrade --connect 10.0.0.1:7001")
        .with("--connect {n1}", "a local address, and a new cluster, which has nothing to enable"),
    entry(
        "cargo run -p kv --example client -- 127.0.0.1:7001",
        &["example client {n1}"],
        Expect::Exits(0),
        "another port, and reuses the test build",
    ),
];

/// Membership changes. Each entry depends on those before it.
const MEMBERS: &[Entry] = &[
    entry(
        "orrery serve --client 10.0.0.1:7001 --peer 10.0.0.1:17001 --data /var/lib/orrery --initial-cluster \
         10.0.0.1:17001,10.0.0.2:17001,10.0.0.3:17001 --replication 3 --password-file /etc/orrery/password",
        &[
            "orrery serve --client {n1} --peer {p1} --initial-cluster {p1},{p2},{p3} --replication 3",
            "orrery serve --client {n2} --peer {p2} --initial-cluster {p1},{p2},{p3} --replication 3",
            "orrery serve --client {n3} --peer {p3} --initial-cluster {p1},{p2},{p3} --replication 3",
        ],
        Expect::Serves,
        "local addresses, no data directory, and no password",
    ),
    entry(
        "orrery serve --join 10.0.0.1:17001,10.0.0.2:17001 --client 10.0.0.4:7001 --peer 10.0.0.4:17001 --password-file password",
        &[
            "orrery serve --join {p1},{p2} --client {n4} --peer {p4}",
            "orrery serve --join {p1},{p2} --client {n5} --peer {p5}",
        ],
        Expect::Serves,
        "local addresses, and no password",
    ),
    shown("orrery ring").with("--connect {n1}", PORTS),
    shown("orrery ring --connect 10.0.0.1:7001").with("--connect {n2}", PORTS),
    shown("orrery ring --json").with("--connect {n3}", PORTS),
    shown("orrery ring --wait").with("--connect {n4}", PORTS),
    shown("orrery ring --wait --connect 10.0.0.1:7001").with("--connect {n5}", "a local address"),
    shown("orrery status --watch").with("--connect {n1}", PORTS).expecting(Expect::Prints("state")),
    shown("orrery cancel")
        .with("--connect {n1}", "no change is in progress, so it exits with 1")
        .expecting(Expect::Exits(1)),
    entry(
        "orrery evict n2",
        &["kill n2", "orrery evict n2 --connect {n1}"],
        Expect::Exits(0),
        PORTS,
    ),
    shown("orrery leave n3").with("--connect {n1}", PORTS),
    entry(
        "orrery evict n2 n3 --accept-loss",
        &["kill n5", "kill n4", "orrery evict n4 n5 --accept-loss --connect {n1}"],
        Expect::Exits(0),
        "other members: n2 and n3 are gone here",
    ),
];

/// Zones, weights and limits. Each entry depends on those before it.
const ZONES: &[Entry] = &[
    entry(
        "orrery serve --zone eu-west-1a --initial-cluster 10.0.0.1:17001,10.0.0.2:17001,10.0.0.3:17001 --client \
         10.0.0.1:7001 --peer 10.0.0.1:17001 --password-file password",
        &[
            "orrery serve --zone a --initial-cluster {p1},{p2},{p3} --client {n1} --peer {p1}",
            "orrery serve --zone a --initial-cluster {p1},{p2},{p3} --client {n2} --peer {p2}",
            "orrery serve --zone b --initial-cluster {p1},{p2},{p3} --client {n3} --peer {p3}",
        ],
        Expect::Serves,
        "local addresses, other zones, and no password",
    ),
    shown("orrery ring --wait").with("--connect {n1}", PORTS),
    entry(
        "orrery serve --zone eu-west-1a --initial-cluster 10.0.0.1:17001,10.0.0.2:17001,10.0.0.3:17001 --client \
         10.0.0.1:7001 --peer 10.0.0.1:17001 --password-file password",
        &["orrery serve --zone c --interim-zone b --join {p1} --client {n4} --peer {p4}"],
        Expect::Serves,
        "a joiner that starts a new zone",
    ),
    shown("orrery ring --wait").with("--connect {n1}", PORTS),
    entry(
        "orrery rebalance --zone n1,n2=a --zone n3,n4=b --zone n5,n6=c --dry-run",
        &["orrery rebalance --zone n1,n2=a --zone n3=b --zone n4=c --dry-run --connect {n1}"],
        Expect::Exits(0),
        "four members",
    ),
    shown("orrery rebalance --configured").with("--connect {n1}", PORTS),
    shown("orrery rebalance --weight n1=2").with("--connect {n1}", PORTS),
    shown("orrery rebalance").with("--connect {n1}", PORTS),
    shown("orrery rebalance --json").with("--connect {n1}", PORTS),
    shown("orrery limits --max-key 250 --max-value 64KiB").with("--connect {n1}", PORTS),
    entry(
        "orrery evict --zone c",
        &["kill n4", "orrery evict --zone c --connect {n1}"],
        Expect::Exits(0),
        PORTS,
    ),
];

/// A node that was started alone by mistake.
const STRAY: &[Entry] = &[
    entry(
        "orrery serve",
        &["orrery serve --client {n1} --peer {p1}", "orrery serve --client {n2} --peer {p2}"],
        Expect::Serves,
        "two nodes, on other ports",
    ),
    entry(
        "orrery join 10.0.0.1:17001",
        &["orrery join {p1} --connect {n2}"],
        Expect::Exits(0),
        PORTS,
    ),
];

/// A cluster with TLS and users. Each entry depends on those before it.
const SECURITY: &[Entry] = &[
    shown("orrery certs").with("--dir {dir}", "a temporary directory"),
    entry(
        "orrery certs 10.0.0.1 10.0.0.2 10.0.0.3",
        &[
            "orrery certs 127.0.0.1 --dir {dir}",
            "write {dir}/admin.password admin-secret",
            "write {dir}/users.acl user default off\nuser admin on >admin-secret ~* +@all\n\
             user app on >app-secret ~app:* +@all -@admin",
        ],
        Expect::Exits(0),
        "one local address, a temporary directory, and fixed passwords",
    ),
    entry(
        "orrery serve --client 10.0.0.1:7001 --peer 10.0.0.1:17001 --data /var/lib/orrery --initial-cluster \
         10.0.0.1:17001,10.0.0.2:17001,10.0.0.3:17001 --tls-ca ca.crt --tls-cert 10.0.0.1.crt --tls-key 10.0.0.1.key \
         --acl-file users.acl",
        &[
            "orrery serve --client {n1} --peer {p1} --initial-cluster {p1},{p2} --tls-ca {dir}/ca.crt \
             --tls-cert {dir}/127.0.0.1.crt --tls-key {dir}/127.0.0.1.key --acl-file {dir}/users.acl",
            "orrery serve --client {n2} --peer {p2} --initial-cluster {p1},{p2} --tls-ca {dir}/ca.crt \
             --tls-cert {dir}/127.0.0.1.crt --tls-key {dir}/127.0.0.1.key --acl-file {dir}/users.acl",
        ],
        Expect::Serves,
        "two nodes at local addresses, and no data directory",
    ),
    shown("orrery ring --connect rediss://admin@10.0.0.1:7001 --tls-ca ca.crt --password-file admin.password").with("--connect rediss://admin@{n2} --password-file {dir}/admin.password --tls-ca {dir}/ca.crt", "a local address"),
    entry(
        "redis-cli -h 10.0.0.1 -p 7001 --tls --cacert ca.crt --user admin --askpass ACL WHOAMI",
        &[
            "redis-cli -p {port} --tls --cacert {dir}/ca.crt --user admin --pass admin-secret ACL WHOAMI",
        ],
        Expect::Outputs("admin"),
        "a local address, and no prompt for the password",
    ),
    shown("orrery certs --renew 10.0.0.1").with("--dir {dir} --renew 127.0.0.1", "a local address, and a temporary directory"),
];

/// A node with a configuration file, and transfers between it and a Redis server at `{n1}`.
const CONFIGURED: &[Entry] = &[
    entry(
        "orrery config check --config /etc/orrery/orrery.toml --client 10.0.0.1:7001 --peer 10.0.0.1:17001",
        &[
            "write {dir}/orrery.toml initial-cluster = [\"{p2}\"]\njoin = [\"{p2}\"]\nreplication = 3\n\
             max-value = \"64KiB\"\ndata = \"{dir}/data\"",
            "orrery config check --config {dir}/orrery.toml --client {n2} --peer {p2}",
        ],
        Expect::Exits(0),
        "one founder, local addresses, and a temporary directory",
    ),
    entry(
        "orrery serve --config /etc/orrery/orrery.toml --client 10.0.0.1:7001 --peer 10.0.0.1:17001 --http \
         10.0.0.1:8001",
        &[
            "orrery serve --config {dir}/orrery.toml --client {n2} --peer {p2} --http 127.0.0.1:0",
            "orrery serve --config {dir}/orrery.toml --client {n3} --peer {p3} --data {dir}/joiner",
        ],
        Expect::Serves,
        "one founder and one joiner, at local addresses",
    ),
    entry(
        "orrery import redis://10.0.0.9:6379 --connect 10.0.0.1:7001 --dry-run",
        &["orrery import redis://{n1} --connect {n2} --dry-run"],
        Expect::Outputs("would copy 2 keys, 0 with an expiry time; skipped 0"),
        "local addresses, and other keys",
    ),
    entry(
        "orrery import redis://10.0.0.9:6379 --connect 10.0.0.1:7001",
        &["orrery import redis://{n1} --connect {n2}"],
        Expect::Outputs("copied 2 keys, 0 with an expiry time; skipped 0"),
        "local addresses",
    ),
    entry(
        "orrery export redis://10.0.0.9:6379 --connect 10.0.0.1:7001",
        &["orrery export redis://{n1} --connect {n3}"],
        Expect::Outputs("copied 2 keys, 0 with an expiry time; skipped 0"),
        "local addresses",
    ),
];

/// Installation and packaging.
const INSTALLATION: &[Entry] = &[
    shown("orrery completions bash"),
    entry(
        "orrery man DIR",
        &["orrery man {dir}/man1"],
        Expect::Outputs(""),
        "a temporary directory",
    ),
    entry(
        "orrery certs \"orrery.orrery.svc,$(seq -s, -f 'orrery-%g.orrery-peers.orrery.svc' 0 19),127.0.0.1\"",
        &["orrery certs orrery.orrery.svc,orrery-0.orrery-peers.orrery.svc,127.0.0.1 --dir {dir}"],
        Expect::Exits(0),
        "one pod, and a temporary directory",
    ),
];

const STANDALONE: &[Entry] = &[
    shown("orrery dev --secure")
        .with("--nodes 1 --port {port}", "one node, on another port")
        .expecting(Expect::Prints("Ctrl-C stops the cluster")),
    shown("cargo verify --list"),
    shown("orrery ring plan --nodes 1..100 --replication 3 --svg plan.svg")
        .with("--nodes 1..20 --svg {dir}/plan.svg", "20 nodes, and a temporary directory"),
];

/// Durability, backup and restore.
const DATA: &[Entry] = &[
    shown("orrery serve --data /var/lib/orrery --durability always")
        .with(
            "--client {n1} --data {dir}/orrery --peer {p1}",
            "a temporary directory, and other ports",
        )
        .expecting(Expect::Serves),
    entry(
        "orrery check /var/lib/orrery",
        &["kill n1", "orrery check {dir}/orrery", "start n1"],
        Expect::Exits(0),
        "a temporary directory, with its node stopped",
    ),
    entry(
        "orrery backup /backups/monday",
        &["orrery backup {dir}/monday --connect {n1}"],
        Expect::Exits(0),
        "another port, and a temporary directory",
    ),
    entry(
        "orrery restore /backups/monday",
        &["orrery restore {dir}/monday --connect {n1}"],
        Expect::Exits(0),
        "another port, and a temporary directory",
    ),
    entry(
        "orrery restore /backups/monday --undelete",
        &["orrery restore {dir}/monday --undelete --connect {n1}"],
        Expect::Exits(0),
        "another port, and a temporary directory",
    ),
];

/// The examples, and the soak tests.
const PROGRAMS: &[Entry] = &[
    shown("cargo run -p kv --example client").with("", "reuses the test build"),
    shown("cargo run -p kv --example embedded").with("", "reuses the test build"),
    shown("cargo run -p harness --example register")
        .with("", "reuses the test build")
        .expecting(Expect::Exits(1)),
    shown("cargo run --release -p tests --bin kills").with("--rounds 2", DEBUG),
    shown("cargo run --release -p tests --bin rolling -- --data --nodes 5")
        .with("--rounds 2 --records 1000", DEBUG),
    shown("cargo run --release -p tests --bin clocks")
        .with("--ahead 2000 --keys 100 --writes 200", DEBUG),
];

const SIMULATIONS: &[Entry] = &[
    shown("cargo sim --seeds 400").with("--seeds 4", FEWER),
    shown("cargo sim --seeds 5000 --nodes 5 --replication 3").with("--seeds 4", FEWER),
    shown("cargo sim --seeds 400 --nodes 3 --replication 3").with("--seeds 4", FEWER),
    shown("cargo sim --seeds 20 --nodes 100 --replication 5").with("--ops 100 --seeds 1", FEWER),
    shown("cargo sim --seeds 400 --dense").with("--seeds 4", FEWER),
    shown("cargo sim --seeds 400 --aimed").with("--seeds 4", FEWER),
    shown("cargo sim --seeds 400 --zones").with("--seeds 4", FEWER),
    shown("cargo sim --seeds 400 --runbook").with("--seeds 2", FEWER),
    shown("cargo sim replay --runbook --seed 0 --save runbook.ron")
        .with("--save {dir}/runbook.ron", "a temporary directory"),
    shown("cargo sim --seeds 400 --edge-cases").with("--seeds 4", FEWER),
    shown("cargo sim --seeds 2000 --level linearizable").with("--seeds 4", FEWER),
    shown("cargo sim --world full").with("--seeds 2", FEWER),
    shown("cargo sim --seeds 5000 --focused").with("--seeds 4", FEWER),
    shown("cargo sim --seeds 5000 --fresh").with("--seeds 4", FEWER),
    shown("cargo sim --world full --seeds 2000").with("--seeds 2", FEWER),
    shown("cargo sim replay --seed 7 --log a.log --save seven.ron")
        .with("--log {dir}/a.log --save {dir}/seven.ron", "a temporary directory"),
    entry(
        "cargo sim replay seven.ron",
        &["cargo sim replay {dir}/seven.ron"],
        Expect::Exits(0),
        "a temporary directory",
    ),
    shown("cargo sim --version"),
    entry(
        "cargo sim --seeds 4000 --shard 1/4 --out target/shards/1.json",
        &[
            "cargo sim --seeds 4 --shard 1/2 --out {dir}/1.json",
            "cargo sim --seeds 4 --shard 2/2 --out {dir}/2.json",
        ],
        Expect::Exits(0),
        "fewer seeds and shards, and a temporary directory",
    ),
    entry(
        "cargo sim merge target/shards/*.json",
        &["cargo sim merge {dir}/1.json {dir}/2.json"],
        Expect::Exits(0),
        "a temporary directory",
    ),
    shown("cargo sim shrink --seed 7"),
    entry(
        "cargo model quorum --write paths",
        &["cargo model session --write {dir}/paths"],
        Expect::Exits(0),
        "a smaller model, and a temporary directory",
    ),
    shown("cargo model put-get --stop-at-first --save witness.txt")
        .with("--save {dir}/witness.txt", "a temporary directory"),
    entry(
        "cargo model replay witness.txt",
        &["cargo model replay sim/store/bugs/witnesses/01-purged-by-age.model.txt"],
        Expect::Exits(0),
        "the witness of a planted bug, which passes without it",
    ),
    shown("cargo model explore quorum")
        .with("--address {free}", "another port")
        .expecting(Expect::Prints("serving quorum at")),
];

/// The commands that build the tree with the planted bugs.
const PLANTED_BUGS: &[Entry] = &[
    shown("cargo sim bugs --with canary -- --seeds 20")
        .with("--json", "JSON, so that nothing is shrunk")
        .expecting(Expect::Exits(1)),
    shown("cargo sim bugs --dir sim/store/bugs/unseen")
        .with("--dir sim/store/bugs --only canary", "the planted bugs, which need no other build"),
];

const DEBUG: &str = "scaled down, and reuses the test build";

const BENCHMARKS: &[Entry] = &[
    shown("cargo run -p harness --example checker_speed")
        .with("--operations 2000", "fewer operations, and reuses the test build"),
    shown("cargo run -p harness --example history_speed")
        .with("--operations 1000 --seeds 1", "fewer operations, and reuses the test build"),
    shown("cargo run --release -p kv --example bench -- redis").with("--quick", DEBUG),
    shown("cargo run --release -p kv --example bench -- valkey").with("--quick", DEBUG),
    shown("cargo run --release -p kv --example bench -- security").with("--quick", DEBUG),
    shown("cargo run --release -p kv --example bench -- memory")
        .with("--records 2000 --wait 0 --connections 50", DEBUG),
    shown("cargo run --release -p kv --example bench -- disk recovery").with("--quick", DEBUG),
    shown("cargo run --release -p kv --example bench -- disk quorum")
        .with("--quick --pipeline 2", DEBUG),
    shown("cargo run --release -p kv --example bench -- replicated")
        .with("memory wait --quick", DEBUG),
    shown("cargo run --release -p kv --example bench -- conditional")
        .with("incr swap --quick", DEBUG),
    shown("cargo run --release -p kv --example bench -- disk space").with("--quick", DEBUG),
    shown("cargo run --release -p kv --example bench -- fsync")
        .with("--rounds 1 --writes 10", DEBUG),
    shown("cargo run --release -p kv --example bench -- rebalance")
        .with("--trials 1 --keys 2000 --operations 2000 --runs 1 --port {port}", DEBUG),
    shown("cargo run --release -p kv --example bench -- --help").with("", "reuses the test build"),
];

/// The documented commands that have no entry.
const NOT_RUN: &[&str] = &[
    // They differ from an entry only in a path.
    "orrery dev --nodes 3",
    "orrery completions bash > ~/.local/share/bash-completion/completions/orrery",
    "orrery man ~/.local/share/man/man1",
    // The tests of the command line run it.
    "orrery del",
    // The tests of zones run it, on a cluster that can spare a zone.
    "orrery leave --zone c",
    // `.ci/run` or `cargo verify` runs them.
    "cargo async",
    "cargo demo",
    "cargo demo --example redis",
    "cargo sim-quick",
    "cargo test --config .cargo/optimized.toml --test programs",
    "cargo test --doc",
    "cargo test --test cluster",
    "cargo verify --all --except quick --deny-skips",
    "cargo doc -p harness",
    "cargo fuzz run --dev --no-default-features --sanitizer none ring -- -max_total_time=60",
    "cargo loom client_memory",
    "cargo nextest run",
    "cargo sim bugs --quick",
    "cargo test --test operations packaging::",
    "cargo test -p harness",
    "cargo test -p raft-example",
    "cargo verify --all",
    "cargo verify --all --list",
    "cargo verify --long",
    "cargo verify --only model",
    "cargo verify --only processes",
    "cargo verify --only simulation",
    "cargo verify --only unit",
    // They take minutes, or need a build of their own.
    "cargo async-bench",
    "cargo build --release -p kv",
    "cargo sim bugs --only 30,62",
    "cargo sim-long --mix 100 --fresh",
    "cargo verify --coverage --mix",
    // They install a program, or need cargo-fuzz.
    "cargo fuzz list",
    "cargo fuzz run --sanitizer none resp",
    "cargo install --locked --git URL programs",
    "cargo install --locked --path kv",
    "cargo install --locked --path sim/programs",
    "cargo install cargo-deb --locked",
    "cargo install cargo-fuzz --locked",
    "cargo verify --fuzz cluster --seconds 600",
    // They run in the reader's package. The tutorials' tests cover its code.
    "cargo fuzz init --target counter",
    "cargo fuzz run --sanitizer none --no-trace-compares counter -- -entropic=0 -len_control=0 -max_len=264 -max_total_time=60",
    "cargo new --lib counter",
    "cargo test counter",
];

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Benchmarks that need redis-server and redis-benchmark.
const NEED_REDIS: [&str; 8] = [
    "-- conditional",
    "-- valkey",
    "-- replicated",
    "-- redis",
    "-- security",
    "-- memory",
    "-- rebalance",
    "-- disk recovery",
];

#[test]
fn manual_commands_match_the_entries() {
    let known: BTreeSet<&str> =
        all().map(|entry| entry.documented).chain(NOT_RUN.iter().copied()).collect();
    let shown = commands();

    // The beginning of a known command, such as `orrery backup`, only names it.
    let is_known = |command: &str| {
        let name = format!("{command} ");
        known.iter().any(|known| *known == command || known.starts_with(&name))
    };
    let missing: Vec<_> = shown.iter().filter(|command| !is_known(command)).collect();
    assert!(missing.is_empty(), "documented commands without an entry: {missing:#?}");

    let stale: Vec<_> = known.iter().filter(|known| !shown.contains(**known)).collect();
    assert!(stale.is_empty(), "entries for commands that are no longer documented: {stale:#?}");

    for entry in all() {
        let is_same = entry.commands() == [entry.documented];
        assert!(
            is_same || !entry.changed.is_empty(),
            "{} is changed without a reason",
            entry.documented
        );
    }
}

fn all() -> impl Iterator<Item = &'static Entry> {
    [
        DEVELOPMENT,
        MEMBERS,
        ZONES,
        STRAY,
        SECURITY,
        CONFIGURED,
        INSTALLATION,
        STANDALONE,
        DATA,
        PROGRAMS,
        SIMULATIONS,
        PLANTED_BUGS,
        BENCHMARKS,
    ]
    .into_iter()
    .flatten()
}

#[test]
fn documented_dev_commands_work() {
    Scene::new(3).play(DEVELOPMENT);
}

#[test]
fn documented_membership_commands_work() {
    Scene::new(5).play(MEMBERS);
}

#[test]
fn documented_zone_commands_work() {
    Scene::new(4).play(ZONES);
}

#[test]
fn documented_join_moves_a_lone_node_into_a_cluster() {
    Scene::new(2).play(STRAY);
}

#[test]
fn documented_security_commands_work() {
    Scene::new(2).play(SECURITY);
}

#[test]
fn documented_configuration_and_migration_commands_work() {
    let mut scene = Scene::new(3);
    if missing_program("orrery import").is_none() {
        let mut redis = scene.words("redis-server --bind 127.0.0.1 --port {port} --dir {dir}");
        redis.extend(["--save", ""].map(String::from));
        scene.run(&redis, Expect::Background("Ready to accept connections"));
        scene.run(&scene.words("redis-cli -p {port} MSET a 1 b 2"), Expect::Outputs("OK"));
    }
    scene.play(CONFIGURED);
}

#[test]
fn documented_installation_commands_work() {
    Scene::new(1).play(INSTALLATION);
}

#[test]
fn documented_storage_commands_work() {
    Scene::new(1).play(DATA);
}

#[test]
fn documented_standalone_commands_work() {
    Scene::new(1).play(STANDALONE);
}

#[test]
#[ignore = "runs soak tests; run by `cargo verify --long`"]
fn engine_examples_and_soak_tests_work() {
    Scene::new(1).play(PROGRAMS);
}

#[test]
#[ignore = "builds the engines; run by `cargo verify --long`"]
fn engine_simulation_and_model_commands_work() {
    Scene::new(1).play(SIMULATIONS);
}

#[test]
#[ignore = "builds the tree with the bugs; run by `cargo verify --long`"]
fn planted_bug_commands_work() {
    Scene::new(1).play(PLANTED_BUGS);
}

#[test]
#[ignore = "runs benchmarks; run by `cargo verify --long`"]
fn benchmark_commands_work() {
    Scene::new(4).play(BENCHMARKS);
}

/// The environment of a sequence of commands: a directory, ports and background processes.
struct Scene {
    directory: tempfile::TempDir,
    first_port: u16,
    nodes: Vec<Process>,
    /// The command line of each node.
    started: Vec<Vec<String>>,
    background: Vec<Running>,
}

/// A background command. Dropping it sends SIGINT, and fails the test if the command or one of its nodes has panicked.
struct Running {
    child: std::process::Child,
    /// Standard output and standard error.
    output: tempfile::NamedTempFile,
}

impl Running {
    fn output(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.output).unwrap()).into_owned()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.child), Signal::INT);
        // Fall back to SIGKILL: a shell that runs these tests in the background makes them and their children ignore
        // SIGINT.
        let deadline = Instant::now() + TEST_TIMEOUT;
        while matches!(self.child.try_wait(), Ok(None)) && Instant::now() < deadline {
            thread::sleep(POLL_INTERVAL);
        }
        let _ = self.child.kill();
        let status = self.child.wait().ok();
        if !thread::panicking() {
            assert_no_panic("a background command", status, &self.output());
        }
    }
}

impl Scene {
    fn new(nodes: u16) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let first_port = consecutive_ports(nodes);
        Self {
            directory,
            first_port,
            nodes: Vec::new(),
            started: Vec::new(),
            background: Vec::new(),
        }
    }

    fn play(mut self, entries: &[Entry]) {
        for entry @ Entry { documented, expect, changed, .. } in entries {
            let changed = if changed.is_empty() { "" } else { &format!("  ({changed})") };
            if let Some(program) = missing_program(documented) {
                // Write to stderr directly, because the test runner captures the output of passing tests.
                let message =
                    format!("SKIPPED: {documented}, because {program} is not installed\n");
                std::io::Write::write_all(&mut std::io::stderr(), message.as_bytes()).unwrap();
                continue;
            }
            for text in entry.commands() {
                let words = self.words(&text);
                println!("{documented}\n    as {}{changed}", words.join(" "));
                self.run(&words, *expect);
            }
            // Wait only after starting all nodes of an entry, because they wait for each other.
            for node in self.nodes.iter_mut().filter(|_| matches!(expect, Expect::Serves)) {
                assert!(node.line("ready ").is_some(), "{documented}: the node exited");
            }
        }
    }

    /// Splits a command into words, and fills in this scene's ports and directories.
    fn words(&self, text: &str) -> Vec<String> {
        let free = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
        let mut text = text
            .replace("{dir}", self.directory.path().to_str().expect("a UTF-8 path"))
            .replace("{port}", &self.first_port.to_string())
            .replace("{free}", &free.to_string());
        for node in 0..9 {
            let port = self.first_port + node;
            text = text.replace(&format!("{{n{}}}", node + 1), &local(port).to_string());
            text = text.replace(&format!("{{p{}}}", node + 1), &local(port + 10_000).to_string());
        }
        text.split(' ').map(String::from).collect()
    }

    fn run(&mut self, words: &[String], expect: Expect) {
        let command_line = words.join(" ");
        if words[0] == "kill" {
            let number: usize = words[1].trim_start_matches('n').parse().expect("a number");
            return self.nodes[number - 1].kill();
        }
        if words[0] == "write" {
            return std::fs::write(&words[1], words[2..].join(" ")).unwrap();
        }
        if words[0] == "start" {
            let number: usize = words[1].trim_start_matches('n').parse().expect("a number");
            let words = self.started[number - 1].clone();
            let mut node = Process::start(&words.join(" "), &words[1..]);
            assert!(node.line("ready ").is_some(), "{command_line}: the node exited");
            self.nodes[number - 1] = node;
            return;
        }
        match expect {
            Expect::Exits(code) => {
                let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
                let deadline = Instant::now() + TEST_TIMEOUT;
                let (output, out, stderr) = loop {
                    let output = command(words).output().unwrap();
                    let out = text(&output.stdout);
                    let stderr = text(&output.stderr);
                    // The failure detector takes a moment to notice a killed node, so retry, as the error advises.
                    if !stderr.contains("seems alive") || Instant::now() > deadline {
                        break (output, out, stderr);
                    }
                    thread::sleep(POLL_INTERVAL);
                };
                // An embedded node has no panic hook, so its program can succeed after a task has panicked.
                if words[0] == "example" {
                    assert_no_panic(&command_line, Some(output.status), &stderr);
                }
                assert_eq!(output.status.code(), Some(code), "{command_line}\n{out}\n{stderr}");
                assert!(!(out.is_empty() && stderr.is_empty()), "{command_line} printed nothing");
            }
            Expect::Outputs(expected) => {
                let output = command(words).output().unwrap();
                assert!(output.status.success(), "{command_line}: {output:?}");
                assert_eq!(
                    String::from_utf8_lossy(&output.stdout).trim_end(),
                    expected,
                    "{command_line}"
                );
            }
            Expect::Serves => {
                self.nodes.push(Process::start(&command_line, &words[1..]));
                self.started.push(words.to_vec());
            }
            Expect::Prints(text) => drop(start(words, text)),
            Expect::Background(text) => self.background.push(start(words, text)),
        }
    }
}

/// Returns a program that the command needs but that is not installed.
fn missing_program(documented: &str) -> Option<&'static str> {
    if documented.starts_with("redis-cli") && documented.contains(" --tls ") {
        return (!redis_cli_has_tls()).then_some("redis-cli with TLS");
    }
    let needs_redis = NEED_REDIS.iter().any(|trial| documented.ends_with(trial));
    let is_transfer =
        ["orrery import", "orrery export"].iter().any(|it| documented.starts_with(it));
    let needed: &[&str] = if needs_redis {
        &["redis-server", "redis-benchmark"]
    } else if is_transfer {
        &["redis-server", "redis-cli"]
    } else if documented.starts_with("redis-cli") {
        &["redis-cli"]
    } else {
        &[]
    };
    let is_missing = |program: &&&str| Command::new(program).arg("--version").output().is_err();
    needed.iter().find(is_missing).copied()
}

fn redis_cli_has_tls() -> bool {
    Command::new("redis-cli").arg("--help").output().is_ok_and(|help| {
        String::from_utf8_lossy(&[help.stdout, help.stderr].concat()).contains("--tls")
    })
}

/// Builds a command that runs in the workspace root.
fn command(words: &[String]) -> Command {
    let (mut command, rest) = match words[0].as_str() {
        "orrery" => (Command::new(binary()), 1),
        "kills" => (Command::new(env!("CARGO_BIN_EXE_kills")), 1),
        "rolling" => (Command::new(env!("CARGO_BIN_EXE_rolling")), 1),
        "clocks" => (Command::new(env!("CARGO_BIN_EXE_clocks")), 1),
        "example" => (Command::new(build_example(&words[1])), 2),
        "cargo" => (cargo(), 1),
        other => (Command::new(other), 1),
    };
    command.args(&words[rest..]).current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(".."));
    // These variables would override the flags of the cargo aliases.
    for name in ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS"] {
        command.env_remove(name);
    }
    if words[0] == "example" {
        command.env("CARGO_BUILD_BUILD_DIR", tests::documents::root().join("target"));
    }
    default_to_several_workers(&mut command);
    command.env("ORRERY_BIN", binary()).stdin(Stdio::null());
    command
}

/// Starts a command, and waits until it prints `text`.
fn start(words: &[String], text: &'static str) -> Running {
    let output = tempfile::NamedTempFile::new().unwrap();
    let file = || output.as_file().try_clone().unwrap();
    let child = command(words).stdout(file()).stderr(file()).spawn().unwrap();
    let mut running = Running { child, output };
    // No timeout: the command may have to build first.
    while !running.output().contains(text) {
        let ended = running.child.try_wait().unwrap();
        assert!(ended.is_none(), "{} exited without printing {text:?}", words.join(" "));
        thread::sleep(POLL_INTERVAL);
    }
    running
}
