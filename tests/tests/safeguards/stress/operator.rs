//! Administrative commands, and the cutting of peer links.

use std::{thread, time::Instant};

use tests::cluster::Cluster;

use super::{
    client::{Client, Scrape},
    run::{Goal, NODES, Run, TICK},
};

/// Commands, and the patterns of their replies.
const COMMANDS: [(&str, &str); 14] = [
    ("INFO all", "…\nshards:16\r…"),
    ("CLIENT LIST", "id=…"),
    ("ACL LOAD", "OK"),
    ("ACL LOG", "[…]"),
    ("ACL LOG RESET", "OK"),
    ("SCRIPT FLUSH", "OK"),
    ("SLOWLOG GET", "[…]"),
    ("SLOWLOG RESET", "OK"),
    ("LATENCY LATEST", "[…]"),
    ("CLUSTER INFO", "cluster_state:…"),
    ("CLUSTER NODES", "…myself…"),
    ("CLUSTER SHARDS", "[…]"),
    ("RING", "{…\"members\"…}"),
    ("SCAN 0", "[…]"),
];

pub fn administer(run: &Run, node: u16) {
    let mut client = Client::new(run, node);
    let mut evicted = 0;
    for round in (0..).take_while(|_| run.is_running()) {
        if COMMANDS.iter().all(|(line, pattern)| client.expect(line, pattern)) {
            run.reach(Goal::Administration);
        }
        if kill_client(&mut client, round).is_some_and(|killed| killed == "1") {
            run.reach(Goal::ClientKill);
        }
        if Scrape::start(run, node, "").status() == Some(200) {
            run.reach(Goal::Metrics);
        }
        if let Some(total) = evicted_clients(&mut client) {
            for _ in evicted..total {
                run.reach(Goal::MaxClientMemory);
            }
            evicted = total;
        }
        thread::sleep(2 * TICK);
    }
}

/// Kills one of the node's connections, which may be a writer's. Returns the reply.
fn kill_client(client: &mut Client, round: usize) -> Option<String> {
    let list = client.request("CLIENT LIST").reply()?;
    let ids: Vec<_> = list.split_whitespace().filter_map(|it| it.strip_prefix("id=")).collect();
    client.request(&format!("CLIENT KILL ID {}", ids[round % ids.len()])).reply()
}

fn evicted_clients(client: &mut Client) -> Option<u64> {
    let info = client.request("INFO stats").reply()?;
    info.lines().find_map(|line| line.strip_prefix("evicted_clients:"))?.parse().ok()
}

/// Cuts the links to each node in turn, and then to all at once.
pub struct Links {
    clients: Vec<Client>,
    turn: u16,
    last_cut: Instant,
    has_cut: bool,
}

impl Links {
    pub fn new(run: &Run) -> Self {
        let clients = (0..NODES).map(|node| Client::new(run, node)).collect();
        Self { clients, turn: NODES, last_cut: Instant::now(), has_cut: false }
    }

    /// Cuts the next links, provided that all are up and the writers have made progress.
    pub fn cut_if_recovered(&mut self, run: &Run, cluster: &Cluster) {
        if !run.has_written_since(self.last_cut + 10 * TICK) || !self.are_up() {
            return;
        }
        if self.has_cut {
            run.reach(Goal::PeerReconnect);
        }
        let nodes = if self.turn == NODES { 0..NODES } else { self.turn..self.turn + 1 };
        self.has_cut = nodes.map(|node| cluster.cut_links_to(node)).sum::<usize>() > 0;
        self.turn = (self.turn + 1) % (NODES + 1);
        self.last_cut = Instant::now();
    }

    fn are_up(&mut self) -> bool {
        self.clients.iter_mut().all(|client| {
            let peers = client.request("INFO peers").reply().unwrap_or_default();
            peers.matches("link=up").count() == usize::from(NODES - 1)
        })
    }
}
