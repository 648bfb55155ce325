//! The descriptions of where a thread is, in the user's own lines. They only read, so an explained run is the same as any other.

use harness::guest::{InodeKind, ROOT};

use crate::{
    abi::Id,
    code::{Frame, Origin, SourceLine},
    kernel::{
        fs::location::Location,
        memory::address_space::AddressSpace,
        state::Kernel,
        threads::{process::Process, thread::Thread},
    },
    platform::{ProcessFiles, read_source_file},
    races::explanation::state::quoted,
    runtimes::RUNTIMES,
};

/// A larger file is generated, and its lines are not quoted.
const MAX_SOURCE_BYTES: u64 = 4 << 20;
/// A file of debug information is read at once, as its module is.
const MAX_DEBUG_BYTES: u64 = 1 << 30;

/// Returns the frames of the user's code: those with source lines if there are any, and all if every one is the runtime's.
pub(crate) fn own_frames(frames: &[Frame]) -> Vec<&Frame> {
    let filters: [fn(&&Frame) -> bool; 3] = [
        |frame| !frame.is_runtime() && frame.line().is_some(),
        |frame| !frame.is_runtime(),
        |_| true,
    ];
    let mut choices =
        filters.into_iter().map(|filter| frames.iter().filter(filter).collect::<Vec<_>>());
    choices.find(|own| !own.is_empty()).unwrap_or_default()
}

/// Returns the innermost frame of the user's code with the line of its caller, because that frame may be a small helper's.
pub(crate) fn with_caller(frames: &[Frame]) -> String {
    match own_frames(frames)[..] {
        [] => String::new(),
        [frame, caller, ..] if caller.line().is_some() => {
            format!(" {frame}, called from {}", caller.short_position())
        }
        [frame, ..] => format!(" {frame}"),
    }
}

impl Kernel {
    pub(crate) fn existing_thread(&self, id: Id) -> &Thread {
        self.threads.find_thread(id).expect("the thread exists")
    }

    pub(crate) fn process_of(&self, id: Id) -> &Process {
        let process = self.existing_thread(id).process();
        self.threads.find_process(process).expect("a thread has a process")
    }

    pub(crate) fn thread_label(&self, id: Id) -> String {
        let thread = self.existing_thread(id);
        match thread.position.runtime_name.as_deref().or(thread.attributes.chosen_name()) {
            Some(name) => format!("thread {id} ({})", name.escape_debug()),
            None => format!("thread {id}"),
        }
    }

    /// Returns the frames of a thread, from the innermost, in the highest language that it runs.
    pub(crate) fn stack(&self, id: Id) -> Vec<Frame> {
        let mut stacks = RUNTIMES.iter().map(|runtime| runtime.stack(self, id));
        stacks.find(|frames| !frames.is_empty()).unwrap_or_default()
    }

    /// Returns a thread's innermost frame of the user's code, such as ` in flush at store.c:14`.
    pub(crate) fn whereabouts(&self, id: Id) -> String {
        own_frames(&self.stack(id)).first().map(|frame| format!(" {frame}")).unwrap_or_default()
    }

    /// Returns the lines that follow [`with_caller`]: the source text, and the project's outermost frame if that is a further one. In
    /// the thread of a test, that is the test itself.
    pub(crate) fn quote_stack(&self, frames: &[Frame]) -> Vec<String> {
        let own = own_frames(frames);
        let mut lines = Vec::from_iter(own.first().and_then(|frame| self.quote(frame)));

        let is_project =
            |frame: &&&Frame| frame.origin == Origin::Project && frame.line().is_some();
        lines.extend(
            own.iter()
                .skip(2)
                .rfind(is_project)
                .map(|frame| format!("  reached from {}", frame.short_form())),
        );
        lines
    }

    /// Returns the text of a frame's line, if its source is at hand.
    pub(crate) fn quote(&self, frame: &Frame) -> Option<String> {
        let SourceLine { file, number } = frame.line().filter(|_| !frame.is_runtime())?;
        let index = (*number as usize).checked_sub(1)?;
        if let Some(traced) = self.threads.stalls.lines.sources.get(file) {
            return quoted(traced.get(index)?);
        }

        let source = self.can_look_up_freely().then(|| self.read_source(file))??;
        quoted(source.lines().nth(index)?)
    }

    /// Returns whether a report may look up a path that the program has not. In an image, the first lookup of a name changes the disk.
    fn can_look_up_freely(&self) -> bool {
        self.namespace.mounts().is_none()
    }

    /// Returns the target of a path that passes through a link of the node's. The working directory has those for large directories.
    fn linked_path(&self, path: &str) -> Option<String> {
        let mut ends = path.match_indices('/').map(|(end, _)| end).skip(1).chain([path.len()]);
        ends.find_map(|end| {
            let Location::Own(own) = self.namespace.location_of(&path[..end]) else { return None };
            let InodeKind::Symlink(target) = own.volume.status(&own.path).ok()?.kind else {
                return None;
            };
            target.starts_with('/').then(|| format!("{target}{}", &path[end..]))
        })
    }

    pub(crate) fn read_source(&self, file: &str) -> Option<String> {
        let bytes = self.read_for_report(file, MAX_SOURCE_BYTES)?;
        Some(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').into())
    }

    pub(crate) fn files_of(&self, id: Id) -> impl ProcessFiles {
        Files { kernel: self, memory: &self.process_of(id).memory }
    }

    /// Reads a file as the program would find it, or else from the host, on which the program may have been compiled.
    fn read_for_report(&self, file: &str, max_bytes: u64) -> Option<Vec<u8>> {
        let path = if file.starts_with('/') { file.into() } else { format!("{ROOT}/{file}") };
        let linked = self.linked_path(&path);
        let file = linked.as_deref().unwrap_or(file);
        let of_node = match self.namespace.location_of(linked.as_deref().unwrap_or(&path)) {
            Location::Own(own) => own.volume.open(&own.path).ok().and_then(|inode| {
                let length = inode.length().ok().filter(|length| *length <= max_bytes)?;
                let mut bytes = vec![0; length as usize];
                inode.read_at(0, &mut bytes).ok().map(|_| bytes)
            }),
            Location::Host(_) | Location::System(_) => None,
        };

        // The paths of an image are not those of the host.
        let of_host = || {
            let real =
                self.namespace.mounts().is_none().then(|| self.namespace.aliases().real(file))?;
            read_source_file(&real, max_bytes)
        };
        of_node.or_else(of_host)
    }
}

struct Files<'a> {
    kernel: &'a Kernel,
    memory: &'a AddressSpace,
}

impl ProcessFiles for Files<'_> {
    fn executable(&self) -> &str {
        &self.memory.program().executable
    }

    fn path_at(&self, address: u64) -> Option<&str> {
        self.memory.path_at(address)
    }

    fn read(&self, path: &str) -> Option<Vec<u8>> {
        let kernel = self.kernel;
        kernel.can_look_up_freely().then(|| kernel.read_for_report(path, MAX_DEBUG_BYTES))?
    }
}
