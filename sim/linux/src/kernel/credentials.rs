//! The user, the groups and the capabilities of a thread, by credentials(7) and capabilities(7).
//!
//! A program of the host runs as one user, without any capability. A container starts as the user of its image, and as root
//! has the capabilities that Docker grants.

use std::rc::Rc;

use harness::guest::Owner;
use libc::{SECBIT_KEEP_CAPS, SECBIT_NO_SETUID_FIXUP, SECBIT_NOROOT, c_int};
use nix::errno::Errno;
use sim_image::user::User;

use crate::abi::{ALL_CAPABILITIES, USER_ID};

/// The default set of a container of Docker.
const CONTAINER_CAPABILITIES: u64 = 0xa804_25fb;
/// The capabilities on files, which follow the id of the file system.
const FILE_CAPABILITIES: u64 = 0x1_0800_021f;

/// The capabilities that the simulation checks, by their numbers.
#[derive(Clone, Copy)]
pub(crate) enum Capability {
    Chown = 0,
    DacOverride = 1,
    Fowner = 3,
    Fsetid = 4,
    Kill = 5,
    Setgid = 6,
    Setuid = 7,
    Setpcap = 8,
    Mknod = 27,
}

/// Which ids a call concerns. The calls on users and those on groups have the same rules.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum IdKind {
    User,
    Group,
}

#[derive(Clone, Copy)]
pub(crate) struct Ids {
    pub(crate) real: u32,
    pub(crate) effective: u32,
    pub(crate) saved: u32,
    /// The one for which files are checked.
    pub(crate) file_system: u32,
}

impl Ids {
    pub(crate) fn all(id: u32) -> Self {
        Self { real: id, effective: id, saved: id, file_system: id }
    }

    /// Returns whether a thread may take an id without a capability.
    pub(crate) fn has(self, id: u32) -> bool {
        [self.real, self.effective, self.saved].contains(&id)
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct CapabilitySets {
    pub(crate) effective: u64,
    pub(crate) permitted: u64,
    pub(crate) inheritable: u64,
    pub(crate) bounding: u64,
    pub(crate) ambient: u64,
}

#[derive(Clone)]
pub(crate) struct Credentials {
    pub(crate) user: Ids,
    pub(crate) group: Ids,
    /// The supplementary groups, in ascending order.
    pub(crate) groups: Rc<[u32]>,
    pub(crate) capabilities: CapabilitySets,
    pub(crate) secure_bits: c_int,
    pub(crate) has_no_new_privileges: bool,
}

impl Credentials {
    pub(crate) fn of_host() -> Self {
        Self {
            user: Ids::all(USER_ID),
            group: Ids::all(USER_ID),
            groups: Rc::default(),
            capabilities: CapabilitySets { bounding: ALL_CAPABILITIES, ..Default::default() },
            secure_bits: 0,
            has_no_new_privileges: false,
        }
    }

    /// Returns those of an init that is not part of the program.
    pub(crate) fn of_init() -> Self {
        Self { user: Ids::all(0), group: Ids::all(0), ..Self::of_host() }
    }

    /// Returns those of a container's process before its program is loaded.
    pub(crate) fn of_container(user: &User) -> Self {
        let held = if user.id == 0 { CONTAINER_CAPABILITIES } else { 0 };
        Self {
            user: Ids::all(user.id),
            group: Ids::all(user.group),
            groups: user.groups[..].into(),
            capabilities: CapabilitySets {
                effective: held,
                permitted: held,
                inheritable: 0,
                bounding: CONTAINER_CAPABILITIES,
                ambient: 0,
            },
            secure_bits: 0,
            has_no_new_privileges: false,
        }
    }

    pub(crate) fn has(&self, capability: Capability) -> bool {
        self.capabilities.effective & 1 << capability as u32 != 0
    }

    pub(crate) fn require(&self, capability: Capability) -> Result<(), Errno> {
        if self.has(capability) { Ok(()) } else { Err(Errno::EPERM) }
    }

    pub(crate) fn is_in_group(&self, group: u32) -> bool {
        self.group.file_system == group || self.groups.contains(&group)
    }

    /// Returns the owner of the files that it creates.
    pub(crate) fn owner(&self) -> Owner {
        (self.user.file_system, self.group.file_system)
    }

    pub(crate) fn ids(&self, kind: IdKind) -> Ids {
        if kind == IdKind::User { self.user } else { self.group }
    }

    /// Returns whether it may take any id of a kind.
    pub(crate) fn may_choose(&self, kind: IdKind) -> bool {
        self.has(if kind == IdKind::User { Capability::Setuid } else { Capability::Setgid })
    }

    /// Replaces its ids of a kind. Root's capabilities come and go with its id.
    pub(crate) fn set_ids(&mut self, kind: IdKind, new: Ids) {
        if kind == IdKind::Group {
            self.group = new;
            return;
        }

        let old = std::mem::replace(&mut self.user, new);
        if self.secure_bits & SECBIT_NO_SETUID_FIXUP != 0 {
            return;
        }

        let sets = &mut self.capabilities;
        if old.has(0) && !new.has(0) {
            sets.ambient = 0;
            if self.secure_bits & SECBIT_KEEP_CAPS == 0 {
                sets.permitted = 0;
                sets.effective = 0;
            }
        }

        let changes = [
            (old.effective, new.effective, ALL_CAPABILITIES),
            (old.file_system, new.file_system, FILE_CAPABILITIES),
        ];
        for (old, new, affected) in changes {
            if old == 0 && new != 0 {
                sets.effective &= !affected;
            } else if old != 0 && new == 0 {
                sets.effective |= sets.permitted & affected;
            }
        }
    }

    /// Returns those with which `access` checks a file: the real ids, with their capabilities.
    pub(crate) fn of_real_ids(&self) -> Self {
        let mut real = self.clone();
        real.user.file_system = self.user.real;
        real.group.file_system = self.group.real;
        real.capabilities.effective =
            if self.user.real == 0 { self.capabilities.permitted } else { 0 };
        real
    }

    pub(crate) fn may_signal(&self, target: &Self) -> bool {
        let is_own = |id| id == target.user.real || id == target.user.saved;
        is_own(self.user.real) || is_own(self.user.effective) || self.has(Capability::Kill)
    }

    /// Returns whether it may change the priorities and the limits of a thread. No program has the capabilities for any other.
    pub(crate) fn may_adjust(&self, target: &Self) -> bool {
        [self.user.real, self.user.effective].contains(&target.user.real)
    }

    /// Returns those that follow the execution of a file, which may be setuid or setgid. No file has capabilities of its own.
    pub(crate) fn after_execution(&self, user: Option<u32>, group: Option<u32>) -> Self {
        let follow = |ids: Ids, of_file: Option<u32>| {
            let effective =
                of_file.filter(|_| !self.has_no_new_privileges).unwrap_or(ids.effective);
            Ids { real: ids.real, ..Ids::all(effective) }
        };
        let mut new = self.clone();
        new.user = follow(self.user, user);
        new.group = follow(self.group, group);
        new.secure_bits &= !SECBIT_KEEP_CAPS;

        let is_set_id = new.is_set_id();
        let sets = &mut new.capabilities;
        if is_set_id {
            sets.ambient = 0;
        }

        let is_root = |id| id == 0 && self.secure_bits & SECBIT_NOROOT == 0;
        sets.permitted = sets.ambient;
        if is_root(new.user.real) || is_root(new.user.effective) {
            sets.permitted |= sets.inheritable | sets.bounding;
        }
        sets.effective = if is_root(new.user.effective) { sets.permitted } else { sets.ambient };
        new
    }

    /// Returns whether an effective id is not the real one.
    pub(crate) fn is_set_id(&self) -> bool {
        self.user.effective != self.user.real || self.group.effective != self.group.real
    }
}
