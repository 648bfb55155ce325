//! The division of what a node's processes write for Antithesis's SDKs into messages.

use std::rc::Rc;

use litemap::LiteMap;

use crate::abi::Id;

pub(crate) const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// The number of bytes at the start of a message in which its key is.
const KEY_BYTES: usize = 32;

/// Returns whether some bytes begin with an assertion, or with the message that an SDK writes first.
pub(crate) fn begins_with_message(bytes: &[u8]) -> bool {
    let Some(rest) = bytes[..bytes.len().min(KEY_BYTES)].strip_prefix(b"{") else { return false };
    let key = rest.trim_ascii_start();
    key.starts_with(b"\"antithesis_assert\"") || key.starts_with(b"\"antithesis_sdk\"")
}

/// The start of a message, with the position in its JSON.
#[derive(Default)]
struct PartialMessage {
    bytes: Vec<u8>,
    open_braces: usize,
    is_in_string: bool,
    is_escaped: bool,
}

impl PartialMessage {
    /// Adds a byte, and returns whether it is the last. A complete object counts at once, because its line break may never follow.
    fn push(&mut self, byte: u8) -> bool {
        if self.bytes.is_empty() && byte.is_ascii_whitespace() {
            return false;
        }
        self.bytes.push(byte);

        let is_escaped = std::mem::take(&mut self.is_escaped);
        match byte {
            b'\n' => return true,
            _ if is_escaped => {}
            b'"' => self.is_in_string = !self.is_in_string,
            _ if self.is_in_string => self.is_escaped = byte == b'\\',
            b'{' => self.open_braces += 1,
            b'}' if self.open_braces <= 1 => return true,
            b'}' => self.open_braces -= 1,
            _ => {}
        }
        false
    }
}

/// The mark of an open file to which nothing has been written.
pub(crate) type Unwritten = Rc<()>;

#[derive(Default)]
pub(crate) struct SdkMessages {
    /// The message that each process is writing. Some need several calls for one, and a script opens the file for each.
    partial: LiteMap<Id, PartialMessage>,
    unwritten: Unwritten,
}

impl SdkMessages {
    /// Returns the mark that a file holds from its opening until its first write.
    pub(crate) fn mark_unwritten(&self) -> Unwritten {
        self.unwritten.clone()
    }

    /// Adds a write, and returns the messages that it completes, or `None` if one is too long.
    pub(crate) fn extend(&mut self, process: Id, bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
        let mut message = self.partial.remove(&process).unwrap_or_default();
        let mut complete = Vec::new();
        for byte in bytes {
            if message.push(*byte) {
                complete.push(std::mem::take(&mut message).bytes);
            } else if message.bytes.len() > MAX_MESSAGE_BYTES {
                return None;
            }
        }

        if !message.bytes.is_empty() {
            self.partial.insert(process, message);
        }
        Some(complete)
    }

    /// Removes the message that a process has begun, if there is one.
    pub(crate) fn take_partial(&mut self, process: Id) -> Option<Vec<u8>> {
        self.partial.remove(&process).map(|message| message.bytes)
    }

    /// Returns whether a process shows a sign of a buffer: it has written nothing to its open file, or only a part of a message.
    pub(crate) fn may_be_buffered(&self) -> bool {
        !self.partial.is_empty() || Rc::strong_count(&self.unwritten) > 1
    }
}
