//! A process: the resources and the attributes that its threads share.

use std::{cell::Cell, rc::Rc};

use harness::guest::ROOT;
use libc::{SIG_DFL, SIG_IGN, SIGCHLD, SIGCONT, SIGURG, SIGWINCH, c_int, mode_t};
use litemap::LiteMap;
use zerocopy::FromZeros as _;

use super::{limits::Limits, thread::ThreadAttributes, timers::PosixTimer};
use crate::{
    abi::{CloneFlags, Id, SaFlags, SignalAction, SignalSet, WaitPidFlag},
    kernel::{
        clock::Timer,
        descriptors::Descriptors,
        file::{pidfd::PidFd, terminal::pair::SharedTerminal},
        fs::dentries::Anchor,
        memory::address_space::AddressSpace,
        pending::SignalQueue,
    },
    platform::LoadedProgram,
};

/// The parent of orphans that no subreaper adopts. Only in a container is it a process of the program.
pub(crate) const INIT_ID: Id = 1;
const IGNORED_BY_DEFAULT: [c_int; 4] = [SIGCHLD, SIGURG, SIGWINCH, SIGCONT];

pub(crate) struct Process {
    pub(crate) descriptors: Descriptors,
    pub(crate) memory: AddressSpace,
    pub(crate) limits: Limits,
    pub(crate) alarm: Timer,
    pub(crate) timers: LiteMap<c_int, PosixTimer>,

    pub(crate) directory: Anchor,
    pub(crate) umask: mode_t,
    pub(crate) group: Id,
    pub(crate) session: Id,
    /// Its controlling terminal.
    pub(crate) terminal: Option<SharedTerminal>,
    /// The foreground group when the terminal of the session that it leads has hung up.
    pub(crate) hung_up_group: Option<Id>,
    /// The time since boot at which it was created, in nanoseconds. A first process has none until its program is loaded.
    pub(crate) started: Option<u64>,
    /// These only read back, because the machine writes no cores for a program, and has no huge pages.
    pub(crate) is_dumpable: bool,
    pub(crate) refuses_huge_pages: bool,
    /// The signal that it gets when its parent ends.
    pub(crate) death_signal: Option<c_int>,
    /// The signal that its parent gets when it ends.
    pub(super) exit_signal: Option<c_int>,
    /// Whether it adopts the orphans among its descendants.
    pub(crate) is_subreaper: bool,

    /// The first process of the command from which it descends, unless it belongs to the node's program.
    pub(crate) command: Option<Id>,
    pub(super) parent: Id,
    /// The thread that has forked it.
    pub(super) creator: Option<Id>,
    /// Its wait status, once it has ended.
    pub(super) status: Option<c_int>,
    /// The wait status of its latest stop or continuation, until a wait takes that.
    pub(super) job_change: Option<c_int>,
    /// The attributes of its main thread, if it has no threads.
    pub(super) last_attributes: Option<ThreadAttributes>,
    /// Its pidfds share this, because they may outlive it.
    has_ended: Rc<Cell<bool>>,
    /// The CPU time of its threads, and of the children for which it has waited, in nanoseconds.
    pub(super) cpu_time: u64,
    pub(super) children_cpu_time: u64,
    pub(super) actions: LiteMap<c_int, SignalAction>,
    pub(super) pending: SignalQueue,
}

impl Process {
    /// Returns a process that no other of the node has started.
    pub(super) fn first(group: Id, parent: Id) -> Self {
        Self {
            descriptors: Descriptors::default(),
            memory: AddressSpace::default(),
            limits: Limits::default(),
            alarm: Timer::default(),
            timers: LiteMap::new(),
            directory: Anchor::Fixed(ROOT.into()),
            umask: 0o022,
            group,
            session: group,
            terminal: None,
            hung_up_group: None,
            started: None,
            is_dumpable: true,
            refuses_huge_pages: false,
            death_signal: None,
            exit_signal: Some(SIGCHLD),
            is_subreaper: false,
            command: None,
            parent,
            creator: None,
            status: None,
            job_change: None,
            last_attributes: None,
            has_ended: Rc::default(),
            cpu_time: 0,
            children_cpu_time: 0,
            actions: LiteMap::new(),
            pending: SignalQueue::default(),
        }
    }

    /// Returns a child of this process, whose id is `parent`.
    pub(super) fn fork(&self, parent: Id, flags: CloneFlags) -> Self {
        Self {
            descriptors: self.descriptors.clone(),
            memory: self.memory.fork(),
            limits: self.limits.clone(),
            alarm: Timer::default(),
            timers: LiteMap::new(),
            directory: self.directory.clone(),
            umask: self.umask,
            group: self.group,
            session: self.session,
            terminal: self.terminal.clone(),
            hung_up_group: None,
            started: None,
            is_dumpable: self.is_dumpable,
            refuses_huge_pages: self.refuses_huge_pages,
            death_signal: None,
            exit_signal: flags.exit_signal(),
            is_subreaper: false,
            command: self.command,
            parent,
            creator: None,
            status: None,
            job_change: None,
            last_attributes: None,
            has_ended: Rc::default(),
            cpu_time: 0,
            children_cpu_time: 0,
            actions: self.actions.clone(),
            pending: SignalQueue::default(),
        }
    }

    /// Notes a new program. Handlers have gone with the old one, but an ignored signal stays ignored.
    pub(crate) fn replace_program(&mut self, program: LoadedProgram) {
        self.memory.replace_program(program);
        self.timers.clear();
        self.is_dumpable = true;
        self.exit_signal = Some(SIGCHLD);
        self.actions.retain(|_, action| action.handler == SIG_IGN);
    }

    /// Releases its resources.
    pub(super) fn end(&mut self, status: c_int) {
        self.status = Some(status);
        self.job_change = None;
        self.has_ended.set(true);
        self.descriptors = Descriptors::default();
        self.directory = Anchor::Fixed(ROOT.into());
        self.memory = AddressSpace::default();
        self.alarm = Timer::default();
        self.timers.clear();
    }

    pub(crate) fn parent(&self) -> Id {
        self.parent
    }

    pub(crate) fn status(&self) -> Option<c_int> {
        self.status
    }

    pub(crate) fn exit_signal(&self) -> Option<c_int> {
        self.exit_signal
    }

    pub(crate) fn pending_signals(&self) -> SignalSet {
        self.pending.set()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.status.is_none()
    }

    /// Returns a pidfd of this process, whose id is `id`.
    pub(crate) fn pidfd(&self, id: Id) -> PidFd {
        PidFd::new(id, self.has_ended.clone())
    }

    /// Returns whether a wait of its parent with these flags concerns it. A plain one sees only children that send SIGCHLD.
    pub(super) fn is_seen_by(&self, flags: WaitPidFlag) -> bool {
        let is_clone = self.exit_signal != Some(SIGCHLD);
        flags.contains(WaitPidFlag::__WALL) || is_clone == flags.contains(WaitPidFlag::__WCLONE)
    }

    pub(crate) fn cpu_time(&self) -> u64 {
        self.cpu_time
    }

    pub(crate) fn children_cpu_time(&self) -> u64 {
        self.children_cpu_time
    }

    pub(crate) fn action(&self, number: c_int) -> SignalAction {
        self.actions.get(&number).copied().unwrap_or_else(SignalAction::new_zeroed)
    }

    pub(crate) fn signals_where(&self, holds: impl Fn(&SignalAction) -> bool) -> SignalSet {
        let actions = self.actions.iter().filter(|(_, action)| holds(action));
        actions.fold(SignalSet::default(), |set, (number, _)| set.with(*number))
    }

    pub(super) fn ignores(&self, number: c_int) -> bool {
        match self.action(number).handler {
            SIG_DFL => IGNORED_BY_DEFAULT.contains(&number),
            handler => handler == SIG_IGN,
        }
    }

    /// Returns whether its children stay as zombies until it waits for them.
    pub(super) fn waits_for_children(&self) -> bool {
        let action = self.action(SIGCHLD);
        action.handler != SIG_IGN && !action.has_flag(SaFlags::SA_NOCLDWAIT)
    }
}
