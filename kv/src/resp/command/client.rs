//! Parsing of `CLIENT` subcommands.

use std::time::Duration;

use crate::resp::{
    codec::args::Args,
    error::{CommandError, excerpt, integer},
    table::verb::ClientSubcommand,
};

/// A `CLIENT` subcommand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientCommand<'a> {
    /// `CLIENT SETNAME name`
    SetName(&'a [u8]),
    /// `CLIENT GETNAME`
    GetName,
    /// `CLIENT SETINFO LIB-NAME|LIB-VER text`
    SetInfo(Library, &'a [u8]),
    /// `CLIENT ID`
    Id,
    /// `CLIENT REPLY ON|OFF|SKIP`
    Reply(ReplyMode),
    /// `CLIENT DEADLINE milliseconds`. Zero becomes `None`: only the node's own timeout applies.
    Deadline(Option<Duration>),
    /// `CLIENT INFO`
    Info,
    /// `CLIENT LIST …`
    List(Filter<'a>),
    /// `CLIENT KILL …`
    Kill {
        /// The connections to close.
        filter: Filter<'a>,
        /// Exempt the calling connection (`SKIPME`).
        skips_me: bool,
        /// The legacy form `CLIENT KILL address`, which replies OK, or an error if no client has the address.
        is_old: bool,
    },
}

/// The `CLIENT REPLY` mode: which commands of a connection get replies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplyMode {
    /// All commands.
    #[default]
    On,
    /// No commands.
    Off,
    /// All commands except the next one.
    Skip,
}

/// An attribute of the client's library, for `CLIENT SETINFO`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Library {
    /// `LIB-NAME`
    Name,
    /// `LIB-VER`
    Version,
}

/// A filter for `CLIENT LIST` and `CLIENT KILL`. A connection must satisfy every condition that is set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter<'a> {
    /// `ID`: the connection has one of these ids.
    pub numbers: Option<Vec<u64>>,
    /// `ADDR`: the client's address.
    pub address: Option<&'a [u8]>,
    /// `LADDR`: the node's address.
    pub local: Option<&'a [u8]>,
    /// `TYPE` is not `normal`. Only Redis has the other types, so no connection matches.
    pub is_of_others: bool,
}

/// The name of the default user.
pub const USER: &str = "default";

impl<'a> ClientCommand<'a> {
    /// Parses a subcommand's arguments. The caller has checked the arity.
    pub(crate) fn parse(word: ClientSubcommand, args: Args<'a>) -> Result<Self, CommandError> {
        Ok(match word {
            ClientSubcommand::SetName => Self::SetName(args.get(2)),
            ClientSubcommand::GetName => Self::GetName,
            ClientSubcommand::SetInfo => {
                let is = |name: &str| args.get(2).eq_ignore_ascii_case(name.as_bytes());
                match (is("LIB-NAME"), is("LIB-VER")) {
                    (true, _) => Self::SetInfo(Library::Name, args.get(3)),
                    (_, true) => Self::SetInfo(Library::Version, args.get(3)),
                    _ => return Err(CommandError::Attribute(excerpt(args.get(2)))),
                }
            }
            ClientSubcommand::Id => Self::Id,
            ClientSubcommand::Reply => Self::Reply(reply_mode(args.get(2))?),
            ClientSubcommand::Deadline => match u32::try_from(integer(args.get(2))?) {
                Ok(0) => Self::Deadline(None),
                Ok(ms) => Self::Deadline(Some(Duration::from_millis(ms.into()))),
                Err(_) => return Err(CommandError::Integer),
            },
            ClientSubcommand::Info => Self::Info,
            ClientSubcommand::List => Self::List(parse_list(args)?),
            ClientSubcommand::Kill => match parse_kill(args)? {
                (_, Some(user)) if user != USER.as_bytes() => {
                    return Err(CommandError::User(excerpt(user)));
                }
                (kill, _) => kill,
            },
        })
    }
}

fn reply_mode(word: &[u8]) -> Result<ReplyMode, CommandError> {
    let all = [("ON", ReplyMode::On), ("OFF", ReplyMode::Off), ("SKIP", ReplyMode::Skip)];
    let found = all.iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes()));
    found.map(|(_, reply_mode)| *reply_mode).ok_or(CommandError::Syntax)
}

/// Returns whether a client type is one that only Redis has, such as `replica` or `pubsub`.
fn is_of_others(kind: &[u8]) -> Result<bool, CommandError> {
    let is = |name: &&str| kind.eq_ignore_ascii_case(name.as_bytes());
    match ["normal", "master", "replica", "slave", "pubsub"].iter().position(is) {
        Some(index) => Ok(index > 0),
        None => Err(CommandError::ClientType(excerpt(kind))),
    }
}

fn parse_list(args: Args<'_>) -> Result<Filter<'_>, CommandError> {
    let mut filter = Filter::default();
    let words: Vec<&[u8]> = args.from(2).collect();
    match words[..] {
        [] => {}
        [word, kind] if word.eq_ignore_ascii_case(b"TYPE") => {
            filter.is_of_others = is_of_others(kind)?;
        }
        [word, ref numbers @ ..] if word.eq_ignore_ascii_case(b"ID") && !numbers.is_empty() => {
            let number = |text: &&[u8]| integer(text).map_err(|_| CommandError::ClientId);
            let numbers: Vec<i64> = numbers.iter().map(number).collect::<Result<_, _>>()?;
            // A negative id is not an error; it matches no connection.
            filter.numbers =
                Some(numbers.into_iter().filter_map(|n| u64::try_from(n).ok()).collect());
        }
        _ => return Err(CommandError::Syntax),
    }
    Ok(filter)
}

/// Parses CLIENT KILL. Also returns its `USER` filter.
pub(super) fn parse_kill(
    args: Args<'_>,
) -> Result<(ClientCommand<'_>, Option<&[u8]>), CommandError> {
    let mut user = None;
    let mut filter = Filter::default();
    let mut skips_me = true;
    let mut words = args.from(2);
    if args.len() == 3 {
        filter.address = Some(args.get(2));
        return Ok((ClientCommand::Kill { filter, skips_me: false, is_old: true }, user));
    }
    while let Some(word) = words.next() {
        let value = words.next().ok_or(CommandError::Syntax)?;
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        if is("ID") {
            let number = integer(value).ok().and_then(|number| u64::try_from(number).ok());
            let number = number.filter(|number| *number > 0).ok_or(CommandError::ClientIdToKill)?;
            filter.numbers = Some(vec![number]);
        } else if is("TYPE") {
            filter.is_of_others = is_of_others(value)?;
        } else if is("ADDR") {
            filter.address = Some(value);
        } else if is("LADDR") {
            filter.local = Some(value);
        } else if is("USER") {
            user = Some(value);
        } else if is("SKIPME") && value.eq_ignore_ascii_case(b"yes") {
            skips_me = true;
        } else if is("SKIPME") && value.eq_ignore_ascii_case(b"no") {
            skips_me = false;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Ok((ClientCommand::Kill { filter, skips_me, is_old: false }, user))
}
