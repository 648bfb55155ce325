//! Parsing of `CLUSTER` subcommands.

use crate::{
    core::{
        ring::RING_SIZE,
        types::{Key, Limits, Slot},
    },
    resp::{
        codec::args::Args,
        error::{CommandError, integer},
        table::verb::ClusterSubcommand,
    },
};

/// Maximum number of keys per `CLUSTER GETKEYSINSLOT`, whose reply is built in one step.
pub const MAX_LISTED_KEYS: usize = 1_024;

/// A `CLUSTER` subcommand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterCommand<'a> {
    /// `CLUSTER SLOTS`
    Slots,
    /// `CLUSTER SHARDS`
    Shards,
    /// `CLUSTER NODES`
    Nodes,
    /// `CLUSTER MYID`
    MyId,
    /// `CLUSTER INFO`
    Info,
    /// `CLUSTER KEYSLOT key`
    KeySlot(Key),
    /// `CLUSTER COUNTKEYSINSLOT slot`
    Count(Slot),
    /// `CLUSTER GETKEYSINSLOT slot count`
    Keys(Slot, usize),
    /// `CLUSTER COUNT-FAILURE-REPORTS id`
    FailureReports(&'a [u8]),
}

impl<'a> ClusterCommand<'a> {
    /// Parses a subcommand's arguments. The caller has checked the arity.
    pub(crate) fn parse(
        id: ClusterSubcommand,
        args: Args<'a>,
        limits: &Limits,
    ) -> Result<Self, CommandError> {
        Ok(match id {
            ClusterSubcommand::Slots => Self::Slots,
            ClusterSubcommand::Shards => Self::Shards,
            ClusterSubcommand::Nodes => Self::Nodes,
            ClusterSubcommand::MyId => Self::MyId,
            ClusterSubcommand::Info => Self::Info,
            ClusterSubcommand::KeySlot => Self::KeySlot(Key::new(args.get(2), limits)?),
            ClusterSubcommand::CountKeysInSlot => Self::Count(slot(integer(args.get(2))?)?),
            ClusterSubcommand::GetKeysInSlot => {
                let slot = slot(integer(args.get(2))?);
                let count = integer(args.get(3))?;
                match (slot, usize::try_from(count)) {
                    (Ok(slot), Ok(count)) => Self::Keys(slot, count.min(MAX_LISTED_KEYS)),
                    _ => return Err(CommandError::SlotOrCount),
                }
            }
            ClusterSubcommand::CountFailureReports => Self::FailureReports(args.get(2)),
        })
    }
}

fn slot(number: i64) -> Result<Slot, CommandError> {
    let slot = u16::try_from(number).ok().filter(|slot| *slot < RING_SIZE);
    slot.map(Slot).ok_or(CommandError::Slot)
}
