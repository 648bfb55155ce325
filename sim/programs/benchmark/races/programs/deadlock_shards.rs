//! Each of three threads locks its shard, and then the next one in a ring. All must hold their first lock at once.

use std::sync::Mutex;
use std::{env, thread};

const SHARDS: usize = 3;

fn balance(shards: &[Mutex<u32>; SHARDS], index: usize, fixed: bool) {
    let mut pair = [index, (index + 1) % SHARDS];
    if fixed {
        pair.sort_unstable();
    }

    let mut first = shards[pair[0]].lock().unwrap(); // race
    let mut second = shards[pair[1]].lock().unwrap(); // race
    let total = *first + *second;
    *first = total / 2;
    *second = total - *first;
}

fn main() {
    let fixed = env::var_os("FIXED").is_some();
    let shards = &[10, 20, 60].map(Mutex::new);

    thread::scope(|scope| {
        for index in 0..SHARDS {
            scope.spawn(move || balance(shards, index, fixed));
        }
    });
}
