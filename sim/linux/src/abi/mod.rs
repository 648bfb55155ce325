//! The binary interface of Linux on x86-64, as types: the arguments of calls, their flags and their structures.
//!
//! Numbers come from `syscalls` and `libc`, and flags from `nix`. The structures are declared here, because those of
//! `libc` cannot be converted to bytes without unsafe code. `layouts` compares the two.

mod argument;
mod control;
mod core_file;
mod error;
mod file;
mod flags;
mod inotify;
mod ipc;
mod layouts;
mod machine;
mod netlink;
mod process;
mod signal;
mod socket;
mod terminal;
mod time;

pub(crate) use sim_image::text::path::{is_utf8_path, path_bytes, path_text};

pub(crate) use self::{
    argument::*, control::*, core_file::*, error::*, file::*, flags::*, inotify::*, ipc::*,
    machine::*, netlink::*, process::*, signal::*, socket::*, terminal::*, time::*,
};
