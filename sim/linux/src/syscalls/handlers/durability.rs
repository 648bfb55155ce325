//! The calls that wait for the disk.

use std::ops::Range;

use libc::S_IFIFO;
use nix::errno::Errno;

use crate::{
    abi::Fd,
    kernel::{
        fs::location::OwnFile,
        routines::call::{OK, Outcome, value},
        state::Kernel,
        threads::thread::Wait,
    },
};

/// How often a thread polls whether a stalled disk has recovered.
const STALL_POLL_NS: u64 = 10_000_000;

pub(crate) fn fsync(kernel: &mut Kernel, fd: Fd) -> Outcome {
    let description = kernel.description(fd)?;
    match description.own_file() {
        Some(file) => sync_files(kernel, &[(file, None)], 0),
        None if description.file().read_only_path().is_some()
            && description.file().is_seekable() =>
        {
            OK
        }
        None => Err(Errno::EINVAL),
    }
}

pub(crate) fn sync(kernel: &mut Kernel) -> Outcome {
    wait_for_disk(kernel, 0, |kernel| {
        let volume = kernel.namespace.data().clone();
        let mut paths = vec![String::new()];

        // A walk through a container would take in all of its image.
        let is_walked = kernel.namespace.mounts().is_none();
        if !is_walked {
            kernel.page_cache.flush_all();
            paths = volume.unsynced_paths();
        }

        while let Some(path) = paths.pop() {
            let prefix = if path.is_empty() { "" } else { "/" };
            let entries =
                if is_walked { volume.list(&path).unwrap_or_default() } else { Vec::new() };
            paths.extend(entries.into_iter().map(|(name, _)| format!("{path}{prefix}{name}")));

            let file = kernel.namespace.data_path(path).open()?;
            kernel.recorder.check_change(kernel.page_cache.sync(&file, None))?;
        }

        for file in kernel.namespace.unsynced_shared_paths() {
            kernel.recorder.check_change(kernel.page_cache.sync(&file.open()?, None))?;
        }
        Ok(())
    })
}

pub(crate) fn syncfs(kernel: &mut Kernel, fd: Fd) -> Outcome {
    let file = kernel.description(fd)?.own_file();
    if file.is_some_and(|file| file.key.mount.is_on_disk()) { sync(kernel) } else { OK }
}

/// Handles the calls that only tune the page cache. Even `sync_file_range` promises no durability.
pub(crate) fn advise(kernel: &mut Kernel, fd: Fd) -> Outcome {
    if kernel.description(fd)?.status()?.kind() == S_IFIFO { Err(Errno::ESPIPE) } else { OK }
}

/// Makes files or ranges of them durable, and ends the call with `result`. A temporary file does not survive a power
/// failure, so it needs no wait.
pub(super) fn sync_files(
    kernel: &mut Kernel,
    parts: &[(OwnFile, Option<Range<u64>>)],
    result: usize,
) -> Outcome {
    let on_disk = || parts.iter().filter(|(file, _)| file.key.mount.is_on_disk());
    if on_disk().next().is_none() {
        return value(result);
    }

    kernel.hold_first_argument();
    wait_for_disk(kernel, result, |kernel| {
        for (file, range) in on_disk() {
            kernel.recorder.check_change(kernel.page_cache.sync(file, range.as_ref()))?;
        }
        Ok(())
    })
}

/// Waits for the disk, while other threads run, and returns `result`. `sync` takes effect at the start or at the end of
/// the wait, so a write during it may be missed.
fn wait_for_disk(
    kernel: &mut Kernel,
    result: usize,
    sync: impl FnOnce(&mut Kernel) -> Result<(), Errno>,
) -> Outcome {
    // The first attempt always parks. A later one comes after the latency, and ends the call unless the disk is stalled.
    let volume = kernel.namespace.data().clone();
    let is_waiting = kernel.progress().parked.is_some();
    let is_complete = is_waiting && !volume.is_stalled();

    // The seed chooses between the first attempt and the last, and `is_synced` keeps it from being both.
    let is_due = is_complete || !is_waiting && volume.fsync_takes_effect_early();
    if is_due && !std::mem::replace(&mut kernel.progress().is_synced, true) {
        sync(kernel)?;
    }
    if is_complete {
        return value(result);
    }

    // Each wait needs a new deadline, and a timeout above zero. Otherwise `wait` would end the call at once.
    let latency = if is_waiting { STALL_POLL_NS } else { volume.fsync_latency().as_nanos() as u64 };
    kernel.progress().deadline = None;
    kernel.wait(Wait::Disk, Some(latency.max(1)), OK)
}
