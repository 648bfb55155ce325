//! The program and the descriptors of a node's first process.

use std::{
    cell::RefCell,
    io::{
        Cursor, {self},
    },
    rc::Rc,
};

use harness::low_level::text::excerpt;
use libc::S_IFREG;
use nix::errno::Errno;
use sim_image::{container::NETWORK_FILES, host::aliases::ALIAS_DIRECTORY};

use super::{
    abi::{AccessFlags, Fd, OFlag, PathPtr, UserPtr},
    kernel::{
        file::{device::Device, pipe::Pipe, standard_stream::StandardStream},
        fs::{
            dentries::Anchor,
            location::{Location, within},
        },
        state::Kernel,
    },
    platform::{MappingSource, REAL_DESCRIPTOR},
};
use crate::{
    kernel::routines::{
        files::paths::LastLink,
        processes::loading::{Executable, ExecutionError},
        system::system_files::SystemFile,
    },
    supervision::{Capture, Launch, Mode, ProcessArguments},
};

/// Our ends of the standard input and output of a client program. A container may have an input that stays silent.
#[derive(Default)]
pub(crate) struct ClientPipes {
    pub(crate) input: Option<Pipe>,
    pub(crate) output: Option<Pipe>,
}

pub(crate) fn load_program(kernel: &mut Kernel, program: &ProcessArguments) -> Result<(), String> {
    if kernel.namespace.mounts().is_some() {
        return load_from_image(kernel, program);
    }

    let executable = &program.words[0];
    let unrunnable = |error: Errno| {
        let remedy = match error {
            Errno::ENOENT => "; its interpreter or its dynamic loader is missing",
            Errno::ENOEXEC => {
                "; it must be a Linux program for x86-64, or a script that begins with `#!`"
            }
            Errno::EACCES => "; make it executable, on a file system that allows that",
            _ => "",
        };
        format!("failed to execute {executable}: {}{remedy}", error.desc())
    };

    if let Some(directory) = &program.directory {
        kernel.threads.process().directory = Anchor::Fixed(directory.clone());
    }

    if program.original.is_none() && is_at_alias(kernel, executable) {
        let found = kernel.find_executable(executable.clone());
        let loaded = found.map_err(|failure| failure.error);
        return loaded
            .and_then(|it| load_found(kernel, &it, executable, program))
            .map_err(unrunnable);
    }

    let arguments = kernel.store_strings(&program.words, &[]).map_err(unrunnable)?;
    let environment = kernel.store_strings(&program.environment, &[]).map_err(unrunnable)?;
    let arguments = kernel
        .with_observer(|observer, kernel| {
            observer.amend_arguments(kernel, executable, arguments, environment)
        })
        .map_err(unrunnable)?;
    let loaded = match &program.original {
        Some(original) => load_original(kernel, executable, original, arguments, environment),
        None => kernel.execute(executable, arguments, environment, None),
    };
    loaded.map_err(unrunnable)
}

/// Returns whether the real kernel would miss a program, or would show it a path that differs between users.
fn is_at_alias(kernel: &mut Kernel, path: &str) -> bool {
    let is_aliased = |path: &str| within(path, ALIAS_DIRECTORY).is_some();
    let location = kernel.resolve(Fd::WORKING_DIRECTORY, path, LastLink::Follow);
    is_aliased(path) || location.is_ok_and(|location| is_aliased(&location.absolute()))
}

/// Executes the ELF file that the supervisor has found for the program at `path`.
fn load_found(
    kernel: &mut Kernel,
    executable: &Executable,
    path: &str,
    program: &ProcessArguments,
) -> Result<(), Errno> {
    let words = match &executable.words[..] {
        [_] => program.words.clone(),
        with_interpreter => [with_interpreter, &program.words[1..]].concat(),
    };

    let arguments = kernel.store_strings(&words, &[])?;
    let environment = kernel.store_strings(&program.environment, &[])?;
    kernel.load_executable(executable, path, arguments, environment)
}

/// Executes a program of a container. A bare name is looked up in its own `PATH`.
fn load_from_image(kernel: &mut Kernel, program: &ProcessArguments) -> Result<(), String> {
    let name = &program.words[0];
    let failure = |cause: &str| {
        format!("failed to execute {} in its image: {cause}", excerpt(name.as_bytes()))
    };
    if let Some(directory) = &program.directory {
        kernel.threads.process().directory = Anchor::Fixed(directory.clone());
    }

    let search_path = program.environment.iter().find_map(|entry| entry.strip_prefix("PATH="));
    let search_path = search_path.unwrap_or_default();
    let path =
        if name.contains('/') { Some(name.clone()) } else { search(kernel, name, search_path) };
    let path = path.ok_or_else(|| {
        failure(&format!("it is in no directory of PATH, {}", excerpt(search_path.as_bytes())))
    })?;

    let executable = kernel.find_executable(path.clone()).map_err(|it| failure(&explain(&it)))?;
    load_found(kernel, &executable, &path, program).map_err(|error| match error {
        Errno::EACCES => failure("the cache's file system forbids programs; set ORRERY_SIM_CACHE"),
        _ => failure(error.desc()),
    })
}

/// Returns the first file of a name that may be executed, in the directories of a `PATH`.
fn search(kernel: &mut Kernel, name: &str, search_path: &str) -> Option<String> {
    search_path.split(':').map(|directory| format!("{directory}/{name}")).find(|path| {
        let location = kernel.resolve(Fd::WORKING_DIRECTORY, path, LastLink::Follow);
        location.and_then(|location| kernel.status_at(&location)).is_ok_and(|status| {
            status.kind() == S_IFREG && kernel.check_access(status, AccessFlags::X_OK).is_ok()
        })
    })
}

fn explain(ExecutionError { error, interpreter }: &ExecutionError) -> String {
    match (error, interpreter) {
        (_, Some(path)) if path.ends_with('\r') => {
            "its lines end with CRLF; save it with LF".into()
        }
        (_, Some(path)) => {
            format!("its interpreter {}: {}", excerpt(path.as_bytes()), error.desc())
        }
        (Errno::ENOEXEC, None) => {
            "it is neither a Linux program for x86-64, nor a script that begins with `#!`".into()
        }
        (_, None) => error.desc().into(),
    }
}

/// Gives a container the files of `/etc` that describe its network. They are ordinary ones, because entrypoints change them.
pub(crate) fn install_network_files(kernel: &mut Kernel) -> io::Result<()> {
    for name in NETWORK_FILES {
        let path = format!("/etc/{name}");
        let Location::Own(own) = kernel.namespace.location_of(&path) else { continue };
        if own.volume.status(&own.path).is_err()
            && let Some(SystemFile::Text(text)) = kernel.system_file(&path)
        {
            own.volume.install(&own.path, text.as_bytes())?;
            own.volume.open(&own.path)?.set_owner((0, 0))?;
        }
    }
    Ok(())
}

/// Executes one of the node's own files by loading the host's file that it equals, which saves a copy and its analysis.
fn load_original(
    kernel: &mut Kernel,
    executable: &str,
    original: &str,
    arguments: UserPtr<PathPtr>,
    environment: UserPtr<PathPtr>,
) -> Result<(), Errno> {
    let location = kernel.resolve(Fd::WORKING_DIRECTORY, executable, LastLink::Follow)?;

    // The real kernel puts the path on the stack, so it must be the same wherever the original is.
    let (thread, process) = kernel.threads.thread_and_process();
    process.memory.open_for_mapping(&mut thread.tracee, &MappingSource::Host(original))?;
    kernel.execute(&format!("/proc/self/fd/{REAL_DESCRIPTOR}"), arguments, environment, None)?;

    kernel.threads.process().memory.set_executable(location.absolute());
    kernel.threads.thread().attributes.name_after(executable);
    Ok(())
}

/// Opens the descriptors 0 to 2 of a command that runs beside the node's program.
pub(crate) fn open_captured_streams(
    kernel: &mut Kernel,
    input: Vec<u8>,
    capture: &Rc<RefCell<Capture>>,
) -> Result<(), Errno> {
    kernel.install(
        StandardStream::Input(Rc::new(RefCell::new(Cursor::new(input)))),
        OFlag::O_RDONLY,
    )?;
    for is_stdout in [true, false] {
        kernel.install(
            StandardStream::Captured { capture: Rc::downgrade(capture), is_stdout },
            OFlag::O_WRONLY,
        )?;
    }
    Ok(())
}

/// Opens the descriptors 0 to 2. A server's output goes to the log, and a client program has pipes to the driver.
pub(crate) fn open_standard_streams(
    kernel: &mut Kernel,
    launch: &Launch,
) -> Result<ClientPipes, Errno> {
    if let Mode::Command(input) = &launch.mode {
        kernel.install(StandardStream::Input(input.clone()), OFlag::O_RDONLY)?;
        kernel.install(StandardStream::Output, OFlag::O_WRONLY)?;
        kernel.install(StandardStream::Error, OFlag::O_WRONLY)?;
        return Ok(ClientPipes::default());
    }

    let pipes = if matches!(launch.mode, Mode::Client) {
        let [reader, input] = Pipe::pair();
        let [output, writer] = Pipe::pair();
        kernel.install(reader, OFlag::O_RDONLY)?;
        kernel.install(writer, OFlag::O_WRONLY)?;
        ClientPipes { input: Some(input), output: Some(output) }
    } else if launch.container.as_ref().is_some_and(|container| container.has_open_input) {
        let [reader, input] = Pipe::pair();
        kernel.install(reader, OFlag::O_RDONLY)?;
        kernel.install(Device::Log, OFlag::O_WRONLY)?;
        ClientPipes { input: Some(input), output: None }
    } else {
        kernel.install_as(Device::Null, "/dev/null".into(), OFlag::O_RDONLY)?;
        kernel.install(Device::Log, OFlag::O_WRONLY)?;
        ClientPipes::default()
    };

    kernel.install(Device::Log, OFlag::O_WRONLY)?;
    Ok(pipes)
}
