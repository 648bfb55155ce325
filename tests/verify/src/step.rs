//! A step: the commands of one check, and when and where they run.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::Command,
    sync::LazyLock,
};

use crate::workspace::TOOLS;

/// A set of steps. Each tier covers those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tier {
    /// Plain `cargo test`, and the checks of the source.
    Default,
    /// Before a submission, and in CI.
    All,
    /// Before a release.
    Long,
}

/// A queue of steps. Lanes with different build directories run in parallel; cargo locks each directory.
#[derive(Clone, Copy, PartialEq)]
pub enum Lane {
    /// The checks that compile neither the store nor the harness. They run first, and a failure stops the run.
    Source,
    /// The checks of the workspace that generate no code.
    Lints,
    /// One build for the next two lanes.
    Build,
    /// The test programs of the workspace, which have timeouts.
    Tests,
    /// The tests that install or build something, one step at a time.
    Tools,
    /// The simulation and the models.
    Simulation,
    /// The checks of the simulation that generate no code.
    SimulationLints,
    /// loom, which has one thread.
    Loom,
    /// cargo-fuzz, which the lane installs for itself and finds in [`TOOLS`].
    Fuzzer,
    /// The workspace of the async examples.
    Async,
    /// Runs after all other lanes, because it needs their build directories, or would starve their tests.
    Last,
}

/// A check that passes if all its commands succeed.
pub struct Step {
    pub name: String,
    /// The other names with which `--only` selects the step.
    pub part_of: &'static [&'static str],
    pub tier: Tier,
    pub lane: Lane,
    /// An environment variable for the commands.
    pub env: Option<(&'static str, &'static str)>,
    /// The arguments of cargo, separated by spaces.
    pub commands: Vec<String>,
    /// The arguments of cargo that select the build of its targets. Plain `cargo test` has none.
    pub build: &'static str,
    /// The targets that it needs from [`Lane::Build`], as arguments of cargo.
    pub targets: Vec<String>,
    pub evidence: Evidence,
}

/// What each command of a step must print, because a filter or flag that selects no test also succeeds.
#[derive(Clone, Copy)]
pub enum Evidence {
    None,
    /// At least this many tests passed.
    PassedTests(usize),
    Interleavings,
    /// libFuzzer ran to its end. A command that only installs it need not print this.
    FuzzedInputs,
}

impl Evidence {
    /// Describes what the output of a command lacks, if anything.
    pub fn missing_from(self, command: &str, output: &str) -> Option<String> {
        let nothing = "the step did nothing: it ran no test";
        match self {
            Self::None => None,
            Self::Interleavings => (!output.contains(" interleavings in ")).then(|| nothing.into()),
            Self::FuzzedInputs if command.starts_with("install ") => None,
            Self::FuzzedInputs => (!output.contains(" runs in ")).then(|| nothing.into()),
            Self::PassedTests(expected) => match passed_tests(output) {
                0 => Some(nothing.into()),
                count if count < expected => {
                    Some(format!("the step names {expected} tests, but ran only {count}"))
                }
                _ => None,
            },
        }
    }
}

fn passed_tests(output: &str) -> usize {
    let results = output.split("test result: ok. ").skip(1);
    results.filter_map(|rest| rest.split(' ').next()?.parse::<usize>().ok()).sum()
}

impl Step {
    pub fn new(name: &str, lane: Lane, command: &str) -> Self {
        Self {
            name: name.into(),
            part_of: &[],
            tier: Tier::Default,
            lane,
            env: None,
            commands: vec![command.into()],
            build: "",
            targets: Vec::new(),
            evidence: Evidence::None,
        }
    }

    pub fn tests(name: &str, lane: Lane, args: &str) -> Self {
        let command = format!("test --quiet --no-fail-fast {args}");
        Self::new(name, lane, &command).evidence(Evidence::PassedTests(1))
    }

    pub fn clippy(name: &str, lane: Lane, args: &str) -> Self {
        Self::new(name, lane, &clippy(args))
    }

    /// Returns the step that builds the test programs of several others at once, on all cores and before any test's
    /// timeout starts.
    pub fn build_for(steps: &[&Self]) -> Option<Self> {
        let users = steps.iter().filter(|step| matches!(step.lane, Lane::Tests | Lane::Tools));
        let users = Vec::from_iter(users.filter(|step| !step.targets.is_empty()));
        if users.len() < 2 {
            return None;
        }

        let mut builds = BTreeMap::<_, BTreeSet<_>>::new();
        for step in users {
            builds.entry(step.build).or_default().extend(step.targets.iter().map(String::as_str));
        }

        let commands = builds.into_iter().map(|(build, targets)| {
            let targets: Vec<_> = targets.into_iter().collect();
            format!("test --quiet --no-run {build} {}", targets.join(" "))
        });
        let step = Self::new("build", Lane::Build, "");
        Some(Self { commands: commands.collect(), ..step })
    }

    pub fn then(mut self, command: &str) -> Self {
        self.commands.push(command.into());
        self
    }

    pub fn part_of(self, part_of: &'static [&'static str]) -> Self {
        Self { part_of, ..self }
    }

    pub fn env(self, name: &'static str, value: &'static str) -> Self {
        Self { env: Some((name, value)), ..self }
    }

    pub fn evidence(self, evidence: Evidence) -> Self {
        Self { evidence, ..self }
    }

    /// Formats one of the commands for a shell.
    pub fn shell(&self, command: &str) -> String {
        let mut env =
            self.env.map(|(name, value)| format!("{name}='{value}' ")).unwrap_or_default();
        if self.lane == Lane::Fuzzer {
            env += &format!("PATH=\"$PATH:$PWD/{TOOLS}/bin\" ");
        }

        let quote = |arg: &str| {
            if arg.contains(['\'', '[', '*']) { format!("\"{arg}\"") } else { arg.to_string() }
        };
        format!(
            "{env}cargo {}",
            command.split_whitespace().map(quote).collect::<Vec<_>>().join(" ")
        )
    }

    /// Formats all commands for a shell.
    pub fn script(&self) -> String {
        self.commands.iter().map(|command| self.shell(command)).collect::<Vec<_>>().join(" && ")
    }
}

/// Returns the command that lints what these arguments select.
pub fn clippy(args: &str) -> String {
    format!("clippy --quiet {args} -- {}", *LINTS)
}

/// Clippy's lints fail the check, unless clippy is newer than the version in Cargo.toml: then they are only shown,
/// because some may be new.
static LINTS: LazyLock<&str> = LazyLock::new(|| {
    let version = Command::new("rustc").arg("--version").output().map(|out| out.stdout);
    let version = String::from_utf8(version.unwrap_or_default()).unwrap_or_default();
    let minor = version.split('.').nth(1).and_then(|minor| minor.parse::<u32>().ok());
    let known =
        env!("CARGO_PKG_RUST_VERSION").split('.').nth(1).and_then(|minor| minor.parse().ok());
    if minor > known { "-Wclippy::all" } else { "-Dwarnings" }
});
