//! Session output: writes replies, and keeps reading commands meanwhile.

use std::{
    future::poll_fn,
    io,
    pin::Pin,
    task::{Poll, ready},
    time::Instant,
};

use bytes::BytesMut;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{
    Session,
    socket::{LARGE_READ, answers, room_or_end},
};

/// Bytes per read while a write is blocked.
const AT_A_TIME: usize = 16 * 1024;

/// The result of one socket operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Moved {
    /// This many bytes were written.
    Sent(usize),
    /// This many bytes were read. Zero means end of input.
    Came(usize),
}

impl Session {
    /// Waits until total client memory is within its budget. Returns false if the connection must close.
    pub(super) async fn has_room(&mut self) -> bool {
        if !self.memory.is_over() {
            return true;
        }
        let since = Instant::now();
        self.memory.room().await;
        self.awaited.pause(since.elapsed());
        !self.memory.has_to_end()
    }

    /// Writes the buffered replies. Returns false if the connection must close before the client has read them.
    pub(super) async fn send_output(
        &mut self,
        io: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> io::Result<bool> {
        let mut sent = 0;
        while sent < self.output.len() {
            self.memory.set_sending(true);
            let is_over = self.memory.is_over();
            // Stop reading from a killed client, which could otherwise stay connected by sending without reading.
            let is_killed = self.memory.has_to_end_ever();
            let may_read = !is_over && !self.ends && !self.input_ended && !is_killed;
            let input = may_read.then_some(&mut self.input);
            // Replies that arrive meanwhile count toward this client's memory. They go into a separate vector, because
            // polling with a non-empty one always returns at once.
            let mut came = Vec::new();
            let answers = answers(self.desk.as_ref().map(|desk| &*desk.answers), &mut came);
            let moved = tokio::select! {
                biased;
                moved = exchange(io, &self.output[sent..], input) => moved?,
                open = answers, if !self.ends => {
                    self.ends |= !open;
                    self.taken.append(&mut came);
                    self.memory.holds(self.held());
                    continue;
                }
                () = room_or_end(&mut self.memory, is_over) => match self.memory.has_to_end_ever() {
                    true => break,
                    false => continue,
                }
            };
            match moved {
                Moved::Sent(size) => sent += size,
                Moved::Came(size) => {
                    self.input_ended = size == 0;
                    self.input_capacity = self.input_capacity.max(self.input.capacity());
                    self.memory.holds(self.held());
                }
            }
        }
        self.memory.set_sending(false);
        // A request to close may have arrived meanwhile, and is signaled only once.
        self.ends |= self.memory.has_to_end_soon();
        let is_sent = sent == self.output.len();
        self.output.clear();
        self.output.shrink_to(LARGE_READ);
        Ok(is_sent)
    }
}

/// Writes some of `output`. While the write is blocked, reads into `input`, if given: many clients send an entire
/// pipeline before they read the first reply.
async fn exchange(
    io: &mut (impl AsyncRead + AsyncWrite + Unpin),
    output: &[u8],
    mut input: Option<&mut BytesMut>,
) -> io::Result<Moved> {
    poll_fn(|cx| {
        match Pin::new(&mut *io).poll_write(cx, output) {
            Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
            Poll::Ready(sent) => return Poll::Ready(sent.map(Moved::Sent)),
            Poll::Pending => {}
        }
        let Some(input) = &mut input else { return Poll::Pending };
        let mut bytes = [0; AT_A_TIME];
        let mut bytes = ReadBuf::new(&mut bytes);
        ready!(Pin::new(&mut *io).poll_read(cx, &mut bytes))?;
        input.extend_from_slice(bytes.filled());
        Poll::Ready(Ok(Moved::Came(bytes.filled().len())))
    })
    .await
}
