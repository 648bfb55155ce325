//! Checks that the operations of a shared type are atomic, with its own sequential behavior as the specification.
//!
//! Each pair of operations runs on two threads, in every interleaving. Then all operations run once more, which reveals the
//! state. The results must be those of one of the pair's two serial orders. An operation that waits is polled again only
//! after it is woken, so a lost wake-up is a wrong result too.
//!
//! Source: Burckhardt, Dern, Musuvathi, Tan, "Line-Up: A Complete and Automatic Linearizability Checker" (2010).

use std::{
    pin::Pin,
    rc::Rc,
    sync::{Arc, Mutex},
    task::{Context, Poll, Wake, Waker},
};

use loom::sync::atomic::{AtomicBool, Ordering::AcqRel};

use super::search::Search;

type Call = Pin<Box<dyn Future<Output = String>>>;

/// An operation's source text, and a function of the state and a number that is 1 or 2 for the two threads.
pub type Operation<S> = (&'static str, fn(Rc<S>, u8) -> Call);

/// Checks operations, which may await, on the state that `$setup` builds. List those that only read first.
///
/// Two reads are not one atomic operation. To check that one write is visible before another, use the form
/// `second().then(|| first())`.
macro_rules! linearizable {
    ($name:expr, $setup:expr, |$state:pat_param, $me:pat_param| [$($operation:expr),+ $(,)?]) => {
        $crate::support::linearizability::Subject(|| $setup).check($name, &[$((stringify!($operation), |state, me| {
            Box::pin(async move {
                #[allow(unused_variables)]
                let ($state, $me) = (&*state, me);
                format!("{:?}", $operation)
            })
        })),+])
    };
}

struct WakeFlag(AtomicBool);

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.0.swap(true, AcqRel);
    }
}

struct Task {
    call: Call,
    is_woken: Arc<WakeFlag>,
    result: Poll<String>,
}

impl Task {
    fn start(call: Call) -> Self {
        let is_woken = Arc::new(WakeFlag(AtomicBool::new(true)));
        let mut task = Self { call, is_woken, result: Poll::Pending };
        let _ = task.resume();
        task
    }

    fn resume(&mut self) -> Poll<String> {
        let waker = Waker::from(self.is_woken.clone());
        while self.result.is_pending() && self.is_woken.0.swap(false, AcqRel) {
            self.result = self.call.as_mut().poll(&mut Context::from_waker(&waker));
        }
        self.result.clone()
    }
}

/// The results of a pair, and then of each operation.
type Results = Vec<Poll<String>>;

fn finish<S>(state: &Rc<S>, mut pair: [Task; 2], operations: &[Operation<S>]) -> Results {
    let mut results: Results = pair.iter_mut().map(Task::resume).collect();
    results.extend(operations.iter().map(|(_, call)| Task::start(call(state.clone(), 3)).result));
    results
}

/// Lists the results that differ from either serial order.
fn differences(names: &[&str], found: &Results, serial: &[Results]) -> String {
    let rows = names.iter().zip(found).zip(serial[0].iter().zip(&serial[1]));
    rows.filter(|((_, found), (one, other))| found != one || found != other)
        .map(|((name, found), (one, other))| {
            format!("\n  {name}\n    {found:?}; in order: {one:?}; reversed: {other:?}")
        })
        .collect()
}

/// Builds the state of a shared type.
pub struct Subject<S>(pub fn() -> S);

impl<S: 'static> Subject<S> {
    pub fn check(self, name: &str, operations: &[Operation<S>]) {
        let Self(setup) = self;
        let search = Search::new(None);
        let operations = Arc::<[_]>::from(operations);
        // In both orders: loom compares a store only with the last access before it, and so can miss one of the two.
        for first in operations.iter().copied() {
            for second in operations.iter().copied() {
                let case = format!("{name}: `{}` beside `{}`", first.0, second.0);
                let serial = Arc::new(Mutex::new(Vec::new()));
                let all = operations.clone();
                let results = serial.clone();
                search.check(case.clone(), move || {
                    let one = Rc::new(setup());
                    let other = Rc::new(setup());
                    let in_order =
                        [first.1(one.clone(), 1), second.1(one.clone(), 2)].map(Task::start);
                    let [b, a] =
                        [second.1(other.clone(), 2), first.1(other.clone(), 1)].map(Task::start);
                    *results.lock().unwrap() =
                        vec![finish(&one, in_order, &all), finish(&other, [a, b], &all)];
                });
                let (all, serial) = (operations.clone(), serial.lock().unwrap().clone());
                let names: Vec<_> =
                    [first, second].iter().chain(&*all).map(|(name, _)| *name).collect();
                search.check(case, move || {
                    let state = Rc::new(setup());
                    let call = second.1(state.clone(), 2);
                    let other = loom::thread::spawn(move || Task::start(call));
                    let pair = [Task::start(first.1(state.clone(), 1)), other.join().unwrap()];
                    let found = finish(&state, pair, &all);
                    assert!(
                        serial.contains(&found),
                        "no serial order gives these results:{}",
                        differences(&names, &found, &serial)
                    );
                });
            }
        }
        search.report(&format!("{name}, {} pairs", operations.len().pow(2)));
    }
}
