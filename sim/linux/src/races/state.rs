//! The state of a node's stalls, and how it follows the search and the kernel.

use super::{
    explanation::state::Explanation,
    stalls::{delays::Delays, lines::Lines, listed::ListedStalls, odds::Odds, sites::Sites},
    tasks::Tasks,
    watch::TestWatch,
};
use crate::{
    kernel::{notice::Notice, state::Kernel},
    stacks::threads::Stacks,
    supervision::{Launch, stall::Stalling},
};

/// What decides where threads stall, and so which instructions have breakpoints.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum StallMode {
    /// A list does, which may be empty. Only its places have breakpoints.
    Listed,
    /// A fault waits for the [choice of an instruction](super::stalls::sites), which has this seed. A sample of the points has breakpoints
    /// for that alone, and the list applies at other places.
    Choosing(u32),
    /// The seed draws them, with breakpoints on a sample of the points.
    Drawn,
}

pub(crate) struct Races {
    pub(super) mode: StallMode,
    /// The number of changes of the mode. Breakpoints and counts from before the latest are void.
    pub(super) period: u64,
    pub(super) odds: Odds,
    /// The node's own odds, while the choice of an instruction has others, so that no earlier draw changes it.
    own_odds: Option<Odds>,
    pub(super) listed: ListedStalls,
    pub(crate) sites: Sites,
    pub(crate) lines: Lines,
    pub(crate) tasks: Tasks,

    pub(super) delays: Option<Delays>,
    /// The number of system calls of the machine from which those apply.
    pub(super) delayed_from: u64,
    /// Whether threads may stall at instructions, and not only after calls.
    pub(crate) has_breakpoints: bool,
    pub(super) has_tried_debug_registers: bool,

    /// Only a traced run of listed stalls has this.
    pub(crate) explanation: Option<Explanation>,
    /// Only a command whose single tests are followed has this.
    pub(crate) watch: Option<TestWatch>,
}

impl Races {
    pub(crate) fn new(launch: &Launch) -> Self {
        Self {
            mode: StallMode::Listed,
            period: 0,
            odds: Odds::new(launch.scheduler_seed),
            own_odds: None,
            listed: ListedStalls::default(),
            sites: Sites::default(),
            lines: Lines::new(launch.has_breakpoints && launch.traces_lines),
            tasks: Tasks::default(),
            delays: None,
            delayed_from: 0,
            has_breakpoints: launch.has_breakpoints,
            has_tried_debug_registers: false,
            explanation: None,
            watch: None,
        }
    }

    /// Makes all further draws follow another seed.
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.odds = Odds::new(seed);
    }

    /// Adopts a source of stalls. Listed ones are explained if the run is traced.
    pub(crate) fn follow(&mut self, stalling: &Stalling, traces: bool) {
        self.enter_mode(match (stalling, self.sites.instruction_seed()) {
            (Stalling::Drawn, _) => StallMode::Drawn,
            (_, Some(seed)) => StallMode::Choosing(seed),
            (_, None) => StallMode::Listed,
        });

        match stalling {
            Stalling::Off | Stalling::Drawn => self.listed.replace(&[]),
            Stalling::Listed(stalls) => {
                self.listed.replace(stalls);
                if traces {
                    self.explanation.get_or_insert_default().has_switches = stalls.is_empty();
                }
            }
        }
    }

    fn enter_mode(&mut self, mode: StallMode) {
        if std::mem::replace(&mut self.mode, mode) == mode {
            return;
        }

        self.period += 1;
        if let Some(own) = self.own_odds.take() {
            self.odds = own;
        }
        if let StallMode::Choosing(seed) = mode {
            self.own_odds = Some(std::mem::replace(&mut self.odds, Odds::of_choice(seed)));
        }
    }

    /// Drops the breakpoints and the counts that the current thread has from an earlier period.
    pub(super) fn enter_period(&mut self, kernel: &mut Kernel) {
        let (places, mut breakpoints) = self.tasks.current(&kernel.threads);
        let thread = kernel.threads.thread();
        breakpoints.enter_period(&thread.tracee, self.period);
        places.enter_period(self.period, thread.calls);
    }

    /// Starts the counts of a test.
    pub(crate) fn begin_test(&mut self) {
        self.odds.begin_test();
        self.lines.begin_test();
        self.watch.as_mut().expect("the run is watched").is_in_test = true;
    }

    pub(crate) fn end_tests(&mut self) {
        self.watch.as_mut().expect("the run is watched").is_in_test = false;
    }

    pub(crate) fn is_between_tests(&self) -> bool {
        self.watch.as_ref().is_some_and(|watch| !watch.is_in_test)
    }

    /// Notes that the current thread is about to run its own code.
    pub(crate) fn begin_turn(&mut self, kernel: &mut Kernel, stacks: &Stacks) {
        let Some(explanation) = &mut self.explanation else { return };
        let id = kernel.threads.thread_id();

        // A thread that stalls at a line still runs in its runtime.
        if self.tasks.places(id).due_stall.is_none()
            && kernel.threads.thread().suspended_until.is_none()
        {
            explanation.end_stall(kernel, id);
        }
        explanation.note_turn(kernel, stacks);
    }

    /// Notes that the current thread has stopped at a call.
    pub(crate) fn begin_call(&mut self, kernel: &Kernel, stacks: &Stacks) {
        self.tasks.places(kernel.threads.thread_id()).has_run = false;
        if let Some(explanation) = &mut self.explanation {
            explanation.note_call(kernel, stacks);
        }
    }

    pub(crate) fn notice(&mut self, kernel: &mut Kernel, stacks: &Stacks, notice: &Notice<'_>) {
        self.tasks.notice(&mut kernel.threads, notice);
        match (notice, &mut self.explanation, &mut self.watch) {
            (Notice::Cloned(..), _, _) => {
                self.odds.count_thread();
                let parent = self.tasks.places(kernel.threads.thread_id());
                parent.passes.in_epoch.parent_epoch = self.odds.epoch;
            }
            (Notice::ProcessEnds(process), Some(explanation), _) => {
                for thread in kernel.threads.threads_of(*process) {
                    explanation.end_stall(kernel, thread);
                }
                explanation.end_loop(kernel, *process);
            }
            (Notice::WaitsOnEpoll { epoll, timeout }, Some(explanation), _) => {
                explanation.note_epoll_wait(kernel, stacks, epoll, *timeout);
            }
            (Notice::ReadsWallClock, _, Some(watch)) => watch.note_wall_read(kernel.clock.now()),
            _ => {}
        }
    }
}
