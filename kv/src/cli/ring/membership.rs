//! `orrery ring`, `leave`, `evict`, `cancel` and `join`: inspecting and changing the membership.

use std::{
    collections::BTreeSet,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, bail, ensure};
use comfy_table::{CellAlignment, Table, presets::UTF8_BORDERS_ONLY};
use serde_json::{Value, json};

use super::status::{MemberView, View};
use crate::{
    cli::{
        args::{ChangeArgs, NodeArgs},
        client::{Connection, reason, say, tell},
    },
    core::types::NodeId,
    resp::codec::reply_parser::Answer,
    resp::error::TOO_MANY,
    server::NO_PLACE_YET,
};

/// How often the ring is polled, and how often a change is requested again: the node that received the request may have
/// died.
const LOOK_EVERY: Duration = Duration::from_millis(200);
const ASK_EVERY: Duration = Duration::from_secs(1);
/// A change that makes no progress for this long may be waiting for a failed member, so a hint is printed.
const HINT_AFTER: Duration = Duration::from_secs(10);
/// How long a node may be unreachable while it joins another cluster.
const ABSENCE: Duration = Duration::from_secs(60);

/// A connection to a node, reopened after an error.
struct Node<'a> {
    args: &'a NodeArgs,
    connection: Option<Connection>,
}

impl<'a> Node<'a> {
    fn new(args: &'a NodeArgs) -> Self {
        Self { args, connection: None }
    }

    fn ask(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Answer> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::to(&self.args.connect)?,
        };
        let answer = connection.ask(words)?;
        self.connection = Some(connection);
        Ok(answer)
    }

    fn json(&mut self) -> Result<Value> {
        match self.ask(&["RING"])? {
            Answer::Bytes(text) => Ok(serde_json::from_slice(&text)?),
            other => Err(anyhow!(reason(other))),
        }
    }

    /// Polls a node that may not be up yet. Fails only if waiting longer cannot help.
    fn look(&mut self) -> Result<Look> {
        Ok(match self.ask(&["RING"]) {
            Ok(Answer::Bytes(text)) => Look::View(serde_json::from_slice(&text)?),
            Ok(Answer::Error(why)) if is_for_now(&why) => {
                self.connection = None;
                Look::NotYet(why)
            }
            Ok(other) => bail!(reason(other)),
            Err(why) => Look::NotYet(format!("{why:#}")),
        })
    }

    fn view(&mut self) -> Result<View> {
        Ok(serde_json::from_value(self.json()?)?)
    }

    /// Requests a membership change and returns the node's reply.
    fn change(&mut self, words: &[impl AsRef<[u8]>]) -> Result<String> {
        match self.ask(words)? {
            Answer::Text(text) => Ok(text),
            other => Err(anyhow!(reason(other))),
        }
    }

    /// Prints the command's final result.
    fn done(&mut self, text: &str) -> Result<bool> {
        match self.args.json {
            true => say(&json!({ "done": text }))?,
            false => say(&text)?,
        }
        Ok(true)
    }
}

/// The result of polling a node.
enum Look {
    View(View),
    /// The node is unreachable or not serving yet, for this reason.
    NotYet(String),
}

/// Returns whether an error reply means that the node is not ready or is out of connections, so that a retry may
/// succeed.
fn is_for_now(why: &str) -> bool {
    let reasons = ["LOADING ", TOO_MANY.trim_start_matches("ERR "), NO_PLACE_YET];
    reasons.iter().any(|reason| why.contains(reason))
}

/// `orrery ring`.
pub fn show(args: &NodeArgs, wait: Option<Duration>) -> Result<bool> {
    let mut node = Node::new(args);
    if let Some(timeout) = wait {
        wait_until_settled(&mut node, timeout)?;
    }
    if args.json {
        say(&format_args!("{:#}", node.json()?))?;
        return Ok(true);
    }
    let view = node.view()?;
    say(&format_args!(
        "cluster {}, epoch {} ({}), R = {}, reported by {}",
        view.cluster,
        view.epoch,
        view.kind(),
        view.replication,
        view.node
    ))?;
    let mut table = Table::new();
    table.load_style(UTF8_BORDERS_ONLY);
    table.set_header([
        "member", "clients", "peers", "state", "liveness", "tokens", "slots", "share",
    ]);
    for member in &view.members {
        table.add_row([
            member.id.clone(),
            member.client.clone().unwrap_or_default(),
            member.address.clone(),
            member.state.clone(),
            member.seems.clone().unwrap_or_default(),
            member.tokens.to_string(),
            member.slots.to_string(),
            format!("{:.1} %", member.share * 100.0),
        ]);
    }
    for column in table.column_iter_mut().skip(5) {
        column.set_cell_alignment(CellAlignment::Right);
    }
    say(&table)?;
    if !view.is_settled() {
        say(&view.progress())?;
    }
    if let Some(blocker) = view.blocker() {
        say(&format_args!("blocked: {blocker}"))?;
    }
    Ok(true)
}

/// `orrery leave`.
pub fn leave(leaver: Option<NodeId>, args: &ChangeArgs) -> Result<bool> {
    let mut node = Node::new(&args.node);
    let before = node.view()?;
    let asked: NodeId = before.node.parse()?;
    let leaver = leaver.unwrap_or(asked);
    let name = leaver.to_string();
    let words = ["RING", "LEAVE", &name].map(String::from);
    node.change(&words)?;
    // Stop repeating the request once the member is out of the ring.
    let again = |view: &View| if view.has(leaver) { words.to_vec() } else { Vec::new() };
    let goes = |m: &MemberView| m.id == name && (m.state == "Leaving" || m.state == "Evicted");
    if before.joint && !before.members.iter().any(goes) {
        tell(&format_args!("another change is in progress; {name} will leave after it"));
    }
    if args.no_wait {
        return node.done(&format!("requested that {name} leave"));
    }
    // A leaving node exits soon after it reports that it is released. If it disappears without that report, it may have
    // exited for another reason.
    let is_itself = leaver == asked;
    let is_over = |view: &View| {
        !view.has(leaver) && (!is_itself || view.released || view.node != before.node)
    };
    let view = follow(&mut node, &[leaver], again, is_over).map_err(|lost| match lost {
        Lost::Connection(why) if is_itself => why.context(format!(
            "lost contact with {name} before it confirmed the handover of its data; run orrery ring at another \
             member to see whether it has left"
        )),
        lost => lost.why(),
    })?;
    let (epoch, stay) = (view.epoch, members(view.members.len()));
    // If the connected node is the one that left, it is about to exit: suggest another.
    let other = view.members.iter().find_map(|member| member.client.as_ref());
    let next = match other.filter(|_| is_itself) {
        Some(other) => format!("; from now on use --connect {other}"),
        None => String::new(),
    };
    node.done(&format!("{name} has left the ring: epoch {epoch} has {stay}{next}"))
}

/// Formats a member count.
fn members(count: usize) -> String {
    match count {
        1 => "1 member".into(),
        _ => format!("{count} members"),
    }
}

/// `orrery evict`.
pub fn evict(nodes: &[NodeId], force: bool, accept_loss: bool, args: &ChangeArgs) -> Result<bool> {
    let mut node = Node::new(&args.node);
    let gone: BTreeSet<NodeId> = nodes.iter().copied().collect();
    let names: Vec<String> = gone.iter().map(ToString::to_string).collect();
    let words = |names: Vec<&'_ str>| {
        let mut words = [vec!["RING", "EVICT"], names].concat();
        words.extend(force.then_some("FORCE"));
        words.extend(accept_loss.then_some("ACCEPT-LOSS"));
        words.into_iter().map(String::from).collect::<Vec<String>>()
    };
    let told = node.change(&words(names.iter().map(String::as_str).collect()))?;
    let list = names.join(", ");
    match (accept_loss, args.no_wait) {
        (true, _) => return node.done(&told),
        (false, true) => return node.done(&format!("requested eviction of {list}")),
        (false, false) => {}
    }
    let is_over = |view: &View| !gone.iter().any(|node| view.has(*node));
    // Repeat the request only for those that are still in the ring.
    let again = |view: &View| {
        let rest = gone.iter().zip(&names).filter(|(node, _)| view.has(**node));
        let rest: Vec<&str> = rest.map(|(_, name)| name.as_str()).collect();
        if rest.is_empty() { Vec::new() } else { words(rest) }
    };
    let view = follow(&mut node, nodes, again, is_over).map_err(Lost::why)?;
    let (epoch, stay) = (view.epoch, members(view.members.len()));
    node.done(&format!("{list} evicted: epoch {epoch} has {stay}"))
}

/// `orrery cancel`.
pub fn cancel(args: &ChangeArgs) -> Result<bool> {
    let mut node = Node::new(&args.node);
    let before = node.view()?;
    let View { epoch, joint, .. } = before;
    let told = node.change(&["RING", "CANCEL"])?;
    let told = told.strip_prefix("OK, ").unwrap_or(&told).to_string();
    // Queued joins are rejected immediately, so there is nothing to wait for unless the ring is joint.
    if args.no_wait || !joint {
        return node.done(&told);
    }
    // Never repeat the request: it could cancel a later change.
    let view =
        follow(&mut node, &[], |_| Vec::new(), |view| view.epoch > epoch).map_err(Lost::why)?;
    ensure!(
        !before.became(&view),
        "too late: the change has already completed; {}",
        view.progress()
    );
    node.done(&format!("{told}; {}", view.progress()))
}

/// `orrery join`.
pub fn join(member: &str, args: &ChangeArgs) -> Result<bool> {
    let mut node = Node::new(&args.node);
    let before = node.view()?;
    node.change(&["RING", "JOIN", member])?;
    if args.no_wait {
        return node.done("requested to join");
    }
    let mut absent_since = Instant::now();
    loop {
        sleep(LOOK_EVERY);
        match node.view() {
            Ok(view) if view.cluster != before.cluster => {
                return node.done(&format!("joined as {}: {}", view.node, view.progress()));
            }
            Ok(View { join_error: Some(why), .. }) => bail!(why),
            Ok(_) => absent_since = Instant::now(),
            // The node disconnects its clients before it joins.
            Err(why) => ensure!(absent_since.elapsed() < ABSENCE, "{why:#}"),
        }
    }
}

/// The reason why a change could not be followed to completion.
enum Lost {
    /// The node stopped responding.
    Connection(anyhow::Error),
    /// The change was rejected or cancelled.
    Change(anyhow::Error),
}

impl Lost {
    fn why(self) -> anyhow::Error {
        match self {
            Lost::Connection(error) => {
                error.context("lost contact with the node; run orrery ring at another member")
            }
            Lost::Change(error) => error,
        }
    }
}

/// Prints the progress of a change whenever it advances, and a hint when it stalls.
struct Teller {
    told: String,
    hint_at: Instant,
    hinted: String,
}

impl Teller {
    fn new() -> Self {
        let (told, hinted) = (String::new(), String::new());
        Self { told, hint_at: Instant::now() + HINT_AFTER, hinted }
    }

    /// Prints a line unless it repeats the previous one.
    fn tell(&mut self, news: String) {
        if news != self.told {
            tell(&news);
            self.told = news;
            self.hint_at = Instant::now() + HINT_AFTER;
        }
    }

    fn tell_view(&mut self, view: &View) {
        self.tell(view.progress());
        // Print each distinct hint once. Hints change, because failures are detected with a delay.
        if Instant::now() >= self.hint_at && view.hint() != self.hinted {
            self.hinted = view.hint();
            tell(&self.hinted);
        }
    }
}

/// Waits until the node responds and [`View::is_settled`] holds. A node that was just started may not listen or serve
/// yet, and may disconnect again to rejoin; none of these ends the wait.
fn wait_until_settled(node: &mut Node<'_>, timeout: Duration) -> Result<()> {
    let (until, mut teller) = (Instant::now() + timeout, Teller::new());
    loop {
        match node.look()? {
            Look::View(view) if view.is_settled() => {
                teller.tell(format!("{} is settled", view.node));
                return Ok(());
            }
            Look::View(view) => teller.tell_view(&view),
            Look::NotYet(why) => teller.tell(format!("waiting: {why}")),
        }
        ensure!(
            Instant::now() < until,
            "{} is not settled after {} s (--timeout); last status: {}",
            node.args.connect,
            timeout.as_secs(),
            teller.told
        );
        sleep(LOOK_EVERY);
    }
}

/// Polls the ring and prints progress until `is_complete` holds, periodically sending the command that `retry_command`
/// returns. Fails if a member of `departing` starts to leave and then becomes active again, which means that the change
/// was cancelled.
fn follow(
    node: &mut Node<'_>,
    to_go: &[NodeId],
    again: impl Fn(&View) -> Vec<String>,
    is_over: impl Fn(&View) -> bool,
) -> Result<View, Lost> {
    let (mut teller, mut asked) = (Teller::new(), Instant::now());
    let mut going = BTreeSet::new();
    loop {
        // Retry once: a broken connection does not mean that the node is gone.
        let view = node.view().or_else(|_| node.view()).map_err(Lost::Connection)?;
        teller.tell_view(&view);
        if is_over(&view) {
            return Ok(view);
        }
        for member in
            view.members.iter().filter(|member| to_go.iter().any(|id| member.id == id.to_string()))
        {
            if matches!(&*member.state, "Leaving" | "Evicted") {
                going.insert(member.id.clone());
            } else if going.contains(&member.id) {
                let id = &member.id;
                return Err(Lost::Change(anyhow!("{id} remains a member: change cancelled")));
            }
        }
        if asked.elapsed() >= ASK_EVERY {
            asked = Instant::now();
            let words = again(&view);
            // The retry may be rejected because the change has just completed. Fail only if it is still needed.
            if !words.is_empty()
                && let Answer::Error(why) = node.ask(&words).map_err(Lost::Connection)?
                && again(&node.view().map_err(Lost::Connection)?) == words
            {
                return Err(Lost::Change(anyhow!(why)));
            }
        }
        sleep(LOOK_EVERY);
    }
}
