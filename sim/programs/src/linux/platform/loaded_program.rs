//! The preparation of a program that the kernel has just loaded, before its first instruction.

use libc::{
    AT_EGID, AT_EUID, AT_GID, AT_HWCAP, AT_HWCAP2, AT_NULL, AT_RANDOM, AT_SYSINFO_EHDR, AT_UID,
};
use nix::errno::Errno;
use syscalls::Sysno;
use zerocopy::IntoBytes as _;

use super::{
    cpuid::BASE_FEATURES,
    ptrace::{REGION, RealThread, Registers},
    signal_frame::install_carriers,
    vdso,
};
use crate::linux::abi::{AuxiliaryEntry, USER_ID, UserPtr};

const ARCH_SET_CPUID: u64 = 0x1012;

/// A loaded program.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct LoadedProgram {
    pub(crate) executable: String,
    pub(crate) initial_stack: u64,
    /// The random bytes of its auxiliary vector, which the caller must replace.
    pub(crate) random_bytes: UserPtr<[u8; 16]>,
    pub(crate) traps_cpuid: bool,
}

pub(super) fn prepare_program(
    thread: RealThread,
    registers: &Registers,
) -> Result<LoadedProgram, Errno> {
    // `execve` has discarded our region, and has turned the trap of CPUID off.
    thread.map_region(registers)?;
    thread.write(REGION, &vdso::library())?;
    install_carriers(thread, registers)?;
    let random_bytes = rewrite_auxiliary_vector(thread, registers.rsp)?;
    let traps_cpuid = thread.call(registers, Sysno::arch_prctl, &[ARCH_SET_CPUID, 0]).is_ok();

    let executable = std::fs::read_link(format!("/proc/{}/exe", thread.0)).unwrap_or_default();
    Ok(LoadedProgram {
        executable: executable.to_string_lossy().into(),
        initial_stack: registers.rsp,
        random_bytes,
        traps_cpuid,
    })
}

/// Replaces the vDSO, the user and the features that the kernel passes to a new program. Returns the address of its random bytes.
fn rewrite_auxiliary_vector(thread: RealThread, stack: u64) -> Result<UserPtr<[u8; 16]>, Errno> {
    // The stack holds the number of arguments, their list, that of the environment, and the auxiliary vector.
    let mut at = stack + 8 * (thread.read_value::<u64>(stack)? + 2);
    while thread.read_value::<u64>(at)? != 0 {
        at += 8;
    }

    let mut random_bytes = UserPtr::NULL;
    for address in (at + 8..).step_by(size_of::<AuxiliaryEntry>()) {
        let entry: AuxiliaryEntry = thread.read_value(address)?;
        let replace = |value| thread.write(address, AuxiliaryEntry { value, ..entry }.as_bytes());
        match entry.kind {
            AT_NULL => break,
            AT_SYSINFO_EHDR => replace(REGION)?,
            AT_UID | AT_EUID | AT_GID | AT_EGID => replace(USER_ID.into())?,
            AT_HWCAP => replace(BASE_FEATURES.into())?,
            AT_HWCAP2 => replace(0)?,
            AT_RANDOM => random_bytes = UserPtr::new(entry.value),
            _ => {}
        }
    }
    Ok(random_bytes)
}
