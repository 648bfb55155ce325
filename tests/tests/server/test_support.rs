//! What the support library ensures for the nodes of every test: several workers, and no unnoticed panic.

use std::{
    env, fs,
    process::{Command, Stdio},
};

use rustix::process::{Resource, Rlimit, Signal, prlimit};
use tests::{
    cluster::{Cluster, consecutive_ports, local},
    process::{Process, binary, eventually},
    rings::wait_until_ready,
    session::Session,
};

fn serve_args(port: u16) -> [String; 6] {
    let client = local(port).to_string();
    let peer = local(port + 10_000).to_string();
    ["serve", "--in-memory", "--client", &client, "--peer", &peer].map(String::from)
}

fn assert_workers(node: &Process, mut session: Session, workers: usize) {
    session.expect(&[("INFO node", &format!("…\nshards:{}\r…", 2 * workers))]);
    // The runtime's blocking threads have the same name, so there may be more.
    eventually(&format!("{workers} worker threads"), || {
        let threads = fs::read_dir(format!("/proc/{}/task", node.id())).unwrap().flatten();
        let names = threads.filter_map(|it| fs::read_to_string(it.path().join("comm")).ok());
        (names.filter(|name| name.starts_with("tokio-")).count() >= workers).then_some(())
    });
}

#[test]
fn node_has_four_workers_and_eight_shards_however_it_is_started() {
    let starts: [fn(&[String]) -> Process; 4] = [
        |args| Process::start("plain", args),
        |args| Process::start_with_files("through a shell", 512, args),
        |args| Process::start_with_errors_to("without a log", args, Stdio::null()),
        |args| {
            let mut command = Command::new(binary());
            command.env_clear().args(args);
            Process::run("from a command", command)
        },
    ];
    for start in starts {
        let port = consecutive_ports(1);
        let mut node = start(&serve_args(port));
        wait_until_ready(&mut node);
        assert_workers(&node, Session::open(local(port)).unwrap(), 4);
    }
}

#[test]
fn cluster_has_four_workers_unless_its_test_sets_them() {
    for (args, workers) in [(&[][..], 4), (&["--workers", "1"], 1)] {
        let cluster = Cluster::start(1, args);
        assert_workers(&cluster.nodes[0], cluster.session(0), workers);
    }
}

/// No input makes a node panic, so a copy of this program stands in for one, with a node's panic hook.
#[test]
#[should_panic(expected = "n1 panicked or aborted")]
fn logged_panic_fails_the_test_even_after_a_kill_and_a_restart() {
    const IS_COPY: &str = "PANIC_LIKE_A_NODE";
    if env::var_os(IS_COPY).is_some() {
        kv::log::abort_on_panic();
        panic!("a broken invariant");
    }
    // The shell outlives the copy, as `orrery dev` outlives a node, so only the log shows the panic.
    let mut command = Command::new("sh");
    command.args(["-c", "ulimit -c 0; \"$0\" logged_panic_fails_the_test; exec sleep 600"]);
    command.arg(env::current_exe().unwrap()).env(IS_COPY, "1");
    let mut cluster = Cluster::start(1, &[]);
    cluster.nodes[0] = Process::run("n1", command);
    cluster.nodes[0].logs("a broken invariant");
    cluster.nodes[0].kill();
    cluster.nodes[0] = cluster.process(0);
}

#[test]
#[should_panic(expected = "n1 panicked or aborted")]
fn abort_fails_the_test_even_without_a_log() {
    let args = serve_args(consecutive_ports(1));
    let mut node = Process::start_with_errors_to("n1", &args, Stdio::null());
    wait_until_ready(&mut node);
    let no_core_file = Rlimit { current: Some(0), maximum: Some(0) };
    prlimit(Some(node.id()), Resource::Core, no_core_file).unwrap();
    node.signal(Signal::ABORT);
    node.wait();
}
