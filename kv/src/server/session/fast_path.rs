//! Fast path for GET and SET that need no other node, while the connection has nothing else in flight.
//!
//! Keys and values are borrowed from the input, and a value that is read is copied from the store straight into the
//! reply. Usually all commands complete at once and bypass the pipeline. Otherwise they enter it afterwards.

use std::ops::Range;

use super::{
    MOST_OUTPUT, Session,
    admission::Admission,
    pipeline::{Access, Shape},
};
use crate::{
    core::{
        quorum::Level,
        shard::{Done, Local},
        types::{Key, Slot, Value},
    },
    node::{Ran, io::delivery::SessionRequest},
    resp::{
        codec::{frame::Parser, reply},
        command::{Command, client::Replies},
    },
};

/// Maximum number of commands that run together.
const MOST: usize = 32;

/// The outcome of one command on the fast path.
#[derive(Clone, Debug)]
enum Outcome {
    /// The command did not run, and must take the general path.
    NotRun,
    /// The write waits at the durability barrier.
    Held,
    /// The write is complete; the reply is OK.
    Written,
    /// The read is complete; its reply is at this range of the buffer of encoded replies.
    Found(Range<u32>),
}

/// Consecutive commands of the input that qualify for the fast path.
struct Run<'a> {
    requests: [Local<'a>; MOST],
    /// The input offset of each command, followed by the end of the last one.
    begins: [usize; MOST + 1],
    count: usize,
}

impl Session {
    /// Runs the fast-path commands at offset `used` of the input. Returns the offset of the last one, or `None` if
    /// there were none.
    #[inline]
    pub(super) fn take_local(
        &mut self,
        parser: &mut Parser,
        input: &[u8],
        used: &mut usize,
    ) -> Option<usize> {
        if *used == input.len() || !self.may_take_local() {
            return None;
        }
        let run = self.gather(parser, input, *used);
        let last = run.count.checked_sub(1)?;
        self.run_local(&run);
        self.outcomes.commands += run.count as u64;
        *used = run.begins[run.count];
        Some(run.begins[last])
    }

    /// Returns whether the connection is in its default state, with nothing to wait for.
    fn may_take_local(&mut self) -> bool {
        let Some(desk) = &mut self.desk else { return false };
        desk.renew_hops();
        desk.hops.may_be_local(self.read_level)
            && desk.hops.are_settled(&desk.server.node)
            && self.pipeline.is_empty()
            // A command that timed out may have left requests in the batch.
            && desk.batch.is_empty()
            && self.found.is_none()
            && self.block.is_none()
            && self.recall.is_none()
            && self.replies_wanted == Replies::On
            && self.admission == Admission::Client
    }

    /// Collects plain commands from offset `from`, up to the first that is not local or may exceed a limit.
    fn gather<'a>(&self, parser: &mut Parser, input: &'a [u8], from: usize) -> Run<'a> {
        let none = Local { slot: Slot(0), key: &[], value: None, level: self.read_level };
        let mut run = Run { requests: [none; MOST], begins: [from; MOST + 1], count: 0 };
        let Some(desk) = &self.desk else { return run };
        let (most, is_full) = (MOST.min(self.most_in_flight()), desk.server.is_full());
        while run.count < most
            && let Some(plain) = parser.plain(&input[run.begins[run.count]..])
            && plain.key.len() <= desk.limits.key
        {
            let level = match plain.value {
                None => self.read_level,
                // As in `is_in_order`: if the key has just gained a replica, a later write could overtake this one.
                Some(_) if self.write_level == Level::Linearizable => break,
                Some(value) if value.len() > desk.limits.value || is_full => break,
                Some(_) => self.write_level,
            };
            let Some(request) = desk.hops.local(plain.key, plain.value, level) else { break };
            run.requests[run.count] = request;
            run.begins[run.count + 1] = run.begins[run.count] + plain.size;
            run.count += 1;
        }
        run
    }

    /// Runs the commands, and replies to those that complete at once.
    fn run_local(&mut self, run: &Run<'_>) {
        let Some(desk) = &self.desk else { return };
        let requests = &run.requests[..run.count];
        let (session, first) = (desk.session, self.pipeline.next_sequence());
        let id =
            |at: usize| SessionRequest { session, sequence: first.wrapping_add(at as u32) }.id();
        // Results arrive shard by shard, not in command order.
        let (mut outcomes, mut found) = ([const { Outcome::NotRun }; MOST], Vec::new());
        let (dialect, counts) = (self.dialect, &mut self.outcomes);
        let (mut answered, room) = (0, MOST_OUTPUT.saturating_sub(self.output.len()));
        desk.server.node.run_local((desk.era, requests), id, &mut self.outbox, |at, ran| {
            answered += usize::from(matches!(ran, Ran::Done(_)));
            outcomes[at] = match ran {
                Ran::Held => Outcome::Held,
                Ran::Done(Done::Written(_)) => Outcome::Written,
                Ran::Done(Done::Found(value)) => {
                    counts.hits += u64::from(value.is_some());
                    counts.misses += u64::from(value.is_none());
                    let begin = found.len() as u32;
                    if begin == 0 {
                        found.reserve(requests.len() * USUAL_ANSWER);
                    }
                    match value {
                        Some(value) => reply::bulk(&mut found, value),
                        None => reply::null(&mut found, dialect),
                    }
                    Outcome::Found(begin..found.len() as u32)
                }
            };
            // Stop when the output is full. The remaining commands go through the pipeline, which applies backpressure.
            found.len() < room
        });
        self.outcomes.ok += answered as u64;
        self.pipeline.mutes = false;
        if requests.iter().any(|request| request.value.is_some()) {
            self.note_write();
        }
        if answered == run.count {
            let answers = outcomes[..run.count].iter().filter_map(|it| it.answer(&found));
            answers.for_each(|answer| self.output.extend_from_slice(answer));
        } else {
            self.enter(run, &outcomes, &found);
        }
        if !self.outbox.is_empty() {
            self.flush();
        }
    }

    /// Adds each command to the pipeline, under the sequence number that the node was given for it.
    #[cold]
    fn enter(&mut self, run: &Run<'_>, outcomes: &[Outcome], found: &[u8]) {
        for (at, outcome) in outcomes[..run.count].iter().enumerate() {
            let (request, place) = (&run.requests[at], run.begins[at]..run.begins[at + 1]);
            let key = Key::trusted(request.key);
            match outcome {
                Outcome::Written | Outcome::Found(_) => {
                    self.literal(|out, _| out.extend(outcome.answer(found).unwrap_or_default()));
                    self.pipeline.skip_sequence();
                }
                Outcome::Held => {
                    self.awaited.took(self.pipeline.next_number(), place);
                    let sequence = self.pipeline.begin(Shape::Written, 1);
                    self.pipeline.sent(sequence, &key, Access::Write);
                }
                // No need to wait for the earlier commands: they are local, and the node runs them in order.
                Outcome::NotRun => {
                    let command = match request.value {
                        Some(value) => Command::Set(key, Value::trusted(value), None),
                        None => Command::Get(key),
                    };
                    self.take_one(Ok(command), place);
                }
            }
        }
    }
}

/// Bytes to reserve for each reply.
const USUAL_ANSWER: usize = 128;

impl Outcome {
    /// Returns the encoded reply, if the command is complete.
    #[inline]
    fn answer<'a>(&self, found: &'a [u8]) -> Option<&'a [u8]> {
        match self {
            Outcome::Written => Some(b"+OK\r\n"),
            Outcome::Found(place) => Some(&found[place.start as usize..place.end as usize]),
            Outcome::NotRun | Outcome::Held => None,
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
    async fn answers(sent: &[u8], piece: usize) -> (String, Vec<(&'static str, u64)>) {
        let config = NodeConfig { shards: 2, ..NodeConfig::default() };
        let (server, _) = first_of(1, 1, config).unwrap();
        let mut client = connect(&server);
        for piece in sent.chunks(piece) {
            client.write_all(piece).await.unwrap();
            tokio::task::yield_now().await;
        }
        client.shutdown().await.unwrap();
        let mut answers = String::new();
        client.read_to_string(&mut answers).await.unwrap();
        server.door.close();
        (answers, server.door.outcomes.named().collect())
    }

    fn session_with(limits: Limits) -> Session {
        let config = NodeConfig { shards: 2, limits, ..NodeConfig::default() };
        Session::new(first_of(1, 1, config).unwrap().0.door.clone(), Admission::Client)
    }

    fn send(session: &mut Session, words: &[&str]) {
        let mut bytes = Vec::new();
        reply::command(&mut bytes, words);
        session.input.extend_from_slice(&bytes);
    }

    /// A tombstone left in the batch must not get a newer version than the SET that follows it.
    #[tokio::test]
    async fn a_delete_that_was_given_up_does_not_beat_a_later_set() {
        let mut session = session_with(Limits::default());
        session.pipeline.deadline = Some(Duration::ZERO);
        session.delete(vec![Key::trusted("a")]);
        // The DEL's read completes through the queue, and the session sees the reply only after the deadline.
        let desk = session.desk.as_mut().unwrap();
        desk.server.node.run_and_flush(&mut desk.batch);
        session.pipeline.deadline = None;
        send(&mut session, &["SET", "a", "v"]);
        session.work();
        send(&mut session, &["GET", "a"]);
        session.work();
        let answers = String::from_utf8_lossy(&session.output);
        assert!(
            answers.starts_with("-TIMEOUT ") && answers.ends_with("\r\n+OK\r\n$1\r\nv\r\n"),
            "{answers}"
        );
    }

    /// The values of one batch must not all be copied into the output at once.
    #[tokio::test]
    async fn large_values_leave_a_few_at_a_time_and_in_order_and_others_have_their_turn() {
        const LARGE: usize = 100_000;
        let mut session = session_with(Limits { key: 50, value: LARGE });
        let (mut expected, mut answers) = (Vec::new(), Vec::new());
        for round in 0..20 {
            let (key, value) = (format!("k{}", round % 5), format!("{}", round % 10).repeat(LARGE));
            send(&mut session, &["SET", &key, &value]);
            reply::simple(&mut expected, "OK");
            for _ in 0..3 {
                send(&mut session, &["GET", &key]);
                reply::bulk(&mut expected, value.as_bytes());
            }
        }
        while answers.len() < expected.len() {
            let (stop, sent) = (session.work(), std::mem::take(&mut session.output));
            assert!((1..MOST_OUTPUT + 2 * LARGE).contains(&sent.len()), "{}", sent.len());
            answers.extend(sent);
            assert!(stop == Stop::HadItsTurn || answers.len() == expected.len(), "{stop:?}");
        }
        assert!(answers == expected);
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(100) })]

        /// Inline commands never take the fast path, so they serve as the reference.
        #[test]
        fn a_client_cannot_tell_the_short_path_from_the_long_one(
            commands in vec(command(), 0..100),
            piece in select(vec![7, 100, 1 << 20]),
        ) {
            let (mut arrays, mut lines) = (Vec::new(), Vec::new());
            for words in &commands {
                reply::command(&mut arrays, words);
                lines.extend(format!("\"{}\"\r\n", words.join("\" \"")).bytes());
            }
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            let short = runtime.block_on(answers(&arrays, piece));
            prop_assert_eq!(short, runtime.block_on(answers(&lines, piece)));
        }
    }
}
