//! The exit code of `flaky`: 0 only if all has run and passed, and never 1 for a limit of ours.

use serde_json::{Value, json};

use super::{assert_failures_repeat, findings, test_named};
use crate::front::command::{Directory, Output, can_run};

const UNITTEST: &str = "/usr/bin/python3 -m unittest";
const KNOWN: &str = "regressions/flaky/known.txt";
const HEADS: &str = "test $(od -An -N1 -tu1 /dev/urandom) -lt 128";

/// Creates a project of `unittest`, whose only class has these lines, behind those of its module.
fn python(module: &str, class: &str) -> Option<Directory> {
    let directory = can_run(&["/usr/bin/python3"]).then(Directory::new)?;
    let imports = "import atexit, os, socket, threading, time, unittest";
    let source = format!("{imports}\n{module}\nclass A(unittest.TestCase):\n{class}\n");
    directory.write("test_a.py", source);
    Some(directory)
}

fn script(text: &str) -> Option<Directory> {
    let directory = can_run(&["sh", "od", "sleep"]).then(Directory::new)?;
    directory.write("test.sh", text);
    Some(directory)
}

fn search(directory: &Directory, flags: &str) -> Output {
    directory.run(&format!("flaky --jobs 1 {flags} -- {UNITTEST}"))
}

fn saved_file(report: &Value) -> &str {
    report["tests"][0]["findings"][0]["file"].as_str().unwrap()
}

#[test]
fn verdict_fails_for_a_broken_test_and_an_import_until_they_are_known() {
    let class = " def test_good(self): pass\n def test_bad(self): self.fail('wrong')";
    let Some(directory) = python("", class) else { return };
    directory.write("test_b.py", "import missing_module");
    let flags = "--seeds 1 --causes random --shrink-time 1ms --junit junit.xml";

    let report = search(&directory, &format!("{flags} --json")).exits_with(1).json();
    assert_eq!(report["verdict"], "failed");
    assert_eq!(report["new_broken"], json!(["test_a.A.test_bad"]));
    assert!(report["new_errors"].to_string().contains("missing_module"), "{report:#}");
    assert!(directory.read("junit.xml").contains("failures=\"1\" errors=\"1\" skipped=\"0\""));
    assert!(directory.read("regressions/flaky/index.html").contains("<header class=\"flaky\">"));
    assert!(directory.read("regressions/flaky/.gitignore").contains("*.html"));

    search(&directory, &format!("{flags} --add-known")).assert_passes_with("1 known error");
    assert_eq!(directory.read(KNOWN).lines().count(), 3);
    assert!(directory.read("junit.xml").contains("failures=\"0\" errors=\"0\" skipped=\"1\""));
}

#[test]
fn verdict_is_missing_if_a_known_error_hides_all_tests() {
    let Some(directory) = python("import missing_module", " def test_a(self): pass") else {
        return;
    };
    let output = search(&directory, "--seeds 1 --shrink-time 1ms --add-known").exits_with(2);
    assert!(output.stdout.contains("1 known error"), "{output:?}");
}

#[test]
fn verdict_is_missing_for_a_threaded_test_that_rejects_the_tracer() {
    let class = " def test_a(self):
  seen = []
  worker = threading.Thread(target=lambda: seen.append(sys.gettrace()))
  worker.start()
  worker.join()
  self.assertEqual(seen, [None])";
    let Some(directory) = python("import sys", class) else { return };

    let report = search(&directory, "--seeds 6 --causes race --json").exits_with(2).json();
    assert_eq!(findings(&report), ["test_a.A.test_a: limited"]);
    search(&directory, "--seeds 6 --causes race --no-breakpoints").assert_passes_with("1 passed");
}

#[test]
fn verdict_names_a_refused_connection_beside_a_failure_and_a_skip() {
    let class = " def test_good(self): pass
 def test_query(self): socket.create_connection(('127.0.0.1', 5432))
 def test_optional(self):
  if socket.socket().connect_ex(('127.0.0.1', 6379)): self.skipTest('no server')
 def test_own_server(self):
  socket.socket().connect_ex(('127.0.0.1', 8000))
  with socket.create_server(('127.0.0.1', 8000)): self.skipTest('not for the server')
 def test_other_platform(self): self.skipTest('not here')";
    let Some(directory) = python("", class) else { return };
    let flags = "--seeds 1 --causes random --shrink-time 1ms";

    let screen = search(&directory, flags).exits_with(1).stdout;
    for part in
        ["127.0.0.1:5432", "127.0.0.1:6379", "start that server", "1 limited, 1 passed, 2 skipped"]
    {
        assert!(screen.contains(part), "no {part} in {screen}");
    }

    assert!(directory.read("regressions/flaky/index.html").contains("127.0.0.1:6379"));

    directory.write(KNOWN, "test_a.A.test_query");
    search(&directory, flags).exits_with(2);
}

#[test]
fn verdict_needs_a_disturbed_run_of_each_test_and_one_seed_gives_that() {
    let class = " def test_a(self): pass\n def test_b(self): time.sleep(1)";
    let Some(directory) = python("", class) else { return };

    let report = search(&directory, "--seeds 0 --json --junit junit.xml").exits_with(2).json();
    assert_eq!(test_named(&report, "test_a.A.test_a")["verdict"], "not_run");
    assert!(directory.read("junit.xml").contains("<error type=\"not run\""));

    search(&directory, "--seeds 1").assert_passes_with("2 passed");
}

#[test]
fn verdict_is_missing_for_a_test_that_meets_a_limit() {
    let class = " def test_a(self):\n  with open('big', 'w') as file: file.write('x' * (3 << 20))
 def test_b(self): pass";
    let Some(directory) = python("", class) else { return };

    let report = search(&directory, "--seeds 1 --disk 1MiB --json").exits_with(2).json();
    assert_eq!(findings(&report), ["test_a.A.test_a: limited"]);
    assert_eq!(test_named(&report, "test_a.A.test_b")["verdict"], "passed");
}

#[test]
fn error_that_comes_and_goes_is_flaky_on_either_side() {
    for comparison in ["<", ">="] {
        let module = format!("def tearDownModule(): assert os.urandom(1)[0] {comparison} 128");
        let Some(directory) = python(&module, " def test_a(self): pass") else { return };

        let flags = "--seeds 6 --causes random --shrink-time 20s --json";
        let report = search(&directory, flags).exits_with(1).json();
        assert_eq!(report["new_flaky"], json!(["(outside any test)"]), "{report:#}");
        assert_eq!(report["errors"], json!([]));
    }
}

#[test]
fn case_that_replaces_the_tests_of_its_class_is_flaky_on_either_side() {
    for sign in ["", "!"] {
        let Some(directory) = script(&format!(
            "if {sign} {HEADS}; then case='name=\"set-up\"><failure/>' code=1; else case='name=\"query\">'; fi
            echo \"<testsuite><testcase classname='Pool' $case</testcase></testsuite>\" > report.xml; exit $code"
        )) else {
            return;
        };

        let command = "flaky --json --seeds 12 --causes random --results report.xml -- sh test.sh";
        let report = directory.run(command).exits_with(1).json();
        assert_eq!(findings(&report), ["Pool.set-up: random"], "{report:#}");
        assert_eq!(test_named(&report, "Pool.query")["verdict"], "passed");
    }
}

/// A worker that the set-up or the test gives 50 ms.
const WORKER: &str = "def is_done_in_time():
 done = []
 threading.Thread(target=lambda: (time.sleep(0.005), done.append(1))).start()
 time.sleep(0.05)
 return bool(done)";

#[test]
fn first_late_run_holds_a_new_thread_with_any_seed() {
    let class = " def test_a(self): self.assertTrue(is_done_in_time())";
    for seed in 1..4 {
        let Some(directory) = python(WORKER, class) else { return };
        let flags = format!("--seeds 2 --seed {seed} --causes wait --shrink-time 1ms");
        search(&directory, &flags).exits_with(1);
    }
}

#[test]
#[ignore = "searches for some seconds; run by `cargo verify --long`"]
fn set_up_gets_a_late_thread() {
    let module = format!("{WORKER}\nassert is_done_in_time()");
    let Some(directory) = python(&module, " def test_a(self): pass") else { return };

    let report = search(&directory, "--seeds 150 --causes wait --json").exits_with(1).json();
    assert_eq!(findings(&report), ["(outside any test): wait"]);
    assert_failures_repeat(&directory, &report);
}

#[test]
#[ignore = "searches for some seconds; run by `cargo verify --long`"]
fn exit_code_counts_in_a_run_with_stalls() {
    let class = " def test_a(self):
  worker = threading.Thread(target=time.sleep, args=(0.005,), daemon=True)
  worker.start()
  time.sleep(0.05)
  if worker.is_alive(): atexit.register(os._exit, 3)";
    let Some(directory) = python("", class) else { return };

    let report = search(&directory, "--seeds 150 --causes wait --json").exits_with(1).json();
    assert_eq!(findings(&report), ["(outside any test): wait"]);
}

#[test]
#[ignore = "searches for some seconds; run by `cargo verify --long`"]
fn dependent_test_is_searched_behind_its_predecessor() {
    let others: String = (0..7).map(|index| format!("\n def test_z{index}(self): pass")).collect();
    let class = format!(
        " def test_a(self): A.exists = True
 def test_b(self): self.assertTrue(hasattr(A, 'exists') and is_done_in_time()){others}"
    );
    let Some(directory) = python(WORKER, &class) else { return };

    let report = search(&directory, "--seeds 40 --causes wait --json").exits_with(1).json();
    assert_eq!(findings(&report), ["test_a.A.test_b: wait"]);
    assert_failures_repeat(&directory, &report);
}

#[test]
#[ignore = "searches for some seconds; run by `cargo verify --long`"]
fn margin_is_the_least_of_any_place() {
    let class = " def test_a(self): self.assertTrue(is_done_in_time())";

    // A stall within the worker's sleep must last for 50 ms, but one before it or after it only for 10.
    let module = WORKER.replace("0.005", "0.04");
    for seed in 0..3 {
        let Some(directory) = python(&module, class) else { return };
        let flags = format!("--seeds 40 --seed {seed} --causes wait --tolerate 20ms --json");
        let report = search(&directory, &flags).exits_with(1).json();

        let margin_us = report["tests"][0]["findings"][0]["margin_us"].as_u64().unwrap();
        assert!((8_000..12_000).contains(&margin_us), "{report:#}");
    }
}

#[test]
fn replay_searches_a_test_whose_saved_run_passes() {
    let Some(directory) = script(HEADS) else { return };
    let report = directory.run("flaky --json --seeds 12 -- sh test.sh").exits_with(1).json();
    let replay = format!("flaky --json --replay {}", saved_file(&report));
    let saved = directory.read(saved_file(&report));

    // The test now fails for the other half of the bytes.
    directory.write("test.sh", format!("! {HEADS}"));
    assert_eq!(directory.run(&replay).exits_with(1).json()["result"], "found_again");

    directory.write("test.sh", "true");
    assert_eq!(directory.run(&replay).exits_with(0).json()["result"], "passes");

    let runs = format!("runs = {}", report["tests"][0]["rate"]["runs"]);
    directory.write(saved_file(&report), saved.replace(&runs, "runs = 1000000000"));
    let short = directory.run(&format!("{replay} --seeds 1")).exits_with(2);
    assert_eq!(short.json()["verdict"], "no_verdict");
}

#[test]
fn search_gives_a_saved_failure_the_runs_that_show_a_fix() {
    let Some(directory) = script(HEADS) else { return };
    let report = directory.run("flaky --json --seeds 12 -- sh test.sh").exits_with(1).json();
    let file = saved_file(&report);
    let text = directory.read(file);
    let runs = format!("runs = {}", report["tests"][0]["rate"]["runs"]);
    let short_search = || directory.run("flaky --json --seeds 1 -- sh test.sh");

    directory.write("test.sh", "true");
    directory.write(file, text.replace(&runs, "runs = 40"));
    let test = &short_search().exits_with(0).json()["tests"][0];
    let failures = test["saved_rate"]["failures"].as_u64().unwrap();
    assert!(test["rate"]["runs"].as_u64().unwrap() * failures > 7 * 40, "{test:#}");

    directory.write(file, text.replace(&runs, "runs = 1000000000"));
    assert_eq!(findings(&short_search().exits_with(2).json()), ["sh test.sh: limited"]);
}

#[test]
fn saved_failure_counts_beyond_the_maximum_delay_and_is_named_beside_other_causes() {
    let class = " def test_a(self): self.assertTrue(is_done_in_time())";
    let Some(directory) = python(WORKER, class) else { return };
    search(&directory, "--seeds 2 --causes wait").exits_with(1);

    search(&directory, "--seeds 1 --causes wait --max-delay 1ms").exits_with(1);
    search(&directory, "--seeds 1 --causes random").assert_passes_with("--causes leaves out");
}

#[test]
fn saved_file_holds_no_value_and_an_old_one_opens() {
    let Some(directory) = script(&format!("{HEADS} || {{ echo $TOKEN; exit 1; }}")) else { return };
    let flags = "--json --seeds 12 --env TOKEN=classified";
    let report = directory.run(&format!("flaky {flags} -- sh test.sh")).exits_with(1).json();
    let file = saved_file(&report);
    assert!(!directory.read(file).contains("classified"), "{}", directory.read(file));

    let replay = format!("flaky --json --replay {file}");
    directory.run(&replay).assert_error("add --env TOKEN=VALUE");
    let typed = directory.run(&format!("{replay} --env TOKEN=classified")).exits_with(1);
    assert_eq!(typed.json()["result"], "repeats");

    directory.edit(file, "\"TOKEN\"", "\"TOKEN=classified\"");
    assert_eq!(directory.run(&replay).exits_with(1).json()["result"], "repeats");

    directory.run(&format!("flaky {flags} --shard 1/1 --out 1.json -- true")).exits_with(0);
    assert!(!directory.read("1.json").contains("classified"));
}

#[test]
fn saved_file_hides_a_value_in_the_name_of_its_test() {
    let text = format!(
        "{HEADS} || result='<failure/>'
        echo \"<testsuite><testcase name='logs in as $TOKEN'>$result</testcase></testsuite>\" > report.xml"
    );
    let Some(directory) = script(&text) else { return };
    let flags = "--json --seeds 12 --causes random --results report.xml --env TOKEN=classified";
    let report = directory.run(&format!("flaky {flags} -- sh test.sh")).exits_with(1).json();

    let file = saved_file(&report);
    assert!(!format!("{file}{}", directory.read(file)).contains("classified"), "{file}");
    let replay = directory.run(&format!("flaky --json --env TOKEN=classified --replay {file}"));
    assert_eq!(replay.exits_with(1).json()["result"], "repeats");
}

#[test]
fn timeout_ends_a_sleep_whatever_follows_it_and_a_known_command_passes() {
    let Some(directory) = script("sleep 100") else { return };
    let command = |flags| format!("flaky --json --seeds 2 --timeout 10s {flags}-- sh test.sh");

    assert_eq!(findings(&directory.run(&command("")).exits_with(1).json()), ["sh test.sh: broken"]);
    directory.run(&command("--add-known ")).exits_with(0);
}

#[test]
fn saved_file_starts_no_program_on_the_host() {
    let Some(directory) = script("") else { return };
    directory.write_script("tools/cargo", ": > started");
    let sample = include_str!("format-1.toml");
    let command = sample.lines().find(|line| line.starts_with("command = ")).unwrap();
    directory.write("saved.toml", sample.replace(command, r#"command = ["tools/cargo", "test"]"#));

    directory.run("flaky --replay saved.toml").assert_error("add: -- tools/cargo test");
    assert!(!directory.path("started").exists());

    directory.run("flaky --replay saved.toml -- tools/cargo test").exits_with(2);
    assert!(directory.path("started").exists());
}

#[test]
fn exec_has_no_verdict_if_a_listed_stall_has_not_struck() {
    let Some(directory) = script("") else { return };
    let stalls = "seed = 1\nstalls = ['call=start us=5', 'call=fsync pass=every us=5']";
    directory.write("stalls.toml", stalls);

    directory.run("exec --stalls stalls.toml -- sh test.sh").assert_error("1 of 2 stalls struck");
    let command = programs::exec::Command::new("sh").args(["-c", "true"]);
    let error = command.run_with_stalls(directory.path("stalls.toml")).unwrap_err();
    assert!(error.to_string().contains("call=fsync"), "{error}");
}
