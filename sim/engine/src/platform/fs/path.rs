//! The volume of the running node, and the resolution of paths on it.

use std::{
    cell::RefCell,
    io::{self, ErrorKind},
    path::{Component, Path},
    rc::Rc,
};

use crate::disk::{status::InodeKind, volume::Volume};

/// The absolute path of a node's directory.
pub const ROOT: &str = "/data";

thread_local! {
    /// The volume of the node that takes a step on this thread. The `Rc` spares each step an atomic count.
    static OF_STEP: RefCell<Option<Rc<Volume>>> = const { RefCell::new(None) };
    /// The volume of the node whose blocking job runs on this thread.
    static OF_JOB: RefCell<Option<Volume>> = const { RefCell::new(None) };
}

pub fn set_volume_of_step(volume: Option<Rc<Volume>>) {
    OF_STEP.set(volume);
}

pub fn set_volume_of_job(volume: Option<Volume>) {
    OF_JOB.set(volume);
}

/// Returns the volume of the node whose code is running.
pub fn current_volume() -> io::Result<Volume> {
    let of_step = OF_STEP.try_with(|it| it.borrow().as_deref().cloned()).ok().flatten();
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

    let mut names = if path.is_absolute() { Vec::new() } else { vec![&ROOT[1..]] };
    for component in path.components() {
        match component {
            Component::CurDir | Component::RootDir => {}
            Component::ParentDir => {
                require_directory(&within_root(&names).ok_or_else(outside)?)?;
                names.pop();
            }
            Component::Prefix(_) => return Err(outside()),
            Component::Normal(name) => {
                let name = name.to_str().filter(|name| !name.contains('\0'));
                let message = || format!("{path:?} is not UTF-8, or has a zero byte");
                names.push(name.ok_or_else(|| io::Error::new(ErrorKind::InvalidInput, message()))?);
            }
        }
    }

    let resolved = within_root(&names).ok_or_else(outside)?;
    // A trailing slash rules out a file, but not a directory that has yet to be created.
    if has_trailing_slash(path)
        && let Err(error) = require_directory(&resolved)
        && error.kind() != ErrorKind::NotFound
    {
        return Err(error);
    }
    Ok(resolved)
}

pub(super) fn has_trailing_slash(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(b"/")
}

/// Joins the names of an absolute path that follow [`ROOT`], if it begins with that.
fn within_root(names: &[&str]) -> Option<String> {
    Some(names.strip_prefix(&[&ROOT[1..]])?.join("/"))
}

fn require_directory(path: &str) -> io::Result<()> {
    let is_directory = current_volume()?.status(path)?.kind == InodeKind::Directory;
    if is_directory { Ok(()) } else { Err(ErrorKind::NotADirectory.into()) }
}
