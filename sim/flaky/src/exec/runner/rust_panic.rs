//! The failure in the output of a test of Rust.
//!
//! That output may have several panics: some that the test has caught, one of a worker, and the test's own, which perhaps only passes
//! on the worker's. The failure is the last one up to the test's own that does not pass on another.

use super::{report::TestEvent, tool::bounded_message};

/// The parts of the messages with which a thread passes on the panic of another.
const RELAYS: [&str; 4] =
    ["Any { .. }", "a scoped thread panicked", "JoinError::Panic", "PoisonError"];
/// The starts of the lines that follow the message of a panic.
const TRAILERS: [&str; 2] = ["note: run with `RUST_BACKTRACE", "stack backtrace:"];

struct Panic<'a> {
    thread: &'a str,
    /// The file and the line.
    place: &'a str,
    lines: Vec<&'a str>,
}

/// Returns the event of a failed test. `note` is the cause that the harness gives, such as a missing panic.
pub(super) fn failure_of(test: String, output: &str, note: Option<&str>) -> TestEvent {
    let panics = panics_in(output);
    let own = panics.iter().rposition(|panic| panic.thread == test);
    let earlier = &panics[..own.map_or(panics.len(), |own| own + 1)];
    let cause = earlier.iter().rfind(|panic| !is_relay(panic)).or(earlier.last());

    // A test that returns an error has no panic of its own.
    let error = output.lines().rfind(|line| line.starts_with("Error: ")).filter(|_| own.is_none());
    let cause = cause.filter(|_| error.is_none());

    let message = match (note.or(error), cause) {
        (Some(message), _) => message.into(),
        (None, Some(panic)) => panic.lines.join("\n"),
        (None, None) => format!("the test has failed without a panic\n{output}"),
    };
    let place = cause.map(|panic| panic.place.into());
    TestEvent::Failed { test, message: bounded_message(&message), place }
}

fn panics_in(output: &str) -> Vec<Panic<'_>> {
    let mut panics: Vec<Panic<'_>> = Vec::new();
    let mut is_in_message = false;
    for line in output.lines() {
        if let Some(panic) = panic_at(line) {
            panics.push(panic);
            is_in_message = true;
        } else if TRAILERS.iter().any(|trailer| line.starts_with(trailer)) {
            is_in_message = false;
        } else if is_in_message && let Some(panic) = panics.last_mut() {
            panic.lines.push(line);
        }
    }
    panics
}

/// Reads a line such as `thread 'a' (1002) panicked at src/a.rs:3:5:`.
fn panic_at(line: &str) -> Option<Panic<'_>> {
    let (thread, location) = line.split_once("thread '")?.1.split_once(" panicked at ")?;
    let (thread, _) = thread.rsplit_once('\'')?;
    let (place, _column) = location.strip_suffix(':')?.rsplit_once(':')?;
    Some(Panic { thread, place, lines: Vec::new() })
}

fn is_relay(panic: &Panic<'_>) -> bool {
    panic.lines.first().is_some_and(|line| RELAYS.iter().any(|relay| line.contains(relay)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failure_is_the_panic_that_has_ended_the_test() {
        const WORKER: &str =
            "thread '<unnamed>' (9) panicked at a.rs:1:1:\nworker\nstack backtrace:\n  0: f\n";
        const JOIN: &str = "thread 't' panicked at a.rs:2:1:\nan `Err` value: Any { .. }\n";
        const OWN: &str = "\nthread 't' panicked at a.rs:3:1:\nown\n  left: 1\n";

        for (output, message, place) in [
            ([WORKER, JOIN], "worker", Some("a.rs:1")),
            ([WORKER, OWN], "own\n  left: 1", Some("a.rs:3")),
            ([OWN, WORKER], "own\n  left: 1", Some("a.rs:3")),
            ([WORKER, "Error: Timeout\n"], "Error: Timeout", None),
        ] {
            let place = place.map(String::from);
            let expected = TestEvent::Failed { test: "t".into(), message: message.into(), place };
            assert_eq!(failure_of("t".into(), &output.concat(), None), expected);
        }
    }
}
