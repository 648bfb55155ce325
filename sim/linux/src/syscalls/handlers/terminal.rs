//! The reads, the writes and the requests of `ioctl` on pseudo-terminals.

use libc::{
    BOTHER, CBAUD, CBAUDEX, CIBAUD, CREAD, CS8, ECHOPRT, EXTPROC, FIONREAD, IBSHIFT, ICANON,
    PARENB, SIGINT, SIGQUIT, SIGTSTP, SIGTTIN, SIGTTOU, SIGWINCH, TCFLSH, TCGETS, TCGETS2,
    TCIFLUSH, TCIOFF, TCIOFLUSH, TCION, TCOFLUSH, TCOOFF, TCOON, TCSBRK, TCSBRKP, TCSETS, TCSETS2,
    TCSETSF, TCSETSF2, TCSETSW, TCSETSW2, TCXONC, TIOCGETD, TIOCGPGRP, TIOCGPTLCK, TIOCGPTN,
    TIOCGPTPEER, TIOCGSID, TIOCGWINSZ, TIOCMGET, TIOCNOTTY, TIOCOUTQ, TIOCSCTTY, TIOCSIG,
    TIOCSPGRP, TIOCSPTLCK, TIOCSWINSZ, TOSTOP, VMIN, VSTART, VSTOP, VTIME, c_int, c_ulong, pid_t,
    tcflag_t,
};
use nix::errno::Errno;

use crate::{
    abi::{
        Buffer, DISABLED_CHARACTER, Id, MsgFlags, OFlag, SECOND_NS, Termios, Termios2, UserPtr,
        Variadic, WindowSize,
    },
    kernel::{
        file::{
            description::Description,
            interface::Direction,
            terminal::{
                end::{TerminalEnd, TerminalNode},
                pair::SharedTerminal,
            },
        },
        routines::{
            call::{OK, Outcome, value},
            user_memory::total_length,
        },
        state::Kernel,
        threads::thread::Wait,
    },
};

/// The requests that change a terminal, and so stop a background group.
const CHANGES: [c_ulong; 11] = [
    TCSETS, TCSETSW, TCSETSF, TCSETS2, TCSETSW2, TCSETSF2, TCFLSH, TCXONC, TCSBRK, TCSBRKP,
    TIOCSPGRP,
];
/// The other requests that only a terminal has. No pseudo-terminal has the lines of a modem.
const OTHER_REQUESTS: [c_ulong; 15] = [
    TCGETS,
    TCGETS2,
    TIOCGWINSZ,
    TIOCSWINSZ,
    TIOCGPGRP,
    TIOCGSID,
    TIOCSCTTY,
    TIOCNOTTY,
    TIOCGETD,
    TIOCGPTN,
    TIOCGPTLCK,
    TIOCSPTLCK,
    TIOCGPTPEER,
    TIOCSIG,
    TIOCMGET,
];

/// The speeds that the codes from `B0` to `B38400` stand for, and those from `B57600` on.
const SPEEDS: [u32; 31] = [
    0, 50, 75, 110, 134, 150, 200, 300, 600, 1_200, 1_800, 2_400, 4_800, 9_600, 19_200, 38_400,
    57_600, 115_200, 230_400, 460_800, 500_000, 576_000, 921_600, 1_000_000, 1_152_000, 1_500_000,
    2_000_000, 2_500_000, 3_000_000, 3_500_000, 4_000_000,
];
/// The unit of `VTIME`.
const DECISECOND_NS: u64 = SECOND_NS / 10;

pub(super) fn is_terminal_request(request: c_ulong) -> bool {
    CHANGES.contains(&request) || OTHER_REQUESTS.contains(&request)
}

/// An end of a terminal, without a borrow of its description.
pub(super) struct End {
    terminal: SharedTerminal,
    is_master: bool,
    is_hung_up: bool,
}

impl End {
    pub(super) fn of(description: &Description) -> Option<Self> {
        let end = description.downcast::<TerminalEnd>()?;
        Some(Self {
            terminal: end.terminal(),
            is_master: end.is_master(),
            is_hung_up: end.is_hung_up(),
        })
    }

    pub(super) fn slave_of(description: &Description) -> Option<Self> {
        Self::of(description).filter(|end| !end.is_master)
    }

    fn settings(&self) -> Termios {
        self.terminal.borrow().discipline.settings()
    }

    /// Returns the outcome of an attempt to write to a slave, unless that may go on.
    pub(super) fn check_write(&self, kernel: &mut Kernel) -> Option<Outcome> {
        if !self.settings().has_local(TOSTOP) {
            return None;
        }
        kernel.check_foreground(&self.terminal, SIGTTOU)
    }

    /// Reads from a slave: a line, or else as much as `VMIN` and `VTIME` demand.
    pub(super) fn read(
        &self,
        kernel: &mut Kernel,
        description: &Description,
        buffers: &[Buffer],
    ) -> Outcome {
        if let Some(outcome) = kernel.check_foreground(&self.terminal, SIGTTIN) {
            return outcome;
        }
        let limit = total_length(buffers);
        let mut done = kernel.progress().transferred;
        if self.is_hung_up && done == 0 && kernel.threads.thread().is_waiting() {
            return Err(Errno::EIO);
        }

        let settings = self.settings();
        let is_canonical = settings.has_local(ICANON);
        let minimum = usize::from(settings.characters[VMIN]);
        loop {
            let bytes = match kernel
                .with_context(|context| description.read(context, None, limit - done))
            {
                Err(Errno::EAGAIN) => break,
                result => result?,
            };
            kernel.scatter(buffers, done, &bytes)?;
            done += bytes.len();
            if is_canonical || bytes.is_empty() || done >= minimum.min(limit) {
                return value(done);
            }

            // The timer runs from the latest byte.
            kernel.progress().transferred = done;
            kernel.progress().deadline = None;
        }

        // With a minimum, no timer runs before the first byte.
        let time = u64::from(settings.characters[VTIME]) * DECISECOND_NS;
        let has_timer = !is_canonical && (minimum == 0 || time > 0 && done > 0);
        if !has_timer || time > 0 && description.flags().contains(OFlag::O_NONBLOCK) {
            return kernel.block(description, Direction::Input, MsgFlags::empty());
        }
        kernel.hold_first_argument();
        kernel.wait(Wait::Change, Some(time), value(done))
    }

    /// Handles a request of `ioctl`. The settings and the window are those of the slave, at either end.
    pub(super) fn control(
        &self,
        kernel: &mut Kernel,
        description: &Description,
        request: c_ulong,
        argument: Variadic,
    ) -> Outcome {
        if self.is_hung_up {
            return Err(if request == TIOCSPGRP { Errno::ENOTTY } else { Errno::EIO });
        }
        if CHANGES.contains(&request) {
            return self.change(kernel, request, argument);
        }

        let terminal = &self.terminal;
        match request {
            TCGETS => kernel.store(argument.get(), &self.settings()),
            TCGETS2 => {
                let speeds = terminal.borrow().speeds;
                kernel.store(argument.get(), &Termios2 { settings: self.settings(), speeds })
            }
            TIOCGWINSZ => kernel.store(argument.get(), &terminal.borrow().window),
            TIOCSWINSZ => {
                let new: WindowSize = kernel.load(argument.get())?;
                let old = std::mem::replace(&mut terminal.borrow_mut().window, new);
                if old != new {
                    terminal.borrow().signal(SIGWINCH);
                }
                OK
            }

            FIONREAD => kernel.store(argument.get(), &(description.unread()? as c_int)),
            // Output leaves at once, and the only discipline has the number zero.
            TIOCOUTQ | TIOCGETD => kernel.store(argument.get(), &0),

            TIOCSCTTY => kernel.acquire_terminal(terminal).and(OK),
            TIOCNOTTY if !self.is_master && kernel.is_controlled_by(terminal) => {
                kernel.threads.leave_terminal();
                OK
            }
            TIOCGPGRP | TIOCGSID if self.is_master || kernel.is_controlled_by(terminal) => {
                let control = terminal.borrow().control;
                let id = if request == TIOCGPGRP {
                    control.map_or(0, |control| control.foreground)
                } else {
                    control.ok_or(Errno::ENOTTY)?.session
                };
                kernel.store(argument.get(), &id)
            }

            _ if !is_terminal_request(request) => kernel.recorder.refuse(
                format_args!("the ioctl request {request:#x} on a terminal"),
                Errno::ENOTTY,
            ),
            _ if self.is_master => self.control_master(kernel, request, argument),
            _ => Err(Errno::ENOTTY),
        }
    }

    fn control_master(&self, kernel: &mut Kernel, request: c_ulong, argument: Variadic) -> Outcome {
        let terminal = &self.terminal;
        let index = terminal.borrow().index;

        match request {
            TIOCGPTN => kernel.store(argument.get(), &index),
            TIOCGPTLCK => kernel.store(argument.get(), &c_int::from(terminal.borrow().is_locked)),
            TIOCSPTLCK => {
                terminal.borrow_mut().is_locked = kernel.load::<c_int>(argument.get())? != 0;
                OK
            }
            TIOCGPTPEER => value(kernel.open_terminal(TerminalNode::Slave(index), argument.get())?),
            TIOCSIG if [SIGINT, SIGQUIT, SIGTSTP].contains(&argument.get()) => {
                terminal.borrow().signal(argument.get());
                OK
            }
            TIOCSIG => Err(Errno::EINVAL),
            _ => Err(Errno::ENOTTY),
        }
    }

    fn change(&self, kernel: &mut Kernel, request: c_ulong, argument: Variadic) -> Outcome {
        // These act on the end itself, and a master is never a controlling terminal.
        let is_of_master = self.is_master && [TCFLSH, TCXONC, TCSBRK, TCSBRKP].contains(&request);
        if !is_of_master && let Some(outcome) = kernel.check_foreground(&self.terminal, SIGTTOU) {
            return outcome
                .map_err(|error| if request == TIOCSPGRP { Errno::ENOTTY } else { error });
        }

        match request {
            TIOCSPGRP => return self.set_foreground(kernel, argument.get()),
            // A pseudo-terminal has no output to wait for, and no break.
            TCSBRK | TCSBRKP => return OK,
            TCFLSH => self.flush(argument.get())?,
            TCXONC => self.control_flow(kernel, argument.get())?,
            _ => self.set_settings(kernel, request, argument)?,
        }

        self.terminal.borrow_mut().note_change();
        kernel.threads.notify();
        OK
    }

    fn set_foreground(&self, kernel: &mut Kernel, group: UserPtr<pid_t>) -> Outcome {
        let group = Id::try_from(kernel.load(group)?).map_err(|_| Errno::EINVAL)?;
        if !kernel.is_controlled_by(&self.terminal) {
            return Err(Errno::ENOTTY);
        }

        // A process that leads no group yet stands for the one that it is about to create.
        let of_process = kernel.threads.find_process(group).map(|process| process.session);
        let session = kernel.threads.session_of(group).or(of_process).ok_or(Errno::ESRCH)?;
        let mut terminal = self.terminal.borrow_mut();
        let control = terminal.control.as_mut().filter(|control| control.session == session);
        control.ok_or(Errno::EPERM)?.foreground = group;
        OK
    }

    fn set_settings(
        &self,
        kernel: &mut Kernel,
        request: c_ulong,
        argument: Variadic,
    ) -> Result<(), Errno> {
        let Termios2 { mut settings, speeds } = if [TCSETS2, TCSETSW2, TCSETSF2].contains(&request)
        {
            kernel.load(argument.get())?
        } else {
            Termios2 {
                settings: kernel.load(argument.get())?,
                speeds: self.terminal.borrow().speeds,
            }
        };
        if settings.local & (ECHOPRT | EXTPROC) != 0 {
            kernel.recorder.report("sets ECHOPRT or EXTPROC on a terminal, which has no effect");
        }

        // A pseudo-terminal always receives eight bits without parity.
        settings.control = settings.control & !PARENB | CS8 | CREAD;
        let output_speed = speed_of(settings.control & CBAUD, speeds[1]);
        let input_speed = match (settings.control & CIBAUD) >> IBSHIFT {
            0 => output_speed,
            code => speed_of(code, speeds[0]),
        };

        let mut terminal = self.terminal.borrow_mut();
        if [TCSETSF, TCSETSF2].contains(&request) {
            terminal.discipline.clear_input();
        }
        terminal.speeds = [input_speed, output_speed];
        terminal.discipline.set_settings(settings);
        Ok(())
    }

    fn flush(&self, queue: c_int) -> Result<(), Errno> {
        if ![TCIFLUSH, TCOFLUSH, TCIOFLUSH].contains(&queue) {
            return Err(Errno::EINVAL);
        }

        let discipline = &mut self.terminal.borrow_mut().discipline;
        if queue != TCOFLUSH && self.is_master {
            discipline.output.clear();
        } else if queue != TCOFLUSH {
            discipline.clear_backlog();
            discipline.clear_input();
        }

        // Output that has reached the buffer of the other end stays there.
        if queue != TCIFLUSH && self.is_master {
            discipline.clear_backlog();
        } else if queue != TCIFLUSH {
            discipline.output.discard_unsent();
        }
        Ok(())
    }

    fn control_flow(&self, kernel: &mut Kernel, action: c_int) -> Result<(), Errno> {
        if self.is_master {
            return kernel.recorder.refuse("tcflow on the master of a terminal", Errno::EINVAL);
        }

        let characters = self.settings().characters;
        let discipline = &mut self.terminal.borrow_mut().discipline;
        match action {
            TCOOFF | TCOON => discipline.suspend_output(action == TCOOFF),
            TCIOFF | TCION => match characters[if action == TCIOFF { VSTOP } else { VSTART }] {
                DISABLED_CHARACTER => {}
                key => discipline.output.push(key),
            },
            _ => return Err(Errno::EINVAL),
        }
        Ok(())
    }
}

/// Returns the speed that a code in the control flags stands for. One code stands for the number beside them.
fn speed_of(code: tcflag_t, number: u32) -> u32 {
    match code {
        BOTHER => number,
        _ if code & CBAUDEX == 0 => SPEEDS[code as usize],
        _ => SPEEDS[(code & !CBAUDEX) as usize + 15],
    }
}
