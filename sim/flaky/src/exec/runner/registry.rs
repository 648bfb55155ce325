//! The lists of the known runners, of their wrappers, and of the projects that imply them.

use std::{path::Path, sync::Arc};

use super::{
    cargo, ctest, go,
    interface::{Remarks, Runner, Unwrapped},
    junit_console, nextest, node, pytest, python_wrappers, unittest,
};

/// Takes the file name of a program and its arguments, and returns whether they start a runner.
type Matcher = fn(&str, &[String]) -> bool;
/// Takes a command, and returns those that it would start, if it is this wrapper.
type Wrapper = fn(&[String], Remarks<'_>) -> Result<Option<Vec<Unwrapped>>, String>;
/// Takes a project's directory, and returns the command that runs its tests, if its files imply this runner.
type ProjectCommand = fn(&Path) -> Option<Vec<String>>;

const WRAPPERS: &[Wrapper] = &[node::package::unwrap, python_wrappers::unwrap];
const PROJECT_COMMANDS: &[ProjectCommand] = &[
    cargo::project_command,
    go::project_command,
    pytest::project_command,
    node::package::project_command,
    unittest::project_command,
    ctest::project_command,
];

fn runners() -> Vec<(Matcher, Arc<dyn Runner>)> {
    vec![
        (cargo::matches, Arc::new(cargo::Cargo::default())),
        (nextest::matches, Arc::new(nextest::Nextest::default())),
        (go::matches, Arc::new(go::Go::default())),
        (pytest::matches, Arc::new(pytest::Pytest)),
        (unittest::matches, Arc::new(unittest::Unittest)),
        (node::builtin::matches, Arc::new(node::builtin::Builtin)),
        (node::mocha::matches, Arc::new(node::mocha::Mocha)),
        (node::jest::matches, Arc::new(node::jest::Jest)),
        (node::vitest::matches, Arc::new(node::vitest::Vitest)),
        (node::manager::matches, Arc::new(node::manager::Manager)),
        (ctest::matches, Arc::new(ctest::Ctest)),
        (junit_console::matches, Arc::new(junit_console::JunitConsole)),
    ]
}

/// Returns the runner that a command starts, if it is a known one.
pub(crate) fn runner_of(command: &[String]) -> Option<Arc<dyn Runner>> {
    let (program, arguments) = command.split_first()?;
    let name = Path::new(program).file_name()?.to_str()?;
    runners().into_iter().find(|(matches, _)| matches(name, arguments)).map(|(_, runner)| runner)
}

/// Returns the commands that a wrapper would start, if it is a known one. Its own work, such as a build, happens now on the host.
pub(crate) fn unwrap(
    command: &[String],
    remarks: Remarks<'_>,
) -> Result<Option<Vec<Unwrapped>>, String> {
    WRAPPERS.iter().find_map(|wrapper| wrapper(command, remarks).transpose()).transpose()
}

/// Returns the commands that the files of a project imply, the likeliest first.
pub(crate) fn project_commands(directory: &Path) -> Vec<Vec<String>> {
    PROJECT_COMMANDS.iter().filter_map(|command| command(directory)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runner_is_known_by_its_command() {
        for (command, name) in [
            ("cargo test", Some("cargo test")),
            ("/bin/cargo +nightly --color never -q t --lib", Some("cargo test")),
            ("cargo run -- test", None),
            ("cargo nextest -P ci run", Some("cargo nextest")),
            ("cargo nextest list", None),
            ("go -C server test ./...", Some("go test")),
            ("go run test", None),
            (".venv/bin/pytest -q", Some("pytest")),
            ("python3.12 -X dev -B -m pytest", Some("pytest")),
            ("python -munittest", Some("unittest")),
            ("python script.py -m pytest", None),
            ("node --test", Some("node --test")),
            ("node_modules/.bin/mocha", Some("mocha")),
            ("node --experimental-vm-modules node_modules/jest/bin/jest.js", Some("jest")),
            ("pnpm exec vitest run", Some("vitest")),
            ("npm install jest", Some("package script")),
            ("node script.js", None),
        ] {
            let words: Vec<_> = command.split(' ').map(String::from).collect();
            assert_eq!(runner_of(&words).map(|runner| runner.name()), name, "{command}");
        }
    }
}
