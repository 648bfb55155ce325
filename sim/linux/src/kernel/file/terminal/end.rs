//! An open end of a pseudo-terminal.

use libc::{S_IFCHR, makedev};
use nix::errno::Errno;

use super::pair::SharedTerminal;
use crate::{
    abi::{EpollFlags, SignalSet},
    kernel::{
        file::interface::{Context, File},
        fs::status::{Status, inode_number_of},
        readiness::FileReadiness,
    },
};

/// Linux's major numbers of `/dev/tty` and `/dev/ptmx`, and of the slaves.
const AUXILIARY_MAJOR: u32 = 5;
const SLAVE_MAJOR: u32 = 136;

/// A name in `/dev` that opens a terminal.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum TerminalNode {
    /// It opens the master of a new pair.
    Multiplexer,
    /// It opens the caller's controlling terminal.
    Controlling,
    Slave(u32),
}

impl TerminalNode {
    fn path(self) -> String {
        match self {
            Self::Multiplexer => "/dev/ptmx".into(),
            Self::Controlling => "/dev/tty".into(),
            Self::Slave(index) => format!("/dev/pts/{index}"),
        }
    }

    pub(crate) fn device_number(self) -> u64 {
        match self {
            Self::Multiplexer => makedev(AUXILIARY_MAJOR, 2),
            Self::Controlling => makedev(AUXILIARY_MAJOR, 0),
            Self::Slave(index) => makedev(SLAVE_MAJOR, index),
        }
    }

    /// Describes it. `ttyname` requires that a descriptor and its path agree.
    pub(crate) fn status(self) -> Status {
        let mode = if matches!(self, Self::Slave(_)) { 0o620 } else { 0o666 };
        Status::made_up(inode_number_of(&self.path()), S_IFCHR | mode, 0)
            .of_device(self.device_number())
    }
}

pub(crate) struct TerminalEnd {
    terminal: SharedTerminal,
    node: TerminalNode,
    path: String,
}

impl TerminalEnd {
    pub(crate) fn open(terminal: SharedTerminal, node: TerminalNode) -> Self {
        if node != TerminalNode::Multiplexer {
            *terminal.borrow_mut().slaves.get_or_insert(0) += 1;
        }
        Self { terminal, node, path: node.path() }
    }

    pub(crate) fn terminal(&self) -> SharedTerminal {
        self.terminal.clone()
    }

    pub(crate) fn is_master(&self) -> bool {
        self.node == TerminalNode::Multiplexer
    }

    pub(crate) fn is_hung_up(&self) -> bool {
        !self.terminal.borrow().has_master
    }
}

impl File for TerminalEnd {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, _: u64) -> Result<Status, Errno> {
        Ok(self.node.status())
    }

    fn read_only_path(&self) -> Option<&str> {
        Some(&self.path)
    }

    fn readiness(&self, _: SignalSet) -> FileReadiness {
        let terminal = self.terminal.borrow();
        let discipline = &terminal.discipline;
        let readiness = FileReadiness::new(terminal.edges);

        if self.is_master() {
            return readiness
                .with(EpollFlags::EPOLLIN, discipline.output.unread() > 0)
                .with(EpollFlags::EPOLLOUT, discipline.has_input_space())
                .with(EpollFlags::EPOLLHUP, terminal.slaves == Some(0));
        }
        let after_hang_up =
            FileReadiness::ALWAYS.events | EpollFlags::EPOLLERR | EpollFlags::EPOLLHUP;
        readiness
            .with(EpollFlags::EPOLLIN, discipline.is_readable())
            .with(EpollFlags::EPOLLOUT, discipline.output.has_space())
            .with(after_hang_up, !terminal.has_master)
    }

    fn read(&mut self, context: &mut Context<'_>, _: u64, limit: usize) -> Result<Vec<u8>, Errno> {
        if limit == 0 || self.is_hung_up() {
            return Ok(Vec::new());
        }

        let mut terminal = self.terminal.borrow_mut();
        let bytes = if self.is_master() {
            Some(terminal.discipline.output.take(limit)).filter(|bytes| !bytes.is_empty())
        } else {
            terminal.discipline.read(limit)
        };
        let has_peer_closed = terminal.slaves == Some(0);
        let bytes = bytes.ok_or(if has_peer_closed { Errno::EIO } else { Errno::EAGAIN })?;

        terminal.note_change();
        context.wakes_waiters = true;
        Ok(bytes)
    }

    fn write(&mut self, context: &mut Context<'_>, _: u64, bytes: Vec<u8>) -> Result<usize, Errno> {
        if self.is_hung_up() {
            return Err(Errno::EIO);
        }

        let mut terminal = self.terminal.borrow_mut();
        let discipline = &mut terminal.discipline;
        let count =
            if self.is_master() { discipline.type_bytes(&bytes) } else { discipline.write(&bytes) };
        if count == 0 && !bytes.is_empty() {
            return Err(Errno::EAGAIN);
        }

        terminal.note_change();
        context.wakes_waiters = true;
        Ok(count)
    }

    fn unread(&self) -> usize {
        let discipline = &self.terminal.borrow().discipline;
        if self.is_master() { discipline.output.unread() } else { discipline.unread() }
    }
}

impl Drop for TerminalEnd {
    fn drop(&mut self) {
        let mut terminal = self.terminal.borrow_mut();
        if self.is_master() {
            terminal.hang_up();
        } else {
            terminal.slaves = terminal.slaves.map(|count| count - 1);
        }
        terminal.note_change();
    }
}
