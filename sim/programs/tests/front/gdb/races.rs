//! The way from a search to the cause of a race, in each language.

use super::{dialog::converse, line_of, with_program};
use crate::front::races::offered;

/// A program in which one thread's deposit of 1 can overwrite another's of 10.
struct Race {
    file: &'static str,
    source: &'static str,
    build: &'static str,
    /// The name of the balance in gdb.
    variable: &'static str,
    code: i32,
}

fn assert_runs_back_to_the_other_write(Race { file, source, build, variable, code }: Race) {
    let Some(directory) = with_program(file, build) else { return };
    let report = directory.run("exec --seeds 2000 -- ./race").exits_with(code);

    let check = line_of(source, "!= 11");
    let own_write = line_of(source, "= seen + 1");
    let other_write = line_of(source, "= seen + 10");
    let dialog = format!(
        "{file}:{own_write}
        (gdb) python stalled = gdb.selected_thread().ptid
        (gdb) tbreak {file}:{check}
        (gdb) continue
        (gdb) watch {variable}
        Hardware watchpoint
        (gdb) reverse-continue
        Old value = 1
        New value = 10
        {file}:{own_write}
        (gdb) python print('is stalled:', gdb.selected_thread().ptid == stalled)
        is stalled: True
        (gdb) reverse-continue
        Old value = 10
        New value = 0
        {file}:{other_write}
        (gdb) python print('is stalled:', gdb.selected_thread().ptid == stalled)
        is stalled: False"
    );
    converse(&directory, offered(&report, "debug it with"), &dialog).exits_with(code);
}

#[test]
fn watchpoint_runs_back_to_the_other_threads_write_in_c() {
    assert_runs_back_to_the_other_write(Race {
        file: "race.c",
        source: include_str!("programs/race.c"),
        build: "cc -g -pthread race.c -o race",
        variable: "balance",
        code: 1,
    });
}

#[test]
fn watchpoint_runs_back_to_the_other_threads_write_in_rust() {
    assert_runs_back_to_the_other_write(Race {
        file: "race.rs",
        source: include_str!("programs/race.rs"),
        build: "rustc -g race.rs",
        variable: "race::BALANCE",
        code: 1,
    });
}

#[test]
fn watchpoint_runs_back_to_the_other_threads_write_in_go() {
    assert_runs_back_to_the_other_write(Race {
        file: "race.go",
        source: include_str!("programs/race.go"),
        // With optimization, a deposit is one instruction.
        build: "go build -gcflags=-N -o race race.go",
        variable: "main.balance",
        code: 2,
    });
}
