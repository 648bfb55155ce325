//! Authentication of peers: by mutual TLS, or on a plaintext connection by a secret that both sides prove to have.
//!
//! The proof is a mutual challenge and response with HMAC-SHA-256, before the handshake of the peer protocol:
//!
//! 1. The dialer sends its nonce, and the acceptor replies with its own.
//! 2. The dialer sends the HMAC of its role and both nonces.
//! 3. If that is right, the acceptor replies with the HMAC for its own role.
//!
//! The dialer goes first, so a stranger who connects gets nothing against which to test guesses offline. The proof
//! admits a connection, and does not protect the traffic on it.
//!
//! Source: the three-pass mutual authentication of ISO/IEC 9798-4.

use std::{
    io::{self, ErrorKind},
    sync::Arc,
};

use anyhow::{Context as _, Result};
use bytes::BytesMut;
use hmac::{Hmac, KeyInit as _, Mac as _};
use serde::{Deserialize, Serialize};
use sha2::Sha256;

use super::framing::{read_frame, write_frame};
use crate::{
    secrets::Password,
    server::{
        config::identity,
        platform::{Stream, Tls},
    },
    wire::{self, Refusal, Welcome},
};

/// Distinguishes a challenge from a handshake of the peer protocol.
const MAGIC: [u8; 4] = *b"ORRP";

/// The refusal that a peer without any proof gets.
const PROOF_REQUIRED: &str = "it admits only peers that prove its secret or have a certificate; give this node the same \
                              --password-file or --peer-secret-file, or use TLS. 0.3.0 proves none, and needs \
                              --trusted-network on the newer nodes; an older release must go through 0.3.0";
const DIFFERENT_SECRETS: &str =
    "the peer has another secret; give all nodes the same --password-file or --peer-secret-file";
const NO_SECRET: &str = "the peer proves no secret; give all nodes the same --password-file or --peer-secret-file, or add \
                         --trusted-network while some lack it or run 0.3.0; an older release must go through 0.3.0";

/// What a node proves to its peers, and requires of them.
#[derive(Clone)]
pub struct PeerAuth {
    pub tls: Arc<Tls>,
    pub secret: Option<Password>,
    /// Whether a peer needs neither a certificate nor the secret.
    pub admits_anyone: bool,
}

/// The first frame that each side sends.
#[derive(Serialize, Deserialize)]
struct Challenge {
    magic: [u8; 4],
    nonce: [u64; 2],
}

impl Challenge {
    fn new() -> Self {
        Self { magic: MAGIC, nonce: [identity::random(), identity::random()] }
    }

    fn decode(frame: &[u8]) -> Option<Self> {
        wire::decode(frame).ok().filter(|challenge: &Self| challenge.magic == MAGIC)
    }
}

/// A side of a connection. Its proof covers this, so that it cannot be sent back as the other side's.
#[derive(Clone, Copy, Serialize)]
enum Role {
    Dialer,
    Acceptor,
}

/// The inputs of both proofs of one connection.
struct Transcript<'a> {
    secret: &'a Password,
    dialer: Challenge,
    acceptor: Challenge,
}

impl Transcript<'_> {
    fn mac(&self, role: Role) -> Hmac<Sha256> {
        let mut message = Vec::new();
        wire::encode(&(role, &self.dialer, &self.acceptor), &mut message);
        let mac = Hmac::new_from_slice(self.secret.as_bytes()).expect("a key may have any length");
        mac.chain_update(message)
    }

    fn proof(&self, role: Role) -> [u8; 32] {
        self.mac(role).finalize().into_bytes().into()
    }

    /// Compares in constant time.
    fn is_proof(&self, role: Role, frame: &[u8]) -> bool {
        self.mac(role).verify_slice(frame).is_ok()
    }
}

/// Builds the error for a disagreement about credentials, which no retry resolves.
fn denied(message: &str) -> anyhow::Error {
    io::Error::new(ErrorKind::PermissionDenied, message).into()
}

async fn next_frame(stream: &mut Stream, input: &mut BytesMut) -> Result<BytesMut> {
    let frame = read_frame(stream, input, wire::MAX_GREETING).await?;
    frame.context("connection closed during the proof of the peer secret")
}

impl PeerAuth {
    /// Runs the dialer's side. Returns false if the peer takes no proof, and the caller should connect again without one.
    ///
    /// # Errors
    ///
    /// The connection fails, or the peer does not have the secret that this node requires.
    pub(super) async fn prove(&self, stream: &mut Stream) -> Result<bool> {
        let Some(secret) = self.secret.as_ref().filter(|_| !Tls::protects(stream)) else {
            // A node with users but no secret cannot tell a member from a stranger at its address.
            let is_admitted = self.admits_anyone || Tls::protects(stream);
            return if is_admitted { Ok(true) } else { Err(denied(NO_SECRET)) };
        };

        let mut input = BytesMut::new();
        let dialer = Challenge::new();
        write_frame(stream, &dialer).await?;
        let Some(acceptor) = Challenge::decode(&next_frame(stream, &mut input).await?) else {
            return if self.admits_anyone { Ok(false) } else { Err(denied(NO_SECRET)) };
        };

        let transcript = Transcript { secret, dialer, acceptor };
        write_frame(stream, &transcript.proof(Role::Dialer)).await?;
        if transcript.is_proof(Role::Acceptor, &next_frame(stream, &mut input).await?) {
            return Ok(true);
        }
        if self.admits_anyone { Ok(false) } else { Err(denied(DIFFERENT_SECRETS)) }
    }

    /// Runs the acceptor's side, and returns the peer's handshake. Returns `None` if the peer closes the connection
    /// before that, or is to connect again without a proof. Input that follows the handshake stays in `input`.
    ///
    /// # Errors
    ///
    /// The connection fails, or the peer does not have the secret that this node requires.
    pub(super) async fn admit(
        &self,
        stream: &mut Stream,
        input: &mut BytesMut,
    ) -> Result<Option<BytesMut>> {
        let Some(first) = read_frame(stream, input, wire::MAX_GREETING).await? else {
            return Ok(None);
        };

        let Some((secret, dialer)) = self.secret.as_ref().zip(Challenge::decode(&first)) else {
            if self.admits_anyone || Tls::protects(stream) {
                return Ok(Some(first));
            }
            // Every release prints the text of this refusal, and does not repeat a join after it.
            write_frame(stream, &Welcome::Refused(Refusal::Address(PROOF_REQUIRED.into()))).await?;
            return Err(denied("the peer has proved no secret, and has no certificate"));
        };

        let transcript = Transcript { secret, dialer, acceptor: Challenge::new() };
        write_frame(stream, &transcript.acceptor).await?;
        if !transcript.is_proof(Role::Dialer, &next_frame(stream, input).await?) {
            // An empty proof lets the dialer distinguish this from a broken connection.
            write_frame(stream, &()).await?;
            return if self.admits_anyone { Ok(None) } else { Err(denied(DIFFERENT_SECRETS)) };
        }

        write_frame(stream, &transcript.proof(Role::Acceptor)).await?;
        read_frame(stream, input, wire::MAX_GREETING).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proof_holds_only_for_its_role_its_nonces_and_its_secret() {
        let secrets = ["right", "wrong"].map(|text| Password::new(text).unwrap());
        let challenge = |number| Challenge { magic: MAGIC, nonce: [number, 0] };
        let transcript = |secret: usize, dialer, acceptor| Transcript {
            secret: &secrets[secret],
            dialer: challenge(dialer),
            acceptor: challenge(acceptor),
        };
        let proof = transcript(0, 1, 2).proof(Role::Dialer);

        assert!(transcript(0, 1, 2).is_proof(Role::Dialer, &proof));
        assert!(!transcript(0, 1, 2).is_proof(Role::Acceptor, &proof));
        assert!(!transcript(0, 1, 2).is_proof(Role::Dialer, &[]));
        for other in [transcript(1, 1, 2), transcript(0, 3, 2), transcript(0, 1, 3)] {
            assert!(!other.is_proof(Role::Dialer, &proof));
        }
    }
}
