//! Destructors neither fail a run at a crash, nor hide the first panic, nor end the test process.

use std::{
    future::pending,
    sync::{Arc, Mutex},
    time::Duration,
};

use harness::{
    Sim,
    service::{Async, Env, Refusal, Service},
};
use tokio::{sync::oneshot, task::spawn_local, time::sleep};

use crate::failure;

/// A value whose destructor misbehaves.
enum Guard {
    Panics,
    Blocks,
    /// It panics if the lock is poisoned.
    Unlocks(Arc<Mutex<()>>),
}

impl Drop for Guard {
    fn drop(&mut self) {
        match self {
            Self::Panics => panic!("dropped without a commit"),
            Self::Blocks => std::thread::sleep(Duration::from_secs(3_600)),
            Self::Unlocks(lock) => drop(lock.lock().unwrap()),
        }
    }
}

struct Guarded {
    _guards: Vec<Guard>,
}

impl Service for Guarded {
    type Call = ();
    type Answer = ();
    type Record = ();
    type Spec = ();

    async fn start(env: Env<Self>, _: Vec<()>) -> Self {
        let lock = Arc::new(Mutex::new(()));
        let count = if env.has_flag("two") { 2 } else { 1 };
        let mut guards = Vec::new();
        for _ in 0..count {
            if env.has_flag("panic") {
                guards.push(Guard::Panics);
            } else if env.has_flag("block") {
                guards.push(Guard::Blocks);
            } else {
                guards.push(Guard::Unlocks(lock.clone()));
            }
        }

        if env.has_flag("channels") {
            // The drop of these senders wakes other tasks.
            let (senders, receivers): (Vec<_>, Vec<_>) =
                (0..3).map(|_| oneshot::channel::<()>()).unzip();
            spawn_local(async move {
                let _senders = senders;
                pending::<()>().await;
            });
            for receiver in receivers {
                spawn_local(receiver);
            }
        }

        if env.has_flag("in another task") {
            let guards = std::mem::take(&mut guards);
            spawn_local(async move {
                let _guards = guards;
                pending::<()>().await;
            });
        }

        let has_bug = env.has_flag("bug");
        let in_task =
            if env.has_flag("in the task") { std::mem::take(&mut guards) } else { Vec::new() };
        spawn_local(async move {
            let _guards = in_task;
            sleep(Duration::from_millis(10)).await;
            if has_bug {
                let _held = lock.lock();
                panic!("the real bug");
            }
            pending::<()>().await;
        });
        Self { _guards: guards }
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }
}

fn sim(flags: &[&'static str]) -> Sim<Async<Guarded>> {
    flags.iter().copied().fold(Sim::new().seeds(5), Sim::flag)
}

#[test]
fn panicking_destructors_fail_no_crash() {
    for flags in [
        &["panic"][..],
        &["panic", "two"],
        &["panic", "in the task"],
        &["panic", "two", "in the task"],
    ] {
        sim(flags).check();
    }
}

#[test]
fn blocking_destructor_fails_no_crash() {
    sim(&["block"]).step_timeout(Duration::from_secs(2)).check();
}

#[test]
fn first_panic_is_the_finding_although_destructors_panic_after_it() {
    for flags in [&["bug"][..], &["bug", "two"], &["bug", "in the task"]] {
        let failure = failure(sim(flags));
        let what = &failure.violation.what;
        assert!(what.starts_with("n1 panicked: the real bug\n"), "{flags:?}: {failure}");
        assert!(what.contains("destructors.rs:"), "{flags:?}: {failure}");
        assert!(failure.seed.is_some(), "{flags:?}: {failure}");
        assert!(failure.scenario.is_some(), "{flags:?}: {failure}");
    }
}

#[test]
fn panic_is_shrunk_whatever_the_destructors_of_other_tasks_do() {
    for flags in [
        &["bug", "channels"][..],
        &["bug", "block", "in another task"],
        &["bug", "panic", "two", "in another task"],
    ] {
        let failure = failure(sim(flags).step_timeout(Duration::from_secs(2)));
        let what = &failure.violation.what;
        assert!(what.starts_with("n1 panicked: the real bug\n"), "{flags:?}: {failure}");
        assert!(!what.contains("not shrunk"), "{flags:?}: {failure}");
    }
}
