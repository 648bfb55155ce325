//! The directories of processes and threads in `/proc`.

use harness::guest::ROOT;
use libc::{RLIMIT_NOFILE, RLIMIT_STACK, SIG_IGN};

use super::system_files::{SystemFile, directory};
use crate::linux::{
    abi::{CLOCK_TICK_NS, Fd, Id, OFlag, PAGE_BYTES, Rlimit, SignalAction, SignalSet},
    kernel::{
        credentials::Ids,
        descriptors::Descriptor,
        file::pidfd::PidFd,
        state::Kernel,
        threads::{
            process::{INIT_ID, Process},
            thread::{Thread, ThreadAttributes},
        },
    },
};

/// The resident memory that each process claims to have, in pages.
const RESIDENT_PAGES: u64 = 4_096;
const NAMES: [&str; 16] = [
    "cmdline",
    "comm",
    "cwd",
    "environ",
    "exe",
    "fd",
    "fdinfo",
    "limits",
    "maps",
    "mountinfo",
    "mounts",
    "oom_score_adj",
    "stat",
    "statm",
    "status",
    "task",
];

/// A thread with its process.
struct ThreadEntry<'a> {
    id: Id,
    thread: &'a Thread,
    process: &'a Process,
    siblings: Vec<Id>,
}

impl ThreadEntry<'_> {
    /// Formats the 52 fields of `stat`. Those that the simulation does not have are zero.
    fn stat(&self) -> String {
        let Self { id, thread, process, siblings } = self;
        let ThreadAttributes { name, niceness, .. } = &thread.attributes;
        let state = if thread.is_waiting() { 'S' } else { 'R' };
        let [ticks, children_ticks] =
            [process.cpu_time(), process.children_cpu_time()].map(|time| time / CLOCK_TICK_NS);

        let fields = [
            format!(
                "{id} ({name}) {state} {} {} {}",
                process.parent(),
                process.group,
                process.session
            ),
            format!("0 -1 0 0 0 0 0 {ticks} 0 {children_ticks} 0"),
            format!("{} {niceness} {} 0 1", 20 + niceness, siblings.len()),
            format!("{} {RESIDENT_PAGES} {}", RESIDENT_PAGES * PAGE_BYTES, u64::MAX),
            format!("0 0 {}{}\n", process.memory.program().initial_stack, " 0".repeat(24)),
        ];
        fields.join(" ")
    }

    fn status(&self) -> String {
        let Self { id, thread, process, siblings } = self;
        let credentials = &thread.attributes.credentials;
        let sets = credentials.capabilities;
        let ids = |Ids { real, effective, saved, file_system }| {
            format!("{real}\t{effective}\t{saved}\t{file_system}")
        };
        let memory = format!("{} kB", RESIDENT_PAGES * PAGE_BYTES / 1_024);
        let signals = |set: SignalSet| format!("{:016x}", set.0);
        let capabilities = |set: u64| format!("{set:016x}");

        let fields = [
            ("Name", thread.attributes.name.clone()),
            ("Umask", format!("{:04o}", process.umask)),
            ("State", if thread.is_waiting() { "S (sleeping)" } else { "R (running)" }.into()),
            ("Tgid", thread.process().to_string()),
            ("Pid", id.to_string()),
            ("PPid", process.parent().to_string()),
            ("TracerPid", "0".into()),
            ("Uid", ids(credentials.user)),
            ("Gid", ids(credentials.group)),
            ("Groups", credentials.groups.iter().map(|id| format!("{id} ")).collect()),
            ("VmSize", memory.clone()),
            ("VmHWM", memory.clone()),
            ("VmRSS", memory),
            ("Threads", siblings.len().to_string()),
            ("SigBlk", signals(thread.attributes.blocked)),
            ("SigIgn", signals(process.signals_where(|action| action.handler == SIG_IGN))),
            ("SigCgt", signals(process.signals_where(SignalAction::has_handler))),
            ("CapInh", capabilities(sets.inheritable)),
            ("CapPrm", capabilities(sets.permitted)),
            ("CapEff", capabilities(sets.effective)),
            ("CapBnd", capabilities(sets.bounding)),
            ("CapAmb", capabilities(sets.ambient)),
            ("NoNewPrivs", u8::from(credentials.has_no_new_privileges).to_string()),
            ("voluntary_ctxt_switches", "0".into()),
            ("nonvoluntary_ctxt_switches", "0".into()),
        ];
        let shown = fields.into_iter().filter(|(name, text)| *name != "Groups" || !text.is_empty());
        shown.map(|(name, text)| format!("{name}:\t{text}\n")).collect()
    }

    fn limits(&self) -> Option<String> {
        let mut text = format!("{:26}{:21}{:21}Units\n", "Limit", "Soft Limit", "Hard Limit");
        for (name, resource, unit) in
            [("Max stack size", RLIMIT_STACK, "bytes"), ("Max open files", RLIMIT_NOFILE, "files")]
        {
            let Rlimit { soft, hard } = self.process.limits.get(resource).ok()?;
            text += &format!("{name:26}{soft:<21}{hard:<21}{unit}\n");
        }
        Some(text)
    }
}

fn zombie_file(id: Id, process: &Process, name: &str) -> Option<SystemFile> {
    let Process { group, session, .. } = process;
    let parent = process.parent();

    Some(match name {
        "" => directory(["cmdline", "stat", "status"]),
        "cmdline" => SystemFile::Text(String::new()),
        "stat" => SystemFile::Text(format!(
            "{id} (defunct) Z {parent} {group} {session}{}\n",
            " 0".repeat(46)
        )),
        "status" => SystemFile::Text(format!("State:\tZ (zombie)\nPid:\t{id}\nPPid:\t{parent}\n")),
        _ => return None,
    })
}

impl Kernel {
    /// Formats a file of `fdinfo`. Libraries find the process of a pidfd there.
    fn describe_descriptor(&self, descriptor: &Descriptor) -> String {
        let Descriptor { description, closes_on_exec } = descriptor;
        let mut flags = description.flags();
        flags.set(OFlag::O_CLOEXEC, *closes_on_exec);
        let mut text = format!("pos:\t{}\nflags:\t0{:o}\n", description.offset(), flags.bits());

        if let Some(id) = description.downcast::<PidFd>().map(|pidfd| pidfd.process()) {
            let exists = id == INIT_ID || self.threads.find_process(id).is_some();
            let shown = if exists { i64::from(id) } else { -1 };
            text += &format!("Pid:\t{shown}\nNSpid:\t{shown}\n");
        }
        text
    }

    /// Replaces the host's paths in the `maps` of a process.
    fn with_aliases(&self, maps: &str) -> String {
        let translate = |line: &str| {
            let (fields, path) = line.split_at(line.find('/').unwrap_or(line.len()));
            format!("{fields}{}\n", self.namespace.aliases().shown(path))
        };
        maps.lines().map(translate).collect()
    }

    /// Returns a file of the directory of a process or a thread.
    pub(super) fn process_file(&self, id: Id, name: &str) -> Option<SystemFile> {
        if let Some(zombie) = self.threads.find_process(id).filter(|process| !process.is_running())
        {
            return zombie_file(id, zombie, name);
        }

        // A process outlives its main thread.
        let process_id = self.threads.find_thread(id).map_or(id, Thread::process);
        let siblings = self.threads.threads_of(process_id);
        let thread =
            self.threads.find_thread(id).or(self.threads.find_thread(*siblings.first()?))?;
        let process = self.threads.find_process(process_id)?;
        let entry = ThreadEntry { id, thread, process, siblings };

        if let Some(rest) = name.strip_prefix("task/") {
            let (sibling, name) = rest.split_once('/').unwrap_or((rest, ""));
            let sibling = sibling.parse().ok().filter(|id| entry.siblings.contains(id))?;
            return self.process_file(sibling, name).filter(|_| !name.starts_with("task"));
        }

        // A descriptor with a path is a link to that, so opening it opens the file again.
        if let Some(fd) = name.strip_prefix("fd/") {
            let description = &process.descriptors.get(Fd(fd.parse().ok()?)).ok()?.description;
            return Some(match description.path() {
                Ok(Some(path)) => SystemFile::Link(path),
                _ => SystemFile::Descriptor(description.clone()),
            });
        }

        if let Some(fd) = name.strip_prefix("fdinfo/") {
            let descriptor = process.descriptors.get(Fd(fd.parse().ok()?)).ok()?;
            return Some(SystemFile::Text(self.describe_descriptor(descriptor)));
        }

        match (name, self.namespace.mounts()) {
            ("maps", Some(mounts)) => {
                let maps = mounts.translate_mappings(&thread.tracee.mappings()?);
                return Some(SystemFile::Text(maps));
            }
            ("mountinfo", Some(mounts)) => return Some(SystemFile::Text(mounts.details())),
            _ => {}
        }

        Some(match name {
            "" => directory(NAMES),
            "root" => SystemFile::Link("/".into()),
            "fd" | "fdinfo" => directory(process.descriptors.iter().map(|(fd, _)| fd.0)),
            "task" => directory(entry.siblings),
            "exe" => SystemFile::Link(process.memory.program().executable.clone()),
            "cwd" => SystemFile::Link(process.directory.absolute().ok()?),
            "mounts" => SystemFile::Link("/proc/mounts".into()),

            "cmdline" => SystemFile::Text(thread.tracee.command_line()?),
            "environ" => SystemFile::Text(thread.tracee.environment()?),
            "maps" => SystemFile::Text(self.with_aliases(&thread.tracee.mappings()?)),
            "comm" => SystemFile::ThreadName(id, format!("{}\n", thread.attributes.name)),
            "limits" => SystemFile::Text(entry.limits()?),
            "mountinfo" => SystemFile::Text(format!(
                "1 1 0:3 / / ro - ext4 /dev/sda ro\n2 1 0:1 / {ROOT} rw - ext4 /dev/sdb rw\n"
            )),
            "oom_score_adj" => SystemFile::Text("0\n".into()),
            "stat" => SystemFile::Text(entry.stat()),
            "statm" => SystemFile::Text(format!("{RESIDENT_PAGES} {RESIDENT_PAGES} 0 0 0 0 0\n")),
            "status" => SystemFile::Text(entry.status()),
            _ => return None,
        })
    }
}
