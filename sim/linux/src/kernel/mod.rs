//! The emulated kernel of one node. It knows nothing of races or languages: those layers learn what they need as its
//! [`Observer`](state::Observer).
//!
//! Each subsystem owns its state, and imports only from the rows below it.
//!
//! | Modules | Contents |
//! | --- | --- |
//! | `routines` | The methods of `Kernel`, each of which involves several subsystems |
//! | `state` | `Kernel`, which holds one of each subsystem |
//! | `threads` | Threads and processes, their order, and their signals |
//! | `descriptors`, `socket`, `notice` | The descriptors of a process; sockets, the largest kind of file; what an observer learns |
//! | `file` | Open files: one trait, and one type for each kind |
//! | `memory`, `net`, `ipc` | Shared mappings and the page cache; hosts, ports and interfaces; System V's objects |
//! | `fs`, `channel` | The tree of paths, with locks and watches; the buffers of pipes |
//! | `clock`, `entropy`, `pending`, `readiness`, `recorder` | Time, randomness, queues of signals, events, and the output of a step |
//! | `sdk_messages` | The messages of Antithesis's SDKs that processes are writing |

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
pub(crate) mod notice;
mod pending;
pub(crate) mod readiness;
mod recorder;
pub(crate) mod routines;
mod sdk_messages;
pub(crate) mod socket;
pub(crate) mod state;
pub(crate) mod threads;
