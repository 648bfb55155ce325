//! Command timing for the slow log: records the start time and the first bytes of each command that waits for replies.
//!
//! Commands that complete at once are not timed, because they do little work.

use std::{
    collections::VecDeque,
    ops::Range,
    time::{Duration, Instant},
};

use crate::{resp::codec::frame, server::stats::slowlog::SLOW};

/// The number of leading bytes of a command that are kept for the slow log.
const KEPT: usize = 220;

/// Times the commands of a session that wait for replies.
#[derive(Debug, Default)]
pub struct Awaited {
    /// Commands that have just been parsed: their numbers, and their ranges in the input.
    taken: Vec<(u64, Range<usize>)>,
    begun: VecDeque<Begun>,
}

#[derive(Debug)]
struct Begun {
    /// The command's number in the pipeline.
    number: u64,
    since: Instant,
    bytes: [u8; KEPT],
    length: u8,
}

impl Awaited {
    /// Records that the command at `range` of the input was added to the pipeline.
    pub fn took(&mut self, number: u64, at: Range<usize>) {
        self.taken.push((number, at));
    }

    /// Starts timing the recorded commands that are still in flight: those numbered `first` or higher.
    pub fn begin(&mut self, first: u64, input: &[u8]) {
        let mut now = None;
        for (number, at) in self.taken.drain(..).filter(|(number, _)| *number >= first) {
            let from = &input[at];
            let length = from.len().min(KEPT);
            let mut bytes = [0; KEPT];
            bytes[..length].copy_from_slice(&from[..length]);
            let since = *now.get_or_insert_with(Instant::now);
            let length = u8::try_from(length).expect("the prefix length fits in u8");
            self.begun.push_back(Begun { number, since, bytes, length });
        }
    }

    /// Returns whether no command is being timed.
    pub fn is_empty(&self) -> bool {
        self.begun.is_empty()
    }

    /// Excludes a period in which the session did not poll for replies.
    pub fn pause(&mut self, length: Duration) {
        const SHORT: Duration = Duration::from_millis(1);
        if length >= SHORT {
            self.begun.iter_mut().for_each(|begun| begun.since += length);
        }
    }

    /// Shrinks the buffers to `capacity`.
    pub fn shrink(&mut self, usual: usize) {
        self.taken.shrink_to(usual);
        self.begun.shrink_to(usual);
    }

    /// Stops timing the commands numbered below `first`. Returns the duration and arguments of the slow ones.
    pub fn end(&mut self, first: u64) -> Vec<(Duration, Vec<Vec<u8>>)> {
        let (mut slow, mut now) = (Vec::new(), None);
        while let Some(done) = self.begun.pop_front_if(|one| one.number < first) {
            let took = *now.get_or_insert_with(Instant::now) - done.since;
            if took >= SLOW {
                slow.push((took, frame::beginning(&done.bytes[..done.length.into()])));
            }
        }
        slow
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::{
        core::time::Micros,
        node::config::NodeConfig,
        server::lifecycle::socketless::{self, connect},
    };

    /// Otherwise a client that does not read its replies would fill the slow log with fast commands.
    #[test]
    fn who_does_not_take_the_answers_makes_no_command_slow() {
        let mut awaited = Awaited::default();
        awaited.took(1, 0..3);
        awaited.begin(1, b"GET");
        awaited.begun[0].since -= 2 * SLOW;
        awaited.pause(2 * SLOW);
        assert!(awaited.end(2).is_empty() && awaited.is_empty());
    }

    #[tokio::test]
    async fn what_waits_for_long_is_told_with_its_arguments_and_its_client() {
        let config =
            NodeConfig { request_timeout: Micros::from_millis(20), ..NodeConfig::default() };
        // Two of the three members never respond.
        let (server, timers) = socketless::first_of(3, 3, config).unwrap();
        tokio::spawn(timers.run(server.node.clone()));
        let mut client = connect(&server);
        client.write_all(b"CLIENT SETNAME me\r\nPING\r\nGET a\r\n").await.unwrap();
        let mut answers = String::new();
        while !answers.contains("-TIMEOUT") {
            answers.push(char::from(client.read_u8().await.unwrap()));
        }
        client.write_all(b"SLOWLOG GET\r\nSLOWLOG LEN\r\nLATENCY LATEST\r\n").await.unwrap();
        client.shutdown().await.unwrap();
        client.read_to_string(&mut answers).await.unwrap();
        let told = "*2\r\n$3\r\nGET\r\n$1\r\na\r\n$0\r\n\r\n$2\r\nme\r\n:1\r\n*1\r\n*4\r\n$7\r\ncommand\r\n";
        assert!(answers.contains(told), "{answers}");
    }
}
