//! The calls on the user and the groups of a thread. Each on groups has the rules of the one on users, and shares its handler.

use harness::low_level::sort;
use libc::c_int;
use nix::errno::Errno;

use crate::{
    abi::UserPtr,
    kernel::{
        credentials::{Capability, IdKind, Ids},
        routines::call::{OK, Outcome, value},
        state::Kernel,
    },
};

/// The argument that keeps an id.
const UNCHANGED: u32 = u32::MAX;
const MAX_GROUPS: usize = 65_536;

/// The parameter of a handler that says which ids it concerns.
pub(crate) const USERS: bool = true;
pub(crate) const GROUPS: bool = false;

const fn kind_of(are_users: bool) -> IdKind {
    if are_users { IdKind::User } else { IdKind::Group }
}

/// Returns the id of an argument, unless that keeps the present one.
pub(super) fn changed(id: u32) -> Option<u32> {
    (id != UNCHANGED).then_some(id)
}

/// Replaces the thread's ids. `change` gets the old ones and whether any id is allowed, and returns `None` to refuse.
fn change_ids(
    kernel: &mut Kernel,
    kind: IdKind,
    change: impl FnOnce(Ids, bool) -> Option<Ids>,
) -> Outcome {
    let credentials = kernel.credentials_mut();
    let new = change(credentials.ids(kind), credentials.may_choose(kind)).ok_or(Errno::EPERM)?;
    credentials.set_ids(kind, new);
    OK
}

pub(crate) fn getuid<const KIND: bool>(kernel: &mut Kernel) -> Outcome {
    value(kernel.credentials().ids(kind_of(KIND)).real)
}

pub(crate) fn geteuid<const KIND: bool>(kernel: &mut Kernel) -> Outcome {
    value(kernel.credentials().ids(kind_of(KIND)).effective)
}

pub(crate) fn getresuid<const KIND: bool>(
    kernel: &mut Kernel,
    real: UserPtr<u32>,
    effective: UserPtr<u32>,
    saved: UserPtr<u32>,
) -> Outcome {
    let ids = kernel.credentials().ids(kind_of(KIND));
    kernel.store(real, &ids.real)?;
    kernel.store(effective, &ids.effective)?;
    kernel.store(saved, &ids.saved)
}

pub(crate) fn setuid<const KIND: bool>(kernel: &mut Kernel, id: u32) -> Outcome {
    let id = changed(id).ok_or(Errno::EINVAL)?;
    change_ids(kernel, kind_of(KIND), |old, may_choose| {
        if may_choose {
            return Some(Ids::all(id));
        }
        (id == old.real || id == old.saved).then_some(Ids { effective: id, file_system: id, ..old })
    })
}

pub(crate) fn setreuid<const KIND: bool>(
    kernel: &mut Kernel,
    real: u32,
    effective: u32,
) -> Outcome {
    let [real, effective] = [real, effective].map(changed);
    change_ids(kernel, kind_of(KIND), |old, may_choose| {
        let is_own = real.is_none_or(|id| id == old.real || id == old.effective)
            && effective.is_none_or(|id| old.has(id));

        // The saved id follows, unless the thread only returns to its real one.
        let is_saved = real.is_some() || effective.is_some_and(|id| id != old.real);
        let effective = effective.unwrap_or(old.effective);
        (is_own || may_choose).then_some(Ids {
            real: real.unwrap_or(old.real),
            effective,
            saved: if is_saved { effective } else { old.saved },
            file_system: effective,
        })
    })
}

pub(crate) fn setresuid<const KIND: bool>(
    kernel: &mut Kernel,
    real: u32,
    effective: u32,
    saved: u32,
) -> Outcome {
    let [real, effective, saved] = [real, effective, saved].map(changed);
    change_ids(kernel, kind_of(KIND), |old, may_choose| {
        let is_own = [real, effective, saved].into_iter().flatten().all(|id| old.has(id));
        let effective = effective.unwrap_or(old.effective);
        (is_own || may_choose).then_some(Ids {
            real: real.unwrap_or(old.real),
            effective,
            saved: saved.unwrap_or(old.saved),
            file_system: effective,
        })
    })
}

/// Returns the earlier id, whether it succeeds or not.
pub(crate) fn setfsuid<const KIND: bool>(kernel: &mut Kernel, id: u32) -> Outcome {
    let earlier = kernel.credentials().ids(kind_of(KIND)).file_system;
    let _ = change_ids(kernel, kind_of(KIND), |old, may_choose| {
        let id = changed(id).filter(|id| may_choose || old.has(*id))?;
        Some(Ids { file_system: id, ..old })
    });
    value(earlier)
}

pub(crate) fn getgroups(kernel: &mut Kernel, capacity: c_int, result: UserPtr<u32>) -> Outcome {
    let groups = kernel.credentials().groups;
    if capacity != 0 && !groups.is_empty() {
        if capacity < groups.len() as c_int {
            return Err(Errno::EINVAL);
        }
        kernel.store_array(result, &groups)?;
    }
    value(groups.len())
}

pub(crate) fn setgroups(kernel: &mut Kernel, count: u32, groups: UserPtr<u32>) -> Outcome {
    kernel.credentials().require(Capability::Setgid)?;
    if count as usize > MAX_GROUPS {
        return Err(Errno::EINVAL);
    }

    let mut groups = kernel.load_array(groups, count as usize)?;
    sort::ascending(&mut groups);
    kernel.credentials_mut().groups = groups.into();
    OK
}
