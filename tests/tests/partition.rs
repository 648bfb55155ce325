//! A real network partition: each node runs in its own network namespace, and the test takes one link down.

use std::{
    io::Write as _,
    process::{Command, Output, Stdio},
};

use tests::process::{Process, binary, eventually};

const NODES: usize = 3;

/// Runs `ip`, and returns any error as text.
fn ip(args: &[&str]) -> Result<(), String> {
    let output = Command::new("ip").args(args).output().map_err(|error| format!("ip: {error}"))?;
    if output.status.success() {
        Ok(())
    } else {
        Err(format!("ip {}: {}", args.join(" "), String::from_utf8_lossy(&output.stderr)))
    }
}

/// One network namespace per node, and one for the bridge between them. Dropping this deletes them.
struct Net {
    name: String,
    nodes: Vec<Process>,
}

impl Drop for Net {
    fn drop(&mut self) {
        self.nodes.iter_mut().for_each(Process::kill);
        for namespace in (0..NODES).map(|n| self.namespace_of(n)).chain([self.hub()]) {
            let _ = ip(&["netns", "del", &namespace]);
        }
    }
}

impl Net {
    fn namespace_of(&self, node: usize) -> String {
        format!("{}-{}", self.name, node + 1)
    }

    fn hub(&self) -> String {
        format!("{}-hub", self.name)
    }

    fn peer(node: usize) -> String {
        format!("10.77.0.{}:17001", node + 1)
    }

    /// Creates the namespaces and the veth pairs that connect them.
    fn make() -> Result<Self, String> {
        let net = Self { name: format!("orrery-{}", std::process::id()), nodes: Vec::new() };
        let hub = net.hub();
        ip(&["netns", "add", &hub])?;
        ip(&["-n", &hub, "link", "add", "switch", "type", "bridge"])?;
        ip(&["-n", &hub, "link", "set", "switch", "up"])?;
        for node in 0..NODES {
            let namespace = net.namespace_of(node);
            let port = format!("port{node}");
            ip(&["netns", "add", &namespace])?;
            let pair = ["type", "veth", "peer", "name", "net0", "netns", &namespace];
            ip(&[&["-n", &hub, "link", "add", &port][..], &pair].concat())?;
            ip(&["-n", &hub, "link", "set", &port, "master", "switch", "up"])?;
            let address = format!("10.77.0.{}/24", node + 1);
            ip(&["-n", &namespace, "addr", "add", &address, "dev", "net0"])?;
            ip(&["-n", &namespace, "link", "set", "net0", "up"])?;
            ip(&["-n", &namespace, "link", "set", "lo", "up"])?;
        }
        Ok(net)
    }

    fn orrery(&self, node: usize, args: &[&str]) -> Command {
        let mut command = Command::new("ip");
        command.args(["netns", "exec", &self.namespace_of(node)]).arg(binary()).args(args);
        command.stdin(Stdio::null());
        command
    }

    fn start(&mut self) {
        let members = (0..NODES).map(Self::peer).collect::<Vec<_>>().join(",");
        for node in 0..NODES {
            let peer = Self::peer(node);
            let args = [
                "serve",
                "--in-memory",
                "--peer",
                &peer,
                "--initial-cluster",
                &members,
                "--trusted-network",
            ];
            self.nodes.push(Process::run(&peer, self.orrery(node, &args)));
        }
    }

    /// Sets a node's link up or down.
    fn set_link(&self, node: usize, on: bool) {
        let port = format!("port{node}");
        let state = if on { "up" } else { "down" };
        ip(&["-n", &self.hub(), "link", "set", &port, state]).expect("the link state can be set");
    }

    fn run(&self, node: usize, args: &[&str]) -> Output {
        self.orrery(node, args).output().expect("ip starts")
    }

    fn get(&self, node: usize, level: &str) -> Result<String, String> {
        let output = self.run(node, &["get", "a", "--level", level]);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_string();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    /// Returns whether a node considers its link to `peer_field` to be up.
    fn is_linked(&self, node: usize, peer_field: &str) -> bool {
        let text = self.run(node, &["status", "--json"]).stdout;
        let status: serde_json::Value = serde_json::from_slice(&text).expect("the status is JSON");
        status[peer_field].as_str().expect("a member").contains("link=up")
    }

    fn put(&self, node: usize, value: &str) -> Result<(), String> {
        let output = self.run(node, &["put", "a", value]);
        if output.status.success() {
            Ok(())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into_owned())
        }
    }
}

#[test]
fn majority_serves_during_a_partition_and_the_minority_catches_up() {
    let mut net = match Net::make() {
        Ok(net) => net,
        Err(error) => {
            // Write to stderr directly, because the test runner captures the output of passing tests.
            let text =
                format!("SKIPPED: no network namespaces here, so no real partition: {error}");
            writeln!(std::io::stderr(), "{text}").expect("an output");
            return;
        }
    };
    net.start();
    eventually("all nodes serve", || {
        (0..NODES).all(|node| net.put(node, "before").is_ok()).then_some(())
    });
    net.set_link(2, false);
    net.put(0, "during").expect("two of three are a majority");
    assert_eq!(net.get(1, "quorum"), Ok("during".into()));
    let alone = net.get(2, "quorum").unwrap_err();
    assert!(alone.starts_with("error: TIMEOUT "), "{alone}");
    assert_eq!(net.get(2, "one"), Ok("before".into()), "ONE may be stale");
    let refusal = net.put(2, "alone").unwrap_err();
    assert!(refusal.starts_with("error: UNAVAILABLE "), "{refusal}");
    // A link not detected as broken would stay in use, in TCP retransmission backoff, long after the network heals.
    for (node, peer_field) in [(0, "peer_n3"), (1, "peer_n3"), (2, "peer_n1"), (2, "peer_n2")] {
        eventually("the broken links are detected", || {
            (!net.is_linked(node, peer_field)).then_some(())
        });
    }
    net.set_link(2, true);
    let settled = eventually("all nodes agree", || {
        let found: Vec<_> = (0..NODES).map(|node| net.get(node, "one")).collect();
        let first = found[0].clone().ok().filter(|value| value != "before")?;
        found.iter().all(|value| value.as_ref() == Ok(&first)).then_some(first)
    });
    assert_eq!(settled, "during");
    assert_eq!(net.get(2, "quorum"), Ok(settled));
}
