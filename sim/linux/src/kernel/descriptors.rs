//! The table of a process's descriptors.

use std::{collections::BTreeMap, rc::Rc};

use libc::c_int;
use nix::errno::Errno;

use super::file::description::Description;
use crate::abi::{Fd, MAX_DESCRIPTORS};

#[derive(Clone)]
pub(crate) struct Descriptor {
    pub(crate) description: Rc<Description>,
    pub(crate) closes_on_exec: bool,
}

#[derive(Clone, Default)]
pub(crate) struct Descriptors(BTreeMap<Fd, Descriptor>);

impl Descriptors {
    fn is_in_range(fd: Fd) -> bool {
        (0..MAX_DESCRIPTORS).contains(&fd.0)
    }

    pub(crate) fn get(&self, fd: Fd) -> Result<&Descriptor, Errno> {
        self.0.get(&fd).ok_or(Errno::EBADF)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Fd, &Descriptor)> {
        self.0.iter().map(|(fd, descriptor)| (*fd, descriptor))
    }

    pub(crate) fn select(&self, is_selected: impl Fn(Fd, &Descriptor) -> bool) -> Vec<Fd> {
        self.iter()
            .filter_map(|(fd, descriptor)| is_selected(fd, descriptor).then_some(fd))
            .collect()
    }

    /// Gives a descriptor the lowest free number from `least` on, unless the table is full.
    pub(crate) fn insert(&mut self, descriptor: Descriptor, least: Fd) -> Option<Fd> {
        // The numbers are sorted, so the first that differs from a count from `least` follows a gap.
        let numbers = self.0.range(least..).map(|(fd, _)| fd.0);
        let used = numbers.zip(least.0..).take_while(|(number, expected)| number == expected);
        let fd = Some(Fd(least.0 + used.count() as c_int)).filter(|fd| Self::is_in_range(*fd))?;

        self.0.insert(fd, descriptor);
        Some(fd)
    }

    pub(crate) fn set_closes_on_exec(&mut self, fd: Fd, closes_on_exec: bool) -> Result<(), Errno> {
        self.0.get_mut(&fd).ok_or(Errno::EBADF)?.closes_on_exec = closes_on_exec;
        Ok(())
    }

    pub(crate) fn remove(&mut self, fd: Fd) -> Result<Descriptor, Errno> {
        self.0.remove(&fd).ok_or(Errno::EBADF)
    }
}
