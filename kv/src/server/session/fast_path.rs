//! Fast path for GET and SET that need no other node, while the connection has nothing else in flight.
//!
//! Keys and values are borrowed from the input, and a value that is read is copied from the store straight into the
//! reply. Usually all commands complete at once and bypass the pipeline. Otherwise they enter it afterwards.
//!
//! A *plain* command is a GET or a SET without options. It is *local* if this node alone meets its consistency level.
//! The *general path* is that of all other commands: an entry in the pipeline, and a request to the node.

use std::ops::Range;

use super::{
    CommandPosition, Execution, MAX_OUTPUT, Session,
    admission::Admission,
    pipeline::{Access, ReplyKind, throttle::is_throttled},
};
use crate::{
    core::{
        shard::{LocalOutcome, LocalRequest},
        types::{Key, Slot, Value},
    },
    node::{FastPathOutcome, io::delivery::SessionRequest},
    resp::{
        codec::{
            fast_path,
            frame::Parser,
            reply::{self, Dialect},
        },
        command::{Command, client::ReplyMode},
    },
    server::stats::commands::{self, CommandLabel},
};

/// Maximum number of commands that run together.
pub(super) const MAX_BATCH: usize = 32;
/// While a connection's replies average this many bytes, its commands run one by one, so that each value is copied only once.
const LARGE_REPLY_BYTES: usize = 4 * 1024;

/// The outcome of one command on the fast path.
#[derive(Clone, Debug)]
enum Outcome {
    /// The command did not run, and must take the general path.
    NotRun,
    /// The write has run, but its reply is held until its journal entry is durable.
    Held,
    /// The command is complete, and its reply is in the output, as are those of all earlier ones.
    Answered,
    /// The write is complete; the reply is OK.
    Written,
    /// The read is complete; its reply is at this range of the buffer of encoded replies.
    Found(Range<u32>),
}

/// Consecutive commands of the input that qualify for the fast path.
struct LocalBatch<'a> {
    requests: [LocalRequest<'a>; MAX_BATCH],
    /// The input offset of each command, followed by the end of the last one.
    offsets: [usize; MAX_BATCH + 1],
    /// The number of commands. The rest of both arrays is filler.
    count: usize,
}

impl<'a> LocalBatch<'a> {
    /// Returns the input offset just after the last command.
    #[inline]
    fn end(&self) -> usize {
        self.offsets[self.count]
    }

    /// Adds a command that takes `size` bytes of the input.
    #[inline]
    fn push(&mut self, request: LocalRequest<'a>, size: usize) {
        self.requests[self.count] = request;
        self.offsets[self.count + 1] = self.end() + size;
        self.count += 1;
    }
}

impl Session {
    /// Runs the fast-path commands at `offset` of the input, and moves it past them. Returns the position of the last one,
    /// or `None` if there were none.
    #[inline]
    pub(super) fn try_fast_path(
        &mut self,
        parser: &mut Parser,
        input: &[u8],
        offset: &mut usize,
    ) -> Option<CommandPosition> {
        if *offset == input.len() || !self.can_use_fast_path() {
            return None;
        }
        // Increments have a fast path of their own.
        if let Some(last) = self.try_increments(parser, input, offset) {
            return Some(CommandPosition::without_subcommand(last, fast_path::INCREMENT_NAME));
        }

        let batch = self.gather(parser, input, *offset);
        if batch.count == 0 {
            return None;
        }
        let before = self.output.len();
        self.run_local(&batch);

        let reply_bytes = self.output.len() - before;
        self.has_large_replies = reply_bytes >= batch.count * knob!(LARGE_REPLY_BYTES);
        if self.has_large_replies && batch.end() < input.len() {
            // Growing the buffer step by step would copy the values again.
            let capacity = knob!(MAX_OUTPUT) + reply_bytes;
            self.output.reserve_exact(capacity.saturating_sub(self.output.len()));
        }

        self.counters.commands += batch.count as u64;
        *offset = batch.end();
        let last = batch.offsets[batch.count - 1];
        Some(CommandPosition::without_subcommand(last, fast_path::NAME))
    }

    /// Starts the command at offset `at` of the input on the general path, if it is a plain GET or SET that needs no further
    /// check. This saves only the parsing. Returns its size, and how it started.
    #[inline]
    pub(super) fn try_plain(
        &mut self,
        parser: &mut Parser,
        input: &[u8],
        at: usize,
    ) -> Option<(usize, Execution)> {
        if self.blocked.is_some() || self.multi.is_some() || self.watch.is_some() {
            return None;
        }

        let limits = &self.handle.as_ref()?.limits;
        let user = self.auth.user()?;
        let plain = parser.plain(&input[at..])?;

        // The caller handles a command that needs the write budget, exceeds a limit or is denied.
        if is_throttled(plain.size) {
            return None;
        }
        let key = Key::new(plain.key, limits).ok()?;
        let is_write = plain.value.is_some();
        if !user.may_get_or_set(plain.key, is_write) {
            return None;
        }

        let command = match plain.value {
            Some(_) if self.pipeline.has_updates() => return None,
            Some(value) => Command::Set(key, Value::new(value, limits).ok()?, None),
            None => Command::Get(key),
        };

        self.counters.commands += 1;
        let run = |session: &mut Self| Some(session.run_one(command, at..at + plain.size));
        let execution = self.measure(self.plain_label(is_write), run)?;
        Some((plain.size, execution))
    }

    /// Returns whether the connection is in its default state, with nothing to wait for.
    fn can_use_fast_path(&mut self) -> bool {
        let Some(handle) = &mut self.handle else { return false };
        handle.refresh_routes();

        let may_run_locally = handle.routes.may_be_local(self.read_level)
            && handle.routes.is_settled(&handle.server.node);
        if !may_run_locally {
            return false;
        }

        // The batch is checked too, because a command that timed out may have left requests in it.
        let is_idle = self.pipeline.is_empty() && handle.batch.is_empty() && self.blocked.is_none();
        let is_in_transaction = self.multi.is_some() || self.watch.is_some();
        let tracks_versions = self.versions.is_some();
        is_idle
            && !is_in_transaction
            && !tracks_versions
            && self.reply_mode == ReplyMode::On
            && self.admission == Admission::Client
    }

    /// Collects plain commands from offset `from`, up to the first that is not local, may exceed a limit or is denied.
    fn gather<'a>(&self, parser: &mut Parser, input: &'a [u8], from: usize) -> LocalBatch<'a> {
        let placeholder =
            LocalRequest { slot: Slot(0), key: &[], value: None, level: self.read_level };
        let mut batch = LocalBatch {
            requests: [placeholder; MAX_BATCH],
            offsets: [from; MAX_BATCH + 1],
            count: 0,
        };

        let (Some(handle), Some(user)) = (&self.handle, self.auth.user()) else { return batch };
        let max_count =
            if self.has_large_replies { 1 } else { knob!(MAX_BATCH).min(self.max_in_flight()) };
        let is_full = handle.server.is_full();

        while batch.count < max_count
            && let Some(plain) = parser.plain(&input[batch.end()..])
            && plain.key.len() <= handle.limits.key
            && user.may_get_or_set(plain.key, plain.value.is_some())
        {
            let mut level = self.read_level;
            if let Some(value) = plain.value {
                let may_be_rejected = value.len() > handle.limits.value || is_full;
                if may_be_rejected {
                    break;
                }
                level = self.write_level;
            }

            let Some(request) = handle.routes.local(plain.key, plain.value, level) else { break };
            batch.push(request, plain.size);
        }
        batch
    }

    /// Runs the commands, and replies to those that complete at once.
    fn run_local(&mut self, batch: &LocalBatch<'_>) {
        let Some(handle) = &self.handle else { return };
        let requests = &batch.requests[..batch.count];
        let session = handle.session;
        let first = self.pipeline.next_sequence();
        let request_id = |index: usize| {
            let sequence = first.wrapping_add(index as u32);
            SessionRequest { session, sequence }.id()
        };

        // Results arrive shard by shard, not in command order. `encoded` holds the replies that are early.
        let mut outcomes = [const { Outcome::NotRun }; MAX_BATCH];
        let mut encoded = Vec::new();
        let dialect = self.dialect;
        let counts = &mut self.counters;
        let output = &mut self.output;

        // How many commands are complete, and how many of those have their reply in the output.
        let mut completed = 0;
        let mut answered = 0;

        let node = &handle.server.node;
        node.run_local((handle.era, requests), request_id, &mut self.outbox, |index, result| {
            outcomes[index] = match result {
                FastPathOutcome::Held => Outcome::Held,
                FastPathOutcome::Done(done) => {
                    completed += 1;
                    match done {
                        LocalOutcome::Found(Some(_)) => counts.hits += 1,
                        LocalOutcome::Found(None) => counts.misses += 1,
                        LocalOutcome::Written(_) => {}
                    }

                    // A reply goes straight to the output only if all earlier ones are there.
                    if index == answered {
                        answered += 1;
                        encode(output, done, dialect);
                        Outcome::Answered
                    } else {
                        Outcome::buffer(&mut encoded, done, dialect, requests.len())
                    }
                }
            };

            // Stop when the output is full. The remaining commands go through the pipeline, which applies backpressure.
            output.len() + encoded.len() < knob!(MAX_OUTPUT)
        });

        self.finish_local(batch, &outcomes, &encoded, completed);
    }

    /// Counts a batch that has run, and outputs its buffered replies. If any command is incomplete, the pipeline takes over.
    #[inline]
    fn finish_local(
        &mut self,
        batch: &LocalBatch<'_>,
        outcomes: &[Outcome],
        encoded: &[u8],
        completed: usize,
    ) {
        self.counters.ok += completed as u64;
        // Replies are on, but the last command may have been muted by CLIENT REPLY SKIP.
        self.pipeline.is_muted = false;

        let requests = &batch.requests[..batch.count];
        let writes = requests.iter().filter(|request| request.value.is_some()).count();
        if writes > 0 {
            self.note_write(self.write_level);
        }

        if completed == batch.count {
            let reads = batch.count - writes;
            self.meter.complete(self.label_of_set(), commands::Outcome::Ok, writes as u32);
            self.meter.complete(self.label_of_get(), commands::Outcome::Ok, reads as u32);

            for outcome in &outcomes[..batch.count] {
                if let Some(reply) = outcome.encoded_reply(encoded) {
                    self.output.extend_from_slice(reply);
                }
            }
        } else {
            self.enter_pipeline(batch, outcomes, encoded);
        }

        if !self.outbox.is_empty() {
            self.flush();
        }
    }

    /// Returns the label under which a SET or a GET is counted.
    #[inline]
    fn plain_label(&self, is_write: bool) -> CommandLabel {
        if is_write { self.label_of_set() } else { self.label_of_get() }
    }

    #[inline]
    fn label_of_set(&self) -> CommandLabel {
        CommandLabel { name: "set", level: Some(self.write_level) }
    }

    #[inline]
    fn label_of_get(&self) -> CommandLabel {
        CommandLabel { name: "get", level: Some(self.read_level) }
    }

    /// Adds each command to the pipeline, under the sequence number that the node was given for it.
    #[cold]
    fn enter_pipeline(&mut self, batch: &LocalBatch<'_>, outcomes: &[Outcome], encoded: &[u8]) {
        for (at, outcome) in outcomes[..batch.count].iter().enumerate() {
            let request = &batch.requests[at];
            let range = batch.offsets[at]..batch.offsets[at + 1];
            self.measure(self.plain_label(request.value.is_some()), |session| {
                session.enter_one(request, range, outcome, encoded);
                Some(())
            });
        }
    }

    /// Adds the command at `range` of the input to the pipeline. A complete one only uses up its sequence number.
    fn enter_one(
        &mut self,
        request: &LocalRequest<'_>,
        range: Range<usize>,
        outcome: &Outcome,
        encoded: &[u8],
    ) {
        let key = Key::trusted(request.key);
        match outcome {
            Outcome::Answered => self.pipeline.skip_sequence(),
            Outcome::Written | Outcome::Found(_) => {
                self.reply_with(|out, _| {
                    out.extend(outcome.encoded_reply(encoded).unwrap_or_default())
                });
                self.pipeline.skip_sequence();
            }
            Outcome::Held => {
                self.timer.track(self.pipeline.next_number(), range);
                let sequence = self.pipeline.begin(ReplyKind::Written, 1);
                self.pipeline.sent(sequence, &key, Access::Write);
            }
            // No later command of its shard has run either. It is parked if it must wait for an earlier one of its key.
            Outcome::NotRun => {
                let command = match request.value {
                    Some(value) => Command::Set(key, Value::trusted(value), None),
                    None => Command::Get(key),
                };
                self.run_one(command, range);
            }
        }
    }
}

/// Bytes to reserve for each reply.
const TYPICAL_REPLY_SIZE: usize = 128;

/// Encodes the reply to a complete command.
#[inline]
fn encode(out: &mut Vec<u8>, done: LocalOutcome<'_>, dialect: Dialect) {
    match done {
        LocalOutcome::Written(_) => out.extend_from_slice(b"+OK\r\n"),
        LocalOutcome::Found(Some(value)) => reply::bulk(out, value),
        LocalOutcome::Found(None) => reply::null(out, dialect),
    }
}

impl Outcome {
    /// Keeps the reply to one of `count` commands until those of the earlier ones are in the output.
    #[inline]
    fn buffer(
        encoded: &mut Vec<u8>,
        done: LocalOutcome<'_>,
        dialect: Dialect,
        count: usize,
    ) -> Self {
        if let LocalOutcome::Written(_) = done {
            return Self::Written;
        }

        let begin = encoded.len() as u32;
        if begin == 0 {
            encoded.reserve(count * TYPICAL_REPLY_SIZE);
        }
        encode(encoded, done, dialect);
        Self::Found(begin..encoded.len() as u32)
    }

    /// Returns the encoded reply, if the command is complete and the output lacks it.
    #[inline]
    fn encoded_reply<'a>(&self, encoded: &'a [u8]) -> Option<&'a [u8]> {
        match self {
            Outcome::Written => Some(b"+OK\r\n"),
            Outcome::Found(range) => Some(&encoded[range.start as usize..range.end as usize]),
            Outcome::NotRun | Outcome::Held | Outcome::Answered => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::{collection::vec, prelude::*, sample::select};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::{
        core::types::Limits,
        node::config::NodeConfig,
        server::{
            lifecycle::socketless::{connect, first_of},
            session::Stop,
        },
    };

    fn command() -> impl Strategy<Value = Vec<String>> {
        let key =
            || select(vec![String::new(), "a".into(), "b".into(), "k".repeat(50), "k".repeat(51)]);
        let value = select(vec![
            String::new(),
            "1".into(),
            "ü".repeat(200),
            "v".repeat(200),
            "v".repeat(201),
        ]);
        let others = [
            "DEL a",
            "MGET a b",
            "SET b 2 EX 1000",
            "GET",
            "PING",
            "MULTI",
            "DISCARD",
            "RESET",
            "WAIT 0 0",
            "CLIENT REPLY SKIP",
            "CLIENT REPLY OFF",
            "CLIENT REPLY ON",
            "CLIENT DEADLINE 60000",
            "HELLO 3",
            "CONSISTENCY READ one",
            "CONSISTENCY READ session",
            "CONSISTENCY WRITE linearizable",
        ];

        prop_oneof![
            3 => key().prop_map(|key| vec!["get".into(), key]),
            3 => (key(), value).prop_map(|(key, value)| vec!["SET".into(), key, value]),
            1 => select(others.to_vec()).prop_map(|line| line.split(' ').map(String::from).collect()),
        ]
    }

    /// Sends bytes to a new node in chunks of size `piece`. Returns the replies and the node's counters.
    async fn replies(sent: &[u8], piece: usize) -> (String, Vec<(String, u64)>) {
        let config = NodeConfig { shards: 2, ..NodeConfig::default() };
        let (server, _) = first_of(1, 1, config).unwrap();
        let mut client = connect(&server);

        for piece in sent.chunks(piece) {
            client.write_all(piece).await.unwrap();
            tokio::task::yield_now().await;
        }
        client.shutdown().await.unwrap();

        let mut replies = String::new();
        client.read_to_string(&mut replies).await.unwrap();
        server.process.close();

        let counters = server.process.outcomes.named().map(|(name, count)| (name.into(), count));
        let commands = server.process.commands.total().latencies.into_iter();
        let commands = commands.map(|(series, latencies)| (format!("{series:?}"), latencies.count));
        (replies, counters.chain(commands).collect())
    }

    fn session_with(limits: Limits) -> Session {
        let config = NodeConfig { shards: 2, limits, ..NodeConfig::default() };
        let (server, _) = first_of(1, 1, config).unwrap();
        Session::new(server.process.clone(), Admission::Client)
    }

    fn send(session: &mut Session, words: &[&str]) {
        let mut bytes = Vec::new();
        reply::command(&mut bytes, words);
        session.input.extend_from_slice(&bytes);
    }

    /// A tombstone left in the batch must not get a newer version than the SET that follows it.
    #[tokio::test]
    async fn timed_out_delete_does_not_supersede_later_set() {
        let mut session = session_with(Limits::default());
        session.pipeline.deadline = Some(Duration::ZERO);
        session.delete(vec![Key::trusted("a")]);

        // The DEL's read completes through the queue, and the session sees the reply only after the deadline.
        let handle = session.handle.as_mut().unwrap();
        handle.server.node.run_and_flush(&mut handle.batch);

        session.pipeline.deadline = None;
        send(&mut session, &["SET", "a", "v"]);
        session.work();
        send(&mut session, &["GET", "a"]);
        session.work();

        let replies = String::from_utf8_lossy(&session.output);
        assert!(replies.starts_with("-TIMEOUT "), "{replies}");
        assert!(replies.ends_with("\r\n+OK\r\n$1\r\nv\r\n"), "{replies}");
    }

    /// The values of one batch must not all be copied into the output at once.
    #[tokio::test]
    async fn large_replies_are_sent_in_order_over_several_turns() {
        const LARGE: usize = 100_000;
        let mut session = session_with(Limits { key: 50, value: LARGE });
        let mut expected = Vec::new();
        let mut replies = Vec::new();

        for round in 0..20 {
            let key = format!("k{}", round % 5);
            let value = format!("{}", round % 10).repeat(LARGE);
            send(&mut session, &["SET", &key, &value]);
            reply::simple(&mut expected, "OK");
            for _ in 0..3 {
                send(&mut session, &["GET", &key]);
                reply::bulk(&mut expected, value.as_bytes());
            }
        }

        while replies.len() < expected.len() {
            let stop = session.work();
            let sent = std::mem::take(&mut session.output);
            assert!((1..MAX_OUTPUT + 2 * LARGE).contains(&sent.len()), "{}", sent.len());
            replies.extend(sent);
            let has_work = session.pipeline.is_ready() || session.would_wait_forever(stop);
            let goes_on = stop == Stop::Yield || has_work;
            assert!(goes_on || replies.len() == expected.len(), "{stop:?}");
        }
        assert!(replies == expected);
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(100) })]

        /// Inline commands never take the fast path, so they serve as the reference.
        #[test]
        fn fast_path_and_general_path_reply_identically(
            commands in vec(command(), 0..100),
            piece in select(vec![7, 100, 1 << 20]),
        ) {
            let mut arrays = Vec::new();
            let mut lines = Vec::new();
            for words in &commands {
                reply::command(&mut arrays, words);
                lines.extend(format!("\"{}\"\r\n", words.join("\" \"")).bytes());
            }

            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let fast = runtime.block_on(replies(&arrays, piece));
            prop_assert_eq!(fast, runtime.block_on(replies(&lines, piece)));
        }
    }
}
