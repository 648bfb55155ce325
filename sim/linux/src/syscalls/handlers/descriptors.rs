//! The calls that create, duplicate, configure and close descriptors.

use libc::{
    CLOSE_RANGE_CLOEXEC, CLOSE_RANGE_UNSHARE, F_DUPFD, F_DUPFD_CLOEXEC, F_GETFD, F_GETFL, F_GETLK,
    F_GETPIPE_SZ, F_OFD_GETLK, F_OFD_SETLK, F_OFD_SETLKW, F_SETFD, F_SETFL, F_SETLK, F_SETLKW,
    F_SETOWN, F_SETPIPE_SZ, FD_CLOEXEC, FICLONE, FIOASYNC, FIOCLEX, FIONBIO, FIONCLEX, FIONREAD,
    PIDFD_GET_INFO, SIOCGIFCONF, SIOCGIFINDEX, SIOCGIFNAME, TCGETS, TCGETS2, TIOCGWINSZ, TIOCOUTQ,
    c_int, c_ulong,
};
use nix::errno::Errno;

use super::{
    locks::lock_range,
    socket::{count_in_flight, describe_interface, find_mark, list_interfaces, set_owner},
    splice::pipe_size,
    terminal::{End, is_terminal_request},
};
use crate::{
    abi::{EfdFlags, Fd, OFlag, SIOCATMARK, UserPtr, Variadic},
    kernel::{
        file::{eventfd::EventFd, pipe::Pipe, sdk_output::SdkOutput},
        routines::call::{OK, Outcome, value},
        state::Kernel,
    },
};

const NO_SIGNALS: &str = "was refused SIGIO for its descriptors";

pub(crate) fn pipe(kernel: &mut Kernel, fds: UserPtr<[Fd; 2]>) -> Outcome {
    pipe2(kernel, fds, OFlag::empty())
}

pub(crate) fn pipe2(kernel: &mut Kernel, fds: UserPtr<[Fd; 2]>, flags: OFlag) -> Outcome {
    if flags.contains(OFlag::O_DIRECT) {
        return kernel.recorder.refuse("a pipe of packets (O_DIRECT)", Errno::EINVAL);
    }
    if !(OFlag::O_CLOEXEC | OFlag::O_NONBLOCK).contains(flags) {
        return Err(Errno::EINVAL);
    }

    let [reader, writer] = Pipe::pair();
    let reader = kernel.install(reader, flags | OFlag::O_RDONLY)?;
    let writer = kernel.install(writer, flags | OFlag::O_WRONLY)?;
    kernel.store(fds, &[reader, writer])
}

pub(crate) fn eventfd(kernel: &mut Kernel, count: u32) -> Outcome {
    eventfd2(kernel, count, EfdFlags::empty())
}

pub(crate) fn eventfd2(kernel: &mut Kernel, count: u32, flags: EfdFlags) -> Outcome {
    if !EfdFlags::all().contains(flags) {
        return Err(Errno::EINVAL);
    }

    let file = EventFd::new(count.into(), flags.contains(EfdFlags::EFD_SEMAPHORE));
    let flags = OFlag::from_bits_retain((flags - EfdFlags::EFD_SEMAPHORE).bits());
    value(kernel.install(file, flags | OFlag::O_RDWR)?)
}

pub(crate) fn close(kernel: &mut Kernel, fd: Fd) -> Outcome {
    kernel.close(fd).and(OK)
}

pub(crate) fn close_range(kernel: &mut Kernel, first: u32, last: u32, flags: u32) -> Outcome {
    if first > last || flags & !(CLOSE_RANGE_CLOEXEC | CLOSE_RANGE_UNSHARE) != 0 {
        return Err(Errno::EINVAL);
    }
    if flags & CLOSE_RANGE_UNSHARE != 0
        && kernel.threads.threads_of(kernel.threads.process_id()).len() > 1
    {
        return kernel.recorder.refuse("descriptors of a thread's own", Errno::EINVAL);
    }

    let descriptors = &kernel.threads.process().descriptors;
    for fd in descriptors.select(|fd, _| (first..=last).contains(&fd.0.unsigned_abs())) {
        if flags & CLOSE_RANGE_CLOEXEC == 0 {
            kernel.close(fd)?;
        } else {
            kernel.threads.process().descriptors.set_closes_on_exec(fd, true)?;
        }
    }
    OK
}

pub(crate) fn dup(kernel: &mut Kernel, fd: Fd) -> Outcome {
    value(kernel.duplicate(fd, false, Fd(0))?)
}

pub(crate) fn dup2(kernel: &mut Kernel, fd: Fd, target: Fd) -> Outcome {
    if fd == target {
        kernel.description(fd).and(value(fd))
    } else {
        dup3(kernel, fd, target, OFlag::empty())
    }
}

pub(crate) fn dup3(kernel: &mut Kernel, fd: Fd, target: Fd, flags: OFlag) -> Outcome {
    if fd == target || !OFlag::O_CLOEXEC.contains(flags) {
        return Err(Errno::EINVAL);
    }
    let description = kernel.description(fd)?;
    if !kernel.threads.process().limits.allows_descriptor(target) {
        return Err(Errno::EBADF);
    }

    let _ = kernel.close(target);
    value(kernel.attach(description, !flags.is_empty(), target)?)
}

pub(crate) fn fcntl(kernel: &mut Kernel, fd: Fd, command: c_int, argument: Variadic) -> Outcome {
    let description = kernel.description(fd)?;
    let descriptors = &mut kernel.threads.process().descriptors;

    match command {
        F_DUPFD | F_DUPFD_CLOEXEC => {
            value(kernel.duplicate(fd, command == F_DUPFD_CLOEXEC, argument.get())?)
        }

        F_GETFD => value(descriptors.get(fd)?.closes_on_exec),
        F_SETFD => {
            descriptors.set_closes_on_exec(fd, argument.get::<c_int>() & FD_CLOEXEC != 0).and(OK)
        }

        F_GETFL => value(description.flags().bits()),
        F_SETFL => {
            let flags: OFlag = argument.get();
            if flags.contains(OFlag::O_ASYNC) {
                kernel.recorder.report(NO_SIGNALS);
            }
            if flags.contains(OFlag::O_DIRECT) && description.file().channel().is_some() {
                return kernel.recorder.refuse("a pipe of packets (O_DIRECT)", Errno::EINVAL);
            }
            description.set_flags(flags);
            OK
        }

        F_GETLK | F_SETLK | F_SETLKW | F_OFD_GETLK | F_OFD_SETLK | F_OFD_SETLKW => {
            lock_range(kernel, &description, command, argument.get())
        }
        F_GETPIPE_SZ => pipe_size(kernel, &description, None),
        F_SETPIPE_SZ => pipe_size(kernel, &description, Some(argument.get())),
        F_SETOWN => set_owner(kernel, &description),
        _ => kernel.recorder.refuse(format_args!("the fcntl command {command}"), Errno::EINVAL),
    }
}

pub(crate) fn ioctl(kernel: &mut Kernel, fd: Fd, request: u32, argument: Variadic) -> Outcome {
    let description = kernel.description(fd)?;
    let request = c_ulong::from(request);
    let is_sdk_file = description.downcast::<SdkOutput>().is_some();

    match request {
        FIONBIO => {
            let mut flags = description.flags();
            flags.set(OFlag::O_NONBLOCK, kernel.load::<c_int>(argument.get())? != 0);
            description.set_flags(flags);
            OK
        }
        FIOCLEX | FIONCLEX => {
            kernel.threads.process().descriptors.set_closes_on_exec(fd, request == FIOCLEX).and(OK)
        }
        FIOASYNC => {
            if kernel.load::<c_int>(argument.get())? != 0 {
                kernel.recorder.report(NO_SIGNALS);
            }
            OK
        }
        _ if let Some(end) = End::of(&description) => {
            end.control(kernel, &description, request, argument)
        }

        FIONREAD => kernel.store(argument.get(), &(description.unread()? as c_int)),
        TIOCOUTQ => count_in_flight(kernel, &description, argument.get()),
        FICLONE => Err(Errno::ENOTSUP),

        // It is newer than the simulated kernel. Libraries fall back to `/proc/self/fdinfo`.
        PIDFD_GET_INFO => Err(Errno::ENOTTY),

        // The SDKs' file poses as a terminal, whose `termios` and `winsize` are all zeros. glibc asks for either form of the first.
        TCGETS if is_sdk_file => kernel.store(argument.get(), &[0_u8; 36]),
        TCGETS2 if is_sdk_file => kernel.store(argument.get(), &[0_u8; 44]),
        TIOCGWINSZ if is_sdk_file => kernel.store(argument.get(), &[0_u8; 8]),
        _ if is_terminal_request(request) => Err(Errno::ENOTTY),
        SIOCATMARK => find_mark(kernel, &description, argument.get()),
        SIOCGIFCONF => list_interfaces(kernel, argument.get()),
        SIOCGIFNAME..=SIOCGIFINDEX => describe_interface(kernel, request, argument.get()),
        _ => kernel.recorder.refuse(format_args!("the ioctl request {request:#x}"), Errno::ENOTTY),
    }
}
