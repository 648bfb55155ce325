//! The table of system calls. Dispatch, the seccomp filter, the trace and the reference page come from it.
//!
//! A call without a row fails with `ENOSYS`, and is reported.

use libc::{MADV_FREE, MAP_ANONYMOUS, MAP_FIXED, MAP_SHARED, PROT_EXEC, PROT_READ, PROT_WRITE};
use nix::errno::Errno;
use syscalls::Sysno;

use super::{
    handlers::{
        attributes, capabilities, descriptors, durability, exec, futex, identity, inotify, io, ipc,
        locks, memory, messages, names, open, pidfd, poll, process, scheduling, signal, socket,
        splice, status, system, time, timers,
        users::{
            GROUPS, USERS, {self},
        },
    },
    row::{Polls, Row, emulated, ignored, partial, passed_through, refused},
};
use crate::{
    platform::Exemption,
    trace::format::{
        ACCESS_FLAGS, ADDRESS, ADVICE, AT_FLAGS, CLOCK, EPOLL_OPERATION, FCNTL_COMMAND, FD,
        FLOCK_OPERATION, FUTEX_OPERATION, HEX, INT, IOCTL_REQUEST, LONG, MASK_CHANGE, MODE, PATH,
        POINTER, PRCTL_OPTION, RANDOM_FLAGS, REMAP_FLAGS, RESOURCE, SHUTDOWN, SIGNAL, SIZE,
        SOCKET_FLAGS, SOCKET_KIND, SOCKET_OPTION, TIMER_FLAGS, WAIT_STATUS, WHENCE, open_flags,
    },
};

const NOT_PRIVILEGED: &str = "It needs a capability that no program has";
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
        emulated(Sysno::close, descriptors::close),
        emulated(Sysno::close_range, descriptors::close_range),
        emulated(Sysno::dup, descriptors::dup).returns(FD),
        emulated(Sysno::dup2, descriptors::dup2).returns(FD),
        emulated(Sysno::dup3, descriptors::dup3).returns(FD),
        emulated(Sysno::pipe, descriptors::pipe),
        emulated(Sysno::pipe2, descriptors::pipe2),
        emulated(Sysno::eventfd, descriptors::eventfd),
        emulated(Sysno::eventfd2, descriptors::eventfd2),
        partial(
            Sysno::fcntl,
            descriptors::fcntl,
            "Duplicates, flags, locks and the size of a pipe",
        )
        .shows(1, &FCNTL_COMMAND),
        partial(
            Sysno::ioctl,
            descriptors::ioctl,
            "Flags, unread bytes, interfaces and pseudo-terminals, but for their packet mode",
        )
        .shows(1, &IOCTL_REQUEST),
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
        partial(Sysno::sendfile, io::sendfile, "Not to a file with O_SYNC"),
        emulated(Sysno::lseek, io::lseek).shows(2, &[WHENCE]),
        partial(Sysno::preadv2, io::preadv2, "No RWF_NOWAIT on streams"),
        partial(Sysno::pwritev2, io::pwritev2, "No RWF_NOWAIT or RWF_APPEND"),
        partial(Sysno::copy_file_range, splice::copy_file_range, "Not to a file with O_SYNC"),
        partial(Sysno::splice, splice::splice, "Not to a file with O_SYNC"),
        emulated(Sysno::tee, splice::tee),
        emulated(Sysno::fadvise64, durability::advise).shows(1, &[LONG, LONG, INT]),
        emulated(Sysno::readahead, durability::advise).shows(1, &[LONG, SIZE]),
    ]
}

fn event_calls() -> Vec<Row> {
    vec![
        emulated(Sysno::poll, poll::poll).polls(Polls::IfZero).never_restarted(),
        emulated(Sysno::ppoll, poll::ppoll).polls(Polls::IfZero).never_restarted(),
        partial(Sysno::select, poll::select, "A signal leaves its timeout unchanged")
            .polls(Polls::IfZero)
            .never_restarted(),
        emulated(Sysno::pselect6, poll::pselect6)
            .polls(Polls::IfZero)
            .never_restarted()
            .shows(5, &[POINTER]),
        emulated(Sysno::epoll_wait, poll::epoll_wait).polls(Polls::IfZero).never_restarted(),
        emulated(Sysno::epoll_pwait, poll::epoll_pwait).polls(Polls::IfZero).never_restarted(),
        refused(Sysno::epoll_pwait2, Errno::ENOSYS, OLDER_CALL)
            .shows(0, &[FD, POINTER, INT, POINTER, POINTER, SIZE]),
        emulated(Sysno::epoll_create, poll::epoll_create),
        emulated(Sysno::epoll_create1, poll::epoll_create1),
        emulated(Sysno::epoll_ctl, poll::epoll_ctl).shows(1, &[EPOLL_OPERATION]),
        refused(Sysno::io_uring_setup, Errno::ENOSYS, OLDER_CALL).shows(0, &[INT, POINTER]),
        emulated(Sysno::inotify_init, inotify::inotify_init),
        emulated(Sysno::inotify_init1, inotify::inotify_init1),
        emulated(Sysno::inotify_add_watch, inotify::inotify_add_watch),
        emulated(Sysno::inotify_rm_watch, inotify::inotify_rm_watch),
    ]
}

fn file_calls() -> Vec<Row> {
    const NO_TMPFILE: &str = "O_TMPFILE fails as on a file system without it";

    vec![
        partial(Sysno::open, open::open, NO_TMPFILE).shows(1, &open_flags::<1>()).returns(FD),
        partial(Sysno::openat, open::openat, NO_TMPFILE).shows(2, &open_flags::<2>()).returns(FD),
        refused(Sysno::openat2, Errno::ENOSYS, OLDER_CALL).shows(0, &[FD, PATH, POINTER, SIZE]),
        emulated(Sysno::creat, open::creat).shows(1, &[MODE]).returns(FD),
        emulated(Sysno::memfd_create, open::memfd_create),
        emulated(Sysno::mkdir, names::mkdir).shows(1, &[MODE]),
        emulated(Sysno::mkdirat, names::mkdirat).shows(2, &[MODE]),
        emulated(Sysno::mknod, names::mknod).shows(1, &[MODE]),
        emulated(Sysno::mknodat, names::mknodat).shows(2, &[MODE]),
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
        emulated(Sysno::chdir, names::chdir),
        emulated(Sysno::fchdir, names::fchdir),
        emulated(Sysno::getcwd, names::getcwd),
        emulated(Sysno::truncate, attributes::truncate),
        emulated(Sysno::ftruncate, attributes::ftruncate),
        partial(
            Sysno::fallocate,
            attributes::fallocate,
            "It punches no holes. It also reserves all before its range",
        ),
        emulated(Sysno::fsync, durability::fsync),
        emulated(Sysno::fdatasync, durability::fsync),
        emulated(Sysno::sync, durability::sync),
        emulated(Sysno::syncfs, durability::syncfs),
        emulated(Sysno::sync_file_range, durability::advise).shows(1, &[LONG, LONG, INT]),
        emulated(Sysno::flock, locks::flock).shows(1, &[FLOCK_OPERATION]),
    ]
}

fn status_calls() -> Vec<Row> {
    const NO_ATTRIBUTES: &str =
        "Fails with EOPNOTSUPP, because the disk has no extended attributes";
    const NOT_STORED: &str =
        "Fails with EOPNOTSUPP, and is listed under `not checked` unless it sets an ACL";

    vec![
        emulated(Sysno::stat, status::stat),
        emulated(Sysno::lstat, status::lstat),
        emulated(Sysno::fstat, status::fstat),
        emulated(Sysno::newfstatat, status::newfstatat),
        emulated(Sysno::readlink, status::readlink),
        emulated(Sysno::readlinkat, status::readlinkat),
        emulated(Sysno::getdents64, status::getdents64).shows(1, &[POINTER]),
        emulated(Sysno::statfs, status::statfs),
        emulated(Sysno::fstatfs, status::fstatfs),
        emulated(Sysno::access, status::access),
        emulated(Sysno::faccessat, status::faccessat),
        emulated(Sysno::faccessat2, status::faccessat2).shows(3, &[ACCESS_FLAGS]),
        refused(Sysno::statx, Errno::ENOSYS, OLDER_CALL)
            .shows(0, &[FD, PATH, AT_FLAGS, HEX, POINTER]),
        refused(Sysno::fchmodat2, Errno::ENOSYS, OLDER_CALL).shows(0, &[FD, PATH, MODE, AT_FLAGS]),
        emulated(Sysno::chmod, attributes::chmod).shows(1, &[MODE]),
        emulated(Sysno::fchmod, attributes::fchmod).shows(1, &[MODE]),
        emulated(Sysno::fchmodat, attributes::fchmodat).shows(2, &[MODE]),
        emulated(Sysno::chown, attributes::chown),
        emulated(Sysno::fchown, attributes::fchown),
        emulated(Sysno::lchown, attributes::lchown),
        emulated(Sysno::fchownat, attributes::fchownat),
        emulated(Sysno::utime, attributes::utime),
        emulated(Sysno::utimes, attributes::utimes),
        emulated(Sysno::utimensat, attributes::utimensat),
        partial(Sysno::setxattr, attributes::setxattr, NOT_STORED),
        partial(Sysno::lsetxattr, attributes::lsetxattr, NOT_STORED),
        partial(Sysno::fsetxattr, attributes::fsetxattr, NOT_STORED),
        partial(Sysno::getxattr, attributes::getxattr, NO_ATTRIBUTES)
            .shows(1, &[PATH, POINTER, SIZE]),
        partial(Sysno::lgetxattr, attributes::lgetxattr, NO_ATTRIBUTES)
            .shows(1, &[PATH, POINTER, SIZE]),
        partial(Sysno::fgetxattr, attributes::fgetxattr, NO_ATTRIBUTES)
            .shows(1, &[PATH, POINTER, SIZE]),
        partial(Sysno::listxattr, attributes::getxattr, NO_ATTRIBUTES).shows(1, &[POINTER, SIZE]),
        partial(Sysno::llistxattr, attributes::lgetxattr, NO_ATTRIBUTES).shows(1, &[POINTER, SIZE]),
        partial(Sysno::flistxattr, attributes::fgetxattr, NO_ATTRIBUTES).shows(1, &[POINTER, SIZE]),
        partial(Sysno::removexattr, attributes::getxattr, NO_ATTRIBUTES).shows(1, &[PATH]),
        partial(Sysno::lremovexattr, attributes::lgetxattr, NO_ATTRIBUTES).shows(1, &[PATH]),
        partial(Sysno::fremovexattr, attributes::fgetxattr, NO_ATTRIBUTES).shows(1, &[PATH]),
    ]
}

fn socket_calls() -> Vec<Row> {
    const CONTROL: &str = "Control messages carry descriptors, credentials and fields of IP";

    vec![
        partial(Sysno::socket, socket::socket, "TCP, UDP, Unix, and netlink's list of interfaces")
            .shows(0, &SOCKET_KIND),
        partial(Sysno::bind, socket::bind, "A reset does not free a connection's port early"),
        emulated(Sysno::listen, socket::listen),
        emulated(Sysno::socketpair, socket::socketpair).shows(0, &SOCKET_KIND),
        emulated(Sysno::connect, socket::connect),
        emulated(Sysno::accept, socket::accept).shows(1, &[ADDRESS]),
        emulated(Sysno::accept4, socket::accept4).shows(1, &[ADDRESS]).shows(3, &[SOCKET_FLAGS]),
        emulated(Sysno::shutdown, socket::shutdown).shows(1, &[SHUTDOWN]),
        emulated(Sysno::getsockname, socket::getsockname).shows(1, &[ADDRESS]),
        emulated(Sysno::getpeername, socket::getpeername).shows(1, &[ADDRESS]),
        partial(
            Sysno::getsockopt,
            socket::getsockopt,
            "TCP_INFO has only the state. An unknown option is reported",
        )
        .shows(1, &SOCKET_OPTION),
        partial(Sysno::setsockopt, socket::setsockopt, "An option without its effect is reported")
            .shows(1, &SOCKET_OPTION),
        emulated(Sysno::recvfrom, messages::recvfrom).shows(4, &[ADDRESS]),
        partial(
            Sysno::sendto,
            messages::sendto,
            "No urgent data on Unix sockets, and no Fast Open",
        ),
        partial(Sysno::recvmsg, messages::recvmsg, CONTROL),
        partial(Sysno::sendmsg, messages::sendmsg, CONTROL),
        partial(Sysno::recvmmsg, messages::recvmmsg, "A timeout ends at the first message"),
        partial(
            Sysno::sendmmsg,
            messages::sendmmsg,
            "On a full stream, its last message may be short",
        ),
    ]
}

fn memory_calls() -> Vec<Row> {
    const NO_SWAP: &str = "The machine has no swap";
    let mask = MAP_ANONYMOUS | MAP_SHARED | MAP_FIXED;
    let new_private_memory =
        Exemption::IfShort { argument: 3, mask, value: MAP_ANONYMOUS, length: 1 };
    let all_but_writable_code =
        Exemption::Unless { argument: 2, value: PROT_READ | PROT_WRITE | PROT_EXEC };
    let all_but_free = Exemption::Unless { argument: 2, value: MADV_FREE };

    vec![
        passed_through(Sysno::brk, "It concerns only the process's memory"),
        emulated(Sysno::mprotect, memory::mprotect).exempt(all_but_writable_code),
        emulated(Sysno::mmap, memory::mmap)
            .exempt(new_private_memory)
            .shows(5, &[HEX])
            .returns(POINTER),
        emulated(Sysno::madvise, memory::madvise).exempt(all_but_free).shows(2, &[ADVICE]),
        emulated(Sysno::munmap, memory::munmap),
        emulated(Sysno::mremap, memory::mremap).shows(3, &REMAP_FLAGS).returns(POINTER),
        emulated(Sysno::msync, memory::msync),
        partial(Sysno::mincore, memory::mincore, "Every page is resident"),
        ignored(Sysno::mlock, NO_SWAP).shows(0, &[POINTER, SIZE]),
        ignored(Sysno::mlock2, NO_SWAP).shows(0, &[POINTER, SIZE, INT]),
        ignored(Sysno::munlock, NO_SWAP).shows(0, &[POINTER, SIZE]),
        ignored(Sysno::mlockall, NO_SWAP).shows(0, &[INT]),
        ignored(Sysno::munlockall, NO_SWAP),
        ignored(Sysno::membarrier, "One thread runs at a time").shows(0, &[INT, INT]),
        refused(Sysno::get_mempolicy, Errno::ENOSYS, "The machine has no NUMA")
            .shows(0, &[POINTER, POINTER, SIZE, POINTER, HEX]),
        refused(Sysno::pkey_alloc, Errno::ENOSYS, "The machine has no protection keys")
            .shows(0, &[INT, INT]),
        emulated(Sysno::shmget, ipc::shmget),
        emulated(Sysno::shmat, ipc::shmat).returns(POINTER),
        emulated(Sysno::shmdt, ipc::shmdt),
        emulated(Sysno::semget, ipc::semget),
        emulated(Sysno::semop, ipc::semop).never_restarted(),
        emulated(Sysno::semtimedop, ipc::semtimedop).never_restarted(),
        partial(Sysno::shmctl, ipc::shmctl, "Only IPC_STAT and IPC_RMID"),
        partial(Sysno::semctl, ipc::semctl, "No IPC_SET, and no counts of waiters"),
    ]
}

fn process_calls() -> Vec<Row> {
    const SEEDED: &str = "It only reads back, because the seed decides the order of threads";

    vec![
        partial(Sysno::clone, process::clone, "No namespaces"),
        refused(Sysno::clone3, Errno::ENOSYS, OLDER_CALL).shows(0, &[POINTER, SIZE]),
        emulated(Sysno::execve, exec::execve).shows(2, &[POINTER]),
        emulated(Sysno::execveat, exec::execveat).shows(3, &[POINTER]),
        emulated(Sysno::fork, process::fork),
        emulated(Sysno::vfork, process::vfork),
        emulated(Sysno::exit, process::exit),
        emulated(Sysno::exit_group, process::exit_group),
        emulated(Sysno::waitid, process::waitid),
        emulated(Sysno::pidfd_open, pidfd::pidfd_open),
        emulated(Sysno::set_tid_address, process::set_tid_address),
        emulated(Sysno::wait4, process::wait4).polls(Polls::IfZero).shows(1, &[WAIT_STATUS]),
        partial(
            Sysno::prctl,
            process::prctl,
            "The thread's name, the parent's death signal, subreapers and capabilities. Timer slack, dumps and huge pages only read back",
        )
        .shows(0, &PRCTL_OPTION),
        partial(Sysno::futex, futex::futex, "No priority inheritance, and no FUTEX_WAKE_OP")
            .shows(1, &FUTEX_OPERATION),
        emulated(Sysno::set_robust_list, futex::set_robust_list),
        passed_through(Sysno::arch_prctl, "It sets the thread's own storage"),
        refused(Sysno::rseq, Errno::ENOSYS, "It would publish the number of the real core")
            .shows(0, &[POINTER, HEX, HEX, HEX]),
        emulated(Sysno::sched_yield, scheduling::sched_yield).polls(Polls::Always),
        emulated(Sysno::sched_getaffinity, scheduling::sched_getaffinity),
        emulated(Sysno::sched_getscheduler, scheduling::sched_getscheduler),
        emulated(Sysno::sched_getparam, scheduling::sched_getparam),
        emulated(Sysno::sched_setparam, scheduling::sched_setparam),
        emulated(Sysno::sched_get_priority_max, scheduling::sched_get_priority_max),
        emulated(Sysno::sched_get_priority_min, scheduling::sched_get_priority_min),
        emulated(Sysno::sched_rr_get_interval, scheduling::sched_rr_get_interval),
        emulated(Sysno::getpriority, scheduling::getpriority),
        emulated(Sysno::getcpu, scheduling::getcpu).shows(2, &[POINTER]),
        partial(Sysno::sched_setaffinity, scheduling::sched_setaffinity, SEEDED),
        partial(Sysno::sched_setscheduler, scheduling::sched_setscheduler, SEEDED),
        partial(Sysno::setpriority, scheduling::setpriority, SEEDED),
        emulated(Sysno::ioprio_get, scheduling::ioprio_get),
        partial(Sysno::ioprio_set, scheduling::ioprio_set, "It only reads back, because the disk has no queue"),
    ]
}

fn signal_calls() -> Vec<Row> {
    vec![
        emulated(Sysno::kill, signal::kill).shows(1, &[SIGNAL]),
        emulated(Sysno::tkill, signal::tkill).shows(1, &[SIGNAL]),
        emulated(Sysno::tgkill, signal::tgkill).shows(2, &[SIGNAL]),
        emulated(Sysno::pidfd_send_signal, signal::pidfd_send_signal).shows(1, &[SIGNAL]),
        emulated(Sysno::rt_sigqueueinfo, signal::rt_sigqueueinfo).shows(1, &[SIGNAL]),
        emulated(Sysno::rt_tgsigqueueinfo, signal::rt_tgsigqueueinfo).shows(2, &[SIGNAL]),
        emulated(Sysno::rt_sigaction, signal::rt_sigaction).shows(0, &[SIGNAL]).shows(3, &[SIZE]),
        emulated(Sysno::rt_sigprocmask, signal::rt_sigprocmask)
            .shows(0, &[MASK_CHANGE])
            .shows(3, &[SIZE]),
        emulated(Sysno::rt_sigreturn, signal::rt_sigreturn),
        emulated(Sysno::rt_sigpending, signal::rt_sigpending).shows(1, &[SIZE]),
        emulated(Sysno::signalfd, signal::signalfd),
        emulated(Sysno::signalfd4, signal::signalfd4),
        emulated(Sysno::pause, signal::pause).never_restarted(),
        emulated(Sysno::rt_sigsuspend, signal::rt_sigsuspend).never_restarted().shows(1, &[SIZE]),
        emulated(Sysno::rt_sigtimedwait, signal::rt_sigtimedwait)
            .never_restarted()
            .shows(3, &[SIZE]),
        passed_through(Sysno::sigaltstack, "The real kernel builds the frames of handlers"),
    ]
}

fn time_calls() -> Vec<Row> {
    vec![
        emulated(Sysno::clock_gettime, time::clock_gettime).polls(Polls::Always).shows(0, &[CLOCK]),
        emulated(Sysno::gettimeofday, time::gettimeofday).polls(Polls::Always),
        emulated(Sysno::time, time::time).polls(Polls::Always),
        emulated(Sysno::times, time::times).polls(Polls::Always),
        partial(Sysno::getrusage, time::getrusage, "Only the CPU time").polls(Polls::Always),
        emulated(Sysno::clock_getres, time::clock_getres).shows(0, &[CLOCK]),
        emulated(Sysno::nanosleep, time::nanosleep),
        emulated(Sysno::clock_nanosleep, time::clock_nanosleep).shows(0, &[CLOCK, TIMER_FLAGS]),
        refused(Sysno::clock_settime, Errno::EPERM, NOT_PRIVILEGED).shows(0, &[CLOCK, POINTER]),
        refused(Sysno::settimeofday, Errno::EPERM, NOT_PRIVILEGED).shows(0, &[POINTER, POINTER]),
        partial(Sysno::setitimer, timers::setitimer, "No timers on CPU time"),
        partial(Sysno::timer_create, timers::timer_create, "No timers on CPU time")
            .shows(0, &[CLOCK]),
        emulated(Sysno::getitimer, timers::getitimer),
        emulated(Sysno::alarm, timers::alarm),
        emulated(Sysno::timer_settime, timers::timer_settime),
        emulated(Sysno::timer_gettime, timers::timer_gettime),
        emulated(Sysno::timer_getoverrun, timers::timer_getoverrun),
        emulated(Sysno::timer_delete, timers::timer_delete),
        emulated(Sysno::timerfd_create, timers::timerfd_create).shows(0, &[CLOCK]),
        emulated(Sysno::timerfd_settime, timers::timerfd_settime),
        emulated(Sysno::timerfd_gettime, timers::timerfd_gettime),
    ]
}

fn system_calls() -> Vec<Row> {
    const LIMITS: &str = "Those on memory, CPU time and pending signals are listed under `not checked`. The stack stays at 8 MiB";

    vec![
        emulated(Sysno::getpid, identity::getpid),
        emulated(Sysno::gettid, identity::gettid),
        emulated(Sysno::getppid, identity::getppid),
        emulated(Sysno::getpgrp, identity::getpgrp),
        emulated(Sysno::getpgid, identity::getpgid),
        emulated(Sysno::setpgid, identity::setpgid),
        emulated(Sysno::getsid, identity::getsid),
        emulated(Sysno::setsid, identity::setsid),
        emulated(Sysno::umask, identity::umask).shows(0, &[MODE]).returns(MODE),
        emulated(Sysno::getuid, users::getuid::<USERS>),
        emulated(Sysno::getgid, users::getuid::<GROUPS>),
        emulated(Sysno::geteuid, users::geteuid::<USERS>),
        emulated(Sysno::getegid, users::geteuid::<GROUPS>),
        emulated(Sysno::getresuid, users::getresuid::<USERS>),
        emulated(Sysno::getresgid, users::getresuid::<GROUPS>),
        emulated(Sysno::setuid, users::setuid::<USERS>),
        emulated(Sysno::setgid, users::setuid::<GROUPS>),
        emulated(Sysno::setreuid, users::setreuid::<USERS>),
        emulated(Sysno::setregid, users::setreuid::<GROUPS>),
        emulated(Sysno::setresuid, users::setresuid::<USERS>),
        emulated(Sysno::setresgid, users::setresuid::<GROUPS>),
        emulated(Sysno::setfsuid, users::setfsuid::<USERS>),
        emulated(Sysno::setfsgid, users::setfsuid::<GROUPS>),
        emulated(Sysno::getgroups, users::getgroups).shows(1, &[POINTER]),
        emulated(Sysno::setgroups, users::setgroups).shows(1, &[POINTER]),
        emulated(Sysno::capget, capabilities::capget),
        emulated(Sysno::capset, capabilities::capset),
        refused(Sysno::sethostname, Errno::EPERM, NOT_PRIVILEGED).shows(0, &[POINTER, SIZE]),
        emulated(Sysno::getrandom, system::getrandom).shows(2, &[RANDOM_FLAGS]),
        emulated(Sysno::sysinfo, system::sysinfo),
        emulated(Sysno::uname, system::uname),
        emulated(Sysno::getrlimit, system::getrlimit).shows(0, &[RESOURCE]),
        partial(Sysno::prlimit64, system::prlimit64, LIMITS).shows(1, &[RESOURCE]),
        partial(Sysno::setrlimit, system::setrlimit, LIMITS).shows(0, &[RESOURCE]),
    ]
}
