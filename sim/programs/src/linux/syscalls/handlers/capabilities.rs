//! The calls on capabilities. The user has none, and cannot gain any. The bounding set is full.

use std::mem::offset_of;

use libc::{
    PR_CAP_AMBIENT_CLEAR_ALL, PR_CAP_AMBIENT_IS_SET, PR_CAP_AMBIENT_LOWER, PR_CAP_AMBIENT_RAISE,
    c_int,
};
use nix::errno::Errno;
use zerocopy::FromZeros as _;

use crate::linux::{
    abi::{ALL_CAPABILITIES, Capabilities, CapabilityHeader, Id, UserPtr},
    kernel::{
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
    if id != INIT_ID && kernel.threads.find_process(id).is_none() {
        kernel.threads.named_thread(id)?;
    }
    kernel.store_array(result, &vec![Capabilities::new_zeroed(); count])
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
    let mut wanted = 0;
    for (index, sets) in kernel.load_array(new, count)?.into_iter().enumerate() {
        wanted |= u64::from(sets.effective | sets.permitted | sets.inheritable) << (32 * index);
    }
    if wanted & ALL_CAPABILITIES == 0 { OK } else { Err(Errno::EPERM) }
}

/// Fails for a number beyond the last capability. Programs count the capabilities by that.
fn check_capability(number: u64) -> Result<(), Errno> {
    if number < ALL_CAPABILITIES.count_ones().into() { Ok(()) } else { Err(Errno::EINVAL) }
}

/// Handles `PR_CAPBSET_READ`.
pub(super) fn read_bounding_set(capability: u64) -> Outcome {
    check_capability(capability).and(value(1))
}

/// Handles `PR_CAP_AMBIENT`.
pub(super) fn use_ambient_set(operation: c_int, capability: u64, unused: [u64; 2]) -> Outcome {
    check_capability(capability)?;
    match operation {
        _ if unused != [0; 2] => Err(Errno::EINVAL),
        PR_CAP_AMBIENT_IS_SET => value(0),
        PR_CAP_AMBIENT_RAISE => Err(Errno::EPERM),
        PR_CAP_AMBIENT_LOWER => OK,
        PR_CAP_AMBIENT_CLEAR_ALL if capability == 0 => OK,
        _ => Err(Errno::EINVAL),
    }
}
