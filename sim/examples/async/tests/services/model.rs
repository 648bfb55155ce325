//! `Model` explores a service by replay.

use harness::{
    Model,
    service::{Env, Refusal, Replayed, Service},
    specs::{
        Counter,
        CounterRequest::{self, Increment, Read},
    },
};

use crate::tutorial::Server;

fn model() -> Model<Replayed<Server>> {
    Model::new().nodes(2).request(2, Increment).request(2, Read)
}

#[test]
fn retry_is_found_and_replayed_in_the_simulation() {
    let directory = tempfile::tempdir().unwrap();
    let failure = model().timeouts(1).directory(directory.path()).run().unwrap_err();
    println!("{failure}");
    assert_eq!(failure.violation.property, "linearizability");
    assert!(failure.story.is_some(), "{failure}");
}

#[test]
fn duplicate_call_is_served_once() {
    model().duplicates(2).check();
}

#[test]
fn answer_from_before_a_crash_completes_no_new_call() {
    model().flag("fixed").timeouts(1).crashes(1).check();
}

#[test]
fn seeds_differ_after_a_crash() {
    let model =
        Model::<Replayed<Server>>::new().nodes(2).request(2, Increment).request(2, Increment);
    model.flag("fixed").crashes(1).check();
}

/// A node whose responses come from outside the harness.
struct Unseeded(Env<Self>);

impl Service for Unseeded {
    type Call = ();
    type Answer = ();
    type Record = u64;
    type Spec = Counter;

    async fn start(env: Env<Self>, _: Vec<u64>) -> Self {
        Self(env)
    }

    async fn request(&self, _: CounterRequest) -> Result<u64, Refusal> {
        self.0.append(rand::random());
        Ok(0)
    }
}

#[test]
fn replay_that_differs_is_nondeterminism() {
    let directory = tempfile::tempdir().unwrap();
    let model =
        Model::<Replayed<Unseeded>>::new().nodes(1).request(1, Read).directory(directory.path());
    assert_eq!(model.run().unwrap_err().violation.property, "determinism");
}
