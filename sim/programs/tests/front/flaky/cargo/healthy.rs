//! Tests that use threads, timers, clocks and randomness correctly.

use std::{
    collections::{HashMap, HashSet},
    hash::{BuildHasher, RandomState},
    io::{Read, Write},
    net::{TcpListener, TcpStream},
    sync::{
        Barrier, Condvar, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicU32, Ordering::SeqCst},
        mpsc,
    },
    thread,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

fn on_three_threads(work: impl Fn() + Sync) {
    thread::scope(|scope| {
        for _ in 0..3 {
            scope.spawn(&work);
        }
    });
}

#[test]
fn mutex_counts() {
    let count = Mutex::new(0);
    on_three_threads(|| *count.lock().unwrap() += 1);
    assert_eq!(count.into_inner().unwrap(), 3);
}

#[test]
fn barrier_waits_for_all() {
    let barrier = Barrier::new(3);
    let arrived = AtomicU32::new(0);
    on_three_threads(|| {
        arrived.fetch_add(1, SeqCst);
        barrier.wait();
        assert_eq!(arrived.load(SeqCst), 3);
    });
}

#[test]
fn cell_is_set_once() {
    let cell = OnceLock::new();
    let calls = AtomicU32::new(0);
    on_three_threads(|| assert_eq!(*cell.get_or_init(|| calls.fetch_add(1, SeqCst)), 0));
    assert_eq!(calls.into_inner(), 1);
}

#[test]
fn channel_keeps_its_order() {
    let (sender, receiver) = mpsc::sync_channel(1);
    thread::spawn(move || (0..5).try_for_each(|number| sender.send(number)));
    assert_eq!(Vec::from_iter(receiver), [0, 1, 2, 3, 4]);
}

#[test]
fn condition_wakes_its_waiter() {
    let is_ready = Mutex::new(false);
    let changed = Condvar::new();
    thread::scope(|scope| {
        scope.spawn(|| {
            *is_ready.lock().unwrap() = true;
            changed.notify_one();
        });
        assert!(*changed.wait_while(is_ready.lock().unwrap(), |is_ready| !*is_ready).unwrap());
    });
}

#[test]
fn poll_sees_the_worker() {
    let is_done = AtomicBool::new(false);
    thread::scope(|scope| {
        scope.spawn(|| is_done.store(true, SeqCst));
        let start = Instant::now();
        while !is_done.load(SeqCst) {
            assert!(start.elapsed() < Duration::from_secs(60));
            thread::sleep(Duration::from_millis(20));
        }
    });
}

#[test]
fn server_answers() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || listener.accept().unwrap().0.write_all(b"hello"));

    let mut answer = String::new();
    TcpStream::connect(address).unwrap().read_to_string(&mut answer).unwrap();
    assert_eq!(answer, "hello");
}

#[test]
fn sleep_lasts_long_enough() {
    let start = Instant::now();
    thread::sleep(Duration::from_millis(30));
    assert!(start.elapsed() >= Duration::from_millis(30));
}

#[test]
fn empty_channel_times_out() {
    let (_sender, receiver) = mpsc::channel::<()>();
    assert!(receiver.recv_timeout(Duration::from_millis(20)).is_err());
}

#[test]
fn day_starts_before_now() {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    assert!(UNIX_EPOCH + Duration::from_secs(now / 86_400 * 86_400) <= SystemTime::now());
}

#[test]
fn sorted_keys_have_an_order() {
    let mut keys = Vec::from_iter(HashMap::from([("b", 2), ("a", 1), ("c", 3)]).into_keys());
    keys.sort_unstable();
    assert_eq!(keys, ["a", "b", "c"]);
}

#[test]
fn random_number_is_in_its_set() {
    let number = RandomState::new().hash_one(0) % 6;
    assert!(HashSet::<u64>::from_iter(0..6).contains(&number));
}
