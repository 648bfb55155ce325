//! The limits on the resources of a process.

use libc::{
    RLIM_INFINITY, RLIMIT_CORE, RLIMIT_NICE, RLIMIT_NOFILE, RLIMIT_NPROC, RLIMIT_RTPRIO,
    RLIMIT_SIGPENDING, RLIMIT_STACK,
};
use nix::errno::Errno;

use crate::abi::{Fd, MAX_DESCRIPTORS, MAX_PENDING_SIGNALS, MAX_THREADS, Rlimit, STACK_BYTES};

/// The name and the unit of each resource in `/proc`, by its number.
pub(crate) const RESOURCES: [(&str, &str); 16] = [
    ("cpu time", "seconds"),
    ("file size", "bytes"),
    ("data size", "bytes"),
    ("stack size", "bytes"),
    ("core file size", "bytes"),
    ("resident set", "bytes"),
    ("processes", "processes"),
    ("open files", "files"),
    ("locked memory", "bytes"),
    ("address space", "bytes"),
    ("file locks", "locks"),
    ("pending signals", "signals"),
    ("msgqueue size", "bytes"),
    ("nice priority", ""),
    ("realtime priority", ""),
    ("realtime timeout", "us"),
];

#[derive(Clone)]
pub(crate) struct Limits([Rlimit; RESOURCES.len()]);

pub(crate) fn default_limit(resource: u32) -> u64 {
    match resource {
        RLIMIT_STACK => STACK_BYTES,
        RLIMIT_NOFILE => MAX_DESCRIPTORS as u64,
        RLIMIT_NPROC => MAX_THREADS as u64,
        RLIMIT_SIGPENDING => MAX_PENDING_SIGNALS as u64,
        RLIMIT_CORE | RLIMIT_NICE | RLIMIT_RTPRIO => 0,
        _ => RLIM_INFINITY,
    }
}

impl Default for Limits {
    fn default() -> Self {
        let limits = std::array::from_fn(|resource| default_limit(resource as u32));
        Self(limits.map(|limit| Rlimit { soft: limit, hard: limit }))
    }
}

impl Limits {
    pub(crate) fn get(&self, resource: u32) -> Result<Rlimit, Errno> {
        self.0.get(resource as usize).copied().ok_or(Errno::EINVAL)
    }

    pub(crate) fn all(&self) -> &[Rlimit] {
        &self.0
    }

    /// Returns the limit in force on a resource that exists.
    pub(crate) fn soft(&self, resource: u32) -> u64 {
        self.0[resource as usize].soft
    }

    /// Changes a limit. A hard one can be raised unless it has been lowered, because start scripts expect the generous
    /// limits of a server.
    pub(crate) fn set(&mut self, resource: u32, new: Rlimit) -> Result<(), Errno> {
        let old = self.get(resource)?;
        if new.soft > new.hard {
            return Err(Errno::EINVAL);
        }
        if new.hard > old.hard && old.hard < default_limit(resource) {
            return Err(Errno::EPERM);
        }

        self.0[resource as usize] = new;
        Ok(())
    }

    pub(crate) fn allows_descriptor(&self, fd: Fd) -> bool {
        u64::try_from(fd.0).is_ok_and(|fd| fd < self.soft(RLIMIT_NOFILE))
    }
}
