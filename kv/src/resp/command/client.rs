//! What is asked of connections.

use std::time::Duration;

use crate::resp::{
    codec::args::Args,
    error::{CommandError, integer, shown},
    table::spec::ClientWord,
};

/// What `CLIENT` is asked.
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
    Reply(Replies),
    /// `CLIENT DEADLINE milliseconds`; none: no earlier one than the node's.
    Deadline(Option<Duration>),
    /// `CLIENT INFO`
    Info,
    /// `CLIENT LIST …`
    List(Filter<'a>),
    /// `CLIENT KILL …`
    Kill {
        /// Which ones.
        filter: Filter<'a>,
        /// Not the one that asks.
        skips_me: bool,
        /// As Redis has had it from the beginning: one address, and an error where nobody has it.
        is_old: bool,
    },
}

/// Which commands of a connection are answered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Replies {
    /// All.
    #[default]
    On,
    /// None.
    Off,
    /// All but the next one.
    Skip,
}

/// What a client tells of its library.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Library {
    /// Its name.
    Name,
    /// Its version.
    Version,
}

/// Which connections are meant: those that all of this is true of.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter<'a> {
    /// They have one of these numbers.
    pub numbers: Option<Vec<u64>>,
    /// The client has this address.
    pub address: Option<&'a [u8]>,
    /// The node has this address.
    pub local: Option<&'a [u8]>,
    /// Servers of Redis know several kinds, and here are only clients: nobody is meant.
    pub is_of_others: bool,
}

/// The only user. There is no way to have another one.
pub const USER: &str = "default";

impl<'a> ClientCommand<'a> {
    /// Takes the arguments of a subcommand. There are as many as its entry says.
    pub(crate) fn parse(word: ClientWord, args: Args<'a>) -> Result<Self, CommandError> {
        Ok(match word {
            ClientWord::SetName => Self::SetName(args.get(2)),
            ClientWord::GetName => Self::GetName,
            ClientWord::SetInfo => {
                let is = |name: &str| args.get(2).eq_ignore_ascii_case(name.as_bytes());
                match (is("LIB-NAME"), is("LIB-VER")) {
                    (true, _) => Self::SetInfo(Library::Name, args.get(3)),
                    (_, true) => Self::SetInfo(Library::Version, args.get(3)),
                    _ => return Err(CommandError::Attribute(shown(args.get(2)))),
                }
            }
            ClientWord::Id => Self::Id,
            ClientWord::Reply => Self::Reply(replies(args.get(2))?),
            ClientWord::Deadline => match u32::try_from(integer(args.get(2))?) {
                Ok(0) => Self::Deadline(None),
                Ok(ms) => Self::Deadline(Some(Duration::from_millis(ms.into()))),
                Err(_) => return Err(CommandError::Integer),
            },
            ClientWord::Info => Self::Info,
            ClientWord::List => Self::List(listed(args)?),
            ClientWord::Kill => return killed(args),
        })
    }
}

fn replies(word: &[u8]) -> Result<Replies, CommandError> {
    let all = [("ON", Replies::On), ("OFF", Replies::Off), ("SKIP", Replies::Skip)];
    let found = all.iter().find(|(name, _)| word.eq_ignore_ascii_case(name.as_bytes()));
    found.map(|(_, replies)| *replies).ok_or(CommandError::Syntax)
}

/// Whether a kind of connections is one that only servers of Redis have.
fn is_of_others(kind: &[u8]) -> Result<bool, CommandError> {
    let is = |name: &&str| kind.eq_ignore_ascii_case(name.as_bytes());
    match ["normal", "master", "replica", "slave", "pubsub"].iter().position(is) {
        Some(place) => Ok(place > 0),
        None => Err(CommandError::ClientType(shown(kind))),
    }
}

fn listed(args: Args<'_>) -> Result<Filter<'_>, CommandError> {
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
            // One that nobody can have is no error, and nobody has it.
            filter.numbers =
                Some(numbers.into_iter().filter_map(|n| u64::try_from(n).ok()).collect());
        }
        _ => return Err(CommandError::Syntax),
    }
    Ok(filter)
}

fn killed(args: Args<'_>) -> Result<ClientCommand<'_>, CommandError> {
    let (mut filter, mut skips_me, mut words) = (Filter::default(), true, args.from(2));
    if args.len() == 3 {
        filter.address = Some(args.get(2));
        return Ok(ClientCommand::Kill { filter, skips_me: false, is_old: true });
    }
    while let Some(word) = words.next() {
        let said = words.next().ok_or(CommandError::Syntax)?;
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        if is("ID") {
            let number = integer(said).ok().and_then(|number| u64::try_from(number).ok());
            let number = number.filter(|number| *number > 0).ok_or(CommandError::ClientIdToKill)?;
            filter.numbers = Some(vec![number]);
        } else if is("TYPE") {
            filter.is_of_others = is_of_others(said)?;
        } else if is("ADDR") {
            filter.address = Some(said);
        } else if is("LADDR") {
            filter.local = Some(said);
        } else if is("USER") {
            if said != USER.as_bytes() {
                return Err(CommandError::User(shown(said)));
            }
        } else if is("SKIPME") && said.eq_ignore_ascii_case(b"yes") {
            skips_me = true;
        } else if is("SKIPME") && said.eq_ignore_ascii_case(b"no") {
            skips_me = false;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Ok(ClientCommand::Kill { filter, skips_me, is_old: false })
}
