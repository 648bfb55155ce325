//! The subsystems of one node's kernel.

use harness::guest::{Network, Volume};

use super::{
    clock::Clock,
    entropy::Entropy,
    file::interface::Context,
    fs::{locks::Locks, namespace::Namespace},
    memory::{page_cache::PageCache, segments::Segments},
    net::{hosts::Hosts, stack::NetworkStack},
    recorder::Recorder,
    task::table::Tasks,
};
use crate::supervision::Launch;

pub(crate) struct Kernel {
    pub(crate) tasks: Tasks,
    pub(crate) clock: Clock,
    pub(crate) namespace: Namespace,
    pub(crate) page_cache: PageCache,
    pub(crate) segments: Segments,
    pub(crate) locks: Locks,
    pub(crate) network: NetworkStack,
    pub(crate) entropy: Entropy,
    pub(crate) recorder: Recorder,
    last_number: u64,
}

impl Kernel {
    /// Creates a kernel without a process.
    pub(crate) fn new(launch: &Launch, volume: Volume, network: Network) -> Self {
        let mut tasks = Tasks::new(launch.scheduler_seed);
        Self {
            clock: Clock::new(tasks.draw_start_delay()),
            tasks,
            namespace: Namespace::new(volume, &launch.host_paths),
            page_cache: PageCache::default(),
            segments: Segments::default(),
            locks: Locks::default(),
            network: NetworkStack::new(Hosts::new(launch), network),
            entropy: Entropy::new(launch.seed),
            recorder: Recorder::default(),
            last_number: 0,
        }
    }

    /// Returns a new number, for a description, a segment or a mapping.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Runs an operation of a file, on behalf of the current thread.
    pub(crate) fn with_context<T>(&mut self, operation: impl FnOnce(&mut Context<'_>) -> T) -> T {
        let mut context = Context {
            process: self.tasks.process_id(),
            signals: self.tasks.pending(),
            page_cache: &self.page_cache,
            network: &mut self.network,
            entropy: &mut self.entropy,
            recorder: &mut self.recorder,
            wakes_waiters: false,
        };

        let result = operation(&mut context);
        if context.wakes_waiters {
            self.tasks.notify();
        }
        result
    }
}
