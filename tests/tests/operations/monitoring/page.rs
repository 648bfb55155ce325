//! The status page in headless Chromium. The scripts in `browser/` hold the assertions, and save screenshots in
//! `target/tmp/status-page/screenshots`.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::Stdio,
};

use rustix::process::Signal;

use super::{
    nodes::cluster,
    tools::{chromium, script, succeeds},
};

#[test]
#[ignore = "installs npm packages; run by `cargo verify --all`"]
fn open_page_follows_node_failures_and_a_join() {
    let (Some(chromium), Some(mut script)) = (chromium(), script("live.js")) else { return };
    let [n1, _n2, _n3, n4, n5] = &cluster(&["--max-memory", "256MiB"]);
    for batch in 0..4 {
        let pairs: String = (0..500).map(|key| format!(" k{batch}:{key} value")).collect();
        n1.run(&format!("MSET{pairs}"));
    }
    script.arg(chromium).arg(format!("http://{}/", n1.http));
    // If this test panics, the script reads the end of its input, and exits.
    let mut browser = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut reached = BufReader::new(browser.stdout.take().unwrap()).lines();
    let mut shows = |stage: &str| {
        writeln!(browser.stdin.as_ref().unwrap(), "{stage}").unwrap();
        assert_eq!(reached.next().transpose().unwrap().as_deref(), Some(stage));
    };

    shows("healthy");
    for node in [n4, n5] {
        node.process.signal(Signal::STOP);
    }
    shows("failed");
    // Some slots have two of their three replicas stopped, so the join cannot finish.
    let _n6 = n1.joiner();
    shows("joining");
    for node in [n4, n5] {
        node.process.signal(Signal::CONT);
    }
    shows("joined");
    n1.process.signal(Signal::STOP);
    shows("silent");
    assert!(browser.wait().unwrap().success());
}

#[test]
#[ignore = "installs npm packages; run by `cargo verify --all`"]
fn page_shows_a_hundred_members_and_hostile_text() {
    let (Some(chromium), Some(mut script)) = (chromium(), script("mock.js")) else { return };
    succeeds(script.arg(chromium));
}

#[test]
#[ignore = "installs npm packages; run by `cargo verify --all`"]
fn scripts_pass_eslint_and_the_type_checker() {
    let Some(mut eslint) = script("node_modules/eslint/bin/eslint.js") else { return };
    succeeds(eslint.args(["--max-warnings=0", "."]));
    succeeds(&mut script("node_modules/typescript/bin/tsc").unwrap());
}
