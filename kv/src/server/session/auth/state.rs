//! The authentication state of a connection.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use crate::{core::types::Key, resp::acl::User, server::state::security::Security};

/// Time limit for the TLS handshake and the login.
pub(super) const AUTH_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection's user, or the limits that apply until it has one.
#[derive(Debug)]
pub struct Auth {
    /// `None` until the connection has authenticated.
    pub(super) user: Option<Arc<User>>,
    /// Whether it has the default user only because that needs no password.
    pub(super) is_anonymous: bool,
    /// The generation of the users that `user` is from.
    pub(super) generation: u64,
    /// The time by which it must authenticate.
    pub deadline: Option<Instant>,
    /// A throttled login waits this long.
    pub delay: Option<Duration>,
    /// Its number in the lobby.
    pub(super) ticket: Option<u64>,
}

impl Auth {
    /// Returns the state of a new connection.
    pub fn new(security: &Security) -> Self {
        let (generation, users) = security.users.snapshot();
        let user = users.anonymous().cloned();
        let deadline = user.is_none().then(|| Instant::now() + AUTH_TIMEOUT);
        Self { user, is_anonymous: true, generation, deadline, delay: None, ticket: None }
    }

    #[inline]
    pub(crate) fn user(&self) -> Option<&User> {
        self.user.as_deref()
    }

    /// Returns the user, for work that outlives the command.
    pub(crate) fn shared_user(&self) -> Option<Arc<User>> {
        self.user.clone()
    }

    #[inline]
    pub fn is_unrestricted(&self) -> bool {
        self.user().is_some_and(User::is_unrestricted)
    }

    /// Removes the keys that the user may not read from a listing.
    pub fn hide_keys(&self, keys: &mut Vec<Key>) {
        if !self.is_unrestricted() {
            keys.retain(|key| self.user().is_some_and(|user| user.may_list(key.as_bytes())));
        }
    }
}
