//! Sessions in one node of a cluster, whose `db` loses a write in a power failure.

use super::{dialog::converse, hash_after};
use crate::front::{
    command::Directory,
    stories::{REPLAY, store},
};

#[track_caller]
fn replay(directory: &Directory, flags: &str, dialog: &str) {
    converse(directory, &format!("{REPLAY} {flags}"), dialog).exits_with(1);
}

/// Returns the time of the line of a story that contains a text.
#[track_caller]
fn time_of<'a>(story: &'a str, text: &str) -> &'a str {
    let line = story.lines().find(|line| line.contains(text)).expect(text);
    line.trim_start_matches('>').split_whitespace().next().unwrap()
}

#[test]
fn default_session_is_at_the_end_of_the_node_that_gave_the_wrong_answer() {
    let Some(directory) = store(&["gdb"]) else { return };
    let dialog = "
        FAILED linearizability
        (gdb) monitor when
        of web, start 1
        (gdb) monitor story
        get b → null
        the debugger is here
        (gdb) break forward
        (gdb) reverse-continue
        GET /c";
    replay(&directory, "--gdb", dialog);
}

#[test]
fn stop_before_an_operation_precedes_its_request() {
    let Some(directory) = store(&["gdb"]) else { return };
    let dialog = "
        (gdb) break forward
        (gdb) continue
        GET /b
        (gdb) monitor when
        of web, start 1";
    replay(&directory, "--gdb --stop-before-operation 2", dialog);
}

#[test]
fn monitor_has_the_times_of_the_story() {
    let Some(directory) = store(&["gdb"]) else { return };
    let story = directory.run(REPLAY).exits_with(1).stdout;
    let time = time_of(&story, "db creates b");

    let dialog = format!(
        "(gdb) break save
        (gdb) continue
        (gdb) monitor when
        {time} ms, process 1000 (program) of db, start 1
        (gdb) monitor story
        web to db
        {time} => the debugger is here
        db creates b"
    );
    replay(&directory, "--gdb --node db --stop-at 1000", &dialog);
}

#[test]
fn continue_follows_a_node_through_its_crash_and_back() {
    let Some(directory) = store(&["gdb"]) else { return };
    let story = directory.run(REPLAY).exits_with(1).stdout;
    let hash = hash_after(&story, "log hash ");

    // `listen` is in libc, which each start loads again.
    let dialog = format!(
        "(gdb) monitor when
        of db, start 1
        (gdb) break listen
        (gdb) reverse-continue
        Breakpoint 1,
        (gdb) continue
        `continue` goes on to its next start
        SIGKILL
        (gdb) continue
        Breakpoint 1,
        (gdb) monitor when
        1110.000 ms, process 1000 (program) of db, start 2
        (gdb) continue
        The hash of the run is {hash}
        (gdb) reverse-continue
        Breakpoint 1,
        (gdb) reverse-continue
        `reverse-continue` goes on to its earlier start
        (gdb) reverse-continue
        Breakpoint 1,
        (gdb) backtrace
        in main (
        (gdb) monitor when
        of db, start 1"
    );
    replay(&directory, "--gdb --stop-before-fault 1", &dialog);
}
