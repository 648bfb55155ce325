//! The builder of a search.

use std::{path::Path, time::Duration};

use harness::Date;

use super::{
    options::{Meter, Options},
    report::Report,
    search::phases::search,
};
use crate::exec::{Error, target::Target};

/// A search for the flaky tests that a command runs in the current directory.
#[derive(Clone, Debug)]
#[must_use = "a search does nothing until it is run"]
pub struct Search(Options);

impl Search {
    /// Describes the search of a command, such as `["pytest", "tests"]`. The project's files imply one that is empty.
    pub fn new(command: impl IntoIterator<Item: Into<String>>) -> Self {
        let command = command.into_iter().map(Into::into).collect();
        Self(Options::new(Target { command, ..Target::default() }))
    }

    /// Sets a variable. The tests inherit none.
    pub fn env(mut self, name: &str, value: &str) -> Self {
        self.0.target.env.push(format!("{name}={value}"));
        self
    }

    /// Sets the real time after which no run starts. Default: two minutes, unless there is a number of seeds.
    pub fn time(mut self, limit: Duration) -> Self {
        self.0.time = Some(limit);
        self
    }

    /// Sets the number of runs with disturbances. Without a time, they are the same in each search on one date.
    pub fn seeds(mut self, count: u64) -> Self {
        self.0.seeds = Some(count);
        self
    }

    /// Sets the day on which the clock starts. Default: the date in `ORRERY_SIM_DATE`, or tomorrow.
    pub fn date(mut self, date: Date) -> Self {
        self.0.date = Some(date);
        self
    }

    /// Sets the longest time by which a thread is late, at most ten minutes. Default: two seconds.
    pub fn max_delay(mut self, limit: Duration) -> Self {
        self.0.max_delay = limit;
        self
    }

    /// Restricts it to the test with this name, or else to those whose names contain it.
    pub fn test(mut self, name: impl Into<String>) -> Self {
        self.0.test = Some(name.into());
        self
    }

    /// Replays the failures in this directory first, and saves new ones there. Default: none is read or written.
    pub fn directory(mut self, path: impl AsRef<Path>) -> Self {
        self.0.directory = Some(path.as_ref().into());
        self
    }

    /// Runs it, and prints nothing but the output of a build.
    ///
    /// # Errors
    ///
    /// Fails if the tests cannot be built or started, if there is none, or if a saved failure is invalid.
    pub fn run(&self) -> Result<Report, Error> {
        search(&self.0, &|_| {}, &Meter::default()).map_err(Error)
    }
}
