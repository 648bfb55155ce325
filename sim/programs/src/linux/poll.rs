//! epoll, `poll` and `select`.

use std::{collections::BTreeMap, rc::Rc};

use libc::*;
use nix::errno::Errno;

use super::{
    bytes::{i32_at, u16_at, u64_at},
    memory::{Unit, time_bytes},
    object::{Description, Interest, Object},
    readiness::Readiness,
    state::{MAX_DESCRIPTORS, OK, Outcome, Reply, Supervisor, Wait, value},
};

/// The events that are reported even if they are not wanted.
const ALWAYS_REPORTED: c_int = EPOLLERR | EPOLLHUP;
/// The events that make a descriptor ready in each of the sets of `select`.
const SELECTED: [c_int; 3] = [EPOLLIN | ALWAYS_REPORTED, EPOLLOUT | EPOLLERR, EPOLLPRI];

impl Interest {
    /// Returns the events that a wait reports.
    fn events_in(&self, readiness: Readiness) -> c_int {
        let Some(wanted) = self.events else { return 0 };
        let events = readiness.events & (wanted | ALWAYS_REPORTED);

        // An edge is new activity, or an event that was not present at the last report.
        let is_edge = readiness.edges != self.reported.edges || events & !self.reported.events != 0;
        if wanted & EPOLLET == 0 || is_edge { events } else { 0 }
    }
}

impl Supervisor {
    /// Returns the events of a description at this moment. They are computed on demand, so nothing needs to post them.
    fn readiness(&self, description: &Description) -> Readiness {
        // An epoll that contains itself is already borrowed.
        let Ok(object) = description.object.try_borrow_mut() else { return Readiness::default() };
        let readiness = match &*object {
            Object::Pipe(endpoint) => endpoint.readiness(),
            Object::Socket(socket) => socket.readiness(),
            Object::Counter { count, edges, .. } => {
                Readiness::new(*edges).with(EPOLLIN, *count > 0).with(EPOLLOUT, true)
            }
            Object::Timer(timer) => {
                Readiness::new(timer.edges).with(EPOLLIN, timer.expirations > 0)
            }
            Object::Signals { set, taken } => {
                Readiness::new(*taken).with(EPOLLIN, self.pending_set() & set != 0)
            }
            Object::Epoll(interests) => self.readiness_of_epoll(interests),
            Object::Watcher(_) => Readiness::default(),
            _ => Readiness::default().with(EPOLLIN | EPOLLOUT, true),
        };

        Readiness { edges: readiness.edges + description.short_writes.get(), ..readiness }
            .with(EPOLLRDNORM, readiness.events & EPOLLIN != 0)
            .with(EPOLLWRNORM, readiness.events & EPOLLOUT != 0)
    }

    /// Returns the readiness of a member of an epoll. One that has been closed has no events.
    fn readiness_of_member(&self, interest: &Interest) -> Readiness {
        interest.description.upgrade().map(|member| self.readiness(&member)).unwrap_or_default()
    }

    /// Returns the readiness of an epoll itself, which is readable if a wait on it would report something.
    fn readiness_of_epoll(&self, interests: &BTreeMap<(c_int, u64), Interest>) -> Readiness {
        let mut all = Readiness::default();
        for interest in interests.values() {
            let readiness = self.readiness_of_member(interest);
            all.edges += readiness.edges;
            all = all.with(EPOLLIN, interest.events_in(readiness) != 0);
        }
        all
    }

    pub(super) fn epoll_create(&mut self, flags: c_int) -> Outcome {
        self.create(Object::Epoll(BTreeMap::new()), flags | O_RDWR)
    }

    pub(super) fn epoll_control(
        &mut self,
        epoll: c_int,
        operation: c_int,
        fd: c_int,
        event: u64,
    ) -> Outcome {
        let epoll = self.description(epoll)?;
        let member = self.description(fd)?;

        // What is always ready cannot be a member.
        if matches!(
            *member.object.borrow(),
            Object::File(_)
                | Object::HostFile { .. }
                | Object::Text(_)
                | Object::Directory(_)
                | Object::Device(_)
        ) {
            return Err(Errno::EPERM);
        }
        let Object::Epoll(interests) = &mut *epoll.object.borrow_mut() else {
            return Err(Errno::EINVAL);
        };

        let key = (fd, member.number);
        match operation {
            _ if Rc::ptr_eq(&epoll, &member) => return Err(Errno::EINVAL),
            EPOLL_CTL_ADD if interests.contains_key(&key) => return Err(Errno::EEXIST),
            EPOLL_CTL_MOD if !interests.contains_key(&key) => return Err(Errno::ENOENT),
            EPOLL_CTL_DEL => return interests.remove(&key).ok_or(Errno::ENOENT).and(OK),
            EPOLL_CTL_ADD | EPOLL_CTL_MOD => {}
            _ => return Err(Errno::EINVAL),
        }

        let event = self.load_bytes(event, size_of::<epoll_event>())?;
        let interest = Interest {
            description: Rc::downgrade(&member),
            events: Some(i32_at(&event, 0)),
            data: u64_at(&event, 4),
            reported: Readiness::default(),
        };
        interests.insert(key, interest);

        // Another thread may already wait on this epoll.
        self.notify();
        OK
    }

    pub(super) fn epoll_wait(
        &mut self,
        fd: c_int,
        address: u64,
        capacity: c_int,
        timeout: Option<u64>,
    ) -> Outcome {
        let epoll = self.description(fd)?;
        let Object::Epoll(interests) = &mut *epoll.object.borrow_mut() else {
            return Err(Errno::EINVAL);
        };
        if capacity <= 0 {
            return Err(Errno::EINVAL);
        }

        // A member leaves the set when its last descriptor is closed.
        interests.retain(|_, interest| interest.description.strong_count() > 0);
        let mut ready = Vec::new();
        for interest in interests.values_mut() {
            // An event that has ceased is an edge when it comes back.
            let readiness = self.readiness_of_member(interest);
            interest.reported.events &= readiness.events;
            if interest.events_in(readiness) != 0 {
                ready.push((interest, readiness));
            }
        }
        if ready.is_empty() {
            return self.wait(Wait::Change, timeout, OK);
        }

        // The order of the events is the seed's choice, which also keeps a short list from starving a descriptor.
        let first = self.choices.random_range(0..ready.len());
        ready.rotate_left(first);
        ready.truncate(capacity as usize);

        // Only the events that fit count as reported. The others stay due for the next wait.
        let mut bytes = Vec::new();
        for (interest, readiness) in &mut ready {
            bytes.extend(interest.events_in(*readiness).to_le_bytes());
            bytes.extend(interest.data.to_le_bytes());
            interest.reported = *readiness;
            interest.events.take_if(|events| *events & EPOLLONESHOT != 0);
        }
        self.store(address, &bytes).and(value(ready.len()))
    }

    pub(super) fn poll(&mut self, address: u64, count: u64, timeout: Option<u64>) -> Outcome {
        if count > MAX_DESCRIPTORS as u64 {
            return Err(Errno::EINVAL);
        }
        let mut entries = self.load_bytes(address, count as usize * size_of::<pollfd>())?;

        // A `pollfd` has the descriptor, the wanted events at byte 4, and the result at byte 6. The events of `poll`
        // have the same values as those of epoll.
        let mut ready = 0;
        for entry in entries.chunks_mut(size_of::<pollfd>()) {
            let fd = i32_at(entry, 0);
            let events = match self.description(fd) {
                Ok(description) => {
                    let wanted = c_int::from(u16_at(entry, 4)) | ALWAYS_REPORTED;
                    self.readiness(&description).events & wanted
                }
                Err(_) if fd < 0 => 0,
                Err(_) => POLLNVAL.into(),
            };
            entry[6..].copy_from_slice(&(events as u16).to_le_bytes());
            ready += usize::from(events != 0);
        }

        // After a timeout the call goes on, because it must still clear the results.
        if ready == 0
            && let Reply::Park(wait) = self.wait(Wait::Change, timeout, OK)?
        {
            return Ok(Reply::Park(wait));
        }
        self.store(address, &entries).and(value(ready))
    }

    pub(super) fn select(
        &mut self,
        count: c_int,
        sets: [u64; 3],
        timeout_address: u64,
        unit: Unit,
    ) -> Outcome {
        let count = usize::try_from(count.min(MAX_DESCRIPTORS)).map_err(|_| Errno::EINVAL)?;
        let timeout = self.load_time(timeout_address, unit)?;

        // The results replace the sets, which a later attempt reads again. So they are stored only when the call ends.
        let mut results = Vec::new();
        let mut ready = 0;
        for (address, wanted) in sets.into_iter().zip(SELECTED).filter(|(address, _)| *address != 0)
        {
            let set = self.load_bytes(address, 8 * count.div_ceil(64))?;
            let mut result = vec![0_u8; set.len()];
            for fd in (0..count).filter(|fd| set[fd / 8] >> (fd % 8) & 1 == 1) {
                let description = self.description(fd as c_int)?;
                if self.readiness(&description).events & wanted != 0 {
                    result[fd / 8] |= 1 << (fd % 8);
                    ready += 1;
                }
            }
            results.push((address, result));
        }

        if ready == 0
            && let Reply::Park(wait) = self.wait(Wait::Change, timeout, OK)?
        {
            return Ok(Reply::Park(wait));
        }

        // Linux replaces the timeout with the time that is left.
        if let Some(deadline) = self.thread().progress.deadline {
            // Programs whose timeout is constant keep it in read-only memory.
            let _ =
                self.store(timeout_address, &time_bytes(deadline.saturating_sub(self.now), unit));
        }
        for (address, result) in results {
            self.store(address, &result)?;
        }
        value(ready)
    }
}
