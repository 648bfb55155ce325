//! The calls on the capabilities of a thread.

use std::mem::offset_of;

use libc::{
    PR_CAP_AMBIENT_CLEAR_ALL, PR_CAP_AMBIENT_IS_SET, PR_CAP_AMBIENT_LOWER, PR_CAP_AMBIENT_RAISE,
    c_int,
};
use nix::errno::Errno;

use crate::{
    abi::{ALL_CAPABILITIES, Capabilities, CapabilityHeader, Id, UserPtr},
    kernel::{
        credentials::{Capability, CapabilitySets},
        routines::call::{OK, Outcome, value},
        state::Kernel,
        threads::process::INIT_ID,
    },
};

/// The versions of the interface. The first has 32 capabilities, and the others 64.
const VERSION_1: u32 = 0x1998_0330;
const VERSION_2: u32 = 0x2007_1026;
const VERSION_3: u32 = 0x2008_0522;

/// Returns the number of structures that a header's version has. An unknown version fails, and is replaced with the
/// latest, which is how libraries find that.
fn count_structures(
    kernel: &mut Kernel,
    header: UserPtr<CapabilityHeader>,
) -> Result<usize, Errno> {
    match kernel.load(header)?.version {
        VERSION_1 => Ok(1),
        VERSION_2 | VERSION_3 => Ok(2),
        _ => {
            kernel.store(header.at(offset_of!(CapabilityHeader, version)), &VERSION_3)?;
            Err(Errno::EINVAL)
        }
    }
}

pub(crate) fn capget(
    kernel: &mut Kernel,
    header: UserPtr<CapabilityHeader>,
    result: UserPtr<Capabilities>,
) -> Outcome {
    let count = match count_structures(kernel, header) {
        Ok(_) | Err(Errno::EINVAL) if result.is_null() => return OK,
        count => count?,
    };

    let id = Id::try_from(kernel.load(header)?.thread).map_err(|_| Errno::EINVAL)?;
    let is_process = id == INIT_ID || kernel.threads.find_process(id).is_some();
    let sets = match kernel.threads.named_thread(id) {
        Ok(thread) => thread.attributes.credentials.capabilities,
        Err(_) if is_process => CapabilitySets::default(),
        Err(error) => return Err(error),
    };

    let part = |index: usize| {
        let [effective, permitted, inheritable] =
            [sets.effective, sets.permitted, sets.inheritable]
                .map(|set| (set >> (32 * index)) as u32);
        Capabilities { effective, permitted, inheritable }
    };
    kernel.store_array(result, &(0..count).map(part).collect::<Vec<_>>())
}

pub(crate) fn capset(
    kernel: &mut Kernel,
    header: UserPtr<CapabilityHeader>,
    new: UserPtr<Capabilities>,
) -> Outcome {
    let count = count_structures(kernel, header)?;
    let id = kernel.load(header)?.thread.cast_unsigned();
    if id != 0 && id != kernel.threads.thread_id() {
        return Err(Errno::EPERM);
    }

    // Linux ignores the bits of capabilities that it does not know.
    let parts = kernel.load_array(new, count)?;
    let join = |set: fn(&Capabilities) -> u32| {
        let shifted = (0..).zip(&parts).map(|(index, part)| u64::from(set(part)) << (32 * index));
        shifted.sum::<u64>() & ALL_CAPABILITIES
    };
    let effective = join(|part| part.effective);
    let permitted = join(|part| part.permitted);
    let inheritable = join(|part| part.inheritable);

    let credentials = kernel.credentials_mut();
    let old = credentials.capabilities;
    let passable = if credentials.has(Capability::Setpcap) { u64::MAX } else { old.permitted };
    let gained = permitted & !old.permitted
        | effective & !permitted
        | inheritable & !(old.inheritable | passable & old.bounding);
    if gained != 0 {
        return Err(Errno::EPERM);
    }

    let ambient = old.ambient & permitted & inheritable;
    credentials.capabilities =
        CapabilitySets { effective, permitted, inheritable, bounding: old.bounding, ambient };
    OK
}

/// Returns the bit of a capability. It fails for a number beyond the last, by which programs count them.
fn bit_of(number: u64) -> Result<u64, Errno> {
    if number < ALL_CAPABILITIES.count_ones().into() { Ok(1 << number) } else { Err(Errno::EINVAL) }
}

/// Handles `PR_CAPBSET_READ`.
pub(super) fn read_bounding_set(kernel: &mut Kernel, capability: u64) -> Outcome {
    value(kernel.credentials().capabilities.bounding & bit_of(capability)? != 0)
}

/// Handles `PR_CAPBSET_DROP`.
pub(super) fn drop_from_bounding_set(kernel: &mut Kernel, capability: u64) -> Outcome {
    let credentials = kernel.credentials_mut();
    credentials.require(Capability::Setpcap)?;
    credentials.capabilities.bounding &= !bit_of(capability)?;
    OK
}

/// Handles `PR_CAP_AMBIENT`.
pub(super) fn use_ambient_set(
    kernel: &mut Kernel,
    operation: c_int,
    capability: u64,
    unused: [u64; 2],
) -> Outcome {
    let bit = bit_of(capability)?;
    let sets = &mut kernel.credentials_mut().capabilities;
    match operation {
        _ if unused != [0; 2] => return Err(Errno::EINVAL),
        PR_CAP_AMBIENT_IS_SET => return value(sets.ambient & bit != 0),
        PR_CAP_AMBIENT_RAISE if sets.permitted & sets.inheritable & bit == 0 => {
            return Err(Errno::EPERM);
        }
        PR_CAP_AMBIENT_RAISE => sets.ambient |= bit,
        PR_CAP_AMBIENT_LOWER => sets.ambient &= !bit,
        PR_CAP_AMBIENT_CLEAR_ALL if capability == 0 => sets.ambient = 0,
        _ => return Err(Errno::EINVAL),
    }
    OK
}
