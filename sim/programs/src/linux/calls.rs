//! The table of system calls. One that is not in it fails with `ENOSYS`, and is reported.
//!
//! Each subject has a table of its own, which returns `None` for the calls of the others. The tables name the six raw
//! arguments `a` to `f`, in the kernel's order, and pass them to handlers that give them their meaning.

use libc::*;
use nix::errno::Errno;

use super::{
    call_names::name_of,
    files::PathArgument,
    memory::{Buffer, Unit},
    object::Object,
    state::{OK, Outcome, Supervisor, value},
};

/// Converts the timeout of `poll`, which is in milliseconds, or negative for none.
fn milliseconds(timeout: u64) -> Option<u64> {
    u64::try_from(timeout as c_int).ok().map(|timeout| timeout * 1_000_000)
}

impl Supervisor {
    /// Makes one attempt at the current thread's call.
    pub(super) fn dispatch(&mut self, number: c_long, arguments: [u64; 6]) -> Outcome {
        let tables = [
            Self::transfer_call,
            Self::thread_call,
            Self::time_call,
            Self::descriptor_call,
            Self::file_call,
            Self::socket_call,
            Self::signal_call,
            Self::identity_call,
        ];
        if let Some(outcome) = tables.into_iter().find_map(|table| table(self, number, arguments)) {
            return outcome;
        }

        match number {
            // They make no difference to a simulated machine.
            SYS_sched_setaffinity
            | SYS_sched_setscheduler
            | SYS_sched_setparam
            | SYS_sched_getscheduler
            | SYS_sched_get_priority_max
            | SYS_sched_get_priority_min
            | SYS_setpriority
            | SYS_ioprio_set
            | SYS_fadvise64
            | SYS_readahead
            | SYS_sync_file_range
            | SYS_membarrier
            | SYS_mlock
            | SYS_mlock2
            | SYS_munlock
            | SYS_mlockall
            | SYS_munlockall
            | SYS_chown
            | SYS_fchown
            | SYS_lchown
            | SYS_fchownat
            | SYS_utime
            | SYS_utimes => OK,
            // Libraries fall back to older calls. With rseq the kernel would publish the number of the real core.
            SYS_clone3
            | SYS_statx
            | SYS_rseq
            | SYS_openat2
            | SYS_epoll_pwait2
            | SYS_pidfd_open
            | SYS_pidfd_send_signal
            | SYS_copy_file_range
            | SYS_splice
            | SYS_get_mempolicy
            | SYS_pkey_alloc => Err(Errno::ENOSYS),
            SYS_getxattr | SYS_lgetxattr | SYS_fgetxattr | SYS_listxattr | SYS_llistxattr
            | SYS_flistxattr => Err(Errno::ENOTSUP),
            _ => self.refuse(format_args!("the system call {}", name_of(number)), Errno::ENOSYS),
        }
    }

    fn transfer_call(&mut self, number: c_long, [a, b, c, d, e, f]: [u64; 6]) -> Option<Outcome> {
        let fd = a as c_int;
        let buffer = [Buffer { address: b, length: c }];
        // An offset of -1 stands for the descriptor's own.
        let offset = Some(d).filter(|offset| *offset != u64::MAX);

        Some(match number {
            SYS_read => self.read(fd, &buffer, None),
            SYS_pread64 => self.read(fd, &buffer, Some(d)),
            SYS_readv => self.load_buffers(b, c).and_then(|buffers| self.read(fd, &buffers, None)),
            SYS_preadv | SYS_preadv2 if f == 0 || number == SYS_preadv => {
                self.load_buffers(b, c).and_then(|buffers| self.read(fd, &buffers, offset))
            }
            SYS_write => self.write(fd, &buffer, None),
            SYS_pwrite64 => self.write(fd, &buffer, Some(d)),
            SYS_writev => {
                self.load_buffers(b, c).and_then(|buffers| self.write(fd, &buffers, None))
            }
            SYS_pwritev | SYS_pwritev2 if f == 0 || number == SYS_pwritev => {
                self.load_buffers(b, c).and_then(|buffers| self.write(fd, &buffers, offset))
            }
            SYS_sendfile => self.send_file(fd, b as c_int, c, d),
            SYS_recvfrom => self.receive_from(fd, &buffer, d as c_int, e, f),
            SYS_sendto => self.send_to(fd, &buffer, d as c_int, e, f),
            SYS_recvmsg => self.receive_message(fd, b, c as c_int),
            SYS_sendmsg => self.send_message(fd, b, c as c_int),
            SYS_recvmmsg if c > 0 => {
                self.transfer_first_message(b, |it| it.receive_message(fd, b, d as c_int))
            }
            SYS_sendmmsg if c > 0 => {
                self.transfer_first_message(b, |it| it.send_message(fd, b, d as c_int))
            }

            SYS_epoll_wait => self.epoll_wait(fd, b, c as c_int, milliseconds(d)),
            SYS_epoll_pwait => self
                .set_wait_mask(e)
                .and_then(|()| self.epoll_wait(fd, b, c as c_int, milliseconds(d))),
            SYS_poll => self.poll(a, b, milliseconds(c)),
            SYS_ppoll => {
                let timeout =
                    self.set_wait_mask(d).and_then(|()| self.load_time(c, Unit::Nanoseconds));
                timeout.and_then(|timeout| self.poll(a, b, timeout))
            }
            SYS_select => self.select(fd, [b, c, d], e, Unit::Microseconds),
            SYS_pselect6 => {
                // The last argument points to the address of the mask, because a call has no seventh for its size.
                let mask = if f == 0 { Ok(0) } else { self.load_word(f) };
                let masked = mask.and_then(|mask| self.set_wait_mask(mask));
                masked.and_then(|()| self.select(fd, [b, c, d], e, Unit::Nanoseconds))
            }
            _ => return None,
        })
    }

    fn thread_call(&mut self, number: c_long, arguments: [u64; 6]) -> Option<Outcome> {
        let [a, b, c, d, e, _] = arguments;
        Some(match number {
            SYS_futex => self.futex(arguments),
            SYS_sched_yield => {
                self.yield_to_others();
                OK
            }
            SYS_clone => self.spawn([a, b, c, d, e]),
            SYS_fork => self.spawn([SIGCHLD as u64, 0, 0, 0, 0]),
            SYS_vfork => self.spawn([(CLONE_VM | CLONE_VFORK | SIGCHLD) as u64, 0, 0, 0, 0]),
            SYS_execve => self.execute(a, b, c),
            SYS_exit => self.exit_thread(a as c_int),
            SYS_exit_group => self.exit_process(a as c_int),
            SYS_wait4 => self.wait4(a as pid_t, b, c as c_int, d),
            SYS_waitid => self.waitid(a as idtype_t, b as pid_t, c, d as c_int),
            SYS_set_tid_address => {
                self.thread().exit_futex = a;
                value(self.current)
            }

            SYS_mmap => self.map(arguments),
            // Only `MADV_FREE` is trapped. Its pages would keep their contents until the real machine needs memory.
            SYS_madvise => self.real_call(SYS_madvise, &[a, b, MADV_DONTNEED as u64]).and(OK),
            SYS_msync => self.sync_mapping(a, c as c_int),
            SYS_shmget => self.create_segment(b, c as c_int),
            SYS_shmat => self.attach_segment(a),
            SYS_shmctl => self.control_segment(a, b as c_int, c),
            SYS_shmdt => OK,
            _ => return None,
        })
    }

    fn descriptor_call(&mut self, number: c_long, [a, b, c, d, _, _]: [u64; 6]) -> Option<Outcome> {
        let fd = a as c_int;
        Some(match number {
            SYS_close => self.close(fd),
            SYS_close_range => self.close_range(a as u32, b as u32, c as u32),
            SYS_dup => self.duplicate(fd, 0, false),
            SYS_dup2 => self.duplicate_to(fd, b as c_int, false),
            SYS_dup3 if fd == b as c_int => Err(Errno::EINVAL),
            SYS_dup3 => self.duplicate_to(fd, b as c_int, c != 0),
            SYS_fcntl => self.fcntl(fd, b as c_int, c),
            SYS_ioctl => self.ioctl(fd, u64::from(b as u32), c),
            SYS_flock => self.flock(fd, b as c_int),

            SYS_pipe => self.pipe(a, 0),
            SYS_pipe2 => self.pipe(a, b as c_int),
            SYS_eventfd => self.eventfd(a as u32, 0),
            SYS_eventfd2 => self.eventfd(a as u32, b as c_int),

            SYS_epoll_create => self.epoll_create(0),
            SYS_epoll_create1 => self.epoll_create(a as c_int),
            SYS_epoll_ctl => self.epoll_control(fd, b as c_int, c as c_int, d),
            SYS_inotify_init => self.create(Object::Watcher(0), O_RDONLY),
            SYS_inotify_init1 => self.create(Object::Watcher(0), fd),
            SYS_inotify_add_watch => self.add_watch(fd, b),
            SYS_inotify_rm_watch => OK,
            _ => return None,
        })
    }

    fn file_call(&mut self, number: c_long, [a, b, c, d, e, _]: [u64; 6]) -> Option<Outcome> {
        let fd = a as c_int;
        let path = |directory, address| PathArgument { directory, address };

        Some(match number {
            SYS_open => self.open(AT_FDCWD, a, b as c_int, c as u32),
            SYS_creat => self.open(AT_FDCWD, a, O_CREAT | O_WRONLY | O_TRUNC, b as u32),
            SYS_openat => self.open(fd, b, c as c_int, d as u32),
            SYS_memfd_create => self.create_memory_file(b as u32),
            SYS_mkdir => self.make_directory(AT_FDCWD, a, b as u32),
            SYS_mkdirat => self.make_directory(fd, b, c as u32),
            SYS_unlink => self.remove(AT_FDCWD, a, 0),
            SYS_rmdir => self.remove(AT_FDCWD, a, AT_REMOVEDIR),
            SYS_unlinkat => self.remove(fd, b, c as c_int),
            SYS_rename => self.rename(path(AT_FDCWD, a), path(AT_FDCWD, b), 0),
            SYS_renameat => self.rename(path(fd, b), path(c as c_int, d), 0),
            SYS_renameat2 => self.rename(path(fd, b), path(c as c_int, d), e as u32),
            SYS_link => self.link(path(AT_FDCWD, a), path(AT_FDCWD, b)),
            SYS_linkat => self.link(path(fd, b), path(c as c_int, d)),
            SYS_symlink => self.symlink(a, AT_FDCWD, b),
            SYS_symlinkat => self.symlink(a, b as c_int, c),
            SYS_chmod => self.change_mode(AT_FDCWD, a, b as u32),
            SYS_fchmodat => self.change_mode(fd, b, c as u32),
            SYS_fchmod => self.change_mode_of(fd, b as u32),
            SYS_truncate => self.truncate(a, b),
            SYS_ftruncate => self.resize(fd, b),
            SYS_fallocate => self.allocate(fd, b as c_int, c, d),
            SYS_fsync | SYS_fdatasync => self.fsync(fd),
            SYS_sync | SYS_syncfs => self.sync_volume(),
            SYS_lseek => self.seek(fd, b as i64, c as c_int),
            SYS_chdir => self.change_directory(a),
            SYS_fchdir => self.enter_directory(fd),

            SYS_stat => self.stat(AT_FDCWD, a, b, 0),
            SYS_lstat => self.stat(AT_FDCWD, a, b, AT_SYMLINK_NOFOLLOW),
            SYS_newfstatat => self.stat(fd, b, c, d as c_int),
            SYS_fstat => self.fstat(fd, b),
            SYS_statfs => self.access(AT_FDCWD, a, F_OK).and_then(|_| self.statfs(b)),
            SYS_fstatfs => self.statfs(b),
            SYS_access => self.access(AT_FDCWD, a, b as c_int),
            SYS_faccessat | SYS_faccessat2 => self.access(fd, b, c as c_int),
            SYS_utimensat if b == 0 => OK,
            SYS_utimensat => self.access(fd, b, F_OK),
            SYS_readlink => self.read_link(AT_FDCWD, a, b, c),
            SYS_readlinkat => self.read_link(fd, b, c, d),
            SYS_getdents64 => self.list(fd, b, c as u32 as usize),
            SYS_getcwd => self.working_directory(a, b),
            _ => return None,
        })
    }

    fn socket_call(&mut self, number: c_long, [a, b, c, d, e, _]: [u64; 6]) -> Option<Outcome> {
        let fd = a as c_int;
        Some(match number {
            SYS_socket => self.socket(a as c_int, b as c_int, c as c_int),
            SYS_socketpair => self.socket_pair(a as c_int, b as c_int, d),
            SYS_bind => self.bind(fd, b, c),
            SYS_listen => self.listen(fd),
            SYS_connect => self.connect(fd, b, c),
            SYS_accept => self.accept(fd, b, c, 0),
            SYS_accept4 => self.accept(fd, b, c, d as c_int),
            SYS_shutdown => self.shutdown(fd, b as c_int),
            SYS_getsockname => self.own_address(fd, b, c),
            SYS_getpeername => self.peer_address(fd, b, c),
            SYS_getsockopt => self.get_option(fd, (b as c_int, c as c_int), d, e),
            SYS_setsockopt => self.set_option(fd, (b as c_int, c as c_int), d, e as u32),
            _ => return None,
        })
    }
}
