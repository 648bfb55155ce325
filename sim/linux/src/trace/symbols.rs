//! The names of constants and flags, in the order of strace. Those of `nix` prefer aliases, such as `O_NDELAY`.

use libc::{CSIGNAL, FUTEX_CMD_MASK, FUTEX_PRIVATE_FLAG, O_ACCMODE, S_IFMT, c_int};
use nix::sys::signal::Signal;

use crate::abi::{FIRST_REALTIME_SIGNAL, MAX_SIGNAL};

type Names = &'static [(c_int, &'static str)];

macro_rules! names {
    ($($name:ident)+) => {
        &[$((libc::$name as c_int, stringify!($name))),+]
    };
}

/// Defines functions that describe a value by `constant` or by `flags`.
macro_rules! symbols {
    ($($function:ident = $describe:ident($($name:ident)+);)+) => {$(
        pub(super) fn $function(value: c_int) -> String {
            $describe(value, names!($($name)+))
        }
    )+};
}

fn constant(value: c_int, names: Names) -> String {
    let named = names.iter().find(|(known, _)| *known == value);
    named.map_or_else(|| value.to_string(), |(_, name)| (*name).into())
}

fn flags(mut value: c_int, names: Names) -> String {
    if value == 0 {
        return constant(value, names);
    }

    let mut parts = Vec::new();
    for &(bits, name) in names {
        if bits != 0 && value & bits == bits {
            parts.push(name);
            value &= !bits;
        }
    }

    let unnamed = (value != 0).then(|| format!("{value:#x}"));
    parts.extend(unnamed.as_deref());
    parts.join("|")
}

/// Adds the other bits of a value, if it has any, to the name of one field.
fn joined(field: String, rest: c_int, describe: fn(c_int) -> String) -> String {
    if rest == 0 { field } else { field + "|" + &describe(rest) }
}

symbols! {
    file_flags = flags(
        O_CREAT O_EXCL O_NOCTTY O_TRUNC O_APPEND O_NONBLOCK O_SYNC O_DSYNC O_DIRECT O_NOFOLLOW O_NOATIME O_CLOEXEC O_PATH
        O_TMPFILE O_DIRECTORY O_ASYNC
    );
    at_flags = flags(AT_SYMLINK_NOFOLLOW AT_REMOVEDIR AT_SYMLINK_FOLLOW AT_NO_AUTOMOUNT AT_EMPTY_PATH);
    access = flags(F_OK R_OK W_OK X_OK);
    access_flags = flags(AT_SYMLINK_NOFOLLOW AT_EACCESS AT_EMPTY_PATH);
    rename_flags = flags(RENAME_NOREPLACE RENAME_EXCHANGE RENAME_WHITEOUT);
    fallocate_flags = flags(FALLOC_FL_KEEP_SIZE FALLOC_FL_PUNCH_HOLE FALLOC_FL_ZERO_RANGE);
    memfd_flags = flags(MFD_CLOEXEC MFD_ALLOW_SEALING);
    eventfd_flags = flags(EFD_SEMAPHORE EFD_CLOEXEC EFD_NONBLOCK);
    descriptor_flags = flags(FD_CLOEXEC);
    whence = constant(SEEK_SET SEEK_CUR SEEK_END SEEK_DATA SEEK_HOLE);
    flock_operation = flags(LOCK_SH LOCK_EX LOCK_NB LOCK_UN);
    lock_kind = constant(F_RDLCK F_WRLCK F_UNLCK);
    fcntl_command = constant(
        F_DUPFD F_DUPFD_CLOEXEC F_GETFD F_SETFD F_GETFL F_SETFL F_GETLK F_SETLK F_SETLKW F_OFD_GETLK F_OFD_SETLK
        F_OFD_SETLKW F_GETOWN F_SETOWN F_GETPIPE_SZ F_SETPIPE_SZ F_ADD_SEALS F_GET_SEALS
    );
    ioctl_request = constant(
        TCGETS TCSETS TCSETSW TCSETSF TCGETS2 TCSETS2 TCSETSW2 TCSETSF2 TCFLSH TCXONC TCSBRK TIOCGWINSZ TIOCSWINSZ
        TIOCGPGRP TIOCSPGRP TIOCGSID TIOCSCTTY TIOCNOTTY TIOCGPTN TIOCSPTLCK TIOCGPTPEER
        TIOCOUTQ FIONREAD FIONBIO FIOASYNC FIOCLEX FIONCLEX SIOCGIFCONF SIOCGIFFLAGS
    );

    poll_events = flags(POLLIN POLLPRI POLLOUT POLLERR POLLHUP POLLNVAL POLLRDNORM POLLWRNORM POLLRDHUP);
    epoll_events = flags(EPOLLIN EPOLLPRI EPOLLOUT EPOLLERR EPOLLHUP EPOLLRDHUP EPOLLEXCLUSIVE EPOLLONESHOT EPOLLET);
    inotify_mask = flags(
        IN_ACCESS IN_MODIFY IN_ATTRIB IN_CLOSE_WRITE IN_CLOSE_NOWRITE IN_OPEN IN_MOVED_FROM IN_MOVED_TO IN_CREATE
        IN_DELETE IN_DELETE_SELF IN_MOVE_SELF IN_ONLYDIR IN_DONT_FOLLOW IN_EXCL_UNLINK IN_MASK_CREATE IN_MASK_ADD
        IN_ONESHOT
    );
    epoll_operation = constant(EPOLL_CTL_ADD EPOLL_CTL_MOD EPOLL_CTL_DEL);

    family = constant(AF_UNSPEC AF_UNIX AF_INET AF_INET6 AF_NETLINK AF_PACKET);
    protocol = constant(IPPROTO_IP IPPROTO_ICMP IPPROTO_TCP IPPROTO_UDP);
    socket_flags = flags(SOCK_CLOEXEC SOCK_NONBLOCK);
    shutdown = constant(SHUT_RD SHUT_WR SHUT_RDWR);
    message_flags = flags(
        MSG_OOB MSG_PEEK MSG_CTRUNC MSG_TRUNC MSG_DONTWAIT MSG_EOR MSG_WAITALL MSG_ERRQUEUE MSG_NOSIGNAL MSG_MORE
        MSG_WAITFORONE MSG_FASTOPEN MSG_CMSG_CLOEXEC
    );
    option_level = constant(SOL_SOCKET SOL_IP SOL_IPV6 SOL_TCP SOL_UDP);
    socket_option = constant(
        SO_REUSEADDR SO_REUSEPORT SO_TYPE SO_ERROR SO_BROADCAST SO_SNDBUF SO_RCVBUF SO_KEEPALIVE SO_LINGER SO_PASSCRED
        SO_PEERCRED SO_RCVTIMEO SO_SNDTIMEO
    );
    tcp_option = constant(TCP_NODELAY TCP_CORK TCP_KEEPIDLE TCP_KEEPINTVL TCP_KEEPCNT TCP_INFO TCP_USER_TIMEOUT);

    protection = flags(PROT_NONE PROT_READ PROT_WRITE PROT_EXEC);
    map_flags = flags(
        MAP_SHARED_VALIDATE MAP_SHARED MAP_PRIVATE MAP_FIXED MAP_ANONYMOUS MAP_NORESERVE MAP_POPULATE MAP_GROWSDOWN
        MAP_DENYWRITE MAP_LOCKED MAP_STACK MAP_HUGETLB MAP_FIXED_NOREPLACE
    );
    remap_flags = flags(MREMAP_MAYMOVE MREMAP_FIXED);
    msync_flags = flags(MS_ASYNC MS_INVALIDATE MS_SYNC);
    memory_advice = constant(MADV_FREE);

    sharing_flags = flags(
        CLONE_VM CLONE_FS CLONE_FILES CLONE_SIGHAND CLONE_PIDFD CLONE_VFORK CLONE_PARENT CLONE_THREAD CLONE_NEWNS
        CLONE_SYSVSEM CLONE_SETTLS CLONE_PARENT_SETTID CLONE_CHILD_CLEARTID CLONE_UNTRACED CLONE_CHILD_SETTID
    );
    wait_flags = flags(WNOHANG WEXITED WSTOPPED WCONTINUED WNOWAIT __WALL __WCLONE);
    prctl_option = constant(
        PR_SET_NAME PR_GET_NAME PR_SET_PDEATHSIG PR_GET_PDEATHSIG PR_SET_DUMPABLE PR_GET_DUMPABLE PR_SET_VMA
        PR_CAPBSET_READ PR_CAPBSET_DROP PR_CAP_AMBIENT PR_SET_KEEPCAPS PR_GET_KEEPCAPS PR_SET_SECUREBITS
        PR_GET_SECUREBITS PR_GET_NO_NEW_PRIVS PR_SET_NO_NEW_PRIVS PR_SET_CHILD_SUBREAPER PR_GET_CHILD_SUBREAPER
    );
    futex_command = constant(
        FUTEX_WAIT FUTEX_WAKE FUTEX_REQUEUE FUTEX_CMP_REQUEUE FUTEX_WAKE_OP FUTEX_LOCK_PI FUTEX_UNLOCK_PI
        FUTEX_WAIT_BITSET FUTEX_WAKE_BITSET
    );
    futex_flags = flags(FUTEX_CLOCK_REALTIME);
    futex_bits = flags(FUTEX_BITSET_MATCH_ANY);
    resource = constant(
        RLIMIT_CPU RLIMIT_FSIZE RLIMIT_DATA RLIMIT_STACK RLIMIT_CORE RLIMIT_NPROC RLIMIT_NOFILE RLIMIT_MEMLOCK RLIMIT_AS
    );

    mask_change = constant(SIG_BLOCK SIG_UNBLOCK SIG_SETMASK);
    action_flags = flags(SA_ONSTACK SA_RESTART SA_NODEFER SA_RESETHAND SA_SIGINFO SA_NOCLDSTOP SA_NOCLDWAIT);
    clock = constant(
        CLOCK_REALTIME CLOCK_MONOTONIC CLOCK_PROCESS_CPUTIME_ID CLOCK_THREAD_CPUTIME_ID CLOCK_MONOTONIC_RAW
        CLOCK_REALTIME_COARSE CLOCK_MONOTONIC_COARSE CLOCK_BOOTTIME CLOCK_TAI
    );
    timer_flags = flags(TIMER_ABSTIME);
    random_flags = flags(GRND_NONBLOCK GRND_RANDOM GRND_INSECURE);
}

pub(super) fn open_flags(value: c_int) -> String {
    let access = constant(value & O_ACCMODE, names!(O_RDONLY O_WRONLY O_RDWR));
    joined(access, value & !O_ACCMODE, file_flags)
}

pub(super) fn mode(value: c_int) -> String {
    const KINDS: Names = names!(S_IFREG S_IFDIR S_IFLNK S_IFCHR S_IFBLK S_IFIFO S_IFSOCK);
    let kind = value & S_IFMT.cast_signed();
    let permissions = format!("0{:02o}", value & !kind);
    if kind == 0 { permissions } else { format!("{}|{permissions}", constant(kind, KINDS)) }
}

pub(super) fn socket_type(value: c_int) -> String {
    const KIND: c_int = 0xf;
    let kind = constant(value & KIND, names!(SOCK_STREAM SOCK_DGRAM SOCK_RAW SOCK_SEQPACKET));
    joined(kind, value & !KIND, socket_flags)
}

pub(super) fn clone_flags(value: c_int) -> String {
    match value & !CSIGNAL {
        0 => signal(value),
        sharing => joined(sharing_flags(sharing), value & CSIGNAL, signal),
    }
}

pub(super) fn futex_operation(value: c_int) -> String {
    let scope = if value & FUTEX_PRIVATE_FLAG == 0 { "" } else { "_PRIVATE" };
    let rest = value & !(FUTEX_CMD_MASK | FUTEX_PRIVATE_FLAG);
    joined(futex_command(value & FUTEX_CMD_MASK) + scope, rest, futex_flags)
}

pub(crate) fn signal(number: c_int) -> String {
    match number {
        FIRST_REALTIME_SIGNAL..=MAX_SIGNAL => format!("SIGRT_{}", number - FIRST_REALTIME_SIGNAL),
        _ => Signal::try_from(number).map_or_else(|_| number.to_string(), |it| it.to_string()),
    }
}
