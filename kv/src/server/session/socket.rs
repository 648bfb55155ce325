//! What a session waits for.

use std::{
    future::poll_fn,
    io,
    task::Poll,
    time::{Duration, Instant},
};

use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::timeout,
};

use crate::{
    core::{env::Reply, record::Record},
    node::io::delivery::Answers,
    server::state::client_memory::Share,
};

/// What a read of the socket brings, in bytes: very little at first, for there may be many connections that say hardly
/// anything.
pub const FIRST_READ: usize = 64;
pub const SMALL_READ: usize = 4 * 1024;
const MIDDLE_READ: usize = 16 * 1024;
pub const LARGE_READ: usize = 64 * 1024;

/// What the next read may bring, after one that brought so much of what was wanted: a little more than that.
pub fn next_read(wanted: usize, came: usize) -> usize {
    if wanted == FIRST_READ && came < wanted {
        return FIRST_READ;
    }
    let sizes = [SMALL_READ, MIDDLE_READ, LARGE_READ];
    sizes.into_iter().find(|size| came < *size).unwrap_or(LARGE_READ)
}

/// What is read at a time of what nobody wants, in bytes.
const READ: usize = 64 * 1024;

/// Waits for answers, if a node serves the connection. False: it is to end.
pub async fn answers(answers: Option<&Answers>, taken: &mut Vec<(u32, Reply)>) -> bool {
    poll_fn(|cx| match answers {
        Some(answers) => answers.poll_take(cx, taken),
        None => Poll::Pending,
    })
    .await
}

/// The bytes of the value that an answer has.
pub fn bytes_of(reply: &Reply) -> usize {
    match reply {
        Reply::Found(Some(Record { value: Some(value), .. })) => value.as_bytes().len(),
        Reply::Found(_) | Reply::Written(_) | Reply::Listed(..) | Reply::Failed(_) => 0,
    }
}

/// Done at this time; never, where there is none.
pub async fn until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep(due.saturating_duration_since(Instant::now())).await,
        None => std::future::pending().await,
    }
}

/// Done after so long; never, where there is no limit.
pub async fn silence(limit: Option<Duration>) {
    match limit {
        Some(limit) => tokio::time::sleep(limit).await,
        None => std::future::pending().await,
    }
}

/// While a client does not take its answers: done when there is room for what it sends, or when its connection has to end. One
/// that is to end soon has some time to take them.
pub async fn room_or_end(memory: &mut Share, is_over: bool) {
    const GRACE: Duration = Duration::from_secs(1);
    memory.room_or_end(is_over).await;
    if memory.has_to_end_soon() && !memory.has_to_end() {
        let has_to_end = async {
            while !memory.has_to_end() {
                memory.end().await;
            }
        };
        tokio::select! {
            biased;
            () = has_to_end => {}
            () = tokio::time::sleep(GRACE) => {}
        }
    }
}

/// Closes a connection so that the last answer arrives: while input is on its way, closing at once
/// would reset the connection, and the client would not see why.
pub async fn linger(io: &mut (impl AsyncRead + AsyncWrite + Unpin)) -> io::Result<()> {
    const MOST: usize = 16 * 1024 * 1024;
    // Idle clients keep their end open: nobody waits for them for long.
    const QUIET: Duration = Duration::from_millis(300);
    io.shutdown().await?;
    let discard = async {
        let (mut buffer, mut total) = (vec![0; READ], 0);
        while total < MOST {
            match timeout(QUIET, io.read(&mut buffer)).await {
                Err(_) | Ok(Ok(0) | Err(_)) => return,
                Ok(Ok(size)) => total += size,
            }
        }
    };
    // Whoever keeps sending is cut off: there is nothing to add.
    let _ = timeout(Duration::from_secs(2), discard).await;
    Ok(())
}
