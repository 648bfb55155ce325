//! The program and the descriptors of a node's first process.

use harness::{Violation, guest::CONFIGURATION};
use libc::{MAP_ANONYMOUS, MAP_PRIVATE, PROT_READ, PROT_WRITE};
use nix::errno::Errno;
use syscalls::Sysno;
use zerocopy::IntoBytes as _;

use super::{
    abi::{OFlag, PathPtr, UserPtr, c_string},
    kernel::{
        file::{device::Device, pipe::Pipe, standard_stream::StandardStream},
        state::Kernel,
    },
    platform::Tracee,
};
use crate::supervision::{Launch, Mode};

/// Our ends of the standard input and output of a client program.
pub(crate) struct ClientPipes {
    pub(crate) input: Pipe,
    pub(crate) output: Pipe,
}

pub(crate) fn load_program(kernel: &mut Kernel, launch: &Launch) -> Result<(), Violation> {
    let unrunnable = |error: Errno| {
        let remedy = match error {
            Errno::ENOENT => "; its interpreter or its dynamic loader is missing",
            Errno::ENOEXEC => {
                "; it must be a Linux program for x86-64, or a script that begins with `#!`"
            }
            Errno::EACCES => "; make it executable, on a file system that allows that",
            _ => "",
        };
        Violation::new(
            CONFIGURATION,
            format!("failed to execute {}: {}{remedy}", launch.executable, error.desc()),
        )
    };

    let tracee = &mut kernel.tasks.thread().tracee;
    let arguments = store_strings(tracee, &launch.arguments).map_err(unrunnable)?;
    let environment = store_strings(tracee, &launch.environment).map_err(unrunnable)?;
    kernel.execute(&launch.executable, arguments, environment).map_err(unrunnable)
}

/// Copies a list for `execve` into new memory of the process.
fn store_strings(tracee: &mut Tracee, strings: &[String]) -> Result<UserPtr<PathPtr>, Errno> {
    let pointer_bytes = size_of::<PathPtr>() * (strings.len() + 1);
    let length = pointer_bytes + strings.iter().map(|text| text.len() + 1).sum::<usize>();

    let access = PROT_READ | PROT_WRITE;
    let flags = MAP_PRIVATE | MAP_ANONYMOUS;
    let mapping = [0, length as u64, access as u64, flags as u64, u64::MAX, 0];
    let list = UserPtr::new(tracee.real_call(Sysno::mmap, &mapping)? as u64);

    // The pointers come first, and end with null.
    let mut pointers: Vec<UserPtr> = Vec::new();
    let mut texts = Vec::new();
    for text in strings {
        pointers.push(list.at(pointer_bytes + texts.len()));
        texts.extend(c_string(text));
    }
    pointers.push(UserPtr::NULL);

    tracee.write(list.address(), &[pointers.as_bytes(), &texts].concat())?;
    Ok(list)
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
