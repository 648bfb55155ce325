//! The peer port of a process that is not in a ring yet. Members connect to check that it is reachable, founders probe it,
//! and other new processes may try to join through it.

use std::{convert::Infallible, time::Duration};

use tokio::time::{sleep, timeout};

use crate::{
    core::ring::ClusterId,
    server::{
        cluster::handshake::{self, Request},
        net::{
            accept::accept_peer,
            framing::{HANDSHAKE_TIMEOUT, write_frame},
            peer_auth::PeerAuth,
        },
        platform::{JoinSet, TcpListener, TcpStream},
        state::security::Security,
    },
    wire::{Refusal, Welcome},
};

/// Maximum number of handshakes being answered at a time.
const MAX_REJECTED_HANDSHAKES: usize = 16;

/// Answers all handshakes. `forming` is the cluster that this process waits to form, if it is a founder.
pub async fn answer_peers(
    security: &Security,
    peers: &TcpListener,
    forming: Option<ClusterId>,
) -> Infallible {
    let mut handshakes = JoinSet::new();
    loop {
        tokio::select! {
            biased;
            Some(_) = handshakes.join_next() => {}
            accepted = peers.accept() => match accepted {
                Ok((stream, _)) if handshakes.len() < MAX_REJECTED_HANDSHAKES => {
                    handshakes.spawn(answer_peer(security.peer_auth(), stream, forming));
                }
                // Too many at once: close it without a reply.
                Ok(_) => {}
                // Back off, so that a lasting error does not make this loop spin.
                Err(_) => sleep(Duration::from_millis(100)).await,
            }
        }
    }
}

/// Reads one handshake, and replies that this process is not a member. Another founder learns whether both form the same
/// cluster.
async fn answer_peer(auth: PeerAuth, socket: TcpStream, forming: Option<ClusterId>) {
    let Ok(Some(mut peer)) = accept_peer(&auth, socket).await else { return };
    let request = handshake::decode_greeting(&peer.request);

    let reply = match (request, forming) {
        (Ok(Request::Form(theirs)), Some(ours)) if theirs == ours => Welcome::Wait,
        (Ok(Request::Form(_)), Some(ours)) => Welcome::Refused(Refusal::Cluster(ours)),
        _ => Welcome::Refused(Refusal::NotAMember),
    };
    let _ = timeout(HANDSHAKE_TIMEOUT, write_frame(&mut peer.stream, &reply)).await;
}
