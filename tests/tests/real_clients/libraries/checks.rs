//! Checks one Rust library: `libraries LIBRARY URL URL URL`. `libraries.rs` describes the output.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::SeqCst},
    },
    time::{Duration, Instant},
};

use fred::prelude::{Client, ClientLike as _, Config};
use rslock::{LockError, LockManager};
use time::OffsetDateTime;
use tokio::{task::JoinSet, time::sleep};
use tower_sessions_core::{
    SessionStore as _,
    session::{Id, Record},
};
use tower_sessions_redis_store::RedisStore;

/// A lifetime that outlasts the test.
const LONG: Duration = Duration::from_secs(1000);
const TASKS: usize = 12;

/// The response timeout of redis-rs, which rslock does not let its user change.
const RSLOCK_TIMEOUT: Duration = Duration::from_millis(500);

fn urls() -> [String; 3] {
    std::env::args().skip(2).collect::<Vec<_>>().try_into().expect("three URLs")
}

/// Sends a command that returns an integer to the last node.
fn observe(command: &str, key: &str) -> i64 {
    let mut client = redis::Client::open(urls()[2].as_str()).unwrap();
    redis::cmd(command).arg(key).query(&mut client).unwrap()
}

#[track_caller]
fn assert_expires_in(key: &str, lifetime: Duration) {
    let left = observe("TTL", key);
let expected = lifetime.as_secs() as i64;
    assert!((expected - 120..=expected + 1).contains(&left), "{left} s, expected {expected}");
}

async fn stores() -> [RedisStore<Client>; 3] {
    let clients = urls().map(|url| Client::new(Config::from_url(&url).unwrap(), None, None, None));
    for client in &clients {
        client.init().await.unwrap();
    }
    clients.map(|client| RedisStore::with_prefix(client, "session:".into()))
}

fn record(lifetime: Duration) -> Record {
    let data = [("page".to_string(), "x".repeat(20_000).into())].into();
    Record { id: Id::default(), data, expiry_date: OffsetDateTime::now_utc() + lifetime }
}

async fn create_save_load_delete() {
    let [a, b, c] = stores().await;
    let mut session = record(LONG);
    a.create(&mut session).await.unwrap();
    let key = format!("session:{}", session.id);
    assert_eq!(b.load(&session.id).await.unwrap().as_ref(), Some(&session));
    assert_expires_in(&key, LONG);
    session.data.insert("user".into(), "ada".into());
    session.expiry_date += LONG;
    b.save(&session).await.unwrap();
    assert_eq!(c.load(&session.id).await.unwrap().as_ref(), Some(&session));
    assert_expires_in(&key, 2 * LONG);
    c.delete(&session.id).await.unwrap();
    // A late save must not revive the session.
    a.save(&session).await.unwrap();
    assert_eq!(b.load(&session.id).await.unwrap(), None);
}

async fn colliding_ids() {
    let session = record(LONG);
    let mut tasks = JoinSet::new();
    for store in stores().await.into_iter().cycle().take(TASKS) {
        let mut session = session.clone();
        tasks
            .spawn(async move { store.create(&mut session).await.map(|()| session.id.0).unwrap() });
    }
    let ids = BTreeSet::from_iter(tasks.join_all().await);
    assert_eq!((ids.len(), ids.contains(&session.id.0)), (TASKS, true));
}

async fn expiry() {
    let [a, b, _] = stores().await;
    let mut session = record(Duration::from_secs(1));
    a.create(&mut session).await.unwrap();
    while b.load(&session.id).await.unwrap().is_some() {
        sleep(Duration::from_millis(20)).await;
    }
}

/// Returns a manager for each node. The Redlock algorithm expects independent servers, and a cluster is only one.
fn managers() -> [LockManager; 3] {
    urls().map(|url| {
        let mut manager = LockManager::new(vec![url]);
        manager.set_retry(2, Duration::from_millis(20));
        manager
    })
}

/// Returns a resource name that no earlier attempt has used.
fn resource() -> String {
    format!("lock:{}", Id::default())
}

async fn lock_extend_unlock() {
    let [a, b, c] = managers();
let key = resource();
    for (holder, rival) in [(&a, &b), (&b, &c), (&c, &a)] {
        let lock = holder.lock(key.as_bytes(), LONG).await.unwrap();
        assert_expires_in(&key, LONG);
        let lock = holder.extend(&lock, 2 * LONG).await.unwrap();
        assert_expires_in(&key, 2 * LONG);
        // Load the unlock script at the holder's node first: a failed attempt also runs it.
        holder.lock(key.as_bytes(), LONG).await.unwrap_err();
        assert!(matches!(rival.lock(key.as_bytes(), LONG).await, Err(LockError::Unavailable)));
        assert!(!rival.is_freed(&lock).await.unwrap());
        holder.unlock(&lock).await;
        assert!(matches!(rival.is_freed(&lock).await, Err(LockError::RedisKeyNotFound)));
    }
}

async fn expired_holder() {
    let [a, b, c] = managers();
let key = resource();
    let expired = a.acquire_no_guard(key.as_bytes(), Duration::from_millis(300)).await.unwrap();
    let lock = b.acquire_no_guard(key.as_bytes(), LONG).await.unwrap();
    assert!(matches!(a.extend(&expired, LONG).await, Err(LockError::Unavailable)));
    expired.release().await;
    assert_eq!(c.query_redis_for_key_value(key.as_bytes()).await.unwrap(), Some(lock.val));
}

async fn using_extends() {
    let [a, ..] = managers();
let key = resource();
    let wait_for_extension = async || {
        let first = observe("PEXPIRETIME", &key);
        while observe("PEXPIRETIME", &key) <= first {
            sleep(Duration::from_millis(20)).await;
        }
    };
    a.using(key.as_bytes(), Duration::from_millis(800), wait_for_extension).await.unwrap();
    assert_eq!(observe("EXISTS", &key), 0);
}

async fn mutual_exclusion() {
    let total = Arc::new(AtomicU32::new(0));
let key = resource();
    let mut tasks = JoinSet::new();
    for manager in managers().into_iter().cycle().take(2 * TASKS) {
        let total = total.clone();
let key = key.clone();
        tasks.spawn(async move {
            let guard = manager.acquire(key.as_bytes(), LONG).await.unwrap();
            let before = total.load(SeqCst);
            sleep(Duration::from_millis(5)).await;
            total.store(before + 1, SeqCst);
            guard.release().await;
        });
    }
    tasks.join_all().await;
    assert_eq!(total.load(SeqCst) as usize, 2 * TASKS);
}

/// Runs a check, and returns `ok` or its panic.
async fn outcome(check: impl Future<Output = ()> + Send + 'static) -> String {
    tokio::spawn(check).await.map_or_else(|error| error.to_string(), |()| "ok".into())
}

/// Like [`outcome`], but repeats a failed check that was slow enough for rslock to time out. rslock reports a timeout
/// as a lock that is taken.
async fn outcome_despite_timeouts<F>(check: fn() -> F) -> String
where
    F: Future<Output = ()> + Send + 'static,
{
    for _ in 0..4 {
        let start = Instant::now();
        let outcome = outcome(check()).await;
        if outcome == "ok" || start.elapsed() < RSLOCK_TIMEOUT {
            return outcome;
        }
    }
    outcome(check()).await
}

/// Returns the version to which the manifest pins a crate.
fn version(name: &str) -> &'static str {
    let line = include_str!("rust.toml").lines().find(|line| line.starts_with(name));
    line.and_then(|line| line.split('"').nth(1)?.strip_prefix('=')).expect("a pinned version")
}

#[tokio::main]
async fn main() {
    let library = std::env::args().nth(1).expect("a library");
    let checks = match library.as_str() {
        "tower-sessions-redis-store" => BTreeMap::from([
            ("create_save_load_delete", outcome(create_save_load_delete()).await),
            ("colliding_ids", outcome(colliding_ids()).await),
            ("expiry", outcome(expiry()).await),
        ]),
        "rslock" => BTreeMap::from([
            ("lock_extend_unlock", outcome_despite_timeouts(lock_extend_unlock).await),
            ("expired_holder", outcome_despite_timeouts(expired_holder).await),
            ("using_extends", outcome_despite_timeouts(using_extends).await),
            ("mutual_exclusion", outcome(mutual_exclusion()).await),
        ]),
        other => panic!("unknown library {other}"),
    };
    println!("{}", serde_json::json!({ "version": version(&library), "checks": checks }));
}
