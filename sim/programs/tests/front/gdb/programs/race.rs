//! Two clerks add to one balance without a lock.

use std::{process::ExitCode, thread, time::Duration};

static mut BALANCE: i64 = 0;

fn add_one() {
    let seen = unsafe { BALANCE };
    unsafe { BALANCE = seen + 1 };
}

fn add_ten() {
    thread::sleep(Duration::from_micros(200));
    let seen = unsafe { BALANCE };
    unsafe { BALANCE = seen + 10 };
}

fn main() -> ExitCode {
    for clerk in [thread::spawn(add_one), thread::spawn(add_ten)] {
        clerk.join().unwrap();
    }
    ExitCode::from(u8::from(unsafe { BALANCE } != 11))
}
