//! The files of a core on the host.

use std::{
    fs::{
        File, {self},
    },
    io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use tempfile::NamedTempFile;

use super::{
    elf::{check_size, write_elf},
    mappings::{is_host_file, list_mappings},
    notes::{CoreProcess, CoreThread, Notes},
};
use crate::{abi::Id, platform::live_thread::LiveThread, supervision::CoreFile};

const EXECUTABLE_EXTENSION: &str = "exe";

/// Writes the core of a process, given all its threads. A failure leaves no incomplete file.
pub(in crate::platform) fn write_core(
    prefix: &Path,
    process: &CoreProcess<'_>,
    threads: &[CoreThread<'_, LiveThread>],
) -> Result<CoreFile, String> {
    let id = process.ids.own;
    let path = free_path(prefix, id);
    match write_files(&path, process, threads) {
        Ok(executable) => Ok(CoreFile { path, executable }),
        Err(error) => Err(format!("no core of process {id} was written to {path:?}: {error}")),
    }
}

/// Returns `PREFIX.ID.core`, or else the first that is free of `PREFIX.ID.2.core` and so on.
fn free_path(prefix: &Path, id: Id) -> PathBuf {
    let mut paths = (1..u64::MAX).map(|count| {
        let mut path = prefix.as_os_str().to_owned();
        path.push(if count == 1 { format!(".{id}.core") } else { format!(".{id}.{count}.core") });
        PathBuf::from(path)
    });

    let is_free = |path: &Path| path.symlink_metadata().is_err();
    paths
        .find(|path| is_free(path) && is_free(&path.with_extension(EXECUTABLE_EXTENSION)))
        .expect("a directory is finite")
}

/// Returns the path of the executable.
fn write_files(
    path: &Path,
    process: &CoreProcess<'_>,
    threads: &[CoreThread<'_, LiveThread>],
) -> io::Result<String> {
    let (first, others) = threads.split_first().expect("a running process has a thread");
    let leader = first.real.leader;
    let mappings = list_mappings(leader)?;
    check_size(&mappings).map_err(io::Error::other)?;

    // An executable among the node's own files exists only in the simulation, so a copy goes beside the core.
    let link = format!("/proc/{}/exe", leader.0);
    let inode = fs::metadata(&link)?.ino();
    let mut executable = fs::read_link(&link)?;
    if !is_host_file(&executable.to_string_lossy()) {
        executable = path.with_extension(EXECUTABLE_EXTENSION);
        create(&executable, |mut copy| io::copy(&mut File::open(&link)?, &mut copy).map(drop))?;
    }
    let absolute = std::path::absolute(&executable)?;

    let mut notes = Notes::default();
    notes.add_thread(process, first);
    notes.add_process(process, first.real)?;
    notes.add_files(mappings.iter().filter_map(|mapping| {
        let copy = absolute.to_str().filter(|_| mapping.inode == inode);
        Some((mapping, mapping.host_file().or(copy)?))
    }));
    for thread in others {
        notes.add_thread(process, thread);
    }

    create(path, |core| write_elf(core, leader, &notes.0, &mappings))?;
    Ok(executable.to_string_lossy().into())
}

/// Creates a file that only its owner can read, and gives it its name once it is complete.
fn create(path: &Path, fill: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    let directory = path.parent().expect("the path ends with a name");
    fs::create_dir_all(directory)?;

    let file = NamedTempFile::new_in(directory)?;
    fill(file.as_file())?;
    file.persist_noclobber(path)?;
    Ok(())
}
