//! The state that all tasks of a server share.

use std::{future::poll_fn, sync::Arc};

use loom::sync::{
    Mutex,
    atomic::{AtomicU64, Ordering::AcqRel},
};

use crate::{ME, PEER, Setup, explore, next};
use kv::{
    core::types::{Key, NodeId},
    node::Alarm,
    server::shared::{
        keyed_queue::KeyedQueue, member_events::EventSender, membership::MembershipSender,
        reloadable::Reloadable, script_cache::ScriptCache, serving::ServingState,
        status::Condition, timer_queue::TimerQueue,
    },
};

const MAX_MEMORY: u64 = 1 << 20;

#[test]
fn loom_status_agrees_with_its_flags_and_the_last_count() {
    linearizable!(
        "status",
        (ServingState::new(MAX_MEMORY), AtomicU64::new(0)),
        |(state, counts), _| [
            *state.subscribe().borrow(),
            state.serves(),
            state.is_full(),
            // The dataset is full at every second count.
            state.count_memory(|| (counts.fetch_add(1, AcqRel) + 1) % 2 * 2 * MAX_MEMORY),
            state.set_serves(true),
            state.set_condition(Condition::NoQuorum),
            state.set_serves(false),
        ]
    );
}

#[test]
fn loom_outdated_health_check_is_not_reported() {
    for serves in [false, true] {
        explore("status, a late health check", move || {
            let condition = |serves| if serves { Condition::Ok } else { Condition::Loading };
            let state = Arc::new(ServingState::new(0));
            state.set_serves(!serves);
            let shared = state.clone();
            let member = loom::thread::spawn(move || shared.set_serves(serves));
            state.set_condition(condition(state.serves()));
            member.join().unwrap();
            assert_eq!(state.subscribe().borrow().condition, condition(serves));
        });
    }
}

/// Three writes fill the dataset, and no two of them use up the budget between counts.
#[test]
fn loom_memory_limit_misses_no_input() {
    for is_counting in [false, true] {
        explore("memory limit, concurrent input", move || {
            let shared = Arc::new((ServingState::new(MAX_MEMORY), AtomicU64::new(0)));
            let write = |(state, used): &(ServingState, AtomicU64)| {
                used.fetch_add(400_000, AcqRel);
                state.charge_memory(100_000, || used.fetch_add(0, AcqRel));
            };
            let count = || _ = shared.0.count_memory(|| shared.1.fetch_add(0, AcqRel));
            count();
            let other = shared.clone();
            let other = loom::thread::spawn(move || write(&other));
            if is_counting {
                count();
            }
            write(&shared);
            other.join().unwrap();
            write(&shared);
            assert!(shared.0.is_full(), "the dataset has passed its limit unnoticed");
        });
    }
}

#[test]
fn loom_reload_installs_the_newest_files_with_their_generation() {
    linearizable!(
        "reloads",
        (Reloadable::new(Arc::new(0)), AtomicU64::new(1)),
        |(users, file), _| [
            users.snapshot(),
            (users.generation() > 0).then(|| users.snapshot()),
            users.error(),
            users.reload(|| Ok::<_, u64>(Arc::new(file.fetch_add(1, AcqRel)))),
            users.reload(|| Err(file.fetch_add(1, AcqRel))),
        ]
    );
}

#[test]
fn loom_script_cache_is_atomic_and_wakes_fetches() {
    fn source() -> Arc<[u8]> {
        Arc::from(*b"1")
    }
    // There is space for two scripts.
    linearizable!("script cache", ScriptCache::<u8>::new(300), |cache, me| [
        cache.get(0),
        cache.get(1),
        cache.get(2),
        (cache.fetch(0, 1, || ()).await, cache.get(0)),
        cache.answered(0, Some(source())),
        cache.answered(0, None),
        cache.insert(0, &source()),
        cache.insert(me, &source()),
        cache.get(0),
        cache.cancel_fetch(0),
        cache.clear(),
    ]);
    explore("script cache, a prompt answer", || {
        let cache = Arc::new(ScriptCache::<u8>::new(300));
        let shared = cache.clone();
        let request = || drop(loom::thread::spawn(move || shared.answered(0, Some(source()))));
        loom::future::block_on(cache.fetch(0, 1, request));
        assert_eq!(cache.get(0), Some(source()));
    });
}

#[test]
fn loom_waiting_scripts_have_one_worker() {
    linearizable!(
        "scripts by key",
        {
            let (queue, [idle, busy]) = (KeyedQueue::default(), ["a", "b"].map(Key::trusted));
            assert!(queue.push(&busy, 0) && queue.take(&busy, 1).is_some());
            (queue, idle, busy)
        },
        |(queue, idle, busy), me| [
            queue.push(idle, me),
            queue.push(busy, me),
            queue.put_back(busy, vec![me, 0]),
            queue.take(idle, 9),
            queue.take(busy, 9),
        ]
    );
}

#[test]
fn loom_earlier_timer_wakes_its_task() {
    linearizable!(
        "timers",
        {
            let timers = TimerQueue::default();
            timers.set(Alarm::Detector, 5);
            timers
        },
        |timers, me| [
            timers.first(),
            poll_fn(|cx| timers.poll_changed(cx, Some(5))).await,
            timers.set(Alarm::Detector, me),
            timers.set(Alarm::Detector, 9),
            timers.pop_due(5),
            timers.first(),
        ]
    );
}

#[test]
fn loom_membership_keeps_the_newest_ring() {
    for is_newer_first in [false, true] {
        explore("membership, two rings", move || {
            let setup = Setup::new(2, 1);
            let sender = Arc::new(MembershipSender::new(ME, setup.ring.clone(), false));
            let mut rings = [setup.next_ring(), next(&setup.next_ring())];
            rings.rotate_left(is_newer_first.into());
            let [first, second] = rings;
            let shared = sender.clone();
            let other = loom::thread::spawn(move || shared.adopt(&second));
            sender.adopt(&first);
            other.join().unwrap();
            assert_eq!(sender.subscribe().borrow().ring.epoch().0, 3);
        });
    }
}

#[test]
fn loom_member_events_are_atomic_with_proposals() {
    linearizable!(
        "member events",
        (EventSender::new(), Mutex::new(0)),
        |((events, seen), proposals), me| [
            *seen.borrow(),
            events.join_error(),
            events.unless_moving(|| *proposals.lock().unwrap() += 1),
            (events.join_other_cluster("h2:1".into()), *proposals.lock().unwrap()),
            events.abort_join("refused".into()),
            events.set_rejected(NodeId(me.into()), true),
            events.fenced(PEER),
        ]
    );
}
