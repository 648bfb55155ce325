//! The masks and the records of inotify.

use libc::{
    IN_ACCESS, IN_ATTRIB, IN_CLOSE_NOWRITE, IN_CLOSE_WRITE, IN_CREATE, IN_DELETE, IN_DELETE_SELF,
    IN_DONT_FOLLOW, IN_EXCL_UNLINK, IN_IGNORED, IN_ISDIR, IN_MASK_ADD, IN_MASK_CREATE, IN_MODIFY,
    IN_MOVE_SELF, IN_MOVED_FROM, IN_MOVED_TO, IN_ONESHOT, IN_ONLYDIR, IN_OPEN, IN_Q_OVERFLOW,
    IN_UNMOUNT, c_int,
};
use zerocopy::{FromBytes, Immutable, IntoBytes};

use super::argument::Argument;

/// The maximum numbers of a node's instances and watches, and of the events that wait in one instance. Linux derives
/// that of watches from the machine's memory. The others are its defaults.
pub(crate) const MAX_INOTIFY_INSTANCES: usize = 128;
pub(crate) const MAX_INOTIFY_WATCHES: usize = 65_536;
pub(crate) const MAX_INOTIFY_EVENTS: usize = 16_384;

bitflags::bitflags! {
    /// The mask of a watch or of an event. That of `nix` omits some options.
    #[derive(Clone, Copy, PartialEq)]
    pub(crate) struct InotifyMask: u32 {
        const ACCESS = IN_ACCESS;
        const MODIFY = IN_MODIFY;
        const ATTRIB = IN_ATTRIB;
        const CLOSE_WRITE = IN_CLOSE_WRITE;
        const CLOSE_NOWRITE = IN_CLOSE_NOWRITE;
        const OPEN = IN_OPEN;
        const MOVED_FROM = IN_MOVED_FROM;
        const MOVED_TO = IN_MOVED_TO;
        const CREATE = IN_CREATE;
        const DELETE = IN_DELETE;
        const DELETE_SELF = IN_DELETE_SELF;
        const MOVE_SELF = IN_MOVE_SELF;

        // An event has these whether or not its watch asks for them.
        const UNMOUNT = IN_UNMOUNT;
        const Q_OVERFLOW = IN_Q_OVERFLOW;
        const IGNORED = IN_IGNORED;
        const ISDIR = IN_ISDIR;

        // The options of a watch.
        const ONLYDIR = IN_ONLYDIR;
        const DONT_FOLLOW = IN_DONT_FOLLOW;
        const EXCL_UNLINK = IN_EXCL_UNLINK;
        const MASK_CREATE = IN_MASK_CREATE;
        const MASK_ADD = IN_MASK_ADD;
        const ONESHOT = IN_ONESHOT;
    }
}

impl Argument for InotifyMask {
    fn from_register(register: u64) -> Self {
        Self::from_bits_retain(Argument::from_register(register))
    }
}

/// An `inotify_event` without its name.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
pub(crate) struct InotifyHeader {
    pub(crate) watch: c_int,
    pub(crate) mask: u32,
    pub(crate) cookie: u32,
    pub(crate) name_bytes: u32,
}
