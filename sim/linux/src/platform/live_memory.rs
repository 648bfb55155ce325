//! The memory of a [`LiveThread`]'s process, and its files in `/proc`.

use libc::c_int;
use nix::errno::Errno;
use syscalls::Sysno;
use zerocopy::IntoBytes as _;

use super::{
    host_limits::{check_io_shortage, check_shortage},
    launch::REAL_DESCRIPTOR,
    live_thread::LiveThread,
    ptrace::{SCRATCH, lost_control},
    vdso,
};
use crate::abi::c_string;

impl LiveThread {
    pub(super) fn read(&self, address: u64, length: usize) -> Result<Vec<u8>, Errno> {
        self.thread.read(address, length)
    }

    pub(super) fn write(&self, address: u64, bytes: &[u8]) -> Result<(), Errno> {
        self.thread.write(address, bytes)
    }

    /// Sets the clocks that its process reads without a call, by their ids and in nanoseconds.
    pub(super) fn publish_clocks(&self, uptime: u64, clocks: [u64; vdso::CLOCKS]) {
        let data = vdso::Data { next_read: 1, uptime, clocks };
        if self.write(vdso::DATA, data.as_bytes()).is_err() {
            lost_control("it has unmapped the vDSO");
        }
    }

    /// Returns the uptime to which the reads of those clocks have moved them.
    pub(super) fn shown_uptime(&self) -> u64 {
        vdso::shown_uptime(self.thread)
    }

    /// Makes a file the [`REAL_DESCRIPTOR`] of its process.
    pub(super) fn open_for_mapping(&mut self, path: &str, access: c_int) -> Result<(), Errno> {
        // After the close, the descriptor is the lowest that is free, and `open` returns it.
        let _ = self.real_call(Sysno::close, &[REAL_DESCRIPTOR]);
        self.write(SCRATCH, &c_string(path))?;
        let opened = self.real_call(Sysno::open, &[SCRATCH, access as u64]);
        opened.map(drop).inspect_err(|error| check_shortage(*error))
    }

    /// Returns the `cmdline` of its process in `/proc`.
    pub(super) fn command_line(&self) -> Option<String> {
        self.leader.proc_file("cmdline").inspect_err(check_io_shortage).ok()
    }

    /// Returns the `environ` of its process in `/proc`.
    pub(super) fn environment(&self) -> Option<String> {
        self.leader.proc_file("environ").inspect_err(check_io_shortage).ok()
    }

    /// Returns the `maps` of its process in `/proc`, without the host's inode numbers and the real kernel's pages.
    pub(super) fn mappings(&self) -> Option<String> {
        let mut text = String::new();
        for line in self.leader.proc_file("maps").inspect_err(check_io_shortage).ok()?.lines() {
            let fields = Vec::from_iter(line.splitn(6, ' ').map(str::trim));
            if let [addresses, access, offset, _device, _inode, name] = fields[..]
                && !name.starts_with("[v")
            {
                text += &format!("{addresses} {access} {offset} 00:00 0 {name}\n");
            }
        }
        Some(text)
    }
}
