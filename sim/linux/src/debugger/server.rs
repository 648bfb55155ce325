//! The loop that serves one debugger: it passes the packets to `gdbstub`, makes the movements, and reports their stops.

use std::{convert::Infallible, io, rc::Rc};

use gdbstub::{
    common::Signal,
    conn::Connection as _,
    stub::{
        DisconnectReason, GdbStub, GdbStubError, MultiThreadStopReason,
        state_machine::GdbStubStateMachine,
    },
    target::ext::{base::reverse_exec::ReplayLogPosition, breakpoints::WatchKind},
};

use super::{
    connection::{GdbConnection, MAX_PACKET_BYTES},
    history::{StopCause, ThreadStop},
    linker::thread_storage,
    moment::Moment,
    target::{Debuggee, Movement, tid_of},
};
use crate::{
    platform::{
        playback::{Halt, Trigger},
        recording::Ending,
    },
    supervision::Exit,
};

type StopReason = MultiThreadStopReason<u64>;

const REWOUND: &str = "The thread was in a long computation, whose instructions cannot be counted. This is its first pass here since its last stop.";

/// The reason for which a session ends early.
enum Failure {
    /// The debugger has gone, which it may at any time.
    Disconnection,
    Error(String),
}

impl From<io::Error> for Failure {
    fn from(_: io::Error) -> Self {
        Self::Disconnection
    }
}

impl From<GdbStubError<Infallible, io::Error>> for Failure {
    fn from(error: GdbStubError<Infallible, io::Error>) -> Self {
        if error.is_connection_error() { Self::Disconnection } else { invalid_input(error) }
    }
}

impl From<Halt> for Failure {
    fn from(halt: Halt) -> Self {
        match halt {
            Halt::Interrupted(_) => Self::Disconnection,
            Halt::Diverged | Halt::Failed(_) => Self::Error(halt.to_string()),
        }
    }
}

fn invalid_input(cause: impl std::fmt::Display) -> Failure {
    Failure::Error(format!("the debugger has sent an invalid request: {cause}"))
}

/// Returns gdb's number for a signal that can end a process.
fn signal_of(number: i32) -> Signal {
    match number {
        libc::SIGBUS => Signal::SIGBUS,
        libc::SIGUSR1 => Signal::SIGUSR1,
        libc::SIGUSR2 => Signal::SIGUSR2,
        libc::SIGSYS => Signal::SIGSYS,
        // The other traditional signals have the same numbers in both.
        libc::SIGHUP..=libc::SIGTERM | libc::SIGXCPU..=libc::SIGPROF => Signal(number as u8),
        _ => Signal::SIGZERO,
    }
}

/// Serves a debugger until it leaves.
pub(super) fn serve(debuggee: &mut Debuggee<'_>, connection: GdbConnection) -> Result<(), String> {
    let interrupts = connection.clone();
    debuggee.history.cursor.interrupt = Rc::new(move || interrupts.is_interrupted());
    let mut server = Server { debuggee, connection, unreported: Vec::new(), has_diverged: false };
    let result = server.run();
    let has_diverged = server.has_diverged;

    // That closes the connection.
    drop(server);
    debuggee.history.cursor.interrupt = Rc::new(|| false);
    match result {
        Err(Failure::Error(error)) => Err(error),
        _ if has_diverged => Err(Halt::Diverged.to_string()),
        Ok(()) | Err(Failure::Disconnection) => Ok(()),
    }
}

struct Server<'a, 'b> {
    debuggee: &'a mut Debuggee<'b>,
    connection: GdbConnection,
    /// The further watchpoints whose bytes have changed at the latest stop, with its movement. A stop can name only one.
    unreported: Vec<(Movement, ThreadStop)>,
    /// Whether a movement has left the recorded run. The user can go on before that point, but the session ends with an error.
    has_diverged: bool,
}

impl Server<'_, '_> {
    fn run(&mut self) -> Result<(), Failure> {
        let builder =
            GdbStub::builder(self.connection.clone()).packet_buffer_size(MAX_PACKET_BYTES);
        let stub = builder.build().expect("the stub has a buffer");
        let mut state = stub.run_state_machine(self.debuggee)?;
        let mut packet = Vec::new().into_iter();

        loop {
            state = match state {
                GdbStubStateMachine::Idle(idle) => {
                    if let Some(byte) = packet.next() {
                        idle.incoming_data(self.debuggee, byte)?
                    } else {
                        packet = self.next_packet_for_stub()?.into_iter();
                        idle.into()
                    }
                }
                GdbStubStateMachine::Running(mut running) => {
                    // gdb waits for the acknowledgement of its request.
                    running.borrow_conn().flush()?;
                    let reason = self.make_movement()?;
                    running.report_stop(self.debuggee, reason)?
                }
                GdbStubStateMachine::CtrlCInterrupt(interrupted) => {
                    interrupted.interrupt_handled(self.debuggee, None::<StopReason>)?
                }
                GdbStubStateMachine::Disconnected(mut ended) => {
                    ended.borrow_conn().flush()?;
                    // `gdbstub` does not confirm a kill, which gdb would report as a lost connection.
                    if ended.get_reason() == DisconnectReason::Kill {
                        self.connection.send("OK")?;
                    }
                    return Ok(());
                }
            };
        }
    }

    /// Returns the next packet, after those that it answers itself.
    fn next_packet_for_stub(&self) -> Result<Vec<u8>, Failure> {
        loop {
            let packet = self.connection.read_packet().map_err(invalid_input)?;
            let packet = packet.ok_or(Failure::Disconnection)?;
            let reply = if let Some(arguments) = packet.strip_prefix(b"$qGetTLSAddr:") {
                let address = self.thread_local_address(&String::from_utf8_lossy(arguments));
                address.map_or("E01".into(), |address| format!("{address:x}"))
            } else if packet.starts_with(b"$Z3,") {
                // x86 traps reads only together with writes. If a read watchpoint is unsupported, which an empty reply means, gdb
                // watches all accesses, and skips those that change the value.
                String::new()
            } else {
                return Ok(packet);
            };

            self.connection.acknowledge()?;
            self.connection.send(&reply)?;
        }
    }

    /// Takes `pPROCESS.THREAD,OFFSET,OBJECT#CHECKSUM`, in hexadecimal. The process is optional.
    fn thread_local_address(&self, arguments: &str) -> Option<u64> {
        let fields = arguments.rsplit('.').next()?.split([',', '#']);
        let mut numbers = fields.map(|field| u64::from_str_radix(field, 16).ok());
        let [thread, offset, object] = [numbers.next()??, numbers.next()??, numbers.next()??];

        let player = self.debuggee.player();
        let thread_pointer = player.general_registers(thread.try_into().ok()?)?.fs_base;
        thread_storage(player, thread_pointer, object)?.checked_add(offset)
    }

    fn make_movement(&mut self) -> Result<StopReason, Failure> {
        let Debuggee { history, wanted, movement, selected, .. } = &mut *self.debuggee;
        let movement = *movement;
        self.unreported.retain(|(own, stop)| {
            *own == movement
                && matches!(stop.cause, StopCause::Trigger(trigger) if wanted.contains(trigger))
        });
        if let Some((_, stop)) = self.unreported.pop() {
            return self.reason_of(stop);
        }

        let values = wanted.values(history.cursor.player());
        let is_forward = matches!(movement, Movement::Forward { .. });
        let origin = (!is_forward).then(|| history.cursor.moment.clone());

        let result = match movement {
            Movement::Forward { stepped: Some(thread), is_locked: true } => {
                history.uninterrupted(|history| history.step_alone(wanted, thread))
            }
            Movement::Forward { stepped, .. } => {
                history.cursor.check_interrupt().and_then(|()| history.resume(wanted, stepped))
            }
            Movement::Backward => history.reverse(wanted),
            Movement::StepBackward => history.step_back(wanted, *selected),
        };

        let stop = match result {
            Ok(stop) => stop,
            Err(halt) => return self.recover(halt, origin),
        };

        if let StopCause::Trigger(Trigger::Watchpoint(reported)) = stop.cause
            && !movement.is_step()
        {
            // gdb ignores a further part of the same watchpoint, unless that stops at reads too.
            let changes = values.changes(history.cursor.player());
            for watch in changes.filter(|watch| *watch != reported && !watch.includes_reads) {
                let cause = StopCause::Trigger(Trigger::Watchpoint(watch));
                self.unreported.push((movement, ThreadStop { cause, ..stop }));
            }
        }
        self.reason_of(stop)
    }

    /// Returns to the origin of a backward movement that has not ended, or to the latest moment of a forward one.
    fn recover(&mut self, halt: Halt, origin: Option<Moment>) -> Result<StopReason, Failure> {
        let Debuggee { history, movement, selected, .. } = &mut *self.debuggee;
        let is_forward = origin.is_none();
        let moment = origin.unwrap_or_else(|| history.cursor.moment.clone());
        let signal = match &halt {
            Halt::Interrupted(_) if self.connection.is_closed() => {
                return Err(Failure::Disconnection);
            }
            Halt::Interrupted(_) => Signal::SIGINT,
            Halt::Diverged | Halt::Failed(_) => {
                self.has_diverged |= matches!(halt, Halt::Diverged);
                self.connection.print(&format!("orrery-sim: error: {halt}"))?;
                Signal::SIGZERO
            }
        };

        self.connection.clear_interrupts();
        if !is_forward || !history.cursor.player().has_known_state() {
            history.uninterrupted(|history| history.cursor.seek(&moment))?;
        }
        let thread = history.cursor.turn().thread;
        if let Halt::Interrupted(Some(address)) = halt
            && is_forward
        {
            if history.cursor.instruction_of(thread) != Some(address) {
                history.uninterrupted(|history| {
                    history.cursor.resume(&[Trigger::Breakpoint(address)])
                })?;
            }
            self.connection.print(REWOUND)?;
        }

        *selected = match *movement {
            Movement::Forward { stepped: Some(own), is_locked: true } => own,
            Movement::Forward { .. } => thread,
            Movement::Backward | Movement::StepBackward => *selected,
        };
        Ok(StopReason::SignalWithThread { tid: tid_of(*selected), signal })
    }

    fn reason_of(
        &mut self,
        ThreadStop { thread, cause }: ThreadStop,
    ) -> Result<StopReason, Failure> {
        let cursor = &self.debuggee.history.cursor;
        let thread = cursor.instruction_of(thread).map_or(cursor.turn().thread, |_| thread);
        self.debuggee.selected = thread;

        let tid = tid_of(thread);
        let with_signal = |signal| StopReason::SignalWithThread { tid, signal };
        let at_limit = |pos| StopReason::ReplayLog { tid: Some(tid), pos };
        Ok(match cause {
            StopCause::Step => with_signal(Signal::SIGTRAP),
            StopCause::Trigger(Trigger::Watchpoint(watch)) => {
                let kind =
                    if watch.includes_reads { WatchKind::ReadWrite } else { WatchKind::Write };
                StopReason::Watch { tid, kind, addr: watch.address }
            }
            StopCause::Trigger(Trigger::Breakpoint(_)) => StopReason::SwBreak(tid),
            StopCause::Trigger(Trigger::Probe(_)) => StopReason::HwBreak(tid),
            StopCause::Ending => {
                self.connection.print(&self.debuggee.monitor().ending())?;
                match cursor.start().program().ending {
                    Some((Ending::Exit(Exit::Signal { number, .. }), _)) => {
                        with_signal(signal_of(number))
                    }
                    _ if cursor.is_in_last_start() => at_limit(ReplayLogPosition::End),
                    Some(_) => with_signal(Signal::SIGZERO),
                    None => with_signal(Signal::SIGKILL),
                }
            }
            StopCause::End => at_limit(ReplayLogPosition::End),
            StopCause::Beginning => {
                if cursor.moment == Moment::start_of(cursor.start().turns.start)
                    && cursor.moment.turn > 0
                {
                    let when = self.debuggee.monitor().when();
                    self.connection.print(&format!(
                        "{when} begins here. `reverse-continue` goes on to its earlier start"
                    ))?;
                }
                at_limit(ReplayLogPosition::Begin)
            }
            StopCause::EarlierStart => StopReason::Library(tid),
        })
    }
}
