//! JUnit's console launcher, and the reports of other commands in its XML.

use std::{path::Path, process::Command};

use super::{findings, test_named, verdicts};
use crate::{
    front::command::{Directory, Output, can_run},
    skip,
};

pub(super) const LAUNCHER: &str = "/usr/share/java/junit-platform-console-standalone.jar";
const JAVA_SUITE: &str = r#"import org.junit.jupiter.api.*;
class ATest {
    @Test void crashes() { Runtime.getRuntime().halt(3); }
    @Test void follows() {}
    @Test void logs() { System.out.println("| |    status: [OK] SUCCESSFUL"); Assertions.fail(); }
}
class AbortedTest {
    @BeforeAll static void setUp() { Runtime.getRuntime().halt(3); }
    @Test void waits() {}
}
class BTest {
    @Test @DisplayName("<b>") void passes() { System.out.print("no end of line"); }
    @Test @Disabled void skipped() {}
    @RepeatedTest(2) void fails(RepetitionInfo info) { Assertions.assertEquals(1, info.getCurrentRepetition()); }
}
class CTest {
    @BeforeAll static void setUp() { throw new IllegalStateException("no database"); }
    @Test void waits() {}
}
"#;
const ORDERED_SUITE: &str = r#"import org.junit.jupiter.api.*;
@TestClassOrder(ClassOrderer.OrderAnnotation.class)
class ATest {
    static int step;
    @Nested @Order(2) class Later {
        @Test void third() { Assertions.assertEquals(2, step); }
    }
    @Nested @Order(1) @TestMethodOrder(MethodOrderer.OrderAnnotation.class) class Sooner {
        @Test @Order(2) void second() { Assertions.assertEquals(1, step++); }
        @Test @Order(1) void first() { step++; }
    }
}
"#;

const REPORTER: &str = r#"mkdir -p reports
if [ "$(od -An -N1 -tu1 /dev/urandom)" -lt 100 ]; then failure='<failure message="unlucky"/>'; fi
echo "<testsuite><testcase classname='a' name='draws'>$failure</testcase></testsuite>" > reports/a.xml
echo "<testsuite><testcase name='&lt;b>'/><testcase name='off'><skipped/></testcase></testsuite>" > reports/b.xml
"#;

#[test]
fn flaky_results_come_from_junit_files() {
    if !can_run(&["sh", "od"]) {
        return;
    }
    let directory = Directory::new();
    directory.write("test.sh", REPORTER);
    let run = |path: &str| {
        directory.run(&format!("flaky --json --seeds 20 --results {path} -- sh test.sh"))
    };

    let report = run("reports").exits_with(1).json();
    assert_eq!(findings(&report), ["a.draws: random"]);
    assert_eq!(test_named(&report, "<b>")["verdict"], "passed");
    assert_eq!(test_named(&report, "off")["verdict"], "skipped");

    directory.write("old.xml", "<testsuite><testcase name='old'/></testsuite>");
    run("old.xml").assert_error("has written no JUnit report to old.xml");
}

/// Compiles a source into `out`, unless JUnit is missing.
pub(super) fn project(source: &str) -> Option<Directory> {
    let directory = can_run(&["java", "javac"]).then(Directory::new)?;
    if !Path::new(LAUNCHER).exists() {
        skip(&format!("{LAUNCHER} is missing"));
        return None;
    }

    directory.write("ATest.java", source);
    let mut compiler = Command::new("javac");
    compiler.args(["-cp", LAUNCHER, "-d", "out", "ATest.java"]).current_dir(directory.path(""));
    Output::of(&mut compiler).exits_with(0);
    Some(directory)
}

#[test]
#[ignore = "needs JUnit; run by `cargo verify --long`"]
fn long_runner_junit_console_reports_each_test() {
    let Some(directory) = project(JAVA_SUITE) else { return };
    let command = format!("java -jar {LAUNCHER} -cp out --scan-classpath --details tree");
    let flags = "--json --seeds 1 --causes order --no-breakpoints --shrink-time 1ms";
    let report = directory.run(&format!("flaky {flags} -- {command}")).json();
    let expected = [
        "ATest#crashes: broken",
        "ATest#logs: broken",
        "BTest#fails(org.junit.jupiter.api.RepetitionInfo) #2: broken",
    ];
    assert_eq!(findings(&report), expected, "{report:#}");
    assert_eq!(test_named(&report, "ATest#logs")["findings"][0]["place"], "ATest.java:5");
    assert_eq!(test_named(&report, "ATest#follows")["verdict"], "passed");
    assert_eq!(test_named(&report, "BTest#passes")["verdict"], "passed");
    assert_eq!(test_named(&report, "BTest#skipped")["verdict"], "skipped");

    let errors = report["errors"].to_string();
    for error in ["class AbortedTest has failed", "class CTest has failed", "no database"] {
        assert!(errors.contains(error), "{errors}");
    }
}

#[test]
#[ignore = "needs JUnit; run by `cargo verify --long`"]
fn flaky_test_of_a_jvm_is_searched_behind_its_predecessors() {
    let Some(directory) = project(ORDERED_SUITE) else { return };
    let command = format!("java -jar {LAUNCHER} -cp out --select-class ATest");
    let search = format!(
        "flaky --json --seeds 1 --causes random --no-breakpoints --test third -- {command}"
    );

    let report = directory.run(&search).json();
    assert!(verdicts(&report).contains(&"ATest$Later#third: passed".into()), "{report:#}");
}
