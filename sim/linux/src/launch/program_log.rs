//! The output of a program, as lines.

use std::collections::VecDeque;

use harness::low_level::text::one_line;

use super::assertions::is_announcement;

/// The maximum length of a line. A longer one is split.
const MAX_LINE_BYTES: usize = 2_000;
/// The number of bytes that the parts of a split line share. A text of up to this length is in one of them.
pub const OVERLAP_BYTES: usize = 200;

/// The number of lines that an error shows.
const LAST_LINES: usize = 12;

/// The number of lines that an error shows of the start of a crash report. A story keeps no more of an error's first lines.
const REPORT_LINES: usize = 3;

/// The words, in lower case, with which the runtimes of common languages report a fatal error. Its stack follows.
const FATAL_WORDS: [&str; 9] = [
    "panic: ",
    "panicked at",
    "fatal error",
    "fatal: ",
    "\"fatal\"",
    "exception in thread",
    "caused by: ",
    "assertion",
    "error: ",
];

#[derive(Default)]
pub struct ProgramLog {
    unfinished: Vec<u8>,
    last: VecDeque<String>,
    /// The latest report of a fatal error. One that ends in a colon continues in the next line.
    last_error: Vec<String>,
    /// The first lines that the program has logged after the signal that has ended it.
    crash_report: Vec<String>,
}

impl ProgramLog {
    /// Adds output, and returns the lines that it completes. With `has_ended` the last needs no line break.
    pub fn extend(&mut self, bytes: &[u8], has_ended: bool) -> Vec<String> {
        let mut lines = Vec::new();
        for byte in bytes.iter().chain(has_ended.then_some(&b'\n')) {
            if *byte != b'\n' {
                self.unfinished.push(*byte);
            }
            if *byte == b'\n' || self.unfinished.len() == MAX_LINE_BYTES {
                let line = plain(&self.unfinished).trim_ascii_end().replace('\t', " ");
                let is_shown = !line.is_empty() && !is_announcement(line.as_bytes());
                lines.extend(is_shown.then(|| one_line(&line).to_string()));
                let kept = if *byte == b'\n' { 0 } else { OVERLAP_BYTES };
                self.unfinished.drain(..self.unfinished.len() - kept);
            }
        }

        for line in &lines {
            self.watch_for_error(line);
        }
        self.last.extend(lines.iter().rev().take(LAST_LINES).rev().cloned());
        self.last.drain(..self.last.len().saturating_sub(LAST_LINES));
        while self.last.iter().skip(1).map(String::len).sum::<usize>() > 2 * MAX_LINE_BYTES {
            self.last.pop_front();
        }
        lines
    }

    /// Takes the start of the output between a fatal signal and the end of the program.
    pub fn set_crash_report(&mut self, bytes: &[u8]) {
        self.crash_report = Self::default().extend(bytes, true);
        self.crash_report.truncate(REPORT_LINES);
    }

    fn watch_for_error(&mut self, line: &str) {
        let lower_case = line.to_ascii_lowercase();
        if matches!(&self.last_error[..], [first] if first.ends_with(':')) {
            self.last_error.push(line.into());
        } else if !line.starts_with(' ')
            && FATAL_WORDS.iter().any(|words| lower_case.contains(words))
        {
            self.last_error = vec![line.into()];
        }
    }

    /// Returns the line that has no line break yet.
    pub fn unfinished(&self) -> String {
        one_line(&plain(&self.unfinished))
    }

    pub fn last_line(&self) -> Option<&str> {
        self.last.back().map(String::as_str)
    }

    /// Returns the last lines. All but the first are indented.
    pub fn tail(&self) -> String {
        Vec::from(self.last.clone()).join("\n  ")
    }

    /// Describes the end of the log, as the last sentence of an error.
    pub fn ending(&self) -> String {
        if self.last.is_empty() {
            return "It has logged nothing".into();
        }

        // A story keeps only a few of the last lines.
        let is_at_end = |line: &String| self.last.iter().rev().take(3).any(|other| other == line);
        if !self.crash_report.iter().all(is_at_end) {
            return format!(
                "Its crash report begins with:\n  {}\nIts log ends with:\n  {}",
                self.crash_report.join("\n  "),
                self.tail()
            );
        }
        if self.last_error.iter().all(is_at_end) {
            return format!("Its log ends with:\n  {}", self.tail());
        }
        format!(
            "Its last error:\n  {}\nIts log ends with:\n  {}",
            self.last_error.join(" "),
            self.tail()
        )
    }
}

/// Returns a line without its color codes.
fn plain(line: &[u8]) -> String {
    console::strip_ansi_codes(&String::from_utf8_lossy(line)).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_joined_across_writes_and_bounded() {
        let mut log = ProgramLog::default();
        assert_eq!(log.extend(b"one\r\n\ntw", false), ["one"]);
        assert_eq!(log.extend(b"o", true), ["two"]);
        assert_eq!(log.extend(&[b'x'; 100 * MAX_LINE_BYTES], false).len(), 111);
        assert_eq!(log.ending().lines().count(), 1 + 3);

        log.extend(&b"short\n".repeat(100), false);
        assert_eq!(log.ending().lines().count(), 1 + LAST_LINES);
    }

    #[test]
    fn ending_has_the_message_of_a_panic_before_its_stack() {
        for message in ["panic: bad index", "thread 'main' panicked at a.rs:1:2:\nbad index"] {
            let mut log = ProgramLog::default();
            log.extend(
                format!("\x1b[31m{message}\x1b[0m\n{}", "main.run()\n\tpanic.go:1\n".repeat(30))
                    .as_bytes(),
                true,
            );
            assert_eq!(log.ending().lines().nth(1).unwrap().trim(), message.replace('\n', " "));
        }
    }

    #[test]
    fn text_survives_the_split_of_its_line() {
        let line = "x".repeat(MAX_LINE_BYTES - 3) + "panic: oops\n";
        let parts = ProgramLog::default().extend(line.as_bytes(), false);
        assert!(parts.iter().any(|part| part.contains("panic:")));
    }
}
