//! The progress of `orrery dev` until its nodes are ready.
//!
//! No node is ready before it has links to a majority, and a hundred processes on a few cores can take minutes to get that far.
//! So each node is polled for its links meanwhile, and the start times out only if nothing has advanced for a while.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, mpsc::Receiver},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};

use crate::{
    cli::client::{Connection, OptionNames, print_diagnostic},
    client::options::Credentials,
    resp::codec::reply_parser::RespValue,
};

/// The interval between polls of a node, and between reports. A small cluster is ready before the first.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The time without progress after which a start has stalled.
const MIN_STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for each node of a large cluster. The nodes share the cores, so all may spend this long on one step.
const STALL_TIMEOUT_PER_NODE: Duration = Duration::from_secs(2);

/// An event that `orrery dev` waits for.
pub(super) enum Event {
    /// The node with this number has links to this many peers.
    Links(u16, usize),
    /// The node with this number is ready, and has this member id.
    Ready(u16, String),
    /// The node with this number has exited.
    Exited(u16),
    Stop,
}

/// Reports progress until `count` nodes are ready, and returns their member ids. Returns `None` after a termination signal.
pub(super) fn wait_until_ready(
    events: &Receiver<Event>,
    count: usize,
    may_replay: bool,
) -> Result<Option<Vec<String>>> {
    let mut startup = Startup::new(count, Instant::now());
    while !startup.is_complete() {
        if let Some(line) = startup.report(Instant::now()) {
            print_diagnostic(&line);
        }
        if let Some(timeout) = startup.take_stall(Instant::now()) {
            // No time limit with existing data: a node that fails exits and logs the cause.
            ensure!(
                may_replay,
                "the nodes have made no progress for {timeout:?}: {startup}; try fewer --nodes, or set ORRERY_LOG=info to see why"
            );
            print_diagnostic(&"nodes are not ready yet; they may be replaying journals");
        }

        match events.recv_timeout(POLL_INTERVAL) {
            Ok(Event::Links(number, links)) => startup.on_links(number, links, Instant::now()),
            Ok(Event::Ready(number, id)) => startup.on_ready(number, id, Instant::now()),
            Ok(Event::Exited(number)) => bail!("node {number} exited before it was ready"),
            Ok(Event::Stop) => return Ok(None),
            Err(_) => {}
        }
    }
    Ok(Some(startup.into_ids()))
}

/// The furthest that each node has come, by its number. A link that fails and returns is therefore not progress, and a start ends.
struct Startup {
    nodes: usize,
    /// The highest number of links of each node that has replied.
    links: BTreeMap<u16, usize>,
    /// The member id of each node that is ready.
    ready: BTreeMap<u16, String>,
    advanced_at: Instant,
    reported_at: Instant,
    last_report: String,
}

impl Startup {
    fn new(nodes: usize, now: Instant) -> Self {
        Self {
            nodes,
            links: BTreeMap::new(),
            ready: BTreeMap::new(),
            advanced_at: now,
            reported_at: now,
            last_report: String::new(),
        }
    }

    /// Records that a node has replied, with links to this many peers.
    fn on_links(&mut self, number: u16, links: usize, now: Instant) {
        if self.links.get(&number).is_none_or(|highest| links > *highest) {
            self.links.insert(number, links);
            self.advanced_at = now;
        }
    }

    fn on_ready(&mut self, number: u16, id: String, now: Instant) {
        self.links.entry(number).or_default();
        if self.ready.insert(number, id).is_none() {
            self.advanced_at = now;
        }
    }

    fn is_complete(&self) -> bool {
        self.ready.len() == self.nodes
    }

    /// Returns the member ids, in the order of the nodes' numbers.
    fn into_ids(self) -> Vec<String> {
        self.ready.into_values().collect()
    }

    /// Returns a line of progress, if one is due and has news.
    fn report(&mut self, now: Instant) -> Option<&str> {
        if now < self.reported_at + POLL_INTERVAL {
            return None;
        }
        self.reported_at = now;

        let line = format!("starting: {self}");
        if line == self.last_report {
            return None;
        }
        self.last_report = line;
        Some(&self.last_report)
    }

    /// Returns the stall timeout if it has passed without progress, and then starts it again.
    fn take_stall(&mut self, now: Instant) -> Option<Duration> {
        let timeout = MIN_STALL_TIMEOUT.max(STALL_TIMEOUT_PER_NODE * self.nodes as u32);
        if now < self.advanced_at + timeout {
            return None;
        }
        self.advanced_at = now;
        Some(timeout)
    }
}

impl fmt::Display for Startup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Both ends of a link count it.
        let links = self.links.values().sum::<usize>() / 2;
        let Self { nodes, links: responding, ready, .. } = self;
        write!(
            f,
            "{} of {nodes} nodes respond, {} ready; {links} of {} links are up",
            responding.len(),
            ready.len(),
            nodes * (nodes - 1) / 2
        )
    }
}

/// The threads that poll the nodes. They stop when this is dropped.
pub(super) struct Pollers {
    credentials: Credentials,
    /// Each thread runs while its weak reference to this is valid.
    lifetime: Arc<()>,
}

impl Pollers {
    pub(super) fn new(credentials: Credentials) -> Self {
        Self { credentials, lifetime: Arc::default() }
    }

    /// Polls the node at a client port for its number of links. Each has its own thread, because a reply can take long.
    pub(super) fn add(&self, port: u16, report: impl Fn(usize) + Send + 'static) {
        let credentials = self.credentials.clone();
        let lifetime = Arc::downgrade(&self.lifetime);
        thread::spawn(move || {
            thread::sleep(POLL_INTERVAL);
            while lifetime.strong_count() > 0 {
                if let Some(links) = count_links(&credentials, port) {
                    report(links);
                }
                thread::sleep(POLL_INTERVAL);
            }
        });
    }
}

/// Returns the number of peers to which a node has a link, or `None` if it does not reply.
fn count_links(credentials: &Credentials, port: u16) -> Option<usize> {
    let address = format!("127.0.0.1:{port}");
    let connection = Connection::open(credentials, &address, OptionNames::NODE, MIN_STALL_TIMEOUT);
    let RespValue::Bytes(info) = connection.ok()?.request(&["INFO", "peers"]).ok()? else {
        return None;
    };
    Some(String::from_utf8_lossy(&info).split(',').filter(|field| *field == "link=up").count())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn startup_stalls_only_without_progress() {
        let mut now = Instant::now();
        let mut startup = Startup::new(3, now);
        for links in [0, 1, 2] {
            now += MIN_STALL_TIMEOUT * 2 / 3;
            assert_eq!(startup.take_stall(now), None);
            startup.on_links(1, links, now);
        }

        // A link that fails and returns is not progress.
        now += MIN_STALL_TIMEOUT;
        startup.on_links(1, 1, now);
        startup.on_links(1, 2, now);
        assert_eq!(startup.take_stall(now), Some(MIN_STALL_TIMEOUT));
    }

    #[test]
    fn stall_timeout_grows_with_the_cluster() {
        let start = Instant::now();
        let mut startup = Startup::new(100, start);
        assert_eq!(startup.take_stall(start + 4 * MIN_STALL_TIMEOUT), None);
        assert!(startup.take_stall(start + 100 * STALL_TIMEOUT_PER_NODE).is_some());
    }

    #[test]
    fn progress_is_reported_only_when_due_and_new() {
        let start = Instant::now();
        let mut startup = Startup::new(3, start);
        startup.on_links(1, 1, start);
        startup.on_links(2, 1, start);
        startup.on_ready(1, "n1".into(), start);

        let line = "starting: 2 of 3 nodes respond, 1 ready; 1 of 3 links are up";
        assert_eq!(startup.report(start), None);
        assert_eq!(startup.report(start + POLL_INTERVAL), Some(line));
        assert_eq!(startup.report(start + 2 * POLL_INTERVAL), None);
    }
}
