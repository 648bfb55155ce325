//! The preparation of a program that the kernel has just loaded, before its first instruction.

use libc::{
    AT_EGID, AT_EUID, AT_EXECFN, AT_GID, AT_HWCAP, AT_HWCAP2, AT_NULL, AT_RANDOM, AT_SECURE,
    AT_SYSINFO_EHDR, AT_UID,
};
use nix::errno::Errno;
use zerocopy::IntoBytes as _;

use super::{
    cpuid::BASE_FEATURES,
    ptrace::{REGION, RealThread, Registers},
    signal_frame::install_carriers,
    vdso,
};
use crate::abi::{AuxiliaryEntry, UserPtr};

/// The user and the group that a new program finds in its auxiliary vector.
#[derive(Clone, Copy, Hash)]
pub(crate) struct StartIds {
    pub(crate) user: u32,
    pub(crate) effective_user: u32,
    pub(crate) group: u32,
    pub(crate) effective_group: u32,
}

/// A loaded program.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct LoadedProgram {
    pub(crate) executable: String,
    pub(crate) initial_stack: u64,
    /// The random bytes of its auxiliary vector, which the caller must replace.
    pub(crate) random_bytes: UserPtr<[u8; 16]>,
    /// The address of the path by which it was executed.
    pub(crate) path_on_stack: u64,
}

pub(super) fn prepare_program(
    thread: RealThread,
    registers: &Registers,
    ids: StartIds,
) -> Result<LoadedProgram, Errno> {
    // `execve` has discarded our region.
    thread.map_region(registers)?;
    thread.write(REGION, &vdso::library())?;
    install_carriers(thread, registers)?;

    let executable = std::fs::read_link(format!("/proc/{}/exe", thread.0)).unwrap_or_default();
    let mut program = LoadedProgram {
        executable: executable.to_string_lossy().into(),
        initial_stack: registers.rsp,
        ..LoadedProgram::default()
    };
    rewrite_auxiliary_vector(thread, &mut program, ids)?;
    Ok(program)
}

/// Replaces the vDSO, the user and the features that the kernel passes to a new program, and notes the addresses there.
fn rewrite_auxiliary_vector(
    thread: RealThread,
    program: &mut LoadedProgram,
    ids: StartIds,
) -> Result<(), Errno> {
    let stack = program.initial_stack;

    // The stack holds the number of arguments, their list, that of the environment, and the auxiliary vector.
    let mut at = stack + 8 * (thread.read_value::<u64>(stack)? + 2);
    while thread.read_value::<u64>(at)? != 0 {
        at += 8;
    }

    let is_set_id = ids.user != ids.effective_user || ids.group != ids.effective_group;
    for address in (at + 8..).step_by(size_of::<AuxiliaryEntry>()) {
        let entry: AuxiliaryEntry = thread.read_value(address)?;
        let replace = |value| thread.write(address, AuxiliaryEntry { value, ..entry }.as_bytes());
        match entry.kind {
            AT_NULL => break,
            AT_SYSINFO_EHDR => replace(REGION)?,
            AT_UID => replace(ids.user.into())?,
            AT_EUID => replace(ids.effective_user.into())?,
            AT_GID => replace(ids.group.into())?,
            AT_EGID => replace(ids.effective_group.into())?,
            AT_SECURE if is_set_id => replace(1)?,
            AT_HWCAP => replace(BASE_FEATURES.into())?,
            AT_HWCAP2 => replace(0)?,
            AT_RANDOM => program.random_bytes = UserPtr::new(entry.value),
            AT_EXECFN => program.path_on_stack = entry.value,
            _ => {}
        }
    }
    Ok(())
}
