//! A member restarts with users, and with room for only a few clients.
//!
//! Invariant: each command of a pipeline is checked against the user that the commands before it leave, on either path.
//! A denied write has no effect, and a listing reveals no key that the user may not read. A reload takes effect on open
//! connections, unless its file is invalid. Guessing passwords is slow, and connections that never log in are closed and
//! do not lock out operators.

use std::{fs, path::Path, time::Duration};

use harness::{Random, Violation, low_level::swarm::pick};
use kv::{
    core::ring::{RING_SIZE, slot_of},
    server::Options,
};
use madsim::time::{Instant, sleep, timeout};
use pipes::TcpStream;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{REACTION_TIMEOUT, expect, process::DrillProcess, violated};
use crate::servers::{
    Run,
    client::reply_parser::{Reply, command, take},
    cluster::client_address,
};

const USERS: &str = "user default off
user admin on >admin-password ~* +@all
user reader on >reader-password %R~* +@read +@connection +cluster
user app on >app-password ~app:* +@all -@admin";
/// They share a slot, so that one page of a scan has both.
const KEYS: [&str; 2] = ["app:{acl}", "hidden:{acl}"];
/// The value of every write that must be denied.
const FORBIDDEN: &str = "forbidden";
const MAX_CLIENTS: usize = 3;
const PIPELINES: usize = 8;
/// More wrong passwords than a client may try at once, and the least time that they must take.
const GUESSES: (usize, Duration) = (20, Duration::from_millis(900));

type Words = Vec<String>;

fn words(line: &str) -> Words {
    line.split(' ').map(String::from).collect()
}

fn login(user: &str) -> Words {
    words(&format!("AUTH {user} {user}-password"))
}

/// Returns the code of an error about access.
fn denial(reply: &Reply) -> Option<&'static str> {
    let Reply::Error(error) = reply else { return None };
    ["NOAUTH", "NOPERM", "WRONGPASS"].into_iter().find(|code| error.starts_with(code))
}

/// Draws a command for a connection that has `user`, and updates that. Also returns the denial to expect.
fn draw(user: &mut Option<&'static str>, random: &mut Random) -> (Words, Option<&'static str>) {
    let other = pick(&["admin", "reader", "app"], random);
    let key = pick(&KEYS, random);
    let slot = u64::from(slot_of(key, RING_SIZE).0);
    let is_admin = *user == Some("admin");
    let is_app = *user == Some("app");
    let may_read = !is_app || key == KEYS[0];
    let may_write = is_admin || is_app && key == KEYS[0];
    let value = |is_allowed| if is_allowed { "allowed" } else { FORBIDDEN };
    let (line, is_allowed) = match random.random_range(0..20) {
        0..3 => {
            *user = Some(other);
            let hello = words(&format!("HELLO 2 AUTH {other} {other}-password"));
            return (if random.random_bool(0.3) { hello } else { login(other) }, None);
        }
        3 => return (words(&format!("AUTH {other} wrong")), Some("WRONGPASS")),
        4 => {
            *user = None;
            return (words("RESET"), None);
        }
        5..9 => (format!("GET {key}"), may_read),
        9..13 => (format!("SET {key} {}", value(may_write)), may_write),
        13 => (format!("MSET {} {2} {} {2}", KEYS[0], KEYS[1], value(is_admin)), is_admin),
        14 => (format!("MGET {} {key}", KEYS[0]), may_read),
        // A cursor inside a slot lists only that one, so later commands can start meanwhile.
        15 => (format!("SCAN {}", slot << 32 | 1), true),
        16 => (format!("CLUSTER GETKEYSINSLOT {slot} 10"), true),
        17 => ("RANDOMKEY".into(), true),
        18 => ("CONSISTENCY READ ONE".into(), true),
        _ => ("CLIENT KILL ID 999999".into(), is_admin),
    };
    (words(&line), if user.is_none() { Some("NOAUTH") } else { (!is_allowed).then_some("NOPERM") })
}

/// A connection that pipelines commands.
struct Client(TcpStream, Vec<u8>);

impl Client {
    async fn connect(node: u32) -> Result<Self, Violation> {
        let stream = TcpStream::connect(client_address(node)).await;
        Ok(Self(stream.map_err(|error| violated(format!("n{node}: {error}")))?, Vec::new()))
    }

    async fn write(&mut self, commands: &[Words]) {
        let mut bytes = Vec::new();
        for words in commands {
            command(&mut bytes, &words.iter().map(String::as_str).collect::<Vec<_>>());
        }
        let _ = self.0.write_all(&bytes).await;
    }

    /// Sends commands, and returns the replies that arrive before the connection closes.
    async fn send(&mut self, commands: &[Words]) -> Vec<Reply> {
        self.write(commands).await;
        let mut replies = Vec::new();
        while replies.len() < commands.len() {
            if let Ok(Some(reply)) = take(&mut self.1) {
                replies.push(reply);
            } else if !matches!(
                timeout(REACTION_TIMEOUT, self.0.read_buf(&mut self.1)).await,
                Ok(Ok(1..))
            ) {
                break;
            }
        }
        replies
    }

    /// Sends commands, and checks that exactly the expected ones are denied. Returns the replies.
    async fn check(&mut self, steps: &[(Words, Option<&str>)]) -> Result<Vec<Reply>, Violation> {
        let commands: Vec<Words> = steps.iter().map(|(words, _)| words.clone()).collect();
        let replies = self.send(&commands).await;
        for (index, (words, expected)) in steps.iter().enumerate() {
            let reply = replies.get(index);
            if reply.map(denial) != Some(*expected) || format!("{reply:?}").contains(FORBIDDEN) {
                return Err(violated(format!(
                    "access control: command {index} of a pipeline, {words:?}, got {reply:?}; the denial should be {expected:?}"
                )));
            }
        }
        Ok(replies)
    }
}

impl Run<'_> {
    pub(super) async fn restrict_access(&self, node: u32) -> Result<(), Violation> {
        let mut settings = self.cluster.take(node);
        let mut options = Options::default();
        let file = settings.data.as_ref().expect("the drill needs a disk").with_extension("acl");
        fs::write(&file, USERS).expect("the temporary directory is writable");
        settings.places.clients = MAX_CLIENTS;
        options.require_data = true;
        options.acl_file = Some(file.clone());
        let operators = settings.places.operators;
        let _process = DrillProcess::start(&self.network, node, settings, options);
        self.recorder.narrate("fault", format!("n{node} restarts with --acl-file"));
        expect(async || unserved(node).await).await?;
        self.check_pipelines(node).await?;
        check_reload(node, &file).await?;
        check_throttle(node).await?;
        check_lobby(node, MAX_CLIENTS + operators).await
    }

    async fn check_pipelines(&self, node: u32) -> Result<(), Violation> {
        let random = &mut Random::new(self.scenario.seed, "access control");
        let mut client = Client::connect(node).await?;
        let mut user = Some("admin");
        let writes = KEYS.map(|key| (words(&format!("SET {key} allowed")), None));
        client.check(&[&[(login("admin"), None)], &writes[..]].concat()).await?;
        for _ in 0..PIPELINES {
            let mut steps = Vec::new();
            let mut users = Vec::new();
            for _ in 0..pick(&[1, 4, 16], random) {
                steps.push(draw(&mut user, random));
                users.push(user);
            }
            // The time limit for a login must not run out.
            steps.extend(user.is_none().then(|| (login(user.insert("reader")), None)));
            for (reply, user) in client.check(&steps).await?.iter().zip(users) {
                if user == Some("app") && format!("{reply:?}").contains(KEYS[1]) {
                    return Err(violated(format!("access control: a listing reveals {reply:?}")));
                }
            }
        }
        let reads = KEYS.map(|key| (words(&format!("GET {key}")), None));
        client.check(&[&[(login("admin"), None)], &reads[..]].concat()).await.map(drop)
    }
}

/// Complains unless the node serves an administrator's new connection.
async fn unserved(node: u32) -> Option<String> {
    let replies = match Client::connect(node).await {
        Ok(mut client) => client.send(&[login("admin"), words("PING")]).await,
        Err(_) => Vec::new(),
    };
    let is_served = replies.get(1) == Some(&Reply::Simple("PONG".into()));
    (!is_served).then(|| format!("access control: n{node} replies {replies:?} to an administrator"))
}

async fn check_reload(node: u32, file: &Path) -> Result<(), Violation> {
    let mut admin = Client::connect(node).await?;
    let mut app = Client::connect(node).await?;
    admin.check(&[(login("admin"), None)]).await?;
    app.check(&[(login("app"), None)]).await?;
    let get = words(&format!("GET {}", KEYS[0]));
    for (more_rules, expected) in [(" -get bogus", None), (" -get", Some("NOPERM"))] {
        fs::write(file, USERS.to_string() + more_rules).expect("the file is writable");
        admin.check(&[(words("ACL LOAD"), None)]).await?;
        app.check(&[(get.clone(), expected)]).await?;
    }
    fs::write(file, USERS.to_string() + " off").expect("the file is writable");
    admin.check(&[(words("ACL LOAD"), None)]).await?;
    match app.send(&[words("PING")]).await.as_slice() {
        [] => Ok(()),
        replies => Err(violated(format!("access control: a disabled user gets {replies:?}"))),
    }
}

async fn check_throttle(node: u32) -> Result<(), Violation> {
    let mut client = Client::connect(node).await?;
    let start = Instant::now();
    client.check(&vec![(words("AUTH admin guess"), Some("WRONGPASS")); GUESSES.0]).await?;
    match start.elapsed() {
        took if took >= GUESSES.1 => Ok(()),
        took => Err(violated(format!("access control: {} guesses took only {took:?}", GUESSES.0))),
    }
}

/// Takes every connection without logging in.
async fn check_lobby(node: u32, connections: usize) -> Result<(), Violation> {
    // Until the throttle has forgotten the guesses, and the earlier connections have closed.
    sleep(2 * GUESSES.1).await;
    let mut idle = Vec::new();
    for _ in 0..connections {
        idle.push(Client::connect(node).await?);
    }
    unserved(node).await.map_or(Ok(()), |complaint| Err(violated(complaint)))?;
    for Client(stream, input) in &mut idle {
        if timeout(REACTION_TIMEOUT, stream.read_buf(input)).await.is_err() {
            return Err(violated("access control: a connection stays open without a login".into()));
        }
    }
    Ok(())
}
