//! One flaky test for each cause, and one that always fails.

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
    },
    thread,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

static PLUGINS: Mutex<Vec<&str>> = Mutex::new(Vec::new());

fn next_id(last: &AtomicU32) -> u32 {
    let id = last.load(SeqCst) + 1;
    last.store(id, SeqCst);
    id
}

fn unix_seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()
}

fn token_expiry(lifetime: u64) -> u64 {
    unix_seconds() + lifetime
}

fn query_string(parameters: &HashMap<&str, &str>) -> String {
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
    let is_done = Arc::new(AtomicBool::new(false));
    let of_worker = is_done.clone();
    thread::spawn(move || {
        thread::sleep(Duration::from_millis(10));
        of_worker.store(true, SeqCst);
    });

    thread::sleep(Duration::from_millis(250));
    assert!(is_done.load(SeqCst), "the job is not done");
}

#[test]
fn plugins_are_empty() {
    let count = PLUGINS.lock().unwrap().len();
    assert_eq!(count, 0);
}

#[test]
fn plugins_can_register() {
    PLUGINS.lock().unwrap().push("audit");
    assert!(PLUGINS.lock().unwrap().contains(&"audit"));
}

#[test]
fn token_lasts_an_hour() {
    let expiry = token_expiry(3_600);
    assert_eq!(expiry - unix_seconds(), 3_600);
}

#[test]
fn query_has_both_parameters() {
    let parameters = HashMap::from([("page", "2"), ("sort", "name")]);
    assert_eq!(query_string(&parameters), "page=2&sort=name");
}

#[test]
fn price_is_rounded() {
    assert_eq!((19.99_f64 * 100.0) as u64, 1_999);
}
