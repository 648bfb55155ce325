//! The volume of the running node, and the resolution of paths on it.

use std::{
    cell::RefCell,
    io::{self, ErrorKind},
    path::{Component, Path},
};

use crate::{disk::volume::Volume, node::link::ProcessLink};

/// The absolute path of a node's directory.
pub const ROOT: &str = "/data";

thread_local! {
    /// The volume of the node whose blocking job runs on this thread.
    static OF_JOB: RefCell<Option<Volume>> = const { RefCell::new(None) };
}

#[cfg_attr(
    not(all(feature = "async", tokio_unstable)),
    allow(dead_code, reason = "only a service has jobs")
)]
pub(crate) fn set_volume_of_job(volume: Option<Volume>) {
    OF_JOB.set(volume);
}

/// Returns the volume of the node whose code is running.
pub(crate) fn current_volume() -> io::Result<Volume> {
    let of_step = ProcessLink::current().map(|link| link.volume.clone());
    let volume = of_step.or_else(|| OF_JOB.try_with(|it| it.borrow().clone()).ok().flatten());
    volume.ok_or_else(|| {
        io::Error::other(
            "the files of `harness::fs` work only in a step of a simulated node, and not under `Model`",
        )
    })
}

/// Returns a path as a volume takes it.
pub(super) fn resolve(path: &Path) -> io::Result<String> {
    let outside = || {
        let message = format!(
            "{path:?} is outside the simulated node's directory; use a relative path, or one under {ROOT}"
        );
        io::Error::new(ErrorKind::PermissionDenied, message)
    };
    if path.as_os_str().is_empty() {
        return Err(ErrorKind::NotFound.into());
    }

    let mut names = Vec::new();
    for component in path.strip_prefix(ROOT).unwrap_or(path).components() {
        match component {
            Component::CurDir => {}
            Component::ParentDir => _ = names.pop().ok_or_else(outside)?,
            Component::RootDir | Component::Prefix(_) => return Err(outside()),
            Component::Normal(name) => {
                let name = name.to_str().filter(|name| !name.contains('\0'));
                let message = || format!("{path:?} is not UTF-8, or has a zero byte");
                names.push(name.ok_or_else(|| io::Error::new(ErrorKind::InvalidInput, message()))?);
            }
        }
    }
    Ok(names.join("/"))
}
