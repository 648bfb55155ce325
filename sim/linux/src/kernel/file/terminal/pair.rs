//! The state that the two ends of a pseudo-terminal share, and the node's table of them.

use std::{
    cell::RefCell,
    rc::{Rc, Weak},
};

use harness::guest::Owner;
use libc::c_int;
use litemap::LiteMap;

use super::discipline::Discipline;
use crate::abi::{Id, WindowSize};

/// The maximum number of a node's pseudo-terminals. Their buffers then take at most 150 MiB.
pub(crate) const MAX_TERMINALS: u32 = 1_024;
/// The speed that [the default settings](crate::abi::Termios::DEFAULT) name.
const DEFAULT_SPEED: u32 = 38_400;

pub(crate) type SharedTerminal = Rc<RefCell<Terminal>>;

/// The session whose controlling terminal a terminal is.
#[derive(Clone, Copy)]
pub(crate) struct Control {
    pub(crate) session: Id,
    pub(crate) foreground: Id,
}

pub(crate) enum TerminalEvent {
    Signal {
        group: Id,
        number: c_int,
    },
    /// The master of a controlling terminal has closed.
    HangUp(Control),
}

pub(crate) struct Terminal {
    pub(crate) index: u32,
    pub(crate) owner: Owner,
    pub(crate) discipline: Discipline,
    /// They only read back, as on Linux.
    pub(crate) speeds: [u32; 2],
    pub(crate) window: WindowSize,
    pub(crate) control: Option<Control>,
    /// Whether the slave cannot be opened yet.
    pub(crate) is_locked: bool,

    pub(super) has_master: bool,
    /// The number of the slave's descriptions, or `None` before the first.
    pub(super) slaves: Option<usize>,
    pub(super) edges: u64,
    events: Rc<RefCell<Vec<TerminalEvent>>>,
}

impl Terminal {
    /// Sends a signal to the foreground group, if there is one.
    pub(crate) fn signal(&self, number: c_int) {
        if let Some(Control { foreground, .. }) = self.control {
            self.events.borrow_mut().push(TerminalEvent::Signal { group: foreground, number });
        }
    }

    /// Must follow each change that may make an end ready, or process a key.
    pub(crate) fn note_change(&mut self) {
        self.edges += 1;
        for number in std::mem::take(&mut self.discipline.signals) {
            self.signal(number);
        }
    }

    pub(super) fn hang_up(&mut self) {
        self.has_master = false;
        self.discipline.clear_input();
        self.events.borrow_mut().extend(self.control.take().map(TerminalEvent::HangUp));
    }
}

#[derive(Default)]
pub(crate) struct Terminals {
    /// An index is in use until both ends have closed.
    by_index: LiteMap<u32, Weak<RefCell<Terminal>>>,
    events: Rc<RefCell<Vec<TerminalEvent>>>,
}

impl Terminals {
    /// Creates one with the lowest free index, unless there are too many.
    pub(crate) fn create(&mut self, owner: Owner) -> Option<SharedTerminal> {
        self.by_index.retain(|_, terminal| terminal.strong_count() > 0);
        let index = (0..MAX_TERMINALS).find(|index| !self.by_index.contains_key(index))?;

        let terminal = Rc::new(RefCell::new(Terminal {
            index,
            owner,
            discipline: Discipline::new(),
            speeds: [DEFAULT_SPEED; 2],
            window: WindowSize::default(),
            control: None,
            is_locked: true,
            has_master: true,
            slaves: None,
            edges: 0,
            events: self.events.clone(),
        }));
        self.by_index.insert(index, Rc::downgrade(&terminal));
        Some(terminal)
    }

    /// Returns one that has a name in `/dev/pts`. That goes with the master.
    pub(crate) fn find(&self, index: u32) -> Option<SharedTerminal> {
        self.by_index.get(&index)?.upgrade().filter(|terminal| terminal.borrow().has_master)
    }

    pub(crate) fn indexes(&self) -> impl Iterator<Item = u32> {
        self.by_index.keys().copied().filter(|index| self.find(*index).is_some())
    }

    pub(crate) fn take_events(&self) -> Vec<TerminalEvent> {
        self.events.take()
    }
}
