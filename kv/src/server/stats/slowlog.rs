//! Slow log and latency monitor: the slow commands and process pauses that `SLOWLOG` and `LATENCY` report.

use std::{
    collections::{BTreeMap, VecDeque},
    time::{Duration, SystemTime},
};

use crate::{
    node::sync::locks::Mutex,
    resp::{codec::reply, command::slowlog::SlowCommand},
};

/// The duration from which a command is logged as slow. It is Redis's default.
pub const SLOW: Duration = Duration::from_millis(10);
/// Maximum number of slow log entries, as in Redis.
pub const MOST: usize = 128;
/// Maximum number of latency samples per event, as in Redis.
const MOST_EVENTS: usize = 160;

/// The slow log and the latency history.
#[derive(Debug, Default)]
pub struct Slow(Mutex<Inner>);

#[derive(Debug, Default)]
struct Inner {
    /// The id of the next entry.
    next: usize,
    /// Newest first.
    commands: VecDeque<SlowOne>,
    events: BTreeMap<&'static str, Events>,
}

#[derive(Debug)]
struct SlowOne {
    number: usize,
    /// Unix time in seconds.
    at: u64,
    took: Duration,
    args: Vec<Vec<u8>>,
    client: String,
    name: String,
}

/// The latency history of one kind of event.
#[derive(Debug, Default)]
struct Events {
    /// Unix time in seconds, and the longest duration within that second in milliseconds. Newest last.
    history: VecDeque<(u64, u64)>,
    worst: u64,
}

/// Returns the Unix time in seconds.
fn now() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

impl Slow {
    /// Records a slow command.
    pub fn command(&self, took: Duration, args: Vec<Vec<u8>>, client: String, name: String) {
        {
            let mut inner = self.0.lock();
            let number = inner.next;
            inner.next += 1;
            inner.commands.push_front(SlowOne { number, at: now(), took, args, client, name });
            inner.commands.truncate(MOST);
        }
        self.event("command", took);
    }

    /// Records a latency sample for an event.
    pub fn event(&self, what: &'static str, took: Duration) {
        let (at, ms) = (now(), u64::try_from(took.as_millis()).unwrap_or(u64::MAX));
        let mut inner = self.0.lock();
        let events = inner.events.entry(what).or_default();
        events.worst = events.worst.max(ms);
        match events.history.back_mut() {
            Some((last, longest)) if *last == at => *longest = ms.max(*longest),
            _ => events.history.push_back((at, ms)),
        }
        if events.history.len() > MOST_EVENTS {
            events.history.pop_front();
        }
    }

    /// Runs a `SLOWLOG` or `LATENCY` subcommand, and encodes its reply.
    pub fn answer(&self, command: &SlowCommand<'_>, out: &mut Vec<u8>) {
        let mut inner = self.0.lock();
        match command {
            SlowCommand::Commands(count) => {
                reply::array(out, inner.commands.len().min(*count));
                inner.commands.iter().take(*count).for_each(|one| one.encode(out));
            }
            SlowCommand::Count => reply::integer(out, inner.commands.len()),
            SlowCommand::Forget => {
                inner.commands.clear();
                reply::simple(out, "OK");
            }
            SlowCommand::Latest => {
                reply::array(out, inner.events.len());
                for (what, events) in &inner.events {
                    let (at, ms) = events.history.back().copied().unwrap_or_default();
                    reply::array(out, 4);
                    reply::bulk(out, what.as_bytes());
                    [at, ms, events.worst].into_iter().for_each(|number| integer(out, number));
                }
            }
            SlowCommand::History(what) => {
                let found = inner.events.iter().find(|(name, _)| is_named(what, name));
                let history = found.into_iter().flat_map(|(_, events)| &events.history);
                reply::array(out, history.clone().count());
                for (at, ms) in history {
                    reply::array(out, 2);
                    [*at, *ms].into_iter().for_each(|number| integer(out, number));
                }
            }
            SlowCommand::ForgetEvents(events) => {
                let before = inner.events.len();
                let is_meant = |name| events.iter().any(|what| is_named(what, name));
                inner.events.retain(|name, _| !events.is_empty() && !is_meant(name));
                reply::integer(out, before - inner.events.len());
            }
        }
    }
}

fn is_named(what: &[u8], name: &str) -> bool {
    what == name.as_bytes()
}

fn integer(out: &mut Vec<u8>, number: u64) {
    reply::integer(out, usize::try_from(number).unwrap_or(usize::MAX));
}

impl SlowOne {
    fn encode(&self, out: &mut Vec<u8>) {
        reply::array(out, 6);
        reply::integer(out, self.number);
        integer(out, self.at);
        integer(out, u64::try_from(self.took.as_micros()).unwrap_or(u64::MAX));
        reply::command(out, &self.args);
        reply::bulk(out, self.client.as_bytes());
        reply::bulk(out, self.name.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn told(slow: &Slow, command: SlowCommand<'_>) -> String {
        let mut out = Vec::new();
        slow.answer(&command, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn the_latest_commands_are_told_first_and_not_all_are_remembered() {
        let slow = Slow::default();
        for number in 0..MOST + 2 {
            let args = vec![b"GET".to_vec(), number.to_string().into_bytes()];
            slow.command(Duration::from_millis(11), args, "c:1".into(), "me".into());
        }
        assert_eq!(told(&slow, SlowCommand::Count), ":128\r\n");
        let first = told(&slow, SlowCommand::Commands(1));
        assert!(first.starts_with("*1\r\n*6\r\n:129\r\n:"), "{first}");
        let ends = ":11000\r\n*2\r\n$3\r\nGET\r\n$3\r\n129\r\n$3\r\nc:1\r\n$2\r\nme\r\n";
        assert!(first.ends_with(ends), "{first}");
        assert!(told(&slow, SlowCommand::Commands(usize::MAX)).starts_with("*128\r\n"));
        assert_eq!(told(&slow, SlowCommand::Forget), "+OK\r\n");
        assert_eq!(told(&slow, SlowCommand::Commands(9)), "*0\r\n");
    }

    #[test]
    fn events_are_told_by_their_kind_and_forgotten() {
        let slow = Slow::default();
        slow.event("pause", Duration::from_millis(700));
        slow.event("pause", Duration::from_millis(300));
        slow.event("command", Duration::from_millis(20));
        let latest = told(&slow, SlowCommand::Latest);
        assert!(latest.starts_with("*2\r\n*4\r\n$7\r\ncommand\r\n:"), "{latest}");
        assert!(latest.ends_with(":700\r\n"), "{latest}");
        assert!(told(&slow, SlowCommand::History(b"command")).ends_with(":20\r\n"));
        assert_eq!(told(&slow, SlowCommand::History(b"fork")), "*0\r\n");
        assert_eq!(told(&slow, SlowCommand::ForgetEvents(vec![b"fork", b"pause"])), ":1\r\n");
        assert_eq!(told(&slow, SlowCommand::ForgetEvents(Vec::new())), ":1\r\n");
        assert_eq!(told(&slow, SlowCommand::Latest), "*0\r\n");
    }
}
