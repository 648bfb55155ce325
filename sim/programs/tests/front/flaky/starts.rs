//! Runs that branch from a snapshot of their runner's start.

use std::{collections::BTreeSet, fs, path::Path, process::Stdio, thread, time::Duration};

use serde_json::Value;

use super::{assert_failures_repeat, findings, junit};
use crate::front::{
    command::{Directory, can_run},
    prefix_cache::snapshots_of,
};

const UNITTEST: &str = "/usr/bin/python3 -m unittest";

const PYTHON_RACE: &str = "import threading, unittest
class Counter:
    count = 0
    def add(self):
        count = self.read()
        self.write(count + 1)
    def read(self):
        return self.count
    def write(self, count):
        self.count = count
class A(unittest.TestCase):
    def test_count(self):
        counter = Counter()
        threads = [threading.Thread(target=counter.add) for _ in range(2)]
        for thread in threads: thread.start()
        for thread in threads: thread.join()
        self.assertEqual(counter.count, 2)
";
const PYTHON_PASS: &str = "import unittest
class A(unittest.TestCase):
    def test_a(self): pass
";
const JAVA_THREADS: &str = "class ATest {
    int count;
    synchronized void add() { count++; }
    @org.junit.jupiter.api.Test void counts() throws Exception {
        Thread thread = new Thread(this::add);
        thread.start();
        add();
        thread.join();
    }
}
";

fn python_project(source: &str) -> Option<Directory> {
    let directory = can_run(&["/usr/bin/python3"]).then(Directory::new)?;
    directory.write("test_a.py", source);
    Some(directory)
}

/// Searches for races with cold starts and then with snapshots. Checks that both agree, and returns the second report.
fn search_both_ways(directory: &Directory, seeds: u64, command: &str) -> Value {
    // A runner lists its project, and must not see the cache appear.
    fs::create_dir(directory.path("cache")).unwrap();
    let search = |flag: &str| {
        let flags = format!("--json --date 2030-05-15 --causes race --seeds {seeds} {flag}");
        directory.run(&format!("flaky {flags} -- {command}")).json()
    };

    let cold = search("--no-prefix-cache");
    fs::remove_dir_all(directory.path("regressions")).unwrap();
    let report = search("--jobs=2");

    assert_eq!(cold["starts"], cold["runs"]);
    assert_eq!(report["runs"], cold["runs"]);
    assert_eq!(report["hash"].as_u64().unwrap(), cold["hash"]);
    assert_eq!(report["tests"], cold["tests"]);
    report
}

fn branches_in(report: &Value) -> u64 {
    report["runs"].as_u64().unwrap() - report["starts"].as_u64().unwrap()
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn long_flaky_branch_with_traced_lines_equals_its_cold_start() {
    let Some(directory) = python_project(PYTHON_RACE) else { return };
    let report = search_both_ways(&directory, 20, UNITTEST);

    assert!(branches_in(&report) >= 8, "{report:#}");
    assert_eq!(findings(&report), ["test_a.A.test_count: race"]);
    let details = report["tests"][0]["findings"][0]["details"].to_string();
    assert!(details.contains("test_a.py:"), "{details}");
    assert_failures_repeat(&directory, &report);
}

#[test]
#[ignore = "needs JUnit; run by `cargo verify --long`"]
fn flaky_branch_of_a_jvm_equals_its_cold_start() {
    let Some(directory) = junit::project(JAVA_THREADS) else { return };
    let command = format!("java -jar {} -cp out --select-class ATest", junit::LAUNCHER);
    let report = search_both_ways(&directory, 8, &command);

    assert!(branches_in(&report) > 0, "{report:#}");
}

#[test]
fn flaky_starts_cold_if_a_fork_cannot_copy_the_runner() {
    let source = format!("import mmap\nshared = mmap.mmap(-1, 4096)\n{PYTHON_PASS}");
    let Some(directory) = python_project(&source) else { return };
    let report = search_both_ways(&directory, 4, UNITTEST);

    assert_eq!(branches_in(&report), 0);
    assert_eq!(report["tests"][0]["verdict"], "passed");
}

#[test]
fn flaky_keeps_one_snapshot_for_each_job_and_leaves_none() {
    let Some(directory) = python_project(PYTHON_PASS) else { return };
    let arguments = format!("flaky --causes race --seeds 12 --jobs 1 -- {UNITTEST}");
    let mut command = directory.command(&arguments);
    let mut search = command.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();

    let mut seen = BTreeSet::new();
    while search.try_wait().unwrap().is_none() {
        let snapshots = snapshots_of(search.id());
        assert!(snapshots.len() <= 1, "{snapshots:?}");
        seen.extend(snapshots);
        thread::sleep(Duration::from_millis(2));
    }

    assert!(!seen.is_empty(), "the search has taken no snapshot");
    for snapshot in seen {
        assert!(!Path::new("/proc").join(&snapshot).exists(), "{snapshot} is still there");
    }
}

#[test]
fn snapshot_does_not_split_the_areas_of_a_process() {
    const SOURCE: &str = "import os, unittest
for _ in range(1000): os.getppid()
class A(unittest.TestCase):
    def test_heap(self):
        blocks = [bytes(50_000) for _ in range(100)]
        with open('/proc/self/maps') as maps:
            self.assertEqual(maps.read().count('[heap]'), 1)
";
    let Some(directory) = python_project(SOURCE) else { return };
    let search =
        format!("flaky --json --date 2030-05-15 --causes race --seeds 8 --jobs 1 -- {UNITTEST}");
    let report = directory.run(&search).json();
    assert!(report["starts"].as_u64() < report["runs"].as_u64(), "{report:#}");
    assert_eq!(findings(&report), [""; 0]);
}
