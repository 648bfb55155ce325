//! The names of [the two events](super::event_order) whose order a stall has decided. Finding them only
//! reads, so an explained run is the same as any other.
//!
//! An event loop is the main thread of a process, with an epoll of its own. Other threads that wait on one belong to a runtime, such as
//! Go's scheduler or the compiler of V8, whose events mean nothing to the user.

use std::{net::SocketAddr, rc::Rc};

use libc::SOCK_STREAM;
use syscalls::Sysno;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    event_order::{LoopEvent, OpenStall},
    state::Explanation,
};
use crate::{
    abi::{Address, EpollFlags, Id, SignalSet},
    kernel::{
        file::{
            description::Description,
            epoll::{Epoll, Member},
            eventfd::EventFd,
            timerfd::TimerFd,
        },
        socket::state::Socket,
        state::Kernel,
    },
    stacks::threads::Stacks,
    supervision::stall::{NoteKind, Place},
};

/// The addresses of an internet socket.
struct SocketAddresses {
    local: SocketAddr,
    peer: Option<SocketAddr>,
    is_stream: bool,
}

impl SocketAddresses {
    fn of(description: &Description) -> Option<Self> {
        let socket = description.downcast::<Socket>()?;
        let Address::Internet(local) = socket.transport.local_address() else { return None };
        let peer = socket.transport.peer_address().and_then(|peer| peer.internet().ok());
        Some(Self { local, peer, is_stream: socket.kind() == SOCK_STREAM })
    }

    /// Returns whether one of these is a listener with its port.
    fn is_accepted(&self, members: &[Member]) -> bool {
        let mut others = members.iter().filter_map(|member| Self::of(&member.description));
        others.any(|other| other.peer.is_none() && other.local.port() == self.local.port())
    }
}

/// Names the event of one of an epoll's members, or its next input if it has none.
fn event_of(member: &Member, members: &[Member]) -> LoopEvent {
    let Member { fd, description, events } = member;
    if let Some(endpoint) = SocketAddresses::of(description) {
        LoopEvent::Network(describe_traffic(&endpoint, member, members))
    } else if description.downcast::<EventFd>().is_some() {
        LoopEvent::WakeUp(None)
    } else if description.downcast::<TimerFd>().is_some() {
        LoopEvent::Local(format!("the timer of descriptor {} fires", fd.0))
    } else if *events == EpollFlags::EPOLLOUT {
        LoopEvent::Local(format!("descriptor {} is ready for output", fd.0))
    } else {
        LoopEvent::Local(format!("input on descriptor {} arrives", fd.0))
    }
}

fn describe_traffic(endpoint: &SocketAddresses, member: &Member, members: &[Member]) -> String {
    let Member { description, events, .. } = member;
    let peer = match endpoint.peer {
        _ if !endpoint.is_stream => return format!("a datagram for {} arrives", endpoint.local),
        None => return format!("a connection to {} arrives", endpoint.local),
        Some(peer) => peer,
    };
    let (message, connection) = if endpoint.is_accepted(members) {
        ("request", format!("a client's connection to {}", endpoint.local))
    } else {
        ("reply", format!("the connection to {peer}"))
    };

    if *events == EpollFlags::EPOLLOUT {
        format!("{connection} is ready for output")
    } else if !events.is_empty() && description.file().unread() == 0 {
        format!("{connection} ends")
    } else {
        format!("the {message} on {connection} arrives")
    }
}

/// Returns the event of the first member that is ready.
fn ready_input(members: &[Member]) -> Option<LoopEvent> {
    members.iter().find(|member| !member.events.is_empty()).map(|member| event_of(member, members))
}

fn members_of(epoll: &Description, pending: SignalSet) -> Vec<Member> {
    epoll.downcast::<Epoll>().map(|epoll| epoll.members(pending)).unwrap_or_default()
}

impl Explanation {
    /// Notes that a thread begins a stall.
    pub(crate) fn begin_delay(&mut self, kernel: &mut Kernel, id: Id, place: &Place, length: u64) {
        let now = kernel.clock.now();
        let process = kernel.threads.existing_thread(id).process();
        self.report_with_guess(kernel, id);

        let precedes_wait = matches!(place, Place::Call(name) if name == Sysno::epoll_ctl.name());
        self.event_order.delays.insert(
            id,
            OpenStall { process, uptimes: now..=now + length, precedes_wait, early: None },
        );
    }

    /// Notes an attempt of the current thread to wait on an epoll, before that takes its events.
    pub(crate) fn note_epoll_wait(
        &mut self,
        kernel: &mut Kernel,
        stacks: &Stacks,
        epoll: &Rc<Description>,
        timeout: Option<u64>,
    ) {
        let id = kernel.threads.thread_id();
        let is_main = id == kernel.threads.process_id();
        let order = &mut self.event_order;
        if !is_main {
            order.shared_epolls.insert(epoll.number());
        }
        if order.shared_epolls.contains(&epoll.number()) {
            return;
        }

        // As it exits, Node polls the loop of another of its parts.
        let own = order.loops.entry(id).or_default();
        let known = own.epoll.upgrade().map(|known| known.number());
        if timeout == Some(0) && known.is_some_and(|known| known != epoll.number()) {
            return;
        }

        own.epoll = Rc::downgrade(epoll);
        if known.is_none() {
            own.is_opaque = stacks.stack(kernel, id).is_empty();
        }
        let now = kernel.clock.now();
        if kernel.progress().parked.is_none() {
            order.begin_iteration(id, now, timeout);
        }

        let own = order.loops.get_mut(&id).expect("it has been added");
        own.latest_attempt = now;
        if let Some(input) = ready_input(&members_of(epoll, kernel.threads.pending().set())) {
            self.deliver_event(kernel, id, &input);
        } else if kernel.progress().deadline.is_some_and(|deadline| deadline <= now)
            && let Some(timer) = own.timer.take()
        {
            self.deliver_event(kernel, id, &LoopEvent::Timeout(timer.length_ms));
        }
    }

    /// Reports the events that a thread's loop will not get, because its process ends.
    pub(crate) fn end_loop(&mut self, kernel: &mut Kernel, id: Id) {
        self.event_order.begin_iteration(id, kernel.clock.now(), None);

        let is_own =
            |delay: &OpenStall| delay.early.as_ref().is_some_and(|(thread, _)| *thread == id);
        let own = self.event_order.delays.iter().filter(|(_, delay)| is_own(delay));
        for stalled in own.map(|(stalled, _)| *stalled).collect::<Vec<_>>() {
            self.report_with_guess(kernel, stalled);
        }
    }

    /// Offers an event of a loop to each stall, as its early or its late one.
    fn deliver_event(&mut self, kernel: &mut Kernel, id: Id, event: &LoopEvent) {
        let now = kernel.clock.now();

        let mut complete = Vec::new();
        for (stalled, delay) in &mut self.event_order.delays {
            if *stalled != id && delay.uptimes.contains(&now) {
                delay.offer(id, event);
            } else if delay.early.as_ref().is_some_and(|(thread, _)| *thread == id)
                && !event.is_timer()
            {
                complete.push(*stalled);
            }
        }

        // Without a stall, the last events are the only clue.
        if self.has_switches && self.event_order.loops[&id].is_opaque {
            let text = format!("in the event loop of thread {id}, {event}");
            kernel.recorder.note_order(NoteKind::Switch(xxh3_64(text.as_bytes())), text);
        }
        for stalled in complete {
            self.report_order(kernel, stalled, Some(event.clone()));
        }
    }

    /// Ends the delay of a thread, if it has one, although its late event has not come.
    fn report_with_guess(&mut self, kernel: &mut Kernel, stalled: Id) {
        let late = self.awaited_input(kernel, stalled);
        self.report_order(kernel, stalled, late);
    }

    /// Returns the input that a stalled thread most likely owes to the loop of its early event.
    fn awaited_input(&self, kernel: &Kernel, stalled: Id) -> Option<LoopEvent> {
        let order = &self.event_order;
        let delay = order.delays.get(&stalled)?;
        let (thread, _) = delay.early.as_ref()?;
        let epoll = order.loops.get(thread)?.epoll.upgrade();
        let members =
            epoll.map(|epoll| members_of(&epoll, SignalSet::default())).unwrap_or_default();

        // A connection leads to the stalled process if that has its other end, or the listener that will accept it.
        let descriptors = &kernel.threads.find_process(delay.process)?.descriptors;
        let endpoints = descriptors
            .iter()
            .filter_map(|(_, descriptor)| SocketAddresses::of(&descriptor.description));
        let ports = Vec::from_iter(endpoints.map(|endpoint| endpoint.local.port()));
        let leads_there = |member: &&Member| {
            SocketAddresses::of(&member.description).is_some_and(|endpoint| {
                !endpoint.is_accepted(&members)
                    && endpoint.peer.is_some_and(|peer| ports.contains(&peer.port()))
            })
        };
        let reply = members.iter().rfind(leads_there).map(|member| event_of(member, &members));

        if stalled == *thread {
            ready_input(&members).or(reply)
        } else if delay.process == *thread {
            Some(LoopEvent::WakeUp(None))
        } else {
            let clause = format!("the output or the exit of process {} arrives", delay.process);
            reply.or(Some(LoopEvent::Local(clause)))
        }
    }

    /// Ends the delay of a thread, and reports its two events if it has both.
    fn report_order(&mut self, kernel: &mut Kernel, stalled: Id, late: Option<LoopEvent>) {
        let delay = self.event_order.delays.remove(&stalled);
        let Some(OpenStall { process, early: Some((thread, early)), .. }) = delay else { return };
        let is_opaque = self.event_order.loops.get(&thread).is_some_and(|own| own.is_opaque);

        let late = match late {
            None => return,
            // Within one process, frames say more than a wake-up.
            Some(LoopEvent::WakeUp(_) | LoopEvent::Local(_)) if process == thread && !is_opaque => {
                return;
            }
            Some(LoopEvent::WakeUp(_)) if process == thread && stalled != thread => {
                LoopEvent::WakeUp(Some(stalled))
            }
            Some(late) => late,
        };

        // Two events with one name have no order that a user could see.
        if early != late {
            let text = format!("in the event loop of thread {thread}, {early} before {late}");
            kernel.recorder.note_order(NoteKind::Meanwhile(stalled), text);
        }
    }
}
