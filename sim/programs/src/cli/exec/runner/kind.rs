//! The kinds of runners, and what differs between them.

use std::{env, path::Path};

use super::{cargo, go, hook::Build};
use crate::{exec::Ending, supervision::USER_PROGRAMS};

#[derive(Clone, Copy, Debug, PartialEq)]
pub(in crate::cli::exec) enum Runner {
    Cargo,
    Go,
    Pytest,
    Unittest,
    /// A package manager or a test runner of Node.js.
    Node,
}

impl Runner {
    pub(in crate::cli::exec) fn of(program: &str, arguments: &[String]) -> Option<Self> {
        let name = Path::new(program).file_name()?.to_str()?;
        match name {
            "cargo" => cargo::subcommand(arguments).map(|_| Self::Cargo),
            "go" => go::first_flag(arguments).map(|_| Self::Go),
            "pytest" | "pytest-3" | "py.test" => Some(Self::Pytest),
            "npm" | "npx" | "pnpm" | "yarn" | "jest" | "mocha" | "vitest" => Some(Self::Node),
            "node" => arguments.iter().any(|word| word == "--test").then_some(Self::Node),
            _ if name.starts_with("python") => match python_module(arguments)? {
                "pytest" => Some(Self::Pytest),
                "unittest" => Some(Self::Unittest),
                _ => None,
            },
            _ => None,
        }
    }

    /// Builds the test programs on the host, if the runner has any.
    pub(in crate::cli::exec) fn build(
        self,
        program: &str,
        arguments: &[String],
    ) -> Result<Option<Build>, String> {
        match self {
            Self::Cargo => cargo::build(program, arguments).map(Some),
            Self::Go => go::build(program, arguments).map(Some),
            Self::Pytest | Self::Unittest | Self::Node => Ok(None),
        }
    }

    /// Returns the variables with which its tests find what they find in the user's shell. `tools` has the programs that belong
    /// to the runner's own installation.
    pub(in crate::cli::exec) fn variables(
        self,
        tools: Option<&Path>,
    ) -> Vec<(&'static str, String)> {
        // The user's choice of an interpreter must precede the system's.
        let tools = tools.map(|directory| format!("{}:", directory.display())).unwrap_or_default();
        let mut variables = vec![("PATH", format!("{tools}{USER_PROGRAMS}:/usr/bin:/bin"))];

        match self {
            Self::Cargo | Self::Go => {}
            Self::Pytest | Self::Unittest => {
                // No later seed would see the bytecode.
                variables.push(("PYTHONDONTWRITEBYTECODE", "1".into()));
                variables.extend(python_user_base().map(|path| ("PYTHONUSERBASE", path)));
            }
            Self::Node => variables.push(("npm_config_update_notifier", "false".into())),
        }
        variables
    }

    /// Returns the cause of an ending that is no verdict on the tests.
    pub(in crate::cli::exec) fn obstacle(self, ending: &Ending) -> Option<&'static str> {
        match (self, ending) {
            (Self::Pytest, Ending::Exited(2)) => {
                Some("pytest could not collect its tests, or was interrupted")
            }
            (Self::Pytest, Ending::Exited(4)) => {
                Some("pytest has rejected its arguments or its configuration")
            }
            (Self::Pytest | Self::Unittest, Ending::Exited(5)) => Some(NO_TEST),
            _ => None,
        }
    }

    /// Returns the code with which the runner would report the ending of a test program.
    pub(in crate::cli::exec) fn exit_code(self, ending: &Ending) -> u8 {
        match (self, ending) {
            // A panic ends the program with 2, which is our code for a command that cannot start.
            (Self::Go, Ending::Exited(1..)) => 1,
            _ => ending.exit_code(),
        }
    }
}

pub(in crate::cli::exec) const NO_TEST: &str = "no test has run, so nothing was checked";

/// Returns the module that Python is to run.
fn python_module(arguments: &[String]) -> Option<&str> {
    let mut words = arguments.iter().map(String::as_str);
    while let Some(word) = words.next() {
        match word {
            "-m" => return words.next(),
            "-W" | "-X" => _ = words.next(),
            _ if word.starts_with("-m") => return word.strip_prefix("-m"),
            _ if word == "-c" || !word.starts_with('-') => return None,
            _ => {}
        }
    }
    None
}

/// Returns where `pip install --user` has put packages. Python would look for them in the node's own home.
fn python_user_base() -> Option<String> {
    let base = match env::var_os("PYTHONUSERBASE") {
        Some(base) => base.into(),
        None => env::home_dir()?.join(".local"),
    };
    base.to_str().filter(|_| base.join("lib").is_dir()).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runner_is_known_by_its_command() {
        for (command, runner) in [
            ("cargo test", Some(Runner::Cargo)),
            ("/bin/cargo +nightly --color never -q t --lib", Some(Runner::Cargo)),
            ("cargo run -- test", None),
            ("go -C server test ./...", Some(Runner::Go)),
            ("go run test", None),
            (".venv/bin/pytest -q", Some(Runner::Pytest)),
            ("python3.12 -X dev -B -m pytest", Some(Runner::Pytest)),
            ("python -munittest", Some(Runner::Unittest)),
            ("python script.py -m pytest", None),
            ("node --test", Some(Runner::Node)),
            ("node script.js", None),
        ] {
            let words: Vec<_> = command.split(' ').map(String::from).collect();
            assert_eq!(Runner::of(&words[0], &words[1..]), runner, "{command}");
        }
    }
}
