//! Connection limits: divides the open-file limit among clients, operators, peers and the journal.

use anyhow::{Context as _, Result};
use rustix::process::{Resource, getrlimit, setrlimit};
use tracing::warn;

/// The lowest open-file limit with which a node starts.
pub const FEWEST_FILES: usize = 64;
/// Descriptors reserved for the process itself: listeners, the runtime, the spare descriptor, and other files.
const OWN: usize = 24;
/// Two links to each of the other 99 members of the largest cluster.
const MOST_LINKS: usize = 198;

/// Maximum descriptors reserved for future segments. A large journal uses larger segments rather than many more.
const MOST_SEGMENTS: usize = 256;

/// Limits on concurrent connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Places {
    /// Client connections. Further clients are rejected.
    pub clients: usize,
    /// Spare connections beyond `clients`, which let an operator diagnose a full node.
    pub operators: usize,
    /// Connections to the peer port that have not completed their handshake.
    pub greetings: usize,
}

impl Places {
    /// Raises the soft open-file limit of this process to the hard limit, and derives the connection limits from it.
    ///
    /// `max_clients` is the desired number of clients; a warning is logged if fewer fit. `segments` is the number of
    /// files that the journal will keep open.
    ///
    /// # Errors
    ///
    /// The open-file limit is too low for a node.
    pub fn in_this_process(most_clients: usize, segments: usize) -> Result<Self> {
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        if let Err(why) = setrlimit(Resource::Nofile, limit) {
            warn!(error = %why, "failed to raise the open-file limit");
            limit = getrlimit(Resource::Nofile);
        }
        // `None` means unlimited.
        let files = limit.current;
        let files = files.map_or(usize::MAX, |files| usize::try_from(files).unwrap_or(usize::MAX));
        let open = segments + std::fs::read_dir("/proc/self/fd").map_or(8, Iterator::count);
        let places = Self::within(files, open, most_clients).with_context(|| {
            format!(
                "the open-file limit is {files} (ulimit -Hn), and {open} files are in use, {segments} of them by the journal; \
                 raise it: a node needs at least {FEWEST_FILES}, plus some for each peer and client"
            )
        })?;
        if places.clients < most_clients {
            warn!(
                effective = places.clients,
                requested = most_clients,
                open_file_limit = files,
                "lowered --max-clients to leave descriptors for peers and files; raise ulimit -Hn"
            );
        }
        Ok(places)
    }

    /// Divides a limit of `files` descriptors, of which `open` are in use, among at most `max_clients` clients and all
    /// other uses. Returns `None` if no client would fit, or if `files` is below [`MIN_OPEN_FILES`].
    pub fn within(files: usize, open: usize, most_clients: usize) -> Option<Self> {
        if files < FEWEST_FILES {
            return None;
        }
        let operators = (files / 16).clamp(2, 16);
        let greetings = (files / 16).clamp(4, 64);
        let links = (files / 4).min(MOST_LINKS);
        let rest = files.checked_sub(open + OWN + operators + greetings + links)?;
        // Each journal segment takes a descriptor, and the journal may grow while the node runs.
        let segments = (files / 16).min(MOST_SEGMENTS).min(rest / 2);
        let clients = (rest - segments).min(most_clients);
        (clients > 0).then_some(Self { clients, operators, greetings })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn places_are_within_the_limit_of_open_files_and_nobody_goes_without() {
        for files in FEWEST_FILES..5_000 {
            let places = Places::within(files, 10, 10_000).expect("enough");
            let Places { clients, operators, greetings } = places;
            assert!(10 + OWN + clients + operators + greetings < files, "{files}: {places:?}");
            assert!(clients > 0 && operators > 0 && greetings > 0, "{files}: {places:?}");
        }
        assert_eq!(Places::within(FEWEST_FILES - 1, 3, 1), None);
        assert_eq!(
            Places::within(FEWEST_FILES, FEWEST_FILES, 1),
            None,
            "all descriptors are in use"
        );
        assert_eq!(Places::within(1 << 20, 10, 10_000).unwrap().clients, 10_000);
    }
}
