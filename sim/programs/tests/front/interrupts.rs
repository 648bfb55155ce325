//! SIGINT, SIGTERM and SIGKILL during `run`, `shrink`, `exec` and `flaky`, and the shards that continue after them.
#![cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]

use std::{
    fs::{self, File},
    os::unix::process::CommandExt as _,
    process::{Child, Stdio},
    thread::sleep,
    time::{Duration, Instant},
};

use nix::{
    sys::signal::{
        Signal::{self, SIGINT, SIGTERM},
        kill, killpg,
    },
    unistd::Pid,
};
use serde_json::Value;

use super::{
    clusters::with_client,
    command::{Directory, Output, can_run},
};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
const TIMEOUT: Duration = Duration::from_secs(120);

/// Returns a test of a counter that adds `step`, and so passes only with 1.
fn counter(step: u32) -> Option<Directory> {
    let script = r#"n=0; while read -r r; do case $r in *increment*) n=$((n + STEP)) ;; esac; echo "{\"ok\": $n}"; done"#;
    can_run(&["sh", "sleep"]).then(|| with_client(&script.replace("STEP", &step.to_string())))
}

/// `orrery-sim` in a process group of its own, as under a terminal.
struct Running<'a> {
    directory: &'a Directory,
    child: Child,
}

impl<'a> Running<'a> {
    fn start(directory: &'a Directory, arguments: &str) -> Self {
        let file = |name| File::create(directory.path(name)).unwrap();
        let mut command = directory.command(arguments);
        command.stdin(Stdio::piped()).stdout(file(".stdout")).stderr(file(".stderr"));
        Self { directory, child: command.process_group(0).spawn().unwrap() }
    }

    fn pid(&self) -> Pid {
        Pid::from_raw(self.child.id() as i32)
    }

    #[track_caller]
    fn wait_until(&mut self, condition: impl Fn(&Self) -> bool) {
        let began = Instant::now();
        while !condition(self) {
            let is_running = self.child.try_wait().unwrap().is_none();
            assert!(is_running && began.elapsed() < TIMEOUT, "{}", self.directory.read(".stderr"));
            sleep(POLL_INTERVAL);
        }
    }

    /// Returns its programs, which are the children of its threads.
    fn programs(&self) -> Vec<Pid> {
        let threads = fs::read_dir(format!("/proc/{}/task", self.pid())).unwrap().flatten();
        let lists =
            threads.filter_map(|thread| fs::read_to_string(thread.path().join("children")).ok());
        let text = Vec::from_iter(lists).join(" ");
        text.split_whitespace().map(|number| Pid::from_raw(number.parse().unwrap())).collect()
    }

    /// Returns the greatest user time of its programs, in hundredths of a second. That is the fourteenth field of `stat`.
    fn max_ticks(&self) -> Option<u64> {
        let ticks = |program: &Pid| {
            let stat = fs::read_to_string(format!("/proc/{program}/stat")).ok()?;
            stat.rsplit_once(") ")?.1.split(' ').nth(11)?.parse().ok()
        };
        self.programs().iter().filter_map(ticks).max()
    }

    /// Sends a signal as a scheduler does: to the process group, and to every program. Asserts that no program outlives it.
    fn interrupt(self, signal: Signal) -> Output {
        let programs = self.programs();
        killpg(self.pid(), signal).unwrap();
        for program in &programs {
            // It may have just ended.
            let _ = kill(*program, signal);
        }
        let output = self.wait();

        let is_alive = |program: &Pid| {
            fs::read_to_string(format!("/proc/{program}/stat"))
                .is_ok_and(|stat| !stat.contains(") Z "))
        };
        let began = Instant::now();
        while programs.iter().any(is_alive) {
            assert!(began.elapsed() < TIMEOUT, "one of {programs:?} was left behind");
            sleep(POLL_INTERVAL);
        }
        output
    }

    fn wait(mut self) -> Output {
        let status = self.child.wait().unwrap();
        Output {
            code: status.code().unwrap_or_else(|| panic!("{status}")),
            stdout: self.directory.read(".stdout"),
            stderr: self.directory.read(".stderr"),
        }
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let _ = self.child.kill().and_then(|()| self.child.wait());
    }
}

/// Returns the arguments of a command that `orrery-sim` has offered.
fn arguments_of(command: &str) -> &str {
    command.split_once("orrery-sim ").unwrap_or_else(|| panic!("{command}")).1
}

fn untimed(mut report: Value) -> Value {
    for timing in ["cpu_seconds", "wall_seconds"] {
        report.as_object_mut().unwrap().remove(timing).unwrap();
    }
    report
}

/// Returns the number of seeds that the file of a shard has.
fn saved_seeds(directory: &Directory, name: &str) -> u64 {
    let Ok(text) = fs::read_to_string(directory.path(name)) else { return 0 };
    serde_json::from_str::<Value>(&text).unwrap()["contents"]["seeds_run"].as_u64().unwrap()
}

#[test]
fn interrupted_run_is_no_pass_and_names_the_seeds_that_are_left() {
    let Some(directory) = counter(1) else { return };

    // A sweep gives no early sign of its seeds, so the first attempts end in the rehearsal.
    let mut delay = Duration::ZERO;
    let report = loop {
        let mut running = Running::start(
            &directory,
            "run in/test.toml --seeds 9000 --jobs 1 --json --junit junit.xml",
        );
        running.wait_until(|running| !running.programs().is_empty());
        sleep(delay);

        let output = running.interrupt(SIGINT).exits_with(130);
        assert!(!output.stderr.contains("cache"), "{output:?}");
        let report = output.json();
        assert_eq!(report["verdict"], "interrupted");
        assert_eq!(report["failed"], Value::Array(Vec::new()));
        assert!(directory.read("junit.xml").contains(r#"<error type="interrupted""#));
        let page = directory.read("in/regressions/test/sweep.html");
        assert!(page.contains("<h1>INTERRUPTED by SIGINT"), "{page}");
        assert!(!page.contains("FAILED configuration"), "{page}");

        if report["seeds"] != 0 {
            break report;
        }
        delay = 2 * delay + Duration::from_millis(500);
    };

    let seeds = report["seeds"].as_u64().unwrap();
    assert_eq!(
        arguments_of(report["continue"].as_str().unwrap()),
        format!(
            "run in/test.toml --jobs 1 --json --junit junit.xml --date {} --from {seeds} --seeds {}",
            report["date"].as_str().unwrap(),
            9000 - seeds
        )
    );
}

#[test]
fn interrupted_shrinking_saves_its_failure_and_continues() {
    let Some(directory) = counter(2) else { return };
    directory.edit("in/test.toml", "requests = 12", "requests = 200");
    let progress = directory.path("in/regressions/test/progress");

    let mut running = Running::start(&directory, "run in/test.toml --jobs 1 --junit junit.xml");
    running.wait_until(|_| directory.read(".stderr").contains("seed 0 fails"));
    let output = running.interrupt(SIGTERM).exits_with(1);
    assert!(output.stdout.contains("FAILED linearizability"), "{output:?}");
    assert!(output.stdout.contains("Shrinking was interrupted"), "{output:?}");
    assert!(directory.read("junit.xml").contains("<failure"));
    assert!(!progress.exists());

    let command = arguments_of(output.stdout.lines().last().unwrap());
    let mut running = Running::start(&directory, &format!("{command} --json"));
    running.wait_until(|_| progress.join("shrinking.ron").exists());
    let report = running.interrupt(SIGINT).exits_with(1).json();
    assert_eq!(report["signal"], "SIGINT");
    assert!(!progress.exists());

    let story =
        directory.run(arguments_of(report["continue"].as_str().unwrap())).exits_with(1).stdout;
    assert!(story.contains("1 operation"), "{story}");
}

#[test]
fn verdict_removes_only_the_checkpoints_of_killed_commands() {
    let Some(directory) = counter(1) else { return };
    let progress = directory.path("in/regressions/test/progress");
    fs::create_dir_all(&progress).unwrap();
    for name in ["seed-77.ron", "shrinking.ron", "mine.ron"] {
        fs::write(progress.join(name), "").unwrap();
    }

    directory.run("run in/test.toml").exits_with(0);
    let names = fs::read_dir(&progress).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(Vec::from_iter(names), ["mine.ron"]);
}

#[test]
fn second_signal_ends_a_command_that_cannot_finish() {
    let Some(directory) = counter(1) else { return };
    // Nobody reads it, so its writer waits forever.
    nix::unistd::mkfifo(&directory.path("junit.xml"), nix::sys::stat::Mode::S_IRWXU).unwrap();

    let mut running = Running::start(&directory, "run in/test.toml --seeds 9000 --junit junit.xml");
    running.wait_until(|running| !running.programs().is_empty());
    killpg(running.pid(), SIGINT).unwrap();
    running.wait_until(|_| directory.read(".stderr").contains("a second signal"));

    assert_eq!(running.interrupt(SIGTERM).exits_with(143).stdout, "");
}

#[test]
fn killed_and_continued_shard_merges_to_the_report_of_one_process() {
    let Some(directory) = counter(1) else { return };
    let first = "run in/test.toml --seeds 64 --jobs 2 --shard 1/2 --out 1.json --resume";
    let merge = "merge in/test.toml 1.json 2.json --json";
    directory.run("run in/test.toml --seeds 64 --shard 2/2 --out 2.json").exits_with(0);

    let mut running = Running::start(&directory, first);
    running.wait_until(|_| saved_seeds(&directory, "1.json") > 0);
    let output = running.interrupt(SIGTERM).exits_with(143);
    let date = output.stdout.lines().find_map(|line| line.strip_prefix("date ")).unwrap().trim();
    let next = first.replace("--resume", &format!("--date {date} --resume\n"));
    assert!(output.stdout.ends_with(&next), "{output:?}");
    directory.run(merge).assert_error("run its command again with --resume");

    let saved = saved_seeds(&directory, "1.json");
    let mut running = Running::start(&directory, first);
    running.wait_until(|_| saved_seeds(&directory, "1.json") > saved);
    drop(running);
    directory.run(merge).assert_error("shard 1/2 was interrupted after");

    directory
        .run(&first.replace("64", "66"))
        .assert_error("the number of seeds differs (64 and 66)");
    directory.run(first).assert_passes_with("32 seeds passed");
    let file = directory.read("1.json");
    directory.run(first).assert_passes_with("32 seeds passed");
    assert_eq!(directory.read("1.json"), file);

    let single = directory.run("run in/test.toml --seeds 64 --json").exits_with(0).json();
    assert_eq!(untimed(directory.run(merge).exits_with(0).json()), untimed(single));

    directory.edit("in/test.toml", "requests = 12", "requests = 11");
    directory.run(first).assert_error("cannot resume 1.json: the setting workload differs");
}

#[test]
fn merge_counts_the_seeds_that_ran_within_a_time_budget() {
    let Some(directory) = counter(2) else { return };
    let shard = "run in/test.toml --seeds 9000 --shard 1/1 --out 1.json --resume --time 1s";
    directory.run(shard).exits_with(1);
    let ran = saved_seeds(&directory, "1.json");
    directory.run(shard).exits_with(1);
    assert_eq!(saved_seeds(&directory, "1.json"), ran);

    let text = directory.run("merge in/test.toml 1.json").exits_with(1).stdout;
    assert!(
        text.starts_with(&format!("{ran} of 9000 seeds ran within the time budget\n")),
        "{text}"
    );
    assert!(text.contains(&format!("\nseen in   {ran} of {ran} seed")), "{text}");
}

#[test]
fn interrupted_exec_names_the_seeds_that_are_left() {
    let Some(directory) = can_run(&["sh", "echo"]).then(Directory::new) else { return };
    let mut running = Running::start(
        &directory,
        "exec --seed 5 --date 2030-01-31 --seeds 90000 --env PATH -- echo ran",
    );
    running.wait_until(|_| directory.read(".stdout").lines().count() > 2);
    let stderr = running.interrupt(SIGINT).exits_with(130).stderr;

    let (_, rest) = stderr.split_once("interrupted by SIGINT after ").expect(&stderr);
    let passed: u64 = rest.split(' ').next().unwrap().parse().unwrap();
    assert!(passed >= 2, "{stderr}");
    let command = format!(
        "exec --seed {} --date 2030-01-31 --seeds {} --env PATH -- echo ran\n",
        5 + passed,
        90_000 - passed
    );
    assert!(stderr.contains(&command), "{stderr}");
}

#[test]
fn exec_that_waits_for_input_ends_at_the_first_signal() {
    let Some(directory) = can_run(&["sh", "cat"]).then(Directory::new) else { return };
    let mut running = Running::start(&directory, "exec --seeds 2 -- cat");
    running.wait_until(|running| !running.programs().is_empty());

    // Waiting for a child closes its input.
    let _input = running.child.stdin.take();
    let stderr = running.interrupt(SIGTERM).exits_with(143).stderr;
    assert!(stderr.contains("after 0 seeds passed, so there is no verdict"), "{stderr}");
}

#[test]
fn interrupted_flaky_writes_its_results_and_its_shard_does_not_merge() {
    let Some(directory) = can_run(&["true"]).then(Directory::new) else { return };
    let interrupted = |flags: &str, signal| {
        let mut running =
            Running::start(&directory, &format!("flaky --time 100s --jobs 1 {flags} -- true"));
        running.wait_until(|running| !running.programs().is_empty());
        running.interrupt(signal)
    };

    let report = interrupted("--json --junit junit.xml", SIGINT).exits_with(130).json();
    assert_eq!(report["verdict"], "interrupted");
    assert_eq!(report["signal"], "SIGINT");
    assert!(directory.read("junit.xml").contains(r#"<error type="interrupted""#));
    assert!(directory.read("regressions/flaky/index.html").contains("INTERRUPTED by SIGINT"));

    let screen = interrupted("--shard 1/1 --out 1.json", SIGTERM).exits_with(143).stdout;
    assert!(screen.contains("INTERRUPTED by SIGTERM, so there is no verdict"), "{screen}");
    directory.run("merge 1.json").assert_error("is unfinished");
}

#[test]
fn signal_ends_a_loop_without_a_system_call() {
    let Some(directory) = can_run(&["cc"]).then(Directory::new) else { return };
    let program = crate::supervisor::healthy::executable();
    let arguments = format!("flaky --jobs 1 -- {} count", program.display());

    let mut running = Running::start(&directory, &arguments);
    running.wait_until(|running| running.max_ticks() > Some(10));

    let before = running.max_ticks().unwrap();
    kill(running.pid(), SIGTERM).unwrap();
    while let Some(ticks) = running.max_ticks() {
        assert!(ticks < before + 200, "the loop has run for 2 s after the signal");
        sleep(POLL_INTERVAL);
    }
    running.wait().exits_with(143);
}

#[test]
fn flaky_keeps_the_results_of_an_interrupted_first_run() {
    let Some(directory) = can_run(&["/usr/bin/python3"]).then(Directory::new) else { return };
    let tests = "import itertools, unittest
class A(unittest.TestCase):
    def test_a(self): pass
    def test_b(self): sum(itertools.count())";
    directory.write("test_a.py", tests);

    let mut running = Running::start(&directory, "flaky --json -- /usr/bin/python3 -m unittest");
    running.wait_until(|running| running.max_ticks() > Some(70));
    let report = running.interrupt(SIGINT).exits_with(130).json();

    let tests = report["tests"].as_array().unwrap();
    let runs: Vec<_> = tests.iter().map(|test| test["rate"]["runs"].as_u64().unwrap()).collect();
    assert_eq!(runs, [1, 0], "{report:#}");
}
