//! The rule that a node is closed unless it is opened: beyond loopback, it serves only clients that log in and peers that
//! authenticate, unless the network is declared trusted.

use std::net::IpAddr;

use anyhow::{Result, ensure};

use crate::{
    resp::acl::Users,
    server::config::{
        options::Options,
        settings::{Settings, Start},
        tls_options::TlsMode,
    },
};

const REMEDIES: &str = "either run `(umask 077; openssl rand -hex 32 > password)`, and start every member with \
    `--password-file password`; or, if everyone who reaches it may read and change all data, start it with `--trusted-network`";

/// Returns whether a listening address is known to be on loopback. Names are not resolved, so that `orrery config check`
/// gives the same result on any machine.
fn is_loopback(address: &str) -> bool {
    let (host, _port) = address.rsplit_once(':').unwrap_or((address, ""));
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || ip.is_ok_and(|ip| ip.to_canonical().is_loopback())
}

fn requires_client_certificate(options: &Options) -> bool {
    let tls = options.tls.as_ref();
    tls.is_some_and(|tls| tls.clients == TlsMode::Required && tls.client_ca.is_some())
}

/// Returns whether some client needs neither a password nor a certificate.
pub(super) fn admits_any_client(options: &Options, users: &Users) -> bool {
    users.has_user_without_password() && !requires_client_certificate(options)
}

/// Returns whether anything but a password limits what clients may do. A peer would bypass that.
pub(super) fn restricts_clients(options: &Options) -> bool {
    options.acl_file.is_some() || requires_client_certificate(options)
}

pub(super) fn requires_peer_tls(options: &Options) -> bool {
    options.tls.as_ref().is_some_and(|tls| tls.peers == TlsMode::Required)
}

/// Checks that these users leave no port for clients open beyond loopback.
pub(super) fn check_clients(options: &Options, settings: &Settings, users: &Users) -> Result<()> {
    if options.trusted_network || !admits_any_client(options, users) {
        return Ok(());
    }

    for (flag, address) in [("client", Some(&settings.client)), ("http", options.http.as_ref())] {
        let Some(address) = address else { continue };
        ensure!(
            is_loopback(address),
            "--{flag} {address} is beyond loopback, and a user needs no password; {REMEDIES}"
        );
    }
    Ok(())
}

/// Checks the peer port of a node without a secret.
pub(super) fn check_peers(options: &Options, settings: &Settings) -> Result<()> {
    if options.trusted_network || requires_peer_tls(options) {
        return Ok(());
    }

    let admits_anyone = !restricts_clients(options);
    let peer = &settings.peer;
    ensure!(
        !admits_anyone || is_loopback(peer),
        "--peer {peer} is beyond loopback, and anyone could join; {REMEDIES}"
    );

    let (Start::Form { members, .. } | Start::Join { members }) = &settings.start;
    let has_peers = members.iter().any(|member| *member != settings.advertise_peer);
    ensure!(admits_anyone || !has_peers, NO_PEER_CREDENTIALS);
    Ok(())
}

/// The error for a node that has users and peers, but no way to authenticate those.
pub const NO_PEER_CREDENTIALS: &str = "this node has users, so its peers must authenticate; give all \
    members the same --peer-secret-file, or require TLS between them with --tls-ca, or add --trusted-network";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_literal_addresses_and_localhost_count_as_loopback() {
        for address in
            ["127.0.0.1:1", "127.9.9.9:1", "[::1]:1", "[::ffff:127.0.0.1]:1", "LocalHost:1"]
        {
            assert!(is_loopback(address), "{address}");
        }
        for address in ["0.0.0.0:1", "[::]:1", "10.0.0.1:1", "localhost.example:1", "node:1"] {
            assert!(!is_loopback(address), "{address}");
        }
    }
}
