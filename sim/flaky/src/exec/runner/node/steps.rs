//! The steps of a package's script, and where each of them runs.
//!
//! | Steps | Run |
//! | --- | --- |
//! | Before the first suite | Once on the host, as the build of cargo does |
//! | The suites | In the simulation, with a verdict on each test |
//! | From the first other step after a suite | In the simulation, as one test |
//!
//! A later step may read what the suites have written, or delete what they need. So it cannot run on the host, and its test runs
//! the suites first. It ignores their exit codes, since their tests have verdicts of their own.

use std::{
    io::{self, Read, Seek, SeekFrom},
    path::Path,
    process::{Command, ExitStatus, Stdio},
};

use harness::low_level::text::excerpt;
use sim_image::text::shell_word;

use crate::exec::runner::interface::{Remarks, Unwrapped};

/// The end of a failed step's output that its error quotes.
const MAX_QUOTED_BYTES: u64 = 4 << 10;
const MAX_QUOTED_LINES: usize = 15;

pub(super) type Variables = Vec<(String, String)>;

#[derive(Debug)]
pub(super) struct Step {
    /// Its command for a shell.
    pub(super) text: String,
    /// The variables that the scripts around it have set.
    pub(super) variables: Variables,
    /// The command of its runner, if it is a suite.
    pub(super) runner: Option<Vec<String>>,
}

/// The steps of a script, in their order.
pub(super) struct Steps {
    pub(super) build: Vec<Step>,
    /// There is at least one.
    suites: Vec<Step>,
    later: Vec<Step>,
}

impl Step {
    pub(super) fn other(text: &str) -> Self {
        Self { text: text.into(), variables: Vec::new(), runner: None }
    }

    /// Returns whether it may start tests that the search would miss, or a server that no simulated test could reach.
    pub(super) fn needs_simulation(&self) -> bool {
        let mut words = self.text.split([' ', '\t', '\n', '/', ';', '|', '&', '(', ')', '"', '\'']);
        let has_tests = words.any(|word| {
            matches!(
                word.trim_end_matches(".js"),
                "--test" | "_mocha" | "jest" | "mocha" | "vitest"
            )
        });
        has_tests || self.text.replace("&&", "").replace(">&", "").contains('&')
    }

    pub(super) fn run_on_host(
        &self,
        directory: &Path,
        shared: &Variables,
        remarks: Remarks<'_>,
    ) -> Result<(), String> {
        let text = excerpt(self.text.as_bytes());
        remarks(&format!("`{text}` runs once, on this machine, before the tests"));

        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", &self.text]).current_dir(directory);
        shell.envs(shared.iter().chain(&self.variables).cloned());
        let (status, output) =
            run_captured(&mut shell).map_err(|error| format!("cannot run `{text}`: {error}"))?;
        if status.success() {
            return Ok(());
        }

        let mut message = format!("`{text}` has failed ({status}), so no test has run");
        let lines: Vec<_> = output.lines().collect();
        for line in &lines[lines.len().saturating_sub(MAX_QUOTED_LINES)..] {
            message += &format!("\n  {}", excerpt(line.as_bytes()));
        }
        Err(message)
    }

    /// Returns its command in a shell of its own.
    fn subshell(&self) -> String {
        let export = |(name, value): &(String, String)| {
            format!("export {name}={}; ", shell_word(value.as_ref()))
        };
        let exports: String = self.variables.iter().map(export).collect();

        // The line break ends a comment.
        format!("( {exports}{}\n)", self.text)
    }
}

/// Returns the end of both outputs. They go to a file, since a daemon of a build tool would keep a pipe open.
fn run_captured(command: &mut Command) -> io::Result<(ExitStatus, String)> {
    let mut file = tempfile::tempfile()?;
    command.stdin(Stdio::null()).stdout(file.try_clone()?).stderr(file.try_clone()?);
    let status = command.status()?;

    let start = file.metadata()?.len().saturating_sub(MAX_QUOTED_BYTES);
    file.seek(SeekFrom::Start(start))?;
    let mut bytes = Vec::new();
    file.take(MAX_QUOTED_BYTES).read_to_end(&mut bytes)?;
    Ok((status, String::from_utf8_lossy(&bytes).into_owned()))
}

impl Steps {
    /// Returns `None` if the script must stay intact.
    pub(super) fn divide(mut steps: Vec<Step>) -> Option<Self> {
        let first = steps.iter().position(|step| step.runner.is_some())?;
        let mut suites = steps.split_off(first);
        let end = suites.iter().position(|step| step.runner.is_none()).unwrap_or(suites.len());
        let later = suites.split_off(end);

        let is_divisible = !steps.iter().any(Step::needs_simulation);
        is_divisible.then_some(Self { build: steps, suites, later })
    }

    /// Returns the commands that are simulated. Each gets the `shared` variables.
    pub(super) fn commands(&self, shared: &Variables) -> Vec<Unwrapped> {
        let of_suite = |step: &Step| {
            Some(Unwrapped {
                command: step.runner.clone()?,
                variables: [&shared[..], &step.variables].concat(),
                label: Some(step.text.clone()),
            })
        };
        let mut commands: Vec<_> = self.suites.iter().filter_map(of_suite).collect();

        // The names of the first suite's tests do not depend on what follows it.
        commands[0].label = None;

        if !self.later.is_empty() {
            let suites: Vec<_> = self.suites.iter().map(Step::subshell).collect();
            let later: Vec<_> = self.later.iter().map(Step::subshell).collect();
            let script = format!("{}; {}", suites.join("; "), later.join(" && "));
            let texts: Vec<_> = self.later.iter().map(|step| step.text.as_str()).collect();
            commands.push(Unwrapped {
                command: vec!["sh".into(), "-c".into(), script],
                variables: shared.clone(),
                label: Some(texts.join(" && ")),
            });
        }
        commands
    }
}
