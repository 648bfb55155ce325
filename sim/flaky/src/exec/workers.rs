//! The threads that run seeds at once. Their events are taken in the order of the seeds, so the output does not depend on their number.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel},
    },
    thread::{
        JoinHandle, {self},
    },
    time::{Duration, Instant},
};

use harness::interrupt::{
    Signal, {self},
};
use sim_linux::supervision::Event;

use super::{
    input::RecordedInput,
    job::{Job, Observation, Run, Sink},
    outcome::Ending,
    schedule::Schedule,
};

/// A worker that is this many messages ahead waits. With the size of a piece of output, that bounds its memory.
const MAX_MESSAGES: usize = 1_024;
const MAX_PIECE_BYTES: usize = 16 << 10;

/// The interval at which a waiting search polls for a signal, and for the end of its workers.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The time for which an interrupted search waits for its workers to end their programs.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// The end of the wait for a run.
pub(super) enum Next {
    Run(Box<Run>),
    /// The sink has stopped the run with this ending.
    Stopped(Ending),
    Interrupted(Signal),
}

enum Message {
    Event(Event),
    End(Box<Result<Run, String>>),
}

/// Dropping it cancels the runs. It does not wait for them, because one may wait for input.
pub(super) struct Workers {
    /// The workers take the runs in turn.
    queues: Vec<Receiver<Message>>,
    threads: Vec<JoinHandle<()>>,
    next: usize,
    is_cancelled: Arc<AtomicBool>,
}

impl Workers {
    /// Starts the runs, each of which is a job with its schedule. A worker ends at its first failure, unless it `goes_on`.
    pub(super) fn start(
        runs: impl Iterator<Item = (Arc<Job>, Schedule)> + Clone + Send + 'static,
        count: usize,
        goes_on: bool,
        observation: &Observation,
        input: &RecordedInput,
    ) -> Result<Self, String> {
        let mut workers =
            Self { queues: Vec::new(), threads: Vec::new(), next: 0, is_cancelled: Arc::default() };
        let observation =
            Observation { is_cancelled: workers.is_cancelled.clone(), ..observation.clone() };

        for index in 0..count {
            let (sender, receiver) = sync_channel(MAX_MESSAGES);
            let own_runs = runs.clone().skip(index).step_by(count);
            let observation = observation.clone();
            let input = input.clone();

            let work = move || {
                for (job, schedule) in own_runs {
                    let run = job.run(&schedule, &observation, input.open(), &mut |event| {
                        send(&sender, event)
                    });
                    let has_next =
                        run.as_ref().is_ok_and(|run| goes_on || run.output.ending.is_success());
                    if sender.send(Message::End(Box::new(run))).is_err() || !has_next {
                        return;
                    }
                }
            };
            let thread = thread::Builder::new()
                .spawn(work)
                .map_err(|error| format!("cannot start a thread: {error}; lower --jobs"))?;
            workers.queues.push(receiver);
            workers.threads.push(thread);
        }
        Ok(workers)
    }

    /// Passes on the events of the next run, and returns that. After a signal, no run may follow.
    pub(super) fn next_run(&mut self, sink: Sink<'_>) -> Result<Next, String> {
        let queue = &self.queues[self.next];
        self.next = (self.next + 1) % self.queues.len();

        let next = loop {
            match queue.recv_timeout(POLL_INTERVAL) {
                Ok(Message::End(run)) => break run.map(|run| Next::Run(Box::new(run))),
                Ok(Message::Event(event)) => {
                    if let Err(ending) = sink(event) {
                        break Ok(Next::Stopped(ending));
                    }
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => {
                    unreachable!("a worker ends only after a failure or its last run")
                }
            }
            if let Some(signal) = interrupt::received() {
                break Ok(Next::Interrupted(signal));
            }
        };

        // The signal may also have reached the programs or the reader of our output, so it outranks any other end.
        let Some(signal) = interrupt::received() else { return next };
        self.stop();
        Ok(Next::Interrupted(signal))
    }

    /// Cancels the runs, and gives them a moment to end their programs.
    fn stop(&mut self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
        self.queues.clear();

        let began = Instant::now();
        while !self.threads.iter().all(JoinHandle::is_finished) && began.elapsed() < STOP_TIMEOUT {
            thread::sleep(POLL_INTERVAL);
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
