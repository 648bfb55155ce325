//! The calls on signals.

use libc::*;
use nix::errno::Errno;

use super::{
    bytes::{u64_at, words},
    memory::Unit,
    object::Object,
    state::{Disposition, Id, OK, Outcome, Reply, SignalInfo, Supervisor, Wait, value},
};

const MAX_SIGNAL: c_int = 64;

impl Supervisor {
    pub(super) fn signal_call(
        &mut self,
        number: c_long,
        [a, b, c, d, _, _]: [u64; 6],
    ) -> Option<Outcome> {
        Some(match number {
            SYS_rt_sigaction => self.set_disposition(a as c_int, b),
            // A signal that this unblocks must be taken when the call returns.
            SYS_rt_sigprocmask if self.pending_set() != 0 => {
                self.thread().blocked = None;
                self.real_call(number, &[a, b, c, d]).map(Reply::Value)
            }
            // The masks are the real kernel's, so these calls only invalidate our copy.
            SYS_rt_sigprocmask | SYS_rt_sigreturn => {
                self.thread().blocked = None;
                Ok(Reply::Pass)
            }
            SYS_rt_sigpending => self.store(a, &words(&[self.pending_set()])),

            SYS_kill => self.kill(a as pid_t, b as c_int),
            SYS_tkill => self.kill_thread(a as Id, b as c_int),
            SYS_tgkill => self.kill_thread(b as Id, c as c_int),

            SYS_pause => self.wait(Wait::Sleep, None, OK),
            SYS_rt_sigsuspend => {
                self.set_wait_mask(a).and_then(|()| self.wait(Wait::Sleep, None, OK))
            }
            SYS_rt_sigtimedwait => self.wait_for_signal(a, b, c),
            SYS_signalfd => self.signalfd(a as c_int, b, 0),
            SYS_signalfd4 => self.signalfd(a as c_int, b, d as c_int),
            _ => return None,
        })
    }

    /// Notes a new disposition. The real kernel then stores the handler, and returns the previous one.
    fn set_disposition(&mut self, number: c_int, action: u64) -> Outcome {
        let is_catchable =
            (1..=MAX_SIGNAL).contains(&number) && ![SIGKILL, SIGSTOP].contains(&number);
        if action != 0 && is_catchable {
            // The kernel's `sigaction` begins with the handler and the flags.
            let bytes = self.load_bytes(action, 16)?;
            let dispositions = &mut self.process().dispositions;
            match u64_at(&bytes, 0) as sighandler_t {
                SIG_DFL => dispositions.remove(&number),
                SIG_IGN => dispositions.insert(number, Disposition::Ignored),
                _ => dispositions.insert(number, Disposition::Handled(u64_at(&bytes, 8) as c_int)),
            };
        }
        Ok(Reply::Pass)
    }

    /// Replaces the thread's mask for as long as its call waits, unless the address is null.
    pub(super) fn set_wait_mask(&mut self, address: u64) -> Result<(), Errno> {
        if address != 0 {
            self.thread().progress.wait_mask = Some(self.load_word(address)?);
        }
        Ok(())
    }

    /// Returns the signal that a call sends, or `None` if it only asks whether its target exists.
    fn signal_from_caller(&self, number: c_int, code: c_int) -> Result<Option<SignalInfo>, Errno> {
        match number {
            0 => Ok(None),
            1..=MAX_SIGNAL => {
                Ok(Some(SignalInfo { number, code, sender: self.process_id(), status: 0 }))
            }
            _ => Err(Errno::EINVAL),
        }
    }

    fn kill(&mut self, target: pid_t, number: c_int) -> Outcome {
        let info = self.signal_from_caller(number, SI_USER)?;
        let own_id = self.process_id();
        let own_group = self.process().group;

        let mut targets = Vec::new();
        for (id, process) in &self.processes {
            let is_target = match target {
                -1 => *id != own_id,
                0 => process.group == own_group,
                ..-1 => process.group == target.unsigned_abs(),
                _ => *id == target as Id,
            };
            targets.extend(is_target.then_some(*id));
        }
        if targets.is_empty() {
            return Err(Errno::ESRCH);
        }

        if let Some(info) = info {
            for id in targets {
                self.signal_process(id, info);
            }
        }
        OK
    }

    fn kill_thread(&mut self, id: Id, number: c_int) -> Outcome {
        if !self.threads.contains_key(&id) {
            return Err(Errno::ESRCH);
        }
        if let Some(info) = self.signal_from_caller(number, SI_TKILL)? {
            self.signal_thread(id, info);
        }
        OK
    }

    /// Sends SIGPIPE to a thread that has written to a closed stream.
    pub(super) fn raise_broken_pipe(&mut self) {
        let info =
            SignalInfo { number: SIGPIPE, code: SI_USER, sender: self.process_id(), status: 0 };
        self.signal_thread(self.current, info);
    }

    fn wait_for_signal(&mut self, set: u64, info_address: u64, timeout: u64) -> Outcome {
        let set = self.load_word(set)?;
        let Some(info) = self.take_pending(set) else {
            let timeout = self.load_time(timeout, Unit::Nanoseconds)?;
            return self.wait(Wait::Change, timeout, Err(Errno::EAGAIN));
        };
        self.store(info_address, &info.bytes())?;
        value(info.number)
    }

    /// Creates a signalfd if `fd` is -1, or else replaces the set of that one.
    fn signalfd(&mut self, fd: c_int, set: u64, flags: c_int) -> Outcome {
        let set = self.load_word(set)?;
        if fd == -1 {
            return self.create(Object::Signals { set, taken: 0 }, O_RDWR | flags);
        }

        let description = self.description(fd)?;
        let Object::Signals { set: old, .. } = &mut *description.object.borrow_mut() else {
            return Err(Errno::EINVAL);
        };
        *old = set;
        value(fd)
    }

    /// Removes a pending signal of a set, and formats it as a `signalfd_siginfo`.
    pub(super) fn read_signal(&mut self, set: u64) -> Result<Vec<u8>, Errno> {
        let SignalInfo { number, code, sender, status } =
            self.take_pending(set).ok_or(Errno::EAGAIN)?;
        let mut bytes = [number, 0, code, sender as i32, 0, 0, 0, 0, 0, 0, status]
            .map(i32::to_le_bytes)
            .concat();
        bytes.resize(size_of::<signalfd_siginfo>(), 0);
        Ok(bytes)
    }
}
