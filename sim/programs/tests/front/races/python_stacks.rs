//! The stacks of Python's threads, which are read from the interpreter's memory.

use super::run_tool;
use crate::front::command::{Directory, can_run};

/// Each thread waits forever, below frames of another kind. The loop makes the interpreter specialize and copy bytecodes.
const HANG: &str = r#"import threading
class Seat:
    def __init__(self, lock):
        if lock:
            lock.acquire()
def größe(lock):
    for _ in range(300):
        Seat(None if _ < 299 else lock)
def 座席(lock):
    yield größe(lock)
def worker(lock):
    # gap
    list(座席(lock))
def main():
    lock = threading.Lock()
    lock.acquire()
    thread = threading.Thread(target=worker, args=[lock])
    thread.start()
    thread.join()
main()
"#;
/// No format of a table of lines has a step of that many in one byte.
const GAP_LINES: usize = 300;

/// Returns the function and the line of each frame of a report that is in this file.
fn frames_in(report: &str, file: &str) -> Vec<String> {
    let frames = report.lines().filter_map(|line| {
        let (function, position) = line.trim().strip_prefix("in ")?.split_once(" at ")?;
        Some(format!("{function}:{}", position.rsplit_once(&format!("{file}:"))?.1))
    });
    frames.collect()
}

/// Asserts that a hang shows exactly the script's frames, with the tracer and without it.
pub(crate) fn assert_hang_shows_python_frames(python: &str) {
    let directory = Directory::new();
    directory.write("hang.py", HANG.replace("    # gap", &"\n".repeat(GAP_LINES)));

    for seed in [0, 1] {
        let arguments = format!("exec --seed {seed} -- {python} -S hang.py");
        let report = directory.run(&arguments).exits_with(124).stderr;
        let (_, threads) = report.split_once("waits").expect(&report);
        assert_eq!(
            frames_in(threads, "hang.py"),
            ["main:319", "<module>:320", "__init__:5", "größe:8", "座席:10", "worker:313"],
            "{python}: {report}"
        );
        assert!(!threads.contains("threading.py"), "{python}: {report}");
    }
}

#[test]
fn hang_shows_python_frames() {
    if can_run(&["python3"]) {
        assert_hang_shows_python_frames("python3");
    }
}

#[test]
fn stall_after_a_call_names_its_python_line() {
    if !can_run(&["python3"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("late.py", "import os\ndef ask():\n    os.getppid()\nask()\nos._exit(1)\n");
    directory.write("stalls.toml", "seed = 0\nstalls = [\"call=getppid us=1000\"]\n");

    let report = directory.run("exec --stalls stalls.toml -- python3 -S late.py").exits_with(1);
    for text in ["after getppid(…) in ask at ", "late.py:3, called from late.py:4"] {
        assert!(report.stderr.contains(text), "{}", report.stderr);
    }
}

#[test]
fn frames_of_a_native_library_precede_the_python_ones() {
    if !can_run(&["python3", "cc"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("native.c", "#include <unistd.h>\nvoid block(void) {\n    pause();\n}\n");
    run_tool(&directory, "cc -g -shared -fPIC native.c -o native.so");
    directory.write("call.py", "import ctypes\nctypes.CDLL('./native.so').block()\n");

    let report = directory.run("exec --seed 0 -- python3 -S call.py").exits_with(124).stderr;
    let (native, python) = report.split_once("native.c:3\n").expect(&report);
    assert!(native.contains("in block at"), "{report}");
    assert_eq!(frames_in(python.lines().next().unwrap(), "call.py"), ["<module>:2"], "{report}");
}

#[test]
fn corrupt_code_object_leaves_the_native_stack() {
    if !can_run(&["python3"]) {
        return;
    }
    let directory = Directory::new();
    let script = "import ctypes, signal, sys
name = sys._getframe().f_code.co_filename
ctypes.memset(id(name) + object.__basicsize__, 0x7f, 8)
signal.pause()
";
    directory.write("corrupt.py", script);

    let report = directory.run("exec --seed 0 -- python3 -S corrupt.py").exits_with(124).stderr;
    assert!(report.contains("waits in pause(…)\n"), "{report}");
    assert!(!report.contains("corrupt.py:"), "{report}");
}
