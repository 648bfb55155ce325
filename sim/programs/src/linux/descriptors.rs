//! The table of a process's descriptors, and the calls on it.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use libc::*;
use nix::errno::Errno;

use super::{
    object::{Description, Descriptor, Object},
    pipe::Endpoint,
    state::{MAX_DESCRIPTORS, OK, Outcome, Supervisor, value},
};

/// The status flags that `F_SETFL` changes.
const CHANGEABLE_FLAGS: c_int = O_APPEND | O_NONBLOCK | O_DIRECT | O_NOATIME;
const KEPT_FLAGS: c_int = CHANGEABLE_FLAGS | O_ACCMODE | O_SYNC;
const PIPE_BYTES: i64 = 64 << 10;

impl Supervisor {
    /// Creates the description of an object, which has no descriptor yet.
    pub(super) fn describe(&mut self, object: Object, flags: c_int) -> Rc<Description> {
        Rc::new(Description {
            number: self.next_number(),
            object: RefCell::new(object),
            flags: Cell::new(flags & KEPT_FLAGS),
            offset: Cell::new(0),
            short_writes: Cell::new(0),
        })
    }

    /// Gives a description the lowest free descriptor from `least` on.
    pub(super) fn attach(
        &mut self,
        description: Rc<Description>,
        closes_on_exec: bool,
        least: c_int,
    ) -> Result<c_int, Errno> {
        // The descriptors are sorted, so the first that differs from a count from `least` follows a gap.
        let descriptors = &mut self.process().descriptors;
        let used = descriptors
            .range(least..)
            .zip(least..)
            .take_while(|((fd, _), expected)| *fd == expected);
        let fd = least + used.count() as c_int;
        if fd >= MAX_DESCRIPTORS {
            return self
                .refuse(format_args!("more than {MAX_DESCRIPTORS} descriptors"), Errno::EMFILE);
        }

        descriptors.insert(fd, Descriptor { description, closes_on_exec });
        Ok(fd)
    }

    /// Opens an object with the flags of `open`.
    pub(super) fn open_object(&mut self, object: Object, flags: c_int) -> Result<c_int, Errno> {
        let description = self.describe(object, flags);
        self.attach(description, flags & O_CLOEXEC != 0, 0)
    }

    /// Opens an object, and ends the call with its descriptor.
    pub(super) fn create(&mut self, object: Object, flags: c_int) -> Outcome {
        value(self.open_object(object, flags)?)
    }

    /// Opens two objects, and stores their descriptors at `address`.
    pub(super) fn create_pair(&mut self, objects: [(Object, c_int); 2], address: u64) -> Outcome {
        let mut fds = Vec::new();
        for (object, flags) in objects {
            fds.extend(self.open_object(object, flags)?.to_le_bytes());
        }
        self.store(address, &fds)
    }

    fn descriptor(&mut self, fd: c_int) -> Result<&mut Descriptor, Errno> {
        self.process().descriptors.get_mut(&fd).ok_or(Errno::EBADF)
    }

    pub(super) fn description(&mut self, fd: c_int) -> Result<Rc<Description>, Errno> {
        Ok(self.descriptor(fd)?.description.clone())
    }

    pub(super) fn close(&mut self, fd: c_int) -> Outcome {
        let descriptor = self.process().descriptors.remove(&fd).ok_or(Errno::EBADF)?;

        // POSIX releases a process's ranges in a file when it closes any descriptor of that file.
        if let Some(file) = descriptor.description.own_file() {
            self.release_locks_of(self.process_id(), Some(file.key));
        }

        // If this was the last descriptor, the other end of a pipe or a waiter for a lock can go on.
        self.notify();
        OK
    }

    pub(super) fn close_where(&mut self, is_closed: impl Fn(c_int, &Descriptor) -> bool) {
        let closed = self
            .process()
            .descriptors
            .iter()
            .filter(|(fd, descriptor)| is_closed(**fd, descriptor));
        for fd in Vec::from_iter(closed.map(|(fd, _)| *fd)) {
            let _ = self.close(fd);
        }
    }

    pub(super) fn close_range(&mut self, first: u32, last: u32, flags: u32) -> Outcome {
        let is_within = |fd: c_int| (first..=last).contains(&(fd as u32));
        if flags & CLOSE_RANGE_CLOEXEC == 0 {
            self.close_where(|fd, _| is_within(fd));
            return OK;
        }

        for (fd, descriptor) in &mut self.process().descriptors {
            descriptor.closes_on_exec |= is_within(*fd);
        }
        OK
    }

    pub(super) fn duplicate(&mut self, fd: c_int, least: c_int, closes_on_exec: bool) -> Outcome {
        let description = self.description(fd)?;
        if !(0..MAX_DESCRIPTORS).contains(&least) {
            return Err(Errno::EINVAL);
        }
        value(self.attach(description, closes_on_exec, least)?)
    }

    pub(super) fn duplicate_to(
        &mut self,
        fd: c_int,
        target: c_int,
        closes_on_exec: bool,
    ) -> Outcome {
        self.description(fd)?;
        if !(0..MAX_DESCRIPTORS).contains(&target) {
            return Err(Errno::EBADF);
        }
        if fd == target {
            return value(target);
        }

        let _ = self.close(target);
        self.duplicate(fd, target, closes_on_exec)
    }

    pub(super) fn fcntl(&mut self, fd: c_int, command: c_int, argument: u64) -> Outcome {
        let description = self.description(fd)?;
        let flags = &description.flags;

        match command {
            F_DUPFD | F_DUPFD_CLOEXEC => {
                self.duplicate(fd, argument as c_int, command == F_DUPFD_CLOEXEC)
            }

            F_GETFD => value(self.descriptor(fd)?.closes_on_exec),
            F_SETFD => {
                self.descriptor(fd)?.closes_on_exec = argument as c_int & FD_CLOEXEC != 0;
                OK
            }

            F_GETFL => value(flags.get()),
            F_SETFL => {
                flags.set(flags.get() & !CHANGEABLE_FLAGS | argument as c_int & CHANGEABLE_FLAGS);
                OK
            }

            F_GETLK | F_SETLK | F_SETLKW | F_OFD_GETLK | F_OFD_SETLK | F_OFD_SETLKW => {
                self.lock_range(&description, command, argument)
            }
            F_GETPIPE_SZ | F_SETPIPE_SZ => value(PIPE_BYTES),
            F_SETOWN => OK,
            _ => self.refuse(format_args!("the fcntl command {command}"), Errno::EINVAL),
        }
    }

    pub(super) fn ioctl(&mut self, fd: c_int, request: c_ulong, argument: u64) -> Outcome {
        let description = self.description(fd)?;

        match request {
            FIONBIO => {
                let flag = if self.load_int(argument)? == 0 { 0 } else { O_NONBLOCK };
                description.flags.update(|flags| flags & !O_NONBLOCK | flag);
                OK
            }
            FIOCLEX | FIONCLEX => self.fcntl(fd, F_SETFD, u64::from(request == FIOCLEX)),

            FIONREAD => {
                let unread = match &*description.object.borrow() {
                    Object::Pipe(endpoint) => endpoint.unread(),
                    Object::Socket(socket) => socket.unread(),
                    _ => {
                        let length = self.status_of(&description)?.length;
                        length.saturating_sub(description.offset.get()) as usize
                    }
                };
                self.store(argument, &(unread as u32).to_le_bytes())
            }

            TIOCOUTQ => self.store(argument, &[0; 4]),
            FIOASYNC => {
                self.report("was refused SIGIO for its descriptors");
                OK
            }
            FICLONE => Err(Errno::ENOTSUP),

            // Nothing is a terminal.
            TCGETS | TCGETS2 | TIOCGWINSZ | TIOCGPGRP => Err(Errno::ENOTTY),
            SIOCGIFNAME..=SIOCGIFINDEX => self.describe_interface(request, argument),
            _ => self.refuse(format_args!("the ioctl request {request:#x}"), Errno::ENOTTY),
        }
    }

    pub(super) fn pipe(&mut self, address: u64, flags: c_int) -> Outcome {
        let [reader, writer] = Endpoint::pipe().map(Object::Pipe);
        self.create_pair([(reader, flags | O_RDONLY), (writer, flags | O_WRONLY)], address)
    }

    pub(super) fn eventfd(&mut self, count: u32, flags: c_int) -> Outcome {
        let counter = Object::Counter {
            count: count.into(),
            is_semaphore: flags & EFD_SEMAPHORE != 0,
            edges: 0,
        };
        self.create(counter, flags & !EFD_SEMAPHORE | O_RDWR)
    }

    pub(super) fn add_watch(&mut self, fd: c_int, path: u64) -> Outcome {
        let description = self.description(fd)?;
        let Object::Watcher(watches) = &mut *description.object.borrow_mut() else {
            return Err(Errno::EINVAL);
        };
        self.access(AT_FDCWD, path, F_OK)?;

        self.report("watches files with inotify, which reports no change");
        *watches += 1;
        value(*watches)
    }
}
