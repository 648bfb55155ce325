//! The connection through which commands request a ring change, and follow its progress.

use std::{
    collections::BTreeSet,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Result, anyhow, bail, ensure};
use serde_json::{Value, json};

use super::status::View;
use crate::{
    cli::{
        args::NodeArgs,
        client::{
            AccessDenied, Connection, cause::Cause, error_message, print_diagnostic, print_line,
        },
    },
    core::types::NodeId,
    resp::codec::reply_parser::RespValue,
};

/// How often the ring is polled, and how often a change is requested again: the node that received the request may have
/// died.
pub const POLL_INTERVAL: Duration = Duration::from_millis(200);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A change that makes no progress for this long may be waiting for a failed member, so a hint is printed.
const HINT_AFTER: Duration = Duration::from_secs(10);

/// How long a command waits for another change to get out of its way.
pub const OTHER_CHANGE_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection to a node, reopened after an error.
pub struct AdminClient<'a> {
    args: &'a NodeArgs,
    connection: Option<Connection>,
}

impl<'a> AdminClient<'a> {
    pub fn new(args: &'a NodeArgs) -> Self {
        Self { args, connection: None }
    }

    pub fn request(&mut self, command: &[impl AsRef<[u8]>]) -> Result<RespValue> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => Connection::connect(&self.args.connect)?,
        };
        let reply = connection.request(command)?;
        self.connection = Some(connection);
        Ok(reply)
    }

    pub fn json(&mut self) -> Result<Value> {
        match self.request(&["RING"])? {
            RespValue::Bytes(text) => Ok(serde_json::from_slice(&text)?),
            other => Err(anyhow!(error_message(other))),
        }
    }

    /// Sends a command during a wait. A silent node must not hold it for an entire reply timeout beyond `until`.
    fn request_until(&mut self, command: &str, until: Instant) -> Result<RespValue> {
        let seconds_left = until.saturating_duration_since(Instant::now()).as_secs();
        let time_left = Duration::from_secs(seconds_left + 1);
        if time_left < self.args.connect.reply_timeout {
            Connection::connect_within(&self.args.connect, time_left)?.request(&[command])
        } else {
            self.request(&[command])
        }
    }

    /// Polls a node that may not be up yet. Fails only if waiting longer cannot help.
    fn poll(&mut self, until: Instant) -> Result<PollResult> {
        Ok(match self.request_until("RING", until) {
            Ok(RespValue::Bytes(text)) => PollResult::View(serde_json::from_slice(&text)?),
            Ok(RespValue::Error(error)) if Cause::of(&error) == Some(Cause::NotReady) => {
                self.connection = None;
                PollResult::NotReady(error)
            }
            Ok(other) => bail!(error_message(other)),
            Err(error) if error.is::<AccessDenied>() => return Err(error),
            Err(error) => PollResult::NotReady(format!("{error:#}")),
        })
    }

    pub fn view(&mut self) -> Result<View> {
        Ok(serde_json::from_value(self.json()?)?)
    }

    /// Requests a membership change and returns the node's reply.
    pub fn change(&mut self, command: &[impl AsRef<[u8]>]) -> Result<String> {
        match self.request(command)? {
            RespValue::Text(text) => Ok(text),
            other => Err(anyhow!(error_message(other))),
        }
    }

    /// Sends a command that needs a final ring, and repeats it while the cluster's own work is in its way: a change that began
    /// after the command did, the assignment of the initial zones, or the end of the last change. Returns the reply, and the
    /// ring just before it.
    pub fn reconfigure(&mut self, command: &[String]) -> Result<(RespValue, View)> {
        let deadline = Instant::now() + OTHER_CHANGE_TIMEOUT;
        let mut reporter = ProgressReporter::new();
        let first = self.view()?;
        let mut before = first.clone();

        loop {
            let error = match self.request(command)? {
                RespValue::Error(error) => error,
                reply => return Ok((reply, before)),
            };

            before = self.view()?;
            let must_wait = match Cause::of(&error) {
                Some(Cause::ChangeInProgress) => !first.joint || first.awaits_zones,
                cause => cause == Some(Cause::DroppingSlots),
            };
            if !must_wait || Instant::now() >= deadline {
                bail!(error_message(RespValue::Error(error)));
            }
            reporter.report_view(&before);
            sleep(POLL_INTERVAL);
        }
    }

    /// Prints the command's final result.
    pub fn finish(&mut self, text: &str) -> Result<bool> {
        if self.args.json {
            print_line(&json!({ "done": text }))?;
        } else {
            print_line(&text)?;
        }
        Ok(true)
    }
}

/// The result of polling a node.
enum PollResult {
    View(Box<View>),
    /// The node is unreachable or not serving yet, for this reason.
    NotReady(String),
}

/// The reason why a change could not be followed to completion.
pub enum FollowError {
    /// The node stopped responding.
    Connection(anyhow::Error),
    /// The change was rejected or cancelled.
    Change(anyhow::Error),
}

impl FollowError {
    pub fn into_error(self) -> anyhow::Error {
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
        let last_line = String::new();
        let last_hint = String::new();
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
pub fn wait_until_settled(node: &mut AdminClient<'_>, timeout: Duration) -> Result<()> {
    let until = Instant::now() + timeout;
    let mut reporter = ProgressReporter::new();
    loop {
        match node.poll(until)? {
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
            timeout.as_secs_f64(),
            reporter.last_line
        );
        sleep(POLL_INTERVAL);
    }
}

/// Polls the ring and prints progress until `is_complete` holds, periodically sending the command that `retry_command`
/// returns. Fails if a member of `departing` starts to leave and then becomes active again, which means that the change
/// was cancelled.
pub fn follow(
    node: &mut AdminClient<'_>,
    departing: &[NodeId],
    retry_command: impl Fn(&View) -> Vec<String>,
    is_complete: impl Fn(&View) -> bool,
) -> Result<View, FollowError> {
    let mut reporter = ProgressReporter::new();
    let mut last_request = Instant::now();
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
            // The retry may be rejected because the ring has just changed. Fail only if it has not.
            if !command.is_empty()
                && let RespValue::Error(error) =
                    node.request(&command).map_err(FollowError::Connection)?
                && node.view().map_err(FollowError::Connection)?.epoch == view.epoch
            {
                return Err(FollowError::Change(anyhow!(error)));
            }
        }
        sleep(POLL_INTERVAL);
    }
}
