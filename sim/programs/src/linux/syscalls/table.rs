//! The table of system calls. Dispatch, the seccomp filter and the reference page come from it.
//!
//! A call without a row fails with `ENOSYS`, and is reported.

use libc::{MADV_FREE, MAP_ANONYMOUS, MAP_SHARED};
use nix::errno::Errno;
use syscalls::Sysno;

use super::{
    handlers::{
        attributes, descriptors, durability, futex, identity, io, locks, memory, messages, names,
        open, poll, process, signal, socket, status, system, time,
    },
    row::{Polls, Row, emulated, ignored, partial, passed_through, refused},
};
use crate::linux::platform::Exemption;

const OLDER_CALL: &str = "Libraries fall back to an older call";

pub(crate) fn sections() -> Vec<(&'static str, Vec<Row>)> {
    vec![
        ("Descriptors", descriptor_calls()),
        ("Reads and writes", transfer_calls()),
        ("Waiting for events", event_calls()),
        ("Files", file_calls()),
        ("Status and attributes", status_calls()),
        ("Sockets", socket_calls()),
        ("Memory", memory_calls()),
        ("Threads and processes", process_calls()),
        ("Signals", signal_calls()),
        ("Time", time_calls()),
        ("The user and the machine", system_calls()),
    ]
}

fn descriptor_calls() -> Vec<Row> {
    vec![
        partial(Sysno::close, descriptors::close, "A thread that waits on the descriptor wakes"),
        emulated(Sysno::close_range, descriptors::close_range),
        emulated(Sysno::dup, descriptors::dup),
        emulated(Sysno::dup2, descriptors::dup2),
        emulated(Sysno::dup3, descriptors::dup3),
        emulated(Sysno::pipe, descriptors::pipe),
        emulated(Sysno::pipe2, descriptors::pipe2),
        emulated(Sysno::eventfd, descriptors::eventfd),
        emulated(Sysno::eventfd2, descriptors::eventfd2),
        partial(
            Sysno::fcntl,
            descriptors::fcntl,
            "Duplicates, flags and locks. A pipe keeps its size",
        ),
        partial(
            Sysno::ioctl,
            descriptors::ioctl,
            "Flags, unread bytes and interfaces. No terminals",
        ),
    ]
}

fn transfer_calls() -> Vec<Row> {
    vec![
        emulated(Sysno::read, io::read),
        emulated(Sysno::pread64, io::pread64),
        emulated(Sysno::readv, io::readv),
        emulated(Sysno::preadv, io::preadv),
        emulated(Sysno::write, io::write),
        emulated(Sysno::pwrite64, io::pwrite64),
        emulated(Sysno::writev, io::writev),
        emulated(Sysno::pwritev, io::pwritev),
        emulated(Sysno::sendfile, io::sendfile),
        emulated(Sysno::lseek, io::lseek),
        partial(Sysno::preadv2, io::preadv2, "No flags"),
        partial(Sysno::pwritev2, io::pwritev2, "No flags"),
        refused(Sysno::copy_file_range, Errno::ENOSYS, OLDER_CALL),
        refused(Sysno::splice, Errno::ENOSYS, OLDER_CALL),
        ignored(Sysno::fadvise64, "It only tunes the page cache"),
        ignored(Sysno::readahead, "It only tunes the page cache"),
    ]
}

fn event_calls() -> Vec<Row> {
    vec![
        emulated(Sysno::poll, poll::poll).polls(Polls::IfZero).never_restarted(),
        emulated(Sysno::ppoll, poll::ppoll).polls(Polls::IfZero).never_restarted(),
        emulated(Sysno::select, poll::select).polls(Polls::IfZero).never_restarted(),
        emulated(Sysno::pselect6, poll::pselect6).polls(Polls::IfZero).never_restarted(),
        emulated(Sysno::epoll_wait, poll::epoll_wait).polls(Polls::IfZero).never_restarted(),
        emulated(Sysno::epoll_pwait, poll::epoll_pwait).polls(Polls::IfZero).never_restarted(),
        refused(Sysno::epoll_pwait2, Errno::ENOSYS, OLDER_CALL),
        emulated(Sysno::epoll_create, poll::epoll_create),
        emulated(Sysno::epoll_create1, poll::epoll_create1),
        emulated(Sysno::epoll_ctl, poll::epoll_ctl),
        emulated(Sysno::inotify_init, poll::inotify_init),
        emulated(Sysno::inotify_init1, poll::inotify_init1),
        partial(Sysno::inotify_add_watch, poll::inotify_add_watch, "A watch has no events"),
        ignored(Sysno::inotify_rm_watch, "A watch has no events"),
    ]
}

fn file_calls() -> Vec<Row> {
    const OPEN: &str = "Modes and the alignment of O_DIRECT are not enforced. No O_TMPFILE";

    vec![
        partial(Sysno::open, open::open, OPEN),
        partial(Sysno::openat, open::openat, OPEN),
        partial(Sysno::creat, open::creat, OPEN),
        refused(Sysno::openat2, Errno::ENOSYS, OLDER_CALL),
        emulated(Sysno::memfd_create, open::memfd_create),
        emulated(Sysno::mkdir, names::mkdir),
        emulated(Sysno::mkdirat, names::mkdirat),
        emulated(Sysno::rmdir, names::rmdir),
        emulated(Sysno::unlink, names::unlink),
        emulated(Sysno::unlinkat, names::unlinkat),
        emulated(Sysno::rename, names::rename),
        emulated(Sysno::renameat, names::renameat),
        emulated(Sysno::link, names::link),
        emulated(Sysno::linkat, names::linkat),
        emulated(Sysno::symlink, names::symlink),
        emulated(Sysno::symlinkat, names::symlinkat),
        partial(Sysno::renameat2, names::renameat2, "No exchange of two files"),
        partial(Sysno::chdir, names::chdir, "It does not follow a later rename"),
        partial(Sysno::fchdir, names::fchdir, "It does not follow a later rename"),
        emulated(Sysno::getcwd, names::getcwd),
        emulated(Sysno::truncate, attributes::truncate),
        emulated(Sysno::ftruncate, attributes::ftruncate),
        partial(
            Sysno::fallocate,
            attributes::fallocate,
            "It reserves no space, and makes no holes",
        ),
        emulated(Sysno::fsync, durability::fsync),
        emulated(Sysno::fdatasync, durability::fsync),
        emulated(Sysno::sync, durability::sync),
        emulated(Sysno::syncfs, durability::sync),
        ignored(Sysno::sync_file_range, "It promises no durability"),
        partial(Sysno::flock, locks::flock, "An upgrade keeps the shared lock while it waits"),
    ]
}

fn status_calls() -> Vec<Row> {
    const NO_ATTRIBUTES: &str = "The disk has no extended attributes";
    const NO_TIMES: &str = "The file keeps its times";
    const ONE_USER: &str = "The machine has one user";

    vec![
        emulated(Sysno::stat, status::stat),
        emulated(Sysno::lstat, status::lstat),
        emulated(Sysno::fstat, status::fstat),
        emulated(Sysno::newfstatat, status::newfstatat),
        emulated(Sysno::readlink, status::readlink),
        emulated(Sysno::readlinkat, status::readlinkat),
        emulated(Sysno::getdents64, status::getdents64),
        refused(Sysno::statx, Errno::ENOSYS, OLDER_CALL),
        partial(Sysno::statfs, status::statfs, "The disk always looks empty"),
        partial(Sysno::fstatfs, status::fstatfs, "The disk always looks empty"),
        partial(Sysno::access, status::access, "Only execution depends on the mode"),
        partial(Sysno::faccessat, status::faccessat, "Only execution depends on the mode"),
        partial(Sysno::faccessat2, status::faccessat, "Only execution depends on the mode"),
        emulated(Sysno::chmod, attributes::chmod),
        emulated(Sysno::fchmod, attributes::fchmod),
        emulated(Sysno::fchmodat, attributes::fchmodat),
        ignored(Sysno::chown, ONE_USER),
        ignored(Sysno::fchown, ONE_USER),
        ignored(Sysno::lchown, ONE_USER),
        ignored(Sysno::fchownat, ONE_USER),
        partial(Sysno::utimensat, attributes::utimensat, NO_TIMES),
        ignored(Sysno::utime, NO_TIMES),
        ignored(Sysno::utimes, NO_TIMES),
        refused(Sysno::getxattr, Errno::ENOTSUP, NO_ATTRIBUTES),
        refused(Sysno::lgetxattr, Errno::ENOTSUP, NO_ATTRIBUTES),
        refused(Sysno::fgetxattr, Errno::ENOTSUP, NO_ATTRIBUTES),
        refused(Sysno::listxattr, Errno::ENOTSUP, NO_ATTRIBUTES),
        refused(Sysno::llistxattr, Errno::ENOTSUP, NO_ATTRIBUTES),
        refused(Sysno::flistxattr, Errno::ENOTSUP, NO_ATTRIBUTES),
    ]
}

fn socket_calls() -> Vec<Row> {
    vec![
        partial(Sysno::socket, socket::socket, "TCP, UDP, Unix, and netlink's list of interfaces"),
        partial(Sysno::bind, socket::bind, "A stream socket takes its name only when it listens"),
        partial(Sysno::listen, socket::listen, "The backlog is ignored"),
        emulated(Sysno::socketpair, socket::socketpair),
        emulated(Sysno::connect, socket::connect),
        emulated(Sysno::accept, socket::accept),
        emulated(Sysno::accept4, socket::accept4),
        emulated(Sysno::shutdown, socket::shutdown),
        emulated(Sysno::getsockname, socket::getsockname),
        emulated(Sysno::getpeername, socket::getpeername),
        partial(Sysno::getsockopt, socket::getsockopt, "Most options are only stored"),
        partial(Sysno::setsockopt, socket::setsockopt, "Most options are only stored"),
        emulated(Sysno::recvfrom, messages::recvfrom),
        emulated(Sysno::sendto, messages::sendto),
        partial(Sysno::recvmsg, messages::recvmsg, "Control messages only pass descriptors"),
        partial(Sysno::sendmsg, messages::sendmsg, "Control messages only pass descriptors"),
        partial(Sysno::recvmmsg, messages::recvmmsg, "One message in each call"),
        partial(Sysno::sendmmsg, messages::sendmmsg, "One message in each call"),
    ]
}

fn memory_calls() -> Vec<Row> {
    const OWN_MEMORY: &str = "It concerns only the process's memory";
    const NO_SWAP: &str = "The machine has no swap";
    const SEGMENTS: &str = "Keys are ignored, and a segment is attached once";
    let private_anonymous =
        Exemption::If { argument: 3, mask: MAP_ANONYMOUS | MAP_SHARED, value: MAP_ANONYMOUS };
    let all_but_free = Exemption::Unless { argument: 2, value: MADV_FREE };

    vec![
        passed_through(Sysno::brk, OWN_MEMORY),
        passed_through(Sysno::munmap, OWN_MEMORY),
        passed_through(Sysno::mremap, OWN_MEMORY),
        passed_through(Sysno::mprotect, OWN_MEMORY),
        emulated(Sysno::mmap, memory::mmap).exempt(private_anonymous),
        emulated(Sysno::madvise, memory::madvise).exempt(all_but_free),
        partial(Sysno::msync, memory::msync, "It covers the entire file"),
        partial(Sysno::mincore, memory::mincore, "Every page is resident"),
        ignored(Sysno::mlock, NO_SWAP),
        ignored(Sysno::mlock2, NO_SWAP),
        ignored(Sysno::munlock, NO_SWAP),
        ignored(Sysno::mlockall, NO_SWAP),
        ignored(Sysno::munlockall, NO_SWAP),
        ignored(Sysno::membarrier, "One thread runs at a time"),
        refused(Sysno::get_mempolicy, Errno::ENOSYS, "The machine has no NUMA"),
        refused(Sysno::pkey_alloc, Errno::ENOSYS, "The machine has no protection keys"),
        partial(Sysno::shmget, memory::shmget, SEGMENTS),
        partial(Sysno::shmat, memory::shmat, SEGMENTS),
        partial(Sysno::shmctl, memory::shmctl, SEGMENTS),
        ignored(Sysno::shmdt, "The segment stays mapped"),
    ]
}

fn process_calls() -> Vec<Row> {
    const SEEDED: &str = "The seed decides the order of threads";

    vec![
        partial(Sysno::clone, process::clone, "No namespaces, and no pidfd"),
        refused(Sysno::clone3, Errno::ENOSYS, OLDER_CALL),
        refused(Sysno::pidfd_open, Errno::ENOSYS, OLDER_CALL),
        partial(Sysno::execve, process::execve, "Only in the main thread, of a file of the host"),
        emulated(Sysno::fork, process::fork),
        emulated(Sysno::vfork, process::vfork),
        emulated(Sysno::exit, process::exit),
        emulated(Sysno::exit_group, process::exit_group),
        emulated(Sysno::waitid, process::waitid),
        emulated(Sysno::set_tid_address, process::set_tid_address),
        emulated(Sysno::wait4, process::wait4).polls(Polls::IfZero),
        partial(Sysno::prctl, process::prctl, "Only the parent's death signal has an effect"),
        partial(Sysno::futex, futex::futex, "No priority inheritance, and no FUTEX_WAKE_OP"),
        passed_through(Sysno::set_robust_list, "A mutex stays locked when its owner dies"),
        passed_through(Sysno::arch_prctl, "It sets the thread's own storage"),
        refused(Sysno::rseq, Errno::ENOSYS, "It would publish the number of the real core"),
        emulated(Sysno::sched_yield, process::sched_yield).polls(Polls::Always),
        emulated(Sysno::sched_getaffinity, system::sched_getaffinity),
        emulated(Sysno::sched_getparam, system::sched_getparam),
        emulated(Sysno::getpriority, system::getpriority),
        ignored(Sysno::sched_setaffinity, SEEDED),
        ignored(Sysno::sched_setscheduler, SEEDED),
        ignored(Sysno::sched_setparam, SEEDED),
        ignored(Sysno::sched_getscheduler, SEEDED),
        ignored(Sysno::sched_get_priority_max, SEEDED),
        ignored(Sysno::sched_get_priority_min, SEEDED),
        ignored(Sysno::setpriority, SEEDED),
        ignored(Sysno::ioprio_set, SEEDED),
    ]
}

fn signal_calls() -> Vec<Row> {
    vec![
        partial(Sysno::rt_sigaction, signal::rt_sigaction, "No handlers of real-time signals"),
        partial(Sysno::kill, signal::kill, "No signal stops a process"),
        partial(Sysno::tkill, signal::tkill, "No signal stops a process"),
        partial(Sysno::tgkill, signal::tgkill, "No signal stops a process"),
        refused(Sysno::pidfd_send_signal, Errno::ENOSYS, OLDER_CALL),
        emulated(Sysno::rt_sigprocmask, signal::rt_sigprocmask),
        emulated(Sysno::rt_sigreturn, signal::rt_sigreturn),
        emulated(Sysno::rt_sigpending, signal::rt_sigpending),
        emulated(Sysno::signalfd, signal::signalfd),
        emulated(Sysno::signalfd4, signal::signalfd4),
        emulated(Sysno::pause, signal::pause).never_restarted(),
        emulated(Sysno::rt_sigsuspend, signal::rt_sigsuspend).never_restarted(),
        emulated(Sysno::rt_sigtimedwait, signal::rt_sigtimedwait).never_restarted(),
        passed_through(Sysno::sigaltstack, "The real kernel builds the frames of handlers"),
    ]
}

fn time_calls() -> Vec<Row> {
    vec![
        partial(Sysno::clock_gettime, time::clock_gettime, "CPU time is the monotonic clock")
            .polls(Polls::Always),
        emulated(Sysno::gettimeofday, time::gettimeofday).polls(Polls::Always),
        emulated(Sysno::time, time::time).polls(Polls::Always),
        partial(Sysno::times, time::times, "No CPU time is used"),
        partial(Sysno::getrusage, time::getrusage, "No CPU time is used"),
        partial(Sysno::setitimer, time::setitimer, "No timers on CPU time"),
        emulated(Sysno::getitimer, time::getitimer),
        emulated(Sysno::alarm, time::alarm),
        emulated(Sysno::clock_getres, time::clock_getres),
        emulated(Sysno::nanosleep, time::nanosleep),
        emulated(Sysno::clock_nanosleep, time::clock_nanosleep),
        emulated(Sysno::timerfd_create, time::timerfd_create),
        emulated(Sysno::timerfd_settime, time::timerfd_settime),
        emulated(Sysno::timerfd_gettime, time::timerfd_gettime),
    ]
}

fn system_calls() -> Vec<Row> {
    vec![
        emulated(Sysno::getpid, identity::getpid),
        emulated(Sysno::gettid, identity::gettid),
        emulated(Sysno::getppid, identity::getppid),
        emulated(Sysno::getpgrp, identity::getpgrp),
        emulated(Sysno::getpgid, identity::getpgid),
        emulated(Sysno::setpgid, identity::setpgid),
        partial(Sysno::getsid, identity::getpgrp, "A session is only a process group"),
        partial(Sysno::setsid, identity::setsid, "A session is only a process group"),
        emulated(Sysno::umask, identity::umask),
        emulated(Sysno::getuid, identity::getuid),
        emulated(Sysno::geteuid, identity::getuid),
        emulated(Sysno::getgid, identity::getuid),
        emulated(Sysno::getegid, identity::getuid),
        emulated(Sysno::getresuid, identity::getresuid),
        emulated(Sysno::getresgid, identity::getresuid),
        emulated(Sysno::setuid, identity::setuid),
        emulated(Sysno::setgid, identity::setuid),
        emulated(Sysno::setresuid, identity::setresuid),
        emulated(Sysno::setresgid, identity::setresuid),
        emulated(Sysno::capget, identity::capget),
        ignored(Sysno::getgroups, "The user has no further groups"),
        refused(Sysno::setgroups, Errno::EPERM, "The user is not root"),
        emulated(Sysno::getrandom, system::getrandom),
        emulated(Sysno::getcpu, system::getcpu),
        emulated(Sysno::sysinfo, system::sysinfo),
        emulated(Sysno::uname, system::uname),
        emulated(Sysno::getrlimit, system::getrlimit),
        partial(Sysno::prlimit64, system::prlimit64, "The limits are fixed"),
        ignored(Sysno::setrlimit, "The limits are fixed"),
    ]
}
