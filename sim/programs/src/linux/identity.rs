//! The calls that describe the machine, the user and the process. Their answers are the same on every host.

use libc::*;
use nix::errno::Errno;

use super::{
    bytes::words,
    launch::{MAX_DATA_BYTES, STACK_BYTES},
    state::{CORES, Id, MAX_DESCRIPTORS, MAX_THREADS, OK, Outcome, Supervisor, USER_ID, value},
    tracee::PAGE_BYTES,
};

/// The memory that the machine claims to have.
pub(super) const MEMORY_BYTES: u64 = 2 << 30;
/// The most random bytes that one call returns.
const MAX_RANDOM_BYTES: u64 = 1 << 20;
/// The result of `getpriority` for the default niceness.
const DEFAULT_PRIORITY: i64 = 20;

/// Returns whether an argument of `setresuid` or `setresgid` changes nothing: it is the present id, or -1.
fn keeps_user(id: u64) -> bool {
    [USER_ID as u32, u32::MAX].contains(&(id as u32))
}

impl Supervisor {
    pub(super) fn identity_call(
        &mut self,
        number: c_long,
        [a, b, c, d, _, _]: [u64; 6],
    ) -> Option<Outcome> {
        let user = (USER_ID as u32).to_le_bytes();
        Some(match number {
            SYS_getrandom => {
                let bytes = self.random_bytes(b.min(MAX_RANDOM_BYTES) as usize);
                self.store(a, &bytes).and(value(bytes.len()))
            }

            SYS_getpid => value(self.process_id()),
            SYS_gettid => value(self.current),
            SYS_getppid => value(self.process().parent),
            SYS_getpgrp | SYS_getsid => value(self.process().group),
            SYS_getpgid => self.named_process(a).and_then(|id| value(self.processes[&id].group)),
            SYS_setpgid => self.set_group(a, b as Id),
            SYS_setsid => self.set_group(0, 0).and(value(self.process_id())),
            SYS_umask => value(std::mem::replace(&mut self.process().umask, a as u32 & 0o777)),

            SYS_getuid | SYS_geteuid | SYS_getgid | SYS_getegid => value(USER_ID),
            SYS_getresuid | SYS_getresgid => {
                [a, b, c].into_iter().try_for_each(|at| self.store(at, &user).map(drop)).and(OK)
            }
            SYS_getgroups => OK,
            SYS_setuid | SYS_setgid if a == USER_ID => OK,
            SYS_setresuid | SYS_setresgid if [a, b, c].into_iter().all(keeps_user) => OK,
            SYS_setuid | SYS_setgid | SYS_setresuid | SYS_setresgid | SYS_setgroups => {
                Err(Errno::EPERM)
            }
            SYS_capget => self.store(b, &[0; 24]),

            SYS_sched_getaffinity => self.store(c, &words(&[(1 << CORES) - 1])).and(value(8)),
            SYS_sched_getparam => self.store(b, &[0; 4]),
            SYS_getpriority => value(DEFAULT_PRIORITY),
            SYS_getcpu => self.store(a, &[0; 4]).and_then(|_| self.store(b, &[0; 4])),
            SYS_mincore => {
                self.store(c, &vec![1; b.min(MAX_DATA_BYTES).div_ceil(PAGE_BYTES) as usize])
            }
            SYS_getrusage => self.store(b, &[0; size_of::<rusage>()]),
            SYS_sysinfo => self.store(
                a,
                &words(&[1, 0, 0, 0, MEMORY_BYTES, MEMORY_BYTES / 2, 0, 0, 0, 0, 1, 0, 0, 1]),
            ),
            SYS_uname => {
                // Each field of a `utsname` has 65 bytes.
                let fields = ["Linux", self.hosts.own_name(), "6.1.0", "#1", "x86_64", ""];
                let bytes = fields.map(|field| format!("{field:\0<65}")).concat();
                self.store(a, bytes.as_bytes())
            }

            // The limits are fixed, so a change succeeds and does nothing.
            SYS_getrlimit => self.store_limit(a as u32, b),
            SYS_prlimit64 => self.store_limit(b as u32, d),
            SYS_setrlimit => OK,
            SYS_prctl => self.prctl(a as c_int, b),
            _ => return None,
        })
    }

    /// Returns the process that an argument names, where zero stands for the caller.
    fn named_process(&self, argument: u64) -> Result<Id, Errno> {
        let id = if argument as Id == 0 { self.process_id() } else { argument as Id };
        if self.processes.contains_key(&id) { Ok(id) } else { Err(Errno::ESRCH) }
    }

    fn set_group(&mut self, process: u64, group: Id) -> Outcome {
        let id = self.named_process(process)?;
        self.processes
            .entry(id)
            .and_modify(|process| process.group = if group == 0 { id } else { group });
        OK
    }

    fn store_limit(&mut self, resource: u32, address: u64) -> Outcome {
        let limit = match resource {
            RLIMIT_STACK => STACK_BYTES,
            RLIMIT_DATA => MAX_DATA_BYTES,
            RLIMIT_NOFILE => MAX_DESCRIPTORS as u64,
            RLIMIT_NPROC => MAX_THREADS as u64,
            RLIMIT_CORE => 0,
            _ => RLIM_INFINITY,
        };
        self.store(address, &words(&[limit, limit]))
    }

    fn prctl(&mut self, option: c_int, argument: u64) -> Outcome {
        match option {
            PR_GET_NAME => self.store(argument, b"program\0"),
            PR_SET_PDEATHSIG if argument <= 64 => {
                self.process().death_signal = argument as c_int;
                OK
            }
            PR_GET_DUMPABLE => value(1),
            PR_SET_NAME | PR_SET_VMA | PR_SET_THP_DISABLE | PR_GET_THP_DISABLE
            | PR_SET_DUMPABLE | PR_SET_TIMERSLACK | PR_CAPBSET_READ | PR_SET_NO_NEW_PRIVS
            | PR_SET_KEEPCAPS => OK,
            _ => self.refuse(format_args!("the prctl option {option}"), Errno::EINVAL),
        }
    }
}
