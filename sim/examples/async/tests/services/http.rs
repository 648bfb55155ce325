//! hyper's client and server on the harness's streams.

use async_example::counter::{HttpCounter, NEW_KEY_FOR_RETRY};
use harness::{Sim, service::Async};

use crate::{assert_same_logs_in_another_process, minimal_failure, requests};

#[test]
fn retries_with_an_idempotency_key_are_safe() {
    Sim::<Async<HttpCounter>>::new().seeds(40).reaches("a retry is recognized").check();
}

#[test]
fn retry_with_a_new_key_is_found() {
    let failure = minimal_failure(Sim::<Async<HttpCounter>>::new().flag(NEW_KEY_FOR_RETRY));
    assert_eq!(failure.violation.property, "linearizability");
    assert!(requests(&failure) <= 5);
    assert!(failure.story.unwrap().contains("\"POST /"), "the story shows the requests");
}

#[test]
fn seeds_give_the_same_logs_in_another_process() {
    assert_same_logs_in_another_process(Sim::<Async<HttpCounter>>::new());
}
