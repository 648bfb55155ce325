//! The time that passes while threads are busy.

use programs::exec::{Command, Output};

use super::probe::{executable, require_support};
use crate::front::command::can_run;

const PYTHON: &str = "/usr/bin/python3";

/// A thread polls without a call. The script prints its rounds, and the time until it has stopped.
const POLLING_THREAD: &str = "
import _thread, time
rounds, has_ended, must_end = 0, False, False
def poll():
    global rounds, has_ended
    while not must_end:
        rounds += 1
    has_ended = True
start = time.monotonic()
_thread.start_new_thread(poll, ())
time.sleep(0.01)
must_end = True
while not has_ended:
    pass
print(rounds, int(1000 * (time.monotonic() - start)))
";

#[track_caller]
fn numbers(output: &Output) -> Vec<u64> {
    assert!(output.ending.is_success(), "{output:?}");
    let words = str::from_utf8(&output.stdout).unwrap().split_whitespace();
    words.filter_map(|word| word.parse().ok()).collect()
}

fn run(case: &str) -> Output {
    Command::new(executable()).arg(case).run(0).unwrap()
}

#[test]
fn loop_until_a_timer_takes_fewer_calls_and_is_reported() {
    require_support!();
    let output = run("busy_until_a_timer");
    assert!((12_500..20_000).contains(&numbers(&output)[0]), "{output:?}");
    assert!(output.not_checked.concat().contains("busy loop"), "{output:?}");
}

#[test]
fn exchange_until_a_time_takes_fewer_calls() {
    require_support!();
    let output = run("busy_pair_until_a_time");
    assert!((4_000..8_000).contains(&numbers(&output)[0]), "{output:?}");
}

#[test]
fn work_with_a_timeout_keeps_its_speed() {
    require_support!();
    let output = run("busy_with_a_timeout");
    assert_eq!(numbers(&output), [16, 16, 16]);
    assert!(!output.not_checked.concat().contains("busy loop"), "{output:?}");
}

#[test]
fn bytecodes_take_time_so_that_the_interpreter_lock_changes_hands() {
    if !can_run(&[PYTHON]) {
        return;
    }
    let command = Command::new(PYTHON).args(["-S", "-c", POLLING_THREAD]);
    let output = command.run(0).unwrap();

    // A learned loop would be preempted after a few hundred rounds. The lock changes hands twice, after 5 ms each.
    let [rounds, milliseconds] = numbers(&output)[..] else { panic!("{output:?}") };
    assert!(rounds > 100_000, "{rounds} rounds");
    assert!((20..25).contains(&milliseconds), "{milliseconds} ms");
    assert!(!output.not_checked.concat().contains("computed"), "{output:?}");
    assert_eq!(command.run(0).unwrap().hash, output.hash);
}
