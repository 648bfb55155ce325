//! An epoll: a set of descriptions, with the events that are wanted of each.

use std::{
    collections::BTreeMap,
    rc::{Rc, Weak},
};

use nix::errno::Errno;

use super::{
    description::Description,
    interface::{Context, File},
};
use crate::{
    abi::{EpollEvent, EpollFlags, Fd, SignalSet},
    kernel::{
        fs::status::Status,
        readiness::{ALWAYS_REPORTED, FileReadiness},
    },
};

/// The maximum length of a chain of epolls that contain each other, as on Linux.
const MAX_CHAIN: usize = 5;

/// A description in the set.
struct Interest {
    description: Weak<Description>,
    /// The wanted events and the flags, or `None` once a one-shot has fired.
    events: Option<EpollFlags>,
    data: u64,
    /// The readiness at its last report, with which an edge-triggered wait compares.
    reported: FileReadiness,
}

impl Interest {
    /// Returns the readiness of the description. One that has been closed has no events.
    fn readiness(&self, pending: SignalSet) -> FileReadiness {
        self.description.upgrade().map_or(FileReadiness::NONE, |member| member.readiness(pending))
    }

    /// Returns the events that a wait reports, if there are any.
    fn events_in(&self, readiness: FileReadiness) -> Option<EpollFlags> {
        let wanted = self.events?;
        let events = readiness.events & (wanted | ALWAYS_REPORTED);

        // An edge is new activity, or an event that was not present at the last report.
        let is_edge =
            readiness.edges != self.reported.edges || !self.reported.events.contains(events);
        let is_due = is_edge || !wanted.contains(EpollFlags::EPOLLET);
        (is_due && !events.is_empty()).then_some(events)
    }
}

/// An open description in the set, with the events that a wait would report.
pub(crate) struct Member {
    pub(crate) fd: Fd,
    pub(crate) description: Rc<Description>,
    pub(crate) events: EpollFlags,
}

#[derive(Default)]
pub(crate) struct Epoll {
    /// The members, by their descriptors and the numbers of their descriptions.
    interests: BTreeMap<(Fd, u64), Interest>,
    /// The epolls to which it has been added, by the numbers of their descriptions. They may have removed it since.
    watchers: BTreeMap<u64, Weak<Description>>,
}

/// Some epolls, by the numbers of their descriptions.
type Level = BTreeMap<u64, Rc<Description>>;

fn nested_in(description: &Description) -> Level {
    let members = description.downcast::<Epoll>().map(|epoll| {
        Vec::from_iter(epoll.interests.values().filter_map(|it| it.description.upgrade()))
    });
    let epolls = members.into_iter().flatten().filter(|it| it.downcast::<Epoll>().is_some());
    epolls.map(|epoll| (epoll.number(), epoll)).collect()
}

fn watchers_of(description: &Description) -> Level {
    let watchers = description
        .downcast::<Epoll>()
        .map(|epoll| Vec::from_iter(epoll.watchers.values().filter_map(Weak::upgrade)));
    let current = watchers
        .into_iter()
        .flatten()
        .filter(|it| nested_in(it).contains_key(&description.number()));
    current.map(|epoll| (epoll.number(), epoll)).collect()
}

/// Returns an epoll, its neighbors in one direction, theirs, and so on.
fn levels_from(start: &Rc<Description>, neighbors: fn(&Description) -> Level) -> Vec<Level> {
    let first = Level::from([(start.number(), start.clone())]);
    let next = |level: &Level| Some(level.values().flat_map(|epoll| neighbors(epoll)).collect());
    std::iter::successors(Some(first), next).take_while(|level| !level.is_empty()).collect()
}

/// Prepares the addition of a member that may itself be an epoll. Fails if that would close a cycle, or nest too deeply.
pub(crate) fn nest(outer: &Rc<Description>, member: &Rc<Description>) -> Result<(), Errno> {
    {
        let Some(mut inner) = member.downcast::<Epoll>() else { return Ok(()) };
        inner.watchers.retain(|_, watcher| watcher.strong_count() > 0);
        inner.watchers.insert(outer.number(), Rc::downgrade(outer));
    }

    let below = levels_from(member, nested_in);
    let above = levels_from(outer, watchers_of);
    let is_cycle = below.iter().any(|level| level.contains_key(&outer.number()));
    if is_cycle || above.len() + below.len() > MAX_CHAIN { Err(Errno::ELOOP) } else { Ok(()) }
}

impl Epoll {
    pub(crate) fn contains(&self, fd: Fd, member: &Description) -> bool {
        self.interests.contains_key(&(fd, member.number()))
    }

    pub(crate) fn is_exclusive(&self, fd: Fd, member: &Description) -> bool {
        let events = self.interests.get(&(fd, member.number())).and_then(|it| it.events);
        events.is_some_and(|events| events.contains(EpollFlags::EPOLLEXCLUSIVE))
    }

    /// Adds a member, or replaces its events.
    pub(crate) fn insert(&mut self, fd: Fd, member: &Rc<Description>, event: EpollEvent) {
        let interest = Interest {
            description: Rc::downgrade(member),
            events: Some(EpollFlags::from_bits_retain(event.events)),
            data: event.data,
            reported: FileReadiness::NONE,
        };
        self.interests.insert((fd, member.number()), interest);
    }

    pub(crate) fn remove(&mut self, fd: Fd, member: &Description) {
        self.interests.remove(&(fd, member.number()));
    }

    /// Lists the members, and takes no event.
    pub(crate) fn members(&self, pending: SignalSet) -> Vec<Member> {
        let members = self.interests.iter().filter_map(|((fd, _), interest)| {
            let events =
                interest.events_in(interest.readiness(pending)).unwrap_or(EpollFlags::empty());
            Some(Member { fd: *fd, description: interest.description.upgrade()?, events })
        });
        members.collect()
    }

    /// Reports up to `capacity` events. Given their number, `choose_first` selects the one to begin with, which keeps a
    /// short list from starving a descriptor.
    pub(crate) fn take_events(
        &mut self,
        pending: SignalSet,
        capacity: usize,
        choose_first: impl FnOnce(usize) -> usize,
    ) -> Vec<EpollEvent> {
        let mut ready = Vec::new();
        let mut has_closed_member = false;
        for interest in self.interests.values_mut() {
            has_closed_member |= interest.description.strong_count() == 0;

            // An event that has ceased is an edge when it comes back.
            let readiness = interest.readiness(pending);
            interest.reported.events &= readiness.events;
            if let Some(events) = interest.events_in(readiness) {
                ready.push((interest, readiness, events));
            }
        }
        if !ready.is_empty() {
            let first = choose_first(ready.len());
            ready.rotate_left(first);
        }

        // Only the events that fit count as reported. The others stay due for the next wait.
        let mut reported = Vec::new();
        for (interest, readiness, events) in ready.into_iter().take(capacity) {
            reported.push(EpollEvent { events: events.bits(), data: interest.data });
            interest.reported = readiness;
            interest.events.take_if(|wanted| wanted.contains(EpollFlags::EPOLLONESHOT));
        }

        // A member leaves the set when its last descriptor is closed.
        if has_closed_member {
            self.interests.retain(|_, interest| interest.description.strong_count() > 0);
        }
        reported
    }
}

impl File for Epoll {
    fn is_seekable(&self) -> bool {
        false
    }

    fn status(&self, number: u64) -> Result<Status, Errno> {
        Ok(Status::anonymous(number))
    }

    fn anonymous_name(&self) -> Option<&'static str> {
        Some("[eventpoll]")
    }

    /// It is readable if a wait on it would report something.
    fn readiness(&self, pending: SignalSet) -> FileReadiness {
        let mut all = FileReadiness::NONE;
        for interest in self.interests.values() {
            let readiness = interest.readiness(pending);
            all.edges += readiness.edges;
            all = all.with(EpollFlags::EPOLLIN, interest.events_in(readiness).is_some());
        }
        all
    }

    fn read(&mut self, _: &mut Context<'_>, _: u64, _: usize) -> Result<Vec<u8>, Errno> {
        Err(Errno::EINVAL)
    }
}
