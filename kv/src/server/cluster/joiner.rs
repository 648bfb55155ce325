//! The joiner's side of the [join protocol](super::join): sends requests to members until one admits this process.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Result, anyhow};
use bytes::BytesMut;
use tokio::time::{sleep, timeout};
use tracing::warn;

use super::{
    handshake,
    join::{Candidate, DECISION_TIMEOUT, RETRY_INTERVAL},
};
use crate::{
    core::ring::Ring,
    server::{
        config::{fatal::FatalError, ring_settings::RingSettings},
        net::{
            dial,
            framing::{HANDSHAKE_TIMEOUT, is_auth_rejection, read_frame, send},
            peer_auth::PeerAuth,
        },
        platform::JoinSet,
        state::ProcessState,
    },
    wire::{self, Join, Refusal, Welcome},
};

/// The failure of a join request.
#[derive(Debug)]
pub enum JoinError {
    /// A final rejection: every member would reply the same.
    Refused(anyhow::Error),
    /// The process is not a node, belongs to another cluster or protocol version, or disagrees about TLS or the
    /// secret. It is not contacted again.
    Incompatible(anyhow::Error),
    /// A transient failure: retry with this member or another.
    Other(anyhow::Error),
}

impl<E: Into<anyhow::Error>> From<E> for JoinError {
    fn from(error: E) -> Self {
        match error.into() {
            error if is_auth_rejection(&error) => JoinError::Incompatible(error),
            error => JoinError::Other(error),
        }
    }
}

/// Sends join requests to all `members` concurrently, and retries until one returns a ring with this process in it.
///
/// # Errors
///
/// A member rejects the join permanently, or no address belongs to a compatible node.
pub async fn join_any(
    process: &Arc<ProcessState>,
    candidate: &Candidate,
    members: &[String],
) -> Result<Arc<Ring>> {
    let mut attempts = JoinSet::new();
    for member in members.iter().filter(|member| **member != candidate.join.address) {
        attempts.spawn(join_with_retries(process.clone(), candidate.clone(), member.clone()));
    }

    let mut last_error =
        anyhow!("--join lists only this process; pass the --peer address of a member");
    while let Some(result) = attempts.join_next().await {
        match result? {
            Ok(ring) => return Ok(ring),
            Err(JoinError::Refused(error)) => return Err(error),
            // Something else may be listening at an old member's address by now.
            Err(JoinError::Incompatible(error) | JoinError::Other(error)) => {
                warn!(error = format!("{error:#}"), "failed to join; skipping this address");
                last_error = error;
            }
        }
    }
    Err(last_error)
}

/// Repeats the request to one member until the join succeeds, or fails in a way that a retry cannot fix.
async fn join_with_retries(
    process: Arc<ProcessState>,
    candidate: Candidate,
    member: String,
) -> Result<Arc<Ring>, JoinError> {
    let mut last_error = String::new();
    loop {
        let error = match request_join(&process, &candidate, &member).await {
            Ok(Some(ring)) => return Ok(ring),
            Ok(None) => {
                "the join is not decided yet: another membership change is in progress, or too few members are up; \
                 run `orrery ring` at a member for details"
                    .to_string()
            }
            Err(JoinError::Other(error)) => format!("{error:#}"),
            Err(failed) => return Err(failed),
        };

        // Log each error once.
        if last_error != error {
            warn!(member = %member, error = error, "failed to join; retrying");
            last_error = error;
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Requests a join from one member. Returns `None` if the join is not decided yet.
pub async fn request_join(
    process: &ProcessState,
    candidate: &Candidate,
    member: &str,
) -> Result<Option<Arc<Ring>>, JoinError> {
    let auth = process.security.peer_auth();
    let mut reply =
        exchange(&auth, candidate, handshake::newest(), process.expected, member).await?;

    if let Welcome::Refused(refusal) = &reply
        && let Some(offered) = handshake::fallback(handshake::newest(), refusal)
    {
        reply = exchange(&auth, candidate, offered, process.expected, member).await?;
    }

    match reply {
        Welcome::Member(ring) => Ok(Some(ring)),
        Welcome::Accepted(_) | Welcome::Wait => Ok(None),
        Welcome::Refused(refusal) => Err(rejection(&candidate.join, member, &refusal)),
    }
}

/// Sends one join request in peer protocol `version`, and returns the member's last reply.
///
/// A member normally replies twice: with `Accepted` at once, and later with the outcome.
async fn exchange(
    auth: &PeerAuth,
    Candidate { join, profile }: &Candidate,
    version: u16,
    expected: RingSettings,
    member: &str,
) -> Result<Welcome, JoinError> {
    let mut stream = match dial::connect_peer(auth, member, member).await {
        Err(error) if error.is::<wire::WireError>() => return Err(not_a_peer_port(member)),
        connected => connected?,
    };
    let mut out = Vec::new();
    handshake::encode_join(version, join.clone(), expected, profile, &mut out);
    send(&mut stream, &out).await?;

    let mut buffer = BytesMut::new();
    let mut reply_timeout = HANDSHAKE_TIMEOUT;
    let mut is_first_wait = true;
    loop {
        let next_frame = read_frame(&mut stream, &mut buffer, wire::MAX_FRAME);
        let Ok(received) = timeout(reply_timeout, next_frame).await else {
            if !is_first_wait {
                return Err(JoinError::Other(anyhow!("join request timed out")));
            }

            // This may be a client port, which waits for the end of a line. Send one, so that its reply reveals
            // the mistake, and wait about as long again.
            is_first_wait = false;
            reply_timeout = HANDSHAKE_TIMEOUT - Duration::from_millis(1);
            send(&mut stream, b"\r\nPING\r\n").await?;
            continue;
        };

        let frame = match received {
            Ok(Some(frame)) => frame,
            Ok(None) => return Err(JoinError::Other(anyhow!("connection closed by the member"))),
            Err(error) if error.is::<wire::WireError>() => return Err(not_a_peer_port(member)),
            Err(error) => return Err(error.into()),
        };

        let reply: Welcome = wire::decode(&frame).map_err(|_| not_a_peer_port(member))?;
        match reply {
            // The member has the request, and is proposing the change.
            Welcome::Accepted(_) => {
                is_first_wait = false;
                reply_timeout = final_reply_timeout(join);
            }
            Welcome::Member(_) | Welcome::Wait | Welcome::Refused(_) => return Ok(reply),
        }
    }
}

/// Returns how long a member may take to check and decide a request that it has acknowledged.
fn final_reply_timeout(join: &Join) -> Duration {
    // Before it decides, the member resolves our name twice and the names of its peers once.
    let is_name = join.address.parse::<SocketAddr>().is_err();
    let lookups = if is_name { 3 * dial::RESOLVE_TIMEOUT } else { Duration::ZERO };

    // It also connects to us, and its reply has to arrive.
    DECISION_TIMEOUT + 2 * HANDSHAKE_TIMEOUT + lookups
}

/// Builds the error for an address that does not speak the peer protocol.
fn not_a_peer_port(member: &str) -> JoinError {
    JoinError::Incompatible(anyhow!(
        "{member} is not a peer port: --join takes the --peer addresses of members, not their client \
         addresses (`orrery ring` lists both; by default the peer port is the client port plus 10000)"
    ))
}

/// Converts a member's rejection of a join into an error.
fn rejection(join: &Join, member: &str, refusal: &Refusal) -> JoinError {
    let rejected = format!("{member} rejected the join");
    match refusal {
        Refusal::Cluster(theirs) => {
            let ours = join.cluster.map(|ours| ours.to_string()).unwrap_or_default();
            JoinError::Incompatible(anyhow!(
                "{member} belongs to cluster {theirs}, but this data directory belongs to cluster {ours}; to join \
                 that cluster, use an empty directory (--data)"
            ))
        }
        Refusal::Protocol(_) => JoinError::Incompatible(anyhow!("{rejected}: {refusal}")),
        Refusal::GivenUp => {
            JoinError::Refused(anyhow!(FatalError::JoinCancelled).context(rejected))
        }
        _ if refusal.is_final() => JoinError::Refused(anyhow!("{rejected}: {refusal}")),
        _ => JoinError::Other(anyhow!("{refusal}")),
    }
}
