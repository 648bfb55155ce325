//! The emulated kernel of one node.
//!
//! Each subsystem owns its state, and imports only from the rows below it.
//!
//! | Modules | Contents |
//! | --- | --- |
//! | `routines` | The methods of `Kernel`, each of which involves several subsystems |
//! | `state` | `Kernel`, which holds one of each subsystem |
//! | `threads`, `traced_jvm` | Threads and processes, their order, and their signals; a JVM's connection to its debugger |
//! | `descriptors`, `socket` | The descriptors of a process; sockets, the largest kind of file |
//! | `file` | Open files: one trait, and one type for each kind |
//! | `memory`, `net`, `ipc` | Shared mappings and the page cache; hosts, ports and interfaces; System V's objects |
//! | `fs`, `channel` | The tree of paths, with locks and watches; the buffers of pipes |
//! | `clock`, `entropy`, `pending`, `readiness`, `recorder` | Time, randomness, queues of signals, events, and the output of a step |
//! | `jvm`, `sdk_messages`, `watch` | The debugger of Java; the messages of Antithesis's SDKs that processes are writing; the notes on single tests |

pub(crate) mod channel;
pub(crate) mod clock;
pub(crate) mod credentials;
pub(crate) mod descriptors;
mod entropy;
pub(crate) mod file;
pub(crate) mod fs;
pub(crate) mod ipc;
pub(crate) mod memory;
pub(crate) mod net;
mod pending;
pub(crate) mod readiness;
mod recorder;
pub(crate) mod routines;
mod sdk_messages;
pub(crate) mod socket;
pub(crate) mod state;
pub(crate) mod threads;
