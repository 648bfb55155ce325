//! A member restarts with users, and with capacity for only a few clients. Afterwards, [strangers ask to
//! join](super::peer_secret).
//!
//! Invariants:
//!
//! - Each command of a pipeline is checked against the user who is logged in after the commands before it.
//! - A denied write has no effect, and a listing reveals no key that the user may not read.
//! - A reload takes effect on open connections, unless its file is invalid.
//! - Guessing passwords is slow.
//! - Connections that never log in are closed, and do not lock out operators.

use std::{fs, path::Path, time::Duration};

use kv::{
    core::ring::{RING_SIZE, slot_of},
    server::Options,
};
use madsim::time::{Instant, sleep, timeout};
use pipes::TcpStream;
use sim_engine::{Random, Violation, low_level::swarm::pick};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::{REACTION_TIMEOUT, expect, process::DrillProcess, violated};
use crate::servers::{
    Run,
    checks::{Complaint, require},
    client::reply_parser::{Reply, command, take},
    cluster::client_address,
    oracle::errors::{code, is_transient},
};

/// The ACL file. `admin` may do anything, `reader` may read every key, and `app` may read and write the keys `app:*`.
const USERS: &str = "user default off
user admin on >admin-password ~* +@all
user reader on >reader-password %R~* +@read +@connection +cluster
user app on >app-password ~app:* +@all -@admin";
/// The user `app` may access only the first. They share a slot, so that one page of a scan has both.
const APP_KEY: &str = "app:{acl}";
const HIDDEN_KEY: &str = "hidden:{acl}";
const KEYS: [&str; 2] = [APP_KEY, HIDDEN_KEY];
/// The value of every write that must be denied.
const FORBIDDEN: &str = "forbidden";
const MAX_CLIENTS: usize = 3;
const PIPELINES: usize = 8;
/// More wrong passwords than a client may try at once.
const GUESSES: usize = 20;
/// The least time that they must take.
const MIN_GUESSING_TIME: Duration = Duration::from_millis(900);

/// A command's name and arguments.
type Words = Vec<String>;

/// A command, and the error code with which it must be denied, if any.
#[derive(Clone)]
struct Step {
    words: Words,
    denial: Option<&'static str>,
}

fn allowed(words: Words) -> Step {
    Step { words, denial: None }
}

fn denied(words: Words, code: &'static str) -> Step {
    Step { words, denial: Some(code) }
}

fn words(line: &str) -> Words {
    line.split(' ').map(String::from).collect()
}

fn login(user: &str) -> Words {
    words(&format!("AUTH {user} {user}-password"))
}

/// Returns the code of an error, unless a lack of time or capacity explains it.
fn denial(reply: &Reply) -> Option<&str> {
    code(reply).filter(|_| !is_transient(reply))
}

/// Draws a command for a connection on which `user` is logged in. Updates `user` if the command logs in or out.
fn draw(user: &mut Option<&'static str>, random: &mut Random) -> Step {
    let other = pick(&["admin", "reader", "app"], random);
    let key = pick(&KEYS, random);
    let slot = u64::from(slot_of(key, RING_SIZE).0);

    let is_admin = *user == Some("admin");
    let is_app = *user == Some("app");
    let may_read = !is_app || key == APP_KEY;
    let may_write = if is_app { key == APP_KEY } else { is_admin };
    let value = |is_allowed| if is_allowed { "allowed" } else { FORBIDDEN };

    let (line, is_allowed) = match random.random_range(0..20) {
        // The first three cases need no login, so they skip the check of permissions below.
        0..3 => {
            *user = Some(other);
            let hello = words(&format!("HELLO 2 AUTH {other} {other}-password"));
            return allowed(if random.random_bool(0.3) { hello } else { login(other) });
        }
        3 => return denied(words(&format!("AUTH {other} wrong")), "WRONGPASS"),
        4 => {
            *user = None;
            return allowed(words("RESET"));
        }

        5..9 => (format!("GET {key}"), may_read),
        9..13 => (format!("SET {key} {}", value(may_write)), may_write),
        13 => (format!("MSET {APP_KEY} {0} {HIDDEN_KEY} {0}", value(is_admin)), is_admin),
        14 => (format!("MGET {APP_KEY} {key}"), may_read),
        // This cursor has the slot in its high half, and position 1 in its low half. A scan from inside a slot lists
        // only that slot, so later commands can start meanwhile.
        15 => (format!("SCAN {}", slot << 32 | 1), true),
        16 => (format!("CLUSTER GETKEYSINSLOT {slot} 10"), true),
        17 => ("RANDOMKEY".into(), true),
        18 => ("CONSISTENCY READ ONE".into(), true),
        _ => ("CLIENT KILL ID 999999".into(), is_admin),
    };

    match user {
        None => denied(words(&line), "NOAUTH"),
        Some(_) if is_allowed => allowed(words(&line)),
        Some(_) => denied(words(&line), "NOPERM"),
    }
}

/// A connection that pipelines commands.
struct Client {
    stream: TcpStream,
    input: Vec<u8>,
}

impl Client {
    async fn connect(node: u32) -> Result<Self, Violation> {
        let stream = TcpStream::connect(client_address(node)).await;
        let stream = stream.map_err(|error| violated(format!("n{node}: {error}")))?;
        Ok(Self { stream, input: Vec::new() })
    }

    async fn write(&mut self, commands: &[Words]) {
        let mut bytes = Vec::new();
        for words in commands {
            command(&mut bytes, &words.iter().map(String::as_str).collect::<Vec<_>>());
        }
        let _ = self.stream.write_all(&bytes).await;
    }

    /// Waits for more input. Returns false if the connection closes or stays silent.
    async fn read(&mut self) -> bool {
        let read = timeout(REACTION_TIMEOUT, self.stream.read_buf(&mut self.input)).await;
        let Ok(in_time) = read else { return false };
        in_time.is_ok_and(|bytes| bytes > 0)
    }

    /// Sends commands, and returns the replies that arrive before the connection closes.
    async fn send(&mut self, commands: &[Words]) -> Vec<Reply> {
        self.write(commands).await;

        let mut replies = Vec::new();
        while replies.len() < commands.len() {
            if let Ok(Some(reply)) = take(&mut self.input) {
                replies.push(reply);
            } else if !self.read().await {
                break;
            }
        }
        replies
    }

    /// Sends commands, and checks that exactly the expected ones are denied. Returns the replies.
    async fn check(&mut self, steps: &[Step]) -> Result<Vec<Reply>, Violation> {
        let commands: Vec<Words> = steps.iter().map(|step| step.words.clone()).collect();
        let replies = self.send(&commands).await;

        for (index, Step { words, denial: expected }) in steps.iter().enumerate() {
            let reply = replies.get(index);
            let is_as_expected = reply.is_some_and(|reply| denial(reply) == *expected);
            let shows_denied_write = format!("{reply:?}").contains(FORBIDDEN);
            if !is_as_expected || shows_denied_write {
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
        let original = self.cluster.take(node);
        let mut settings = original.clone();
        let mut options = Options::default();
        let file = settings.data.as_ref().expect("the drill needs a disk").with_extension("acl");
        fs::write(&file, USERS).expect("the temporary directory is writable");

        settings.places.clients = MAX_CLIENTS;
        options.require_data = true;
        options.acl_file = Some(file.clone());
        let operators = settings.places.operators;

        let process = DrillProcess::start(&self.network, node, settings, options);
        self.recorder.narrate("fault", format!("n{node} restarts with --acl-file"));
        expect(async || check_admin_served(node).await).await?;

        self.check_pipelines(node).await?;
        check_reload(node, &file).await?;
        check_throttle(node).await?;
        check_idle_connections(node, MAX_CLIENTS + operators).await?;

        drop(process);
        let settings_of = |id| if id == node { original.clone() } else { self.cluster.take(id) };
        let all: Vec<_> = (1..=self.scenario.cluster.nodes).map(settings_of).collect();
        self.admit_only_peers(&all).await
    }

    /// Sends random pipelines that switch users, and checks what each user is denied and shown.
    async fn check_pipelines(&self, node: u32) -> Result<(), Violation> {
        let random = &mut Random::new(self.scenario.seed, "access control");
        let mut client = Client::connect(node).await?;
        let mut user = Some("admin");

        let mut writes = vec![allowed(login("admin"))];
        writes.extend(KEYS.map(|key| allowed(words(&format!("SET {key} allowed")))));
        client.check(&writes).await?;

        for _ in 0..PIPELINES {
            let mut steps = Vec::new();
            let mut users = Vec::new();
            for _ in 0..pick(&[1, 4, 16], random) {
                steps.push(draw(&mut user, random));
                users.push(user);
            }

            // The time limit for a login must not run out.
            if user.is_none() {
                user = Some("reader");
                steps.push(allowed(login("reader")));
            }

            let replies = client.check(&steps).await?;
            for (reply, recipient) in replies.iter().zip(users) {
                if recipient == Some("app") && format!("{reply:?}").contains(HIDDEN_KEY) {
                    return Err(violated(format!("access control: a listing reveals {reply:?}")));
                }
            }
        }

        // These would return the value of a denied write that took effect.
        let mut reads = vec![allowed(login("admin"))];
        reads.extend(KEYS.map(|key| allowed(words(&format!("GET {key}")))));
        client.check(&reads).await.map(drop)
    }
}

/// Checks that the node serves an administrator's new connection.
async fn check_admin_served(node: u32) -> Result<(), Complaint> {
    let replies = match Client::connect(node).await {
        Ok(mut client) => client.send(&[login("admin"), words("PING")]).await,
        Err(_) => Vec::new(),
    };
    let is_served = replies.get(1) == Some(&Reply::Simple("PONG".into()));
    require(is_served, || {
        format!("access control: n{node} replies {replies:?} to an administrator")
    })
}

/// Checks that `ACL LOAD` revokes a command from an open connection, and closes that of a disabled user.
async fn check_reload(node: u32, file: &Path) -> Result<(), Violation> {
    let mut admin = Client::connect(node).await?;
    let mut app = Client::connect(node).await?;
    admin.check(&[allowed(login("admin"))]).await?;
    app.check(&[allowed(login("app"))]).await?;

    // The rules extend the last line, which is that of `app`. The first file is invalid, and must change nothing.
    let get = words(&format!("GET {APP_KEY}"));
    let load = words("ACL LOAD");
    let reloads = [
        (" -get bogus", denied(load.clone(), "ERR"), allowed(get.clone())),
        (" -get", allowed(load), denied(get, "NOPERM")),
    ];
    for (more_rules, load, get) in reloads {
        fs::write(file, USERS.to_string() + more_rules).expect("the file is writable");
        admin.check(&[load]).await?;
        app.check(&[get]).await?;
    }

    fs::write(file, USERS.to_string() + " off").expect("the file is writable");
    admin.check(&[allowed(words("ACL LOAD"))]).await?;
    let sent = Instant::now();
    match app.send(&[words("PING")]).await.as_slice() {
        [] if sent.elapsed() < REACTION_TIMEOUT => Ok(()),
        [] => Err(violated("access control: a disabled user's connection stays open".into())),
        replies => Err(violated(format!("access control: a disabled user gets {replies:?}"))),
    }
}

async fn check_throttle(node: u32) -> Result<(), Violation> {
    let mut client = Client::connect(node).await?;
    let start = Instant::now();
    client.check(&vec![denied(words("AUTH admin guess"), "WRONGPASS"); GUESSES]).await?;

    let took = start.elapsed();
    if took < MIN_GUESSING_TIME {
        return Err(violated(format!("access control: {GUESSES} guesses took only {took:?}")));
    }
    Ok(())
}

/// Takes every connection without logging in. An administrator must still be served, and the idle ones must be closed.
async fn check_idle_connections(node: u32, connections: usize) -> Result<(), Violation> {
    // Wait until the throttle has forgotten the guesses, and the earlier connections have closed.
    sleep(2 * MIN_GUESSING_TIME).await;

    let mut idle = Vec::new();
    for _ in 0..connections {
        idle.push(Client::connect(node).await?);
    }
    check_admin_served(node).await.map_err(violated)?;

    for Client { stream, input } in &mut idle {
        if timeout(REACTION_TIMEOUT, stream.read_buf(input)).await.is_err() {
            return Err(violated("access control: a connection stays open without a login".into()));
        }
    }
    Ok(())
}
