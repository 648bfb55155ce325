//! The program and the descriptors of a node's first process.

use std::{cell::RefCell, io::Cursor, rc::Rc};

use nix::errno::Errno;

use super::{
    abi::{Fd, OFlag, PathPtr, UserPtr},
    kernel::{
        file::{device::Device, pipe::Pipe, standard_stream::StandardStream},
        fs::dentries::Anchor,
        routines::paths::LastLink,
        state::Kernel,
    },
    platform::{MappingSource, REAL_DESCRIPTOR},
};
use crate::supervision::{Capture, Launch, Mode, ProcessArguments};

/// Our ends of the standard input and output of a client program.
pub(crate) struct ClientPipes {
    pub(crate) input: Pipe,
    pub(crate) output: Pipe,
}

pub(crate) fn load_program(kernel: &mut Kernel, program: &ProcessArguments) -> Result<(), String> {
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

    let arguments = kernel.store_strings(&program.words, &[]).map_err(unrunnable)?;
    let environment = kernel.store_strings(&program.environment, &[]).map_err(unrunnable)?;
    let loaded = match &program.original {
        Some(original) => load_original(kernel, executable, original, arguments, environment),
        None => kernel.execute(executable, arguments, environment),
    };
    loaded.map_err(unrunnable)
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
    kernel.execute(&format!("/proc/self/fd/{REAL_DESCRIPTOR}"), arguments, environment)?;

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
) -> Result<Option<ClientPipes>, Errno> {
    if let Mode::Command(input) = &launch.mode {
        kernel.install(StandardStream::Input(input.clone()), OFlag::O_RDONLY)?;
        kernel.install(StandardStream::Output, OFlag::O_WRONLY)?;
        kernel.install(StandardStream::Error, OFlag::O_WRONLY)?;
        return Ok(None);
    }

    let pipes = if matches!(launch.mode, Mode::Client) {
        let [reader, input] = Pipe::pair();
        let [output, writer] = Pipe::pair();
        kernel.install(reader, OFlag::O_RDONLY)?;
        kernel.install(writer, OFlag::O_WRONLY)?;
        Some(ClientPipes { input, output })
    } else {
        kernel.install(Device::Null, OFlag::O_RDONLY)?;
        kernel.install(Device::Log, OFlag::O_WRONLY)?;
        None
    };

    kernel.install(Device::Log, OFlag::O_WRONLY)?;
    Ok(pipes)
}
