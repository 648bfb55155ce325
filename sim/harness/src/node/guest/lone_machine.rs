//! A machine outside any cluster, for a command that needs no peer, plan or fault.

use std::{sync::Arc, time::Duration};

use sim_engine::{
    check::violation::Violation,
    disk::volume::{Volume, VolumeOptions},
    input::date::{self, Date},
    platform::{
        limits::MAX_EFFECTS,
        site::Site,
        tcp::packet::Packet,
        topology::{NodeId, RoleSize, Topology},
    },
    util::random::derive_seed,
};

use super::{machine::Machine, node::Stack};
use crate::node::{
    checks::micros,
    context::{Context, Effects},
};

/// The least and the greatest latency of an fsync, in microseconds.
const SYNC_US: (u64, u64) = (100, 1_000);

/// A machine with the disk and the network stack of any node, whose caller moves its clock. It keeps no log, so it needs no
/// limit on its steps.
pub struct LoneMachine {
    context: Context,
    stack: Stack,
    volume: Volume,
    /// The wall clock at its start.
    epoch: Duration,
    has_addressed_others: bool,
}

impl LoneMachine {
    /// Creates a machine with a host name and an empty disk, and without a date.
    pub fn new(name: &str, seed: u64) -> Self {
        Self::on_date(name, seed, None)
    }

    /// Like [`new`](Self::new), but on a date it starts at the seed's time of that day.
    pub fn on_date(name: &str, seed: u64, date: Option<Date>) -> Self {
        let epoch = Duration::from_micros(date::start_us(date, date::draw_time_of_day_us(seed)));
        let topology = Topology(vec![RoleSize::new(name, 1, 0)]);
        Self::of_site(1, Site::new(topology, 0, Vec::new()), seed, epoch)
    }

    /// Creates a machine with the name and the address of a node, at least `lead` before its run. It reaches no other node.
    pub fn preceding(node: &Machine<'_>, seed: u64, lead: Duration) -> Self {
        Self::of_site(node.id(), node.context.site.clone(), seed, node.preceding_time(lead))
    }

    fn of_site(id: NodeId, site: Arc<Site>, seed: u64, epoch: Duration) -> Self {
        let volume = Volume::new(VolumeOptions {
            seed: derive_seed([seed, id.into(), 0]),
            epoch_us: micros(epoch),
            sync_us: SYNC_US,
            is_strict: false,
            has_write_back: true,
            keeps_text: false,
        });

        let hosts = site.topology.0.iter().map(RoleSize::hosts).sum();
        let mut context = Context::new(id, hosts, site, &[], MAX_EFFECTS, Arc::default());
        context.process_seed = derive_seed([seed, id.into(), 1]);
        context.now = epoch;
        context.volume = Some(volume.clone());
        context.keeps_notes = false;
        Self { stack: Stack::new(&context), context, volume, epoch, has_addressed_others: false }
    }

    /// Returns the guest's access to it, for one step.
    pub fn machine(&mut self) -> Machine<'_> {
        Machine { context: &mut self.context, network: &self.stack.network }
    }

    /// Returns whether an ended step has sent a packet to another node. All such packets are lost.
    pub fn has_addressed_others(&self) -> bool {
        self.has_addressed_others
    }

    /// Ends a step, and moves the clock to the guest's `deadline` or to an earlier event of the network. Returns the new uptime,
    /// or `None` if nothing will ever happen.
    ///
    /// # Errors
    ///
    /// Fails if the sockets have exceeded a limit.
    pub fn advance(&mut self, deadline: Option<Duration>) -> Result<Option<Duration>, Violation> {
        self.context.effects = Effects::default();
        self.volume.take_activity();

        let mut packets = Vec::new();
        let due = self.stack.collect(&self.context, &mut packets)?;
        self.has_addressed_others |= packets.iter().any(|(to, _)| *to != self.context.id);
        packets.retain(|(to, _)| *to == self.context.id);
        let arrival = (!packets.is_empty()).then_some(self.context.uptime);
        let Some(next) = [deadline, due, arrival].into_iter().flatten().min() else {
            return Ok(None);
        };

        // Each step takes some time, so that a limit on time ends every loop.
        let uptime = next.max(self.context.uptime + Duration::from_micros(1));
        self.context.uptime = uptime;
        self.context.now = self.epoch + uptime;
        self.volume.set_time(micros(uptime));

        self.stack.receive(None, &self.context);
        for (_, Packet(payload)) in packets {
            self.stack.receive(Some((self.context.id, payload)), &self.context);
        }
        Ok(Some(uptime))
    }
}
