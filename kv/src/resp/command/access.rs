//! Parsing of the commands that name users: `AUTH`, `HELLO`, `ACL` and `CLIENT KILL`.

use super::{
    client::{ClientCommand, parse_kill},
    hello::{Hello, parse_hello},
};
use crate::resp::{
    codec::args::Args,
    error::{CommandError, integer},
    table::verb::AccessVerb::{self, *},
};

/// The default number of entries in the reply to `ACL LOG`.
const DEFAULT_LOG_ENTRIES: usize = 10;
/// The default strength of a generated password.
const DEFAULT_PASSWORD_BITS: i64 = 256;

/// A command that names or concerns users. It has no `Debug`, because it holds passwords.
pub(crate) enum AccessCommand<'a> {
    /// `AUTH [user] password`
    Auth(Option<&'a [u8]>, &'a [u8]),
    Hello(Hello<'a>),
    /// `CLIENT KILL`, with its `USER` filter.
    Kill(ClientCommand<'a>, Option<&'a [u8]>),
    Acl(AclCommand<'a>),
}

/// An `ACL` subcommand.
pub(crate) enum AclCommand<'a> {
    /// `ACL CAT [category]`
    Categories(Option<&'a [u8]>),
    /// `ACL GENPASS [bits]`
    GeneratePassword(i64),
    List,
    Load,
    /// `ACL LOG [count]`
    Log(usize),
    /// `ACL LOG RESET`
    ResetLog,
    Users,
    WhoAmI,
}

impl<'a> AccessCommand<'a> {
    /// Parses one of these commands. The caller has checked the arity.
    pub(crate) fn parse(verb: AccessVerb, args: Args<'a>) -> Result<Self, CommandError> {
        let words: Vec<&[u8]> = args.from(1).take(3).collect();
        Ok(Self::Acl(match (verb, &words[..]) {
            (Auth, [password]) => return Ok(Self::Auth(None, password)),
            (Auth, [user, password]) => return Ok(Self::Auth(Some(user), password)),
            (AccessVerb::Hello, _) => return parse_hello(args).map(Self::Hello),
            (ClientKill, _) => {
                return parse_kill(args).map(|(kill, user)| Self::Kill(kill, user));
            }
            (AclCat, [_]) => AclCommand::Categories(None),
            (AclCat, [_, category]) => AclCommand::Categories(Some(category)),
            (AclGenPass, [_]) => AclCommand::GeneratePassword(DEFAULT_PASSWORD_BITS),
            (AclGenPass, [_, bits]) => AclCommand::GeneratePassword(integer(bits)?),
            (AclList, _) => AclCommand::List,
            (AclLoad, _) => AclCommand::Load,
            (AclLog, [_]) => AclCommand::Log(DEFAULT_LOG_ENTRIES),
            (AclLog, [_, word]) if word.eq_ignore_ascii_case(b"RESET") => AclCommand::ResetLog,
            (AclLog, [_, count]) => AclCommand::Log(usize::try_from(integer(count)?).unwrap_or(0)),
            (AclUsers, _) => AclCommand::Users,
            (AclWhoAmI, _) => AclCommand::WhoAmI,
            (Auth | AclCat | AclGenPass | AclLog, _) => return Err(CommandError::Syntax),
        }))
    }
}
