//! Facts about a simulated process. None comes from the real host, so that a seed gives the same run in every process.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::IpAddr,
    path::{Path, PathBuf},
};

use crate::simnet;

/// The name of the operating system.
pub const OS: &str = "simulated";

/// Returns 1: each process has a host to itself.
pub fn process_id() -> u32 {
    1
}

/// Returns an empty string: a simulated host has no `/proc`.
pub fn read_proc(_: &str) -> String {
    String::new()
}

/// Returns `None`: a simulated host has no `/proc`.
pub fn list_proc(_: &str) -> Option<Vec<PathBuf>> {
    None
}

/// Returns `None`: memory is unlimited.
pub fn memory_rlimit() -> Option<u64> {
    None
}

/// Returns `None`: open files are unlimited.
pub fn raise_open_file_limit() -> Option<u64> {
    None
}

/// Returns a path as replies show it: only its last component, because each run has another temporary directory.
pub fn reported_path(path: &Path) -> &Path {
    path.file_name().map_or(path, Path::new)
}

thread_local! {
    static PROTOCOL_CAPS: RefCell<BTreeMap<IpAddr, Option<u16>>> = const { RefCell::new(BTreeMap::new()) };
    static SPREADS_TOKENS: Cell<bool> = const { Cell::new(true) };
}

/// Sets whether this thread's processes spread the tokens of a cluster that they form. Stored rings may have either kind.
pub fn set_spreads_tokens(spreads: bool) {
    SPREADS_TOKENS.set(spreads);
}

/// Returns whether the caller spreads the tokens of a cluster that it forms.
pub fn spreads_tokens() -> bool {
    SPREADS_TOKENS.get()
}

/// Makes the processes of a host speak no peer protocol above `cap`, as the previous release does. None may be running.
pub fn set_protocol_cap(host: IpAddr, cap: Option<u16>) {
    PROTOCOL_CAPS.with_borrow_mut(|caps| caps.insert(host, cap));
}

/// Returns the newest version of the peer protocol that the caller's host may speak, if it is limited.
pub fn protocol_cap() -> Option<u16> {
    PROTOCOL_CAPS.with_borrow(|caps| {
        // A unit test has no network, and so no host.
        if caps.is_empty() {
            return None;
        }
        *caps.get(&simnet::machine())?
    })
}
