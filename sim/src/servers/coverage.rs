//! What must have happened in a sweep of whole servers.

use harness::{
    fault::FaultName,
    tally::{Gate, Topic},
};
use kv::core::quorum::Level;
use strum::{IntoStaticStr, VariantArray, VariantNames as _};

use super::adapt_scenario::NOT_OF_SERVERS;
use crate::scenario::Drill;

/// What should happen now and then in runs of whole servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, VariantArray, IntoStaticStr)]
pub enum Sometimes {
    /// Its answers are lost, and its commands may have been done.
    #[strum(serialize = "a client was cut off from its server")]
    CutOff,
    /// The protocol changed between two commands that were sent together.
    #[strum(serialize = "HELLO among other commands")]
    Hello,
    /// The server read its commands one byte at a time.
    #[strum(serialize = "a client sent one byte at a time")]
    ByteByByte,
    /// A client closed its sending half after its commands, and got all answers.
    #[strum(serialize = "a client that had closed its half was answered")]
    HalfClosed,
    /// A client asked for more than its stream holds before it read anything, and got all answers.
    #[strum(serialize = "a flood of commands was answered")]
    Flooded,
    /// A command was about more keys than a connection may have under way, and was answered for each.
    #[strum(serialize = "an MGET took several waves")]
    Waves,
    /// An operator gave up a change.
    #[strum(serialize = "a change was given up")]
    Cancelled,
    /// A command was about several keys.
    #[strum(serialize = "MGET, MSET, or DEL of several keys")]
    Several,
    /// A process was started, and asked for a place in the ring.
    #[strum(serialize = "a process was to join")]
    Joins,
    /// An operator asked a member to go.
    #[strum(serialize = "a member was to leave")]
    Leaves,
    /// An operator evicted a member that had died for good.
    #[strum(serialize = "a member died for good")]
    Died,
    /// An operator evicted a member that lives: it comes back as another one.
    #[strum(serialize = "a member was evicted though it lives")]
    Accused,
    /// A member came back without what was on its disk.
    #[strum(serialize = "a member lost its disk")]
    LostItsDisk,
    /// Too few members would have stayed.
    #[strum(serialize = "a leave was refused")]
    Refused,
    /// Something that had been safe was damaged.
    #[strum(serialize = "a journal was damaged")]
    Damaged,
    /// Its disk was full, and there was no room for what had to be written.
    #[strum(serialize = "a process ended with its disk")]
    EndedWithItsDisk,
    /// A process ended by itself, and was started again.
    #[strum(serialize = "a process that had ended was started again")]
    StartedAgain,
    /// A process was asked to shut down gracefully, shortly before a crash.
    #[strum(serialize = "a process received SIGTERM")]
    Terminated,
    /// A node told which keys there are, and that was right.
    #[strum(serialize = "keys were listed")]
    Listed,
    /// A read found nothing where a value's deadline had passed.
    #[strum(serialize = "a value was over")]
    Expired,
    /// A few nodes were cut off, and the others read and wrote.
    #[strum(serialize = "the others served without some")]
    ServedWithoutSome,
    /// A process that left, or whose place was given up, ended by itself.
    #[strum(serialize = "a process ended by itself")]
    Ended,
}

/// What a sweep must have seen. Where clients use one level only, what happens at others only is left out.
pub fn gates(only: Option<Level>) -> Vec<Gate> {
    let faults = FaultName::VARIANTS.iter().filter(|of| !NOT_OF_SERVERS.contains(of));
    let mut gates: Vec<Gate> = faults.map(|of| Gate::new(Topic::Fault, of.name())).collect();
    gates.extend(Drill::VARIANTS.iter().map(|name| Gate::new(Topic::Fault, *name)));
    for level in Level::EVERY.iter().filter(|level| only.is_none_or(|only| only == **level)) {
        let of = |kind| Gate::new(Topic::Operation, format!("{kind} {level} ok"));
        gates.extend(["put", "delete", "get"].map(of));
    }
    if only.is_none_or(|only| only == Level::Quorum) {
        gates.push(Gate::new(Topic::Operation, "list quorum ok"));
    }
    gates.extend(["BUSY", "CLOCK", "PAUSED"].map(|why| Gate::new(Topic::Operation, why)));
    // A journal goes on in the room that it has: its disk ends a process in one of a thousand runs. Who is silent for so
    // long that its join is given up is as seldom.
    let seldom = [Sometimes::EndedWithItsDisk, Sometimes::StartedAgain];
    let events = Sometimes::VARIANTS.iter().filter(|of| !seldom.contains(of));
    gates.extend(events.map(|event| Gate::new(Topic::Event, <&str>::from(event))));
    gates
}
