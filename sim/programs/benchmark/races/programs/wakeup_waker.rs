//! A waiter checks for its result, and then registers to be woken. A result that arrives in between wakes nobody.

use std::env;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::Mutex;
use std::thread::{self, Thread};

#[derive(Default)]
struct Completion {
    is_ready: AtomicBool,
    waiter: Mutex<Option<Thread>>,
}

impl Completion {
    fn wait(&self, fixed: bool) {
        let current = thread::current();
        let mut is_ready = self.is_ready.load(SeqCst); // race
        *self.waiter.lock().unwrap() = Some(current); // race
        if fixed {
            is_ready = self.is_ready.load(SeqCst);
        }

        while !is_ready {
            thread::park(); // race
            is_ready = self.is_ready.load(SeqCst);
        }
    }

    fn complete(&self) {
        self.is_ready.store(true, SeqCst); // race
        let waiter = self.waiter.lock().unwrap().take(); // race
        if let Some(waiter) = waiter {
            waiter.unpark();
        }
    }
}

fn main() {
    let fixed = env::var_os("FIXED").is_some();
    let completion = Completion::default();

    thread::scope(|scope| {
        scope.spawn(|| completion.wait(fixed));
        scope.spawn(|| completion.complete());
    });
}
