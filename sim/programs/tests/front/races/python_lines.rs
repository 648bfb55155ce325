//! Stalls at the source lines of Python.

use super::{benchmark_source, offered, with_linked_cache};
use crate::front::command::{Directory, can_run};

const PYTHON: &str = "/usr/bin/python3";

/// A count is read and written in one statement, on this line.
const TALLY_LINE: &str = "tally.py:18";
const TALLY_TEXT: &str = "| views[page] = views.get(page, 0) + 1";

fn with_tally() -> Directory {
    let directory = with_linked_cache();
    directory.write("tally.py", benchmark_source("atomicity_tally.py"));
    directory
}

/// Asserts that a search of a command that runs `tally.py` shows both halves of its race, and that the offered commands repeat it.
#[track_caller]
fn assert_finds_the_tally(directory: &Directory, command: &str) {
    let report = directory.run(&format!("exec --seeds 200 -- {command}")).exits_with(1);
    let (_, stalls) = report.stderr.split_once("needs 1 stall:\n").expect(&report.stderr);
    let (first_half, second_half) = stalls.split_once("meanwhile").expect(stalls);

    for half in [first_half, second_half] {
        assert!(half.lines().next().unwrap().contains(TALLY_LINE), "{command}: {stalls}");
        assert!(half.contains(TALLY_TEXT), "{command}: {stalls}");
    }
    assert!(second_half.contains("uses `views`"), "{command}: {stalls}");

    for words in ["run only these with", "repeat it with"] {
        let repeated = directory.run(offered(&report, words)).exits_with(1);
        assert!(repeated.stderr.contains("RACE"), "{command}: {}", repeated.stderr);
    }
}

/// Asserts what must hold in each supported version.
pub(crate) fn assert_lines_get_stalls(python: &str) {
    // An interpreter before 3.11 writes a traced frame's variables back, which could undo the other thread's assignment.
    const CLOSURE: &str = "import threading, time
def main():
    is_done = False
    def finish():
        nonlocal is_done
        time.sleep(0.001)
        is_done = True
    worker = threading.Thread(target=finish)
    worker.start()
    time.sleep(0)
    worker.join()
    assert is_done
main()
";
    // A signal's handler raises within the tracer.
    const ALARM: &str = "import signal, threading, time
def expire(*arguments):
    raise TimeoutError
def work():
    signal.signal(signal.SIGALRM, expire)
    signal.setitimer(signal.ITIMER_REAL, 0.05)
    try:
        abs(1)
        time.sleep(0)
        abs(2)
    except TimeoutError:
        return 0
    return 1
threading.Thread().start()
raise SystemExit(work())
";
    let directory = with_tally();
    assert_finds_the_tally(&directory, &format!("{python} -S tally.py"));

    for source in [CLOSURE, ALARM] {
        directory.write("held.py", source);
        directory.write("stalls", "seed = 1\nstalls = ['file=held.py line=10 us=100000']");
        let run = directory.run(&format!("exec --stalls stalls -- {python} -S held.py"));
        let report = run.exits_with(0).stderr;
        assert!(report.contains("held.py:10"), "{python}: {report}");
    }
}

#[test]
fn python_race_shows_both_of_its_lines() {
    if can_run(&[PYTHON]) {
        assert_lines_get_stalls(PYTHON);
        with_tally()
            .run(&format!("exec --seeds 24 --env FIXED=1 -- {PYTHON} -S tally.py"))
            .exits_with(0);
    }
}

#[test]
fn python_child_process_is_traced() {
    if can_run(&[PYTHON]) {
        let directory = with_tally();
        let parent = "import os, sys\nsys.exit(os.system(sys.executable + ' -S tally.py') != 0)";
        directory.write("parent.py", parent);
        assert_finds_the_tally(&directory, &format!("{PYTHON} -S parent.py"));
    }
}

#[test]
fn python_source_is_quoted_from_a_linked_directory() {
    if can_run(&[PYTHON]) {
        let directory = with_linked_cache();
        directory.write("cache/tally.py", benchmark_source("atomicity_tally.py"));
        assert_finds_the_tally(&directory, &format!("{PYTHON} -S cache/tally.py"));
    }
}

#[test]
fn python_coverage_tool_keeps_its_trace_function() {
    const COVERED: &str = "import sys, threading
seen = []
def note(frame, event, argument):
    if event == 'line' and frame.f_code.co_name == 'count':
        seen.append(frame.f_lineno)
    return note
threading.settrace(note)
sys.settrace(note)
try:
    import tally
finally:
    print(sorted(seen), sys.gettrace() is note)
";
    if !can_run(&[PYTHON]) {
        return;
    }
    let directory = with_tally();
    directory.write("covered.py", COVERED);

    let report =
        directory.run(&format!("exec --seeds 200 -- {PYTHON} -SB covered.py")).exits_with(1);
    assert!(report.stderr.contains(TALLY_LINE), "{}", report.stderr);
    assert_eq!(report.stdout.lines().last(), Some("[14, 14, 18, 18] True"));
}

#[test]
fn python_without_a_free_hook_is_reported() {
    const OCCUPIED: &str = "import sys, threading
sys.settrace(lambda *arguments: None)
sys.setprofile(lambda *arguments: None)
for tool in range(6 if hasattr(sys, 'monitoring') else 0):
    sys.monitoring.use_tool_id(tool, 'other')
threading.Thread().start()
";
    if can_run(&[PYTHON]) {
        let directory = with_linked_cache();
        directory.write("occupied.py", OCCUPIED);
        let run = directory.run(&format!("exec --seeds 4 -- {PYTHON} -S occupied.py"));
        let report = run.exits_with(0).stderr;
        assert!(report.contains("has a Python whose lines get no stalls"), "{report}");
    }
}

#[test]
fn python_lines_give_the_same_runs_in_any_process() {
    if !can_run(&[PYTHON]) {
        return;
    }
    let directory = with_tally();
    let sweep = |jobs| {
        let flags = format!("--seeds 12 --jobs {jobs} -v --env FIXED=1");
        directory.run(&format!("exec {flags} -- {PYTHON} -S tally.py")).exits_with(0).stderr
    };
    assert_eq!(sweep(1), sweep(3));
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn long_python_server_stalls_at_a_line_of_its_scenario() {
    const TEST: &str = r#"workload = { operations.ping = {}, requests = 2 }
client.tool.requests.ping = ["true"]

[[role]]
name = "server"
command = ["/usr/bin/python3", "-S", "server.py"]
files = ["server.py"]
"#;
    if !can_run(&[PYTHON]) {
        return;
    }
    let directory = with_linked_cache();
    directory.write("test.toml", TEST);
    directory.write("server.py", include_str!("server.py"));

    // The second family traces lines, and its first seeds aim at instructions instead.
    let mut sweep = directory.command("run test.toml --from 20 --seeds 12 --json");
    let output = sweep.env("HARNESS_CHECK_CACHE", "1").output().unwrap();
    let failure: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(failure["violation"]["property"], "exit", "{failure:#}");

    directory.write("stored.ron", include_str!("line-stall.ron"));
    for path in [failure["scenario"].as_str().unwrap(), "stored.ron"] {
        let story = directory.run(&format!("replay test.toml {path}")).exits_with(1).stdout;
        assert!(story.contains(" in book at "), "{story}");
        assert!(story.contains("server.py:"), "{story}");
    }
}
