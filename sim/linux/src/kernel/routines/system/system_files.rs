//! The files of `/proc`, `/sys`, `/dev` and `/etc` that would reveal the host.

use std::{collections::BTreeSet, rc::Rc};

use harness::guest::ROOT;
use libc::{CLOCK_BOOTTIME, CLOCK_REALTIME};
use zerocopy::IntoBytes as _;

use super::process_status::ProcessText;
use crate::{
    abi::{
        CLOCK_TICK_NS, Id, MAX_DESCRIPTORS, MAX_INOTIFY_EVENTS, MAX_INOTIFY_INSTANCES,
        MAX_INOTIFY_WATCHES, SECOND_NS, USER_ID,
    },
    kernel::{
        file::{description::Description, device::Device, terminal::end::TerminalNode},
        fs::{location::within, namespace::SDK_LIBRARY},
        state::Kernel,
        threads::thread::Thread,
    },
    platform::feature_names,
    supervision::{SDK_FILE, USER, USER_PROGRAMS, watch::EVENTS_FILE},
};

/// The names in `/proc` that depend on the kernel's configuration or on the moment, so that programs expect them to be
/// missing.
const OPTIONAL_NAMES: [&str; 14] = [
    "attr",
    "cgroups",
    "coredump_filter",
    "crypto",
    "ctty",
    "fd",
    "io",
    "loginuid",
    "numa_maps",
    "pressure",
    "task",
    "version_signature",
    "wchan",
    "xen",
];

const DEVICE_NAMES: [&str; 13] = [
    "fd", "full", "null", "ptmx", "pts", "random", "shm", "stderr", "stdin", "stdout", "tty",
    "urandom", "zero",
];

/// The files of `/proc` that belong to no process. Its directories and their listings follow from these.
const MACHINE_FILES: [&str; 30] = [
    "cpuinfo",
    "filesystems",
    "loadavg",
    "meminfo",
    "mounts",
    "net/if_inet6",
    "self",
    "stat",
    "sys/fs/file-max",
    "sys/fs/inotify/max_queued_events",
    "sys/fs/inotify/max_user_instances",
    "sys/fs/inotify/max_user_watches",
    "sys/fs/pipe-max-size",
    "sys/kernel/cap_last_cap",
    "sys/kernel/hostname",
    "sys/kernel/ngroups_max",
    "sys/kernel/osrelease",
    "sys/kernel/pid_max",
    "sys/kernel/random/boot_id",
    "sys/kernel/random/uuid",
    "sys/net/core/somaxconn",
    "sys/net/ipv4/ip_local_port_range",
    "sys/net/ipv4/ip_unprivileged_port_start",
    "sys/vm/max_map_count",
    "sys/vm/overcommit_memory",
    "thread-self",
    "tty/drivers",
    "uptime",
    "version",
    "vmstat",
];

pub(crate) enum SystemFile {
    Text(String),
    ProcessText(ProcessText),
    Directory(Vec<String>),
    Link(String),
    Device(Device),
    Terminal(TerminalNode),
    /// A file of another user's process.
    Forbidden,
    SdkOutput,
    TestEvents,
    /// The `comm` of a thread, with its present contents.
    ThreadName(Id, String),
    /// An open file of a process that has no path.
    Descriptor(Rc<Description>),
    /// The link to such a file. Its text only describes that, as `pipe:[7]` does.
    DescriptorLink(String),
}

pub(crate) fn directory(names: impl IntoIterator<Item: ToString>) -> SystemFile {
    SystemFile::Directory(names.into_iter().map(|name| name.to_string()).collect())
}

/// Returns the first name of each path.
fn first_names(paths: impl IntoIterator<Item = &'static str>) -> BTreeSet<&'static str> {
    paths.into_iter().filter_map(|path| path.split('/').next()).collect()
}

/// Returns a directory that leads to some of [`MACHINE_FILES`], by its path within `/proc`.
fn machine_directory(path: &str) -> Option<SystemFile> {
    let names = first_names(MACHINE_FILES.into_iter().filter_map(|file| within(file, path)));
    (!names.is_empty()).then(|| directory(names))
}

/// Formats `/proc/cpuinfo`.
fn describe_cores(cores: u64) -> String {
    let flags = feature_names().join(" ");
    let describe = |core| {
        format!(
            "processor\t: {core}\nmodel name\t: simulated\ncpu MHz\t\t: 1000.000\nflags\t\t: {flags}\n\n"
        )
    };
    (0..cores).map(describe).collect()
}

/// Replaces the ids in a path, so that one report covers all threads and processes.
pub(crate) fn without_numbers(path: &str) -> String {
    let names = path.split('/').map(|name| if name.parse::<Id>().is_ok() { "N" } else { name });
    Vec::from_iter(names).join("/")
}

/// Formats 16 bytes as a UUID of version 4.
fn uuid(bytes: &[u8]) -> String {
    let hex = data_encoding::HEXLOWER.encode(bytes);
    format!("{}-{}-4{}-8{}-{}\n", &hex[..8], &hex[8..12], &hex[13..16], &hex[17..20], &hex[20..])
}

/// Returns the files that are the same for every node.
fn fixed_file(path: &str, cores: u64, memory_bytes: u64) -> Option<SystemFile> {
    let memory_kib = memory_bytes >> 10;
    let free_kib = memory_kib / 2;

    Some(SystemFile::Text(match path {
        "/dev" => return Some(directory(DEVICE_NAMES)),
        "/dev/ptmx" => return Some(SystemFile::Terminal(TerminalNode::Multiplexer)),
        "/dev/pts/ptmx" => return Some(SystemFile::Link("../ptmx".into())),
        "/dev/tty" => return Some(SystemFile::Terminal(TerminalNode::Controlling)),
        "/dev/full" => return Some(SystemFile::Device(Device::Full)),
        "/dev/null" => return Some(SystemFile::Device(Device::Null)),
        "/dev/zero" => return Some(SystemFile::Device(Device::Zero)),
        "/dev/random" | "/dev/urandom" => return Some(SystemFile::Device(Device::Random)),
        "/dev/fd" => return Some(SystemFile::Link("/proc/self/fd".into())),
        "/dev/stdin" => return Some(SystemFile::Link("fd/0".into())),
        "/dev/stdout" => return Some(SystemFile::Link("fd/1".into())),
        "/dev/stderr" => return Some(SystemFile::Link("fd/2".into())),
        "/sys" => return Some(directory(["devices"])),
        "/sys/devices/system/cpu" => {
            return Some(directory((0..cores).map(|core| format!("cpu{core}"))));
        }

        "/etc/passwd" => {
            format!("root:x:0:0::/root:/bin/sh\n{USER}:x:{USER_ID}:{USER_ID}::{ROOT}:/bin/sh\n")
                + "nobody:x:65534:65534::/:/bin/false\n"
        }
        "/etc/group" => format!("root:x:0:\n{USER}:x:{USER_ID}:\nnogroup:x:65534:\n"),
        "/etc/nsswitch.conf" => {
            "passwd: files\ngroup: files\nhosts: files\nservices: files\nprotocols: files\n".into()
        }
        "/etc/host.conf" => "multi on\n".into(),
        "/etc/timezone" => "Etc/UTC\n".into(),
        "/etc/mtab" | "/proc/mounts" => {
            format!("/dev/sda / ext4 ro 0 0\n/dev/sdb {ROOT} ext4 rw 0 0\n")
        }

        "/proc/cpuinfo" => describe_cores(cores),
        "/proc/meminfo" => format!(
            "MemTotal: {memory_kib} kB\nMemFree: {free_kib} kB\nMemAvailable: {free_kib} kB\nBuffers: 0 kB\nCached: 0 kB\n\
             SwapCached: 0 kB\nActive: {free_kib} kB\nInactive: 0 kB\nSwapTotal: 0 kB\nSwapFree: 0 kB\nShmem: 0 kB\n\
             Slab: 0 kB\nSReclaimable: 0 kB\n"
        ),
        "/proc/vmstat" => "pgpgin 0\npgpgout 0\npswpin 0\npswpout 0\n".into(),
        "/proc/tty/drivers" => {
            "/dev/tty /dev/tty 5 0 system:/dev/tty\n/dev/ptmx /dev/ptmx 5 2 system\n\
             pty_slave /dev/pts 136 0-1048575 pty:slave\n"
                .into()
        }
        "/proc/loadavg" => "0.00 0.00 0.00 1/1 1\n".into(),
        "/proc/version" => "Linux version 6.1.0\n".into(),
        "/proc/net/if_inet6" => "00000000000000000000000000000001 01 80 10 80       lo\n".into(),
        "/proc/filesystems" => "\text4\nnodev\tproc\nnodev\ttmpfs\n".into(),
        "/proc/sys/kernel/osrelease" => "6.1.0\n".into(),
        "/proc/sys/kernel/ngroups_max" => "65536\n".into(),
        "/proc/sys/kernel/cap_last_cap" => "40\n".into(),
        "/proc/sys/kernel/pid_max" => "4194304\n".into(),
        "/proc/sys/fs/pipe-max-size" => "1048576\n".into(),
        "/proc/sys/net/ipv4/ip_local_port_range" => "32768\t60999\n".into(),
        "/proc/sys/net/ipv4/ip_unprivileged_port_start" => "0\n".into(),
        "/proc/sys/fs/file-max" => format!("{MAX_DESCRIPTORS}\n"),
        "/proc/sys/fs/inotify/max_queued_events" => format!("{MAX_INOTIFY_EVENTS}\n"),
        "/proc/sys/fs/inotify/max_user_instances" => format!("{MAX_INOTIFY_INSTANCES}\n"),
        "/proc/sys/fs/inotify/max_user_watches" => format!("{MAX_INOTIFY_WATCHES}\n"),
        "/proc/sys/net/core/somaxconn" => "4096\n".into(),
        "/proc/sys/vm/overcommit_memory" => "1\n".into(),
        "/proc/sys/vm/max_map_count" => "262144\n".into(),
        "/sys/devices/system/cpu/online"
        | "/sys/devices/system/cpu/possible"
        | "/sys/devices/system/cpu/present" => {
            format!("0-{}\n", cores - 1)
        }
        _ => return None,
    }))
}

impl Kernel {
    /// Returns the made-up file at a resolved path, if there is one.
    pub(crate) fn system_file(&mut self, path: &str) -> Option<SystemFile> {
        let text = |text| Some(SystemFile::Text(text));
        match (path, self.namespace.mounts()) {
            ("/proc/mounts", Some(mounts)) => return text(mounts.table()),
            (SDK_FILE, Some(_)) if !self.recorder.accepts_assertions => self.check_sdk_start(),
            (_, Some(_)) if within(path, USER_PROGRAMS).is_some() => return None,
            _ => {}
        }

        match path {
            SDK_FILE => self.recorder.accepts_assertions.then_some(SystemFile::SdkOutput),
            EVENTS_FILE => self.recorder.is_watched.then_some(SystemFile::TestEvents),
            SDK_LIBRARY => {
                self.check_sdk_start();
                None
            }
            USER_PROGRAMS => Some(SystemFile::Directory(Vec::new())),
            "/etc/resolv.conf" => text(self.network.hosts().resolver_settings()),
            "/etc/hosts" => text(self.network.hosts().table()),
            "/etc/hostname" | "/proc/sys/kernel/hostname" => {
                text(format!("{}\n", self.network.hosts().own_name()))
            }
            "/etc/machine-id" => text(format!("{:032x}\n", self.network.hosts().own())),
            "/proc" => {
                let ids = self.threads.visible_ids().into_iter().map(|id| id.to_string());
                Some(directory(first_names(MACHINE_FILES).into_iter().map(String::from).chain(ids)))
            }
            "/dev/pts" => Some(directory(self.terminals.indexes())),
            "/proc/sys/kernel/random/uuid" => text(uuid(&self.entropy.bytes(16))),
            "/proc/sys/kernel/random/boot_id" => text(uuid([self.machine.boot_id; 2].as_bytes())),
            "/proc/thread-self" => {
                let path =
                    format!("{}/task/{}", self.threads.process_id(), self.threads.thread_id());
                Some(SystemFile::Link(path))
            }
            "/proc/self" => Some(SystemFile::Link(self.threads.process_id().to_string())),
            "/proc/stat" => text(self.machine_statistics()),
            "/proc/uptime" => {
                let uptime = self.clock.read(CLOCK_BOOTTIME);
                let [uptime, idle] = [uptime, self.idle_time()].map(|time| {
                    format!("{}.{:02}", time / SECOND_NS, time % SECOND_NS / CLOCK_TICK_NS)
                });
                text(format!("{uptime} {idle}\n"))
            }
            _ => fixed_file(path, self.threads.cores(), self.memory_bytes).or_else(|| {
                if let Some(name) = within(path, USER_PROGRAMS) {
                    return self.namespace.host().find_program(name).map(SystemFile::Link);
                }

                if let Some(name) = within(path, "/dev/pts") {
                    let index =
                        name.parse().ok().filter(|index| self.terminals.find(*index).is_some());
                    return index.map(TerminalNode::Slave).map(SystemFile::Terminal);
                }

                let rest = within(path, "/proc")?;
                let first = rest.split('/').next()?;
                match first.parse() {
                    Ok(id) => self.process_file(id, within(rest, first)?),
                    Err(_) => machine_directory(rest),
                }
            }),
        }
    }

    /// Returns the nanoseconds since boot in which the cores have run no thread.
    fn idle_time(&self) -> u64 {
        let total = self.clock.read(CLOCK_BOOTTIME).saturating_mul(self.threads.cores());
        total.saturating_sub(self.threads.activity().cpu_time)
    }

    /// Formats `/proc/stat`. The cores have equal shares of the work.
    fn machine_statistics(&self) -> String {
        let cores = self.threads.cores();
        let activity = self.threads.activity();
        let line = |name: &str, shares: u64| {
            let [busy, idle] =
                [activity.cpu_time, self.idle_time()].map(|time| time / shares / CLOCK_TICK_NS);
            format!("cpu{name} {busy} 0 0 {idle} 0 0 0 0 0 0\n")
        };
        let of_cores: String = (0..cores).map(|core| line(&core.to_string(), cores)).collect();

        let boot = self.clock.read(CLOCK_REALTIME).saturating_sub(self.clock.read(CLOCK_BOOTTIME));
        format!(
            "{}{of_cores}intr 0\nctxt {}\nbtime {}\nprocesses {}\nprocs_running {}\nprocs_blocked 0\nsoftirq 0\n",
            line(" ", 1),
            activity.waits,
            boot / SECOND_NS,
            self.threads.last_id(),
            self.threads.threads_where(Thread::is_runnable).len(),
        )
    }

    /// Reports a made-up file that the program has failed to open, if every Linux has it.
    pub(crate) fn report_missing(&mut self, path: &str) {
        let names = Vec::from_iter(path.split('/').skip(1));
        let is_expected = match names[..] {
            _ if names.iter().any(|name| OPTIONAL_NAMES.contains(name)) => false,
            ["proc", first, ..] => {
                first.parse().ok().is_none_or(|id| self.threads.find_thread(id).is_some())
            }
            _ => false,
        };

        if is_expected {
            self.recorder.report(format!("was refused the file {}", without_numbers(path)));
        }
    }
}
