//! The commands that name users: `AUTH`, `HELLO … AUTH`, `ACL` and `CLIENT KILL`.

use std::time::Instant;

use data_encoding::HEXLOWER;
use tracing::warn;

use crate::{
    resp::{
        acl::{CATEGORIES, in_category},
        codec::reply::{self, Dialect},
        command::{
            Command,
            access::{AccessCommand, AclCommand},
            client::{ClientCommand, USER as DEFAULT_USER},
        },
        error::{CommandError, excerpt},
    },
    server::{
        platform::fill_random,
        session::Session,
        state::security::denial_log::{Entry, Reason},
    },
};

/// Maximum strength of a generated password, as in Redis.
const MAX_PASSWORD_BITS: usize = 4_096;

// Clients match on these errors, which are Redis's.
const WRONGPASS: &str = "WRONGPASS invalid username-password pair or user is disabled.";
const NO_PASSWORD: &str = "ERR AUTH <password> called without any password configured for the default user. Are you \
     sure your configuration is correct?";

impl Session {
    /// Returns whether a command must wait, and stores in `auth.delay` how long a login is throttled.
    ///
    /// AUTH and HELLO wait for the earlier commands, because their key listings must still be filtered for the current
    /// user. A login also waits while its address is throttled after failed logins.
    pub(in crate::server::session) fn access_must_wait(
        &mut self,
        command: &AccessCommand<'_>,
    ) -> bool {
        let is_login = match command {
            AccessCommand::Auth(..) => true,
            AccessCommand::Hello(hello) => hello.credentials.is_some(),
            // These are costly, and a session runs only one costly command before it yields.
            AccessCommand::Kill(..) | AccessCommand::Acl(_) => return self.did_bulk_work,
        };

        if is_login && self.pipeline.is_empty() {
            self.auth.delay =
                self.process.security.throttle.delay(self.connection.ip(), Instant::now());
        }
        !self.pipeline.is_empty() || self.auth.delay.is_some()
    }

    /// Runs a command that no longer has to wait, and replies to it.
    pub(in crate::server::session) fn run_access(&mut self, command: AccessCommand<'_>) {
        match command {
            // A password without a user name is for the default user, who needs none in this case.
            AccessCommand::Auth(None, _) if self.process.security.users().anonymous().is_some() => {
                self.refuse(&NO_PASSWORD);
            }
            AccessCommand::Auth(user, password) => {
                let user = user.unwrap_or(DEFAULT_USER.as_bytes());
                let is_accepted = self.log_in("AUTH", user, password);
                if is_accepted {
                    self.ok();
                }
            }
            AccessCommand::Hello(hello) => {
                let is_accepted = match hello.credentials {
                    Some((user, password)) => self.log_in("HELLO", user, password),
                    None => true,
                };
                if is_accepted {
                    self.admit(Command::Hello(hello.version, hello.name));
                }
            }
            AccessCommand::Kill(kill, user) => self.kill_of_user(kill, user),
            AccessCommand::Acl(command) => self.acl(&command),
        }
    }

    /// Changes the connection's user, or replies with an error and keeps it. Returns whether the login succeeded.
    fn log_in(&mut self, command: &str, name: &[u8], password: &[u8]) -> bool {
        let security = &self.process.security;
        let (generation, users) = security.users.snapshot();
        let Some(user) = users.authenticate(name, password) else {
            security.throttle.fail(self.connection.ip(), Instant::now());

            // An unknown name is not logged, because it may be a password typed in the wrong place.
            let user = users.get(name).map_or("(unknown)", |user| user.name());
            let (client, _) = self.connection.address_and_name();
            warn!(cause = "failed login", client, user, "rejected a login");

            self.record_denial(Reason::Auth, command.into(), user);
            self.refuse(&WRONGPASS);
            return false;
        };

        self.connection.with_info(|info| info.user = Some(user.name().into()));
        let auth = &mut self.auth;
        auth.user = Some(user.clone());
        auth.generation = generation;
        auth.is_anonymous = false;
        auth.deadline = None;

        self.leave_lobby();
        true
    }

    /// Runs CLIENT KILL, with its USER filter. A user that a reload has removed may still have idle connections.
    fn kill_of_user(&mut self, mut kill: ClientCommand<'_>, user: Option<&[u8]>) {
        if let ClientCommand::Kill { filter, .. } = &mut kill
            && let Some(user) = user
        {
            // The general filter knows no users, so narrow it to the ids of this user's connections.
            let mut found = self.process.connections.matching(filter, self.process.client_address);
            found.retain(|connection| connection.has_user(user));
            if found.is_empty() && self.process.security.users().get(user).is_none() {
                return self.refuse(&CommandError::User(excerpt(user)));
            }
            filter.numbers = Some(found.iter().map(|connection| connection.id).collect());
        }

        self.admit(Command::Client(kill));
    }

    /// Runs an `ACL` subcommand.
    fn acl(&mut self, command: &AclCommand<'_>) {
        let process = self.process.clone();
        let security = &process.security;
        // Several of these read a file, or have a long reply.
        self.did_bulk_work = true;

        match command {
            AclCommand::Categories(None) => self.reply_list(CATEGORIES.split(' ').collect()),
            AclCommand::Categories(Some(name)) => {
                match in_category(&excerpt(name).to_lowercase()) {
                    Some(commands) => self.reply_list(commands.iter().map(|it| it.name).collect()),
                    None => self.refuse(&format_args!("ERR Unknown category '{}'", excerpt(name))),
                }
            }
            AclCommand::GeneratePassword(bits) => match generate_password(*bits) {
                Ok(password) => self.reply_with(|out, _| reply::bulk(out, password.as_bytes())),
                Err(error) => self.refuse(&format_args!("ERR {error}")),
            },
            AclCommand::List => self.reply_list(security.users().lines().collect()),
            AclCommand::Load => match security.reload_users(&self.process.settings) {
                Ok(()) => {
                    self.ok();
                    self.refresh_user();
                }
                Err(error) => self.refuse(&format_args!("ERR {error:#}; the users are unchanged")),
            },
            AclCommand::Log(count) => {
                let entries = security.denials.latest(*count);
                self.reply_with(|out, dialect| {
                    reply::array(out, entries.len());
                    for entry in &entries {
                        encode_denial(out, dialect, entry);
                    }
                });
            }
            AclCommand::ResetLog => {
                security.denials.clear();
                self.ok();
            }
            AclCommand::Users => self.reply_list(security.users().names().collect()),
            AclCommand::WhoAmI => {
                let name = self.auth.user().map(|user| user.name().to_string()).unwrap_or_default();
                self.reply_with(|out, _| reply::bulk(out, name.as_bytes()));
            }
        }
    }

    /// Replies with an array of bulk strings, which is also how a command is encoded.
    fn reply_list(&mut self, items: Vec<impl AsRef<[u8]>>) {
        self.reply_with(|out, _| reply::command(out, &items));
    }
}

/// Returns a random hexadecimal password of at least `bits` bits.
fn generate_password(bits: i64) -> Result<String, String> {
    let Ok(bits @ 1..=MAX_PASSWORD_BITS) = usize::try_from(bits) else {
        return Err(format!(
            "ACL GENPASS argument must be the number of bits for the output password, a positive number up to \
             {MAX_PASSWORD_BITS}"
        ));
    };

    let mut bytes = vec![0; bits.div_ceil(8)];
    fill_random(&mut bytes).map_err(|error| format!("cannot get random bytes: {error}"))?;
    // Each hexadecimal digit holds four bits.
    Ok(HEXLOWER.encode(&bytes)[..bits.div_ceil(4)].into())
}

/// Encodes an entry of ACL LOG, with the fields of Redis 7.0.
fn encode_denial(out: &mut Vec<u8>, dialect: Dialect, entry: &Entry) {
    // The count, and the six fields below.
    reply::map(out, 7, dialect);
    reply::bulk(out, b"count");
    reply::integer(out, entry.count);

    let age = format!("{:.3}", entry.at.elapsed().as_secs_f64());
    let fields = [
        ("reason", entry.reason.into()),
        ("context", entry.origin.into()),
        ("object", entry.object.as_str()),
        ("username", &entry.user),
        ("age-seconds", &age),
        ("client-info", &entry.client),
    ];

    for (name, value) in fields {
        reply::bulk(out, name.as_bytes());
        match (name, dialect) {
            // RESP3 has a type for doubles.
            ("age-seconds", Dialect::Resp3) => out.extend(format!(",{value}\r\n").as_bytes()),
            _ => reply::bulk(out, value.as_bytes()),
        }
    }
}
