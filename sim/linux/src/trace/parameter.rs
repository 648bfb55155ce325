//! The format that each type of a handler's parameter has by default.

use super::{
    format::{ADDRESS, AT_FLAGS, FD, Format, HEX, INT, INTEGERS, LONG, PATH, POINTER, SIZE},
    structures, symbols,
};
use crate::abi::{
    AccessFlags, Address, Argument, AtFlags, Buffer, Capabilities, CapabilityHeader, CloneFlags,
    EfdFlags, EpollEvent, FallocateFlags, Fd, InotifyMask, Itimerspec, Itimerval, MFdFlags,
    MapFlags, MessageHeader, MsFlags, MsgFlags, OFlag, PathPtr, PollFd, PollTimeout, ProtFlags,
    RenameFlags, Rlimit, RobustList, Rusage, SegmentStatus, Selection, SemaphoreOperation,
    SignalAction, SignalEvent, SignalInfo, SignalSet, SocketType, Stat, Statfs, Sysinfo, Timespec,
    Timeval, Timezone, Tms, UserPtr, Utsname, Variadic, WaitPidFlag,
};

pub(crate) trait Parameter: Argument {
    const FORMAT: Format;
}

macro_rules! formats {
    ($($($parameter:ty),+ => $format:expr;)+) => {$($(
        impl Parameter for $parameter {
            const FORMAT: Format = $format;
        }
    )+)+};
}

formats! {
    // The largest `u32` stands for -1, as in `chown`.
    i32, u32, PollTimeout, Selection => INT;
    i64, u64 => LONG;
    usize => SIZE;
    Variadic => HEX;
    Fd => FD;

    AccessFlags => Format::Int(symbols::access);
    AtFlags => AT_FLAGS;
    CloneFlags => Format::Int(symbols::clone_flags);
    EfdFlags => Format::Int(symbols::eventfd_flags);
    FallocateFlags => Format::Int(symbols::fallocate_flags);
    InotifyMask => Format::Int(symbols::inotify_mask);
    MFdFlags => Format::Int(symbols::memfd_flags);
    MapFlags => Format::Int(symbols::map_flags);
    MsFlags => Format::Int(symbols::msync_flags);
    MsgFlags => Format::Int(symbols::message_flags);
    OFlag => Format::Int(symbols::file_flags);
    ProtFlags => Format::Int(symbols::protection);
    RenameFlags => Format::Int(symbols::rename_flags);
    SocketType => Format::Int(symbols::socket_type);
    WaitPidFlag => Format::Int(symbols::wait_flags);

    PathPtr => PATH;
    UserPtr => Format::Bytes;
    UserPtr<PathPtr> => Format::Strings;
    UserPtr<i32>, UserPtr<[Fd; 2]> => INTEGERS;
    UserPtr<Address> => ADDRESS;
    UserPtr<Buffer> => Format::Structure(structures::buffers);
    UserPtr<EpollEvent> => Format::Structure(structures::epoll_events);
    UserPtr<Itimerspec> => Format::Structure(structures::timer::<1>);
    UserPtr<Itimerval> => Format::Structure(structures::timer::<1_000>);
    UserPtr<MessageHeader> => Format::Structure(structures::message);
    UserPtr<PollFd> => Format::Structure(structures::polled);
    UserPtr<Rlimit> => Format::Structure(structures::limit);
    UserPtr<SignalAction> => Format::Structure(structures::signal_action);
    UserPtr<SignalSet> => Format::Structure(structures::signal_set);
    UserPtr<Stat> => Format::Structure(structures::status);
    UserPtr<Timespec> => Format::Structure(structures::time::<1>);
    UserPtr<Timeval> => Format::Structure(structures::time::<1_000>);

    UserPtr<u32>, UserPtr<u64>, UserPtr<[i64; 2]>, UserPtr<[Timespec; 2]>, UserPtr<[Timeval; 2]>,
    UserPtr<Capabilities>, UserPtr<CapabilityHeader>,
    UserPtr<RobustList>, UserPtr<Rusage>, UserPtr<SegmentStatus>,
    UserPtr<SemaphoreOperation>, UserPtr<SignalEvent>, UserPtr<SignalInfo>, UserPtr<Statfs>,
    UserPtr<Sysinfo>, UserPtr<Timezone>, UserPtr<Tms>, UserPtr<Utsname> => POINTER;
}
