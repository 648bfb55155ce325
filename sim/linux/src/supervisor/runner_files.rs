//! The files that a search gives the runner of a watched command, and those that it reads back.

use std::io;

use harness::guest::{InodeKind, ROOT};

use crate::{
    kernel::fs::{location::Location, namespace::Namespace},
    supervision::watch::SUPPORT_DIRECTORY,
};

/// The total size of the files of a report.
const MAX_REPORT_MEBIBYTES: u64 = 64;

pub(super) fn install_support_files(
    namespace: &Namespace,
    files: &[(&str, Vec<u8>)],
) -> io::Result<()> {
    let Location::Own(directory) = namespace.location_of(SUPPORT_DIRECTORY) else {
        return Err(io::Error::other("it is not one of the node's own directories"));
    };
    directory.volume.install(&format!("{}/", directory.path), &[])?;
    directory.volume.open(&directory.path)?.set_mode(0o777)?;
    for (name, bytes) in files {
        directory.volume.install(&format!("{}/{name}", directory.path), bytes)?;
    }
    Ok(())
}

/// Reads a file that the command has written, or the XML files in such a directory. A relative path starts at `directory`.
pub(super) fn read_report(
    namespace: &Namespace,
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
    let own = match namespace.location_of(&format!("/{}", parts.join("/"))) {
        Location::Own(own) => own,
        Location::Host(path) => namespace.changes_within(&path),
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
            return Err(io::Error::other(format!("it has more than {MAX_REPORT_MEBIBYTES} MiB")));
        }

        let mut bytes = vec![0; file.length()? as usize];
        file.read_at(0, &mut bytes)?;
        files.push(bytes);
    }
    Ok(files)
}
