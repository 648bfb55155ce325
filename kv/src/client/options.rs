//! Credentials and TLS options, and the URLs that may carry them.

use std::{path::PathBuf, sync::Arc};

use anyhow::{Context as _, Result, bail, ensure};
use percent_encoding::percent_decode_str;

use crate::{
    core::types::is_address,
    resp::{codec::reply, command::client::USER as DEFAULT_USER},
    secrets::Password,
    tls::{
        Connector,
        pem::{self, Identity},
    },
};

/// The port of a URL without one, as in Redis.
const DEFAULT_URL_PORT: u16 = 6_379;

/// How a [`Client`](super::Client) authenticates, and whether it uses TLS. The default does neither.
///
/// ```
/// let options = kv::client::ConnectOptions::default()
///     .user("app")
///     .password_file("/etc/app/password")
///     .ca_file("/etc/app/ca.crt");
/// ```
#[derive(Clone, Default)]
#[must_use]
pub struct ConnectOptions {
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Vec<u8>>,
    pub(crate) password_file: Option<PathBuf>,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
}

impl ConnectOptions {
    /// Sets the user. The default is the one in a URL, or else `default`.
    pub fn user(self, name: impl Into<String>) -> Self {
        Self { user: Some(name.into()), ..self }
    }

    /// Sets the password, unless a URL has one.
    pub fn password(self, password: impl Into<Vec<u8>>) -> Self {
        Self { password: Some(password.into()), password_file: None, ..self }
    }

    /// Reads the password from a file with one line, once, when the client connects.
    pub fn password_file(self, path: impl Into<PathBuf>) -> Self {
        Self { password: None, password_file: Some(path.into()), ..self }
    }

    /// Uses TLS, and trusts the CAs in this PEM file. Without it, a `rediss://` URL trusts the operating system's.
    pub fn ca_file(self, path: impl Into<PathBuf>) -> Self {
        Self { ca_file: Some(path.into()), ..self }
    }

    /// Uses TLS, and presents this certificate to nodes that ask for one. Both files are in PEM format.
    pub fn client_certificate(self, cert: impl Into<PathBuf>, key: impl Into<PathBuf>) -> Self {
        Self { identity: Some((cert.into(), key.into())), ..self }
    }

    /// Combines the options with what the URLs say, and reads the files.
    pub(crate) fn load(&self, endpoints: &[Endpoint]) -> Result<Credentials> {
        let in_url = endpoints.iter().find_map(|endpoint| endpoint.password.clone());
        let password = match (in_url, &self.password_file) {
            (None, Some(path)) => Some(Password::read(path)?),
            (None, None) => self.password.clone().map(Password::new).transpose()?,
            (in_url, _) => in_url,
        };
        let named = endpoints.iter().filter_map(|endpoint| endpoint.user.as_deref());
        let mut users = named.chain(self.user.as_deref());
        let user = users.next();
        ensure!(
            users.all(|other| Some(other) == user),
            "the URL and the options name different users"
        );
        let auth = (user.is_some() || password.is_some()).then(|| {
            // A user with `nopass` accepts any password.
            let password = password.as_ref().map_or(&[][..], Password::as_bytes);
            let mut command = Vec::new();
            reply::command(
                &mut command,
                &[b"AUTH", user.unwrap_or(DEFAULT_USER).as_bytes(), password],
            );
            command.into()
        });
        let has_files = self.ca_file.is_some() || self.identity.is_some();
        let uses_tls = has_files || endpoints.iter().any(|endpoint| endpoint.is_tls);
        Ok(Credentials { auth, tls: uses_tls.then(|| self.connector()).transpose()? })
    }

    fn connector(&self) -> Result<Connector> {
        let ca = self.ca_file.as_deref();
        let roots = ca.map(pem::roots).transpose()?.unwrap_or_else(pem::system_roots);
        let identity = self.identity.as_ref().map(|(cert, key)| Identity::load(cert, key));
        Connector::new(roots, ca, identity.transpose()?.as_ref())
    }
}

/// Omits the password.
impl std::fmt::Debug for ConnectOptions {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ConnectOptions").field("user", &self.user).finish_non_exhaustive()
    }
}

/// The login and TLS configuration of each connection.
#[derive(Clone, Default)]
pub(crate) struct Credentials {
    /// The encoded AUTH command.
    pub(crate) auth: Option<Arc<[u8]>>,
    pub(crate) tls: Option<Connector>,
}

/// Omits the password.
impl std::fmt::Debug for Credentials {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Credentials").field("uses_tls", &self.tls.is_some()).finish_non_exhaustive()
    }
}

/// A node's client address, and what its URL adds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Endpoint {
    /// `host:port`
    pub(crate) address: String,
    pub(crate) is_tls: bool,
    user: Option<String>,
    pub(crate) password: Option<Password>,
}

impl Endpoint {
    /// Parses `redis[s]://[[user][:password]@]host[:port][/0]`, and takes any other text for an address. An error never
    /// quotes the text.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        if !text.contains("://") {
            ensure!(
                !text.contains('@'),
                "credentials need a URL that starts with redis:// or rediss://"
            );
            return Ok(Self { address: text.into(), ..Self::default() });
        }
        let invalid = "invalid URL; expected rediss://USER:PASSWORD@HOST:PORT, with special characters percent-encoded";
        let url: http::Uri =
            text.parse().ok().filter(|_| !text.contains(['?', '#'])).context(invalid)?;
        let is_tls = match url.scheme_str().unwrap_or_default().to_ascii_lowercase().as_str() {
            "redis" => false,
            "rediss" => true,
            _ => bail!("a URL must start with redis:// or rediss://"),
        };
        ensure!(!url.path().contains('@'), invalid);
        ensure!(
            ["", "/", "/0"].contains(&url.path()),
            "a URL can name only database 0; import and export take --redis-db"
        );
        let authority = url.authority().context(invalid)?.as_str();
        let (login, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        let has_port = Some(host) != url.host();
        let address = if has_port { host.into() } else { format!("{host}:{DEFAULT_URL_PORT}") };
        ensure!(is_address(&address), invalid);
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        let [user, password] =
            [user, password].map(|part| (!part.is_empty()).then(|| percent_decode_str(part)));
        let user = user.map(|user| user.decode_utf8_lossy().into_owned());
        let password =
            password.map(|bytes| Password::new(bytes.collect::<Vec<u8>>())).transpose()?;
        Ok(Self { address, is_tls, user, password })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_gives_the_address_the_credentials_and_tls() {
        let cases = [
            ("db:7001", "db:7001", false, None, None),
            ("redis://db", "db:6379", false, None, None),
            ("REDISS://app@[::1]:7001/0", "[::1]:7001", true, Some("app"), None),
            ("rediss://:a:b@[::1]/", "[::1]:6379", true, None, Some("a:b")),
            ("redis://a%40b:p%2Fw@db:1", "db:1", false, Some("a@b"), Some("p/w")),
        ];
        for (text, address, is_tls, user, password) in cases {
            let user = user.map(String::from);
            let password = password.map(|it| Password::new(it).unwrap());
            let expected = Endpoint { address: address.into(), is_tls, user, password };
            assert_eq!(Endpoint::parse(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn invalid_url_is_rejected_without_quoting_its_password() {
        let hosts = ["db:x", "db:99999", "db:1/3", "db:1?a=b", ""];
        let urls = hosts.map(|host| format!("redis://u:hunter2@{host}"));
        let others = [
            "http://u:hunter2@db",
            "u:hunter2@db:1",
            "redis://u:1/hunter2@db",
            "redis://u:1#hunter2@db",
        ];
        for url in urls.iter().map(String::as_str).chain(others) {
            let error = format!("{:#}", Endpoint::parse(url).unwrap_err());
            assert!(!error.contains("hunter"), "{url}: {error}");
        }
    }
}
