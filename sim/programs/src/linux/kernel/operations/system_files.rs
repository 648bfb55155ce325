//! The files of `/proc`, `/sys`, `/dev` and `/etc` that would reveal the host.

use harness::guest::ROOT;
use libc::CLOCK_MONOTONIC;

use crate::{
    linux::{
        abi::{CORES, Fd, Id, MAX_DESCRIPTORS, MEMORY_BYTES, SECOND_NS, STACK_BYTES, USER_ID},
        kernel::{file::device::Device, fs::namespace::within, state::Kernel},
    },
    supervision::USER,
};

/// The resident memory that each process claims to have, in pages.
const RESIDENT_PAGES: u64 = 4_096;

pub(crate) enum SystemFile {
    Text(String),
    Directory(Vec<String>),
    Link(String),
    Device(Device),
    /// A descriptor of the process that has no path.
    Descriptor(Fd),
}

fn directory(names: impl IntoIterator<Item: ToString>) -> SystemFile {
    SystemFile::Directory(names.into_iter().map(|name| name.to_string()).collect())
}

/// Returns the files that are the same for every node.
fn fixed_file(path: &str) -> Option<SystemFile> {
    let memory_kib = MEMORY_BYTES >> 10;
    let free_kib = memory_kib / 2;
    let for_each_core = |line: fn(u64) -> String| (0..CORES).map(line).collect::<String>();

    Some(SystemFile::Text(match path {
        "/dev" => return Some(directory(["fd", "null", "random", "shm", "urandom", "zero"])),
        "/dev/null" => return Some(SystemFile::Device(Device::Null)),
        "/dev/zero" => return Some(SystemFile::Device(Device::Zero)),
        "/dev/random" | "/dev/urandom" => return Some(SystemFile::Device(Device::Random)),
        "/dev/fd" => return Some(SystemFile::Link("/proc/self/fd".into())),
        "/dev/stdin" => return Some(SystemFile::Link("fd/0".into())),
        "/dev/stdout" => return Some(SystemFile::Link("fd/1".into())),
        "/dev/stderr" => return Some(SystemFile::Link("fd/2".into())),
        "/sys" => return Some(directory(["devices"])),
        "/sys/devices/system/cpu" => {
            return Some(directory((0..CORES).map(|core| format!("cpu{core}"))));
        }

        "/etc/passwd" => {
            format!("root:x:0:0::/root:/bin/sh\n{USER}:x:{USER_ID}:{USER_ID}::{ROOT}:/bin/sh\n")
        }
        "/etc/group" => format!("root:x:0:\n{USER}:x:{USER_ID}:\n"),
        "/etc/nsswitch.conf" => {
            "passwd: files\ngroup: files\nhosts: files\nservices: files\nprotocols: files\n".into()
        }
        "/etc/host.conf" => "multi on\n".into(),
        "/etc/resolv.conf" => "nameserver 127.0.0.1\n".into(),
        "/etc/timezone" => "Etc/UTC\n".into(),
        "/etc/mtab" | "/proc/mounts" => {
            format!("/dev/sda / ext4 ro 0 0\n/dev/sdb {ROOT} ext4 rw 0 0\n")
        }

        "/proc/cpuinfo" => for_each_core(|core| {
            format!("processor\t: {core}\nmodel name\t: simulated\ncpu MHz\t\t: 1000.000\n\n")
        }),
        "/proc/stat" => {
            let cores = for_each_core(|core| format!("cpu{core} 0 0 0 1 0 0 0 0 0 0\n"));
            format!("cpu  0 0 0 {CORES} 0 0 0 0 0 0\n{cores}btime 1\n")
        }
        "/proc/meminfo" => format!(
            "MemTotal: {memory_kib} kB\nMemFree: {free_kib} kB\nMemAvailable: {free_kib} kB\nBuffers: 0 kB\nCached: 0 kB\n\
             SwapTotal: 0 kB\nSwapFree: 0 kB\n"
        ),
        "/proc/loadavg" => "0.00 0.00 0.00 1/1 1\n".into(),
        "/proc/version" => "Linux version 6.1.0\n".into(),
        "/proc/net/if_inet6" => "00000000000000000000000000000001 01 80 10 80       lo\n".into(),
        "/proc/sys/fs/file-max" => format!("{MAX_DESCRIPTORS}\n"),
        "/proc/sys/net/core/somaxconn" => "4096\n".into(),
        "/proc/sys/vm/overcommit_memory" => "1\n".into(),
        "/proc/sys/vm/max_map_count" => "262144\n".into(),
        "/sys/devices/system/cpu/online"
        | "/sys/devices/system/cpu/possible"
        | "/sys/devices/system/cpu/present" => {
            format!("0-{}\n", CORES - 1)
        }
        _ => return None,
    }))
}

impl Kernel {
    /// Returns the made-up file at a resolved path, if there is one.
    pub(crate) fn system_file(&mut self, path: &str) -> Option<SystemFile> {
        let text = |text| Some(SystemFile::Text(text));
        match path {
            "/etc/hosts" => text(self.network.hosts().table()),
            "/etc/hostname" | "/proc/sys/kernel/hostname" => {
                text(format!("{}\n", self.network.hosts().own_name()))
            }
            "/etc/machine-id" => text(format!("{:032x}\n", self.network.hosts().own())),
            "/proc" => Some(directory(self.tasks.process_ids())),
            "/proc/self" | "/proc/thread-self" => {
                Some(SystemFile::Link(self.tasks.process_id().to_string()))
            }
            "/proc/uptime" => {
                text(format!("{}.00 0.00\n", self.clock.read(CLOCK_MONOTONIC) / SECOND_NS))
            }
            _ => fixed_file(path).or_else(|| {
                let rest = within(path, "/proc")?;
                let id = rest.split('/').next()?;
                self.process_file(id.parse().ok()?, within(rest, id)?)
            }),
        }
    }

    /// Returns a file of a process's directory in `/proc`.
    fn process_file(&mut self, id: Id, name: &str) -> Option<SystemFile> {
        // A descriptor with a path is a link to that, so opening it opens the file again.
        if let Some(fd) = name.strip_prefix("fd/").filter(|_| id == self.tasks.process_id()) {
            let fd = Fd(fd.parse().ok()?);
            let path = self.description(fd).ok()?.path().ok()?;
            return Some(path.map_or(SystemFile::Descriptor(fd), SystemFile::Link));
        }

        let process = self.tasks.find_process(id).filter(|process| process.is_running())?;
        let threads = self.tasks.threads_of(id);
        let tracee = &self.tasks.find_thread(*threads.first()?)?.tracee;
        let image = process.memory.image();

        Some(SystemFile::Text(match name {
            "" => {
                return Some(directory([
                    "cmdline", "cwd", "exe", "fd", "limits", "maps", "stat", "statm", "status",
                    "task",
                ]));
            }
            "exe" => return Some(SystemFile::Link(image.executable.clone())),
            "cwd" => return Some(SystemFile::Link(process.directory.clone())),
            "fd" => return Some(directory(process.descriptors.iter().map(|(fd, _)| fd.0))),
            "task" => return Some(directory(threads)),
            "mounts" => return fixed_file("/proc/mounts"),
            "cmdline" => tracee.command_line()?,
            "comm" => "program\n".into(),
            // The C library finds the main thread's stack here.
            "maps" => {
                format!("{}\n", tracee.stack_mapping()?)
            }
            "limits" => format!(
                "Limit Soft Limit Hard Limit Units\nMax stack size {STACK_BYTES} {STACK_BYTES} bytes\n\
                 Max open files {MAX_DESCRIPTORS} {MAX_DESCRIPTORS} files\n"
            ),
            "stat" => format!(
                "{id} (program) R {} {group} {group} 0 -1 0 0 0 0 0 0 0 0 0 20 0 {} 0 1 {} {RESIDENT_PAGES} {} 0 0 {}{}\n",
                process.parent(),
                threads.len(),
                RESIDENT_PAGES << 12,
                u64::MAX,
                image.initial_stack,
                " 0".repeat(24),
                group = process.group,
            ),
            "statm" => format!("{RESIDENT_PAGES} {RESIDENT_PAGES} 0 0 0 0 0\n"),
            "status" => format!(
                "Name:\tprogram\nState:\tR (running)\nPid:\t{id}\nPPid:\t{}\nVmSize:\t{kib} kB\nVmRSS:\t{kib} kB\nThreads:\t{}\n",
                process.parent(),
                threads.len(),
                kib = RESIDENT_PAGES * 4,
            ),
            _ => return None,
        }))
    }
}
