//! Access control lists: users, their passwords and their permissions, in the syntax of Redis's ACL file.
//!
//! Source: the ACL documentation of Redis 7.0.

mod commands;
mod keys;
mod user;

use std::{collections::BTreeMap, sync::Arc};

use self::user::password_hash;
pub(crate) use self::{
    commands::{CATEGORIES, in_category},
    user::{Denial, User},
};
use super::command::client::USER as DEFAULT_USER;

/// Maximum number of users in a file.
const MAX_USERS: usize = 1_024;
/// Maximum number of rules on one line.
const MAX_RULES: usize = 1_024;
/// Maximum number of key patterns in a file. A compiled pattern takes a few kilobytes.
const MAX_KEY_PATTERNS: usize = 4_096;
/// Maximum length of a user name, in bytes.
const MAX_USER_NAME: usize = 256;

/// An invalid line of an ACL file. The message never quotes text that could be a password.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub struct AclError {
    line: usize,
    reason: String,
}

/// The users of a node.
#[derive(Clone, Debug, Default)]
pub struct Users(BTreeMap<String, Arc<User>>);

impl Users {
    /// Parses an ACL file. Ignores a byte order mark, blank lines, and lines that start with `#`.
    ///
    /// # Errors
    ///
    /// A line is malformed, has an unsupported rule, or exceeds a limit.
    pub fn parse(text: &str) -> Result<Self, AclError> {
        let mut users = Self::default();
        let mut patterns = 0;
        for (index, line) in text.trim_start_matches('\u{feff}').lines().enumerate() {
            let error = |reason| AclError { line: index + 1, reason };
            let Some(user) = parse_line(line).map_err(error)? else { continue };
            patterns += user.key_patterns();
            if users.0.len() == MAX_USERS || patterns > MAX_KEY_PATTERNS {
                let limits = format!("{MAX_USERS} users and {MAX_KEY_PATTERNS} key patterns");
                return Err(error(format!("the file exceeds the limit of {limits}")));
            }
            if let Some(first) = users.0.insert(user.name().to_string(), Arc::new(user)) {
                return Err(error(format!("user {:?} is defined twice", first.name())));
            }
        }
        Ok(users)
    }

    /// Iterates over the lines of an equivalent file, in which passwords are hashed.
    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.0.values().map(ToString::to_string)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }

    /// Adds the default user unless it is defined. As in Redis, it may do everything. Returns whether it was added.
    pub(crate) fn add_default(&mut self, password: Option<&[u8]>) -> bool {
        let is_missing = !self.0.contains_key(DEFAULT_USER);
        if is_missing {
            self.0.insert(DEFAULT_USER.into(), Arc::new(User::superuser(DEFAULT_USER, password)));
        }
        is_missing
    }

    /// Adds a default user that is turned off, unless there is one.
    pub(crate) fn add_disabled_default(&mut self) {
        self.0.entry(DEFAULT_USER.into()).or_insert_with(|| Arc::new(User::new(DEFAULT_USER)));
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&Arc<User>> {
        self.0.get(std::str::from_utf8(name).ok()?)
    }

    /// Returns the user of connections that have not authenticated: the default user, if it needs no password.
    pub(crate) fn anonymous(&self) -> Option<&Arc<User>> {
        self.0.get(DEFAULT_USER).filter(|user| user.is_enabled() && !user.needs_password())
    }

    /// Returns whether anyone can log in as some user.
    pub(crate) fn has_user_without_password(&self) -> bool {
        self.0.values().any(|user| user.is_enabled() && !user.needs_password())
    }

    /// Returns the user if the password is right. The time taken does not depend on how much of it is.
    pub(crate) fn authenticate(&self, name: &[u8], password: &[u8]) -> Option<&Arc<User>> {
        // Hash first, so that an unknown name takes as long.
        let hash = password_hash(password);
        self.get(name).filter(|user| user.accepts(&hash))
    }
}

fn parse_line(line: &str) -> Result<Option<User>, String> {
    let mut words = line.split_ascii_whitespace();
    let Some(keyword) = words.next().filter(|word| !word.starts_with('#')) else { return Ok(None) };
    let name = words.next().filter(|_| keyword.eq_ignore_ascii_case("user"));
    let name = name.ok_or("expected `user NAME RULE ...`")?;
    if name.len() > MAX_USER_NAME || name.chars().any(char::is_control) {
        return Err(format!("a user name has at most {MAX_USER_NAME} bytes, all printable"));
    }
    // If the name was left out, this is a password, which would be listed and logged.
    if name.starts_with(['>', '<', '#']) {
        return Err("expected a user name before the rules".into());
    }
    let mut user = User::new(name);
    for (index, rule) in words.enumerate() {
        if index == MAX_RULES {
            return Err(format!("user {name:?} exceeds the limit of {MAX_RULES} rules"));
        }
        user.apply(rule).map_err(|why| format!("rule {} of user {name:?}: {why}", index + 1))?;
    }
    Ok(Some(user))
}

#[cfg(test)]
mod tests;
