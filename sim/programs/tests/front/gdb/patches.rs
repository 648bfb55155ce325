//! Code and files that change during a session.

use std::{
    fs,
    process::Stdio,
    thread::sleep,
    time::{Duration, Instant},
};

use super::{dialog::converse, remote::Remote, with_program};
use crate::front::command::Directory;

fn with_patched() -> Option<Directory> {
    with_program("patched.c", "cc -g patched.c -o patched")
}

#[test]
fn breakpoint_holds_in_patched_code_and_read_watchpoint_skips_writes() {
    let Some(directory) = with_patched() else { return };
    let dialog = "
        (gdb) break generated
        (gdb) continue
        (gdb) break *code
        (gdb) rwatch level
        (gdb) continue
        Breakpoint 2,
        (gdb) continue
        Breakpoint 2,
        (gdb) continue
        Value = 9
        long seen = level;
        (gdb) delete 3
        (gdb) reverse-continue
        Breakpoint 2,
        (gdb) print level
        = 8";
    converse(&directory, "exec --gdb --stop-at 0 -- ./patched", dialog).exits_with(0);
}

#[test]
fn playback_that_differs_ends_the_session_with_an_error() {
    let Some(directory) = with_patched() else { return };
    let outside = Directory::new();
    outside.write("delay", "a");
    let path = outside.path("delay");
    let arguments = format!("exec --gdb=0 --stop-at 0 -- ./patched {}", path.display());
    let mut remote = Remote::connect(directory.command(&arguments));

    // The program gets the recorded descriptor, but the page is the host's.
    outside.write("delay", "");
    remote.request("vCont;c");
    assert!(remote.console.contains("differs from its recorded run"), "{}", remote.console);

    let (code, messages) = remote.hang_up();
    assert_eq!(code, 2, "{messages}");
}

#[test]
fn gdb_ends_with_a_killed_session() {
    let Some(directory) = with_patched() else { return };
    directory.write_script("bin/gdb", "echo $$ > pid.new; mv pid.new pid; exec sleep 120");
    let mut command = directory.command("exec --gdb -- ./patched");
    command.env("TMPDIR", directory.path("bin")).stdout(Stdio::null()).stderr(Stdio::null());
    let mut session = command.spawn().unwrap();

    let wait_until = |condition: &dyn Fn() -> bool| {
        let began = Instant::now();
        while !condition() {
            assert!(began.elapsed() < Duration::from_secs(60), "timed out");
            sleep(Duration::from_millis(5));
        }
    };
    wait_until(&|| directory.path("pid").exists());
    session.kill().and_then(|()| session.wait()).unwrap();

    let stat = format!("/proc/{}/stat", directory.read("pid").trim());
    wait_until(&|| !fs::read_to_string(&stat).is_ok_and(|stat| !stat.contains(") Z ")));
}
