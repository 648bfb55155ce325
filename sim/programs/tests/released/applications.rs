//! The keys, commands, flags and scenarios that release e91573da adds.

use super::sample;
use crate::front::command::{Directory, can_run};

const RELEASE: &str = "e91573da";

#[test]
fn scenario_of_revision_2_keeps_its_verdict_and_its_exports() {
    if !can_run(&["/usr/bin/python3"]) {
        return;
    }
    let directory = sample(RELEASE);
    let replay = "replay tool.toml lost-item.ron";

    let failure = directory.run(&format!("{replay} --json")).exits_with(1).json();
    assert_eq!(failure["violation"]["property"], "every saved item is listed");

    let exports = "--files disks --logs logs --pcap packets";
    directory.run(&format!("{replay} {exports} --stop-before-fault 1")).exits_with(1);
    assert_eq!(directory.read("disks/laptop/todo.json"), "[1]");

    directory.edit("tool.toml", r#"FIXED = """#, r#"FIXED = "1""#);
    directory.run(replay).exits_with(0);
}

#[test]
fn application_passes_and_writes_the_page_of_its_sweep() {
    if !can_run(&["sh", "sleep"]) {
        return;
    }
    let directory = sample(RELEASE);

    let pass =
        directory.run("run application.toml --no-prefix-cache --html page.html").exits_with(0);
    assert!(directory.read("page.html").contains("the schema exists"), "{pass:?}");
}

#[test]
fn exec_keeps_its_flags_and_exit_codes() {
    if !can_run(&["printenv", "sleep"]) {
        return;
    }
    let directory = sample(RELEASE);

    let flags = "--seed 3 --env WORD=hi --read-only todo.py --calls --cores .cores --verbose";
    let output = directory.run(&format!("exec {flags} -- printenv WORD")).exits_with(0);
    assert_eq!(output.stdout, "hi\n");

    directory.run("exec --seeds 2 -- printenv WORD").exits_with(1);
    directory.run("exec --timeout 1s -- sleep 100").exits_with(124);
}

#[test]
fn init_keeps_the_names_of_its_examples() {
    let directory = Directory::new();
    for example in ["counter", "bank", "outbox", "tool", "redis"] {
        directory.run(&format!("init {example} --example {example}")).exits_with(0);
    }
}
