//! A netlink socket, which lists the node's interfaces.

use std::{collections::VecDeque, rc::Rc};

use nix::errno::Errno;

use super::{
    options::Options,
    transport::{Envelope, Message, Name, Transport},
};
use crate::{
    abi::{Address, EpollFlags, Id, NetlinkHeader, Shutdown, split_structure},
    kernel::{file::interface::Context, net::interfaces::answer_netlink, readiness::FileReadiness},
};

const KERNEL: Address = Address::Netlink(0);
const MAX_ANSWERS: usize = 256;

pub(super) struct Netlink {
    port: Id,
    answers: VecDeque<Vec<u8>>,
    requests: u64,
}

impl Netlink {
    pub(super) fn new(process: Id) -> Self {
        Self { port: process, answers: VecDeque::new(), requests: 0 }
    }
}

impl Transport for Netlink {
    fn configure(&mut self, _: &Rc<Options>) {}

    fn local_address(&self) -> Address {
        Address::Netlink(self.port)
    }

    fn peer_address(&self) -> Option<Address> {
        Some(KERNEL)
    }

    /// The groups of the address have no messages, because the interfaces never change.
    fn bind(&mut self, _: &mut Context<'_>, name: &Name) -> Result<(), Errno> {
        match name.address {
            Address::Netlink(0) => {}
            Address::Netlink(port) => self.port = port,
            _ => return Err(Errno::EINVAL),
        }
        Ok(())
    }

    fn connect(&mut self, _: &mut Context<'_>, name: &Name) -> Result<(), Errno> {
        if name.address == KERNEL { Ok(()) } else { Err(Errno::EPERM) }
    }

    fn shut_down(&mut self, _: Shutdown) -> Result<(), Errno> {
        Err(Errno::EOPNOTSUPP)
    }

    fn send(
        &mut self,
        context: &mut Context<'_>,
        bytes: Vec<u8>,
        _: &Envelope,
    ) -> Result<usize, Errno> {
        let (request, _) = split_structure::<NetlinkHeader>(&bytes)?;
        if !request.is_query() {
            return context
                .recorder
                .refuse("a change to its network through netlink", Errno::EPERM);
        }
        if self.answers.len() > MAX_ANSWERS {
            return Err(Errno::ENOBUFS);
        }

        self.answers.extend(answer_netlink(context.network.hosts(), self.port, &bytes)?);
        self.requests += 1;
        context.wakes_waiters = true;
        Ok(bytes.len())
    }

    fn receive(&mut self, _: &mut Context<'_>, _: usize, peeks: bool) -> Result<Message, Errno> {
        let answer = if peeks { self.answers.front().cloned() } else { self.answers.pop_front() };
        Ok(Message {
            bytes: answer.ok_or(Errno::EAGAIN)?,
            sender: Some(KERNEL),
            ..Message::default()
        })
    }

    fn readiness(&self) -> FileReadiness {
        FileReadiness::new(self.requests)
            .with(EpollFlags::EPOLLIN, !self.answers.is_empty())
            .with(EpollFlags::EPOLLOUT, true)
    }

    fn unread(&self) -> usize {
        self.answers.front().map_or(0, Vec::len)
    }
}
