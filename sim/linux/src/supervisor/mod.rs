//! The run loop of a node's program. It holds the kernel and the instruments above that, and gives threads their turns.

mod instruments;
mod preemption;
mod runner_files;
mod turn;

use std::{
    cell::{RefCell, RefMut},
    io,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    path::Path,
    rc::Rc,
    time::Duration,
};

use harness::{
    Violation,
    guest::{CONFIGURATION, CpuAccount, Machine, Network, Phase, Volume},
};
use libc::{CLOCK_REALTIME, SI_USER, SIGKILL, SIGTERM};

use self::{
    instruments::Instruments,
    runner_files::{install_support_files, read_report},
    turn::take_turn,
};
use crate::{
    abi::{CloneFlags, Id, SignalInfo},
    boot::{
        ClientPipes, install_network_files, load_program, open_captured_streams,
        open_standard_streams,
    },
    diagnostics::{
        cores::write_cores,
        hangs::describe_threads,
        java_hangs::{PendingDumps, ThreadDumps},
    },
    kernel::{
        credentials::Credentials,
        file::pipe::Pipe,
        state::Kernel,
        threads::{
            process::INIT_ID,
            scheduler::{PROGRAM_START_COST, QUANTUM_NS},
            wait_loops::KnownLoops,
        },
    },
    platform::{Binding, Tracee, raise_descriptor_limit, recording::Recording},
    races::{state::Races, watch::TestWatch},
    supervision::{
        Capture, CoreFile, Launch, ProcessArguments, Step,
        stall::{AwaitedSites, Delay, Stalling},
        watch::{Span, Usage},
    },
    syscalls::dispatch::TABLE,
};

/// The number of calls in which JVMs must print their threads. Each takes a few hundred.
const MAX_DUMP_COST: u64 = 50_000;

/// The running program of a node. Only the thread that has started it may use it. Dropping it ends all its processes.
pub struct Supervisor {
    kernel: Kernel,
    instruments: Rc<RefCell<Instruments>>,
    pipes: ClientPipes,
    /// The seed that its random choices follow.
    seed: u64,
    /// The directory in which its program has started, unless that is the default.
    directory: Option<String>,
    /// Whether all its threads have waited once. Until then its CPU time is that of its boot, even if the load has begun.
    has_booted: bool,
    /// The account of the present phase, until it has booted.
    next_account: Option<CpuAccount>,
    _binding: Option<Rc<Binding>>,
}

impl Supervisor {
    /// Loads a program. It runs at the first call of [`run`](Self::run).
    pub fn start(launch: &Launch, volume: Volume, network: Network) -> Result<Self, Violation> {
        raise_descriptor_limit();
        let binding = Binding::acquire();
        let instruments = Rc::new(RefCell::new(Instruments::new(launch)));
        let mut kernel = Kernel::new(launch, volume, network, instruments.clone());
        kernel.threads.known_loops = KnownLoops::of(&launch.wait_loops)
            .map_err(|error| Violation::new(CONFIGURATION, error))?;
        kernel.session.set_cpu_account(launch.cpu_account.as_ref().map(CpuAccount::of_boot));
        kernel.recorder.set_mode(&launch.mode);
        kernel.recorder.accepts_assertions = launch.accepts_assertions;
        if launch.is_recorded {
            kernel.recorder.begin_stamps();
        }
        if launch.container.is_some() {
            // On a full disk the program sees what it has left of them.
            let _ = install_network_files(&mut kernel);
        }

        let mut pipes = ClientPipes::default();
        if let Some(program) = &launch.program {
            let tracee = Tracee::launch(&kernel.session, TABLE.filter(), launch.has_breakpoints)?;
            kernel.threads.add_first_process(tracee);
            load_program(&mut kernel, program)
                .map_err(|error| Violation::new(CONFIGURATION, error))?;
            pipes = open_standard_streams(&mut kernel, launch)
                .expect("a new process has free descriptors");
        }
        let directory = launch.program.as_ref().and_then(|program| program.directory.clone());
        Ok(Self {
            kernel,
            instruments,
            pipes,
            seed: launch.seed,
            directory,
            has_booted: false,
            next_account: launch.cpu_account.clone(),
            _binding: binding,
        })
    }

    fn races(&self) -> RefMut<'_, Races> {
        RefMut::map(self.instruments.borrow_mut(), |instruments| &mut instruments.races)
    }

    /// Loads a command beside the program. It ends with its first process, and may leave others behind.
    pub(crate) fn spawn(
        &mut self,
        command: &ProcessArguments,
        input: Vec<u8>,
    ) -> Result<Rc<RefCell<Capture>>, String> {
        let has_breakpoints = self.races().has_breakpoints;
        let kernel = &mut self.kernel;
        if !kernel.threads.has_capacity(CloneFlags::empty()) {
            return Err("the node has too many processes or threads".into());
        }

        let tracee = Tracee::launch(&kernel.session, TABLE.filter(), has_breakpoints)
            .map_err(|violation| violation.what)?;
        let process = kernel.threads.add_command(tracee);
        if let Some(user) = &command.user {
            *kernel.credentials_mut() = Credentials::of_container(user);
        }
        load_program(kernel, command)?;

        let capture = Rc::new(RefCell::new(Capture { process, ..Capture::default() }));
        open_captured_streams(kernel, input, &capture).expect("a new process has free descriptors");
        kernel.recorder.watch_command(process, capture.clone());
        kernel.recorder.add_cost(PROGRAM_START_COST);

        // A short command could end within one step. Those that start together must overlap.
        kernel.threads.delay(&mut kernel.clock, QUANTUM_NS);
        Ok(capture)
    }

    /// Kills the first process of a command, and all its descendants.
    pub(crate) fn kill_command(&mut self, process: Id) {
        for id in self.kernel.threads.processes_of(Some(process)) {
            self.kernel.signal_process(id, SignalInfo::new(SIGKILL, SI_USER, INIT_ID));
        }
    }

    /// Sets the clocks, and runs threads until all wait or the quantum is used up.
    pub fn run(&mut self, uptime: Duration, wall: Duration, traces: bool) -> Step {
        self.within_memory(|supervisor| supervisor.run_threads(uptime, wall, traces))
            .unwrap_or_else(|| self.kernel.recorder.end_step(None))
    }

    /// Runs an operation on the real processes. If the limit on memory has killed those of a command, that ends the command's present or
    /// next step like any other limit, so that its caller still knows which test was running.
    fn within_memory<T>(&mut self, operation: impl FnOnce(&mut Self) -> T) -> Option<T> {
        let panic = match catch_unwind(AssertUnwindSafe(|| operation(self))) {
            Ok(result) => return Some(result),
            Err(panic) => panic,
        };
        match self.kernel.session.memory_excess() {
            Some(excess) if self.kernel.recorder.is_command() => {
                self.kernel.recorder.exceed(excess).ok()
            }
            _ => resume_unwind(panic),
        }
    }

    fn run_threads(&mut self, uptime: Duration, wall: Duration, traces: bool) -> Step {
        let kernel = &mut self.kernel;
        let instruments = &*self.instruments;
        if kernel.clock.misses_jump(uptime, wall) {
            kernel.recorder.report(
                "has set a wait or a timer by the wall clock, which a jump of that clock does not move",
            );
        }

        kernel.clock.synchronize(uptime, wall);
        kernel.recorder.begin_step(traces);
        let quantum_end = uptime.as_nanos() as u64 + QUANTUM_NS;

        // The network may have changed any socket.
        kernel.network.distribute(&mut kernel.recorder);
        kernel.threads.notify();

        let deadline = loop {
            if kernel.clock.is_deadline_due() {
                instruments.borrow_mut().races.settle_hold(kernel);
                kernel.expire();
            }

            // A failure, an exit or a crash point ends this start of the program, so it needs no further step.
            if kernel.recorder.has_ended() || kernel.namespace.data().has_struck() {
                break None;
            }

            instruments.borrow_mut().serve_java_agents(kernel);

            // If all threads wait, the node sleeps until the earliest timer or timeout.
            if !kernel.threads.schedule() {
                kernel.expire();
                instruments.borrow_mut().races.review_hold(kernel);
                self.has_booted = true;
                break kernel.clock.next_deadline();
            }

            // A busy node hands control back, so that the simulation and the other nodes catch up with its clock.
            if kernel.clock.now() > quantum_end || kernel.recorder.is_buffer_full() {
                break Some(kernel.clock.now());
            }

            take_turn(kernel, instruments);
        };

        if let Some(account) = self.next_account.take_if(|_| self.has_booted) {
            kernel.session.set_cpu_account(Some(account));
        }

        instruments.borrow_mut().races.settle_hold(kernel);
        kernel.check_overflow();
        let step = kernel.recorder.end_step(deadline.map(Duration::from_nanos));
        kernel.network.end_step(step.exit.is_some());
        step
    }

    /// Adopts the settings of a new phase of the run.
    pub fn begin_phase(&mut self, machine: &Machine<'_>) {
        let kernel = &mut self.kernel;
        if machine.phase() == Phase::Load {
            kernel.session.checkpoint();
        }
        if machine.prefix_cache().is_none() {
            kernel.session.leave_cache();
        }
        if self.has_booted {
            kernel.session.set_cpu_account(machine.cpu_account());
        } else {
            self.next_account = machine.cpu_account();
        }

        if self.seed != machine.process_seed() {
            self.seed = machine.process_seed();
            kernel.reseed(self.seed, machine.scheduler_seed());
            self.races().reseed(machine.scheduler_seed());
        }
    }

    /// Sets the sites at which threads stall in the next step. [`stall_threads`](Self::stall_threads) must follow.
    pub fn await_sites(&mut self, sites: AwaitedSites) {
        self.races().sites.follow(sites);
    }

    /// Sets when single threads are delayed. `traces` is whether the next steps are traced.
    pub fn stall_threads(&mut self, stalling: &Stalling, traces: bool) {
        self.races().follow(stalling, traces);
    }

    /// Sets whether a server is outside the load, so that its lines are not worth new breakpoints.
    pub fn pause_lines(&mut self, are_paused: bool) {
        self.races().lines.are_paused = are_paused;
    }

    /// Sets the delay that makes threads late. It must follow [`stall_threads`](Self::stall_threads).
    pub fn delay_threads(&mut self, delay: Option<Delay>) {
        self.instruments.borrow_mut().races.delay_threads(&mut self.kernel, delay);
    }

    /// Lets the caller follow single tests: each write to an output ends its step. The files go to the runner's directory.
    pub fn begin_watch(&mut self, files: &[(&str, Vec<u8>)]) -> io::Result<()> {
        self.races().watch = Some(TestWatch::default());
        self.kernel.recorder.is_watched = true;
        install_support_files(&self.kernel.namespace, files)
    }

    /// Ends the start of a runner, which runs may share. The order of threads now follows this seed, and the counts that identify a stall
    /// start again. Returns whether the processes come from the snapshot of another run.
    pub fn branch(&mut self, scheduler_seed: u64) -> bool {
        let is_restored = self.within_memory(|supervisor| supervisor.kernel.session.branch());
        self.kernel.threads.restart_counts(scheduler_seed);
        self.races().reseed(scheduler_seed);
        self.races().lines.restart_counts();
        self.kernel.has_branched = true;
        is_restored.unwrap_or(false)
    }

    /// Notes that a test begins, whose random numbers follow this seed and not the tests before it.
    pub fn begin_test(&mut self, entropy: u64) {
        self.kernel.entropy.reseed(entropy);
        self.kernel.threads.expire_times();
        self.kernel.recorder.forget_causes();
        self.races().begin_test();
    }

    /// Notes that no test runs any more. A late thread goes on.
    pub fn end_tests(&mut self) {
        self.delay_threads(None);
        self.kernel.recorder.forget_causes();
        self.races().end_tests();
    }

    /// Returns whether a process has been made to report its source lines.
    pub fn has_traced_lines(&self) -> bool {
        self.races().lines.has_tracer
    }

    pub fn usage(&self) -> Usage {
        let kernel = &self.kernel;
        let activity = kernel.threads.activity();
        Usage {
            uptime: Duration::from_nanos(kernel.clock.now()),
            busy: Duration::from_nanos(activity.cpu_time),
            threads: (kernel.threads.last_id() - kernel.threads.first_id()).into(),
            calls: kernel.threads.calls(),
            waits: activity.waits,
            live_threads: kernel.threads.count(),
            random_draws: kernel.entropy.draws(),
        }
    }

    /// Removes the uptimes at which a watched command has read the wall clock.
    pub fn take_wall_reads(&mut self) -> Vec<Duration> {
        self.races().watch.as_mut().map(TestWatch::take_wall_reads).unwrap_or_default()
    }

    /// Removes the timeline of a watched command that is traced.
    pub fn take_spans(&mut self) -> Vec<Span> {
        self.races().watch.as_mut().map(TestWatch::take_spans).unwrap_or_default()
    }

    /// Reads a file that the command has written, or the XML files in such a directory.
    pub fn read_report(&self, path: &str) -> io::Result<Vec<Vec<u8>>> {
        read_report(&self.kernel.namespace, self.directory.as_deref(), path)
    }

    /// Describes what each thread waits for, and its stack. The run must be over, because a JVM runs on until it has printed its own.
    pub fn describe_threads(&mut self) -> Vec<String> {
        let without_dumps = describe_threads(
            &self.kernel,
            &self.instruments.borrow().stacks,
            &ThreadDumps::default(),
        );
        let dumps = PendingDumps::request(&mut self.kernel);
        self.stall_threads(&Stalling::Off, false);

        let start = Duration::from_nanos(self.kernel.clock.now());
        let wall = Duration::from_nanos(self.kernel.clock.read(CLOCK_REALTIME));
        let mut uptime = start;
        let mut cost = 0;
        while !dumps.are_complete() && cost < MAX_DUMP_COST {
            let step = self.run(uptime, wall + (uptime - start), false);
            let Some(deadline) = step.deadline else { break };
            uptime = uptime.max(deadline);
            cost += step.cost + 1;
        }

        let stacks = &mut self.instruments.borrow_mut().stacks;
        let dumps = dumps.adopt(&self.kernel, stacks);
        if dumps.is_empty() {
            without_dumps
        } else {
            describe_threads(&self.kernel, stacks, &dumps)
        }
    }

    /// Sends the stop signal to the first process, or to all if that has detached them.
    pub fn terminate(&mut self) {
        let signal = self.kernel.namespace.mounts().map_or(SIGTERM, |it| it.container.stop_signal);
        let all = self.kernel.threads.processes_of(None);
        let first = self.kernel.threads.first_id();
        let targets = if all.contains(&first) { vec![first] } else { all };
        for id in targets {
            self.kernel.signal_process(id, SignalInfo::new(signal, SI_USER, INIT_ID));
        }
    }

    /// Does what the kernel does with the mappings of a process that has ended.
    pub fn flush_mappings(&mut self) {
        for process in self.kernel.threads.process_ids() {
            self.kernel.abandon_shared_mutexes(process);
        }
        self.kernel.page_cache.flush_all();
    }

    /// Writes `PREFIX.PID.core` for each running process, in a directory that must exist. The run can go on unchanged.
    pub fn write_cores(&mut self, prefix: &Path) -> Vec<Result<CoreFile, String>> {
        if self.kernel.session.memory_excess().is_some() {
            return Vec::new();
        }
        write_cores(&self.kernel, &mut self.races(), prefix)
    }

    /// Returns the recording of this start, if it has one. That goes on growing.
    pub fn recording(&self) -> Option<Recording> {
        self.kernel.session.recording()
    }

    /// Returns the TCP ports on which the program listens.
    pub fn listening_ports(&self) -> Vec<u16> {
        self.kernel.network.listening_ports()
    }

    /// Writes to the standard input of a client program, and returns the number of bytes that fit.
    pub fn write_input(&mut self, bytes: &[u8]) -> usize {
        self.pipes.input.as_ref().and_then(|input| input.put(bytes.to_vec()).ok()).unwrap_or(0)
    }

    /// Removes what a client program has written to its standard output.
    pub fn read_output(&mut self) -> Vec<u8> {
        self.pipes
            .output
            .as_ref()
            .and_then(|output| output.take(Pipe::CAPACITY).ok())
            .unwrap_or_default()
    }
}
