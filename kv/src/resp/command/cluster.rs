//! Parsing of `CLUSTER` subcommands.

use crate::{
    core::{
        ring::RING_SIZE,
        types::{Key, Limits, Slot},
    },
    resp::{
        codec::args::Args,
        error::{CommandError, integer},
        table::spec::ClusterWord,
    },
};

/// Maximum number of keys per `CLUSTER GETKEYSINSLOT`, whose reply is built in one step.
pub const MOST_KEYS: usize = 1_024;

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
        word: ClusterWord,
        args: Args<'a>,
        limits: &Limits,
    ) -> Result<Self, CommandError> {
        Ok(match word {
            ClusterWord::Slots => Self::Slots,
            ClusterWord::Shards => Self::Shards,
            ClusterWord::Nodes => Self::Nodes,
            ClusterWord::MyId => Self::MyId,
            ClusterWord::Info => Self::Info,
            ClusterWord::KeySlot => Self::KeySlot(Key::new(args.get(2), limits)?),
            ClusterWord::CountKeysInSlot => Self::Count(slot(integer(args.get(2))?)?),
            ClusterWord::GetKeysInSlot => {
                let (slot, count) = (slot(integer(args.get(2))?), integer(args.get(3))?);
                match (slot, usize::try_from(count)) {
                    (Ok(slot), Ok(count)) => Self::Keys(slot, count.min(MOST_KEYS)),
                    _ => return Err(CommandError::SlotOrCount),
                }
            }
            ClusterWord::CountFailureReports => Self::FailureReports(args.get(2)),
        })
    }
}

fn slot(number: i64) -> Result<Slot, CommandError> {
    let slot = u16::try_from(number).ok().filter(|slot| *slot < RING_SIZE);
    slot.map(Slot).ok_or(CommandError::Slot)
}
