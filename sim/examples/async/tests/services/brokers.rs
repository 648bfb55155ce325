//! Brokers that share a bucket, under producers that retry.

use async_example::brokers::{
    BatchSize, Broker, Bucket, EARLY_ACKNOWLEDGEMENT, NO_DEDUPLICATION, NO_FENCING, producer,
};
use harness::{Role, Roles, Sim, service::Async, workload::Log};

use crate::{minimal_failure, requests};

fn cluster() -> Sim<Roles> {
    Sim::cluster()
        .role(Role::<Async<Bucket>>::new("bucket", 1..=1).reliable())
        .role(Role::<Async<Broker>>::new("broker", 2..=3))
        .config_with(|random| BatchSize(random.random_range(1..=4)))
        .own_clients(Log::default(), producer)
}

#[track_caller]
fn assert_found(bug: &'static str, anomaly: &str) {
    let failure = minimal_failure(cluster().flag(bug));
    assert_eq!(failure.violation.property, anomaly);
    assert!(requests(&failure) <= 6, "{failure}");
}

#[test]
fn fencing_and_deduplication_keep_the_log_intact() {
    cluster().seeds(25).reaches("a retry is recognized").reaches("a zombie is fenced").check();
}

#[test]
fn early_acknowledgement_loses_an_entry() {
    assert_found(EARLY_ACKNOWLEDGEMENT, "lost entry");
}

#[test]
fn retry_without_deduplication_duplicates_an_entry() {
    assert_found(NO_DEDUPLICATION, "duplicate entry");
}

#[test]
fn zombie_without_fencing_overwrites_an_entry() {
    assert_found(NO_FENCING, "lost entry");
}
