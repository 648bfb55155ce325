//! Failures, and the files that record them: the scenario and its report.

use std::{
    env, fmt, fs,
    io::{self, Read as _},
    path::{Path, PathBuf},
    time::SystemTime,
};

use sim_engine::{
    check::violation::Violation,
    input::{
        date::{DATE_VARIABLE, Date},
        scenario::StoryStyle,
    },
    record::host_reads::HostReads,
    run::Verdict,
    story::{story, story_of_file, timeline},
    util::{conclusion::Conclusion, directory::ignore_pages, text},
};

use super::{drift, futility};
use crate::node::{
    adapter::Adapter,
    checks::{CONFIGURATION, Checks},
    scenario::{self, Plan},
};

/// The environment variable that names a scenario file to replay instead of a search.
pub(crate) const SCENARIO_VARIABLE: &str = "HARNESS_SCENARIO";
/// The environment variable that selects one seed.
pub(crate) const SEED_VARIABLE: &str = "HARNESS_SEED";
/// The maximum size of a scenario file, in bytes.
const MAX_FILE_BYTES: u64 = 16 << 20;

/// A failed check, with all that is needed to understand and replay it.
///
/// [`Sim::run`](crate::Sim::run) returns it, and [`Sim::check`](crate::Sim::check) panics with it. When a seed fails,
/// the harness shrinks its run to the requests and faults that the failure needs, and saves them as a *scenario* file,
/// which later sweeps replay first. `Display` prints the *story*, a readable trace of that run, and then the files and
/// the replay command.
///
/// # Examples
///
/// This counter persists nothing, so a crash loses increments that it has acknowledged.
///
/// ```
/// use harness::{
///     Failure, Input, Io, NoMessage, Node, Sim, Spec,
///     specs::Counter,
/// };
///
/// struct Forgetful(Counter);
///
/// impl Node for Forgetful {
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
/// // By default the scenario is saved in the package, under `tests/regressions`.
/// let directory = tempfile::tempdir().unwrap();
/// let sim = Sim::<Forgetful>::new().seeds(20).directory(directory.path());
///
/// let failure: Box<Failure> = sim.run().unwrap_err();
/// assert_eq!(failure.violation.property, "linearizability");
///
/// // The saved scenario fails in the same way.
/// let replayed = sim.replay(failure.scenario.as_ref().unwrap()).unwrap_err();
/// assert_eq!(replayed.violation, failure.violation);
/// ```
#[derive(Clone)]
#[non_exhaustive]
pub struct Failure {
    /// What went wrong. Its property is `linearizability`, `liveness`, `determinism`, `invariant` (a panic), `misuse`,
    /// `convergence`, `vacuity`, `coverage`, `runaway`, `configuration`, a limit that was exceeded, or the name of one
    /// of your invariants.
    pub violation: Violation,
    /// The seed that failed, if a sweep found the failure. The story is that of its shrunk scenario.
    pub seed: Option<u64>,
    /// The story of the failing run, if it has one.
    pub story: Option<String>,
    /// The file of the failing scenario, if it is reproducible.
    pub scenario: Option<PathBuf>,
    /// The HTML report of the failing run.
    pub report: Option<PathBuf>,
    /// The command that replays the failure.
    pub replay: Option<String>,
    /// The sweep's other distinct failures, under [`Sim::keep_going`](crate::Sim::keep_going).
    pub others: Vec<Failure>,
    /// The number of seeds that have had this failure, under `keep_going`.
    pub failed_seeds: u64,
    /// The number of seeds that have run, under `keep_going`.
    pub swept_seeds: u64,
}

impl Failure {
    /// Creates a failure that has no run to show.
    #[doc(hidden)]
    pub fn new(property: &'static str, message: impl Into<String>) -> Box<Self> {
        Violation::new(property, message).into()
    }

    /// Returns whether it blames the user's code. A mistake in the options and a limit of the simulation do not.
    pub(crate) fn conclusion(&self) -> Conclusion {
        Conclusion::of(self.violation.property != CONFIGURATION, false, None)
    }

    /// Writes the seed, the files and the replay command.
    fn write_origin(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(seed) = self.seed {
            write!(f, "\nfound at  seed {seed}")?;
        }
        if self.swept_seeds > 0 {
            write!(
                f,
                "\nseen in   {} of {}",
                self.failed_seeds,
                text::count(self.swept_seeds, "seed")
            )?;
        }
        for (label, path) in [("scenario", &self.scenario), ("report", &self.report)] {
            if let Some(path) = path {
                write!(f, "\n{label:<9} {}", path.display())?;
            }
        }
        if let Some(command) = &self.replay {
            write!(f, "\nreplay    {command}")?;
        }
        Ok(())
    }
}

/// Returns the failure for a mistake in the options.
pub fn invalid(error: impl ToString) -> Box<Failure> {
    Failure::new(CONFIGURATION, error.to_string())
}

impl From<Violation> for Box<Failure> {
    fn from(violation: Violation) -> Self {
        Box::new(Failure {
            violation,
            seed: None,
            story: None,
            scenario: None,
            report: None,
            replay: None,
            others: Vec::new(),
            failed_seeds: 0,
            swept_seeds: 0,
        })
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.story {
            Some(story) => write!(f, "{}", story.trim_end())?,
            None => write!(f, "FAILED {}", self.violation)?,
        }
        self.write_origin(f)?;

        for other in &self.others {
            write!(f, "\n\nALSO FAILED {}", other.violation)?;
            other.write_origin(f)?;
        }
        Ok(())
    }
}

/// The same as `Display`, so that `unwrap` prints the story.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}

/// Where a test's files go, and how its failures are replayed.
#[derive(Clone, Debug)]
pub struct Output {
    /// The name of the test, or `None` outside a test.
    test: Option<String>,
    pub(crate) directory: Option<PathBuf>,
    /// Whether the failure is replayed by the `replay` subcommand of this program.
    pub is_command_line: bool,
    /// Whether long work reports its progress in lines, when there is no terminal.
    pub(crate) prints_progress: bool,
    /// Whether a fuzzer finds the failure, which a test of unknown name then replays.
    pub(crate) is_fuzzer: bool,
    /// The words before the arguments of `replay`, if they are not this program and that subcommand.
    pub(crate) replay_command: Option<String>,
    /// The date of the seeds, without which a command would run others.
    pub date: Option<Date>,
}

impl Output {
    /// Returns the output of the calling test, whose thread the test runner names after it.
    pub(crate) fn of_current_test() -> Self {
        let test = std::thread::current().name().filter(|name| *name != "main").map(String::from);
        Self {
            test,
            directory: None,
            is_command_line: false,
            prints_progress: false,
            is_fuzzer: false,
            replay_command: None,
            date: None,
        }
    }

    fn name(&self) -> String {
        self.test.as_deref().unwrap_or("main").replace(|c: char| !c.is_alphanumeric(), "_")
    }

    /// Returns the directory of the scenarios that every run replays.
    pub(crate) fn regressions(&self) -> PathBuf {
        let package = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
        self.directory
            .clone()
            .unwrap_or_else(|| package.join("tests/regressions").join(self.name()))
    }

    /// Returns the directory for files that are not kept: under the target directory that holds this program, if any.
    pub fn scratch(&self) -> PathBuf {
        let program = env::current_exe().unwrap_or_default();
        let target = program.ancestors().find(|dir| dir.join("CACHEDIR.TAG").exists());
        let default = || target.unwrap_or(Path::new("target")).join("harness").join(self.name());
        self.directory.clone().unwrap_or_else(default)
    }

    /// Returns the file that keeps the failure of a seed, or else the best scenario so far, until shrinking ends.
    pub(crate) fn checkpoint(&self, seed: Option<u64>) -> PathBuf {
        let name = seed.map_or_else(|| "shrinking.ron".into(), |seed| format!("seed-{seed}.ron"));
        self.scratch().join("progress").join(name)
    }

    /// Saves a plan as the [checkpoint](Self::checkpoint) of a seed, or of shrinking, and returns the path.
    pub fn save_checkpoint(&self, seed: Option<u64>, plan: &Plan) -> Result<PathBuf, Box<Failure>> {
        create_failure_directory(&self.scratch())?;
        let path = self.checkpoint(seed);
        write(&path, &plan.text()).map(|()| path)
    }

    pub(crate) fn remove_checkpoint(&self, seed: Option<u64>) {
        // The directory stays if it has other files.
        let path = self.checkpoint(seed);
        let _ = fs::remove_file(&path);
        let _ = path.parent().map(fs::remove_dir);
    }

    /// Removes the checkpoints that killed commands have left before a time. Later ones may belong to a running command.
    pub(crate) fn remove_stale_checkpoints(&self, before: SystemTime) {
        let shrinking = self.checkpoint(None);
        let Some(directory) = shrinking.parent() else { return };

        for path in
            fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path())
        {
            let stem = path.file_stem().unwrap_or_default().to_string_lossy();
            let seed = stem.strip_prefix("seed-").and_then(|number| number.parse().ok());
            let modified = path.metadata().and_then(|metadata| metadata.modified());
            if path == self.checkpoint(seed) && modified.is_ok_and(|time| time < before) {
                self.remove_checkpoint(seed);
            }
        }
    }

    /// Returns the command that shrinks a scenario file, unless a program that wraps the command line hides it.
    pub(crate) fn shrink_command(&self, scenario: &Path) -> Option<String> {
        let replay = self.command(SCENARIO_VARIABLE, &scenario.to_string_lossy(), "replay");
        let (program, arguments) = replay.split_once(" replay ")?;
        Some(format!("{program} shrink {arguments}"))
    }

    /// Returns the command that runs one seed.
    pub(crate) fn seed_command(&self, seed: u64) -> String {
        let command = self.command(SEED_VARIABLE, &seed.to_string(), "replay --seed");
        match self.date {
            Some(date) if !self.is_command_line && self.replay_command.is_none() => {
                format!("{DATE_VARIABLE}={date} {command}")
            }
            Some(date) => format!("{command} --date {date}"),
            None => command,
        }
    }

    /// Returns the command that runs this test or program with an environment variable, or with `arguments`.
    pub(crate) fn command(&self, variable: &str, value: &str, arguments: &str) -> String {
        let program = text::shell_word(env::args().next().unwrap_or_default().as_ref());
        let package =
            env::var("CARGO_PKG_NAME").map(|name| format!(" -p {name}")).unwrap_or_default();
        let value = text::shell_word(value.as_ref());

        if let Some((command, flags)) =
            self.replay_command.as_ref().zip(arguments.strip_prefix("replay"))
        {
            return format!("{command}{flags} {value}");
        }

        match (&self.test, self.is_command_line) {
            _ if self.is_fuzzer => format!("{variable}={value} cargo test"),
            (_, true) => format!("{program} {arguments} {value}"),
            (Some(test), false) => {
                format!("{variable}={value} cargo test{package} {test} -- --exact")
            }
            (None, false) => format!("{variable}={value} {program}"),
        }
    }

    /// Saves a failing scenario in `directory`, under a name that its text determines, and returns the path.
    pub(crate) fn save(
        &self,
        scenario: &Plan,
        violation: &Violation,
        directory: &Path,
    ) -> Result<PathBuf, Box<Failure>> {
        // The finding matters more than the file, so an error names it too.
        let unsaved = |cause: &str| {
            Failure::new(violation.property, format!("{}\nAlso {cause}", violation.what))
        };
        for operation in &scenario.operations {
            ron::to_string(&operation.action).map_err(|error| {
                unsaved(&format!(
                    "no scenario was saved, because RON cannot write {:?}: {error}",
                    operation.action
                ))
            })?;
        }

        let text = scenario.text();
        let property = violation.property.replace(|c: char| !c.is_alphanumeric(), "-");
        let hash = xxhash_rust::xxh3::xxh3_64(text.as_bytes()) as u32;
        let path = directory.join(format!("{property}-{hash:08x}.ron"));
        let written = create_failure_directory(directory).and_then(|()| write(&path, &text));
        written.map_err(|error| unsaved(&error.violation.what))?;
        Ok(path)
    }

    /// Returns the story of a run of the file `path`. If the run has failed, also writes its report.
    pub fn report(
        &self,
        scenario: &Plan,
        verdict: &Verdict<Adapter>,
        path: &Path,
    ) -> Result<String, Box<Failure>> {
        let story = story_of(scenario, verdict, Some(path));
        let Some(violation) = verdict.violation.clone() else { return Ok(story) };

        // A report that cannot be written is left out, so that it does not hide the failure.
        let html = self.scratch().join(path.file_name().unwrap_or_default()).with_extension("html");
        let is_written = create_failure_directory(&self.scratch()).is_ok()
            && write(&html, &timeline::html::<Adapter>(scenario, verdict)).is_ok();

        // A relative path also works in another checkout, but a test runs in the directory of its package.
        let absolute = std::path::absolute(path).unwrap_or_else(|_| path.into());
        let named = if self.is_command_line { path } else { &absolute };
        let replay = self.command(SCENARIO_VARIABLE, &named.to_string_lossy(), "replay");
        Err(Box::new(Failure {
            violation,
            seed: None,
            story: Some(story),
            scenario: Some(absolute),
            report: is_written.then_some(html),
            replay: Some(replay),
            others: Vec::new(),
            failed_seeds: 0,
            swept_seeds: 0,
        }))
    }
}

/// Formats the story of a run, whose scenario may come from a file.
pub(crate) fn story_of(scenario: &Plan, verdict: &Verdict<Adapter>, file: Option<&Path>) -> String {
    let width = story_width(scenario);
    let mut story = match file {
        Some(file) => story_of_file(file, scenario, verdict, width),
        None => story(scenario, verdict, width),
    };

    let mut differences = file.map(|_| drift::differences(scenario, verdict)).unwrap_or_default();
    differences.extend(drift::changed_programs(scenario));
    for remark in drift::summarized(differences) {
        story += &text::wrapped(&remark, width, 2);
    }
    story
}

pub(crate) fn story_width(scenario: &Plan) -> usize {
    match scenario.cluster.checks.run_settings().story_style {
        StoryStyle::Events => text::width(),
        // Its lines are long, and a file or a pipe has no edge.
        StoryStyle::Causes => text::width_or(timeline::STORY_WIDTH),
    }
}

/// Creates a directory for failures and their pages, unless it exists.
pub(crate) fn create_failure_directory(path: &Path) -> Result<(), Box<Failure>> {
    if path.exists() {
        return Ok(());
    }
    ignore_pages(path)
        .map_err(|error| invalid(format!("failed to write {}: {error}", path.display())))
}

/// Writes a file, creating its directory.
pub fn write(path: &Path, text: &(impl AsRef<[u8]> + ?Sized)) -> Result<(), Box<Failure>> {
    let written =
        path.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::write(path, text));
    written.map_err(|error| {
        Failure::new(CONFIGURATION, format!("failed to write {}: {error}", path.display()))
    })
}

/// Reads the text of a scenario file.
pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let mut text = String::new();
    fs::File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_string(&mut text)?;
    if text.len() as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other(format!(
            "a scenario file has at most {MAX_FILE_BYTES} bytes"
        )));
    }
    Ok(text.trim_start_matches('\u{feff}').into())
}

/// Reads a scenario file, and gives it the test's checks.
pub(crate) fn read(path: &Path, checks: &Checks) -> Result<Plan, Box<Failure>> {
    let invalid = |error: &dyn fmt::Display| {
        Failure::new(CONFIGURATION, format!("{}: {error}", path.display()))
    };

    let text = &read_text(path).map_err(|error| invalid(&error))?;
    let mut plan = scenario::parse(text, checks).map_err(|error| invalid(&error))?;
    if !plan.operations.is_empty() && !checks.has_clients() {
        return Err(invalid(
            &"the scenario has requests, but this test has no workload; replay it with the test that saved it",
        ));
    }
    futility::check_handwritten(&plan, text).map_err(|error| invalid(&error))?;

    plan.cluster.host_reads = plan.extension.saved_run.is_some().then(HostReads::default);
    Ok(plan)
}
