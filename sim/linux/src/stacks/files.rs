//! The reading of a node's files for a report, which the program must not notice.

use harness::guest::{InodeKind, ROOT};

use crate::{
    abi::Id,
    kernel::{
        fs::{location::Location, namespace::Namespace},
        memory::address_space::AddressSpace,
        state::Kernel,
    },
    platform::{ProcessFiles, read_source_file},
};

/// A larger file is generated, and its lines are not quoted.
const MAX_SOURCE_BYTES: u64 = 4 << 20;
/// A file of debug information is read at once, as its module is.
const MAX_DEBUG_BYTES: u64 = 1 << 30;

/// Returns whether a report may look up a path that the program has not. In an image, the first lookup of a name changes the disk.
pub(super) fn can_look_up_freely(namespace: &Namespace) -> bool {
    namespace.mounts().is_none()
}

/// Returns the target of a path that passes through a link of the node's. The working directory has those for large directories.
fn linked_path(namespace: &Namespace, path: &str) -> Option<String> {
    let mut ends = path.match_indices('/').map(|(end, _)| end).skip(1).chain([path.len()]);
    ends.find_map(|end| {
        let Location::Own(own) = namespace.location_of(&path[..end]) else { return None };
        let InodeKind::Symlink(target) = own.volume.status(&own.path).ok()?.kind else {
            return None;
        };
        target.starts_with('/').then(|| format!("{target}{}", &path[end..]))
    })
}

pub(crate) fn read_source(namespace: &Namespace, file: &str) -> Option<String> {
    let bytes = read_for_report(namespace, file, MAX_SOURCE_BYTES)?;
    Some(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').into())
}

pub(crate) fn files_of(kernel: &Kernel, thread: Id) -> impl ProcessFiles {
    MappedFiles { namespace: &kernel.namespace, memory: &kernel.threads.process_of(thread).memory }
}

/// Reads a file as the program would find it, or else from the host, on which the program may have been compiled.
fn read_for_report(namespace: &Namespace, file: &str, max_bytes: u64) -> Option<Vec<u8>> {
    let path = if file.starts_with('/') { file.into() } else { format!("{ROOT}/{file}") };
    let linked = linked_path(namespace, &path);
    let file = linked.as_deref().unwrap_or(file);
    let of_node = match namespace.location_of(linked.as_deref().unwrap_or(&path)) {
        Location::Own(own) => own.volume.open(&own.path).ok().and_then(|inode| {
            let length = inode.length().ok().filter(|length| *length <= max_bytes)?;
            let mut bytes = vec![0; length as usize];
            inode.read_at(0, &mut bytes).ok().map(|_| bytes)
        }),
        Location::Host(_) | Location::System(_) => None,
    };

    // The paths of an image are not those of the host.
    let of_host = || {
        let real = namespace.mounts().is_none().then(|| namespace.aliases().real(file))?;
        read_source_file(&real, max_bytes)
    };
    of_node.or_else(of_host)
}

struct MappedFiles<'a> {
    namespace: &'a Namespace,
    memory: &'a AddressSpace,
}

impl ProcessFiles for MappedFiles<'_> {
    fn executable(&self) -> &str {
        &self.memory.program().executable
    }

    fn path_at(&self, address: u64) -> Option<&str> {
        self.memory.path_at(address)
    }

    fn read(&self, path: &str) -> Option<Vec<u8>> {
        can_look_up_freely(self.namespace)
            .then(|| read_for_report(self.namespace, path, MAX_DEBUG_BYTES))?
    }
}
