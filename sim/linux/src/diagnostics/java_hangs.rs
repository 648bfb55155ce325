//! Java's own stacks, at the end of a run that hangs.
//!
//! A JVM prints them at SIGQUIT, whether or not its lines are traced. It must run on for that, so the run's result must have been taken.

use std::{cell::RefCell, rc::Rc};

use libc::{SI_USER, SIGQUIT, STDOUT_FILENO};

use crate::{
    abi::{Fd, Id, OFlag, SignalInfo},
    kernel::{
        descriptors::Descriptor,
        file::{description::Description, standard_stream::StandardStream},
        state::Kernel,
        threads::process::INIT_ID,
    },
    runtimes::jvm::thread_dump,
    supervision::Capture,
};

/// The name of a thread that every HotSpot has.
const VM_THREAD: &str = "VM Thread";

/// The outputs of the JVMs that have been sent the signal.
pub(crate) struct PendingDumps(Vec<Rc<RefCell<Capture>>>);

impl PendingDumps {
    fn texts(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|capture| String::from_utf8_lossy(&capture.borrow().stdout).into())
    }

    pub(crate) fn are_complete(&self) -> bool {
        self.texts().all(|text| thread_dump::is_complete(&text))
    }
}

impl Kernel {
    /// Takes over the standard output of each JVM, and sends it SIGQUIT.
    pub(crate) fn request_thread_dumps(&mut self) -> PendingDumps {
        let mut captures = Vec::new();
        for id in self.threads.threads_where(|thread| thread.attributes.name == VM_THREAD) {
            // With `-Xrs`, the signal would end it.
            if !self.process_of(id).action(SIGQUIT).has_handler() {
                continue;
            }

            let capture = Rc::new(RefCell::new(Capture::default()));
            let stream =
                StandardStream::Captured { capture: Rc::downgrade(&capture), is_stdout: true };
            let description =
                Description::new(self.next_number(), Box::new(stream), None, OFlag::O_WRONLY);
            captures.push(capture);

            // The old output stays open, so that its reader sees no end.
            self.threads.switch_to(id);
            let output = Fd(STDOUT_FILENO);
            let descriptors = &mut self.threads.process().descriptors;
            let old = descriptors.remove(output);
            descriptors.insert(Descriptor { description, closes_on_exec: false }, output);
            if let Ok(old) = old {
                descriptors.insert(old, output);
            }
            self.signal_process(
                self.threads.process_id(),
                SignalInfo::new(SIGQUIT, SI_USER, INIT_ID),
            );
        }
        PendingDumps(captures)
    }

    /// Lets the descriptions of threads use some dumps. Returns whether they have any thread that runs the user's code.
    pub(crate) fn adopt_thread_dumps(&mut self, dumps: &PendingDumps) -> bool {
        let mut threads = Vec::from_iter(dumps.texts().flat_map(|text| thread_dump::parse(&text)));
        threads.retain(|(id, _)| self.threads.find_thread(*id).is_some());

        for (id, thread) in threads {
            self.threads.thread_mut(id).position.runtime_name = Some(thread.name.clone());
            self.dumped_threads.insert(id, thread);
        }
        !self.dumped_threads.is_empty()
    }

    /// Returns whether a thread runs only the code of a JVM, in which others run the user's.
    pub(crate) fn is_idle_in_java(&self, id: Id) -> bool {
        let siblings = self.threads.threads_of(self.existing_thread(id).process());
        let is_dumped = |id: &Id| self.dumped_threads.contains_key(id);
        !is_dumped(&id) && siblings.iter().any(is_dumped)
    }

    /// Describes the wait of a thread that a dump has.
    pub(crate) fn describe_java_wait(&self, id: Id) -> Option<String> {
        let dumped = self.dumped_threads.get(&id)?;
        let blocker = dumped.blocker.filter(|blocker| self.threads.find_thread(*blocker).is_some());
        Some(match (blocker, &dumped.callee) {
            (Some(blocker), _) => {
                format!("waits for a lock that {} holds", self.thread_label(blocker))
            }
            (None, Some(callee)) => format!("is in {}(…)", callee.escape_debug()),
            (None, None) => "is in its own code".into(),
        })
    }
}
