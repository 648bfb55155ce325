//! Java's own stacks, at the end of a run that hangs.
//!
//! A JVM prints them at SIGQUIT, whether or not its lines are traced. It must run on for that, so the run's result must have been taken.

use std::{cell::RefCell, rc::Rc};

use libc::{SI_USER, SIGQUIT, STDOUT_FILENO};
use litemap::LiteMap;

use crate::{
    abi::{Fd, Id, OFlag, SignalInfo},
    kernel::{
        descriptors::Descriptor,
        file::{description::Description, standard_stream::StandardStream},
        state::Kernel,
        threads::process::INIT_ID,
    },
    runtimes::jvm::thread_dump::{self, DumpedThread},
    stacks::threads::Stacks,
    supervision::Capture,
};

/// The name of a thread that every HotSpot has.
const VM_THREAD: &str = "VM Thread";

/// The outputs of the JVMs that have been sent the signal.
pub(crate) struct PendingDumps(Vec<Rc<RefCell<Capture>>>);

impl PendingDumps {
    /// Takes over the standard output of each JVM, and sends it SIGQUIT.
    pub(crate) fn request(kernel: &mut Kernel) -> Self {
        let mut captures = Vec::new();
        for id in kernel.threads.threads_where(|thread| thread.attributes.name == VM_THREAD) {
            // With `-Xrs`, the signal would end it.
            if !kernel.threads.process_of(id).action(SIGQUIT).has_handler() {
                continue;
            }

            let capture = Rc::new(RefCell::new(Capture::default()));
            let stream =
                StandardStream::Captured { capture: Rc::downgrade(&capture), is_stdout: true };
            let description =
                Description::new(kernel.next_number(), Box::new(stream), None, OFlag::O_WRONLY);
            captures.push(capture);

            // The old output stays open, so that its reader sees no end.
            kernel.threads.switch_to(id);
            let output = Fd(STDOUT_FILENO);
            let descriptors = &mut kernel.threads.process().descriptors;
            let old = descriptors.remove(output);
            descriptors.insert(Descriptor { description, closes_on_exec: false }, output);
            if let Ok(old) = old {
                descriptors.insert(old, output);
            }
            kernel.signal_process(
                kernel.threads.process_id(),
                SignalInfo::new(SIGQUIT, SI_USER, INIT_ID),
            );
        }
        Self(captures)
    }

    fn texts(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|capture| String::from_utf8_lossy(&capture.borrow().stdout).into())
    }

    pub(crate) fn are_complete(&self) -> bool {
        self.texts().all(|text| thread_dump::is_complete(&text))
    }

    /// Reads the dumps, and gives their threads their names and stacks.
    pub(crate) fn adopt(&self, kernel: &Kernel, stacks: &mut Stacks) -> ThreadDumps {
        let mut dumps = ThreadDumps::default();
        for (id, thread) in self.texts().flat_map(|text| thread_dump::parse(&text)) {
            if kernel.threads.find_thread(id).is_some() {
                let reported = stacks.reported.of(id);
                reported.name = Some(thread.name.clone());
                reported.dumped_stack = Some(thread.frames.clone());
                dumps.0.insert(id, thread);
            }
        }
        dumps
    }
}

/// The threads of Java that run the user's code.
#[derive(Default)]
pub(crate) struct ThreadDumps(LiteMap<Id, DumpedThread>);

impl ThreadDumps {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether a thread runs only the code of a JVM, in which others run the user's.
    pub(super) fn is_idle(&self, kernel: &Kernel, id: Id) -> bool {
        let siblings = kernel.threads.threads_of(kernel.threads.existing_thread(id).process());
        let is_dumped = |id: &Id| self.0.contains_key(id);
        !is_dumped(&id) && siblings.iter().any(is_dumped)
    }

    /// Describes the wait of a thread that a dump has.
    pub(super) fn describe_wait(&self, kernel: &Kernel, stacks: &Stacks, id: Id) -> Option<String> {
        let dumped = self.0.get(&id)?;
        let blocker =
            dumped.blocker.filter(|blocker| kernel.threads.find_thread(*blocker).is_some());
        Some(match (blocker, &dumped.callee) {
            (Some(blocker), _) => {
                format!("waits for a lock that {} holds", stacks.thread_label(kernel, blocker))
            }
            (None, Some(callee)) => format!("is in {}(…)", callee.escape_debug()),
            (None, None) => "is in its own code".into(),
        })
    }
}
