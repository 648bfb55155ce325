//! The calls that execute a program.

use nix::errno::Errno;

use crate::{
    abi::{AtFlags, Fd, PathPtr, UserPtr},
    kernel::{
        fs::location::within,
        routines::{
            call::{Outcome, Reply},
            files::paths::LastLink,
        },
        state::Kernel,
    },
    supervision::USER_PROGRAMS,
};

pub(crate) fn execve(
    kernel: &mut Kernel,
    path: PathPtr,
    arguments: UserPtr<PathPtr>,
    environment: UserPtr<PathPtr>,
) -> Outcome {
    execveat(kernel, Fd::WORKING_DIRECTORY, path, arguments, environment, AtFlags::empty())
}

pub(crate) fn execveat(
    kernel: &mut Kernel,
    directory: Fd,
    path: PathPtr,
    mut arguments: UserPtr<PathPtr>,
    environment: UserPtr<PathPtr>,
    flags: AtFlags,
) -> Outcome {
    if !(AtFlags::AT_SYMLINK_NOFOLLOW | AtFlags::AT_EMPTY_PATH).contains(flags) {
        return Err(Errno::EINVAL);
    }

    let mut path = kernel.load_path(path)?;
    if flags.contains(AtFlags::AT_SYMLINK_NOFOLLOW) && !path.is_empty() {
        let location = kernel.resolve(directory, &path, LastLink::Keep)?;
        if kernel.link_text(&location).is_some() {
            return Err(Errno::ELOOP);
        }
    }
    if path.is_empty() && flags.contains(AtFlags::AT_EMPTY_PATH) {
        path = format!("/dev/fd/{}", directory.0);
    } else if directory != Fd::WORKING_DIRECTORY && !path.starts_with('/') {
        path = format!("/dev/fd/{}/{path}", directory.0);
    }

    // A program finds its neighbors by its own path, so it must not see that of the link.
    let name = within(&path, USER_PROGRAMS).filter(|_| kernel.namespace.mounts().is_none());
    let of_user = name.and_then(|name| kernel.namespace.host().find_program(name));
    let is_renamed = of_user.is_some();

    let found = kernel.find_executable(of_user.unwrap_or_else(|| path.clone()));
    let executable = found.map_err(|failure| failure.error)?;
    if executable.words.len() > 1 || is_renamed {
        arguments = replace_first_argument(kernel, arguments, &executable.words)?;
    }

    kernel.record_call();
    kernel.abandon_shared_mutexes(kernel.threads.process_id());
    kernel.become_only_thread();
    kernel.load_executable(&executable, &path, arguments, environment).map(|()| Reply::Never)
}

fn replace_first_argument(
    kernel: &mut Kernel,
    arguments: UserPtr<PathPtr>,
    words: &[String],
) -> Result<UserPtr<PathPtr>, Errno> {
    let old = kernel.load_pointers(arguments)?;
    kernel.store_strings(words, old.get(1..).unwrap_or_default())
}
