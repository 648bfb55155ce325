//! The execution of scripts, by optimistic concurrency control. One task for each key reads it, runs all the scripts that
//! wait for it, and commits their result if the key has not changed. Otherwise it runs them again.
//!
//! A commit that conflicts returns the current record, so its node retries without a read, while the node that won must
//! read before its next group. Nodes thus take turns on a hot key.
//!
//! A script runs only on a record that was read while its client still waited. So its commit cannot overwrite what the
//! client writes after a timeout.
//!
//! A *call* is one request to run a script. A key's task is its *worker*, and the calls that it commits
//! together are a *group*.

use std::{future::poll_fn, pin::pin, sync::Arc, time::Duration};

use tokio::{sync::SemaphorePermit, time::sleep};

use crate::{
    core::{
        conditional::{Command, Condition, Mode, NO_VERSION, Operation, Snapshot, Ttl},
        env::{Failure, Reply, Request},
        quorum::Level,
        record::{Record, Version},
        types::{Key, Limits, RequestId, Value},
    },
    node::{Batch, Ports as _, io::delivery::SessionRequest},
    resp::{
        acl::Denial,
        codec::{
            args::{Args, OwnedArgs},
            reply::{self, Dialect},
            reply_parser::RespValue,
        },
        command::statement::{Statement, Values},
        error::excerpt,
        table::{Lookup, spec::CommandSpec, unsupported},
    },
    server::{
        platform::{on_script_thread, run_script, script_clock},
        session::{node_handle::NodeHandle, write_guard},
        state::{
            Server,
            scripts::{Caller, ScriptCall},
            security::denial_log::{Origin, Reason},
        },
    },
};

/// Maximum number of scripts that are committed together.
const MAX_GROUP: usize = 64;
/// A script fails once it has waited for its key or for a thread for this many request timeouts.
const PATIENCE_TIMEOUTS: u32 = 5;
/// Maximum size of the reply to one command of a script, in bytes.
const MAX_CALL_REPLY_BYTES: usize = 4 * 1024 * 1024;
/// The interval at which waiting scripts are checked for a timeout or a closed connection.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const OVERDUE: &str = "UNAVAILABLE the script waited too long for other scripts, or other writes kept changing its key; \
                       nothing was written; retry";
const UNKNOWN_COMMAND: &str = "ERR Unknown Redis command called from script";
const NO_THREAD: &str =
    "BUSY failed to start a thread for the script; nothing was done; retry later";

/// The error codes which promise that nothing was applied, unless the message says otherwise.
const NOT_APPLIED_CODES: &[&str] = &[
    "BUSY",
    "CLOCK",
    "EXECABORT",
    "LOADING",
    "NOAUTH",
    "NOPERM",
    "NOSCRIPT",
    "OOM",
    "PAUSED",
    "STALE",
    "TRYAGAIN",
    "UNAVAILABLE",
    "WRONGPASS",
];
/// Appended to an error with such a code if the script did write.
const ERROR_AFTER_WRITE: &[u8] = b" (returned by a script that wrote its key)\r\n";

/// An encoded reply, or the text of an error.
type Outcome = Result<Vec<u8>, String>;

/// The uncommitted state of the key on which scripts run.
#[derive(Clone, Default)]
struct Draft {
    /// The key with its value, or nothing if it has no value.
    values: Values,
    /// Whether a command has written the key, even if it left the value as it was.
    is_written: bool,
}

impl Draft {
    /// Returns the operation that stores this state over the record that was read.
    fn into_operation(self, read: Option<&Record>) -> Operation {
        match self.values.into_values().next() {
            Some(value) => {
                let ttl = value.deadline().map_or(Ttl::Never, Ttl::At);
                Operation::Set(value.into(), ttl, Condition::Always)
            }
            None if read.is_some() => Operation::Delete,
            // Deleting a key without a record would leave no tombstone for WATCH to detect, so write an expired value.
            None => Operation::Set(Value::trusted("").into(), Ttl::Past, Condition::Always),
        }
    }
}

/// Delivers an outcome to its session. A session receives only the node's `Reply` type, so the encoded reply travels as
/// the value of a record. `version` is the key's latest, or `NO_VERSION` if there is none to report.
pub(super) fn answer(server: &Server, request: RequestId, outcome: Outcome, version: Version) {
    let encoded = outcome.unwrap_or_else(|error| {
        let mut out = Vec::new();
        reply::error(&mut out, &error);
        out
    });
    let reply = Reply::Found(Some(Record { version, value: Some(Value::trusted(&encoded)) }));
    server.node.ports().sessions().answer(vec![(request, reply)]);
}

/// Answers a call with a failure of the node.
fn fail(server: &Server, caller: &Caller, failure: Failure) {
    server.node.ports().sessions().answer(vec![(caller.request, Reply::Failed(failure))]);
}

/// Returns whether a command may still run. Otherwise answers it, because a session counts each request until its reply.
pub(super) fn keeps_waiting(server: &Server, caller: &Caller) -> bool {
    let max_wait = server.settings.node.request_timeout.duration() * PATIENCE_TIMEOUTS;
    if caller.is_gone() {
        fail(server, caller, Failure::Timeout);
        false
    } else if caller.received.elapsed() > max_wait {
        answer(server, caller.request, Err(OVERDUE.into()), NO_VERSION);
        false
    } else {
        true
    }
}

/// Waits for a permit to start a script thread, for as long as it is wanted.
pub(super) async fn wait_for_thread(
    server: &Server,
    mut is_wanted: impl FnMut() -> bool,
) -> Option<SemaphorePermit<'_>> {
    let mut acquire = pin!(server.scripts.threads.acquire());
    loop {
        let permit = tokio::select! {
            biased;
            permit = &mut acquire => Some(permit.expect("the semaphore is never closed")),
            () = sleep(POLL_INTERVAL) => None,
        };

        if !is_wanted() {
            return None;
        }
        if permit.is_some() {
            return permit;
        }
    }
}

/// Runs work on a script thread.
pub(super) async fn on_thread<T: Send + 'static>(
    _permit: SemaphorePermit<'_>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, String> {
    on_script_thread(work).await.ok_or_else(|| NO_THREAD.into())
}

/// Runs a script, or leaves it to the task that works on its key.
pub(super) async fn submit(server: &Arc<Server>, key: Option<Key>, call: ScriptCall) {
    // A script without a key has nothing to read or commit, so it runs once, on its own.
    let Some(key) = key else {
        let is_wanted = || keeps_waiting(server, &call.caller);
        let Some(permit) = wait_for_thread(server, is_wanted).await else { return };

        let request = call.caller.request;
        let thread_server = server.clone();
        let work = move || run(&thread_server, &call, None, &mut Draft::default());
        let outcome = on_thread(permit, work).await;
        return answer(server, request, outcome.flatten(), NO_VERSION);
    };

    // Only the call that finds the key without a worker becomes one.
    let is_worker = server.scripts.waiting.push(&key, call);
    if !is_worker {
        return;
    }
    while let Some(group) = server.scripts.waiting.take(&key, MAX_GROUP) {
        run_group(NodeHandle::open(server.clone()), &key, group).await;
    }
}

/// Runs scripts on a key until their result is committed, and answers each of them.
async fn run_group(mut handle: NodeHandle, key: &Key, mut calls: Vec<ScriptCall>) {
    let server = handle.server.clone();

    // A call from before a process pause is stale, and must not run.
    for call in calls.extract_if(.., |call| call.caller.era != handle.era) {
        fail(&server, &call.caller, Failure::Paused);
    }

    // Time out waiting calls before the read too. If reads keep failing, the check in the loop is never reached.
    drop_overdue(&server, key, &mut calls);
    if calls.is_empty() {
        return;
    }

    let mut reply = read_key(&server, &mut handle, key).await;

    // Each round runs the scripts on the record that the read, or a conflicting commit, returned.
    while let Reply::Found(record) = reply {
        let is_wanted = || {
            drop_overdue(&server, key, &mut calls);
            !calls.is_empty()
        };
        let Some(permit) = wait_for_thread(&server, is_wanted).await else { return };

        let before = record.as_ref().and_then(|record| record.value.clone());
        let (outcomes, after) = run_all(&server, permit, key, &mut calls, before.clone()).await;
        if after.is_written && calls.iter().any(|call| call.caller.is_gone()) {
            // A cancelled script must not commit. The others may have seen its writes, so they run again without it.
            reply = Reply::Found(record);
            continue;
        }

        // A record without a value is committed even if no script wrote. Its value may have expired only by this node's
        // clock, and the commit leaves a tombstone for the other replicas.
        let may_have_expired = record.is_some() && before.is_none();
        reply = if after.is_written || may_have_expired {
            commit(&server, &mut handle, key, after, record.as_ref()).await
        } else {
            // There is nothing to store, which counts as a successful commit at the version that was read.
            Reply::Written(record.map_or(NO_VERSION, |record| record.version))
        };

        if let Reply::Written(version) = reply {
            for (call, outcome) in calls.iter().zip(outcomes) {
                answer(&server, call.caller.request, outcome, version);
            }
            return;
        }
    }

    // The read or a commit has failed. An unexpected reply counts as a timeout, whose outcome is unknown.
    let failure = if let Reply::Failed(failure) = reply { failure } else { Failure::Timeout };
    for call in &calls {
        fail(&server, &call.caller, failure);
    }
}

/// Reads the record on which a group first runs.
async fn read_key(server: &Server, handle: &mut NodeHandle, key: &Key) -> Reply {
    let read = Request::Get { key: key.clone(), level: Level::Quorum, at_least: None };
    match request(handle, |batch, id| server.node.request(batch, id, read)).await {
        // No script has run yet, so the failure is definite.
        Reply::Failed(Failure::Timeout) => Reply::Failed(Failure::Unavailable),
        other => other,
    }
}

/// Stores a draft if the key still has the record that was read. On a conflict, the reply has the current record.
async fn commit(
    server: &Server,
    handle: &mut NodeHandle,
    key: &Key,
    draft: Draft,
    read: Option<&Record>,
) -> Reply {
    let operation = draft.into_operation(read);
    let mode = Mode::Guarded(Snapshot::of(read));
    let command = Command { key: key.clone(), operations: [operation].into(), mode };
    request(handle, |batch, id| server.node.command(batch, id, command)).await
}

/// Drops the calls that may no longer run, from a group and from the queue behind it. No queued call joins the group,
/// because it may have arrived after the group's read.
fn drop_overdue(server: &Server, key: &Key, group: &mut Vec<ScriptCall>) {
    let waiting = &server.scripts.waiting;
    let size = group.len();
    // Taking from an empty queue would end this task's role as the key's worker.
    if size == 0 {
        return;
    }

    // Put the group in front so that the queue is not empty, take everything, and split the two again.
    waiting.put_back(key, std::mem::take(group));
    *group = waiting.take(key, usize::MAX).expect("the group was just put back");
    let mut queued = group.split_off(size);
    group.retain(|call| keeps_waiting(server, &call.caller));
    queued.retain(|call| keeps_waiting(server, &call.caller));
    waiting.put_back(key, queued);
}

/// Sends one request to the node, and waits for its reply. `add` puts it in the batch. No other request of the handle
/// is in flight, so the sequence number is always 0.
async fn request(handle: &mut NodeHandle, add: impl FnOnce(&mut Batch, RequestId)) -> Reply {
    let id = SessionRequest { session: handle.session, sequence: 0 }.id();
    add(&mut handle.batch, id);
    handle.server.node.run_and_flush(&mut handle.batch);

    let mut replies = Vec::new();
    loop {
        poll_fn(|cx| handle.replies.poll_take(cx, &mut replies)).await;
        if let Some((_, reply)) = replies.pop() {
            return reply;
        }
    }
}

/// Runs scripts one after another on a value. Returns their outcomes, and the state that they leave.
///
/// The scripts that do not get their turn within a request timeout go back to the queue, so that slow ones commit too.
async fn run_all(
    server: &Arc<Server>,
    permit: SemaphorePermit<'_>,
    key: &Key,
    calls: &mut Vec<ScriptCall>,
    value: Option<Value>,
) -> (Vec<Outcome>, Draft) {
    let mut initial = Draft::default();
    if let Some(value) = value {
        initial.values.insert(key.clone(), value);
    }

    // The calls are shared, not moved, so that they can be answered even if the thread fails to start.
    let shared = Arc::new(std::mem::take(calls));
    let thread_server = server.clone();
    let thread_key = key.clone();
    let thread_calls = shared.clone();
    let mut draft = initial.clone();

    let work = move || {
        let until = script_clock() + thread_server.settings.node.request_timeout.duration();
        let mut outcomes = Vec::new();
        for call in thread_calls.iter() {
            // The first script always runs.
            if !outcomes.is_empty() && script_clock() >= until {
                break;
            }
            outcomes.push(run(&thread_server, call, Some(&thread_key), &mut draft));
        }
        (outcomes, draft)
    };

    let (outcomes, draft) = match on_thread(permit, work).await {
        Ok(finished) => finished,
        // Without a thread, every call fails and the key stays as it was.
        Err(error) => (vec![Err(error); shared.len()], initial),
    };

    *calls = Arc::into_inner(shared).expect("the work has ended, and dropped what it held");
    server.scripts.waiting.put_back(key, calls.split_off(outcomes.len()));
    (outcomes, draft)
}

/// Runs a script. One that fails before it returns leaves the draft as it was.
fn run(server: &Server, call: &ScriptCall, key: Option<&Key>, draft: &mut Draft) -> Outcome {
    let limits = server.node.ring().limits();
    // As in Redis, the clock is frozen during a script.
    let now = server.node.ports().now();
    let mut changed = Draft { values: draft.values.clone(), is_written: false };

    // The interpreter gets two callbacks: one runs a command, and one checks whether the user may run it.
    let mut try_command = |args: Args<'_>| {
        let spec = check_command(server, call, args)?;
        let statement =
            Statement::parse(spec, args, &limits, &|| now).map_err(|error| error.to_string())?;
        run_statement(server, &statement, key, &limits, &mut changed)
    };
    let mut command = |args: &OwnedArgs| try_command(args.args()).unwrap_or_else(RespValue::Error);
    let is_permitted = |args: &OwnedArgs| {
        look_up(args.args()).map(|spec| call.user.check(spec, args.args()).is_ok())
    };

    let encoded = run_script(
        &call.source,
        (key.map(Key::as_bytes), &call.args),
        call.dialect,
        &mut command,
        &is_permitted,
    )?;

    draft.values = changed.values;
    draft.is_written |= changed.is_written;
    Ok(if changed.is_written { reply_after_write(encoded) } else { encoded })
}

/// Returns the reply of a script that has written its key, which must not claim that nothing was applied.
fn reply_after_write(encoded: Vec<u8>) -> Vec<u8> {
    // In RESP, an error starts with a minus sign and its code.
    let Some(error) = encoded.strip_prefix(b"-") else { return encoded };
    let code = error.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    if NOT_APPLIED_CODES.iter().any(|reserved| reserved.as_bytes() == code) {
        [encoded.trim_ascii_end(), ERROR_AFTER_WRITE].concat()
    } else {
        encoded
    }
}

/// Looks up a command of a script.
fn look_up(args: Args<'_>) -> Result<&'static CommandSpec, String> {
    match CommandSpec::lookup(args.get(0), args.from(1)) {
        Lookup::Entry(spec) if spec.takes_count(args.len()) => Ok(spec),
        Lookup::Entry(_) => {
            Err("ERR Wrong number of args calling Redis command from script".into())
        }
        Lookup::NoSubcommand(spec) => {
            Err(format!("{UNKNOWN_COMMAND}: '{}|{}'", spec.name, excerpt(args.get(1))))
        }
        Lookup::Nothing => {
            let name = excerpt(args.get(0));
            Err(match unsupported::why(args.get(0)) {
                Some(reason) => format!("{UNKNOWN_COMMAND}: '{name}' is not supported: {reason}"),
                None => format!("{UNKNOWN_COMMAND}: '{name}'"),
            })
        }
    }
}

/// Looks up a command of a script, and checks that the call may run it.
fn check_command(
    server: &Server,
    call: &ScriptCall,
    args: Args<'_>,
) -> Result<&'static CommandSpec, String> {
    let spec = look_up(args)?;
    if spec.flags.contains(&"noscript") {
        return Err("ERR This Redis command is not allowed from script".into());
    }

    if let Err(denial) = call.user.check(spec, args) {
        let (reason, object) = match denial {
            Denial::Command(name) => (Reason::Command, name.into()),
            Denial::Key(key) => (Reason::Key, excerpt(key)),
        };
        let user = call.user.name().into();
        let client = format!("addr={}", call.address);
        server.process.security.denials.record_from(Origin::Lua, reason, object, user, client);
        return Err(denial.to_string());
    }

    if call.is_read_only && spec.flags.contains(&"write") {
        Err("ERR Write commands are not allowed from read-only scripts.".into())
    } else {
        Ok(spec)
    }
}

/// Applies one command of a script to the draft, and returns its reply. `key` is the key that the script
/// declared.
fn run_statement(
    server: &Server,
    statement: &Statement,
    key: Option<&Key>,
    limits: &Limits,
    Draft { values, is_written }: &mut Draft,
) -> Result<RespValue, String> {
    if statement.operations().iter().any(|part| Some(&part.key) != key) {
        return Err("ERR a script may access only the key that it declares".into());
    }
    write_guard::check_statement(server, statement, limits).map_err(|full| full.to_string())?;

    // Find out whether the statement writes, by trying each operation on a copy of the value. They can all start from
    // the same value, because the search ends at the first that writes.
    if !*is_written {
        *is_written = statement.operations().iter().any(|part| {
            let mut value = values.get(&part.key).cloned();
            part.operation.write(&mut value, limits)
        });
    }

    // A statement yields only an encoded reply, so parse that back into a value for the script.
    let mut out = Vec::new();
    let fits = statement.run(values, limits, (&mut out, MAX_CALL_REPLY_BYTES), Dialect::Resp2);
    match RespValue::read(&out) {
        Ok(Some((reply, _))) if fits => Ok(reply),
        _ => Err("ERR reply too large".into()),
    }
}
