//! The search for the ELF file behind a command, and its loading by the real kernel.
//!
//! The real kernel only loads ELF files. The supervisor finds the interpreter of a script, because the script or the
//! interpreter may be one of the node's own files. In a container it finds the dynamic loader too, because the real kernel
//! would take the host's.

use libc::{S_IFREG, S_ISGID, S_ISUID, S_IXGRP};
use nix::errno::Errno;
use syscalls::Sysno;

use crate::{
    abi::{AccessFlags, Fd, PathPtr, UserPtr, c_string, errno_of, path_text},
    code::Interpreter,
    kernel::{
        fs::{
            location::{Location, OwnFile},
            status::Status,
        },
        routines::files::paths::LastLink,
        state::Kernel,
    },
    platform::{LOADER_DESCRIPTOR, MappingSource, REAL_DESCRIPTOR, keep_copy},
};

/// The length of a script's first line and the depth of interpreters that Linux allows.
const HEADER_BYTES: usize = 256;
const MAX_INTERPRETERS: usize = 4;

/// The ELF file that runs a command.
pub(crate) struct Executable {
    location: Location,
    /// The words that replace the first argument: the interpreters of a script, and then its path.
    pub(crate) words: Vec<String>,
    /// In a container, the dynamic loader that it names, unless it is static.
    loader: Option<(Interpreter, OwnFile)>,
}

/// An error, with the path of the interpreter or the loader that has caused it, if one has.
pub(crate) struct ExecutionError {
    pub(crate) error: Errno,
    pub(crate) interpreter: Option<String>,
}

/// Returns the interpreter of a script, with its one argument if it has that.
fn interpreter_of(header: &[u8]) -> Option<Vec<String>> {
    const BLANKS: [char; 2] = [' ', '\t'];
    let line = header.strip_prefix(b"#!")?.split(|byte| b"\n\0".contains(byte)).next()?;
    let line = str::from_utf8(line).ok()?.trim_matches(BLANKS);

    let words = line.splitn(2, BLANKS).map(|word| word.trim_matches(BLANKS).to_owned());
    (!line.is_empty()).then(|| words.collect())
}

impl Kernel {
    pub(crate) fn find_executable(&mut self, path: String) -> Result<Executable, ExecutionError> {
        // Each interpreter goes before the words that replace the first argument.
        let mut words = vec![path];
        for _ in 0..=MAX_INTERPRETERS {
            let interpreter = (words.len() > 1).then(|| words[0].clone());
            let failure = |error| ExecutionError { error, interpreter: interpreter.clone() };

            let (location, header) = self.read_header(&words[0]).map_err(failure)?;
            if header.starts_with(b"\x7fELF") {
                let loader = self.find_loader(&location)?;
                return Ok(Executable { location, words, loader });
            }
            words.splice(..0, interpreter_of(&header).ok_or_else(|| failure(Errno::ENOEXEC))?);
        }
        Err(ExecutionError { error: Errno::ELOOP, interpreter: None })
    }

    /// Returns the location and the first bytes of a file that may be executed.
    fn read_header(&mut self, path: &str) -> Result<(Location, Vec<u8>), Errno> {
        let location = self.resolve(Fd::WORKING_DIRECTORY, path, LastLink::Follow)?;
        let status = self.status_at(&location)?;
        self.check_access(status, AccessFlags::X_OK)?;

        let header = match &location {
            _ if status.kind() != S_IFREG => return Err(Errno::EACCES),
            Location::Own(own) => self.page_cache.read(&own.open()?, 0, HEADER_BYTES),
            Location::Host(path) => {
                self.namespace.host().open(path).and_then(|it| it.read(0, HEADER_BYTES))
            }
            Location::System(_) => {
                return self
                    .recorder
                    .refuse("the execution of a file without a name", Errno::EACCES);
            }
        };
        Ok((location, header.map_err(errno_of)?))
    }

    fn find_loader(
        &mut self,
        location: &Location,
    ) -> Result<Option<(Interpreter, OwnFile)>, ExecutionError> {
        let (Some(_), Location::Own(own)) = (self.namespace.mounts(), location) else {
            return Ok(None);
        };

        let failure = |error| ExecutionError { error, interpreter: None };
        let file = own.open().map_err(failure)?;
        let read = |at, limit| self.page_cache.read(&file, at, limit).unwrap_or_default();
        let Some(interpreter) = Interpreter::of(read).map_err(|_| failure(Errno::ENOEXEC))? else {
            return Ok(None);
        };

        let path = path_text(&interpreter.path);
        let loader = self.read_header(&path).and_then(|(location, _)| match location {
            Location::Own(own) => own.open(),
            Location::Host(_) | Location::System(_) => Err(Errno::ELIBBAD),
        });
        match loader {
            Ok(loader) => Ok(Some((interpreter, loader))),
            Err(error) => Err(ExecutionError { error, interpreter: Some(path) }),
        }
    }

    /// Replaces the program of the current process, which must have one thread. `path` is the one that it has named.
    pub(crate) fn load_executable(
        &mut self,
        executable: &Executable,
        path: &str,
        arguments: UserPtr<PathPtr>,
        environment: UserPtr<PathPtr>,
    ) -> Result<(), Errno> {
        let location = &executable.location;
        let shown = location.absolute();
        let arguments = self.with_observer(|observer, kernel| {
            observer.amend_arguments(kernel, &shown, arguments, environment)
        })?;
        let real = self.namespace.aliases().real(&shown);
        let (status, shows_path) = match location {
            Location::Own(own) => {
                let file = own.open()?;
                self.open_own_executable(&file, executable)?;
                (Some(Status::of(&file)?), self.namespace.mounts().is_some())
            }
            _ if real != shown => {
                let (thread, process) = self.threads.thread_and_process();
                process.memory.open_for_mapping(&mut thread.tracee, &MappingSource::Host(&real))?;
                (None, true)
            }
            _ => {
                self.execute(&real, arguments, environment, None)?;
                self.threads.thread().attributes.name_after(path);
                return Ok(());
            }
        };

        // The real kernel puts its path on the stack, so that must be the same in every run. Further slashes make space for the
        // program's own path.
        let name = c_string(path);
        let slashes = "/".repeat(if shows_path { name.len().saturating_sub(16) } else { 0 });
        let real_path = format!("/proc/self/fd/{slashes}{REAL_DESCRIPTOR}");
        self.execute(&real_path, arguments, environment, status)?;

        let (thread, process) = self.threads.thread_and_process();
        if shows_path {
            thread.tracee.write(process.memory.program().path_on_stack, &name)?;
        }
        process.memory.set_executable(shown);
        thread.attributes.name_after(path);
        Ok(())
    }

    /// Makes one of the node's own programs the process's [`REAL_DESCRIPTOR`], with the loader of its container.
    fn open_own_executable(
        &mut self,
        file: &OwnFile,
        executable: &Executable,
    ) -> Result<(), Errno> {
        let mut writes = Vec::new();
        if let Some((interpreter, loader)) = &executable.loader {
            self.open_contents(loader, &[])?;
            let descriptors = [REAL_DESCRIPTOR, LOADER_DESCRIPTOR];
            self.threads.thread().tracee.real_call(Sysno::dup2, &descriptors)?;

            let length = file.inode.length().map_err(errno_of)?;
            writes = interpreter.redirect(length, &format!("/proc/self/fd/{LOADER_DESCRIPTOR}"));
        }
        self.open_contents(file, &writes)
    }

    /// Makes the present contents of a file, with some writes, the process's [`REAL_DESCRIPTOR`]. Later changes do not show.
    pub(crate) fn open_contents(
        &mut self,
        file: &OwnFile,
        writes: &[(u64, Vec<u8>)],
    ) -> Result<(), Errno> {
        if let Some(path) = self.path_on_host(file, writes) {
            let (thread, process) = self.threads.thread_and_process();
            return process
                .memory
                .open_for_mapping(&mut thread.tracee, &MappingSource::Host(&path));
        }

        let memory = self.page_cache.copy(file).map_err(errno_of)?;
        for (at, bytes) in writes {
            let end = at + bytes.len() as u64;
            if end > file.inode.length().map_err(errno_of)? {
                memory.set_length(end).map_err(errno_of)?;
            }
            memory.write(*at, bytes).map_err(errno_of)?;
        }

        let (thread, process) = self.threads.thread_and_process();
        let source = MappingSource::File { memory: &memory, is_writable: false };
        process.memory.open_for_mapping(&mut thread.tracee, &source)
    }

    /// Returns a file of the host that has the contents of one of a container's, with some writes.
    fn path_on_host(&mut self, file: &OwnFile, writes: &[(u64, Vec<u8>)]) -> Option<String> {
        let mounts = self.namespace.mounts_mut()?;
        let (root, number) = mounts.origin_of(file)?;

        let mut path = root.real_path(number)?;
        if !writes.is_empty() {
            let copy = root.path_for_copy(number)?;
            if let Err(error) = keep_copy(&path, &copy, writes) {
                // A copy in memory would give the run another hash.
                return self.recorder.exceed(format!("cannot write {copy}: {error}")).ok();
            }
            path = copy;
        }

        mounts.note_mapping(&path, file);
        Some(path)
    }
}

/// Returns the user and the group that the execution of a file gives a process, if it gives them.
pub(crate) fn set_ids(file: Status) -> (Option<u32>, Option<u32>) {
    let (user, group) = file.owner();
    (file.has_bits(S_ISUID).then_some(user), file.has_bits(S_ISGID | S_IXGRP).then_some(group))
}
