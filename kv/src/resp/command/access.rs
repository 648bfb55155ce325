//! Parsing of the commands that name users: `AUTH`, `HELLO … AUTH`, `ACL` and `CLIENT KILL`.
//!
//! [`Command`](super::Command) and its errors are released as exhaustive enums, so these commands have their own.

use super::{
    client::{ClientCommand, parse_kill},
    hello::{Hello, parse_hello},
};
use crate::resp::{
    codec::args::Args,
    error::{CommandError, integer},
    table::{Lookup, spec::CommandSpec},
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
    pub(crate) fn parse(args: Args<'a>) -> Result<Self, CommandError> {
        let Lookup::Entry(entry) = CommandSpec::lookup(args.get(0), args.from(1)) else {
            return Err(CommandError::Syntax);
        };
        let words: Vec<&[u8]> = args.from(1).take(3).collect();
        Ok(Self::Acl(match (entry.name, &words[..]) {
            ("auth", [password]) => return Ok(Self::Auth(None, password)),
            ("auth", [user, password]) => return Ok(Self::Auth(Some(user), password)),
            ("hello", _) => return parse_hello(args).map(Self::Hello),
            ("client|kill", _) => {
                return parse_kill(args).map(|(kill, user)| Self::Kill(kill, user));
            }
            ("acl|cat", [_]) => AclCommand::Categories(None),
            ("acl|cat", [_, category]) => AclCommand::Categories(Some(category)),
            ("acl|genpass", [_]) => AclCommand::GeneratePassword(DEFAULT_PASSWORD_BITS),
            ("acl|genpass", [_, bits]) => AclCommand::GeneratePassword(integer(bits)?),
            ("acl|list", _) => AclCommand::List,
            ("acl|load", _) => AclCommand::Load,
            ("acl|log", [_]) => AclCommand::Log(DEFAULT_LOG_ENTRIES),
            ("acl|log", [_, word]) if word.eq_ignore_ascii_case(b"RESET") => AclCommand::ResetLog,
            ("acl|log", [_, count]) => {
                AclCommand::Log(usize::try_from(integer(count)?).unwrap_or(0))
            }
            ("acl|users", _) => AclCommand::Users,
            ("acl|whoami", _) => AclCommand::WhoAmI,
            _ => return Err(CommandError::Syntax),
        }))
    }
}
