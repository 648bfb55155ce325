//! The choices that decide a command's clocks and the order of its threads, and the file that saves them.

use std::{path::Path, time::Duration};

use harness::{
    Date,
    low_level::text::{count, one_line},
};
use serde::{Deserialize, de::DeserializeOwned};
use sim_image::text::{date::TomlDate, file, file_name};
use sim_linux::supervision::{
    CORES,
    stall::{Delay, DelayKind, Moments, Stall, Stalling},
};

/// One seed in this many keeps the timing of an idle machine. The default one is among them.
const IDLE_INTERVAL: u64 = 8;
/// One seed in this many has a late thread instead of short stalls. One such run finds a wait far more often than one run finds a race.
const LATE_INTERVAL: u64 = 16;
/// One seed in this many leaves Python and Java untraced, so that stalls also reach their runtimes and their native extensions.
pub(crate) const UNTRACED_INTERVAL: u64 = 7;
/// The longest time by which a thread is late, unless the user sets another. rr's chaos mode starves a thread for as long.
pub(crate) const DEFAULT_MAX_DELAY: Duration = Duration::from_secs(2);
/// Consecutive seeds take turns among these. A runtime such as Go's runs as many tasks at once.
const CORE_COUNTS: [u64; 5] = [CORES, CORES, 4, CORES, 8];
/// The number of stalls that a run or a file lists.
pub(crate) const MAX_STALLS: usize = 10_000;
const MAX_FILE_MEBIBYTES: u64 = 4;

#[derive(Clone)]
pub struct Schedule {
    pub(crate) seed: u64,
    /// Only a file may have none.
    pub(crate) date: Option<Date>,
    pub(crate) stalling: Stalling,
    pub(crate) delay: Option<Delay>,
    /// Whether Python and Java report their source lines.
    pub(crate) traces_lines: bool,
}

/// The content of a file of stalls.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct StallsFile {
    seed: u64,
    date: Option<TomlDate>,
    #[serde(default)]
    lines: bool,
    stalls: Vec<String>,
}

impl Schedule {
    pub(crate) fn of_seed(seed: u64, date: Date, max_delay: Duration) -> Self {
        let is_late = seed % LATE_INTERVAL == LATE_INTERVAL - 1 && !max_delay.is_zero();
        let delay = is_late.then_some(Delay {
            kind: DelayKind::Late,
            max: max_delay,
            seed,
            moments: Moments::UNKNOWN,
        });

        let is_idle = seed.is_multiple_of(IDLE_INTERVAL) || is_late;
        let stalling = if is_idle { Stalling::Off } else { Stalling::Drawn };
        let traces_lines = !is_idle && seed % UNTRACED_INTERVAL != UNTRACED_INTERVAL - 1;
        Self { seed, date: Some(date), stalling, delay, traces_lines }
    }

    pub(crate) fn listed(seed: u64, date: Option<Date>, stalls: Vec<Stall>) -> Self {
        let traces_lines = stalls.iter().any(Stall::is_at_line);
        Self { seed, date, stalling: Stalling::Listed(stalls), delay: None, traces_lines }
    }

    /// Traces source lines, even if no stall is at one.
    pub(crate) fn with_lines(self, traces_lines: bool) -> Self {
        Self { traces_lines: self.traces_lines || traces_lines, ..self }
    }

    pub(super) fn cores(&self) -> u64 {
        CORE_COUNTS[(self.seed % CORE_COUNTS.len() as u64) as usize]
    }

    pub(crate) fn stalls(&self) -> &[Stall] {
        match &self.stalling {
            Stalling::Listed(stalls) => stalls,
            Stalling::Off | Stalling::Drawn => &[],
        }
    }

    /// Fails if a listed stall is not among those that have struck in its run. That run has then not tested what was saved.
    pub(crate) fn check_struck(&self, struck: &[Stall]) -> Result<(), String> {
        let has_struck = |listed: &&Stall| {
            let is_at =
                |stall: &Stall| stall.place == listed.place && stall.thread == listed.thread;
            struck.iter().any(|stall| is_at(stall) && listed.pass.includes(stall.pass.last()))
        };
        let listed = self.stalls();
        let Some(missed) = listed.iter().find(|stall| !has_struck(stall)) else { return Ok(()) };
        Err(format!(
            "{} of {} struck, and not `{missed}`; check the file, or search again if the program has changed",
            listed.iter().filter(has_struck).count(),
            count(listed.len(), "stall")
        ))
    }

    pub(crate) fn read(path: &Path) -> Result<Self, String> {
        let text = file::read(path, MAX_FILE_MEBIBYTES)?;
        Self::parse(&text).map_err(|cause| format!("{}: {cause}", file_name(path)))
    }

    pub fn parse(text: &str) -> Result<Self, String> {
        let saved: StallsFile = parse_toml(text)?;

        if saved.stalls.len() > MAX_STALLS {
            return Err(format!("it may list at most {MAX_STALLS} stalls"));
        }
        let stalls = saved.stalls.iter().map(|line| line.parse()).collect::<Result<_, String>>()?;
        Ok(Self::listed(saved.seed, saved.date.map(|date| date.0), stalls).with_lines(saved.lines))
    }

    /// Returns the text of its file.
    pub(crate) fn text(&self) -> String {
        let lines: String =
            self.stalls().iter().map(|stall| format!("    \"{stall}\",\n")).collect();
        let date = self.date.map(|date| format!("date = {date}\n")).unwrap_or_default();
        let traces = if self.traces_lines { "lines = true\n" } else { "" };
        format!("seed = {}\n{date}{traces}stalls = [\n{lines}]\n", self.seed)
    }
}

/// Parses the text of a saved failure. An error names its line.
pub(crate) fn parse_toml<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    toml::from_str(text).map_err(|error| {
        let line = file::line_at(text, error.span().map_or(0, |span| span.start));
        format!("line {line}: {}", one_line(error.message()))
    })
}
