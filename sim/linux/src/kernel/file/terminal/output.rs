//! The bytes on their way to the master of a pseudo-terminal: the slave's output, and the echo.

use std::collections::VecDeque;

use libc::{ECHOCTL, IUTF8, OCRNL, OLCUC, ONLCR, ONLRET, ONOCR, OPOST, XTABS};

use crate::abi::Termios;

/// The bytes that a reader has within reach, as in Linux's line discipline.
pub(super) const READ_BUFFER_BYTES: usize = 4_095;
/// The bytes that can wait in each direction. Versions of Linux take 12 to 68 KiB, so no correct program needs more.
pub(super) const CAPACITY: usize = 68 << 10;
const TAB_COLUMNS: usize = 8;
const BACKSPACE: u8 = 8;

/// Returns whether a byte continues a character, and so takes no column.
pub(super) fn is_continuation(settings: &Termios, byte: u8) -> bool {
    settings.has_input(IUTF8) && byte & 0xc0 == 0x80
}

/// The distance between the two cases of a letter.
pub(super) const CASE_DISTANCE: u8 = b'a' - b'A';

/// Linux takes each byte for a character of Latin-1, even the first bytes of UTF-8.
pub(super) fn is_uppercase(byte: u8) -> bool {
    matches!(byte, b'A'..=b'Z' | 0xc0..=0xd6 | 0xd8..=0xde)
}

pub(super) fn is_lowercase(byte: u8) -> bool {
    matches!(byte, b'a'..=b'z' | 0xdf..=0xf6 | 0xf8..)
}

#[derive(Default)]
pub(crate) struct Output {
    bytes: VecDeque<u8>,
    /// While output is stopped, the number of bytes from before that. The echo waits behind them.
    stopped_at: Option<usize>,
    column: usize,
    /// The column in which the line that is being edited begins.
    line_column: usize,
}

impl Output {
    pub(super) fn unread(&self) -> usize {
        self.stopped_at.unwrap_or(self.bytes.len()).min(READ_BUFFER_BYTES)
    }

    pub(super) fn has_space(&self) -> bool {
        self.stopped_at.is_none() && self.bytes.len() < CAPACITY
    }

    pub(super) fn take(&mut self, limit: usize) -> Vec<u8> {
        let count = limit.min(self.unread());
        self.stopped_at = self.stopped_at.map(|length| length - count);
        self.bytes.drain(..count).collect()
    }

    pub(super) fn stop(&mut self) {
        self.stopped_at.get_or_insert(self.bytes.len());
    }

    pub(super) fn start(&mut self) {
        self.stopped_at = None;
    }

    /// Discards all that the master has not read.
    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.stopped_at = self.stopped_at.and(Some(0));
    }

    /// Discards what has not reached the master's own buffer.
    pub(crate) fn discard_unsent(&mut self) {
        self.bytes.truncate(self.unread());
        self.stopped_at = self.stopped_at.and(Some(self.bytes.len()));
    }

    /// Adds a byte as it is. A full buffer loses the echo, as on Linux.
    pub(crate) fn push(&mut self, byte: u8) {
        // A byte of the slave that was accepted must fit, even if it has become several.
        if self.bytes.len() < CAPACITY + TAB_COLUMNS {
            self.bytes.push_back(byte);
        }
    }

    /// Adds a byte, translated as the settings demand.
    pub(super) fn write(&mut self, settings: &Termios, byte: u8) {
        if !settings.has_output(OPOST) {
            return self.push(byte);
        }

        match byte {
            b'\n' => self.write_newline(settings),
            b'\r' => self.write_return(settings),
            b'\t' => {
                let width = TAB_COLUMNS - self.column % TAB_COLUMNS;
                self.column += width;
                let text = if settings.has_output(XTABS) { &b"        "[..width] } else { b"\t" };
                for byte in text {
                    self.push(*byte);
                }
            }
            BACKSPACE => self.move_back(),
            _ if byte.is_ascii_control() || is_continuation(settings, byte) => self.push(byte),
            _ => {
                let is_raised = settings.has_output(OLCUC) && is_lowercase(byte);
                self.column += 1;
                self.push(if is_raised { byte - CASE_DISTANCE } else { byte });
            }
        }
    }

    fn write_newline(&mut self, settings: &Termios) {
        if settings.has_output(ONLCR) {
            self.push(b'\r');
        }
        if settings.has_output(ONLCR) || settings.has_output(ONLRET) {
            self.column = 0;
        }

        self.begin_line();
        self.push(b'\n');
    }

    fn write_return(&mut self, settings: &Termios) {
        if settings.has_output(ONOCR) && self.column == 0 {
            return;
        }

        let becomes_newline = settings.has_output(OCRNL);
        if !becomes_newline || settings.has_output(ONLRET) {
            self.column = 0;
            self.begin_line();
        }
        self.push(if becomes_newline { b'\n' } else { b'\r' });
    }

    fn move_back(&mut self) {
        self.column = self.column.saturating_sub(1);
        self.push(BACKSPACE);
    }

    pub(super) fn begin_line(&mut self) {
        self.line_column = self.column;
    }

    /// Shows a typed byte. A control character may appear as `^C` does.
    pub(super) fn echo(&mut self, settings: &Termios, byte: u8) {
        if settings.has_local(ECHOCTL) && byte.is_ascii_control() && byte != b'\t' {
            self.push(b'^');
            self.push(byte ^ 0x40);
            self.column += 2;
        } else {
            self.write(settings, byte);
        }
    }

    /// Removes the echo of a character from the screen. `before` is the part of its line that stays.
    pub(super) fn erase(&mut self, settings: &Termios, byte: u8, before: &[u8]) {
        let width = |byte: &u8| match *byte {
            byte if byte.is_ascii_control() => 2 * usize::from(settings.has_local(ECHOCTL)),
            byte => usize::from(!is_continuation(settings, byte)),
        };
        if byte != b'\t' {
            for byte in [BACKSPACE, b' ', BACKSPACE].repeat(width(&byte)) {
                self.write(settings, byte);
            }
            return;
        }

        // The width of a tab follows from its distance to the previous one, or to the margin.
        let previous = before.iter().rposition(|byte| *byte == b'\t');
        let (start, text) =
            previous.map_or((self.line_column, before), |index| (0, &before[index + 1..]));
        let column = start + text.iter().map(width).sum::<usize>();
        for _ in column % TAB_COLUMNS..TAB_COLUMNS {
            self.move_back();
        }
    }
}
