//! The first caller claims the initialization of a limit. A second one sees the claim, and does not wait for the value.

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::SeqCst};
use std::sync::Once;
use std::{env, thread};

const DEFAULT_LIMIT: u32 = 64;

static ONCE: Once = Once::new();
static IS_CLAIMED: AtomicBool = AtomicBool::new(false);
static LIMIT: AtomicU32 = AtomicU32::new(0);

fn limit(fixed: bool) -> u32 {
    if fixed {
        ONCE.call_once(|| LIMIT.store(DEFAULT_LIMIT, SeqCst));
    } else {
        let was_claimed = IS_CLAIMED.swap(true, SeqCst); // race
        if !was_claimed {
            LIMIT.store(DEFAULT_LIMIT, SeqCst); // race
        }
    }
    LIMIT.load(SeqCst) // race
}

fn main() {
    let fixed = env::var_os("FIXED").is_some();

    let callers = [(); 2].map(|()| thread::spawn(move || limit(fixed)));
    let limits = callers.map(|caller| caller.join().unwrap());

    assert!(limits == [DEFAULT_LIMIT; 2], "RACE: read the limit before it was set");
}
