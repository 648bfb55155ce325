//! A broker, which writes its producers' entries to the bucket in batches.

use std::time::Duration;

use harness::{
    NodeId,
    service::{Env, Refusal, Service},
    workload::LogResponse,
};
use tokio::{
    sync::{mpsc, oneshot},
    time::timeout,
};

use super::{
    bucket::{self, Bucket, Segment},
    entry::Entry,
};

/// The flag of a planted bug: a broker acknowledges entries before they are in the bucket.
pub const EARLY_ACKNOWLEDGEMENT: &str = "early acknowledgement";
/// The flag of a planted bug: a broker appends a retry as if it were new.
pub const NO_DEDUPLICATION: &str = "no deduplication";
/// The flag of a planted bug: a broker that believes it holds the lease writes unconditionally.
pub const NO_FENCING: &str = "no fencing";

const LEASE: Duration = Duration::from_millis(300);
const BUCKET_TIMEOUT: Duration = Duration::from_millis(200);

/// The configured maximum number of entries in a segment. It must be positive.
#[derive(Debug)]
pub struct BatchSize(pub usize);

/// A broker. It needs a [`BatchSize`], and a role named `bucket`.
pub struct Broker {
    env: Env<Self>,
    appends: mpsc::UnboundedSender<Append>,
}

#[derive(Clone, Copy, Debug)]
pub enum Call {
    Append(Entry),
    Read,
}

/// The producer should try another broker. Its entry may be in the log already.
#[derive(Clone, Debug)]
pub struct Unavailable;

/// An entry that waits for its offset.
struct Append {
    entry: Entry,
    offset: oneshot::Sender<u64>,
}

impl Broker {
    async fn append(&self, entry: Entry) -> Result<LogResponse, Unavailable> {
        let (sender, offset) = oneshot::channel();
        self.appends.send(Append { entry, offset: sender }).map_err(|_| Unavailable)?;
        offset.await.map(LogResponse::Offset).map_err(|_| Unavailable)
    }

    /// Reads from the bucket, which needs no lease and is never stale.
    async fn read(&self) -> Result<LogResponse, Unavailable> {
        let segments = list(&self.env, 0).await?;
        let values = entries(&segments).map(|entry| entry.value);
        Ok(LogResponse::Entries((0..).zip(values).collect()))
    }
}

impl Service for Broker {
    type Call = Call;
    type Answer = Result<LogResponse, Unavailable>;
    type Record = ();
    type Spec = ();

    async fn start(env: Env<Self>, _: Vec<()>) -> Self {
        let (appends, queue) = mpsc::unbounded_channel();
        let writer = Writer { env: env.clone(), segments: Vec::new(), epoch: None };
        tokio::spawn(writer.run(queue));
        Self { env, appends }
    }

    async fn request(&self, (): ()) -> Result<(), Refusal> {
        Ok(())
    }

    async fn serve(&self, _: NodeId, call: Call) -> Option<Self::Answer> {
        Some(match call {
            Call::Append(entry) => self.append(entry).await,
            Call::Read => self.read().await,
        })
    }
}

/// The task that writes a broker's segments, one at a time.
struct Writer {
    env: Env<Broker>,
    /// A prefix of the bucket's segments.
    segments: Vec<Segment>,
    /// The epoch whose lease this broker believes it holds.
    epoch: Option<u64>,
}

impl Writer {
    async fn run(mut self, mut queue: mpsc::UnboundedReceiver<Append>) {
        let BatchSize(batch_size) = *self.env.config();
        let mut batch = Vec::new();
        while queue.recv_many(&mut batch, batch_size).await > 0 {
            if self.commit(&mut batch).await.is_err() {
                // The bucket may have a segment that this broker lacks, even one of its own.
                self.epoch = None;
                batch.clear();
            }
        }
    }

    /// Writes a batch as the next segment, and acknowledges it.
    async fn commit(&mut self, batch: &mut Vec<Append>) -> Result<(), Unavailable> {
        let epoch = match self.epoch {
            Some(epoch) => epoch,
            None => self.next_epoch().await?,
        };

        let mut segment = Segment { epoch, expiry: self.env.now() + LEASE, entries: Vec::new() };
        let offsets: Vec<_> =
            batch.iter().map(|append| self.assign_offset(append.entry, &mut segment)).collect();
        if self.env.has_flag(EARLY_ACKNOWLEDGEMENT) {
            acknowledge(batch, &offsets);
        }

        self.put(segment).await?;
        acknowledge(batch, &offsets);
        Ok(())
    }

    /// Catches up with the bucket, and returns the epoch to claim if the last lease has expired.
    async fn next_epoch(&mut self) -> Result<u64, Unavailable> {
        let missed = list(&self.env, self.segments.len()).await?;
        self.segments.extend(missed);

        match self.segments.last() {
            Some(last) if self.env.now() < last.expiry => Err(Unavailable),
            Some(last) => Ok(last.epoch + 1),
            None => Ok(1),
        }
    }

    /// Returns the offset of an entry, which is added to `segment` unless it is a retry.
    fn assign_offset(&self, entry: Entry, segment: &mut Segment) -> u64 {
        let log = || entries(&self.segments).chain(&segment.entries);
        if !self.env.has_flag(NO_DEDUPLICATION)
            && let Some(offset) = log().position(|earlier| earlier.id == entry.id)
        {
            self.env.sometimes("a retry is recognized", true);
            return offset as u64;
        }

        let offset = log().count();
        segment.entries.push(entry);
        offset as u64
    }

    /// Writes the next segment, which takes or renews the lease.
    async fn put(&mut self, segment: Segment) -> Result<(), Unavailable> {
        let holds_lease = self.epoch.is_some();
        let if_absent = !(holds_lease && self.env.has_flag(NO_FENCING));
        let number = self.segments.len();
        let put = bucket::Call::Put { number, segment: segment.clone(), if_absent };

        match call_bucket(&self.env, put).await? {
            bucket::Answer::Stored => {
                self.epoch = Some(segment.epoch);
                self.segments.push(segment);
                Ok(())
            }
            bucket::Answer::AlreadyExists => {
                self.env.sometimes("a zombie is fenced", holds_lease);
                Err(Unavailable)
            }
            _ => Err(Unavailable),
        }
    }
}

fn acknowledge(batch: &mut Vec<Append>, offsets: &[u64]) {
    for (append, &offset) in batch.drain(..).zip(offsets) {
        // The receiver is gone only if the broker is stopping.
        _ = append.offset.send(offset);
    }
}

fn entries(segments: &[Segment]) -> impl Iterator<Item = &Entry> {
    segments.iter().flat_map(|segment| &segment.entries)
}

async fn list(env: &Env<Broker>, from: usize) -> Result<Vec<Segment>, Unavailable> {
    match call_bucket(env, bucket::Call::List { from }).await? {
        bucket::Answer::Segments(segments) => Ok(segments),
        _ => Err(Unavailable),
    }
}

async fn call_bucket(env: &Env<Broker>, call: bucket::Call) -> Result<bucket::Answer, Unavailable> {
    let bucket = *env.nodes_of("bucket").start();
    timeout(BUCKET_TIMEOUT, env.call_service::<Bucket>(bucket, call)).await.map_err(|_| Unavailable)
}
