//! A user: its rules, and the permission check of a command.

use std::fmt;

use data_encoding::HEXLOWER_PERMISSIVE;
use sha2::{Digest as _, Sha256};
use subtle::{Choice, ConstantTimeEq as _};

use super::{
    commands::CommandSet,
    keys::{KeyAccess, KeyPattern},
};
use crate::resp::{
    codec::args::Args,
    command::script_keys,
    table::{spec::CommandSpec, verb::Verb},
};

/// Maximum length of a password, in bytes. AUTH must fit in what an unauthenticated connection may send.
const MAX_PASSWORD_BYTES: usize = 1_024;

type PasswordHash = [u8; 32];

/// Returns the SHA-256 hash of a password, by which Redis stores it.
pub(super) fn password_hash(password: &[u8]) -> PasswordHash {
    Sha256::digest(password).into()
}

/// The permission that a command lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denial<'a> {
    Command(&'static str),
    /// A key, or `*` if the command needs all keys.
    Key(&'a [u8]),
}

/// Redis 7.0's errors.
impl fmt::Display for Denial<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NOPERM this user has no permissions to ")?;
        match self {
            Self::Command(name) => write!(f, "run the '{name}' command"),
            Self::Key(_) => f.write_str("access one of the keys used as arguments"),
        }
    }
}

/// A user. It starts disabled, without passwords or permissions.
#[derive(Clone, Default)]
pub(crate) struct User {
    name: String,
    is_enabled: bool,
    accepts_any_password: bool,
    passwords: Vec<PasswordHash>,
    keys: Vec<KeyPattern>,
    /// Channel patterns are only listed, because there is no Pub/Sub.
    channels: Vec<String>,
    commands: CommandSet,
    /// Derived from the rules, and cached for the checks that every request passes.
    is_unrestricted: bool,
    may_get: bool,
    may_set: bool,
}

impl User {
    pub(super) fn new(name: &str) -> Self {
        Self { name: name.into(), ..Self::default() }
    }

    /// Creates an enabled user with all permissions.
    pub(super) fn superuser(name: &str, password: Option<&[u8]>) -> Self {
        let mut user = Self::new(name);
        for rule in ["on", "~*", "&*", "+@all"] {
            user.apply(rule).expect("the rule is valid");
        }
        user.passwords.extend(password.map(password_hash));
        user.accepts_any_password = password.is_none();
        user
    }

    /// Applies one rule. The error does not quote an unknown rule, which may be part of a password.
    pub(super) fn apply(&mut self, rule: &str) -> Result<(), String> {
        let (sign, rest) = rule.split_at_checked(1).unwrap_or_default();
        match (sign, rule.to_ascii_lowercase().as_str()) {
            (">" | "<", _) if rest.len() > MAX_PASSWORD_BYTES => {
                return Err(format!("a password has at most {MAX_PASSWORD_BYTES} bytes"));
            }
            // A shell leaves this if the command that should insert the password fails.
            (">", ">") => return Err("the password is empty; to accept any, use nopass".into()),
            (">", _) => self.add_password(password_hash(rest.as_bytes())),
            ("<", _) => self.remove_password(password_hash(rest.as_bytes()))?,
            ("#", _) => self.add_password(parse_hash(rest)?),
            ("!", _) => self.remove_password(parse_hash(rest)?)?,
            (_, "allkeys" | "~*") => self.keys = vec![KeyPattern::parse("~*")?],
            ("~" | "%", _) => KeyPattern::parse(rule)?.merge_into(&mut self.keys),
            (_, "allchannels" | "&*") => self.channels = vec!["*".into()],
            ("&", _) if self.channels.iter().any(|own| own == rest) => {}
            ("&", _) => self.channels.push(rest.into()),
            ("+" | "-", rule) => self.commands.apply(sign == "+", &rule[1..])?,
            ("(", _) => return Err("selectors are not supported; define a user for each".into()),
            (_, "on") => self.is_enabled = true,
            (_, "off") => self.is_enabled = false,
            (_, "nopass") => (self.accepts_any_password, self.passwords) = (true, Vec::new()),
            (_, "resetpass") => (self.accepts_any_password, self.passwords) = (false, Vec::new()),
            (_, "resetkeys") => self.keys.clear(),
            (_, "resetchannels") => self.channels.clear(),
            (_, "allcommands") => self.commands = CommandSet::all(),
            (_, "nocommands") => self.commands = CommandSet::default(),
            (_, "reset") => *self = Self::new(&self.name),
            // These concern selectors and RESTORE, neither of which exists. Redis writes them in ACL SAVE.
            (_, "clearselectors" | "sanitize-payload" | "skip-sanitize-payload") => {}
            // Valkey's rules for databases, of which only number 0 exists.
            (_, "alldbs") => {}
            (_, rule)
                if rule
                    .strip_prefix("db=")
                    .is_some_and(|list| list.split(',').any(|db| db == "0")) => {}
            (_, rule) if rule == "resetdbs" || rule.starts_with("db=") => {
                return Err(
                    "only database 0 exists; allow it with alldbs, or deny its keys with resetkeys"
                        .into(),
                );
            }
            _ => return Err("unknown rule; a password starts with > and has no spaces".into()),
        }
        self.is_unrestricted = self.commands.is_full() && self.may_access_all(KeyAccess::BOTH);
        self.may_get = self.commands.contains("get");
        self.may_set = self.commands.contains("set");
        Ok(())
    }

    fn add_password(&mut self, hash: PasswordHash) {
        self.accepts_any_password = false;
        self.passwords.extend((!self.passwords.contains(&hash)).then_some(hash));
    }

    fn remove_password(&mut self, hash: PasswordHash) -> Result<(), &'static str> {
        let index = self.passwords.iter().position(|own| *own == hash);
        self.passwords.remove(index.ok_or("the user does not have the password to remove")?);
        Ok(())
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    pub(super) fn needs_password(&self) -> bool {
        !self.accepts_any_password
    }

    pub(super) fn key_patterns(&self) -> usize {
        self.keys.len()
    }

    /// Returns whether the user may log in with a password. Compares every hash, in constant time.
    pub(super) fn accepts(&self, hash: &PasswordHash) -> bool {
        let matches = self.passwords.iter().fold(Choice::from(0), |any, own| any | own.ct_eq(hash));
        self.is_enabled && (self.accepts_any_password || matches.into())
    }

    /// Returns whether every check passes.
    #[inline]
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.is_unrestricted
    }

    /// Returns whether the user may run a command without keys, given its full name.
    pub(crate) fn may_run(&self, name: &'static str) -> bool {
        self.commands.contains(name)
    }

    /// Checks a command, whose arguments satisfy its arity.
    pub(crate) fn check<'a>(
        &self,
        command: &CommandSpec,
        args: Args<'a>,
    ) -> Result<(), Denial<'a>> {
        if !self.commands.contains(command.name) {
            return Err(Denial::Command(command.name));
        }
        let on_all_keys = match command.verb {
            Verb::Flush => Some(KeyAccess::BOTH),
            Verb::RecordsList => Some(KeyAccess::READ),
            Verb::RecordsRestore => Some(KeyAccess::WRITE),
            _ => None,
        };
        if on_all_keys.is_some_and(|access| !self.may_access_all(access)) {
            return Err(Denial::Key(b"*"));
        }
        if let Some(flags) = command.script_key_access() {
            let keys = script_keys(args.get(2), args.from(3)).unwrap_or_default();
            return self.check_keys(keys.into_iter(), KeyAccess::of(flags));
        }
        let Some(keys) = command.keys else { return Ok(()) };
        let reveals_value =
            |word: &[u8]| word.eq_ignore_ascii_case(b"GET") || word.eq_ignore_ascii_case(b"IFEQ");
        let access = if command.verb == Verb::Set && args.from(3).any(reveals_value) {
            KeyAccess::BOTH
        } else {
            KeyAccess::of(keys.access)
        };
        self.check_keys(keys.indices(args.len()).map(|index| args.get(index)), access)
    }

    fn check_keys<'a>(
        &self,
        mut keys: impl Iterator<Item = &'a [u8]>,
        access: KeyAccess,
    ) -> Result<(), Denial<'a>> {
        keys.find(|key| !self.may_access(key, access)).map_or(Ok(()), |key| Err(Denial::Key(key)))
    }

    /// Returns whether [`User::check`] passes a GET or a SET of a key.
    #[inline]
    pub(crate) fn may_get_or_set(&self, key: &[u8], is_set: bool) -> bool {
        self.is_unrestricted
            || if is_set {
                self.may_set && self.may_access(key, KeyAccess::WRITE)
            } else {
                self.may_get && self.may_access(key, KeyAccess::READ)
            }
    }

    /// Returns whether a listing may reveal a key.
    pub(crate) fn may_list(&self, key: &[u8]) -> bool {
        self.may_access(key, KeyAccess::READ)
    }

    #[inline]
    fn may_access(&self, key: &[u8], access: KeyAccess) -> bool {
        self.keys.iter().any(|pattern| pattern.allows(key, access))
    }

    fn may_access_all(&self, access: KeyAccess) -> bool {
        self.keys.iter().any(|pattern| pattern.allows_all_keys(access))
    }
}

fn parse_hash(text: &str) -> Result<PasswordHash, &'static str> {
    let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok();
    let hash = bytes.and_then(|bytes| bytes.try_into().ok());
    hash.ok_or(
        "a password hash is a SHA-256 of 64 hexadecimal digits; a comment needs a line of its own",
    )
}

/// The user's line in ACL LIST.
impl fmt::Display for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "user {} {}", self.name, if self.is_enabled { "on" } else { "off" })?;
        if self.accepts_any_password {
            f.write_str(" nopass")?;
        }
        self.passwords
            .iter()
            .try_for_each(|hash| write!(f, " #{}", HEXLOWER_PERMISSIVE.encode(hash)))?;
        self.keys.iter().try_for_each(|pattern| write!(f, " {pattern}"))?;
        if self.channels != ["*"] {
            f.write_str(" resetchannels")?;
        }
        self.channels.iter().try_for_each(|pattern| write!(f, " &{pattern}"))?;
        write!(f, " {}", self.commands)
    }
}

/// Omits the password hashes.
impl fmt::Debug for User {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("User").field("name", &self.name).finish_non_exhaustive()
    }
}
