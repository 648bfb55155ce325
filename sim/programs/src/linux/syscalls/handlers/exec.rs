//! The calls that execute a program.
//!
//! The real kernel only loads ELF files. The supervisor finds the interpreter of a script, because the script or the
//! interpreter may be one of the node's own files.

use libc::S_IFREG;
use nix::errno::Errno;

use crate::{
    linux::{
        abi::{AccessFlags, AtFlags, Fd, PathPtr, UserPtr, errno_of},
        kernel::{
            fs::namespace::{Location, within},
            routines::{
                call::{Outcome, Reply},
                paths::LastLink,
            },
            state::Kernel,
        },
        platform::{MappingSource, REAL_DESCRIPTOR},
    },
    supervision::USER_PROGRAMS,
};

/// The length of a script's first line and the depth of interpreters that Linux allows.
const HEADER_BYTES: usize = 256;
const MAX_INTERPRETERS: usize = 4;
const MAX_ARGUMENTS: usize = 1 << 18;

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
    let mut path = kernel.load_path(path)?;
    if path.is_empty() && flags.contains(AtFlags::AT_EMPTY_PATH) {
        path = format!("/dev/fd/{}", directory.0);
    } else if directory != Fd::WORKING_DIRECTORY && !path.starts_with('/') {
        path = format!("/dev/fd/{}/{path}", directory.0);
    }

    // A program finds its neighbors by its own path, so it must not see that of the link.
    let of_user =
        within(&path, USER_PROGRAMS).and_then(|name| kernel.namespace.host().find_program(name));
    let is_renamed = of_user.is_some();

    // Each interpreter goes before the words that replace the first argument.
    let mut words = vec![of_user.unwrap_or_else(|| path.clone())];
    for _ in 0..=MAX_INTERPRETERS {
        let location = kernel.resolve(Fd::WORKING_DIRECTORY, &words[0], LastLink::Follow)?;
        let header = read_header(kernel, &location)?;
        if header.starts_with(b"\x7fELF") {
            if words.len() > 1 || is_renamed {
                arguments = replace_first_argument(kernel, arguments, &words)?;
            }
            load(kernel, &location, arguments, environment)?;
            kernel.threads.thread().attributes.name_after(&path);
            return Ok(Reply::Never);
        }
        words.splice(..0, interpreter_of(&header).ok_or(Errno::ENOEXEC)?);
    }
    Err(Errno::ELOOP)
}

/// Returns the first bytes of a file that may be executed.
fn read_header(kernel: &mut Kernel, location: &Location) -> Result<Vec<u8>, Errno> {
    let status = kernel.status_at(location)?;
    status.check_access(AccessFlags::X_OK)?;

    let header = match location {
        _ if status.kind() != S_IFREG => return Err(Errno::EACCES),
        Location::Own(own) => kernel.page_cache.read(&own.open()?, 0, HEADER_BYTES),
        Location::Host(path) => {
            kernel.namespace.host().open(path).and_then(|it| it.read(0, HEADER_BYTES))
        }
        Location::System(_) => {
            return kernel.recorder.refuse("the execution of a file without a name", Errno::EACCES);
        }
    };
    header.map_err(errno_of)
}

/// Returns the interpreter of a script, with its one argument if it has that.
fn interpreter_of(header: &[u8]) -> Option<Vec<String>> {
    const BLANKS: [char; 2] = [' ', '\t'];
    let line = header.strip_prefix(b"#!")?.split(|byte| b"\n\0".contains(byte)).next()?;
    let line = str::from_utf8(line).ok()?.trim_matches(BLANKS);

    let words = line.splitn(2, BLANKS).map(|word| word.trim_matches(BLANKS).to_owned());
    (!line.is_empty()).then(|| words.collect())
}

fn replace_first_argument(
    kernel: &mut Kernel,
    arguments: UserPtr<PathPtr>,
    words: &[String],
) -> Result<UserPtr<PathPtr>, Errno> {
    let mut old: Vec<PathPtr> = Vec::new();
    while old.len() < MAX_ARGUMENTS {
        let next: PathPtr =
            kernel.load_optional(arguments.at(size_of_val(&*old)))?.unwrap_or_default();
        if next.is_null() {
            return kernel.store_strings(words, old.get(1..).unwrap_or_default());
        }
        old.push(next);
    }
    Err(Errno::E2BIG)
}

/// Replaces the current process's program with an ELF file.
fn load(
    kernel: &mut Kernel,
    location: &Location,
    arguments: UserPtr<PathPtr>,
    environment: UserPtr<PathPtr>,
) -> Result<(), Errno> {
    kernel.record_call();
    kernel.abandon_shared_mutexes(kernel.threads.process_id());
    kernel.threads.become_only_thread();

    let Location::Own(own) = location else {
        return kernel.execute(&location.absolute(), arguments, environment);
    };

    // The real kernel loads a copy, by a path that is the same in every run.
    let memory = kernel.page_cache.copy(&own.open()?).map_err(errno_of)?;
    let (thread, process) = kernel.threads.thread_and_process();
    let source = MappingSource::File { memory: &memory, is_writable: false };
    process.memory.open_for_mapping(&mut thread.tracee, &source)?;
    kernel.execute(&format!("/proc/self/fd/{REAL_DESCRIPTOR}"), arguments, environment)?;

    kernel.threads.process().memory.set_executable(location.absolute());
    Ok(())
}
