//! Decodes any bytes into a bounded sequence of pipelines.

use std::{fmt, mem, sync::LazyLock};

use arbitrary::Unstructured;
use kv::resp::table::{COMMANDS, spec::CommandSpec};

use super::{
    arguments::{Setup, Source},
    script::{DIGEST, SOURCE},
};

/// Each step has its own bytes, so that changing one of them shifts no choice of another step.
pub const STEP_BYTES: usize = 32;
const MAX_STEPS: usize = 128;
/// The number of steps that may have hundreds of keys or commands.
const MAX_BULK_STEPS: usize = 4;
/// The last is more than half of `--gc-grace`, after which a result gets a new timestamp.
const DELAYS_MS: [i64; 8] = [1, 2, 100, 500, 1_000, 1_001, 100_000, 13 * 3_600_000];

/// The commands whose keys have fixed positions.
static KEY_COMMANDS: LazyLock<Vec<&CommandSpec>> = LazyLock::new(|| {
    let all = COMMANDS.iter().flat_map(|spec| [spec].into_iter().chain(spec.subcommands));
    all.filter(|spec| spec.keys.is_some()).collect()
});

/// Commands that a connection sends together, once all earlier ones have been answered.
pub struct Pipeline {
    /// The time that passes before it.
    pub delay_ms: i64,
    pub connection: usize,
    pub commands: Vec<Vec<String>>,
}

impl Pipeline {
    pub fn encode(&self) -> Vec<u8> {
        let mut text = String::new();
        for words in &self.commands {
            text += &format!("*{}\r\n", words.len());
            text.extend(words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())));
        }
        text.into()
    }
}

impl fmt::Display for Pipeline {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(out, "connection {}, after {} ms:", self.connection, self.delay_ms)?;
        for (index, words) in self.commands.iter().enumerate() {
            let words = words.iter().map(|word| if word == SOURCE { "script.lua" } else { word });
            writeln!(out, "{index:4} {:?}", Vec::from_iter(words))?;
        }
        Ok(())
    }
}

pub fn decode(data: &[u8], setup: Setup<'_>) -> Vec<Pipeline> {
    let mut generator = Generator {
        source: Source::new(setup),
        pipelines: Vec::new(),
        turn: 0,
        delay_ms: None,
        is_in_block: [false; 2],
        has_loaded_script: [false; 2],
        bulk_steps: 0,
    };
    for bytes in data.chunks(STEP_BYTES).take(MAX_STEPS) {
        generator.source.input = Unstructured::new(bytes);
        generator.step();
    }
    generator.read_back();
    generator.pipelines
}

struct Generator<'a> {
    source: Source<'a>,
    pipelines: Vec<Pipeline>,
    /// The connection that sends the next command.
    turn: usize,
    /// The delay before the next command, if that starts a pipeline.
    delay_ms: Option<i64>,
    is_in_block: [bool; 2],
    has_loaded_script: [bool; 2],
    bulk_steps: usize,
}

impl Generator<'_> {
    fn step(&mut self) {
        let kind = self.source.below(256);
        self.turn = self.source.pick(&[0, 0, 0, 1]);
        self.source.focus = self.source.pick(&[0, 0, 0, 0, 1, 1, 2, 4]);
        match kind {
            128..160 => self.watched_block(),
            160..176 => self.block(),
            176..188 => self.script(),
            188..208 => {
                let name = self
                    .source
                    .pick(&["MULTI", "EXEC", "EXEC", "DISCARD", "UNWATCH", "RESET", "PING"]);
                self.send(&[name]);
            }
            208..220 if !self.is_in_block[self.turn] => {
                let version = self.source.pick(&["3", "3", "2"]);
                self.send(&["HELLO", version]);
            }
            220..238 => self.delay(),
            238..248 => _ = self.delay_ms.get_or_insert(0),
            248..251 => {
                let text = self.source.value();
                self.send(&["ECHO", &text]);
            }
            251..254 => self.send(&["NOPE", "a"]),
            254 if self.bulk_steps < MAX_BULK_STEPS => self.many_keys(),
            255 if self.bulk_steps < MAX_BULK_STEPS => self.many_commands(),
            _ => self.command(),
        }
    }

    fn send(&mut self, words: &[&str]) {
        self.push(words.iter().map(ToString::to_string).collect());
    }

    fn push(&mut self, words: Vec<String>) {
        match &*words[0] {
            "MULTI" => self.is_in_block[self.turn] = true,
            "EXEC" | "DISCARD" | "RESET" => self.is_in_block[self.turn] = false,
            _ => {}
        }
        match (self.pipelines.last_mut(), self.delay_ms.take()) {
            (Some(last), None) if last.connection == self.turn => last.commands.push(words),
            (_, delay_ms) => self.pipelines.push(Pipeline {
                delay_ms: delay_ms.unwrap_or(0),
                connection: self.turn,
                commands: vec![words],
            }),
        }
    }

    fn delay(&mut self) {
        *self.delay_ms.get_or_insert(0) += self.source.pick(&DELAYS_MS);
        self.source.has_short_ttl = false;
    }

    fn draw_command(&mut self) -> Vec<String> {
        // SET gets the spare choices, because it has the most options and gives the other commands a value.
        let spec = KEY_COMMANDS.get(self.source.below(KEY_COMMANDS.len() * 5 / 4)).copied();
        self.source.is_queued = self.is_in_block[self.turn];
        self.source.command(spec.or_else(|| CommandSpec::named(b"set")).expect("SET exists"))
    }

    fn command(&mut self) {
        let words = self.draw_command();
        self.push(words);
    }

    fn block(&mut self) {
        self.send(&["MULTI"]);
        for _ in 0..self.source.below(4) {
            self.command();
        }
        self.send(&["EXEC"]);
    }

    /// Sends WATCH and a block, with something in between that may count as a write.
    fn watched_block(&mut self) {
        self.send(&["WATCH", &self.source.key_numbered(self.source.focus)]);
        let watcher = mem::replace(&mut self.turn, self.source.below(2));
        match self.source.below(8) {
            0..5 => self.command(),
            5 => self.block(),
            6 => self.script(),
            _ => self.delay(),
        }
        self.turn = watcher;
        self.block();
    }

    fn script(&mut self) {
        let name = self.source.pick(&[
            "EVAL",
            "EVAL",
            "EVAL",
            "EVALSHA",
            "EVALSHA",
            "EVAL_RO",
            "EVALSHA_RO",
        ]);
        let variant = self.source.below(16);
        let unknown = "0".repeat(DIGEST.len());
        let script = if !name.contains("SHA") {
            SOURCE
        } else if variant == 15 || self.is_in_block[self.turn] {
            &unknown
        } else {
            if !mem::replace(&mut self.has_loaded_script[self.turn], true) {
                self.send(&["SCRIPT", "LOAD", SOURCE]);
            }
            DIGEST
        };
        let keys = match variant {
            13 => 0,
            14 => 2,
            _ => 1,
        };
        let mut words = vec![name.into(), script.into(), keys.to_string()];
        words.extend((0..keys).map(|_| self.source.key()));
        words.push(self.source.pick(&["all", "all", "all", "last", "refuse", "raise"]).into());
        for _ in 0..=self.source.below(3) {
            let function = self.source.pick(&["pcall", "call"]);
            let command = self.draw_command();
            words.extend([function.into(), command.len().to_string()]);
            words.extend(command);
        }
        self.push(words);
    }

    /// Sends enough keys to exceed the limit on requests in flight.
    fn many_keys(&mut self) {
        self.bulk_steps += 1;
        let name = self.source.pick(&["MSET", "MGET", "DEL", "UNLINK", "EXISTS"]);
        let first = self.source.below(256);
        let count = 60 * (1 + self.source.below(15));
        let mut words = vec![name.into()];
        let value = (name == "MSET").then(|| self.source.value());
        for number in first..first + count {
            words.push(self.source.key_numbered(number));
            words.extend(value.clone());
        }
        self.push(words);
    }

    /// Repeats a few commands often enough to fill a batch.
    fn many_commands(&mut self) {
        self.bulk_steps += 1;
        let repeats = self.source.pick(&[5, 20, 70, 300]);
        let commands = 1 + self.source.below(2);
        let bytes = self.source.input.peek_bytes(self.source.input.len()).unwrap_or_default();
        for _ in 0..repeats {
            self.source.input = Unstructured::new(bytes);
            for _ in 0..commands {
                self.command();
            }
        }
    }

    /// Reads the most used keys, to expose a wrong write that no later command has seen.
    fn read_back(&mut self) {
        if self.is_in_block[self.turn] {
            self.send(&["EXEC"]);
        }
        for number in 0..6 {
            let key = self.source.key_numbered(number);
            self.send(&["GET", &key]);
            self.send(&["PEXPIRETIME", &key]);
        }
    }
}
