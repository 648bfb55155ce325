//! The users and certificates of a process. A reload replaces them, and a file that is invalid changes nothing.

pub mod denial_log;
mod exposure;

use std::{net::SocketAddr, path::Path, sync::Arc};

use anyhow::{Context as _, Result, ensure};
use tracing::{error, info};

use self::denial_log::DenialLog;
pub use self::exposure::NO_PEER_CREDENTIALS;
use crate::{
    resp::acl::Users,
    secrets::{Password, read_text},
    server::{
        config::{options::Options, settings::Settings, tls_options::TlsMode},
        net::peer_auth::PeerAuth,
        platform::{TcpStream, Tls, reported_path},
        shared::{
            clients::{
                lobby::{self, Lobby},
                throttle::Throttle,
            },
            reloadable::Reloadable,
        },
    },
};

/// An accepted connection.
pub struct Incoming {
    pub socket: TcpStream,
    pub client: SocketAddr,
    /// The process's pause count when it was accepted.
    pub pauses: u64,
}

/// A connection's place in the lobby.
pub type Ticket = lobby::Ticket<Incoming>;

/// The state of access control and TLS.
pub struct Security {
    options: Options,
    pub users: Reloadable<Users>,
    tls: Reloadable<Tls>,
    /// The secret of the peers, as it was at the start. A reload that changed it would cut this node off at its next
    /// connection.
    peer_secret: Option<Password>,
    pub denials: DenialLog,
    /// Delays the logins from addresses whose earlier ones have failed.
    pub throttle: Throttle,
    /// The connections that have not completed their handshake or login.
    pub lobby: Lobby<Incoming>,
}

impl Security {
    /// Loads the files that `options` name.
    ///
    /// # Errors
    ///
    /// A file is invalid, or the node would be open to strangers.
    pub fn load(options: &Options, settings: &Settings) -> Result<Self> {
        let peer_secret = match &options.peer_secret_file {
            Some(path) => Some(Password::read(path).context("--peer-secret-file")?),
            None => default_password(options)?,
        };
        if peer_secret.is_none() {
            exposure::check_peers(options, settings)?;
        }

        Ok(Self {
            users: Reloadable::new(load_users(options, settings)?),
            tls: Reloadable::new(load_tls(options, settings)?),
            peer_secret,
            options: options.clone(),
            denials: DenialLog::default(),
            throttle: Throttle::default(),
            lobby: Lobby::default(),
        })
    }

    /// Returns whether a peer without a certificate needs no proof.
    fn admits_any_peer(&self) -> bool {
        let is_open = self.peer_secret.is_none() && !exposure::restricts_clients(&self.options);
        is_open || self.options.trusted_network
    }

    /// Returns whether any peer can be admitted.
    pub fn can_have_peers(&self) -> bool {
        let (_, peer_mode) = self.tls_modes();
        self.admits_any_peer() || self.peer_secret.is_some() || peer_mode != TlsMode::Off
    }

    /// Returns what this node currently proves to its peers, and requires of them.
    pub fn peer_auth(&self) -> PeerAuth {
        let secret = self.peer_secret.clone();
        PeerAuth { tls: self.tls(), secret, admits_anyone: self.admits_any_peer() }
    }

    pub fn users(&self) -> Arc<Users> {
        let (_generation, users) = self.users.snapshot();
        users
    }

    pub fn tls(&self) -> Arc<Tls> {
        let (_generation, tls) = self.tls.snapshot();
        tls
    }

    /// Returns the modes of the client port and of peer links.
    pub fn tls_modes(&self) -> (TlsMode, TlsMode) {
        match &self.options.tls {
            Some(tls) => (tls.clients, tls.peers),
            None => (TlsMode::Off, TlsMode::Off),
        }
    }

    fn has_user_files(&self) -> bool {
        self.options.acl_file.is_some() || self.options.password_file.is_some()
    }

    /// Reads the ACL file and the password file again.
    pub fn reload_users(&self, settings: &Settings) -> Result<()> {
        ensure!(self.has_user_files(), "this node has no ACL file; start it with --acl-file");
        let reloaded = self.users.reload(|| load_users(&self.options, settings));
        log_reload("users", &reloaded);
        reloaded
    }

    /// Reads all files again. Open connections and peer links keep the certificates of their handshakes.
    pub fn reload(&self, settings: &Settings) {
        if self.options.tls.is_some() {
            log_reload("certificates", &self.tls.reload(|| load_tls(&self.options, settings)));
        } else if !self.has_user_files() {
            info!("received SIGHUP; nothing to reload");
        }

        // The error needs no handling: a failed reload is already logged, and a node need not have user files.
        let _ = self.reload_users(settings);
    }

    /// Reloads the certificates if their files have changed. Takes the files' fingerprint at the previous poll, and returns
    /// the current one, or `None` without TLS.
    pub fn poll_certificates(&self, settings: &Settings, previous: Option<u64>) -> Option<u64> {
        let current = Tls::fingerprint(self.options.tls.as_ref()?);

        // A failure is retried even if the files are unchanged, because a certificate may have become valid since.
        let old_error = self.tls.error();
        let is_due = old_error.is_some() || !self.tls().is_loaded_from(current);

        // Files that differ from the previous poll may be only partly replaced.
        let is_stable = previous == Some(current);
        if is_due && is_stable {
            let reloaded = self.tls.reload(|| load_tls(&self.options, settings));
            // An error that repeats is logged once.
            if reloaded.is_ok() || self.tls.error() != old_error {
                log_reload("certificates", &reloaded);
            }
        }
        Some(current)
    }

    /// Returns the errors of the last reloads that failed.
    pub fn reload_error(&self) -> Option<String> {
        let errors = [self.users.error(), self.tls.error()];
        joined(errors.iter().flatten().map(String::as_str))
    }

    /// Describes the protection that a node lacks, if it listens beyond loopback at these addresses.
    pub fn exposure(&self, client: SocketAddr, peer: SocketAddr) -> Option<String> {
        let is_exposed = |address: SocketAddr| !address.ip().to_canonical().is_loopback();
        let (client_mode, _) = self.tls_modes();
        let has_client_tls = client_mode == TlsMode::Required;
        let has_peer_tls = exposure::requires_peer_tls(&self.options);
        let is_open = exposure::admits_any_client(&self.options, &self.users());

        let mut gaps = Vec::new();
        if is_exposed(client) && is_open {
            gaps.push("clients need no password (see --acl-file, --password-file)");
        }
        if is_exposed(client) && !has_client_tls {
            gaps.push("the client port accepts plaintext (see --tls-cert)");
        }
        if is_exposed(peer) && !has_peer_tls {
            gaps.push(if self.admits_any_peer() {
                "anyone who reaches the peer port can join (see --tls-ca)"
            } else {
                "the traffic between peers is plaintext (see --tls-ca)"
            });
        }
        joined(gaps.into_iter())
    }
}

/// Logs the result of a reload. `files` names their kind.
fn log_reload(files: &str, result: &Result<()>) {
    match result.as_ref().map_err(|error| format!("{error:#}")) {
        Ok(()) => info!(files, "reloaded"),
        Err(error) => error!(files, error, "failed to reload; the previous ones stay in force"),
    }
}

/// Joins messages with semicolons. Returns `None` if there are none.
fn joined<'a>(parts: impl Iterator<Item = &'a str>) -> Option<String> {
    let text = Vec::from_iter(parts).join("; ");
    if text.is_empty() { None } else { Some(text) }
}

/// Loads the certificates, if TLS is configured.
fn load_tls(options: &Options, settings: &Settings) -> Result<Arc<Tls>> {
    let tls = match &options.tls {
        Some(tls_options) => Tls::load(tls_options, settings)?,
        None => Tls::default(),
    };
    Ok(Arc::new(tls))
}

/// Returns the password of the default user. A file takes precedence over a password in the options.
fn default_password(options: &Options) -> Result<Option<Password>> {
    let from_file = options.password_file.as_deref().map(Password::read).transpose()?;
    Ok(from_file.or_else(|| options.password.clone()))
}

/// Loads the users, and checks that they leave no port open that the options do not open.
fn load_users(options: &Options, settings: &Settings) -> Result<Arc<Users>> {
    let password = default_password(options)?;
    let password = password.as_ref().map(Password::as_bytes);

    let users = if let Some(path) = &options.acl_file {
        read_acl_file(path, password)
            .with_context(|| format!("cannot use the ACL file {}", reported_path(path).display()))?
    } else {
        let mut users = Users::default();
        users.add_default(password);
        users
    };

    exposure::check_clients(options, settings, &users)?;
    Ok(Arc::new(users))
}

/// Reads the users in an ACL file. If it has no default user, that one has this password, or else is turned off.
fn read_acl_file(path: &Path, password: Option<&[u8]>) -> Result<Users> {
    let mut users = Users::parse(&read_text(path)?)?;
    // A file that is being rewritten may be empty, which would lock everyone out.
    ensure!(users.names().next().is_some(), "it defines no user");

    if password.is_some() {
        ensure!(
            users.add_default(password),
            "it defines the default user, whose password is also set by --password-file or ORRERY_PASSWORD"
        );
    } else {
        users.add_disabled_default();
    }
    Ok(users)
}
