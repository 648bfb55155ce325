//! A process: the resources and the attributes that its threads share.

use std::collections::BTreeMap;

use harness::guest::ROOT;
use libc::{SIG_DFL, SIG_IGN, c_int, mode_t};

use crate::linux::{
    abi::{Id, SaFlags, SignalAction},
    kernel::{
        clock::Timer, descriptors::Descriptors, memory::address_space::AddressSpace,
        pending::SignalQueue,
    },
    platform::Image,
};

/// The parent of the first process, and of orphans.
pub(crate) const INIT_ID: Id = 1;
pub(crate) const FIRST_ID: Id = 1_000;

/// The action that a process has chosen for a signal. Without one, the default applies.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Disposition {
    Ignored,
    Handled(SaFlags),
}

pub(crate) struct Process {
    pub(crate) descriptors: Descriptors,
    pub(crate) memory: AddressSpace,
    pub(crate) alarm: Timer,

    pub(crate) directory: String,
    pub(crate) umask: mode_t,
    pub(crate) group: Id,
    /// The signal that it gets when its parent ends.
    pub(crate) death_signal: Option<c_int>,

    pub(super) parent: Id,
    /// Its wait status, once it has ended.
    pub(super) status: Option<c_int>,
    pub(super) dispositions: BTreeMap<c_int, Disposition>,
    pub(super) pending: SignalQueue,
}

impl Process {
    pub(super) fn first() -> Self {
        Self {
            descriptors: Descriptors::default(),
            memory: AddressSpace::default(),
            alarm: Timer::default(),
            directory: ROOT.into(),
            umask: 0o022,
            group: FIRST_ID,
            death_signal: None,
            parent: INIT_ID,
            status: None,
            dispositions: BTreeMap::new(),
            pending: SignalQueue::default(),
        }
    }

    /// Returns a child of this process, whose id is `parent`.
    pub(super) fn fork(&self, parent: Id) -> Self {
        Self {
            descriptors: self.descriptors.clone(),
            memory: self.memory.fork(),
            alarm: Timer::default(),
            directory: self.directory.clone(),
            umask: self.umask,
            group: self.group,
            death_signal: None,
            parent,
            status: None,
            dispositions: self.dispositions.clone(),
            pending: SignalQueue::default(),
        }
    }

    /// Notes a new program. Handlers have gone with the old one, but an ignored signal stays ignored.
    pub(crate) fn replace_image(&mut self, image: Image) {
        self.memory.replace_image(image);
        self.dispositions.retain(|_, disposition| *disposition == Disposition::Ignored);
    }

    pub(crate) fn parent(&self) -> Id {
        self.parent
    }

    pub(crate) fn is_running(&self) -> bool {
        self.status.is_none()
    }

    pub(crate) fn set_action(&mut self, number: c_int, action: SignalAction) {
        let handled = Disposition::Handled(SaFlags::from_bits_retain(action.flags));
        match action.handler {
            SIG_DFL => self.dispositions.remove(&number),
            SIG_IGN => self.dispositions.insert(number, Disposition::Ignored),
            _ => self.dispositions.insert(number, handled),
        };
    }

    pub(super) fn ignores(&self, number: c_int) -> bool {
        self.dispositions.get(&number) == Some(&Disposition::Ignored)
    }
}
