//! Stalls at instructions: what they find, how they are reported, and that a program cannot tell.

mod conflicts;
mod event_loops;
mod goroutines;
mod java;
mod layouts;
pub(super) mod python_lines;
pub(super) mod python_stacks;

use std::{fs, process::Command};

use super::command::{Directory, Output, can_run, find};
use crate::skip;

const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benchmark/races/programs");

fn benchmark_source(name: &str) -> String {
    fs::read_to_string(format!("{PROGRAMS}/{name}")).unwrap()
}

pub(super) fn run_tool(directory: &Directory, command: &str) -> String {
    let words: Vec<_> = command.split(' ').collect();
    let output =
        Command::new(words[0]).args(&words[1..]).current_dir(directory.path("")).output().unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// Returns a directory whose copy does not change as the cache in it grows.
pub(super) fn with_linked_cache() -> Directory {
    let directory = Directory::new();
    fs::create_dir(directory.path("cache")).unwrap();
    directory.write("cache/CACHEDIR.TAG", "");
    directory
}

/// Returns a directory in which C source is compiled as `program`.
fn compiled(source: &str, flag: &str) -> Option<Directory> {
    let directory = can_run(&["cc"]).then(with_linked_cache)?;
    directory.write("program.c", source);
    run_tool(&directory, &format!("cc -O1 {flag} -pthread program.c -o program"));
    Some(directory)
}

/// Returns the arguments of the command that a report offers after some words.
pub(super) fn offered<'a>(report: &'a Output, words: &str) -> &'a str {
    let line =
        report.stderr.lines().find_map(|line| line.split_once(&format!("{words}: orrery-sim ")));
    line.unwrap_or_else(|| panic!("no {words:?} in {}", report.stderr)).1
}

/// Asserts that a text names a line of `program.c` that is marked as part of the race.
#[track_caller]
fn assert_names_the_race(text: &str, source: &str) {
    let (_, rest) = text.split_once("program.c:").unwrap_or_else(|| panic!("no line in {text}"));
    let number: usize =
        rest.split(|letter: char| !letter.is_ascii_digit()).next().unwrap().parse().unwrap();
    assert!(source.lines().nth(number - 1).unwrap().ends_with("// race"), "{text}");
}

#[test]
fn race_without_a_call_shrinks_to_one_stall_at_its_line() {
    for name in ["gap_seats.c", "plain_publish.c", "deep_flush.c", "atomicity_forked_log.c"] {
        let source = benchmark_source(name);
        let Some(directory) = compiled(&source, "-g") else { return };

        let report = directory.run("exec --seeds 300 -- ./program").exits_with(1);
        let (_, stalls) =
            report.stderr.split_once("needs 1 stall:\n  1. thread").expect(&report.stderr);
        assert_names_the_race(stalls.lines().next().unwrap(), &source);
        assert!(stalls.contains("meanwhile thread"), "{stalls}");

        for words in ["run only these with", "repeat it with"] {
            assert!(directory.run(offered(&report, words)).exits_with(1).stdout.contains("RACE"));
        }
        let twin = directory.run("exec --seeds 16 --env FIXED=1 -- ./program").exits_with(0).stderr;
        assert!(twin.contains("threads have stalled at"), "{twin}");
        assert!(!twin.contains(" 0 places"), "{twin}");
    }
}

#[test]
fn flag_turns_breakpoints_off() {
    let Some(directory) = compiled(&benchmark_source("gap_seats.c"), "-g") else { return };
    directory.run("exec --seeds 30 --shrink-time 0 -- ./program").exits_with(1);
    directory.run("exec --seeds 30 --no-breakpoints -- ./program").exits_with(0);
}

#[test]
fn stripped_program_is_reported_by_module_and_offset() {
    let Some(directory) = compiled(&benchmark_source("gap_seats.c"), "-s") else { return };
    let race = programs::exec::Command::new(directory.path("program"));

    let failure = race.find_failure(0..100).unwrap().expect("a seat is sold twice");
    assert_eq!(race.run(failure.seed).unwrap(), failure);
    let explanation = race.explain(failure.seed).unwrap();
    assert!(explanation.contains("needs 1 stall"), "{explanation}");
    assert!(explanation.contains(" at program+0x"), "{explanation}");
    assert!(race.explain(0).unwrap_err().to_string().contains("seed 0 passes"));
}

#[test]
fn deadlock_lists_each_thread_with_its_wait_and_its_stack() {
    const SOURCE: &str = "#include <pthread.h>
pthread_mutex_t a, b;
void *forward(void *unused) {
    pthread_mutex_lock(&a);
    pthread_mutex_lock(&b);
    pthread_mutex_unlock(&b);
    pthread_mutex_unlock(&a);
    return unused;
}
int main(void) {
    pthread_t other;
    pthread_create(&other, 0, forward, 0);
    pthread_mutex_lock(&b);
    pthread_mutex_lock(&a);
    pthread_mutex_unlock(&a);
    pthread_mutex_unlock(&b);
    pthread_join(other, 0);
}";
    let Some(directory) = compiled(SOURCE, "-g") else { return };
    let report = directory.run("exec --seeds 300 -- ./program").exits_with(124);
    let repeated = directory.run(offered(&report, "repeat it with")).exits_with(124);

    for text in [report.stderr, repeated.stderr] {
        for part in [
            "which thread 1001 holds\n      in main at ",
            "program.c:14\n",
            "which thread 1000 holds\n      in forward at ",
            "program.c:5\n",
        ] {
            assert!(text.contains(part), "no {part:?} in {text}");
        }
    }
}

#[test]
fn program_cannot_tell_that_it_has_breakpoints() {
    let Some(directory) = compiled(include_str!("hostile.c"), "-g") else { return };
    directory.write("library.c", "static int sum; int add(int value) { return sum += value; }");
    run_tool(&directory, "cc -O1 -shared -fPIC library.c -o library.so");
    run_tool(&directory, directory.path("program").to_str().unwrap());

    let sweep = |jobs| {
        directory
            .run(&format!("exec --seeds 24 --jobs {jobs} -v -- ./program"))
            .exits_with(0)
            .stderr
    };
    assert_eq!(sweep(1), sweep(3));

    let traces = directory.run("exec --seeds 24 --calls -- ./program").exits_with(0).stderr;
    for module in [" at program+0x", " at library+0x", " at libc.so.6+0x"] {
        assert!(traces.contains(module), "no stall{module}");
    }
}

#[test]
fn stepping_leaves_no_trap_flag_on_the_stack() {
    const SOURCE: &str = r#"#include <pthread.h>
void *work(void *unused) {
    for (long round = 0; round < 5000000; round++)
        __asm__ volatile("sub $128, %%rsp; pushfq; nop; popfq; add $128, %%rsp" ::: "cc");
    return unused;
}
int main(void) {
    pthread_t thread;
    pthread_create(&thread, 0, work, 0);
    work(0);
    return pthread_join(thread, 0);
}"#;
    let Some(directory) = compiled(SOURCE, "-g") else { return };
    directory.run("exec -- ./program").exits_with(0);
}

#[test]
fn core_has_no_breakpoints() {
    const SOURCE: &str = "#include <pthread.h>
#include <stdlib.h>
int counter;
void never_called(void) { counter++; }
void *work(void *unused) { return unused; }
int main(void) {
    pthread_create(&(pthread_t) {0}, 0, work, 0);
    abort();
}";
    let Some(directory) = compiled(SOURCE, "-g").filter(|_| can_run(&["gdb"])) else { return };
    directory.run("exec --seed 1 --cores cores -- ./program").exits_with(134);

    directory.write("commands", "disassemble never_called");
    let code = run_tool(&directory, "gdb -batch -x commands program cores/seed-1.1000.core");
    assert!(code.contains("<counter>"), "{code}");
    assert!(!code.contains("int3"), "{code}");
}

#[test]
fn seeds_vary_the_number_of_cores() {
    if !can_run(&["sh", "nproc", "grep"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("test", "echo $(nproc) $(grep -c processor /proc/cpuinfo)");
    let output = directory.run("exec --seeds 5 -- sh test").exits_with(0).stdout;
    assert_eq!(output, "2 2\n2 2\n4 4\n2 2\n8 8\n");
}

#[test]
fn clock_speeds_up_while_a_thread_polls_through_a_stall() {
    const SOURCE: &str = "#include <pthread.h>
#include <sys/stat.h>
static volatile int is_done;
void *work(void *unused) { is_done = 1; return unused; }
int main(void) {
    int calls = 0;
    for (pthread_create(&(pthread_t) {0}, 0, work, 0); !is_done; calls++) umask(0);
    return calls > 10000;
}";
    let Some(directory) = compiled(SOURCE, "-g") else { return };
    directory.write("stalls", "seed = 0\nstalls = ['thread=1 call=start us=100000']");
    directory.run("exec --stalls stalls -- ./program").exits_with(0);
}

#[test]
fn time_limit_ends_a_search_with_a_pass() {
    if can_run(&["true"]) {
        let report = Directory::new().run("exec --time 1ms -- true").exits_with(0).stderr;
        assert!(report.ends_with(" passed\n"), "{report}");
    }
}

#[test]
fn file_of_stalls_is_read_or_rejected_by_its_cause() {
    if !can_run(&["sh", "date"]) {
        return;
    }
    let directory = Directory::new();
    let run = |text: &str| {
        directory.write("stalls", text);
        directory.run("exec --stalls stalls -- date +%s")
    };
    let seconds = |output: Output| output.exits_with(0).stdout.trim().parse::<u64>().unwrap();

    let plain = seconds(run("seed = 18446744073709551615\nstalls = []"));
    let stalled =
        run("\u{feff}seed = 18446744073709551615\r\n\r\nstalls = ['CALL=start us=100000000']\r\n");
    assert_eq!(seconds(stalled), plain + 100);

    let stale = run("seed = 1\nstalls = ['module=date offset=1 us=1']").exits_with(2).stderr;
    assert!(stale.contains("0 of 1 stall struck"), "{stale}");

    run("stalls = []").assert_error("missing field `seed`");
    run("seed = 1\nstalls = 2").assert_error("line 2");
    run("seed = 1\nstalls = ['call=read']").assert_error("`us` is missing");
    directory.run("exec --stalls missing -- date").assert_error("cannot read missing");
}

#[test]
fn interpreter_hands_its_lock_over_while_a_thread_computes() {
    if !can_run(&["/usr/bin/python3"]) {
        return;
    }
    let directory = with_linked_cache();
    directory.write("race.py", benchmark_source("gil_session.py"));
    let output = directory.run("exec --seeds 400 --shrink-time 0 -- /usr/bin/python3 -S race.py");
    assert!(output.exits_with(1).stderr.contains("RACE"));
}

#[test]
#[ignore = "starts a JVM for each seed; run by `cargo verify --all`"]
fn java_race_is_found_and_its_seed_repeats() {
    if !can_run(&["javac", "java"]) {
        return;
    }
    let directory = with_linked_cache();
    directory.write("channel_shutdown.java", benchmark_source("channel_shutdown.java"));
    run_tool(&directory, "javac channel_shutdown.java");
    let java = format!("{} -XX:-UsePerfData channel_shutdown", find("java").unwrap().display());

    let report =
        directory.run(&format!("exec --seeds 200 --shrink-time 0 -- {java}")).exits_with(1);
    assert!(report.stderr.contains("RACE: an accepted job never ran"), "{}", report.stderr);

    let repeat = offered(&report, "repeat it with");
    assert!(directory.run(repeat).exits_with(1).stderr.contains("RACE"));
    directory.run(&repeat.replacen("exec ", "exec --env FIXED=1 ", 1)).exits_with(0);
}

#[test]
fn thread_stalls_in_generated_code() {
    // The code calls its second argument, and then adds one to a counter with a load and a store.
    const SOURCE: &str = r#"#include <pthread.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>
static int counter;
static pid_t call(void) { return getppid(); }
static void (*increment)(int *, pid_t (*)(void));
static void *work(void *unused) {
    for (int round = 0; round < 20; round++) increment(&counter, call);
    return unused;
}
static const char CODE[] =
    "\x55\x48\x89\xe5\x57\x57\xff\xd6\x5f\x5f\x8b\x07\xff\xc0\x89\x07\x5d\xc3";
int main(void) {
    increment = mmap(0, 4096, PROT_READ | PROT_WRITE | PROT_EXEC, MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
    memcpy(increment, CODE, sizeof CODE);
    pthread_t threads[4];
    for (int i = 0; i < 4; i++) {
        pthread_create(&threads[i], 0, work, 0);
        usleep(10);
    }
    for (int i = 0; i < 4; i++) pthread_join(threads[i], 0);
    return counter != 80;
}"#;
    let Some(directory) = compiled(SOURCE, "-O0") else { return };
    let report = directory.run("exec --seeds 300 -- ./program");
    if report.stderr.contains("no hardware breakpoints") {
        return skip("this host has no hardware breakpoints");
    }
    let text = report.exits_with(1).stderr;
    assert!(
        text.contains(" at generated code+0xc") || text.contains(" at generated code+0xe"),
        "{text}"
    );
}

#[test]
fn stall_of_a_server_is_an_entry_of_its_scenario_and_a_line_of_its_story() {
    const TEST: &str = r#"role = [{ name = "server", command = ["./program"] }]
workload = { operations.ping = {}, requests = 2 }
client.tool.requests.ping = ["true"]
"#;
    let source = include_str!("server.c");
    let Some(directory) = compiled(source, "-g") else { return };
    directory.write("test.toml", TEST);

    let mut sweep = directory.command("run test.toml --seeds 64 --json");
    let output = sweep.env("HARNESS_CHECK_CACHE", "1").output().unwrap();
    let failure: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(failure["violation"]["property"], "exit", "{failure:#}");

    let path = failure["scenario"].as_str().unwrap();
    let scenario = directory.read(path);
    assert!(scenario.contains("ListedStall(1, "), "{scenario}");
    assert!(!scenario.contains("ThreadStalls"), "{scenario}");
    let story = directory.run(&format!("replay test.toml {path}")).exits_with(1).stdout;
    assert!(story.contains(" in book at "), "{story}");
    assert!(story.contains("program.c:"), "{story}");

    directory.edit("test.toml", "command =", "breakpoints = false, command =");
    let without = directory.run(&format!("replay test.toml {path}")).exits_with(2);
    assert!(without.stdout.contains("no thread reached its place"), "{}", without.stdout);
    assert!(!without.stdout.contains("program.c:"), "{}", without.stdout);
}

#[test]
fn stored_scenario_has_its_listed_stall() {
    const TEST: &str = r#"role = [{ name = "node", command = ["sh", "-c", "sleep 1; echo awake; exec sleep 99"] }]
workload = { operations.ping = {}, requests = 2 }
client.tool.requests.ping = ["true"]
"#;
    let Some(directory) = Directory::with_test(TEST) else { return };
    directory.write("stall.ron", include_str!("listed-stall.ron"));
    directory.run("replay test.toml stall.ron --log log").exits_with(0);

    let log = directory.read("log");
    let line = log.lines().find(|line| line.contains(r#"write(1, "awake"#)).unwrap();
    let time: f64 = line.split_whitespace().next().unwrap().parse().unwrap();
    assert!((1_700.0..1_800.0).contains(&time), "{line}");

    directory.edit("stall.ron", "pass=1", "pass=0");
    directory.run("replay test.toml stall.ron").assert_error("`pass` must be a number from 1");
}
