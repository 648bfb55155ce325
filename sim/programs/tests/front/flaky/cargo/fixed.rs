//! The tests of `flaky.rs`, repaired.

use std::{
    collections::BTreeMap,
    sync::{
        atomic::{AtomicU32, Ordering::SeqCst},
        mpsc,
    },
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

#[derive(Default)]
struct Registry {
    plugins: Vec<&'static str>,
}

fn next_id(last: &AtomicU32) -> u32 {
    last.fetch_add(1, SeqCst) + 1
}

fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

fn token_expiry(lifetime: u64) -> u64 {
    unix_seconds() + lifetime
}

fn query_string(parameters: &BTreeMap<&str, &str>) -> String {
    let pairs: Vec<_> = parameters.iter().map(|(key, value)| format!("{key}={value}")).collect();
    pairs.join("&")
}

#[test]
fn ids_are_unique() {
    let last = AtomicU32::new(0);
    thread::scope(|scope| {
        let first = scope.spawn(|| next_id(&last));
        let second = scope.spawn(|| next_id(&last));
        assert_ne!(first.join().unwrap(), second.join().unwrap());
    });
}

#[test]
fn job_is_done() {
    let (done, is_done) = mpsc::channel();
    thread::spawn(move || {
        thread::sleep(Duration::from_millis(10));
        done.send(()).unwrap();
    });

    is_done.recv().expect("the job is not done");
}

#[test]
fn plugins_are_empty() {
    assert_eq!(Registry::default().plugins.len(), 0);
}

#[test]
fn plugins_can_register() {
    let mut registry = Registry::default();
    registry.plugins.push("audit");
    assert!(registry.plugins.contains(&"audit"));
}

#[test]
fn token_lasts_an_hour() {
    let before = unix_seconds();
    let expiry = token_expiry(3_600);
    assert!((before..=unix_seconds()).contains(&(expiry - 3_600)));
}

#[test]
fn query_has_both_parameters() {
    let parameters = BTreeMap::from([("page", "2"), ("sort", "name")]);
    assert_eq!(query_string(&parameters), "page=2&sort=name");
}

#[test]
fn price_is_rounded() {
    assert_eq!((19.99_f64 * 100.0).round() as u64, 1_999);
}
