//! A count is lowered, and then read again. The window comes after a locked instruction, and ends at a plain load.

use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::{env, thread};

fn main() {
    let fixed = env::var_os("FIXED").is_some();
    let owners = AtomicU32::new(2);
    let closes = AtomicU32::new(0);

    let release = || {
        let before = owners.fetch_sub(1, SeqCst); // race
        let left = if fixed { before - 1 } else { owners.load(SeqCst) }; // race
        if left == 0 {
            closes.fetch_add(1, SeqCst);
        }
    };
    thread::scope(|scope| {
        scope.spawn(release);
        scope.spawn(release);
    });

    assert!(closes.load(SeqCst) == 1, "RACE: closed twice");
}
