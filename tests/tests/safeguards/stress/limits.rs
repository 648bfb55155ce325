//! The clients that exceed the limits.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    thread,
};

use tests::{cluster::stream, process::eventually};

use super::{
    client::{Client, Outcome, Scrape, TOO_MANY_CLIENTS, unless_closed},
    run::{Goal, Run, TICK},
};

const MAX_VALUE: usize = 1_000;
const MAX_CLIENTS: usize = 200;
const MAX_CLIENT_MEMORY: usize = 4 << 20;
const MAX_MEMORY: usize = 1 << 20;
/// The connections of each [`flood`]. Together they leave some of [`MAX_CLIENTS`] to the others.
const FLOOD_CONNECTIONS: usize = 40;

/// Each runs on its own thread until the run stops.
pub const CLIENTS: [fn(&Run); 8] =
    [flood, flood, flood, flood, exceed_max_clients, exceed_max_memory, exceed_sizes, fail_logins];

pub fn flags() -> String {
    format!(
        "--max-value {MAX_VALUE} --max-clients {MAX_CLIENTS} --max-client-memory {MAX_CLIENT_MEMORY} \
         --max-memory {MAX_MEMORY}"
    )
}

/// Writes the key that [`flood`] reads.
pub fn prepare(run: &Run) {
    let lines = format!("CONSISTENCY WRITE all\nSET flood {}", "v".repeat(MAX_VALUE));
    Client::new(run, 0).wait_for(&lines, "OK");
}

/// Pipelines reads on many connections to the first node, so that their buffers grow and shrink while it chooses which to
/// close. Reads at ONE cost the least, and leave the links to the writers.
fn flood(run: &Run) {
    let mut depths = (0..200).map(|step| 1 + step * 73 % 200).cycle();
    let mut streams = Vec::new();
    let mut buffer = vec![0; 256 << 10];
    while run.is_running() {
        streams.resize_with(FLOOD_CONNECTIONS, || stream(run.address(0)));
        for (stream, depth) in streams.iter_mut().zip(&mut depths) {
            let lines =
                format!("CONSISTENCY READ one\r\n{}ECHO ~\r\n", "GET flood\r\n".repeat(depth));
            unless_closed(stream.write_all(lines.as_bytes()));
        }
        streams.retain_mut(|stream| skip_to_echo(stream, &mut buffer));
        // Unpaced reconnects would use up the ephemeral ports.
        thread::sleep(TICK * (FLOOD_CONNECTIONS - streams.len()) as u32 / 8);
    }
}

/// Discards the replies of a flood's pipeline. Returns whether the connection is still open.
fn skip_to_echo(stream: &mut TcpStream, buffer: &mut [u8]) -> bool {
    while let Some(size @ 1..) = unless_closed(stream.read(buffer)) {
        if buffer[size.saturating_sub("~\r\n".len())..size].contains(&b'~') {
            return true;
        }
    }
    false
}

fn exceed_max_clients(run: &Run) {
    run.rotate(|node| {
        let _idle: Vec<TcpStream> = (0..MAX_CLIENTS).map(|_| stream(run.address(node))).collect();
        if let Outcome::Rejected(TOO_MANY_CLIENTS) = Client::new(run, node).request("GET absent") {
            run.reach(Goal::MaxClients);
        }
    });
}

/// Fills the nodes until they reject a write, and deletes the values again. Reusing the keys bounds the tombstones.
fn exceed_max_memory(run: &Run) {
    // The limit counts characters, and this one has four bytes.
    let value = "𝄞".repeat(MAX_VALUE);
    let keys: Vec<_> = (0..2 * MAX_MEMORY / value.len()).map(|key| format!("fill-{key}")).collect();
    run.rotate(|node| {
        let mut client = Client::new(run, node);
        for batch in keys.chunks(32).take_while(|_| run.is_running()) {
            // The expiry frees a write that is still in flight during the deletes.
            let lines: Vec<_> =
                batch.iter().map(|key| format!("SET {key} {value} EX 30")).collect();
            if let Outcome::Rejected("OOM ") = client.request(&lines.join("\n")) {
                run.reach(Goal::MaxMemory);
                break;
            }
        }
        // The flooded node would evict so large a command.
        let mut client = Client::new(run, 1);
        let unlink = format!("UNLINK {}", keys.join(" "));
        eventually("the values are deleted", || {
            client.request(&unlink).reply()?.parse::<u64>().ok()
        });
    });
}

fn exceed_sizes(run: &Run) {
    let max_command = MAX_CLIENT_MEMORY / 8;
    let cases = [
        (format!("SET {} v", "k".repeat(51)), "ERR …key…"),
        (format!("SET absent {}", "v".repeat(MAX_VALUE + 1)), "ERR …value…"),
        (format!("ECHO {}", "v".repeat(max_command + 1)), "ERR …command…"),
        (format!("MGET{}", " flood".repeat(max_command / MAX_VALUE + 10)), "ERR …reply…"),
        ("GET absent".into(), "nil"),
    ];
    run.rotate(|node| {
        let mut client = Client::new(run, node);
        if cases.iter().all(|(line, pattern)| client.expect(line, pattern)) {
            run.reach(Goal::MaxSizes);
        }
    });
}

/// Fails more logins at once than a node allows. Only HTTP reports the throttle; AUTH waits for it.
fn fail_logins(run: &Run) {
    // `app:wrong` in Base64.
    const CREDENTIALS: &str = "Authorization: Basic YXBwOndyb25n\r\n";
    run.rotate(|node| {
        let scrapes: Vec<_> = (0..24).map(|_| Scrape::start(run, node, CREDENTIALS)).collect();
        if Client::new(run, node).expect("AUTH app wrong", "WRONGPASS …") {
            run.reach(Goal::FailedLogin);
        }
        for status in scrapes.into_iter().filter_map(Scrape::status) {
            match status {
                401 => run.reach(Goal::FailedLogin),
                429 => run.reach(Goal::ThrottledLogin),
                _ => panic!("a wrong password got status {status}"),
            }
        }
    });
}
