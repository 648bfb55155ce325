//! The line discipline: the editing of lines, the echo, the keys that send signals, and flow control.

use std::collections::VecDeque;

use libc::{
    ECHO, ECHOCTL, ECHOE, ECHOK, ECHOKE, ECHONL, ICANON, ICRNL, IEXTEN, IGNCR, INLCR, ISIG, ISTRIP,
    IUCLC, IXANY, IXON, NOFLSH, PARMRK, SIGINT, SIGQUIT, SIGTSTP, VEOF, VEOL, VEOL2, VERASE, VINTR,
    VKILL, VLNEXT, VMIN, VQUIT, VREPRINT, VSTART, VSTOP, VSUSP, VTIME, VWERASE, c_int,
};

use super::output::{
    CAPACITY, CASE_DISTANCE, Output, READ_BUFFER_BYTES, is_continuation, is_lowercase, is_uppercase,
};
use crate::abi::{DISABLED_CHARACTER, Termios};

const SIGNAL_KEYS: [(usize, c_int); 3] = [(VINTR, SIGINT), (VQUIT, SIGQUIT), (VSUSP, SIGTSTP)];

/// A byte that the slave can read.
#[derive(Clone, Copy, PartialEq)]
struct Character {
    byte: u8,
    ends_line: bool,
}

/// It ends a read, and is not returned.
const END_OF_FILE: Character = Character { byte: DISABLED_CHARACTER, ends_line: true };

#[derive(Clone, Copy, PartialEq)]
enum Erasure {
    Character,
    Word,
    Line,
}

fn is_in_word(byte: u8) -> bool {
    is_lowercase(byte) || is_uppercase(byte) || byte.is_ascii_digit() || byte == b'_'
}

pub(crate) struct Discipline {
    settings: Termios,
    pub(crate) output: Output,
    /// The bytes from the master for which the discipline has had no space.
    backlog: VecDeque<u8>,
    /// The line that is being edited. It is empty outside canonical mode.
    line: Vec<u8>,
    readable: VecDeque<Character>,
    /// Whether the next byte loses its special meaning.
    is_quoting: bool,
    /// Whether `tcflow` has stopped the output, which no key then starts.
    is_suspended: bool,
    /// The signals of keys, for the foreground group.
    pub(super) signals: Vec<c_int>,
}

impl Discipline {
    pub(super) fn new() -> Self {
        Self {
            settings: Termios::DEFAULT,
            output: Output::default(),
            backlog: VecDeque::new(),
            line: Vec::new(),
            readable: VecDeque::new(),
            is_quoting: false,
            is_suspended: false,
            signals: Vec::new(),
        }
    }

    pub(crate) fn settings(&self) -> Termios {
        self.settings
    }

    fn is_canonical(&self) -> bool {
        self.settings.has_local(ICANON)
    }

    pub(crate) fn set_settings(&mut self, new: Termios) {
        let old = std::mem::replace(&mut self.settings, new);
        if old.has_input(IXON) && !new.has_input(IXON) {
            self.start_output();
        }

        // A change of the mode drops the ends of lines. All that was typed before canonical mode is one line.
        if old.has_local(ICANON) != self.is_canonical() {
            self.is_quoting = false;
            self.release_line();
            for character in &mut self.readable {
                character.ends_line = false;
            }
            if let Some(last) = self.readable.back_mut() {
                last.ends_line = new.has_local(ICANON);
            }
        }
        self.process_backlog();
    }

    /// Stops or starts the output for `tcflow`.
    pub(crate) fn suspend_output(&mut self, is_suspended: bool) {
        if is_suspended {
            self.output.stop();
        } else if self.is_suspended {
            self.output.start();
        }
        self.is_suspended = is_suspended;
    }

    fn start_output(&mut self) {
        if !self.is_suspended {
            self.output.start();
        }
    }

    /// Discards the input that has passed the discipline.
    pub(crate) fn clear_input(&mut self) {
        self.line.clear();
        self.readable.clear();
    }

    pub(crate) fn clear_backlog(&mut self) {
        self.backlog.clear();
    }

    /// Returns the number of bytes that the slave can read without a wait.
    pub(super) fn unread(&self) -> usize {
        self.readable.iter().filter(|character| **character != END_OF_FILE).count()
    }

    /// Returns whether `poll` reports input.
    pub(super) fn is_readable(&self) -> bool {
        let characters = self.settings.characters;
        let awaits_minimum = !self.is_canonical() && characters[VTIME] == 0;
        self.readable.len() >= if awaits_minimum { characters[VMIN].max(1).into() } else { 1 }
    }

    /// Removes the slave's input, up to the end of a line. Returns `None` if there is none, and no bytes at the end of the file.
    pub(super) fn read(&mut self, limit: usize) -> Option<Vec<u8>> {
        self.readable.front()?;

        let mut bytes = Vec::new();
        // The end of the file takes no space in the reader's buffer, so it goes with the bytes before it.
        while let Some(next) =
            self.readable.pop_front_if(|next| bytes.len() < limit || *next == END_OF_FILE)
        {
            bytes.extend((next != END_OF_FILE).then_some(next.byte));
            if next.ends_line {
                break;
            }
        }

        self.process_backlog();
        Some(bytes)
    }

    /// Takes the bytes of the slave that fit, and returns their number.
    pub(super) fn write(&mut self, bytes: &[u8]) -> usize {
        for (count, byte) in bytes.iter().enumerate() {
            if !self.output.has_space() {
                return count;
            }
            self.output.write(&self.settings, *byte);
        }
        bytes.len()
    }

    pub(super) fn has_input_space(&self) -> bool {
        self.backlog.len() < CAPACITY
    }

    /// Takes the bytes of the master that fit, and returns their number.
    pub(super) fn type_bytes(&mut self, bytes: &[u8]) -> usize {
        let count = bytes.len().min(CAPACITY - self.backlog.len());
        self.backlog.extend(&bytes[..count]);
        self.process_backlog();
        count
    }

    /// Processes input until the slave must read. One line that fills the buffer loses its last byte to each further one, so
    /// that it can still be edited and ended.
    fn process_backlog(&mut self) {
        while self.readable.is_empty() || self.readable.len() + self.line.len() < READ_BUFFER_BYTES
        {
            let Some(byte) = self.backlog.pop_front() else { return };
            self.line.truncate(READ_BUFFER_BYTES);
            self.receive(byte);
        }
    }

    fn receive(&mut self, mut byte: u8) {
        let settings = self.settings;
        if settings.has_input(ISTRIP) {
            byte &= 0x7f;
        }
        if settings.has_input(IUCLC) && settings.has_local(IEXTEN) && is_uppercase(byte) {
            byte += CASE_DISTANCE;
        }

        let is_quoted = std::mem::take(&mut self.is_quoting);
        if !is_quoted && (self.control_flow(byte) || self.send_signal(byte)) {
            return;
        }
        if settings.has_input(IXON | IXANY) {
            self.start_output();
        }

        match byte {
            _ if is_quoted => self.insert(byte),
            b'\r' if settings.has_input(IGNCR) => {}
            b'\r' if settings.has_input(ICRNL) && !self.is_canonical() => {
                self.echo_text(b"\n");
                self.store(b'\n');
            }
            b'\r' if settings.has_input(ICRNL) => self.edit(b'\n'),
            b'\n' if settings.has_input(INLCR) => self.edit(b'\r'),
            _ => self.edit(byte),
        }
    }

    /// Returns whether the byte is a key that starts or stops the output.
    fn control_flow(&mut self, byte: u8) -> bool {
        match byte {
            _ if !self.settings.has_input(IXON) => return false,
            _ if self.settings.is_character(VSTART, byte) => self.start_output(),
            _ if self.settings.is_character(VSTOP, byte) => self.output.stop(),
            _ => return false,
        }
        true
    }

    /// Returns whether the byte is a key that sends a signal.
    fn send_signal(&mut self, byte: u8) -> bool {
        let settings = self.settings;
        let key = SIGNAL_KEYS.iter().find(|(index, _)| settings.is_character(*index, byte));
        let Some((_, number)) = key.filter(|_| settings.has_local(ISIG)) else { return false };
        if !self.signals.contains(number) {
            self.signals.push(*number);
        }

        if !settings.has_local(NOFLSH) {
            self.clear_input();
            self.output.discard_unsent();
        }
        if settings.has_input(IXON) {
            self.start_output();
        }
        self.echo(byte);
        true
    }

    fn edit(&mut self, byte: u8) {
        let settings = self.settings;
        let is = |index| settings.is_character(index, byte);
        let is_extension = |index| is(index) && settings.has_local(IEXTEN);

        match byte {
            _ if !self.is_canonical() => self.insert(byte),
            _ if is(VERASE) => self.erase(Erasure::Character),
            _ if is_extension(VWERASE) => self.erase(Erasure::Word),
            _ if is(VKILL) => self.erase_line(byte),
            _ if is_extension(VLNEXT) => {
                self.is_quoting = true;
                if settings.has_local(ECHOCTL) {
                    self.echo_text(b"^\x08");
                }
            }
            _ if is_extension(VREPRINT) && settings.has_local(ECHO) => {
                self.echo(byte);
                self.echo_text(b"\n");
                for byte in &self.line {
                    self.output.echo(&settings, *byte);
                }
            }

            b'\n' => {
                if settings.has_local(ECHO) || settings.has_local(ECHONL) {
                    self.output.write(&settings, byte);
                }
                self.end_line(byte);
            }
            _ if is(VEOF) => self.end_line(END_OF_FILE.byte),
            _ if is(VEOL) || is_extension(VEOL2) => {
                self.echo_in_line(byte);
                self.end_line(byte);
            }
            _ => self.insert(byte),
        }
    }

    fn insert(&mut self, byte: u8) {
        self.echo_in_line(byte);

        // This byte would otherwise mark an error of parity.
        if byte == 0xff && self.settings.has_input(PARMRK) {
            self.store(byte);
        }
        self.store(byte);
    }

    fn store(&mut self, byte: u8) {
        if self.is_canonical() {
            self.line.push(byte);
        } else {
            self.readable.push_back(Character { byte, ends_line: false });
        }
    }

    fn release_line(&mut self) {
        self.readable.extend(self.line.drain(..).map(|byte| Character { byte, ends_line: false }));
    }

    fn end_line(&mut self, byte: u8) {
        self.release_line();
        self.readable.push_back(Character { byte, ends_line: true });
    }

    fn erase_line(&mut self, key: u8) {
        if self.line.is_empty() || self.settings.has_local(ECHO | ECHOE | ECHOK | ECHOKE) {
            return self.erase(Erasure::Line);
        }

        self.line.clear();
        self.echo(key);
        if self.settings.has_local(ECHOK) {
            self.echo_text(b"\n");
        }
    }

    fn erase(&mut self, erasure: Erasure) {
        let settings = self.settings;
        let mut has_met_word = false;

        while let Some(start) =
            self.line.iter().rposition(|byte| !is_continuation(&settings, *byte))
        {
            let byte = self.line[start];
            if erasure == Erasure::Word && has_met_word && !is_in_word(byte) {
                return;
            }
            has_met_word |= is_in_word(byte);
            self.line.truncate(start);

            if erasure == Erasure::Character && !settings.has_local(ECHOE) {
                self.echo(settings.characters[VERASE]);
            } else if settings.has_local(ECHO) {
                self.output.erase(&settings, byte, &self.line);
            }
            if erasure == Erasure::Character {
                return;
            }
        }
    }

    fn echo(&mut self, byte: u8) {
        if self.settings.has_local(ECHO) {
            self.output.echo(&self.settings, byte);
        }
    }

    fn echo_in_line(&mut self, byte: u8) {
        if self.settings.has_local(ECHO) && self.line.is_empty() {
            self.output.begin_line();
        }
        self.echo(byte);
    }

    /// Echoes bytes whose control characters must have their effect.
    fn echo_text(&mut self, text: &[u8]) {
        for byte in text.iter().filter(|_| self.settings.has_local(ECHO)) {
            self.output.write(&self.settings, *byte);
        }
    }
}
