//! Parsing of `SLOWLOG` and `LATENCY` subcommands.

use crate::resp::{
    codec::args::Args,
    error::{CommandError, integer},
    table::verb::SlowSubcommand,
};

/// A `SLOWLOG` or `LATENCY` subcommand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SlowCommand<'a> {
    /// `SLOWLOG GET [count]`: at most this many entries, newest first.
    Commands(usize),
    /// `SLOWLOG LEN`
    Count,
    /// `SLOWLOG RESET`
    Forget,
    /// `LATENCY LATEST`
    Latest,
    /// `LATENCY HISTORY event`
    History(&'a [u8]),
    /// `LATENCY RESET [event …]`
    ForgetEvents(Vec<&'a [u8]>),
}

impl<'a> SlowCommand<'a> {
    /// Parses a subcommand's arguments. The caller has checked the arity.
    pub(crate) fn parse(id: SlowSubcommand, args: Args<'a>) -> Result<Self, CommandError> {
        Ok(match id {
            SlowSubcommand::Commands if args.len() > 3 => {
                return Err(CommandError::Arity("slowlog|get"));
            }
            SlowSubcommand::Commands => Self::Commands(match args.from(2).next().map(integer) {
                None => 10,
                Some(Ok(-1)) => usize::MAX,
                Some(count) => count
                    .ok()
                    .and_then(|count| usize::try_from(count).ok())
                    .ok_or(CommandError::SlowCount)?,
            }),
            SlowSubcommand::Count => Self::Count,
            SlowSubcommand::Forget => Self::Forget,
            SlowSubcommand::Latest => Self::Latest,
            SlowSubcommand::History => Self::History(args.get(2)),
            SlowSubcommand::ForgetEvents => Self::ForgetEvents(args.from(2).collect()),
        })
    }
}
