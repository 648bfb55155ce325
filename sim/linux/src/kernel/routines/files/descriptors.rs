//! The opening and closing of the current process's descriptors.

use std::rc::Rc;

use nix::errno::Errno;

use crate::{
    abi::{Fd, MAX_DESCRIPTORS, OFlag},
    kernel::{
        descriptors::Descriptor,
        file::{description::Description, interface::File},
        fs::{claims::ClaimKind, dentries::Dentry},
        state::Kernel,
    },
};

impl Kernel {
    pub(crate) fn description(&mut self, fd: Fd) -> Result<Rc<Description>, Errno> {
        let (thread, process) = self.threads.thread_and_process();
        match &thread.held {
            Some((held, description)) if *held == fd => Ok(description.clone()),
            _ => Ok(process.descriptors.get(fd)?.description.clone()),
        }
    }

    /// Opens a file with the flags of `open`.
    pub(crate) fn install(&mut self, file: impl File, flags: OFlag) -> Result<Fd, Errno> {
        self.install_named(file, None, flags)
    }

    /// Like [`install`](Self::install), for a file that does not know its own path.
    pub(crate) fn install_as(
        &mut self,
        file: impl File,
        path: String,
        flags: OFlag,
    ) -> Result<Fd, Errno> {
        let fd = self.install(file, flags)?;
        self.description(fd)?.set_first_path(path);
        Ok(fd)
    }

    /// Like [`install`](Self::install), for a file that may have a name on one of the node's volumes.
    pub(crate) fn install_named(
        &mut self,
        file: impl File,
        dentry: Option<Rc<Dentry>>,
        flags: OFlag,
    ) -> Result<Fd, Errno> {
        let description = Description::new(self.next_number(), Box::new(file), dentry, flags);
        if let Some(file) = description.own_file() {
            self.claim_while_open(&description, &file, ClaimKind::Open)?;
        }
        self.attach(description, flags.contains(OFlag::O_CLOEXEC), Fd(0))
    }

    /// Gives a description the lowest free descriptor from `least` on.
    pub(crate) fn attach(
        &mut self,
        description: Rc<Description>,
        closes_on_exec: bool,
        least: Fd,
    ) -> Result<Fd, Errno> {
        let descriptor = Descriptor { description, closes_on_exec };
        let process = self.threads.process();
        match process.descriptors.insert(descriptor, least) {
            Some(fd) if process.limits.allows_descriptor(fd) => Ok(fd),
            Some(fd) => process.descriptors.remove(fd).and(Err(Errno::EMFILE)),
            None => self.refuse_at_limit(
                format_args!("more than {MAX_DESCRIPTORS} descriptors"),
                Errno::EMFILE,
            ),
        }
    }

    pub(crate) fn duplicate(
        &mut self,
        fd: Fd,
        closes_on_exec: bool,
        least: Fd,
    ) -> Result<Fd, Errno> {
        let description = self.description(fd)?;
        if !self.threads.process().limits.allows_descriptor(least) {
            return Err(Errno::EINVAL);
        }
        self.attach(description, closes_on_exec, least)
    }

    pub(crate) fn close(&mut self, fd: Fd) -> Result<(), Errno> {
        let descriptor = self.threads.process().descriptors.remove(fd)?;

        // POSIX releases a process's ranges in a file when it closes any descriptor of that file.
        if !self.locks.is_empty()
            && let Ok(status) = descriptor.description.status()
        {
            self.locks.release(self.threads.process_id(), Some(status.id()));
        }

        // If this was the last descriptor, the other end of a pipe or a waiter for a lock can go on.
        self.threads.notify();
        drop(descriptor);
        self.apply_terminal_events();
        Ok(())
    }
}
