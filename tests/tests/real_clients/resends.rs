//! Implicit retries: which clients resend a write on their own, after a connection closes before the reply or after
//! certain errors. A resent write may overwrite another client's newer write.

use std::{
    io::{self, Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    thread,
};

use tests::{cluster::Cluster, process::eventually};

use super::{
    installed::{Client, INSTALLED, Running},
    page,
};

/// The replies that the proxy gives to a write. An empty one closes the connection instead.
const REPLIES: [&str; 3] = ["", "-LOADING it will serve soon\r\n", "-TIMEOUT it may be done\r\n"];

/// The key that clients write. It appears in none of their other commands.
const KEY: &[u8] = b"once";

/// A client that sends the write more often is taken to retry forever.
const MAX_SENDS: u32 = 20;

/// A proxy between clients and a node that intercepts writes and replies to them itself.
struct Proxy {
    address: SocketAddr,
    /// The number of writes intercepted.
    writes: Arc<AtomicU32>,
}

impl Proxy {
    fn new(node: SocketAddr, reply: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("a local address");
        let writes = Arc::new(AtomicU32::new(0));
        let counted = writes.clone();
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let counted = counted.clone();
                // Ignore errors: a client may disconnect at any time.
                thread::spawn(move || drop(relay(&client, node, reply, &counted)));
            }
        });
        Self { address, writes }
    }
}

fn relay(
    mut client: &TcpStream,
    node: SocketAddr,
    reply: &str,
    writes: &AtomicU32,
) -> io::Result<()> {
    let mut node = TcpStream::connect(node)?;
    let mut from = node.try_clone()?;
    let mut to = client.try_clone()?;
    thread::spawn(move || drop(io::copy(&mut from, &mut to)));
    let mut chunk = [0; 4096];
    loop {
        let size = client.read(&mut chunk)?;
        let is_write = chunk[..size].windows(KEY.len()).any(|part| part == KEY);
        if is_write {
            writes.fetch_add(1, Relaxed);
        }
        if size == 0 || is_write && reply.is_empty() {
            node.shutdown(Shutdown::Both)?;
            return client.shutdown(Shutdown::Both);
        }
        if is_write { client.write_all(reply.as_bytes())? } else { node.write_all(&chunk[..size])? }
    }
}

/// Returns how many times a client sent its write, as text for the table.
fn describe_sends(mut running: Running, proxy: &Proxy) -> String {
    let ended = eventually("the client exits or exceeds the retry limit", || {
        let has_ended = running.0.try_wait().expect("the child can be polled").is_some();
        let retries_forever = proxy.writes.load(Relaxed) > MAX_SENDS;
        (has_ended || retries_forever).then_some(has_ended)
    });
    match (ended, proxy.writes.load(Relaxed)) {
        (true, 1) => "once".into(),
        (true, count) => format!("{count} times"),
        (false, _) => "as long as it can connect".into(),
    }
}

#[test]
#[ignore = "installs clients; run by `cargo verify --long`"]
fn resend_table_matches_observed_behavior() {
    let cluster = Cluster::start(1, &[]);
    let mut clients: Vec<Client> = INSTALLED.clients().collect();
    // Keep only each client's newest RESP version.
    clients.dedup_by_key(|client| (client.runtime, client.name));
    let row = |client: &Client| {
        let tried = REPLIES.map(|reply| {
            let proxy = Proxy::new(cluster.address(0), reply);
            (INSTALLED.start(*client, "once", proxy.address), proxy)
        });
        let [lost, loading, timeout] =
            tried.map(|(running, proxy)| describe_sends(running, &proxy));
        let name = client.name;
        let language = client.language();
        format!("| {name} ({language}) | {lost} | {loading} | {timeout} |")
    };
    let rows: Vec<String> = clients.iter().map(row).collect();
    if INSTALLED.is_complete() {
        let header = "| client | the connection ends before the answer | LOADING | TIMEOUT |";
        page::compare("resends", header, &rows);
    } else {
        page::assert_listed(&rows);
    }
}
