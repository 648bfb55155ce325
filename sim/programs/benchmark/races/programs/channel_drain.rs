//! A consumer finds its channel empty, and then sees that the producer is done. The last message may arrive in between.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;
use std::{env, thread};

const POLL_INTERVAL: Duration = Duration::from_millis(1);

fn consume(messages: &Receiver<u32>, is_done: &AtomicBool, fixed: bool) -> u32 {
    let mut sum = 0;
    loop {
        sum += messages.try_iter().sum::<u32>(); // race
        let is_last_pass = is_done.load(SeqCst); // race
        if is_last_pass {
            break;
        }
        thread::sleep(POLL_INTERVAL);
    }

    if fixed {
        sum += messages.try_iter().sum::<u32>();
    }
    sum
}

fn main() {
    let fixed = env::var_os("FIXED").is_some();
    let (sender, receiver) = mpsc::channel();
    let is_done = AtomicBool::new(false);

    let sum = thread::scope(|scope| {
        scope.spawn(|| {
            sender.send(7).expect("the receiver is open"); // race
            is_done.store(true, SeqCst); // race
        });
        consume(&receiver, &is_done, fixed)
    });

    assert!(sum == 7, "RACE: the last message is lost");
}
