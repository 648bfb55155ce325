//! Command timing for the slow log: records the start time and the first bytes of each command that waits for replies.
//!
//! Commands that complete at once are not timed, because they do little work.

use std::{
    collections::VecDeque,
    ops::Range,
    time::{Duration, Instant},
};

use crate::{resp::codec::frame, server::stats::slowlog::SLOW_THRESHOLD};

/// The number of leading bytes of a command that are kept for the slow log.
const PREFIX_BYTES: usize = 220;

/// Times the commands of a session that wait for replies.
#[derive(Debug, Default)]
pub struct CommandTimer {
    /// Commands that have just been parsed: their numbers, and their ranges in the input.
    parsed: Vec<(u64, Range<usize>)>,
    running: VecDeque<RunningCommand>,
    /// The first bytes of the running commands, one after another.
    prefixes: VecDeque<u8>,
}

#[derive(Debug)]
struct RunningCommand {
    /// The command's number in the pipeline.
    number: u64,
    start: Instant,
    /// The length of its prefix.
    length: u8,
}

impl CommandTimer {
    /// Records that the command at `range` of the input was added to the pipeline.
    pub fn track(&mut self, number: u64, range: Range<usize>) {
        self.parsed.push((number, range));
    }

    /// Starts timing the recorded commands that are still in flight: those numbered `first` or higher.
    pub fn begin(&mut self, first: u64, input: &[u8]) {
        let mut now = None;
        for (number, range) in self.parsed.drain(..).filter(|(number, _)| *number >= first) {
            let command = &input[range];
            let length = command.len().min(PREFIX_BYTES);
            self.prefixes.extend(&command[..length]);
            let start = *now.get_or_insert_with(Instant::now);
            let length = u8::try_from(length).expect("the prefix length fits in u8");
            self.running.push_back(RunningCommand { number, start, length });
        }
    }

    /// Returns whether no command is being timed.
    pub fn is_empty(&self) -> bool {
        self.running.is_empty()
    }

    /// Excludes a period in which the session did not poll for replies.
    pub fn pause(&mut self, duration: Duration) {
        const SHORT: Duration = Duration::from_millis(1);
        if duration >= SHORT {
            self.running.iter_mut().for_each(|running| running.start += duration);
        }
    }

    /// Shrinks the buffers to `capacity`.
    pub fn shrink(&mut self, capacity: usize) {
        self.parsed.shrink_to(capacity);
        self.running.shrink_to(capacity);
        self.prefixes.shrink_to(capacity * PREFIX_BYTES);
    }

    /// Stops timing the commands numbered below `first`. Returns the duration and arguments of the slow ones.
    pub fn end(&mut self, first: u64) -> Vec<(Duration, Vec<Vec<u8>>)> {
        let (mut slow, mut now) = (Vec::new(), None);
        while let Some(done) = self.running.pop_front_if(|command| command.number < first) {
            let duration = *now.get_or_insert_with(Instant::now) - done.start;
            let prefix = self.prefixes.drain(..usize::from(done.length));
            if duration >= SLOW_THRESHOLD {
                slow.push((duration, frame::parse_truncated(&Vec::from_iter(prefix))));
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
    fn time_blocked_on_client_does_not_count_as_slow() {
        let mut timer = CommandTimer::default();
        timer.track(1, 0..3);
        timer.begin(1, b"GET");
        timer.running[0].start -= 2 * SLOW_THRESHOLD;
        timer.pause(2 * SLOW_THRESHOLD);
        assert!(timer.end(2).is_empty() && timer.is_empty());
    }

    #[tokio::test]
    async fn slowlog_reports_arguments_and_client_name() {
        let config =
            NodeConfig { request_timeout: Micros::from_millis(20), ..NodeConfig::default() };
        // Two of the three members never respond.
        let (server, timers) = socketless::first_of(3, 3, config).unwrap();
        tokio::spawn(timers.run(server.node.clone()));
        let mut client = connect(&server);
        client.write_all(b"CLIENT SETNAME me\r\nPING\r\nGET a\r\n").await.unwrap();
        let mut replies = String::new();
        while !replies.contains("-TIMEOUT") {
            replies.push(char::from(client.read_u8().await.unwrap()));
        }
        client.write_all(b"SLOWLOG GET\r\nSLOWLOG LEN\r\nLATENCY LATEST\r\n").await.unwrap();
        client.shutdown().await.unwrap();
        client.read_to_string(&mut replies).await.unwrap();
        let expected = "*2\r\n$3\r\nGET\r\n$1\r\na\r\n$0\r\n\r\n$2\r\nme\r\n:1\r\n*1\r\n*4\r\n$7\r\ncommand\r\n";
        assert!(replies.contains(expected), "{replies}");
    }
}
