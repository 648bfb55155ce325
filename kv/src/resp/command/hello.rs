//! Parsing of `HELLO`.

use crate::resp::{
    codec::args::Args,
    error::{CommandError, excerpt, integer},
};

/// `HELLO [2|3 [AUTH user password] [SETNAME name]]`
pub(crate) struct Hello<'a> {
    pub(crate) version: Option<u8>,
    /// The user and the password.
    pub(crate) credentials: Option<(&'a [u8], &'a [u8])>,
    pub(crate) name: Option<&'a [u8]>,
}

pub(super) fn parse_hello(args: Args<'_>) -> Result<Hello<'_>, CommandError> {
    let version = match args.from(1).next().map(integer) {
        None => None,
        Some(Ok(2)) => Some(2),
        Some(Ok(3)) => Some(3),
        Some(Ok(_)) => return Err(CommandError::Protocol),
        Some(Err(_)) => return Err(CommandError::NoProtocol),
    };
    let mut hello = Hello { version, credentials: None, name: None };
    let mut options = args.from(2);
    while let Some(option) = options.next() {
        // What follows the credentials may be the rest of a password with spaces, so the error does not quote it.
        let quoted = if hello.credentials.is_some() { b"AUTH" } else { option };
        let mut next = || options.next().ok_or_else(|| CommandError::Hello(excerpt(quoted)));
        if option.eq_ignore_ascii_case(b"AUTH") {
            hello.credentials = Some((next()?, next()?));
        } else if option.eq_ignore_ascii_case(b"SETNAME") {
            hello.name = Some(next()?);
        } else {
            return Err(CommandError::Hello(excerpt(quoted)));
        }
    }
    Ok(hello)
}
