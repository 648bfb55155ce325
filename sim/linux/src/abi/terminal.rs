//! The structures of terminals.

use libc::{
    B38400, CREAD, CS8, ECHO, ECHOCTL, ECHOE, ECHOK, ECHOKE, ICANON, ICRNL, IEXTEN, ISIG, IXON,
    ONLCR, OPOST, tcflag_t,
};
use zerocopy::{FromBytes, Immutable, IntoBytes};

/// The value of a control character that is turned off.
pub(crate) const DISABLED_CHARACTER: u8 = 0;

/// The kernel's `termios`, which is shorter than that of the C library.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Termios {
    pub(crate) input: tcflag_t,
    pub(crate) output: tcflag_t,
    pub(crate) control: tcflag_t,
    pub(crate) local: tcflag_t,
    pub(crate) discipline: u8,
    pub(crate) characters: [u8; 19],
}

impl Termios {
    /// The settings of a new pseudo-terminal.
    pub(crate) const DEFAULT: Self = Self {
        input: ICRNL | IXON,
        output: OPOST | ONLCR,
        control: B38400 | CS8 | CREAD,
        local: ISIG | ICANON | ECHO | ECHOE | ECHOK | ECHOCTL | ECHOKE | IEXTEN,
        discipline: 0,
        characters: *b"\x03\x1c\x7f\x15\x04\0\x01\0\x11\x13\x1a\0\x12\x0f\x17\x16\0\0\0",
    };

    pub(crate) fn has_input(&self, flags: tcflag_t) -> bool {
        self.input & flags == flags
    }

    pub(crate) fn has_output(&self, flags: tcflag_t) -> bool {
        self.output & flags == flags
    }

    pub(crate) fn has_local(&self, flags: tcflag_t) -> bool {
        self.local & flags == flags
    }

    /// Returns whether a byte is the control character with an index such as `VERASE`.
    pub(crate) fn is_character(&self, index: usize, byte: u8) -> bool {
        byte != DISABLED_CHARACTER && self.characters[index] == byte
    }
}

/// A `termios2`, which adds the input and the output speed as numbers.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct Termios2 {
    pub(crate) settings: Termios,
    pub(crate) speeds: [u32; 2],
}

#[derive(Clone, Copy, Default, PartialEq, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct WindowSize {
    pub(crate) rows: u16,
    pub(crate) columns: u16,
    pub(crate) pixels: [u16; 2],
}
