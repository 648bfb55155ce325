//! Authentication and authorization: the check of each command, and the limits that apply before a login.
//!
//! Until its TLS handshake and login are complete, a connection is in the *lobby*, where it holds a *ticket*.
//! At the client limit, a new connection replaces the oldest one there. The *generation* of the users changes
//! when they are reloaded.

mod commands;
pub(super) mod state;

use std::{fmt::Display, time::Instant};

use tracing::warn;

use self::state::{AUTH_TIMEOUT, Auth};
use super::{
    Session,
    socket::{idle_timeout, sleep_until},
};
use crate::{
    resp::{
        acl::Denial,
        codec::{args::Args, reply},
        error::excerpt,
        table::{Lookup, spec::CommandSpec, verb::Verb},
    },
    server::{
        config::tls_options::TlsMode,
        state::security::{
            Ticket,
            denial_log::{Origin, Reason},
        },
    },
};

/// Maximum size of an incomplete command before the login, in bytes.
const MAX_UNAUTHENTICATED_INPUT: usize = 4 * 1024;
/// The start of a TLS handshake: the record type, and the major version.
const TLS_HANDSHAKE: &[u8] = b"\x16\x03";

const NOAUTH: &str = "NOAUTH Authentication required.";

impl Session {
    /// Enters the lobby, if a handshake or a login is due. A connection that replaces another has its ticket already.
    pub fn enter_lobby(&mut self, mut ticket: Option<Ticket>) -> Option<Ticket> {
        let security = &self.process.security;
        let (client_tls, _peer_tls) = security.tls_modes();
        let is_due = self.auth.user.is_none() || matches!(client_tls, TlsMode::Required);
        if is_due && ticket.is_none() {
            ticket = Some(security.lobby.enter());
        }

        self.auth.ticket = ticket.as_ref().map(|ticket| ticket.number);
        ticket
    }

    /// Leaves the lobby. A connection that has just been replaced there runs no further command.
    pub(super) fn leave_lobby(&mut self) {
        if let Some(ticket) = self.auth.ticket.take() {
            let was_replaced = !self.process.security.lobby.leave(ticket);
            self.is_closing |= was_replaced;
        }
    }

    /// Waits for the TLS handshake. Returns `None` if it times out, or if the connection must close.
    pub async fn await_handshake<T>(&mut self, handshake: impl Future<Output = T>) -> Option<T> {
        // Only a connection in the lobby has a time limit. Any other may be a plaintext client, which may stay idle.
        let is_in_lobby = self.auth.ticket.is_some();
        let deadline = if is_in_lobby { Some(Instant::now() + AUTH_TIMEOUT) } else { None };
        let result = tokio::select! {
            biased;
            result = handshake => result,
            () = self.memory.close_requested() => return None,
            () = sleep_until(deadline) => return None,
            () = idle_timeout(self.admission.idle_timeout()) => return None,
        };

        // A connection that needs no login was in the lobby only for its handshake.
        if self.auth.user.is_some() {
            self.leave_lobby();
        }
        Some(result)
    }

    /// Applies a reload of the users, once the commands in flight have completed. Closes the connection if its user is
    /// gone or disabled.
    #[inline]
    pub(super) fn refresh_user(&mut self) {
        if self.process.security.users.generation() == self.auth.generation {
            return;
        }
        if !self.pipeline.is_empty() {
            // No further command starts until the pipeline is empty.
            self.is_exclusive = true;
            return;
        }

        let (generation, users) = self.process.security.users.snapshot();
        self.auth.generation = generation;
        let Some(old) = &self.auth.user else { return };
        let new = if self.auth.is_anonymous {
            users.anonymous()
        } else {
            users.get(old.name().as_bytes()).filter(|user| user.is_enabled())
        };

        // The commands queued since MULTI were checked against the old permissions, so check them again.
        if let Some(multi) = &mut self.multi {
            let is_permitted = new.is_some_and(|user| multi.is_permitted(user));
            multi.is_aborted |= !is_permitted;
        }

        self.auth.user = new.cloned();
        self.is_closing |= new.is_none();
    }

    /// Rejects a command that the connection may not run, and returns whether it did. As in Redis, the parser's errors
    /// for an unknown command and a wrong number of arguments come first.
    pub(super) fn deny(&mut self, args: Args<'_>) -> bool {
        let command = match CommandSpec::lookup(args.get(0), args.from(1)) {
            Lookup::Entry(command) if command.takes_count(args.len()) => Some(command),
            // `<command> HELP` has no definition, but still needs a login.
            Lookup::NoSubcommand(_) if args.get(1).eq_ignore_ascii_case(b"HELP") => None,
            // The parser reports these errors.
            Lookup::Entry(_) | Lookup::NoSubcommand(_) | Lookup::Nothing => return false,
        };
        // Commands such as AUTH must be able to run before a login.
        if command.is_some_and(|command| command.flags.contains(&"no_auth")) {
            return false;
        }

        let Some(user) = self.auth.user() else {
            self.refuse_denied(command, &NOAUTH);
            return true;
        };
        // Every user may run HELP.
        let Some(command) = command else { return false };
        let Err(denial) = user.check(command, args) else { return false };

        let (reason, object) = match denial {
            Denial::Command(name) => (Reason::Command, name.into()),
            Denial::Key(key) => (Reason::Key, excerpt(key)),
        };
        self.connection.record_command(command.name);
        self.record_denial(reason, object, user.name());
        self.refuse_denied(Some(command), &denial);
        true
    }

    /// Replies with a denial. A denied EXEC also discards its transaction.
    fn refuse_denied(&mut self, command: Option<&CommandSpec>, denial: &dyn Display) {
        if command.is_some_and(|command| command.verb == Verb::Exec) {
            return self.refuse_exec(denial);
        }
        self.refuse_next(&denial);
    }

    /// Adds an entry to ACL LOG. `object` is the command or the key that was denied.
    fn record_denial(&self, reason: Reason, object: String, user: &str) {
        let client = self.client_line(&self.connection);
        let origin = if self.multi.is_some() { Origin::Multi } else { Origin::TopLevel };
        self.process.security.denials.record_from(origin, reason, object, user.into(), client);
    }

    /// Closes the connection if an incomplete command is too long for one that has not authenticated.
    pub(super) fn limit_unauthenticated(&mut self, incomplete_bytes: usize) {
        if self.auth.user.is_none() && incomplete_bytes > MAX_UNAUTHENTICATED_INPUT {
            self.close_with_error(&format!(
                "{NOAUTH} Until then, a command has at most {MAX_UNAUTHENTICATED_INPUT} bytes"
            ));
        }
    }

    /// Closes the connection if it begins a TLS handshake, which would otherwise wait forever.
    pub(super) fn reject_tls_handshake(&mut self) {
        if !self.is_closing && self.input.starts_with(TLS_HANDSHAKE) {
            let (client, _) = self.connection.address_and_name();
            warn!(
                cause = "TLS",
                client, "closed a TLS connection: the client port has no TLS (see --tls-cert)"
            );
            self.close_with_error("ERR this port does not use TLS");
        }
    }

    /// Closes the connection if it has not authenticated in time.
    pub(super) fn check_auth_deadline(&mut self) {
        let Some(deadline) = self.auth.deadline else { return };
        // No error is sent: an idle client would take it for the reply to its next command.
        self.is_closing |= fires!(AUTH_TIMEOUT, deadline <= Instant::now());
    }

    fn close_with_error(&mut self, error: &str) {
        self.reply_with(|out, _| reply::error(out, error));
        self.is_closing = true;
    }

    /// Returns to the state before the login, for RESET.
    pub(super) fn log_out(&mut self) {
        // A connection that has not logged in keeps its state, so that RESET cannot extend its login deadline.
        if self.auth.user.is_some() {
            self.auth = Auth::new(&self.process.security);
            self.connection.with_info(|info| info.user = None);
        }
    }
}
