//! Systems that do not work although they never give a wrong answer, each beside a twin that does.

#![allow(clippy::print_stdout, reason = "the test runner captures the output")]

mod convergence;
mod findings;
mod fuzzing;
mod gray_failures;
mod refusals;
mod runaway;
mod vacuity;

use std::{fmt::Debug, hash::Hash, time::Duration};

use harness::{Exploration, Failure, Model, Node, Sim, Summary};
use tempfile::tempdir;

/// On a busy machine the default may expire before the limit that a test is about.
const STEP_TIMEOUT: Duration = Duration::from_secs(600);

fn sim<N: Node>(configure: impl FnOnce(Sim<N>) -> Sim<N>) -> Result<Summary, Box<Failure>> {
    let dir = tempdir().unwrap();
    configure(Sim::new().directory(dir.path()).step_timeout(STEP_TIMEOUT)).run()
}

fn model<N>(configure: impl FnOnce(Model<N>) -> Model<N>) -> Result<Exploration, Box<Failure>>
where
    N: Node + Clone + Eq + Hash + Send + Sync,
    N::Message: Eq + Hash + Send + Sync,
    N::Record: Eq + Hash + Send + Sync,
{
    let dir = tempdir().unwrap();
    configure(Model::new().directory(dir.path()).step_timeout(STEP_TIMEOUT)).run()
}

#[track_caller]
fn assert_fails(
    result: Result<impl Debug, Box<Failure>>,
    property: &str,
    text: &str,
) -> Box<Failure> {
    let failure = result.expect_err("the test fails");
    println!("{failure}\n");
    assert_eq!(failure.violation.property, property);
    assert!(failure.violation.what.contains(text), "expected {text:?}");
    failure
}

/// Like [`assert_fails`], and requires a story that fits a screen.
#[track_caller]
fn assert_story(
    result: Result<impl Debug, Box<Failure>>,
    property: &str,
    text: &str,
) -> Box<Failure> {
    let failure = assert_fails(result, property, text);
    assert!(failure.story.is_some());
    assert!(failure.to_string().lines().count() <= 60);
    failure
}
