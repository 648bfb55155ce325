//! The simulation builder: a thin typed layer over [`Simulation`].

pub(crate) mod arguments;
mod builder;
mod cli;
mod cluster;
mod costs;
pub(crate) mod coverage;
mod dating;
mod debugging;
mod doctor;
mod fault_grid;
#[cfg(feature = "fuzz")]
mod fuzz;
pub(crate) mod gaps;
#[cfg(feature = "async")]
mod hosts;
mod known_failures;
mod outcome;
pub(crate) mod policy;
pub(crate) mod progress;
mod regressions;
mod replay;
pub(crate) mod role;
mod search;
mod shards;
mod shrinking;
pub(crate) mod simulation;
mod steering;
pub(crate) mod summary;
mod sweep_page;
mod unchecked;

use std::{ffi::OsString, marker::PhantomData, path::Path, process::ExitCode};

use self::{arguments::Invocation, simulation::Simulation, summary::Summary};
use crate::{node::interface::Node, verdict::failure::Failure};

/// A test that runs a cluster of the node type `N` many times, under random faults, and checks each run.
///
/// Create one with [`new`](Self::new), chain its options, and end with [`check`](Self::check) in a test,
/// [`run`](Self::run) to inspect the result, or [`main`](Self::main) for a command-line program.
///
/// A *seed* is a number that determines a run, and a *sweep* runs many seeds. Each seed generates a cluster, client
/// requests and faults: crashes, pauses, partitions, slow nodes, and lost, duplicated, delayed and reordered messages.
/// The faults then heal, and the cluster must serve final requests. By default a run is checked for linearizability,
/// liveness and determinism. Each seed also has [aimed runs](Self::aimed_runs). A sweep in which the system does
/// nothing fails, and one that passes lists what it has not checked.
///
/// # Example
///
/// A counter that exists only in memory is correct until it crashes:
///
/// ```
/// use harness::{Input, Io, NoMessage, Node, Sim, Spec, specs::Counter};
///
/// struct Server(Counter);
///
/// impl Node for Server {
///     type Message = NoMessage;
///     type Record = ();
///     type Spec = Counter;
///
///     fn start(_: &mut Io<Self>, _: Vec<()>) -> Self {
///         Self(Counter::default())
///     }
///
///     fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
///         if let Input::Request(id, request) = input {
///             io.reply(id, self.0.apply(&request));
///         }
///     }
/// }
///
/// let sim = Sim::<Server>::new().seeds(20);
/// # let directory = tempfile::tempdir().unwrap();
/// # let sim = sim.directory(directory.path());
/// sim.clone().without_crashes().check();
///
/// // The failing run is shrunk and saved, and later sweeps replay it first.
/// let failure = sim.run().unwrap_err();
/// assert_eq!(failure.violation.property, "linearizability");
/// assert!(failure.scenario.is_some());
/// ```
///
/// # Environment variables
///
/// Three variables steer [`check`](Self::check) and [`run`](Self::run):
///
/// | Variable | Effect |
/// | --- | --- |
/// | `HARNESS_SEED` | Runs only this seed |
/// | `HARNESS_SEEDS` | Overrides the number of seeds |
/// | `HARNESS_SCENARIO` | Replays only this scenario file |
///
/// For programs, `ORRERY_SIM_DATE` also replaces the default [date](Self::date).
#[must_use = "a simulation does nothing until `check`, `run` or `main` is called"]
#[derive_where::derive_where(Clone)]
pub struct Sim<N: Node> {
    inner: Simulation,
    node: PhantomData<fn() -> N>,
}

impl<N: Node> Default for Sim<N> {
    fn default() -> Self {
        Self::new()
    }
}

/// Running.
impl<N: Node> Sim<N> {
    /// Runs the simulation as a test. See [`run`](Self::run).
    ///
    /// # Panics
    ///
    /// Panics on a failure, with its story and the command that replays it.
    #[track_caller]
    #[allow(clippy::print_stdout, reason = "the test runner captures only this macro")]
    pub fn check(&self) {
        match self.run() {
            Ok(summary) => println!("{summary}"),
            Err(failure) => panic!("\n{failure}\n"),
        }
    }

    /// Replays the saved regressions, and then runs the seeds on all cores.
    ///
    /// # Errors
    ///
    /// Returns the first failure. A failing seed is shrunk, and saved as a regression with an HTML report.
    pub fn run(&self) -> Result<Summary, Box<Failure>> {
        self.inner.run()
    }

    /// Runs the cluster twice without faults. The summary's `not_checked` lists only what its nodes were refused.
    ///
    /// # Errors
    ///
    /// Fails if the cluster does not start, serve or repeat.
    pub fn doctor(&self) -> Result<Summary, Box<Failure>> {
        self.inner.validate()?;
        self.inner.dated()?.rehearsed()?.guard(Simulation::examine)
    }

    /// Runs a scenario file, such as a regression or a model's counterexample, and returns its story. That ends with the parts
    /// of the scenario that did not happen, if any. [`run`](Self::run) and the command `replay` accept no such run as a pass.
    ///
    /// # Errors
    ///
    /// Fails if the file is invalid or the run violates a property.
    pub fn replay(&self, path: impl AsRef<Path>) -> Result<String, Box<Failure>> {
        self.inner.replay(path.as_ref())
    }
}

/// The command line.
impl<N: Node> Sim<N> {
    /// Runs the simulation as a program, with the commands `sweep` (the default), `replay`, `shrink`, `merge` and
    /// `doctor`. Return the result from `main`: it is 0 if the checks pass, 1 if one fails, and 2 if there is no verdict.
    ///
    /// Its flags replace the `HARNESS_` environment variables, which it does not read.
    ///
    /// On the main thread of a Unix process, `sweep`, `shrink` and `merge` catch SIGINT and SIGTERM. They then report their
    /// results so far, and return 128 plus the signal's number unless a check has failed.
    #[must_use = "return it from `main`, or the program exits with 0 on a failure"]
    pub fn main(self) -> ExitCode {
        self.main_with(std::env::args_os())
    }

    /// Sets the command that a failure prints before its scenario file or its seed, for a program that wraps this command line.
    /// By default it is the program's name and `replay`.
    pub fn replay_command(mut self, command: impl Into<String>) -> Self {
        self.inner.output.replay_command = Some(command.into());
        self
    }

    /// Does the same as [`main`](Self::main), with these arguments. The first is the program's name.
    #[must_use = "return it from `main`, or the program exits with 0 on a failure"]
    pub fn main_with(
        self,
        arguments: impl IntoIterator<Item = impl Into<OsString> + Clone>,
    ) -> ExitCode {
        self.invoke(Invocation::parse(arguments.into_iter().map(Into::into).collect()))
    }

    /// Makes advice name the keys of the file of `orrery-sim`.
    #[doc(hidden)]
    pub fn described_by_file(mut self) -> Self {
        self.inner.checks.is_from_file = true;
        self
    }

    /// Sets the encoder of `replay --pcap`.
    #[doc(hidden)]
    pub fn capture_format(
        mut self,
        format: sim_engine::platform::tcp::capture::CaptureFormat,
    ) -> Self {
        self.inner.capture_format = Some(format);
        self
    }

    /// Sets the debugger of `replay --gdb`. `check` gets its port before any run, and `run` blocks until the session is over.
    #[doc(hidden)]
    pub fn debugger(
        mut self,
        check: fn(Option<u16>) -> Result<(), String>,
        run: fn(sim_engine::platform::debugger::DebugSession) -> Result<(), String>,
    ) -> Self {
        self.inner.debugger = Some(sim_engine::platform::debugger::Debugger { check, run });
        self
    }

    /// Starts the cluster once without faults, on the date that a command would choose, and runs nothing else.
    ///
    /// # Errors
    ///
    /// Fails if the cluster does not start.
    #[doc(hidden)]
    pub fn rehearse(self, invocation: &Invocation) -> Result<(), Box<Failure>> {
        self.inner.rehearse_alone(invocation)
    }

    /// Makes each command end with an error in the configuration, in the form that the command has chosen.
    #[doc(hidden)]
    pub fn with_mistake(mut self, mistake: String) -> Self {
        self.inner.mistake = Some(mistake);
        self
    }

    /// Declares that the runs lack something that the user has asked for. A failure stands, but a search cannot pass.
    #[doc(hidden)]
    pub fn with_omissions(mut self, reasons: Vec<String>) -> Self {
        self.inner.omissions.extend(reasons);
        self
    }

    /// Runs a command that `orrery-sim` has parsed.
    #[doc(hidden)]
    pub fn invoke(self, invocation: Invocation) -> ExitCode {
        self.inner.main(invocation)
    }
}

/// Fuzzing, with the cargo feature `fuzz`.
#[cfg(feature = "fuzz")]
impl<N: Node> Sim<N> {
    /// Runs one input of a coverage-guided fuzzer. See [`run_input`](Self::run_input).
    ///
    /// ```no_run
    /// # fn fuzz_target<MyNode: harness::Node>(data: &[u8]) {
    /// harness::Sim::<MyNode>::new().nodes(3..=5).fuzz(data);
    /// # }
    /// ```
    ///
    /// # Panics
    ///
    /// Panics on a failure, with its story and the command that replays it.
    #[track_caller]
    pub fn fuzz(&self, input: &[u8]) {
        if let Err(failure) = self.run_input(input) {
            panic!("\n{failure}\n");
        }
    }

    /// [Decodes](crate::low_level::fuzz) any bytes into one run with this simulation's options, and checks it. The checks that need an entire
    /// sweep, such as [`sometimes`](Self::sometimes), do not apply.
    ///
    /// # Errors
    ///
    /// Returns the failure, which is shrunk and saved with an HTML report, in the [`directory`](Self::directory) or else under
    /// the target directory.
    pub fn run_input(&self, input: &[u8]) -> Result<(), Box<Failure>> {
        self.inner.run_input(input)
    }
}
