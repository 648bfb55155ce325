//! The report of a search's failure: the stalls that it needs, and the commands that repeat it.

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use harness::{Date, interrupt, low_level::text::count};
use sim_image::text::shell_word;

use super::{
    arguments::Exec,
    printer::{Printer, details},
};
use crate::{
    cli::remark::remark,
    exec::{Ending, project::SAVE_DIRECTORY, schedule::Schedule},
    search::{
        failed_seed::{DEFAULT_SHRINK_TIME, FailedSeed},
        sweep::Sweep,
    },
};

pub(super) struct SeedReport<'a> {
    pub(super) arguments: &'a Exec,
    pub(super) sweep: &'a Sweep,
    pub(super) failure: &'a FailedSeed,
    /// Whether it is of tests that no seed has passed.
    pub(super) may_always_fail: bool,
}

impl SeedReport<'_> {
    /// Returns the schedule to which the failure has shrunk, if it has.
    pub(super) fn print(&self) -> Option<Schedule> {
        let FailedSeed { program, schedule, record } = self.failure;
        let seed = schedule.seed;
        let ending = &record.facts.ending;
        let place = program.name.as_ref().map(|name| format!(" in {name}")).unwrap_or_default();
        remark(&format!("seed {seed} failed{place}: {ending}"));
        remark(&format!("its clock started at {}", Date::describe_start(schedule.date, seed)));

        // Each run of a command that spins takes as long as the limit on that allows.
        let time = self.arguments.shrink_time.unwrap_or(DEFAULT_SHRINK_TIME);
        let can_shrink = !time.is_zero() && !matches!(ending, Ending::Spinning(_));
        let shrunk = if can_shrink { self.shrink(time) } else { None };
        let saved = shrunk.as_ref().and_then(|schedule| self.save(schedule));
        let needs_stalls = shrunk.as_ref().is_some_and(|schedule| !schedule.stalls().is_empty());
        if self.may_always_fail && !needs_stalls {
            remark(
                "no seed has passed, so this need not be a race: check that the tests pass without orrery-sim",
            );
        }

        let source = seed_flags(seed, self.sweep.date);
        if let Some(signal) = interrupt::received() {
            let flags = format!("{source} --seeds 1{}", search_flags(self.arguments));
            let command = self.repeating_command(&flags);
            remark(&format!("interrupted by {signal}; shrink it again with: {command}"));
        }

        let source = format!("{source}{}", stall_flags(self.arguments));
        if !self.arguments.debugger.is_wanted() {
            let flags = format!("--gdb {}", saved.as_ref().unwrap_or(&source));
            remark(&format!("debug it with: {}", self.repeating_command(&flags)));
        }
        self.print_repetition();
        shrunk
    }

    pub(super) fn print_repetition(&self) {
        let seed = seed_flags(self.failure.schedule.seed, self.sweep.date);
        let source = format!("{seed}{}", stall_flags(self.arguments));
        remark(&format!("repeat it with: {}", self.repeating_command(&source)));
    }

    fn shrink(&self, time: Duration) -> Option<Schedule> {
        let mut printer = Printer::new(false, false);
        let mut progress =
            |left| printer.progress(|| format!("shrinking: {} left", count(left, "stall")));

        let Some(race) =
            self.failure.shrink(&self.sweep.input, self.sweep.jobs, time, &mut progress)
        else {
            remark(
                "a list of its stalls does not repeat the failure, so try the seed again, also with --no-breakpoints",
            );
            return None;
        };
        remark(&race.summary());
        details(&race.lines);
        Some(race.schedule)
    }

    /// Saves the stalls to which the seed has shrunk, if there are any, and prints the command that runs them. Returns its flag.
    fn save(&self, schedule: &Schedule) -> Option<String> {
        if schedule.stalls().is_empty() {
            return None;
        }

        let path = path_of_stalls(schedule);

        // An earlier search may have shrunk the same seed further.
        let is_shorter = |saved: Schedule| saved.stalls().len() < schedule.stalls().len();
        if interrupt::received().is_some() && Schedule::read(&path).is_ok_and(is_shorter) {
            remark(&format!("{} already has fewer stalls, and is kept", path.display()));
            return None;
        }

        match create_tagged_directory(SAVE_DIRECTORY.as_ref())
            .and_then(|()| fs::write(&path, schedule.text()))
        {
            Ok(()) => {
                let source = format!("--stalls {}", path.display());
                remark(&format!("run only these with: {}", self.repeating_command(&source)));
                Some(source)
            }
            Err(error) => {
                remark(&format!("cannot save them as {}: {error}", path.display()));
                None
            }
        }
    }

    /// Returns the command that runs the same program once. `source` has the flags that choose the run.
    fn repeating_command(&self, source: &str) -> String {
        command_with(self.arguments, self.failure.program.name.as_deref(), source)
    }
}

/// Chooses the file for a schedule. One of another date stays, because an earlier search has printed a command that runs it.
fn path_of_stalls(schedule: &Schedule) -> PathBuf {
    let seed = schedule.seed;
    let date = schedule.date.expect("a search has a date");
    let path_of =
        |suffix: &str| Path::new(SAVE_DIRECTORY).join(format!("seed-{seed}{suffix}.toml"));
    let is_taken =
        |path: &Path| Schedule::read(path).is_ok_and(|saved| saved.date != schedule.date);

    // A user may have edited the date in a file whose name has it.
    let mut path = path_of("");
    let mut attempts = 0;
    while is_taken(&path) {
        attempts += 1;
        let number = if attempts == 1 { String::new() } else { format!("-{attempts}") };
        path = path_of(&format!("-{date}{number}"));
    }
    path
}

/// Returns the flags that choose a seed, on any day.
pub(super) fn seed_flags(seed: u64, date: Date) -> String {
    format!("--seed {seed} --date {date}")
}

/// Returns the flags that another search needs beside its seeds and its time, each after a space.
pub(super) fn search_flags(arguments: &Exec) -> String {
    let mut flags = String::new();
    flags.extend(arguments.jobs.map(|jobs| format!(" --jobs {jobs}")));
    flags
        .extend(arguments.shrink_time.map(|time| format!(" --shrink-time {}ms", time.as_millis())));
    flags.extend(arguments.cores.iter().map(|path| format!(" --cores {}", shell_word(path))));
    flags + &stall_flags(arguments)
}

/// Returns the flags that change the stalls of a seed, each after a space.
fn stall_flags(arguments: &Exec) -> String {
    let mut flags = String::new();
    flags.extend(arguments.max_delay.map(|time| format!(" --max-delay {}ms", time.as_millis())));
    flags.extend(arguments.machine.no_breakpoints.then_some(" --no-breakpoints"));
    flags
}

/// Returns the command that runs the same programs, or `only` one of them. `source` has the flags that choose the runs.
pub(super) fn command_with(arguments: &Exec, only: Option<&str>, source: &str) -> String {
    let only =
        only.map(|name| format!(" --only {}", shell_word(name.as_ref()))).unwrap_or_default();
    format!("orrery-sim exec {source}{only} {}", arguments.target().shell_words())
}

/// Creates a directory if it is missing, with the tag that keeps later runs from copying it.
pub(super) fn create_tagged_directory(directory: &Path) -> io::Result<()> {
    if directory.is_dir() {
        return Ok(());
    }

    fs::create_dir_all(directory)?;
    fs::write(directory.join("CACHEDIR.TAG"), "Signature: 8a477f597d28d172789f06886806bc55\n")
}
