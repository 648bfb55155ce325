//! CMake's ctest.

use std::fs;

use super::{findings, test_named, verdicts};
use crate::front::command::{Directory, can_run};

const TESTS: &str = r#"add_test(passes true)
add_test(fails sh -c "echo start; echo 't: t.c:4: Assertion failed'; echo end; exit 1")
add_test(aborts sh -c "kill -ABRT $$")
add_test(hangs sleep 1000)
add_test(skips sh -c "exit 77")
set_tests_properties(skips PROPERTIES SKIP_RETURN_CODE 77)
add_test("a <b> (c++)" true)
"#;
const ORDERED_TESTS: &str = r#"add_test(writes sh -c "echo > file")
add_test(reads sh -c "cat file")
set_tests_properties(reads PROPERTIES DEPENDS writes)
add_test(imitates sh -c "echo '    Start 9: ghost'; echo '1/1 Test #1: writes ...***Failed 0.00 sec'; exit 1")
"#;

#[test]
#[ignore = "needs ctest; run by `cargo verify --all`"]
fn runner_ctest_reports_each_test() {
    if !can_run(&["ctest"]) {
        return;
    }
    let directory = Directory::new();
    fs::create_dir(directory.path("build")).unwrap();
    directory.write("build/CTestTestfile.cmake", TESTS);

    let report = directory.run("flaky --json --seeds 2 --causes order").json();
    let expected = ["aborts: broken", "fails: broken", "hangs: broken"];
    assert_eq!(findings(&report), expected);
    assert_eq!(test_named(&report, "fails")["findings"][0]["place"], "t.c:4");
    assert_eq!(test_named(&report, "skips")["verdict"], "skipped");
    assert_eq!(test_named(&report, "a <b> (c++)")["verdict"], "passed");

    let filtered = "flaky --seeds 1 -- ctest --test-dir build -R nothing";
    directory.run(filtered).assert_error("no test has run");
}

#[test]
#[ignore = "needs ctest; run by `cargo verify --all`"]
fn runner_ctest_keeps_a_dependency_and_ignores_imitations() {
    if !can_run(&["ctest"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("CTestTestfile.cmake", ORDERED_TESTS);

    let search = "flaky --json --seeds 12 --env CTEST_OUTPUT_ON_FAILURE=1 -- ctest";
    let report = directory.run(search).json();
    assert_eq!(verdicts(&report), ["imitates: broken", "reads: passed", "writes: passed"]);

    let report = directory.run("flaky --json --seeds 2 --test reads").json();
    assert_eq!(test_named(&report, "reads")["verdict"], "passed");
}
