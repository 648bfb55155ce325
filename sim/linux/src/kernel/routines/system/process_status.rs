//! The files of `/proc` that describe the state of a process or a thread, by proc_pid_stat(5) and proc_pid_status(5).

use libc::{RLIM_INFINITY, RLIMIT_RSS, SCHED_RESET_ON_FORK, SIG_IGN};

use crate::{
    abi::{CLOCK_TICK_NS, Id, PAGE_BYTES, SignalAction, SignalSet},
    kernel::{
        credentials::Ids,
        file::terminal::end::TerminalNode,
        memory::usage::MemoryUsage,
        state::Kernel,
        threads::{
            limits::RESOURCES,
            process::Process,
            thread::{Thread, ThreadAttributes, Wait},
        },
    },
};

/// The owner of a directory in `/proc`.
#[derive(Clone, Copy)]
pub(crate) struct TaskId {
    pub(crate) id: Id,
    /// Whether the directory is in `task`, where the CPU time is that of one thread.
    pub(crate) is_thread: bool,
}

/// A file of a process whose text is costly. Only opening it computes that, so its length is zero, as on Linux.
#[derive(Clone, Copy)]
pub(crate) struct ProcessText {
    pub(crate) task: TaskId,
    pub(crate) format: fn(&Task<'_>) -> Option<String>,
}

impl ProcessText {
    pub(crate) fn generate(self, kernel: &Kernel) -> Option<String> {
        (self.format)(&Task::find(kernel, self.task)?)
    }
}

/// A thread with its process.
pub(crate) struct Task<'a> {
    pub(crate) kernel: &'a Kernel,
    pub(crate) id: Id,
    is_thread: bool,
    pub(crate) process_id: Id,
    pub(crate) process: &'a Process,
    pub(crate) attributes: &'a ThreadAttributes,
    /// A zombie has none, and neither has an init that is not part of the program.
    pub(crate) thread: Option<&'a Thread>,
}

impl<'a> Task<'a> {
    pub(crate) fn find(kernel: &'a Kernel, TaskId { id, is_thread }: TaskId) -> Option<Self> {
        let threads = &kernel.threads;
        let thread = threads.representative_of(id);
        let process_id = thread.map_or(id, Thread::process);
        let process = threads.visible_process(process_id)?;
        let attributes = threads.attributes_of(id)?;
        Some(Self { kernel, id, is_thread, process_id, process, attributes, thread })
    }

    pub(crate) fn siblings(&self) -> Vec<Id> {
        if self.thread.is_some() {
            self.kernel.threads.threads_of(self.process_id)
        } else {
            vec![self.id]
        }
    }

    fn state(&self) -> &'static str {
        let Some(thread) = self.thread else {
            return if self.process.is_running() { "S (sleeping)" } else { "Z (zombie)" };
        };
        match thread.progress.parked {
            _ if thread.is_stopped() => "T (stopped)",
            Some(Wait::Disk) => "D (disk sleep)",
            Some(_) => "S (sleeping)",
            None => "R (running)",
        }
    }

    /// Returns the time since boot at which it was created. Init is as old as the machine.
    fn started(&self) -> u64 {
        match self.thread {
            Some(thread) if self.id != self.process_id => thread.started,
            _ => self.process.started.unwrap_or(0),
        }
    }

    fn usage(&self) -> MemoryUsage {
        let maps = self.thread.and_then(|thread| thread.tracee.mappings());
        let usage = MemoryUsage::of(&maps.unwrap_or_default(), self.kernel.memory_bytes);
        self.process.memory.usage.update(|history| history.with(usage, self.kernel.clock.now()));
        usage
    }

    /// Returns the device number of the controlling terminal, and its foreground group.
    fn terminal(&self) -> Option<(u64, i64)> {
        let terminal = self.process.terminal.as_ref()?.borrow();
        let number = TerminalNode::Slave(terminal.index).device_number();
        Some((number, terminal.control?.foreground.into()))
    }

    /// Formats the 52 fields of `stat`. Those that the simulation does not have are zero.
    pub(crate) fn stat(&self) -> String {
        let Self { id, process, attributes, .. } = self;
        let ThreadAttributes { name, niceness, blocked, .. } = attributes;
        let Process { group, session, .. } = process;
        let (terminal, foreground) = self.terminal().unwrap_or((0, -1));
        let recent = process.memory.usage.get().reusable(self.kernel.clock.now());
        let usage = recent.unwrap_or_else(|| self.usage());

        let own = self.thread.filter(|_| self.is_thread);
        let ticks = own.map_or(process.cpu_time(), Thread::cpu_time) / CLOCK_TICK_NS;
        let children_ticks = process.children_cpu_time() / CLOCK_TICK_NS;
        let started = self.started() / CLOCK_TICK_NS;

        let [pending, blocked, ignored, caught] = [
            self.thread.map(Thread::pending_signals).unwrap_or_default(),
            *blocked,
            process.signals_where(|action| action.handler == SIG_IGN),
            process.signals_where(SignalAction::has_handler),
        ]
        .map(|set| set.0 & 0x7fff_ffff);
        let exit_signal = process.exit_signal().filter(|_| *id == self.process_id).unwrap_or(-1);

        let fields = [
            format!("{id} ({name}) {} {} {group} {session}", &self.state()[..1], process.parent()),
            format!("{terminal} {foreground} 0 0 0 0 0 {ticks} 0 {children_ticks} 0"),
            format!("{} {niceness} {} 0 {started}", 20 + niceness, self.siblings().len()),
            format!("{} {}", usage.mapped_bytes, usage.resident_bytes() / PAGE_BYTES),
            process.limits.soft(RLIMIT_RSS).to_string(),
            format!("0 0 {} 0 0", process.memory.program().initial_stack),
            format!("{pending} {blocked} {ignored} {caught} 0 0 0 {exit_signal}"),
            format!("{} 0", attributes.cores.trailing_zeros()),
            format!("{}{}", attributes.policy & !SCHED_RESET_ON_FORK, " 0".repeat(10)),
            format!("{}\n", process.status().unwrap_or(0)),
        ];
        fields.join(" ")
    }

    pub(crate) fn statm(&self) -> String {
        let usage = self.usage();
        let [mapped, resident, shared, data] =
            [usage.mapped_bytes, usage.resident_bytes(), usage.file_bytes, usage.anonymous_bytes]
                .map(|bytes| bytes / PAGE_BYTES);
        format!("{mapped} {resident} {shared} 0 0 {data} 0\n")
    }

    pub(crate) fn status(&self) -> String {
        let Self { id, process, attributes, .. } = self;
        let credentials = &attributes.credentials;
        let sets = credentials.capabilities;
        let ids = |Ids { real, effective, saved, file_system }| {
            format!("{real}\t{effective}\t{saved}\t{file_system}")
        };
        let signals = |set: SignalSet| format!("{:016x}", set.0);
        let capabilities = |set: u64| format!("{set:016x}");

        let mut fields = vec![
            ("Name", attributes.name.clone()),
            ("Umask", format!("{:04o}", process.umask)),
            ("State", self.state().into()),
            ("Tgid", self.process_id.to_string()),
            ("Pid", id.to_string()),
            ("PPid", process.parent().to_string()),
            ("TracerPid", "0".into()),
            ("Uid", ids(credentials.user)),
            ("Gid", ids(credentials.group)),
            ("Groups", credentials.groups.iter().map(|id| format!("{id} ")).collect()),
        ];
        if process.is_running() {
            fields.extend(self.memory_fields());
        }

        fields.extend([
            ("Threads", self.siblings().len().to_string()),
            ("SigPnd", signals(self.thread.map(Thread::pending_signals).unwrap_or_default())),
            ("ShdPnd", signals(process.pending_signals())),
            ("SigBlk", signals(attributes.blocked)),
            ("SigIgn", signals(process.signals_where(|action| action.handler == SIG_IGN))),
            ("SigCgt", signals(process.signals_where(SignalAction::has_handler))),
            ("CapInh", capabilities(sets.inheritable)),
            ("CapPrm", capabilities(sets.permitted)),
            ("CapEff", capabilities(sets.effective)),
            ("CapBnd", capabilities(sets.bounding)),
            ("CapAmb", capabilities(sets.ambient)),
            ("NoNewPrivs", u8::from(credentials.has_no_new_privileges).to_string()),
            ("Cpus_allowed", format!("{:x}", attributes.cores)),
            ("Cpus_allowed_list", list_of(attributes.cores)),
            ("voluntary_ctxt_switches", self.thread.map_or(0, Thread::waits).to_string()),
            ("nonvoluntary_ctxt_switches", "0".into()),
        ]);
        let shown = fields.into_iter().filter(|(name, text)| *name != "Groups" || !text.is_empty());
        shown.map(|(name, text)| format!("{name}:\t{text}\n")).collect()
    }

    fn memory_fields(&self) -> [(&'static str, String); 9] {
        let usage = self.usage();
        let history = self.process.memory.usage.get();
        let fields = [
            ("VmPeak", history.peak_mapped_bytes),
            ("VmSize", usage.mapped_bytes),
            ("VmHWM", history.peak_resident_bytes),
            ("VmRSS", usage.resident_bytes()),
            ("RssAnon", usage.anonymous_bytes),
            ("RssFile", usage.file_bytes),
            ("RssShmem", 0),
            ("VmData", usage.anonymous_bytes),
            ("VmSwap", 0),
        ];
        fields.map(|(name, bytes)| (name, format!("{:8} kB", bytes >> 10)))
    }

    pub(crate) fn limits(&self) -> String {
        let shown =
            |limit| if limit == RLIM_INFINITY { "unlimited".into() } else { format!("{limit}") };

        let mut text =
            format!("{:26}{:21}{:21}{:10}\n", "Limit", "Soft Limit", "Hard Limit", "Units");
        for ((name, unit), limit) in RESOURCES.iter().zip(self.process.limits.all()) {
            let [soft, hard]: [String; 2] = [limit.soft, limit.hard].map(shown);
            text += &format!("Max {name:22}{soft:21}{hard:21}{unit:10}\n");
        }
        text
    }
}

/// Formats a mask of cores as in `0-2,5`.
fn list_of(mut cores: u64) -> String {
    let mut ranges = Vec::new();
    while cores != 0 {
        let first = cores.trailing_zeros();
        let last = first + (cores >> first).trailing_ones() - 1;
        ranges.push(if first == last { first.to_string() } else { format!("{first}-{last}") });
        cores &= !(u64::MAX >> (63 - last));
    }
    ranges.join(",")
}
