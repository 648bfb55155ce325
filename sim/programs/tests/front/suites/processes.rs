//! Libraries for processes, whose tests rely on terminals, job control and `/proc`.

use super::Project;

/// psutil's settings name an option in a form that later releases reject.
const PYTEST: &str = "pytest==9.0.2";

#[test]
#[ignore = "installs pexpect; run by `cargo verify --long`"]
fn pexpect_passes() {
    let Some(project) = Project::from_sdist("pexpect", "4.9.0", &[PYTEST], "true") else { return };

    let files =
        ["ctrl_chars", "expect", "interact", "isalive", "misc", "popen_spawn", "run", "winsize"]
            .map(|name| format!("tests/test_{name}.py"));

    // `interact` loses the last output of a child that exits before its next poll, on Linux too. With `CI`, pexpect's own
    // tests do not expect that output.
    let mut words = vec!["env", "CI=1", "python", "-m", "pytest", "-q"];
    words.extend(files.iter().map(String::as_str));
    project.assert_passes_and_repeats(&words);
}

#[test]
#[ignore = "installs psutil; run by `cargo verify --long`"]
fn psutil_passes() {
    let requirements = [PYTEST, "pytest-instafail==0.5.0", "pytest-xdist==3.9.0", "psleak==0.1.7"];
    let Some(project) = Project::from_sdist("psutil", "7.2.2", &requirements, "rm -r psutil")
    else {
        return;
    };
    project.assert_passes_and_repeats(&["python", "-m", "pytest", "tests/test_process.py"]);
}
