//! Compares our structures with those of `libc`, at compile time.

use std::mem::offset_of;

use super::{
    core_file::{ElfHeader, SegmentHeader},
    file::{Buffer, DirentHeader, EpollEvent, Flock, PollFd, Stat, Statfs},
    inotify::InotifyHeader,
    ipc::{SegmentStatus, SemaphoreOperation, SemaphoreStatus},
    netlink::{InterfaceList, InterfaceValue, NetlinkAddress, NetlinkHeader},
    process::{Rlimit, Rusage, Sysinfo, Tms, Utsname},
    signal::{SignalInfo, SignalfdInfo},
    socket::{
        ControlHeader, Ipv4Endpoint, Ipv4PacketInfo, Ipv6Endpoint, Ipv6PacketInfo, Linger,
        MessageHeader, Ucred,
    },
    terminal::{Termios2, WindowSize},
    time::{Itimerspec, Itimerval},
};

/// Asserts that two structures have the same size, and some fields the same offsets.
macro_rules! same_layout {
    ($ours:ty, $theirs:ty $(, $our_field:ident = $their_field:ident)*) => {
        const _: () = assert!(size_of::<$ours>() == size_of::<$theirs>());
        $(const _: () = assert!(offset_of!($ours, $our_field) == offset_of!($theirs, $their_field));)*
    };
}

/// Asserts that a structure of ours ends where a field of theirs begins.
macro_rules! prefix_of {
    ($ours:ty, $theirs:ty, $next_field:ident) => {
        const _: () = assert!(size_of::<$ours>() == offset_of!($theirs, $next_field));
    };
}

same_layout!(Itimerspec, libc::itimerspec, delay = it_value);
same_layout!(Itimerval, libc::itimerval, delay = it_value);

same_layout!(Buffer, libc::iovec, length = iov_len);
same_layout!(Stat, libc::stat, mode = st_mode, length = st_size, modified = st_mtime);
same_layout!(Statfs, libc::statfs, available_blocks = f_bavail, max_name_bytes = f_namelen);
same_layout!(Flock, libc::flock, owner = l_pid);
same_layout!(PollFd, libc::pollfd, returned = revents);
same_layout!(EpollEvent, libc::epoll_event, data = u64);
same_layout!(InotifyHeader, libc::inotify_event, cookie = cookie, name_bytes = len);
prefix_of!(DirentHeader, libc::dirent64, d_name);

same_layout!(Rlimit, libc::rlimit, hard = rlim_max);
same_layout!(Rusage, libc::rusage, counters = ru_maxrss);
same_layout!(Tms, libc::tms, children_user = tms_cutime);
same_layout!(Sysinfo, libc::sysinfo, memory = totalram, processes = procs, unit_bytes = mem_unit);
same_layout!(Utsname, libc::utsname, machine = machine);
same_layout!(SegmentStatus, libc::shmid_ds, length = shm_segsz, attachments = shm_nattch);
same_layout!(SemaphoreStatus, libc::semid_ds, operation_time = sem_otime, count = sem_nsems);
same_layout!(SemaphoreOperation, libc::sembuf, flags = sem_flg);
same_layout!(SignalInfo, libc::siginfo_t, code = si_code);
same_layout!(SignalfdInfo, libc::signalfd_siginfo, sender = ssi_pid, status = ssi_status);
same_layout!(Termios2, libc::termios2, speeds = c_ispeed);
same_layout!(WindowSize, libc::winsize, columns = ws_col);

prefix_of!(MessageHeader, libc::msghdr, msg_flags);
prefix_of!(Ipv4Endpoint, libc::sockaddr_in, sin_zero);
prefix_of!(Ipv6Endpoint, libc::sockaddr_in6, sin6_scope_id);
same_layout!(ControlHeader, libc::cmsghdr, kind = cmsg_type);
same_layout!(Ipv4PacketInfo, libc::in_pktinfo, local = ipi_spec_dst);
same_layout!(Ipv6PacketInfo, libc::in6_pktinfo, interface = ipi6_ifindex);
same_layout!(Linger, libc::linger, seconds = l_linger);
same_layout!(Ucred, libc::ucred, user = uid);
same_layout!(NetlinkAddress, libc::sockaddr_nl, process = nl_pid);
same_layout!(NetlinkHeader, libc::nlmsghdr, sequence = nlmsg_seq);
same_layout!(InterfaceValue, libc::ifreq, value = ifr_ifru);
same_layout!(InterfaceList, libc::ifconf, entries = ifc_ifcu);

same_layout!(ElfHeader, libc::Elf64_Ehdr, segments_offset = e_phoff, segment_count = e_phnum);
same_layout!(SegmentHeader, libc::Elf64_Phdr, address = p_vaddr, file_bytes = p_filesz);
