//! How many connections there may be: what the limit of open files allows, shared out.

use anyhow::{Context as _, Result};
use rustix::process::{Resource, getrlimit, setrlimit};
use tracing::warn;

/// The fewest open files with which a node can run at all.
pub const FEWEST_FILES: usize = 64;
/// What the process opens beside connections, once it runs: listeners, the runtime's own, a spare one, files.
const OWN: usize = 24;
/// Two links to each of the other 99 members of the largest cluster.
const MOST_LINKS: usize = 198;

/// So many files are kept for segments that the journal does not have yet: it has few long ones rather than many.
const MOST_SEGMENTS: usize = 256;

/// How many connections there may be at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Places {
    /// Of clients; those that come then are refused.
    pub clients: usize,
    /// Of operators, when there are as many clients as may be.
    pub operators: usize,
    /// At the port for peers, of those who have not said yet who they are.
    pub greetings: usize,
}

impl Places {
    /// What the limit of open files of this process allows, of which a journal has so many segments. It is raised as far as it
    /// goes, for each connection takes one.
    ///
    /// # Errors
    ///
    /// It allows too few.
    pub fn in_this_process(most_clients: usize, segments: usize) -> Result<Self> {
        let mut limit = getrlimit(Resource::Nofile);
        limit.current = limit.maximum;
        if let Err(why) = setrlimit(Resource::Nofile, limit) {
            warn!("the limit of open files stays as it is: {why}");
            limit = getrlimit(Resource::Nofile);
        }
        // None: there is no limit.
        let files = limit.current;
        let files = files.map_or(usize::MAX, |files| usize::try_from(files).unwrap_or(usize::MAX));
        let open = segments + std::fs::read_dir("/proc/self/fd").map_or(8, Iterator::count);
        let places = Self::within(files, open, most_clients).with_context(|| {
            format!(
                "at most {files} files may be open (ulimit -Hn), and {open} are in use, {segments} of them by the journal: \
                 that leaves too few for a node, which needs at least {FEWEST_FILES}, and some for each peer and client"
            )
        })?;
        if places.clients < most_clients {
            warn!(
                "at most {} clients at a time, not {most_clients} (--max-clients): {files} files may be open \
                 (ulimit -Hn), and some are kept for peers, for operators and for the process itself",
                places.clients
            );
        }
        Ok(places)
    }

    /// Shares out `files` open files, of which `open` are open already, among at most `most_clients` clients and
    /// all others. None: there are too few.
    pub fn within(files: usize, open: usize, most_clients: usize) -> Option<Self> {
        if files < FEWEST_FILES {
            return None;
        }
        let operators = (files / 16).clamp(2, 16);
        let greetings = (files / 16).clamp(4, 64);
        let links = (files / 4).min(MOST_LINKS);
        let rest = files.checked_sub(open + OWN + operators + greetings + links)?;
        // Each segment of the journal takes one: as many as it may come to while the node runs.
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
        assert_eq!(Places::within(FEWEST_FILES, FEWEST_FILES, 1), None, "all are in use");
        assert_eq!(Places::within(1 << 20, 10, 10_000).unwrap().clients, 10_000);
    }
}
