//! The items of the public module [`guest`](crate::guest).

mod lone_machine;
mod machine;
mod network;
mod node;

pub use sim_engine::{
    disk::{
        base::{BaseInode, BaseTree},
        inode::Inode,
        status::{InodeKind, InodeStatus, InodeTimes, Owner},
        volume::Volume,
    },
    platform::{
        debugger::DebugSession,
        exports::Exports,
        fs::path::ROOT,
        prefix_cache::PrefixCache,
        tcp::{
            capture::{CaptureFormat, CapturedPacket, Endpoint, PacketKind},
            header::IpHeader,
            options::{Keepalive, StreamOptions},
        },
    },
    record::{
        cpu_time::{CpuAccount, Phase},
        host_reads::HostReads,
        wait_loops::WaitLoops,
    },
};

pub use self::{
    lone_machine::LoneMachine,
    machine::Machine,
    network::{Datagram, Listener, Network, Stream, StreamState, UdpSocket},
    node::{Guest, Hosted},
};
pub use super::{
    checks::own_property,
    link::FinalGap,
    role::ProgramTraits,
    task::{Duties, Instruction, Task, TaskId, TaskKind, TestStage, Vocabulary},
};

/// The property of a mistake in the test, which is reported without shrinking.
pub const CONFIGURATION: &str = super::checks::CONFIGURATION;
/// The property of a node that exceeds a limit.
pub const RUNAWAY: &str = sim_engine::run::RUNAWAY;

/// The property of a program that exits by itself.
pub const EXIT: &str = sim_engine::run::EXIT;
