//! The run of a shard that a time budget or a signal may end, and that another process may continue.
//!
//! The shard's own file holds its progress: the sums of its finished seeds, and which seeds those are. The sums do not
//! depend on the order of the seeds, so a shard that continues gets the result of one that was never interrupted.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Mutex, atomic::AtomicBool},
    time::{Duration, Instant},
};

use super::{
    error::ShardError,
    file,
    format::{Contents, Header, Identity, Remainder},
    part::Shard,
};
use crate::{
    explore::sweep::{Control, OnSignal, Reruns, Sweep, SweepResult, SweepState, controlled_sweep},
    run::{Verdict, property::HasProperties},
    util::interrupt::Signal,
};

/// The least time between two saves of the progress.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// On a slow volume, the time between two saves is this multiple of the time that one takes.
const SAVE_PAUSE_FACTOR: u32 = 20;

/// The way in which a shard has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ShardEnd {
    /// It has nothing left to run.
    Complete,
    /// Its time budget is spent. A merge accepts it.
    OutOfTime,
    /// A signal has stopped it. A merge refuses it until it has continued.
    Interrupted(Signal),
}

/// A shard, with its file and its progress so far.
pub struct ShardRun {
    path: PathBuf,
    header: Header,
    part: Sweep,
    pub time_limit: Option<Duration>,
    pub earlier: SweepState,
    /// The end that an earlier process has recorded.
    earlier_end: Option<ShardEnd>,
    /// The earliest time of the next save, if it saves as it goes.
    next_save: Option<Mutex<Instant>>,
}

impl ShardRun {
    /// Prepares `shard` of the sweep `whole`, whose file is `path`. It starts no seed once it has run for `time_limit`,
    /// summed over all its processes.
    ///
    /// # Errors
    ///
    /// The file cannot be written.
    pub fn new(
        path: &Path,
        shard: Shard,
        whole: &Sweep,
        identity: &Identity,
        time_limit: Option<Duration>,
    ) -> Result<Self, ShardError> {
        file::prepare(path)?;
        Ok(Self {
            path: path.into(),
            header: Header::new(shard, whole, identity),
            part: shard.of(whole),
            time_limit,
            earlier: SweepState::default(),
            earlier_end: None,
            next_save: None,
        })
    }

    /// Continues from the file, if there is one, and saves the progress there from now on.
    ///
    /// # Errors
    ///
    /// The file is unreadable or damaged, or comes from another shard, sweep or build.
    pub fn resume(self) -> Result<Self, ShardError> {
        self.resume_ignoring(&[])
    }

    /// Like [`Self::resume`], for a caller that does not know some settings of its identity yet.
    pub fn resume_ignoring(mut self, unknown: &[&str]) -> Result<Self, ShardError> {
        self.next_save = Some(Mutex::new(Instant::now()));
        if !fs::metadata(&self.path).is_ok_and(|metadata| metadata.len() > 0) {
            return Ok(self);
        }

        let mut contents = Contents::decode(&self.path, &file::read_file(&self.path)?)?;
        let theirs = &mut contents.header;
        theirs.identity.settings.retain(|name, _| !unknown.contains(&name.as_str()));
        let other_shard = (theirs.shard != self.header.shard)
            .then(|| format!("it holds shard {}, and not {}", theirs.shard, self.header.shard));
        if let Some(difference) = other_shard.or_else(|| theirs.difference(&self.header)) {
            return Err(ShardError::NotResumable { path: self.path, difference });
        }

        let remainder = contents.remainder.take();
        self.earlier.swept = contents.into_swept().map_err(|reason| ShardError::Damaged {
            path: self.path.clone(),
            reason: reason.into(),
        })?;

        match remainder {
            None => self.earlier_end = Some(ShardEnd::Complete),
            Some(Remainder { finished, is_out_of_time }) => {
                // A larger budget continues a shard that has spent its first.
                let is_spent =
                    self.time_limit.is_some_and(|limit| self.earlier.swept.wall >= limit);
                self.earlier_end = (is_out_of_time && is_spent).then_some(ShardEnd::OutOfTime);
                self.earlier.finished = finished;
            }
        }
        Ok(self)
    }

    /// Returns the shard's seeds.
    pub fn part(&self) -> &Sweep {
        &self.part
    }

    /// Returns the result of a shard that an earlier process has finished. Such a shard must not run again.
    pub fn finished(&self) -> Option<(SweepResult, ShardEnd)> {
        self.earlier_end.map(|end| (self.earlier.swept.clone(), end))
    }

    /// Runs the remaining seeds as [`sweep`](crate::low_level::sweep::sweep) does, and writes the file.
    ///
    /// # Errors
    ///
    /// The file or a log cannot be written.
    pub fn sweep<S: HasProperties>(
        &self,
        run: impl Fn(u64, bool) -> Verdict<S> + Sync,
        progress: impl Fn(u64) + Sync,
    ) -> io::Result<(SweepResult, ShardEnd)> {
        let control = Control {
            is_abandoned: &AtomicBool::new(false),
            time_limit: self.time_limit,
            reruns: Reruns::BySweep,
            on_signal: OnSignal::FinishSeeds,
            earlier: &self.earlier,
            on_seed: &|state, _| {
                progress(state.swept.seeds);
                self.save_if_due(state)
            },
        };
        let state = controlled_sweep(&self.part, &[&run], &control)?;
        self.end(state).map_err(io::Error::other)
    }

    /// Saves the progress, if the shard does so as it goes and has not just done it.
    pub fn save_if_due(&self, state: &SweepState) -> io::Result<()> {
        let Some(next_save) = &self.next_save else { return Ok(()) };
        let mut next_save = next_save.lock().expect("lock is not poisoned");
        let began = Instant::now();
        if began < *next_save {
            return Ok(());
        }

        let remainder = Remainder { finished: state.finished.clone(), is_out_of_time: false };
        self.write(&state.swept, Some(remainder)).map_err(io::Error::other)?;
        *next_save = began + SAVE_INTERVAL.max(SAVE_PAUSE_FACTOR * began.elapsed());
        Ok(())
    }

    /// Writes the file of a shard whose sweep has returned.
    pub fn end(&self, state: SweepState) -> Result<(SweepResult, ShardEnd), ShardError> {
        let SweepState { swept, finished, interrupted_by } = state;
        let has_stopped = self.part.stop_at_first && !swept.failed.is_empty();
        let end = match interrupted_by {
            Some(signal) => ShardEnd::Interrupted(signal),
            None if swept.seeds == self.part.seeds || has_stopped => ShardEnd::Complete,
            None => ShardEnd::OutOfTime,
        };

        let remainder = (end != ShardEnd::Complete)
            .then_some(Remainder { finished, is_out_of_time: end == ShardEnd::OutOfTime });
        self.write(&swept, remainder)?;

        // The successor of an interrupted process may already be writing.
        if interrupted_by.is_none() {
            file::remove_leftovers(&self.path);
        }
        Ok((swept, end))
    }

    fn write(&self, swept: &SweepResult, remainder: Option<Remainder>) -> Result<(), ShardError> {
        let mut contents = Contents::new(self.header.clone(), swept);
        contents.remainder = remainder;
        file::write_file(&self.path, &contents.encode())
    }
}
