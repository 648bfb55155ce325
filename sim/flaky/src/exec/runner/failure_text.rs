//! The message and the place of a failure, from text of any size that a runner has printed.

use sim_image::host::aliases::PROJECT;

use super::{interface::number_of, report::TestEvent};

const MAX_DETAIL_BYTES: usize = 15 << 10;
const MAX_HEADLINE_BYTES: usize = 500;
/// The starts of the frames of Java's platform and of its libraries of assertions.
const LIBRARY_FRAMES: [&str; 9] = [
    "at java.",
    "at jdk.",
    "at sun.",
    "at junit.",
    "at org.junit.",
    "at org.opentest4j.",
    "at org.assertj.",
    "at org.hamcrest.",
    "at org.mockito.",
];
const LIBRARY_PATHS: [&str; 4] = ["-packages/", "/lib/python", "node_modules/", "node:"];

/// The start of the text that describes a failure.
#[derive(Default)]
pub(super) struct FailureText {
    details: String,
}

impl FailureText {
    pub(super) fn push(&mut self, text: &str) {
        self.details += start_of(text, MAX_DETAIL_BYTES - self.details.len());
    }

    pub(super) fn push_line(&mut self, line: &str) {
        self.push(line);
        self.push("\n");
    }

    /// Returns a message that starts with the first line of `headline`, or else with that of the text.
    pub(super) fn message(&self, headline: &str) -> String {
        let details = self.details.trim();
        let mut lines = headline.lines().chain(details.lines()).map(str::trim);
        let first = lines.find(|line| !line.is_empty()).unwrap_or("failed");

        let first = start_of(first, MAX_HEADLINE_BYTES);
        let rest = details.strip_prefix(first).unwrap_or(details).trim_start_matches('\n');
        format!("{first}\n{rest}").trim_end().into()
    }

    pub(super) fn event(&self, test: String, headline: &str) -> TestEvent {
        let place = self.details.lines().find_map(place_in).map(String::from);
        TestEvent::Failed { test, message: self.message(headline), place }
    }
}

pub(super) fn start_of(text: &str, max_bytes: usize) -> &str {
    &text[..text.floor_char_boundary(max_bytes)]
}

/// Returns the first `file:line` of a line, unless that is in a library.
pub(super) fn place_in(line: &str) -> Option<&str> {
    let line = line.trim();
    if LIBRARY_FRAMES.iter().any(|start| line.starts_with(start))
        || LIBRARY_PATHS.iter().any(|part| line.contains(part))
    {
        return None;
    }

    line.split([' ', '\t', '(', ')', '[', ']', ',', '\'', '"']).find_map(|word| {
        let word = word.strip_prefix("file://").unwrap_or(word);
        let word =
            word.strip_prefix(PROJECT).and_then(|rest| rest.strip_prefix('/')).unwrap_or(word);
        let mut parts = word.split(':');
        let path = parts.next()?;
        let number = parts.next().filter(|number| number_of(number).is_some())?;

        // An address such as `127.0.0.1:80` has no such extension.
        let (_, extension) = path.rsplit_once('.')?;
        let is_source = extension.starts_with(|letter: char| letter.is_ascii_alphabetic());
        is_source.then(|| &word[..path.len() + 1 + number.len()])
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn place_is_in_the_own_code() {
        for (line, place) in [
            ("\tat a.PoolTest.takes(PoolTest.java:5)", Some("PoolTest.java:5")),
            ("\tat org.junit.Assert.fail(Assert.java:89)", None),
            ("t: /sim-host/project/t.c:4: main: Assertion `x' failed.", Some("t.c:4")),
            ("at f (file:///sim-host/project/a/b.js:3:14)", Some("a/b.js:3")),
            ("cannot reach 127.0.0.1:80 at 12:30", None),
        ] {
            assert_eq!(place_in(line), place, "{line}");
        }
    }
}
