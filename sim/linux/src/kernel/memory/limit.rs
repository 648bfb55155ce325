//! The limit on the memory of a node, in the words of its user.

use crate::{
    platform::MemoryLimit,
    supervision::{Launch, Mode, resources::remedy},
};

pub(crate) fn memory_limit(launch: &Launch) -> MemoryLimit {
    let is_command = matches!(launch.mode, Mode::Command(_));
    let subject = if is_command {
        "the command".into()
    } else {
        format!("the program of {}", launch.hosts[launch.node as usize - 1])
    };
    let bytes = launch.resources.max_memory_bytes();
    MemoryLimit { bytes, subject, remedy: remedy("memory", is_command) }
}
