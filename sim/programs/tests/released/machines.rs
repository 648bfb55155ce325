//! The keys, commands, flags, scenarios and stalls that release 56c93570 adds, other than those of containers.

use std::{fs, process::Command};

use super::sample;
use crate::{
    front::command::{Directory, can_run},
    skip,
};

const RELEASE: &str = "56c93570";

/// The bytes at the offset of `stalls.toml` in Debian 12's build: the load of `seats`, after the call that takes the lock.
const STALLED_INSTRUCTION: (usize, &[u8]) = (0x11a4, &[0x8b, 0x05, 0x96, 0x2e, 0x00, 0x00]);

/// Returns a release's files, with its race compiled.
fn with_race(release: &str) -> Option<Directory> {
    let directory = can_run(&["cc"]).then(|| sample(release))?;
    let mut compiler = Command::new("cc");
    compiler.args(["-g", "-pthread", "gap_seats.c", "-o", "gap_seats"]);
    assert!(compiler.current_dir(directory.path("")).status().unwrap().success());

    // Otherwise each run would copy the cache, which grows.
    fs::create_dir(directory.path("cache")).unwrap();
    directory.write("cache/CACHEDIR.TAG", "");
    Some(directory)
}

#[test]
fn scenario_of_revision_3_keeps_its_verdict() {
    if !can_run(&["/usr/bin/python3"]) {
        return;
    }
    let directory = sample(RELEASE);
    let replay = "replay tool.toml lost-item.ron";

    let failure = directory.run(&format!("{replay} --json")).exits_with(1).json();
    assert_eq!(failure["violation"]["property"], "every saved item is listed");

    // The fix removes the site of its fault.
    directory.edit("tool.toml", r#"FIXED = """#, r#"FIXED = "1""#);
    let fixed = directory.run(&format!("{replay} --json")).exits_with(2).json();
    assert!(fixed["violation"].is_null(), "{fixed:#}");
    assert_eq!(fixed["omissions"].as_array().unwrap().len(), 1);
}

#[test]
fn saved_stalls_keep_their_verdicts() {
    assert_stall_fails(RELEASE, 0);
    // Its stall is in code that the fix skips, so the replay of the fix has no verdict.
    assert_stall_fails("a3a5e919", 2);
}

fn assert_stall_fails(release: &str, code_when_fixed: i32) {
    let Some(directory) = with_race(release) else { return };
    let (offset, instruction) = STALLED_INSTRUCTION;
    if !fs::read(directory.path("gap_seats")).unwrap()[offset..].starts_with(instruction) {
        return skip("the saved stall needs the code that Debian 12's cc generates");
    }

    let failure = directory.run("exec --stalls stalls.toml -- ./gap_seats").exits_with(1);
    assert_eq!(failure.stdout, "RACE: one seat was sold twice\n");
    directory
        .run("exec --stalls stalls.toml --env FIXED=1 -- ./gap_seats")
        .exits_with(code_when_fixed);

    // The seed alone does not explain the failure.
    directory.write("none.toml", "seed = 1\nstalls = []");
    directory.run("exec --stalls none.toml -- ./gap_seats").exits_with(0);
}

#[test]
fn search_keeps_its_flags_and_saves_its_stalls() {
    let Some(directory) = with_race(RELEASE) else { return };

    let search = "exec --seeds 300 --time 1h --jobs 1 --shrink-time 1h -- ./gap_seats";
    directory.run(search).exits_with(1);
    let mut files = fs::read_dir(directory.path(".orrery-sim")).unwrap().map(Result::unwrap);
    let saved = files.find(|file| file.file_name().to_string_lossy().ends_with(".toml")).unwrap();
    let replay =
        format!("exec --stalls .orrery-sim/{} -- ./gap_seats", saved.file_name().display());
    directory.run(&replay).exits_with(1);

    directory.run("exec --seeds 2 --no-breakpoints --env FIXED=1 -- ./gap_seats").exits_with(0);
    directory.run("exec --only tests -- ./gap_seats").assert_error("cargo test");
}

#[test]
fn exec_keeps_the_flags_for_its_size() {
    let Some(directory) = can_run(&["cat", "dd"]).then(Directory::new) else { return };
    directory.run("exec --memory 64MiB -- cat /proc/meminfo").assert_passes_with(" 65536 kB");

    let write = "dd if=/dev/zero of=file bs=1M count=2";
    directory.run(&format!("exec --disk 4MiB -- {write}")).exits_with(0);
    directory.run(&format!("exec --disk 1MiB -- {write}")).exits_with(2);
}

#[test]
fn machine_passes_in_a_shard_that_resumes() {
    if !can_run(&["sh", "sleep", "nproc", "grep"]) {
        return;
    }
    let directory = sample(RELEASE);
    let shard = "run machine.toml --shard 1/1 --out 1.json --resume --time 1h";

    // A shard that ran again would record other times.
    directory.run(shard).exits_with(0);
    let finished = directory.read("1.json");
    directory.run(shard).exits_with(0);
    assert_eq!(directory.read("1.json"), finished);

    let pass = directory.run("merge machine.toml 1.json --json").exits_with(0).json();
    assert_eq!(pass["seeds"], 2);
}

#[test]
fn demo_runs_the_example_that_init_has_written() {
    let Some(directory) = can_run(&["sh"]).then(Directory::new) else { return };
    directory.run("init examples/shell --example shell").exits_with(0);

    // The test `demo` has the search, which takes far longer.
    let test = r#"
        role = [{ name = "node" }]
        check = [{ name = "a shell runs", command = ["sh", "-c", ":"] }]
        budget = { seeds = 1, aimed_runs = 0 }
    "#;
    directory.write("examples/shell/shell.toml", test);

    let demo = directory.run("demo --directory examples --example shell");
    demo.assert_passes_with("examples/shell/shell.toml");
}

#[test]
fn check_keeps_appends_and_transactions_without_a_function() {
    let directory = Directory::new();
    let assert_code = |workload: &str, operations: [&str; 2], code| {
        let record = |operation| {
            ["invoke", "ok"].map(|kind| format!("{{:type :{kind}, :process 0, {operation}}}\n"))
        };
        directory.write("history", operations.map(record).as_flattened().concat());
        directory.run(&format!("check history -w {workload}")).exits_with(code);
    };

    let append = r#":f :append, :key "k", :value "a""#;
    assert_code("key-value", [append, r#":f :get, :key "k", :value "a""#], 0);
    assert_code("key-value", [append, r#":f :get, :key "k", :value "aa""#], 1);

    let append = ":value [[:append 0 1]]";
    assert_code("transactions", [append, ":value [[:r 0 [1]]]"], 0);
    assert_code("transactions", [append, ":value [[:r 0 []]]"], 1);
}
