//! `go test` in an image, where Go itself runs in each run.
//!
//! It names a package only after that package's tests, so their results wait for that line, and no test has a begin.

use super::{
    go_output::VerboseReader,
    interface::{Instrumentation, Invocation},
    report::{Reader, Stream, TestEvent},
    tool::is_flag,
};
use crate::exec::outcome::Ending;

/// They name each test, bypass the cache of results, and run one package at a time.
const FLAGS: [&str; 3] = ["-v", "-count=1", "-p=1"];
const REPLACED_SWITCHES: [&str; 4] = ["-failfast", "--failfast", "-json", "--json"];
/// The number of results of one package.
const MAX_RESULTS: usize = 20_000;

/// `first_flag` is the position among the arguments at which a flag of `test` can be added.
pub(super) fn instrument(invocation: &Invocation, first_flag: usize) -> Instrumentation {
    let (head, rest) = invocation.arguments.split_at(first_flag);
    let mut arguments = [head, &FLAGS.map(String::from)].concat();
    arguments.extend(rest.iter().filter(|word| !is_flag(word, &REPLACED_SWITCHES)).cloned());

    Instrumentation {
        arguments,
        variables: Vec::new(),
        files: Vec::new(),
        report_path: None,
        reader: Box::new(PackageReader::default()),
    }
}

#[derive(Default)]
struct PackageReader {
    tests: VerboseReader,
    results: Vec<TestEvent>,
}

impl Reader for PackageReader {
    fn read_line(&mut self, stream: Stream, line: &str, events: &mut Vec<TestEvent>) {
        if stream == Stream::Stderr {
            return;
        }

        let mut read = Vec::new();
        let is_own = |verdict| verdict == "FAIL" || verdict == "ok  " && self.tests.is_idle();
        let verdict = line.split_once('\t').filter(|(verdict, _)| is_own(*verdict));
        let Some((verdict, rest)) = verdict else {
            // Go joins the two outputs of a test program.
            self.tests.read_line(Stream::Stderr, line, &mut read);
            self.tests.read_line(Stream::Stdout, line, &mut read);
            return self.keep(read);
        };

        let ending = Ending::Exited(u8::from(verdict == "FAIL"));
        std::mem::take(&mut self.tests).finish(&ending, &[], &mut read);
        self.keep(read);

        let package = rest.split(['\t', ' ']).next().unwrap_or(rest);
        let is_failure = |event: &TestEvent| matches!(event, TestEvent::Failed { .. });
        if !ending.is_success() && !self.results.iter().any(is_failure) {
            events.push(TestEvent::Error {
                message: format!("{package} has failed outside its tests"),
            });
        }
        if self.results.len() == MAX_RESULTS {
            let message = format!("only {MAX_RESULTS} tests of {package} are checked");
            events.push(TestEvent::Error { message });
        }

        let prefix = format!("{package}::");
        events.extend(self.results.drain(..).map(|event| event.with_prefix(&prefix)));
    }
}

impl PackageReader {
    fn keep(&mut self, events: Vec<TestEvent>) {
        let results = events.into_iter().filter_map(|event| match event {
            TestEvent::Begin { .. } | TestEvent::End { .. } => None,
            // The other packages still run, and no run could select the rest of this one.
            TestEvent::Crashed { test, message, place } => {
                Some(TestEvent::Failed { test, message, place })
            }
            result => Some(result),
        });
        self.results.extend(results.take(MAX_RESULTS - self.results.len()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_have_the_names_of_their_packages() {
        const OUTPUT: &str = "=== RUN   TestA\n--- PASS: TestA (0.00s)\nPASS\nok  \tshop/a\t0.002s
=== RUN   TestA\npanic: boom\nFAIL\tshop/b\t0.004s\nFAIL\tshop/c [build failed]\nFAIL";

        let mut reader = PackageReader::default();
        let mut events = Vec::new();
        for line in OUTPUT.lines() {
            reader.read_line(Stream::Stdout, line, &mut events);
        }

        let test = "shop/b::TestA".into();
        let expected = [
            TestEvent::Passed { test: "shop/a::TestA".into() },
            TestEvent::Failed { test, message: "panic: boom".into(), place: None },
            TestEvent::Error { message: "shop/c has failed outside its tests".into() },
        ];
        assert_eq!(events, expected);
    }
}
