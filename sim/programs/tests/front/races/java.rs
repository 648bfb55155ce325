//! Stalls at the source lines of Java.

use std::{collections::BTreeSet, fs, path::PathBuf};

use super::{offered, run_tool, with_linked_cache};
use crate::front::command::{Directory, can_run, find};

/// Two threads increment a count in one statement, which follows a loop that is too hot to trace.
const TALLY: &str = r#"package shop;
public class Tally extends Thread {
    static int views;
    static long sum;
    Tally(String name) { super(name); }
    static void count() {
        views++;
    }
    static void visit() {
        for (int round = 0; round < 3_000_000; round++) sum += round;
        if (System.getenv("FIXED") == null) count(); else synchronized (Tally.class) { count(); }
    }
    public void run() { visit(); }
    public static void main(String[] arguments) throws Exception {
        Thread[] threads = {new Tally("visitor-with-a-long-name"), new Tally("visitor-with-a-long-name")};
        for (Thread thread : threads) thread.start();
        for (Thread thread : threads) thread.join();
        if (views != 2) throw new AssertionError("RACE");
    }
}
"#;
/// Two threads take a monitor and a lock in opposite orders.
const KNOT: &str = r#"package shop;
class Knot {
    static final java.util.concurrent.locks.Lock LOCK = new java.util.concurrent.locks.ReentrantLock();
    static final java.util.concurrent.Phaser BOTH = new java.util.concurrent.Phaser(2);
    static synchronized void forward() {
        BOTH.arriveAndAwaitAdvance(); LOCK.lock();
    }
    static void backward() {
        LOCK.lock(); BOTH.arriveAndAwaitAdvance();
        synchronized (Knot.class) { LOCK.unlock(); }
    }
    public static void main(String[] arguments) throws Exception {
        new Thread(Knot::forward, "forward").start();
        Thread last = new Thread(Knot::backward, "backward");
        last.start();
        last.join();
    }
}
"#;
const TALLY_PATH: &str = "src/main/java/shop/Tally.java";
const TALLY_ARGUMENTS: &str = "-cp target/classes shop.Tally";
const STALL_IN_TALLY: &str =
    "seed = 1\nlines = true\nstalls = ['file=shop/Tally.java line=7 pass=every us=1000']";

/// Returns a project in Maven's layout, and the path of `java`.
fn with_tally() -> Option<(Directory, String)> {
    let directory = can_run(&["javac", "java"]).then(with_linked_cache)?;
    fs::create_dir_all(directory.path("src/main/java/shop")).unwrap();
    directory.write(TALLY_PATH, TALLY);
    directory.write("Knot.java", KNOT);
    directory.write("stalls", STALL_IN_TALLY);
    run_tool(&directory, &format!("javac --release 11 -d target/classes {TALLY_PATH} Knot.java"));
    Some((directory, find("java")?.display().to_string()))
}

#[track_caller]
fn assert_finds_the_tally(directory: &Directory, java: &str) {
    let command = format!("{java} {TALLY_ARGUMENTS}");
    let report = directory.run(&format!("exec --seeds 100 -- {command}")).exits_with(1);
    let (_, stalls) = report.stderr.split_once("needs 1 stall").expect(&report.stderr);
    let (first_half, second_half) = stalls.split_once("meanwhile").expect(stalls);

    for half in [first_half, second_half] {
        for part in
            ["(visitor-with-a-long-name)", "in Tally.count at", "Tally.java:7", "| views++;"]
        {
            assert!(half.contains(part), "{java}: no {part:?} in {stalls}");
        }
    }
    assert!(first_half.contains("called from Tally.java:11"), "{java}: {stalls}");
    assert!(first_half.contains("reached from Tally.run at Tally.java:13"), "{java}: {stalls}");

    for words in ["run only these with", "repeat it with"] {
        let repeated = directory.run(offered(&report, words)).exits_with(1);
        assert!(repeated.stderr.contains("RACE"), "{java}: {}", repeated.stderr);
    }
}

#[track_caller]
fn assert_describes_a_deadlock(directory: &Directory, java: &str) {
    let command = format!("exec --seed 0 --timeout 5s -- {java} -cp target/classes shop.Knot");
    let run = directory.run(&command).exits_with(124);
    assert_eq!(run.stdout, "");

    for part in [
        "(main) is in Thread.join(…)\n      in Knot.main at shop/Knot.java:16",
        "(forward) holds\n      in Knot.backward at shop/Knot.java:10",
        "(backward) holds\n      in Knot.forward at shop/Knot.java:6",
    ] {
        assert!(run.stderr.contains(part), "{java}: no {part:?} in {}", run.stderr);
    }
    assert!(!run.stderr.contains("futex"), "{java}: {}", run.stderr);
}

#[test]
#[ignore = "starts a JVM for each seed; run by `cargo verify --all`"]
fn java_race_shows_both_of_its_lines() {
    let Some((directory, java)) = with_tally() else { return };
    assert_finds_the_tally(&directory, &java);

    let sweep = |jobs| {
        let flags = format!("--seeds 5 --jobs {jobs} -v --env FIXED=1");
        directory.run(&format!("exec {flags} -- {java} {TALLY_ARGUMENTS}")).exits_with(0).stderr
    };
    assert_eq!(sweep(1), sweep(2));
}

#[test]
#[ignore = "starts JVMs; run by `cargo verify --all`"]
fn java_race_is_traced_in_a_child_that_inherits_the_options() {
    const PARENT: &str = r#"import java.util.*;
class Parent {
    public static void main(String[] arguments) throws Exception {
        var words = new ArrayList<>(List.of(System.getProperty("java.home") + "/bin/java"));
        words.addAll(java.lang.management.ManagementFactory.getRuntimeMXBean().getInputArguments());
        words.addAll(List.of(arguments));
        System.exit(new ProcessBuilder(words).inheritIO().start().waitFor());
    }
}
"#;
    let Some((directory, java)) = with_tally() else { return };
    directory.write("Parent.java", PARENT);
    run_tool(&directory, "javac Parent.java");

    let command = format!("exec --env FIXED=1 --stalls stalls -- {java} Parent {TALLY_ARGUMENTS}");
    let report = directory.run(&command).exits_with(0).stderr;
    assert!(report.contains("in Tally.count"), "{report}");
}

#[test]
#[ignore = "starts JVMs; run by `cargo verify --all`"]
fn java_race_is_not_traced_beside_the_debugger_of_the_user() {
    const AGENT: &str = "-agentlib:jdwp=transport=dt_socket,server=y,suspend=n,address=5005";
    let Some((directory, java)) = with_tally() else { return };
    directory.write("options", AGENT);

    for start in [
        format!("-- {java} {AGENT}"),
        format!("-- {java} @options"),
        format!("--env JAVA_TOOL_OPTIONS={AGENT} -- {java}"),
    ] {
        let command = format!("exec --env FIXED=1 --stalls stalls {start} {TALLY_ARGUMENTS}");
        let run = directory.run(&command).exits_with(2);
        assert!(run.stderr.contains("0 of 1 stall struck"), "{}", run.stderr);
        assert!(run.stdout.contains("at address: 5005"), "{start}: {}", run.stdout);
        assert!(run.stderr.contains("its options name a debugging agent"), "{}", run.stderr);
    }
}

#[test]
#[ignore = "starts a JVM; run by `cargo verify --all`"]
fn java_race_that_hangs_shows_the_stacks_of_java() {
    if let Some((directory, java)) = with_tally() {
        assert_describes_a_deadlock(&directory, &java);
    }
}

#[test]
#[ignore = "starts a JVM; run by `cargo verify --all`"]
fn java_race_of_a_server_is_a_line_of_its_story() {
    const TEST: &str = r#"workload = { operations.ping = {}, requests = 2 }
client.tool.requests.ping = ["true"]

[[role]]
name = "server"
command = ["java", "Server"]
files = ["Server.class", "Server.java"]
"#;
    if !can_run(&["javac", "java"]) {
        return;
    }
    let directory = with_linked_cache();
    directory.write("test.toml", TEST);
    directory.write("Server.java", include_str!("Server.java"));
    run_tool(&directory, "javac Server.java");

    let scenario = include_str!("line-stall.ron");
    directory.write("stored.ron", scenario.replace("server.py line=16", "Server.java line=11"));
    let story = directory.run("replay test.toml stored.ron").exits_with(1).stdout;
    assert!(story.contains(" in Server.book at Server.java:11"), "{story}");
}

#[test]
fn java_without_the_agent_is_reported() {
    if !can_run(&["true"]) {
        return;
    }
    let directory = with_linked_cache();
    fs::create_dir_all(directory.path("jre/bin")).unwrap();
    fs::copy(find("true").unwrap(), directory.path("jre/bin/java")).unwrap();

    let report = directory.run("exec --seeds 2 -- jre/bin/java").exits_with(0).stderr;
    assert!(report.contains("lacks the module jdk.jdwp.agent"), "{report}");
}

#[test]
#[ignore = "searches with each installed JDK; run by `cargo verify --long`"]
fn long_search_finds_the_lines_under_each_jdk() {
    let Some((directory, _)) = with_tally() else { return };
    let installed = fs::read_dir("/usr/lib/jvm").into_iter().flatten();
    let homes = installed.map(|entry| entry.unwrap().path());
    let homes = homes.chain(std::env::var_os("JAVA_HOME").map(PathBuf::from));

    let with_agent = homes.filter(|home| home.join("lib/libjdwp.so").exists());
    for java in
        BTreeSet::from_iter(with_agent.flat_map(|home| home.join("bin/java").canonicalize()))
    {
        let java = java.display().to_string();
        assert_finds_the_tally(&directory, &java);
        assert_describes_a_deadlock(&directory, &java);
    }
}
