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
        client::{AccessDenied, Connection, error_message, print_diagnostic, print_line},
    },
    core::types::NodeId,
    resp::codec::reply_parser::RespValue,
    resp::error::MAX_CLIENTS_REACHED,
    server::NOT_A_MEMBER_YET,
};

/// How often the ring is polled, and how often a change is requested again: the node that received the request may have
/// died.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A change that makes no progress for this long may be waiting for a failed member, so a hint is printed.
const HINT_AFTER: Duration = Duration::from_secs(10);
/// How long a node may be unreachable while it joins another cluster.
const JOIN_UNREACHABLE_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to a node, reopened after an error.
struct AdminClient<'a> {
    args: &'a NodeArgs,
    connection: Option<Connection>,
}

impl<'a> AdminClient<'a> {
    fn new(args: &'a NodeArgs) -> Self {
        Self { args, connection: None }
    }

    fn request(&mut self, command: &[impl AsRef<[u8]>]) -> Result<RespValue> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::connect(&self.args.connect)?,
        };
        let reply = connection.request(command)?;
        self.connection = Some(connection);
        Ok(reply)
    }

    fn json(&mut self) -> Result<Value> {
        match self.request(&["RING"])? {
            RespValue::Bytes(text) => Ok(serde_json::from_slice(&text)?),
            other => Err(anyhow!(error_message(other))),
        }
    }

    /// Polls a node that may not be up yet. Fails only if waiting longer cannot help.
    fn poll(&mut self) -> Result<PollResult> {
        Ok(match self.request(&["RING"]) {
            Ok(RespValue::Bytes(text)) => PollResult::View(serde_json::from_slice(&text)?),
            Ok(RespValue::Error(error)) if is_transient(&error) => {
                self.connection = None;
                PollResult::NotReady(error)
            }
            Ok(other) => bail!(error_message(other)),
            Err(error) if error.is::<AccessDenied>() => return Err(error),
            Err(error) => PollResult::NotReady(format!("{error:#}")),
        })
    }

    fn view(&mut self) -> Result<View> {
        Ok(serde_json::from_value(self.json()?)?)
    }

    /// Requests a membership change and returns the node's reply.
    fn change(&mut self, command: &[impl AsRef<[u8]>]) -> Result<String> {
        match self.request(command)? {
            RespValue::Text(text) => Ok(text),
            other => Err(anyhow!(error_message(other))),
        }
    }

    /// Prints the command's final result.
    fn finish(&mut self, text: &str) -> Result<bool> {
        match self.args.json {
            true => print_line(&json!({ "done": text }))?,
            false => print_line(&text)?,
        }
        Ok(true)
    }
}

/// The result of polling a node.
enum PollResult {
    View(View),
    /// The node is unreachable or not serving yet, for this reason.
    NotReady(String),
}

/// Returns whether an error reply means that the node is not ready or is out of connections, so that a retry may
/// succeed.
fn is_transient(error: &str) -> bool {
    let reasons = ["LOADING ", MAX_CLIENTS_REACHED.trim_start_matches("ERR "), NOT_A_MEMBER_YET];
    reasons.iter().any(|reason| error.contains(reason))
}

/// `orrery ring`.
pub fn show(args: &NodeArgs, wait: Option<Duration>) -> Result<bool> {
    let mut node = AdminClient::new(args);
    if let Some(timeout) = wait {
        wait_until_settled(&mut node, timeout)?;
    }
    if args.json {
        print_line(&format_args!("{:#}", node.json()?))?;
        return Ok(true);
    }
    let view = node.view()?;
    print_line(&format_args!(
        "cluster {}, epoch {} ({}), R = {}, reported by {}",
        view.cluster,
        view.epoch,
        view.phase(),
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
    print_line(&table)?;
    if !view.is_settled() {
        print_line(&view.progress())?;
    }
    if let Some(blocker) = view.blocker() {
        print_line(&format_args!("blocked: {blocker}"))?;
    }
    Ok(true)
}

/// `orrery leave`.
pub fn leave(leaver: Option<NodeId>, args: &ChangeArgs) -> Result<bool> {
    let mut node = AdminClient::new(&args.node);
    let before = node.view()?;
    let connected: NodeId = before.node.parse()?;
    let leaver = leaver.unwrap_or(connected);
    let name = leaver.to_string();
    ensure!(
        !before.is_down(leaver),
        "{name} is down, so it cannot hand over its data; nothing was done. Restart it, or, if it is permanently \
         lost, run orrery evict {name}"
    );
    let command = ["RING", "LEAVE", &name].map(String::from);
    node.change(&command)?;
    // Stop repeating the request once the member is out of the ring.
    let retry_command =
        |view: &View| if view.has_member(leaver) { command.to_vec() } else { Vec::new() };
    let is_departing =
        |m: &MemberView| m.id == name && (m.state == "Leaving" || m.state == "Evicted");
    if before.joint && !before.members.iter().any(is_departing) {
        print_diagnostic(&format_args!(
            "another change is in progress; {name} will leave after it"
        ));
    }
    if args.no_wait {
        return node.finish(&format!("requested that {name} leave"));
    }
    // A leaving node exits soon after it reports that it is released. If it disappears without that report, it may have
    // exited for another reason.
    let is_connected_node = leaver == connected;
    let is_complete = |view: &View| {
        !view.has_member(leaver)
            && (!is_connected_node || view.released || view.node != before.node)
    };
    // Waiting for a dead leaver would end in its eviction, which must not be reported as a handover.
    let has_ended = |view: &View| is_complete(view) || view.is_down(leaver);
    let view = follow(&mut node, &[leaver], retry_command, has_ended).map_err(|lost| match lost {
        FollowError::Connection(error) if is_connected_node => error.context(format!(
            "lost contact with {name} before it confirmed the handover of its data; run orrery ring at another \
             member to see whether it has left"
        )),
        lost => lost.into_error(),
    })?;
    ensure!(
        is_complete(&view),
        "{name} went down before it had handed over its data, and its leave may still be in progress. Restart it, \
         or, if it is permanently lost, run orrery evict {name}"
    );
    let (epoch, remaining) = (view.epoch, members(view.members.len()));
    // If the connected node is the one that left, it is about to exit: suggest another.
    let other = view.members.iter().find_map(|member| member.client.as_ref());
    let next = match other.filter(|_| is_connected_node) {
        Some(other) => format!("; from now on use --connect {other}"),
        None => String::new(),
    };
    node.finish(&format!("{name} has left the ring: epoch {epoch} has {remaining}{next}"))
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
    let mut node = AdminClient::new(&args.node);
    let targets: BTreeSet<NodeId> = nodes.iter().copied().collect();
    let names: Vec<String> = targets.iter().map(ToString::to_string).collect();
    let command = |names: Vec<&'_ str>| {
        let mut command = [vec!["RING", "EVICT"], names].concat();
        command.extend(force.then_some("FORCE"));
        command.extend(accept_loss.then_some("ACCEPT-LOSS"));
        command.into_iter().map(String::from).collect::<Vec<String>>()
    };
    let reply = node.change(&command(names.iter().map(String::as_str).collect()))?;
    let list = names.join(", ");
    match (accept_loss, args.no_wait) {
        (true, _) => return node.finish(&reply),
        (false, true) => return node.finish(&format!("requested eviction of {list}")),
        (false, false) => {}
    }
    let is_complete = |view: &View| !targets.iter().any(|node| view.has_member(*node));
    // Repeat the request only for those that are still in the ring.
    let retry_command = |view: &View| {
        let rest = targets.iter().zip(&names).filter(|(node, _)| view.has_member(**node));
        let rest: Vec<&str> = rest.map(|(_, name)| name.as_str()).collect();
        if rest.is_empty() { Vec::new() } else { command(rest) }
    };
    let view =
        follow(&mut node, nodes, retry_command, is_complete).map_err(FollowError::into_error)?;
    let (epoch, remaining) = (view.epoch, members(view.members.len()));
    node.finish(&format!("{list} evicted: epoch {epoch} has {remaining}"))
}

/// `orrery cancel`.
pub fn cancel(args: &ChangeArgs) -> Result<bool> {
    let mut node = AdminClient::new(&args.node);
    let before = node.view()?;
    let View { epoch, joint, .. } = before;
    let reply = node.change(&["RING", "CANCEL"])?;
    let reply = reply.strip_prefix("OK, ").unwrap_or(&reply).to_string();
    // Queued joins are rejected immediately, so there is nothing to wait for unless the ring is joint.
    if args.no_wait || !joint {
        return node.finish(&reply);
    }
    // Never repeat the request: it could cancel a later change.
    let view = follow(&mut node, &[], |_| Vec::new(), |view| view.epoch > epoch)
        .map_err(FollowError::into_error)?;
    ensure!(
        !before.change_completed_by(&view),
        "too late: the change has already completed; {}",
        view.progress()
    );
    node.finish(&format!("{reply}; {}", view.progress()))
}

/// `orrery upgrade`.
pub fn upgrade(args: &ChangeArgs) -> Result<bool> {
    let (mut node, command) = (AdminClient::new(&args.node), ["RING", "UPGRADE"].map(String::from));
    node.change(&command)?;
    if args.no_wait {
        return node.finish("requested to enable conditional writes");
    }
    follow(&mut node, &[], |_| command.to_vec(), |view| view.conditional_writes)
        .map_err(FollowError::into_error)?;
    node.finish("conditional writes are enabled")
}

/// `orrery join`.
pub fn join(member: &str, args: &ChangeArgs) -> Result<bool> {
    let mut node = AdminClient::new(&args.node);
    let before = node.view()?;
    node.change(&["RING", "JOIN", member])?;
    if args.no_wait {
        return node.finish("requested to join");
    }
    let mut absent_since = Instant::now();
    loop {
        sleep(POLL_INTERVAL);
        match node.view() {
            Ok(view) if view.cluster != before.cluster => {
                return node.finish(&format!("joined as {}: {}", view.node, view.progress()));
            }
            Ok(View { join_error: Some(error), .. }) => bail!(error),
            Ok(_) => absent_since = Instant::now(),
            // The node disconnects its clients before it joins.
            Err(error) => ensure!(absent_since.elapsed() < JOIN_UNREACHABLE_TIMEOUT, "{error:#}"),
        }
    }
}

/// The reason why a change could not be followed to completion.
enum FollowError {
    /// The node stopped responding.
    Connection(anyhow::Error),
    /// The change was rejected or cancelled.
    Change(anyhow::Error),
}

impl FollowError {
    fn into_error(self) -> anyhow::Error {
        match self {
            FollowError::Connection(error) => {
                error.context("lost contact with the node; run orrery ring at another member")
            }
            FollowError::Change(error) => error,
        }
    }
}

/// Prints the progress of a change whenever it advances, and a hint when it stalls.
struct ProgressReporter {
    last_line: String,
    hint_at: Instant,
    last_hint: String,
}

impl ProgressReporter {
    fn new() -> Self {
        let (last_line, last_hint) = (String::new(), String::new());
        Self { last_line, hint_at: Instant::now() + HINT_AFTER, last_hint }
    }

    /// Prints a line unless it repeats the previous one.
    fn report(&mut self, line: String) {
        if line != self.last_line {
            print_diagnostic(&line);
            self.last_line = line;
            self.hint_at = Instant::now() + HINT_AFTER;
        }
    }

    fn report_view(&mut self, view: &View) {
        self.report(view.progress());
        // Print each distinct hint once. Hints change, because failures are detected with a delay.
        if Instant::now() >= self.hint_at && view.hint() != self.last_hint {
            self.last_hint = view.hint();
            print_diagnostic(&self.last_hint);
        }
    }
}

/// Waits until the node responds and [`View::is_settled`] holds. A node that was just started may not listen or serve
/// yet, and may disconnect again to rejoin; none of these ends the wait.
fn wait_until_settled(node: &mut AdminClient<'_>, timeout: Duration) -> Result<()> {
    let (until, mut reporter) = (Instant::now() + timeout, ProgressReporter::new());
    loop {
        match node.poll()? {
            PollResult::View(view) if view.is_settled() => {
                reporter.report(format!("{} is settled", view.node));
                return Ok(());
            }
            PollResult::View(view) => reporter.report_view(&view),
            PollResult::NotReady(error) => reporter.report(format!("waiting: {error}")),
        }
        ensure!(
            Instant::now() < until,
            "{} is not settled after {} s (--timeout); last status: {}",
            node.args.connect.address(),
            timeout.as_secs(),
            reporter.last_line
        );
        sleep(POLL_INTERVAL);
    }
}

/// Polls the ring and prints progress until `is_complete` holds, periodically sending the command that `retry_command`
/// returns. Fails if a member of `departing` starts to leave and then becomes active again, which means that the change
/// was cancelled.
fn follow(
    node: &mut AdminClient<'_>,
    departing: &[NodeId],
    retry_command: impl Fn(&View) -> Vec<String>,
    is_complete: impl Fn(&View) -> bool,
) -> Result<View, FollowError> {
    let (mut reporter, mut last_request) = (ProgressReporter::new(), Instant::now());
    let mut seen_departing = BTreeSet::new();
    loop {
        // Retry once: a broken connection does not mean that the node is gone.
        let view = node.view().or_else(|_| node.view()).map_err(FollowError::Connection)?;
        reporter.report_view(&view);
        if is_complete(&view) {
            return Ok(view);
        }
        for member in view
            .members
            .iter()
            .filter(|member| departing.iter().any(|id| member.id == id.to_string()))
        {
            if matches!(&*member.state, "Leaving" | "Evicted") {
                seen_departing.insert(member.id.clone());
            } else if seen_departing.contains(&member.id) {
                let id = &member.id;
                return Err(FollowError::Change(anyhow!(
                    "{id} remains a member: change cancelled"
                )));
            }
        }
        if last_request.elapsed() >= RETRY_INTERVAL {
            last_request = Instant::now();
            let command = retry_command(&view);
            // The retry may be rejected because the change has just completed. Fail only if it is still needed.
            if !command.is_empty()
                && let RespValue::Error(error) =
                    node.request(&command).map_err(FollowError::Connection)?
                && retry_command(&node.view().map_err(FollowError::Connection)?) == command
            {
                return Err(FollowError::Change(anyhow!(error)));
            }
        }
        sleep(POLL_INTERVAL);
    }
}
