//! The report with which Go's runtime ends a program: a panic or a fatal error, and then the stacks of goroutines.

use super::{
    report::TestEvent,
    tool::{MAX_MESSAGE_BYTES, bounded_message},
};

const HEADLINE_STARTS: [&str; 2] = ["panic: ", "fatal error: "];
/// The files that show where the library of Go is, if a stack has them.
const LIBRARY_FILES: [&str; 2] = ["testing/testing.go:", "runtime/panic.go:"];

#[derive(Default)]
pub(super) struct Crash {
    /// The start of the latest report. It is empty without one.
    text: String,
}

impl Crash {
    pub(super) fn read_line(&mut self, line: &str) {
        let is_headline = HEADLINE_STARTS.iter().any(|start| line.starts_with(start));
        if is_headline {
            self.text.clear();
        }

        let is_open = is_headline || !self.text.is_empty();
        if is_open && self.text.len() < MAX_MESSAGE_BYTES {
            self.text.push_str(line);
            self.text.push('\n');
        }
    }

    /// Returns whether the package `testing` has caught the panic, and so has reported its test as failed.
    pub(super) fn follows_result(&self) -> bool {
        self.text.contains("testing.tRunner.func") || self.text.contains(" [recovered")
    }

    /// Returns the failure of the first suspect in the stacks, or else of the only one.
    pub(super) fn failure_among(&self, suspects: &[&String]) -> Option<TestEvent> {
        let mut lines = self.text.lines();
        let headline = lines.next()?;

        let suspect_in = |line: &str| {
            let mut names = line.split(['.', '(', ' ']).skip(1);
            names.find_map(|name| suspects.iter().find(|suspect| **suspect == name))
        };
        let only = suspects.first().filter(|_| suspects.len() == 1);
        let test = lines.clone().find_map(suspect_in).or(only)?;

        // The package `testing` recovers from a panic, reports the test, and panics again.
        let headline = headline.split(" [recovered").next().unwrap_or(headline);
        let is_detail = |line: &&str| !line.is_empty() && !line.starts_with("goroutine ");
        let details = Vec::from_iter(lines.filter(is_detail)).join("\n");

        let message = bounded_message(&format!("{headline}\n{details}"));
        Some(TestEvent::Crashed { test: (*test).clone(), message, place: self.place() })
    }

    /// Returns the first frame outside Go's library, without its directory, as in a log.
    fn place(&self) -> Option<String> {
        let frames = self.text.lines().filter_map(|line| {
            let frame = line.strip_prefix('\t')?;
            let place = frame.split(" +0x").next()?;
            place.contains(".go:").then_some(place)
        });

        let library_of = |place: &'_ str| LIBRARY_FILES.iter().find_map(|file| place.find(file));
        let library = frames.clone().find_map(|place| Some(&place[..library_of(place)?]));

        // With `-trimpath` the library has no directory, and only a test's own file is certain.
        let is_own = |place: &&str| match library {
            Some("") => place.contains("_test.go:"),
            Some(library) => !place.starts_with(library) && !place.contains("_testmain.go:"),
            None => true,
        };
        frames.clone().find(is_own)?.rsplit('/').next().map(String::from)
    }
}
