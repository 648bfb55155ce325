//! The start of a node's first process.
//!
//! The supervisor starts a shell that waits for input, attaches to it, and makes it install the filter and execute the program.
//! That needs no launcher, and no code between `fork` and `exec`.

use std::{
    os::unix::process::CommandExt as _,
    process::{ChildStdin, Command, Stdio},
    rc::Rc,
};

use harness::{
    Violation,
    guest::{CONFIGURATION, Network, Volume},
};
use libc::*;
use nix::{
    errno::Errno,
    sys::ptrace::{self, Options},
    unistd::Pid,
};

use super::{
    bytes::{c_string, words},
    object::{Device, Object},
    pipe::Endpoint,
    spin,
    state::{FIRST_ID, Supervisor},
    tracee::{SCRATCH, STUB_RETURN, Stop, Tracee},
};
use crate::supervision::Launch;

/// The size of the main thread's stack, which also decides where mappings begin.
pub(super) const STACK_BYTES: u64 = 8 << 20;
/// The maximum private, writable memory of a process.
pub(super) const MAX_DATA_BYTES: u64 = 4 << 30;

/// The real descriptor of the file that a process maps. It has no higher one, and the lower ones are not used.
pub(super) const REAL_DESCRIPTOR: u64 = 3;

/// The calls that never block, and whose results depend only on the thread's earlier calls.
const UNTRAPPED: [c_long; 7] = [
    SYS_brk,
    SYS_munmap,
    SYS_mremap,
    SYS_mprotect,
    SYS_sigaltstack,
    SYS_set_robust_list,
    SYS_arch_prctl,
];

/// Assembles the seccomp filter. It passes the [untrapped](UNTRAPPED) calls, private anonymous mappings, all advice on memory
/// but `MADV_FREE`, and the call of the stub.
fn filter() -> Vec<u8> {
    /// The offsets of the fields of `seccomp_data`.
    const NUMBER: u32 = 0;
    const ARCHITECTURE: u32 = 4;
    const ADDRESS: u32 = 8;
    const THIRD_ARGUMENT: u32 = 32;
    const FOURTH_ARGUMENT: u32 = 40;
    const X86_64: u32 = 0xc000_003e;

    // Classic BPF has one accumulator, and a jump skips a number of instructions.
    let instruction = |code: u32, if_true: u8, if_false: u8, value: u32| {
        [&(code as u16).to_le_bytes()[..], &[if_true, if_false], &value.to_le_bytes()].concat()
    };
    let load = |offset| instruction(BPF_LD | BPF_W | BPF_ABS, 0, 0, offset);
    let skip_unless = |value, count| instruction(BPF_JMP | BPF_JEQ | BPF_K, 0, count, value);
    let skip_if = |value, count| instruction(BPF_JMP | BPF_JEQ | BPF_K, count, 0, value);
    let end = |action| instruction(BPF_RET | BPF_K, 0, 0, action);

    // The calls of another architecture have other numbers, which the tables would misread.
    let mut code =
        vec![load(ARCHITECTURE), skip_if(X86_64, 1), end(SECCOMP_RET_ERRNO | ENOSYS as u32)];

    // The stub's first call is known by its address, which is compared in two halves.
    code.extend([load(ADDRESS), skip_unless(STUB_RETURN as u32, 3)]);
    code.extend([load(ADDRESS + 4), skip_unless(0, 1), end(SECCOMP_RET_ALLOW)]);

    code.push(load(NUMBER));
    for call in UNTRAPPED {
        code.extend([skip_unless(call as u32, 1), end(SECCOMP_RET_ALLOW)]);
    }

    // What `MADV_FREE` leaves in memory depends on the host, so it is trapped.
    code.extend([skip_unless(SYS_madvise as u32, 4), load(THIRD_ARGUMENT)]);
    code.extend([skip_if(MADV_FREE as u32, 1), end(SECCOMP_RET_ALLOW), end(SECCOMP_RET_TRACE)]);

    // A mapping of a file or of shared memory is trapped. The last instruction also traps every remaining call.
    let kind = instruction(BPF_ALU | BPF_AND | BPF_K, 0, 0, (MAP_ANONYMOUS | MAP_SHARED) as u32);
    code.extend([skip_unless(SYS_mmap as u32, 4), load(FOURTH_ARGUMENT), kind]);
    code.extend([
        skip_unless(MAP_ANONYMOUS as u32, 1),
        end(SECCOMP_RET_ALLOW),
        end(SECCOMP_RET_TRACE),
    ]);

    code.concat()
}

fn forbidden(what: &str, error: impl std::fmt::Display) -> Violation {
    let message = format!(
        "this machine does not allow {what} ({error}), which running a program needs. In a container, add `--cap-add SYS_PTRACE \
         --security-opt seccomp=unconfined`. Elsewhere, set the sysctl kernel.yama.ptrace_scope to 1, and run the test outside a \
         debugger or strace"
    );
    Violation::new(CONFIGURATION, message)
}

/// Starts a shell that waits on its input, and stops it under ptrace.
fn attach_to_shell() -> Result<(Tracee, Option<ChildStdin>), Violation> {
    let mut command = Command::new("/bin/sh");
    command.env_clear().current_dir("/").process_group(0);
    let shell = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let mut shell = shell.map_err(|error| {
        Violation::new(
            CONFIGURATION,
            format!("failed to start /bin/sh, from which a program is launched: {error}"),
        )
    })?;

    // The shell cannot exit meanwhile, because its input stays open.
    let tracee = Tracee(Pid::from_raw(shell.id() as i32));
    if let Err(error) = ptrace::attach(tracee.0) {
        let _ = shell.kill().and_then(|()| shell.wait());
        return Err(forbidden("ptrace", error));
    }

    tracee.wait();
    Ok((tracee, shell.stdin.take()))
}

impl Supervisor {
    /// Loads a program. It runs at the first call of [`run`](Self::run).
    pub(crate) fn start(
        launch: &Launch,
        volume: Volume,
        network: Network,
    ) -> Result<Self, Violation> {
        let mut supervisor = Self::new(launch, volume, network);
        // The shell's input stays open until the program has replaced it.
        let (tracee, _input) = attach_to_shell()?;
        supervisor.add_first_process(tracee);

        supervisor.confine()?;
        supervisor.load(launch)?;
        supervisor.open_standard_streams(launch.has_pipes);
        Ok(supervisor)
    }

    /// Installs the filter, and removes all that the process has inherited.
    fn confine(&mut self) -> Result<(), Violation> {
        let tracee = self.tracee();
        let base = self.thread().registers;

        // New threads and processes are traced from their start, and the kernel kills them all if the supervisor ends.
        let events = Options::PTRACE_O_TRACESECCOMP
            | Options::PTRACE_O_TRACECLONE
            | Options::PTRACE_O_TRACEFORK
            | Options::PTRACE_O_TRACEEXEC;
        let options = events | Options::PTRACE_O_TRACESYSGOOD | Options::PTRACE_O_EXITKILL;
        ptrace::setoptions(tracee.0, options).map_err(|error| forbidden("ptrace", error))?;

        tracee
            .map_region(&base)
            .map_err(|error| forbidden("access to the memory of a child", error))?;

        // A `sock_fprog` has the number of instructions and their address. Without root, a filter needs `NO_NEW_PRIVS`.
        // The stub stops only under the filter, so these two calls are made in place.
        let filter = filter();
        let program = [words(&[filter.len() as u64 / 8, SCRATCH + 16]), filter].concat();
        let installed = tracee
            .write(SCRATCH, &program)
            .and_then(|()| tracee.call_in_place(&base, SYS_prctl, &[PR_SET_NO_NEW_PRIVS as u64, 1]))
            .and_then(|_| {
                tracee.call_in_place(
                    &base,
                    SYS_seccomp,
                    &[SECCOMP_SET_MODE_FILTER.into(), 0, SCRATCH],
                )
            });
        installed.map_err(|error| forbidden("a seccomp filter", error))?;

        let fixed_addresses = self.real_call(SYS_personality, &[ADDR_NO_RANDOMIZE as u64]);
        fixed_addresses
            .map_err(|error| forbidden("a process without address randomization", error))?;

        self.reset_process().map_err(|error| forbidden("the limits of a simulated process", error))
    }

    /// Gives the process the same limits, signals and descriptors on every host.
    fn reset_process(&mut self) -> Result<(), Errno> {
        let tracee = self.tracee();
        for (resource, limit) in
            [(RLIMIT_STACK, STACK_BYTES), (RLIMIT_DATA, MAX_DATA_BYTES), (RLIMIT_CORE, 0)]
        {
            tracee.write(SCRATCH, &words(&[limit, limit]))?;
            self.real_call(SYS_setrlimit, &[resource.into(), SCRATCH])?;
        }

        // A signal that is ignored or blocked stays so across `exec`. Shells and `nohup` ignore these.
        tracee.write(SCRATCH, &[0; 32])?;
        for signal in
            [SIGHUP, SIGINT, SIGQUIT, SIGPIPE, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU, SIGXFSZ]
        {
            self.real_call(SYS_rt_sigaction, &[signal as u64, SCRATCH, 0, 8])?;
        }
        self.real_call(SYS_rt_sigprocmask, &[SIG_SETMASK as u64, SCRATCH, 0, 8])?;

        self.real_call(SYS_close_range, &[REAL_DESCRIPTOR, u32::MAX.into(), 0])?;

        // RDTSC faults from here on, so that it can be emulated.
        self.real_call(SYS_prctl, &[PR_SET_TSC as u64, PR_TSC_SIGSEGV as u64])?;
        spin::start_ticks(tracee, &self.thread().registers)
    }

    /// Replaces the shell with the program.
    fn load(&mut self, launch: &Launch) -> Result<(), Violation> {
        let unrunnable = |error: Errno| {
            let remedy = match error {
                Errno::ENOENT => "; its interpreter or its dynamic loader is missing",
                Errno::ENOEXEC => {
                    "; it must be a Linux program for x86-64, or a script that begins with `#!`"
                }
                Errno::EACCES => "; make it executable, on a file system that allows that",
                _ => "",
            };
            Violation::new(
                CONFIGURATION,
                format!("failed to execute {}: {}{remedy}", launch.executable, error.desc()),
            )
        };

        let (arguments, environment) = self.store_command(launch).map_err(unrunnable)?;
        self.replace_image(&launch.executable, arguments, environment).map_err(unrunnable)
    }

    /// Copies the arguments and the environment into the process, and returns the addresses of their lists.
    fn store_command(&mut self, launch: &Launch) -> Result<(u64, u64), Errno> {
        let lists = [&launch.arguments, &launch.environment];
        let pointer_bytes = lists.iter().map(|list| 8 * (list.len() as u64 + 1)).sum::<u64>();
        let text_bytes =
            lists.iter().copied().flatten().map(|text| text.len() as u64 + 1).sum::<u64>();

        let access = PROT_READ | PROT_WRITE;
        let flags = MAP_PRIVATE | MAP_ANONYMOUS;
        let mapping = [0, pointer_bytes + text_bytes, access as u64, flags as u64, u64::MAX, 0];
        let start = self.real_call(SYS_mmap, &mapping)? as u64;

        // Both lists of pointers come first, each ending with null, and the strings follow.
        let mut pointers = Vec::new();
        let mut texts = Vec::new();
        for list in lists {
            for text in list {
                pointers.push(start + pointer_bytes + texts.len() as u64);
                texts.extend(c_string(text));
            }
            pointers.push(0);
        }

        self.tracee().write(start, &[words(&pointers), texts].concat())?;
        Ok((start, start + 8 * (launch.arguments.len() as u64 + 1)))
    }

    /// Executes a file of the host in the current process, which must have one thread.
    pub(super) fn replace_image(
        &mut self,
        path: &str,
        arguments: u64,
        environment: u64,
    ) -> Result<(), Errno> {
        let tracee = self.tracee();
        tracee.write(SCRATCH, &c_string(path))?;
        tracee.prepare_call(
            &self.thread().registers,
            SYS_execve,
            &[SCRATCH, arguments, environment],
        );
        self.thread().is_dirty = true;

        // A successful `execve` does not return to the stub.
        match tracee.resume_past_signals() {
            Stop::Exec => self.prepare_image(),
            stop => tracee.stub_result(stop).map(drop),
        }
    }

    /// Opens the descriptors 0 to 2. Output goes to the log, except that a client program has pipes to the driver.
    fn open_standard_streams(&mut self, has_pipes: bool) {
        let mut input = Object::Device(Device::Null);
        let mut output = Object::Device(Device::Log);
        if has_pipes {
            let [reader, writer] = Endpoint::pipe();
            input = Object::Pipe(reader);
            self.input = Some(writer);

            let [reader, writer] = Endpoint::pipe();
            output = Object::Pipe(writer);
            self.output = Some(reader);
        }

        for (object, access) in
            [(input, O_RDONLY), (output, O_WRONLY), (Object::Device(Device::Log), O_WRONLY)]
        {
            let description: Rc<_> = self.describe(object, access);
            self.attach(description, false, 0).expect("a new process has free descriptors");
        }
        debug_assert_eq!(self.current, FIRST_ID);
    }
}
