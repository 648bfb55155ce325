//! pytest, unittest and their wrappers.

use std::{fs, process::Command};

use serde_json::{Value, json};

use super::{assert_failures_repeat, findings, node::errors, test_named};
use crate::{
    front::{
        command::{Directory, Output, can_run},
        suites::Project,
    },
    skip,
};

const PYTHON: &str = "/usr/bin/python3";

const PYTEST_SUITE: &str = r#"import os, pytest
seen = []
def test_victim(): assert not seen
def test_polluter(): seen.append(1)
def test_skipped(): pytest.skip()
def test_fails(): assert 1 + 1 == 3
@pytest.mark.parametrize("text", ["<b>&"])
def test_markup(text): assert "orrery" not in os.environ.get("PYTHONPATH", "")
"#;
const UNITTEST_SUITE: &str = r#"import os, unittest
seen = []
class A(unittest.TestCase):
    def test_1_victim(self): self.assertFalse(seen)
    def test_2_polluter(self): seen.append(1)
    def test_3_crash(self): os.abort()
    def test_4_skipped(self): self.skipTest("")
    def test_5_subtest(self):
        for number in range(2):
            with self.subTest(number): self.assertEqual(number, 0)
setattr(A, "test_6_<b>&", lambda self: None)
class B(unittest.TestCase):
    @classmethod
    def setUpClass(cls): raise OSError("no database")
    def test_1(self): pass
    def test_2(self): pass
"#;
const PASSING_UNITTEST: &str = r#"import os, unittest
class A(unittest.TestCase):
    def test_a(self): self.assertEqual(os.environ.get("FROM_WRAPPER"), "set")
"#;

/// The files of the sample, and the edits that repair it.
const SAMPLE: [(&str, &str); 3] = [
    ("shop.py", include_str!("pytest_sample/shop.py")),
    ("test_healthy.py", include_str!("pytest_sample/test_healthy.py")),
    ("test_orders.py", include_str!("pytest_sample/test_orders.py")),
];
const REPAIRS: [(&str, &str, &str); 8] = [
    ("shop.py", "threading.Lock()", "threading.RLock()"),
    (
        "shop.py",
        "if self.available() == 0:\n            return False\n        self.take()",
        "with self.lock:\n            if self.available() == 0:\n                return False\n            self.take()",
    ),
    ("shop.py", "randrange(10_000)", "randrange(1_000, 10_000)"),
    ("test_orders.py", ")\n    time.sleep(0.25)", ").join()"),
    ("test_orders.py", "currency()", "currency(monkeypatch)"),
    (
        "test_orders.py",
        r#"shop.SETTINGS["currency"] = "USD""#,
        r#"monkeypatch.setitem(shop.SETTINGS, "currency", "USD")"#,
    ),
    (
        "test_orders.py",
        "invoice = shop.Invoice()\n    assert invoice.issued == date.today()",
        "assert date.today() <= shop.Invoice().issued <= date.today()",
    ),
    ("test_orders.py", "== 1200", "== 1190"),
];

fn has_pytest() -> bool {
    if !can_run(&[PYTHON]) {
        return false;
    }
    let has = Output::of(Command::new(PYTHON).args(["-c", "import pytest"])).code == 0;
    if !has {
        skip(&format!("{PYTHON} lacks pytest"));
    }
    has
}

/// Returns an environment with these packages.
fn environment(name: &str, packages: &str) -> Option<String> {
    let script = format!("{PYTHON} -m venv venv && venv/bin/pip install --quiet {packages}");
    Some(Project::install(name, &[PYTHON], &script)?.0.join("venv").display().to_string())
}

fn first_finding<'a>(report: &'a Value, name: &str) -> &'a Value {
    &test_named(report, name)["findings"][0]
}

#[test]
#[ignore = "needs pytest; run by `cargo verify --all`"]
fn runner_pytest_reports_each_test() {
    if !has_pytest() {
        return;
    }
    let directory = Directory::new();
    directory.write("test_a.py", PYTEST_SUITE);
    directory.write("test_b.py", "import missing");
    let run = |flags: &str| directory.run(&format!("flaky {flags} -- {PYTHON} -m pytest -x"));

    let report = run("--json --seeds 2 --causes order").exits_with(1).json();
    assert_eq!(
        findings(&report),
        ["test_a.py::test_fails: broken", "test_a.py::test_victim: order"]
    );
    assert_eq!(test_named(&report, "test_a.py::test_skipped")["verdict"], "skipped");
    assert_eq!(test_named(&report, "test_a.py::test_markup[<b>&]")["verdict"], "passed");
    assert_eq!(first_finding(&report, "test_a.py::test_fails")["place"], "test_a.py:6");
    let polluters = &first_finding(&report, "test_a.py::test_victim")["other_tests"];
    assert_eq!(*polluters, json!(["test_a.py::test_polluter"]));
    assert!(report["errors"].to_string().contains("cannot collect test_b.py"), "{report:#}");

    let filtered = format!("flaky --seeds 1 -- {PYTHON} -m pytest test_a.py -k nothing");
    directory.run(&filtered).assert_error("no test has run");
}

#[test]
#[ignore = "installs pytest's plug-ins; run by `cargo verify --long`"]
fn long_runner_pytest_plug_ins_hide_no_failure() {
    const PACKAGES: &str = "pytest==8.4.2 pytest-cov==7.1.0 pytest-randomly==5.1.0 pytest-rerunfailures==16.7 pytest-xdist==3.9.0";
    const SUITE: &str = "import os, pytest
@pytest.mark.flaky(reruns=2)
def test_first_try(tries=[]):
    tries.append(1)
    assert len(tries) > 1
def test_crash(): os.abort()
def test_last(): assert 'PYTEST_XDIST_WORKER' not in os.environ
";

    let Some(environment) = environment("pytest-plug-ins", PACKAGES) else { return };
    let directory = Directory::new();
    directory.write("test_a.py", SUITE);
    directory.write("pytest.ini", "[pytest]\naddopts = -x -n 1 --cov --cov-fail-under 100");

    let search = format!("flaky --json --seeds 1 --causes order -- {environment}/bin/pytest");
    let report = directory.run(&search).json();
    let expected = ["test_a.py::test_crash: broken", "test_a.py::test_first_try: broken"];
    assert_eq!(findings(&report), expected);
    assert_eq!(test_named(&report, "test_a.py::test_last")["verdict"], "passed");

    // After a failed test, xdist has the exit code of an interruption.
    let exec = format!("exec --seeds 1 --shrink-time 0 -- {environment}/bin/pytest -k assertion");
    directory.write("test_a.py", "def test_assertion(): assert False");
    let stderr = directory.run(&exec).exits_with(2).stderr;
    assert!(stderr.contains("seed 0 failed"), "{stderr}");
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn long_flaky_unittest_reports_each_test() {
    if !can_run(&[PYTHON]) {
        return;
    }
    let directory = Directory::new();
    directory.write("test_a.py", UNITTEST_SUITE);
    directory.write("test_b.py", "import missing");
    let run = |flags: &str| {
        directory
            .run(&format!("flaky --json --seeds 4 --causes order -- {PYTHON} -m unittest {flags}"))
    };

    let report = run("--failfast").exits_with(1).json();
    let expected = [
        "test_a.A.test_1_victim: order",
        "test_a.A.test_3_crash: broken",
        "test_a.A.test_5_subtest: broken",
        "test_a.B.test_1: broken",
        "test_a.B.test_2: broken",
    ];
    assert_eq!(findings(&report), expected);
    assert_eq!(test_named(&report, "test_a.A.test_4_skipped")["verdict"], "skipped");
    assert_eq!(test_named(&report, "test_a.A.test_6_<b>&")["verdict"], "passed");
    assert_eq!(first_finding(&report, "test_a.B.test_2")["place"], "test_a.py:14");
    assert!(report["errors"].to_string().contains("cannot load test_b"), "{report:#}");

    run("-k nothing test_a").assert_error("no test has run");
}

#[test]
fn flaky_unittest_spawns_and_blames_no_test_for_a_shared_teardown() {
    const SUITE: &str = r#"import multiprocessing, unittest
def tearDownModule(): raise OSError("locked")
class Pool(unittest.TestCase):
    @classmethod
    def tearDownClass(cls): raise OSError("busy")
    def test_plain(self): pass
    def test_spawn(self):
        child = multiprocessing.get_context("spawn").Process(target=int)
        child.start()
        child.join()
        self.assertEqual(child.exitcode, 0)
"#;

    if !can_run(&[PYTHON]) {
        return;
    }
    let directory = Directory::new();
    directory.write("test_a.py", SUITE);

    let search = format!("flaky --json --seeds 1 --causes order -- {PYTHON} -m unittest");
    let report = directory.run(&search).json();
    assert_eq!(findings(&report), [""; 0]);
    let expected =
        ["tearDownClass (test_a.Pool): OSError: busy", "tearDownModule (test_a): OSError: locked"];
    assert_eq!(errors(&report), expected);
}

#[test]
#[ignore = "needs pytest; run by `cargo verify --long`"]
fn long_runner_pytest_blames_no_test_for_a_shared_teardown() {
    const SUITE: &str = r#"import pytest
@pytest.fixture(scope="session")
def server():
    yield
    raise OSError("locked")
@pytest.fixture(scope="module", params=["a", "b"])
def pool():
    yield
    raise OSError("busy")
@pytest.fixture
def own():
    yield
    raise OSError("dirty")
def test_one(server, pool): pass
def test_two(server, pool): pass
def test_own(own): pass
"#;

    if !has_pytest() {
        return;
    }
    let directory = Directory::new();
    directory.write("test_a.py", SUITE);

    let search = format!("flaky --json --seeds 2 --causes order -- {PYTHON} -m pytest");
    let report = directory.run(&search).json();
    assert_eq!(findings(&report), ["test_a.py::test_own: broken"]);
    let expected = [
        "cannot tear down pool of test_a.py: OSError: busy",
        "cannot tear down server of the session: OSError: locked",
    ];
    assert_eq!(errors(&report), expected);
}

#[test]
#[ignore = "installs pytest's plug-ins; run by `cargo verify --long`"]
fn long_runner_pytest_keeps_a_declared_order_and_its_last_collection() {
    const PACKAGES: &str = "pytest==8.4.2 pytest-order==1.3.0 pytest-dependency==0.6.0";
    const SUITE: &str = r#"import gc, pytest
gc.disable()
done = set()
@pytest.mark.order("last")
def test_report(): assert done == {"open", "fill", "pay", "ship"}
@pytest.mark.order(0)
def test_open(): done.add("open")
@pytest.mark.dependency(name="cart")
def test_fill():
    assert "open" in done
    done.add("fill")
@pytest.mark.dependency(depends=["cart"])
def test_pay():
    done.add("pay")
    cycle = [open(__file__)]
    cycle.append(cycle)
@pytest.mark.order(after="test_pay")
def test_ship():
    assert "pay" in done
    done.add("ship")
"#;

    let Some(environment) = environment("pytest-order", PACKAGES) else { return };
    let directory = Directory::new();
    directory.write("test_a.py", SUITE);
    directory.write("pytest.ini", "[pytest]\nfilterwarnings = error::ResourceWarning\n  error::pytest.PytestUnraisableExceptionWarning");

    let search = format!("flaky --json --seeds 3 --causes order -- {environment}/bin/pytest");
    let report = directory.run(&search).json();
    for name in ["open", "fill", "pay", "ship", "report"] {
        let test = test_named(&report, &format!("test_a.py::test_{name}"));
        assert_eq!(test["verdict"], "passed", "{report:#}");
    }
    assert!(errors(&report)[0].contains("PytestUnraisableExceptionWarning"), "{report:#}");
}

#[test]
fn flaky_wrapper_of_a_project_runs_once_on_the_host() {
    if !can_run(&[PYTHON]) {
        return;
    }
    let directory = Directory::new();
    fs::create_dir(directory.path("tests")).unwrap();
    directory.write("tests/test_a.py", PASSING_UNITTEST);
    directory.write("uv.lock", "");
    directory.write_script("environment/python", &format!(r#"exec {PYTHON} "$@""#));
    directory.write_script(
        "bin/uv",
        r#"echo "$1" >> calls; shift; FROM_WRAPPER=set PATH="$PWD/environment:$PATH" exec "$@""#,
    );

    let report = directory.run("flaky --json --seeds 2").exits_with(0).json();
    assert_eq!(test_named(&report, "test_a.A.test_a")["verdict"], "passed");
    assert_eq!(directory.read("calls"), "run\n");

    directory.write_script("bin/uv", "echo Resolving >&2; echo error: no solution >&2; exit 2");
    directory.run("flaky --seeds 2").assert_error("no test has run: error: no solution");
}

#[test]
fn flaky_compiles_an_environment_whose_pytest_has_never_run() {
    if !can_run(&[PYTHON]) {
        return;
    }
    let directory = Directory::new();
    let packages = directory.path(".venv/lib/python3/site-packages/_pytest");
    fs::create_dir_all(&packages).unwrap();
    fs::write(packages.join("main.py"), "raise SystemExit").unwrap();
    directory.write(".venv/pyvenv.cfg", "");
    directory.write("pytest.ini", "");
    directory.write_script(".venv/bin/python", &format!(r#"exec {PYTHON} "$@""#));
    directory.write_script(".venv/bin/pytest", "exit 5");

    directory.run("flaky --seeds 1").assert_error("imply `.venv/bin/pytest`");
    assert!(packages.join("__pycache__").is_dir());
}

#[test]
#[ignore = "searches 200 tests twice; run by `cargo verify --long`"]
fn sample_of_pytest_has_each_cause() {
    if !has_pytest() {
        return;
    }
    let directory = Directory::new();
    for (name, text) in SAMPLE {
        directory.write(name, text);
    }
    let search = format!("flaky --json --date 2030-05-15 --seeds 100 -- {PYTHON} -m pytest");

    let report = directory.run(&search).exits_with(1).json();
    let expected = [
        "test_orders.py::test_coupon_has_four_digits: random",
        "test_orders.py::test_invoice_is_issued_today: clock",
        "test_orders.py::test_label_is_in_euros: order",
        "test_orders.py::test_last_item_is_sold_once: race",
        "test_orders.py::test_receipt_is_sent: wait",
        "test_orders.py::test_tax_is_added: broken",
    ];
    assert_eq!(findings(&report), expected);
    assert_failures_repeat(&directory, &report);

    for (name, from, to) in REPAIRS {
        directory.edit(name, from, to);
    }
    let report = directory.run(&search).exits_with(0).json();
    assert_eq!(findings(&report), [""; 0]);
}
