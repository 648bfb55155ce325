//! The routines with which a search follows the single tests of a command.

use std::{io, ops::Range, time::Duration};

use harness::guest::{InodeKind, ROOT};

use crate::{
    abi::{ClockKind, Id},
    kernel::{fs::location::Location, state::Kernel},
    races::watch::Watch,
    supervision::watch::{SUPPORT_DIRECTORY, Span, Usage},
};

/// The total size of the files of a report.
const MAX_REPORT_MEBIBYTES: u64 = 64;

impl Kernel {
    /// Begins to watch a command that has not run yet, and gives it the files of its runner.
    pub(crate) fn begin_watch(&mut self, files: &[(&str, Vec<u8>)]) -> io::Result<()> {
        self.watch = Some(Watch::default());
        self.recorder.is_unbuffered = true;

        let Location::Own(directory) = self.namespace.location_of(SUPPORT_DIRECTORY) else {
            return Err(io::Error::other("it is not one of the node's own directories"));
        };
        directory.volume.install(&format!("{}/", directory.path), &[])?;
        directory.volume.open(&directory.path)?.set_mode(0o777)?;
        for (name, bytes) in files {
            directory.volume.install(&format!("{}/{name}", directory.path), bytes)?;
        }
        Ok(())
    }

    /// Starts the counts of a test, and gives it random numbers that do not depend on the tests before it.
    pub(crate) fn begin_test(&mut self, entropy: u64) {
        self.entropy.reseed(entropy);
        self.threads.stalls.odds.begin_test();
        self.threads.stalls.lines.begin_test();
        self.threads.expire_times();
        self.recorder.forget_causes();
        self.watch.as_mut().expect("the run is watched").is_in_test = true;
    }

    /// Notes that no test runs any more. A late thread goes on.
    pub(crate) fn end_tests(&mut self) {
        self.delay_threads(None);
        self.recorder.forget_causes();
        self.watch.as_mut().expect("the run is watched").is_in_test = false;
    }

    pub(crate) fn usage(&self) -> Usage {
        let activity = self.threads.activity();
        Usage {
            uptime: Duration::from_nanos(self.clock.now()),
            busy: Duration::from_nanos(activity.cpu_time),
            threads: (self.threads.last_id() - self.threads.first_id()).into(),
            calls: self.threads.calls(),
            waits: activity.waits,
            live_threads: self.threads.count(),
            random_draws: self.entropy.draws(),
        }
    }

    /// Notes the reads of the wall clock that the current process has made through its vDSO.
    pub(crate) fn note_wall_reads(&mut self) {
        let Some(watch) = self.watch.as_mut().filter(|watch| watch.wants_wall_reads()) else {
            return;
        };

        for (clock, uptime) in self.threads.thread().tracee.clock_reads() {
            if matches!(ClockKind::of(clock.into()), Ok(ClockKind::Wall)) {
                watch.note_wall_read(uptime);
            }
        }
    }

    /// Adds to the timeline of a traced run.
    pub(crate) fn note_span(&mut self, thread: Id, uptimes: Range<u64>, is_stall: bool) {
        if !self.recorder.traces()
            || self.watch.is_none()
            || self.threads.find_thread(thread).is_none()
        {
            return;
        }

        let span = Span {
            thread,
            label: self.thread_label(thread),
            start: Duration::from_nanos(uptimes.start),
            end: Duration::from_nanos(uptimes.end),
            is_stall,
        };
        self.watch.as_mut().expect("the run is watched").note_span(span);
    }

    /// Reads a file that the command has written, or the XML files in such a directory. A relative path starts at `directory`.
    pub(crate) fn read_report(
        &self,
        directory: Option<&str>,
        path: &str,
    ) -> io::Result<Vec<Vec<u8>>> {
        let start = if path.starts_with('/') { "" } else { directory.unwrap_or(ROOT) };
        let mut parts = Vec::new();
        for part in start.split('/').chain(path.split('/')) {
            match part {
                "" | "." => {}
                ".." => _ = parts.pop(),
                _ => parts.push(part),
            }
        }

        // A file of the host is the report of an earlier run outside the simulation.
        let own = match self.namespace.location_of(&format!("/{}", parts.join("/"))) {
            Location::Own(own) => own,
            Location::Host(path) => self.namespace.changes_within(&path),
            Location::System(_) => return Err(io::ErrorKind::NotFound.into()),
        };
        let mut paths = vec![own.path.clone()];
        if own.volume.status(&own.path)?.kind == InodeKind::Directory {
            let names = own.volume.list(&own.path)?.into_iter().map(|(name, _)| name);
            paths = names
                .filter(|name| name.ends_with(".xml"))
                .map(|name| format!("{}/{name}", own.path))
                .collect();
        }

        let mut files = Vec::new();
        let mut total = 0;
        for path in paths {
            let file = own.volume.open(&path)?;
            total += file.length()?;
            if total > MAX_REPORT_MEBIBYTES << 20 {
                return Err(io::Error::other(format!(
                    "it has more than {MAX_REPORT_MEBIBYTES} MiB"
                )));
            }

            let mut bytes = vec![0; file.length()? as usize];
            file.read_at(0, &mut bytes)?;
            files.push(bytes);
        }
        Ok(files)
    }
}
