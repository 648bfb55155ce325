//! Linters for the scripts of this test. Their versions and settings are in the `lint` directory.

use std::{path::PathBuf, process::Command, sync::LazyLock};

use super::installed::{self, NPM_INSTALL, PIP_INSTALL};

/// The directories whose scripts are linted.
const SOURCES: [&str; 3] = ["libraries", "secure", "zones"];
/// The directories of the benchmark that have JavaScript.
const BENCHMARK_CASES: [&str; 2] = ["ioredis", "postgresjs"];
/// The scripts that have type annotations.
const TYPED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../sim/programs/tests/front/cpython");

/// The generator of suites, which has them too.
const AGREEMENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../sim/programs/tests/agreement");

/// The plug-ins of test runners.
const PLUG_INS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../sim/flaky/src/exec/runner");

/// The tracer that runs within a program's CPython.
const TRACER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../sim/linux/src/platform/tracer.py");

/// The flags of mypy for scripts whose libraries are not installed.
const LENIENT: &str = "--disallow-untyped-defs --ignore-missing-imports";

/// A copy of the `lint` directory, with a copy of each directory of scripts in `sources`.
static DIRECTORY: LazyLock<PathBuf> = LazyLock::new(|| {
    let directory = installed::directory().join("lint");
    installed::copy_files("tests/real_clients/lint", &directory);
    // Drop the copies of scripts that have been removed. The first run has none.
    let _ = std::fs::remove_dir_all(directory.join("sources"));
    installed::copy_files("tests/servers/clusters", &directory.join("sources/clusters"));
    for name in BENCHMARK_CASES {
        let copy = directory.join("sources").join(name);
        installed::copy_files(&format!("../sim/programs/benchmark/{name}"), &copy);
    }
    installed::copy_files("../sim/programs/examples/releases", &directory.join("releases"));
    installed::copy_files("../sim/flaky/src/exec/runner/node", &directory.join("sources/runners"));
    installed::copy_files(
        "../sim/programs/tests/front/flaky/node",
        &directory.join("sources/sample"),
    );
    for name in SOURCES {
        let copy = directory.join("sources").join(name);
        installed::copy_files(&format!("tests/real_clients/{name}"), &copy);
    }
    directory
});

/// Installs a linter from the list of packages `list`, and asserts that the shell command `check` passes.
fn lint(linter: &str, list: &str, install: &str, check: &str) {
    if let Err(error) = installed::install(&DIRECTORY, linter, &[list], install) {
        return installed::skip(&format!("{linter} cannot be installed here: {error}"));
    }
    let output = Command::new("sh").args(["-c", check]).current_dir(&*DIRECTORY).output();
    let output = output.expect("a shell");
    let report = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{check} failed:\n{}", String::from_utf8_lossy(&report));
}

#[test]
#[ignore = "installs a linter; run by `cargo verify --all`"]
fn python_scripts_pass_ruff_and_mypy() {
    let examples = concat!(env!("CARGO_MANIFEST_DIR"), "/../sim/programs/examples");
    let benchmark = format!("{examples}/../benchmark");
    let sample = format!("{examples}/../tests/front/flaky/pytest_sample");
    let arguments = format!(
        "--config ruff.toml sources/*/*.py '{examples}' '{benchmark}' '{TYPED}' '{AGREEMENT}' '{PLUG_INS}' '{TRACER}' '{sample}'"
    );
    let check = format!(
        "python/bin/ruff check {arguments} && python/bin/ruff format --diff {arguments} \
         && python/bin/mypy --strict '{TYPED}' && python/bin/mypy --strict '{benchmark}' \
         && python/bin/mypy --strict '{AGREEMENT}' \
         && python/bin/mypy {LENIENT} '{PLUG_INS}'/*.py && python/bin/mypy {LENIENT} '{sample}' \
         && python/bin/mypy {LENIENT} '{TRACER}' \
         && for example in '{examples}'/*/; do \
         [ \"$(basename \"$example\")\" = shell ] || python/bin/mypy {LENIENT} \"$example\" || exit; done"
    );
    lint("ruff", "requirements.txt", PIP_INSTALL, &check);
}

#[test]
#[ignore = "installs a linter; run by `cargo verify --all`"]
fn node_scripts_pass_eslint() {
    let check =
        "node node_modules/eslint/bin/eslint.js --max-warnings=0 sources/*/*js releases/*js";
    lint("eslint", "package.json", NPM_INSTALL, check);
}
