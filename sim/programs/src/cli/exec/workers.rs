//! The threads that run seeds at once. Their events are taken in the order of the seeds, so the output does not depend on their number.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread,
};

use super::input::RecordedInput;
use crate::{
    exec::{
        Ending,
        job::{Job, Observation, Run, Sink},
        schedule::Schedule,
    },
    supervision::Event,
};

/// A worker that is this many messages ahead waits. With the size of a piece of output, that bounds its memory.
const MAX_MESSAGES: usize = 1_024;
const MAX_PIECE_BYTES: usize = 16 << 10;

enum Message {
    Event(Event),
    End(Box<Result<Run, String>>),
}

/// Dropping it cancels the runs. It does not wait for them, because one may wait for input.
pub(super) struct Workers {
    /// The workers take the runs in turn.
    queues: Vec<Receiver<Message>>,
    next: usize,
    is_cancelled: Arc<AtomicBool>,
}

impl Workers {
    /// Starts the runs, each of which is a job with a seed.
    pub(super) fn start(
        runs: impl Iterator<Item = (Arc<Job>, u64)> + Clone + Send + 'static,
        count: usize,
        observation: &Observation,
        input: &RecordedInput,
    ) -> Result<Self, String> {
        let mut workers = Self { queues: Vec::new(), next: 0, is_cancelled: Arc::default() };
        let observation =
            Observation { is_cancelled: workers.is_cancelled.clone(), ..observation.clone() };

        for index in 0..count {
            let (sender, receiver) = sync_channel(MAX_MESSAGES);
            let own_runs = runs.clone().skip(index).step_by(count);
            let observation = observation.clone();
            let input = input.clone();

            let work = move || {
                for (job, seed) in own_runs {
                    let run = job.run(
                        &Schedule::of_seed(seed),
                        &observation,
                        input.open(),
                        &mut |event| send(&sender, event),
                    );
                    let has_passed = run.as_ref().is_ok_and(|run| run.output.ending.is_success());
                    if sender.send(Message::End(Box::new(run))).is_err() || !has_passed {
                        return;
                    }
                }
            };
            thread::Builder::new()
                .spawn(work)
                .map_err(|error| format!("cannot start a thread: {error}; lower --jobs"))?;
            workers.queues.push(receiver);
        }
        Ok(workers)
    }

    /// Passes on the events of the next run, and returns that. The inner error is the ending with which the sink has stopped it.
    pub(super) fn next_run(&mut self, sink: Sink<'_>) -> Result<Result<Run, Ending>, String> {
        let queue = &self.queues[self.next];
        self.next = (self.next + 1) % self.queues.len();

        loop {
            match queue.recv().expect("a worker ends only after a failure or its last run") {
                Message::End(run) => return (*run).map(Ok),
                Message::Event(event) => {
                    if let Err(ending) = sink(event) {
                        return Ok(Err(ending));
                    }
                }
            }
        }
    }
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
    }
}

fn send(sender: &SyncSender<Message>, event: Event) -> Result<(), Ending> {
    let split = |bytes: &[u8], stream: fn(Vec<u8>) -> Event| {
        bytes.chunks(MAX_PIECE_BYTES).map(|piece| stream(piece.to_vec())).collect()
    };
    let pieces = match event {
        Event::Stdout(bytes) => split(&bytes, Event::Stdout),
        Event::Stderr(bytes) => split(&bytes, Event::Stderr),
        other => vec![other],
    };

    let sent = pieces.into_iter().try_for_each(|piece| sender.send(Message::Event(piece)));
    sent.map_err(|_| Ending::Exceeded("was cancelled".into()))
}
