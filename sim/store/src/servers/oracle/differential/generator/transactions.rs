//! The generation of transactions: blocks, which are the commands between MULTI and EXEC, and the watches before them.
//!
//! Two connections take turns on one key, for which `KEY` stands; `OTHER` is another key. To send a command here is to
//! append it to their plan. The numbers in a match on `below` are only weights.

use sim_engine::low_level::swarm::pick;

use super::Generator;

/// Commands that do not abort a block, and do not touch its key.
const HARMLESS: [&str; 8] =
    ["PING", "PING a", "ECHO a", "TIME", "SELECT 0", "UNWATCH", "MULTI", "WATCH KEY"];

impl Generator<'_> {
    /// Sends a transaction without a WATCH of its own.
    pub(super) fn block(&mut self) {
        self.send("MULTI");
        self.finish_block();
    }

    /// Fills and ends a block. Its commands share one round, so long blocks test many of them cheaply.
    fn finish_block(&mut self) {
        let length = pick(&[0, 1, 1, 2, 2, 3, 12, 30], self.random);
        // This is mostly beyond the end, so few blocks are aborted.
        let rejected_at = self.below(8 * length + 1);
        for index in 0..length {
            let line =
                if self.random.random_bool(0.1) { self.any(&HARMLESS) } else { self.command() };
            self.send(&line);
            if index == rejected_at {
                let line = self.rejected();
                self.send(&line);
            }
            // A long block also checks its intermediate states.
            if length > 3 {
                self.send_any(&["GET KEY", "PEXPIRETIME KEY"]);
            }
        }

        if self.random.random_bool(0.12) {
            return self.abandon_block();
        }

        // A TTL counts from EXEC.
        if self.random.random_bool(0.1) {
            self.pause(30);
        }
        self.send("EXEC");
    }

    /// Ends a block without running it.
    fn abandon_block(&mut self) {
        match self.below(6) {
            0 => self.connect(),
            1 | 2 => self.reset(),
            // EXEC takes no argument, so this aborts the block.
            3 => self.send("EXEC now"),
            _ => self.send("DISCARD"),
        }
    }

    /// Sends RESET, and configures the connection again.
    fn reset(&mut self) {
        // RESET must clear this deadline.
        self.send_all(&["CLIENT DEADLINE 1", "RESET"]);
        self.configure();
    }

    /// Sends a WATCH and a block, mostly with a use of the key in between.
    pub(super) fn watched_block(&mut self) {
        self.send_any(&["WATCH KEY", "WATCH KEY", "WATCH KEY KEY"]);

        // Sometimes the other connection uses the key only once the block is open.
        if self.random.random_bool(0.15) {
            self.send("MULTI");
            self.interfere_from(self.other_turn());
            return self.finish_block();
        }

        match self.below(5) {
            0 => {}
            1 => self.interfere_from(self.turn),
            _ => self.interfere_from(self.other_turn()),
        }

        // Some of these end the watch, and the others must not.
        match self.below(20) {
            0 => self.send("UNWATCH"),
            1 => self.reset(),
            2 | 3 => {
                self.send("MULTI");
                self.abandon_block();
            }
            4 => self.send_all(&["MULTI", "NO-SUCH-COMMAND", "EXEC"]),
            5 => self.send_all(&["MULTI", "EXEC"]),
            6 | 7 => self.send_any(&["EXEC", "DISCARD"]),
            8 | 9 => self.send("WATCH KEY"),
            10 => self.send_any(&["WATCH OTHER", "WATCH KEY OTHER"]),
            11..16 => self.send("GET KEY"),
            _ => {}
        }
        self.block();
    }

    /// Lets a connection use a watched key.
    fn interfere_from(&mut self, turn: usize) {
        let watcher = std::mem::replace(&mut self.turn, turn);
        match self.below(8) {
            0 => self.script(),
            // These three kinds of write may leave the value as it was.
            1 => self.send_ordered(&format!("SET KEY {}", self.last_value)),
            // Only the other connection may use a block, because the watcher's EXEC would end its watch.
            2 if turn != watcher => self.send_all(&["MULTI", "INCR KEY", "DECR KEY", "EXEC"]),
            2 => self.send_all(&["INCR KEY", "DECR KEY"]),
            3 => self.send_all(&["SETNX KEY 1", "GETDEL KEY"]),
            _ => {
                let line = self.command();
                self.send_ordered(&line);
            }
        }
        self.turn = watcher;
    }
}
