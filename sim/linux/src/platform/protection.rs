//! The trap on calls that make memory writable, which only some processes need.

use libc::{PROT_WRITE, SECCOMP_FILTER_FLAG_TSYNC, SECCOMP_SET_MODE_FILTER};
use nix::errno::Errno;
use syscalls::Sysno;

use super::{
    ptrace::SCRATCH,
    seccomp::{Exemption, Filter},
    tracee::Tracee,
};

/// Makes each `mprotect` with `PROT_WRITE` stop from now on, in all threads of a process and in its later children.
///
/// Allocators and compilers at run time make that call often, so the first filter lets it pass. This adds a second one.
pub(crate) fn trap_write_access(tracee: &mut Tracee) -> Result<(), Errno> {
    let without_writes = Exemption::If { argument: 2, mask: PROT_WRITE, value: 0 };
    tracee.write(SCRATCH, &Filter::of_one_call(Sysno::mprotect, without_writes).program())?;

    let arguments = [SECCOMP_SET_MODE_FILTER.into(), SECCOMP_FILTER_FLAG_TSYNC, SCRATCH];
    tracee.real_call(Sysno::seccomp, &arguments).map(drop)
}
