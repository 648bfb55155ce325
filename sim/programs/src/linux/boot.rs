//! The program and the descriptors of a node's first process.

use harness::{Violation, guest::CONFIGURATION};
use nix::errno::Errno;

use super::{
    abi::OFlag,
    kernel::{
        file::{device::Device, pipe::Pipe, standard_stream::StandardStream},
        state::Kernel,
    },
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

    let arguments = kernel.store_strings(&launch.arguments, &[]).map_err(unrunnable)?;
    let environment = kernel.store_strings(&launch.environment, &[]).map_err(unrunnable)?;
    kernel.execute(&launch.executable, arguments, environment).map_err(unrunnable)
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
