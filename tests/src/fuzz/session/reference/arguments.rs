//! Draws the words of a command from the description of its arguments in the command table.

use arbitrary::Unstructured;
use kv::resp::table::spec::{Argument, CommandSpec};

/// The start of the controlled clock, and the origin of absolute expiry times: a date in 2096.
pub const EPOCH_MS: i64 = 4_000_000_000_000;

const MAX: &str = "9223372036854775807";
const MIN: &str = "-9223372036854775808";

/// The circumstances in which a sequence runs. The default is an empty server on a controlled clock.
#[derive(Clone, Copy, Default)]
pub struct Setup<'a> {
    pub key_prefix: &'a str,
    /// On a real clock, the only TTL that ends during a run, in milliseconds. It must outlast the pipelines up to the next
    /// delay, and that delay must outlast it. Other TTLs differ so much that their order does not depend on timing.
    pub short_ttl_ms: Option<i64>,
}

/// The source of a sequence's choices. Once its input is exhausted, it takes the first of each.
pub struct Source<'a> {
    pub input: Unstructured<'a>,
    /// The number of the key that most commands of this step use.
    pub focus: usize,
    /// Whether the short TTL is in use. The order of two would depend on timing.
    pub has_short_ttl: bool,
    /// Whether the command is queued, so that it may run after a later delay.
    pub is_queued: bool,
    setup: Setup<'a>,
    long_ttls: i64,
}

impl<'a> Source<'a> {
    pub fn new(setup: Setup<'a>) -> Self {
        let input = Unstructured::new(&[]);
        Self { input, focus: 0, has_short_ttl: false, is_queued: false, setup, long_ttls: 0 }
    }

    pub fn below(&mut self, bound: usize) -> usize {
        self.input.choose_index(bound).expect("there is a choice")
    }

    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len())]
    }

    pub fn key_numbered(&self, number: usize) -> String {
        let prefix = self.setup.key_prefix;
        match number {
            0 => prefix.into(),
            1 => format!("{prefix}{{1}}a"),
            _ => format!("{prefix}{{{}}}k{number}", number % 3),
        }
    }

    pub fn key(&mut self) -> String {
        let number = match self.below(256) {
            0..224 => self.focus,
            near @ 224..252 => near % 6,
            _ => self.below(2_000),
        };
        self.key_numbered(number)
    }

    pub fn value(&mut self) -> String {
        match self.below(16) {
            0..6 => "1".into(),
            6 | 7 => String::new(),
            8..13 => {
                self.pick(&["0", "-1", "10", "1.5", "01", "+1", " 1", "a\r\nb", MAX, MIN]).into()
            }
            13 => "é".repeat(170 + self.below(31)),
            14 => "v".repeat(43 + self.below(4)),
            _ => format!("v{}", self.below(256)),
        }
    }

    /// Draws a command that is not a script. A few have a word too few or too many, or a second set of options.
    pub fn command(&mut self, spec: &CommandSpec) -> Vec<String> {
        let variant = self.below(32);
        let name = if variant % 4 == 1 { spec.name.into() } else { spec.name.to_uppercase() };
        let mut words: Vec<String> = name.split('|').map(String::from).collect();
        for argument in spec.arguments.iter() {
            self.occurrences(argument, &mut words);
        }
        match variant {
            26..30 => {
                for option in spec.arguments.iter().filter(|argument| argument.is_optional) {
                    self.occurrences(option, &mut words);
                }
            }
            30 => drop(words.pop()),
            31 => words.push(format!("{}extra", self.setup.key_prefix)),
            _ => {}
        }
        words
    }

    fn occurrences(&mut self, argument: &Argument, words: &mut Vec<String>) {
        if argument.is_optional && self.below(2) == 0 {
            return;
        }
        self.argument(argument, words);
        if argument.is_multiple {
            let focus = self.focus;
            for _ in 0..self.pick(&[0, 0, 0, 0, 1, 1, 2, 5]) {
                self.focus = self.below(6);
                self.argument(argument, words);
            }
            self.focus = focus;
        }
    }

    fn argument(&mut self, argument: &Argument, words: &mut Vec<String>) {
        if let Some(token) = argument.token {
            let is_lowercase = words[0].starts_with(char::is_lowercase);
            words.push(if is_lowercase { token.to_lowercase() } else { token.into() });
        }
        let word = match (argument.kind, argument.name) {
            ("pure-token", _) => return,
            ("block", _) => {
                return argument.parts.iter().for_each(|part| self.occurrences(part, words));
            }
            ("oneof", _) => {
                let part = self.pick(argument.parts);
                return self.argument(&part, words);
            }
            ("key", _) => self.key(),
            ("string", _) => self.value(),
            ("integer", "seconds") => self.ttl(1_000),
            ("integer", "milliseconds") => self.ttl(1),
            ("unix-time", "unix-time-seconds") => self.expiry_time(1_000),
            ("unix-time", "unix-time-milliseconds") => self.expiry_time(1),
            ("integer", _) => self
                .pick(&[
                    "0", "0", "0", "1", "1", "-1", "2", "-3", "199", "200", "01", "z", MAX, MIN,
                ])
                .into(),
            ("double", _) => self
                .pick(&["0", "1", "0.1", "-1.5", "2e3", "1e30", "-1e-30", "inf", "nan", ""])
                .into(),
            other => panic!("the generator lacks the argument {other:?} of {}", words[0]),
        };
        words.push(word);
    }

    fn ttl(&mut self, unit_ms: i64) -> String {
        match (self.below(8), self.setup.short_ttl_ms) {
            (7, _) => self.pick(&["0", "-1", "1.5", MAX, MIN]).into(),
            (choice, None) => [1, 2, 100, 499, 500, 1_000, 1_500][choice].to_string(),
            (0..4, Some(short)) if unit_ms == 1 && !self.has_short_ttl && !self.is_queued => {
                self.has_short_ttl = true;
                short.to_string()
            }
            (choice, Some(_)) => {
                self.long_ttls += 1;
                ((choice as i64 * 100_000 + self.long_ttls) * 1_000_000 / unit_ms).to_string()
            }
        }
    }

    fn expiry_time(&mut self, unit_ms: i64) -> String {
        match self.below(8) {
            6 => "1".into(),
            7 => self.pick(&["0", "-1", "z", MIN]).into(),
            choice => (EPOCH_MS / unit_ms + [0, 1, 2, 500, 1_000, 200_000][choice]).to_string(),
        }
    }
}
