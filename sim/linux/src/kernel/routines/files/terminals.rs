//! The opening of terminals, their signals, and their use from the background.

use std::rc::Rc;

use libc::{SIG_IGN, SIGTTIN, c_int};
use nix::errno::Errno;

use crate::{
    abi::{Fd, OFlag},
    kernel::{
        credentials::Capability,
        file::terminal::{
            end::{TerminalEnd, TerminalNode},
            pair::{Control, MAX_TERMINALS, SharedTerminal},
        },
        fs::status::Status,
        routines::call::{OK, Outcome},
        state::Kernel,
        threads::thread::Wait,
    },
};

impl Kernel {
    /// Sends the signals that terminals have queued.
    pub(crate) fn apply_terminal_events(&mut self) {
        for event in self.terminals.take_events() {
            self.threads.apply_terminal_event(&event);
        }
    }

    /// Describes the name of a terminal. A slave belongs to the user who has opened its master.
    pub(crate) fn terminal_status(&self, node: TerminalNode) -> Status {
        let terminal =
            if let TerminalNode::Slave(index) = node { self.terminals.find(index) } else { None };
        node.status().or_owned_by(terminal.map_or((0, 0), |terminal| terminal.borrow().owner))
    }

    pub(crate) fn open_terminal(&mut self, node: TerminalNode, flags: OFlag) -> Result<Fd, Errno> {
        let terminal = match node {
            TerminalNode::Multiplexer => self.create_terminal()?,
            TerminalNode::Controlling => {
                self.threads.process().terminal.clone().ok_or(Errno::ENXIO)?
            }
            TerminalNode::Slave(index) => self.find_slave(index)?,
        };
        let fd = self.install(TerminalEnd::open(terminal.clone(), node), flags)?;

        // A leader without a controlling terminal gets the first that it opens for reading.
        let is_slave = matches!(node, TerminalNode::Slave(_));
        if is_slave && !flags.contains(OFlag::O_NOCTTY) && self.description(fd)?.is_readable() {
            let _ = self.acquire_terminal(&terminal);
        }
        Ok(fd)
    }

    fn create_terminal(&mut self) -> Result<SharedTerminal, Errno> {
        let owner = self.credentials_mut().owner();
        match self.terminals.create(owner) {
            Some(terminal) => Ok(terminal),
            None => self.recorder.refuse_at_limit(
                format_args!("more than {MAX_TERMINALS} terminals"),
                Errno::ENOSPC,
            ),
        }
    }

    fn find_slave(&mut self, index: u32) -> Result<SharedTerminal, Errno> {
        let terminal = self.terminals.find(index).ok_or(Errno::ENOENT)?;
        let credentials = self.credentials_mut();
        let is_own = terminal.borrow().owner.0 == credentials.user.file_system;
        if !is_own && !credentials.has(Capability::DacOverride) {
            return Err(Errno::EACCES);
        }
        if terminal.borrow().is_locked {
            return Err(Errno::EIO);
        }
        Ok(terminal)
    }

    /// Makes a terminal the controlling one of the session that the current process leads.
    pub(crate) fn acquire_terminal(&mut self, terminal: &SharedTerminal) -> Result<(), Errno> {
        let id = self.threads.process_id();
        let process = self.threads.process();
        if process.session != id {
            return Err(Errno::EPERM);
        }

        let control = &mut terminal.borrow_mut().control;
        match control {
            Some(control) if control.session == id => Ok(()),
            None if process.terminal.is_none() => {
                *control = Some(Control { session: id, foreground: process.group });
                process.terminal = Some(terminal.clone());
                process.hung_up_group = None;
                Ok(())
            }
            _ => Err(Errno::EPERM),
        }
    }

    /// Returns whether a terminal is the controlling one of the current process.
    pub(crate) fn is_controlled_by(&mut self, terminal: &SharedTerminal) -> bool {
        self.threads.process().terminal.as_ref().is_some_and(|own| Rc::ptr_eq(own, terminal))
    }

    /// Keeps a background group from using its controlling terminal, with SIGTTIN or SIGTTOU. Returns the outcome of the attempt,
    /// unless the call may go on.
    pub(crate) fn check_foreground(
        &mut self,
        terminal: &SharedTerminal,
        number: c_int,
    ) -> Option<Outcome> {
        // Linux checks once, and again only after a signal. An attempt that has failed the check has left a mask.
        let progress = self.progress();
        let has_failed = progress.wait_mask.take().is_some();
        let was_stopped = std::mem::take(&mut progress.was_stopped);
        if progress.parked.is_some() && !has_failed && !was_stopped {
            return None;
        }

        let group = self.threads.process().group;
        let foreground = terminal.borrow().control?.foreground;
        if group == foreground || !self.is_controlled_by(terminal) {
            return None;
        }

        let (thread, process) = self.threads.thread_and_process();
        let blocked = thread.attributes.blocked;
        if blocked.contains(number) || process.action(number).handler == SIG_IGN {
            return (number == SIGTTIN).then_some(Err(Errno::EIO));
        }
        if self.threads.is_orphaned(group) {
            return Some(Err(Errno::EIO));
        }

        // Each signal wakes the waiters, so two of them would wake each other without end.
        if !self.threads.pending().set().contains(number) {
            self.threads.signal_group(group, number);
        }

        // With a mask of its own, a wait accepts pending signals at once.
        self.progress().wait_mask = Some(blocked);
        Some(self.wait(Wait::Change, None, OK))
    }
}
