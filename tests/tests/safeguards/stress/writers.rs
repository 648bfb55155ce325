//! The clients whose acknowledged writes are checked.

use std::{
    collections::BTreeSet,
    sync::{
        Mutex,
        atomic::{AtomicU64, Ordering::SeqCst},
    },
};

use tests::history::History;

use super::{
    client::{Client, Outcome},
    run::{Goal, NODES, Run},
};

fn number(reply: &str) -> Option<u64> {
    (reply != "nil").then(|| reply.parse().unwrap_or_else(|_| panic!("not a number: {reply}")))
}

#[derive(Default)]
struct Key {
    name: String,
    history: History,
    /// Writes whose connection closed. They may still be in flight, and overtake those of the next connection.
    abandoned: BTreeSet<u64>,
}

/// The only writer of its keys. It writes through one node, and reads through the next before it overwrites a value.
pub struct Writer {
    goal: Goal,
    node: u16,
    keys: Vec<Key>,
}

impl Writer {
    pub fn plain(node: u16) -> Self {
        Self::new(Goal::Set, node, 1)
    }

    pub fn pipelined(node: u16) -> Self {
        Self::new(Goal::PipelinedSet, node, 16)
    }

    fn new(goal: Goal, node: u16, keys: usize) -> Self {
        let key = |index| Key { name: format!("{goal:?}-{node}-{index}"), ..Key::default() };
        Self { goal, node, keys: (0..keys).map(key).collect() }
    }

    pub fn run(&mut self, run: &Run) {
        let mut writer = Client::new(run, self.node);
        let mut reader = Client::new(run, (self.node + 1) % NODES);
        for value in (0..).take_while(|_| run.is_running()) {
            self.write(run, &mut writer, value);
            while run.is_running() {
                if self.check(&mut reader).is_some() {
                    for _ in self.keys.iter() {
                        run.reach(Goal::CheckedRead);
                    }
                    break;
                }
            }
        }
    }

    fn write(&mut self, run: &Run, client: &mut Client, value: u64) {
        let lines: Vec<_> =
            self.keys.iter().map(|key| format!("SET {} {value}", key.name)).collect();
        for (key, outcome) in self.keys.iter_mut().zip(client.pipeline(&lines.join("\n"))) {
            match outcome {
                Outcome::Reply(reply) => {
                    assert_eq!(reply, "OK", "SET {}", key.name);
                    key.history.written(value);
                    run.reach(self.goal);
                }
                Outcome::Rejected(_) => {}
                Outcome::TimedOut => key.history.perhaps_written(value),
                Outcome::Disconnected => {
                    key.abandoned.insert(value);
                }
            }
        }
    }

    /// Checks each key against its history. Returns `None` if a read failed.
    pub fn check(&mut self, client: &mut Client) -> Option<()> {
        let lines: Vec<_> = self.keys.iter().map(|key| format!("GET {}", key.name)).collect();
        for (key, outcome) in self.keys.iter_mut().zip(client.pipeline(&lines.join("\n"))) {
            let found = number(&outcome.reply()?);
            if !found.is_some_and(|value| key.abandoned.contains(&value)) {
                key.history.read(found).unwrap_or_else(|error| panic!("{}: {error}", key.name));
            }
        }
        Some(())
    }
}

/// A key that a client of each node increments, with INCR or with a script. It is named after its goal.
pub struct Counter {
    goal: Goal,
    /// The increments that were sent and not rejected.
    possible: AtomicU64,
    /// The highest values that increments returned. A repeated one shows a lost increment.
    returned: Mutex<BTreeSet<u64>>,
}

impl Counter {
    const MAX_RETURNED: usize = 10_000;
    const SCRIPT: &str =
        "local n = (redis.call('GET', KEYS[1]) or 0) + 1 redis.call('SET', KEYS[1], n) return n";

    pub fn new(goal: Goal) -> Self {
        Self { goal, possible: 0.into(), returned: Mutex::default() }
    }

    pub fn run(&self, run: &Run, node: u16) {
        let mut client = Client::new(run, node);
        let key = self.goal;
        let load = format!("SCRIPT LOAD \"{}\"", Self::SCRIPT);
        while run.is_running() {
            if self.goal == Goal::Incr {
                self.increment(run, &mut client, &format!("INCR {key:?}"));
            } else if let Some(digest) = client.request(&load).reply() {
                self.increment(run, &mut client, &format!("EVALSHA {digest} 1 {key:?}"));
                self.increment(run, &mut client, &format!("EVAL \"{}\" 1 {key:?}", Self::SCRIPT));
            }
        }
    }

    fn increment(&self, run: &Run, client: &mut Client, line: &str) {
        let min = self.min() + 1;
        self.possible.fetch_add(1, SeqCst);
        match client.request(line) {
            Outcome::Reply(reply) => {
                let value = self.checked_value(&reply, min);
                let mut returned = self.returned.lock().unwrap();
                assert!(returned.insert(value), "{line} returned {value} twice");
                if returned.len() > Self::MAX_RETURNED {
                    returned.pop_first();
                }
                run.reach(self.goal);
            }
            Outcome::Rejected(_) => {
                self.possible.fetch_sub(1, SeqCst);
            }
            Outcome::TimedOut | Outcome::Disconnected => {}
        }
    }

    /// Checks that no increment was lost or applied twice. Returns `None` if the read failed.
    pub fn check(&self, client: &mut Client) -> Option<u64> {
        let min = self.min();
        Some(self.checked_value(&client.request(&format!("GET {:?}", self.goal)).reply()?, min))
    }

    fn min(&self) -> u64 {
        self.returned.lock().unwrap().last().copied().unwrap_or(0)
    }

    fn checked_value(&self, reply: &str, min: u64) -> u64 {
        let value = number(reply).unwrap_or(0);
        let allowed = min..=self.possible.load(SeqCst);
        assert!(allowed.contains(&value), "{:?} is {value}, not in {allowed:?}", self.goal);
        value
    }
}
