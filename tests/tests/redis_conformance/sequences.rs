//! Runs the seeded sequences of the `session` fuzz target against real servers. Redis checks the model, and the model checks
//! Orrery. `SEQUENCES=5000` sets their number, and `SEQUENCES=1@42` also the first seed.

use std::{
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    ops::Range,
    thread,
    time::{Duration, UNIX_EPOCH},
};

use rand::{Rng as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use redis_model::Replies;
use tests::cluster::{Cluster, PATIENT, stream};

use crate::{
    Redis, VERSION,
    reference::{
        arguments::Setup,
        generator::{Pipeline, STEP_BYTES, decode},
        model::Model,
    },
};

const DEFAULT_SEQUENCES: &str = "200";
const STEPS: usize = 32;
/// Sequences run side by side on keys of their own, because they spend much of their time waiting.
const THREADS: usize = 4;
/// A sequence that is too slow for its short TTL runs again with the next. No other argument has these values.
const SHORT_TTLS_MS: [i64; 4] = [61, 401, 3_001, 20_001];

/// A server, by the addresses of the two connections.
#[derive(Clone, Copy)]
struct Target {
    addresses: [SocketAddr; 2],
    is_redis: bool,
}

enum Verdict {
    Agrees {
        commands: usize,
    },
    /// A value may have expired in the middle of a pipeline.
    TooSlow,
}

fn seeds() -> Range<u64> {
    let text = std::env::var("SEQUENCES").unwrap_or_else(|_| DEFAULT_SEQUENCES.into());
    let (count, first) = text.split_once('@').unwrap_or((&text, "0"));
    let [count, first]: [u64; 2] =
        [count, first].map(|it| it.parse().expect("SEQUENCES must be COUNT or COUNT@FIRST_SEED"));
    first..first + count
}

fn now_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_millis() as i64
}

fn exchange(mut stream: &TcpStream, pipeline: &Pipeline) -> Replies {
    stream.write_all(&pipeline.encode()).expect("the server accepts input");
    let mut replies = Replies::default();
    let mut buffer = [0; 16 * 1024];
    while replies.complete.len() < pipeline.commands.len() {
        match stream.read(&mut buffer).expect("the server replies") {
            0 => break,
            length => replies.receive(&buffer[..length]),
        }
    }
    replies
}

impl Target {
    fn attempt(self, seed: u64, ttl_ms: i64) -> Verdict {
        let mut data = [0; STEPS * STEP_BYTES];
        ChaCha8Rng::seed_from_u64(seed).fill_bytes(&mut data);
        let key_prefix = &format!("{seed}:{ttl_ms}:");
        let pipelines = decode(&data, Setup { key_prefix, short_ttl_ms: Some(ttl_ms) });
        let streams = self.addresses.map(stream);
        let mut model = Model::default();
        model.keyspace.is_redis = self.is_redis;
        // The times between which the short TTL ends.
        let mut expiry: Option<Range<i64>> = None;
        let mut clock_error = 0;
        for (index, pipeline) in pipelines.iter().enumerate() {
            if let Some(expiry) = expiry.take_if(|_| pipeline.delay_ms > 0) {
                thread::sleep(Duration::from_millis(0.max(expiry.end + 2 - now_ms()) as u64));
            }
            let sent = now_ms();
            let replies = exchange(&streams[pipeline.connection], pipeline);
            let received = now_ms();
            if pipeline.commands.iter().any(|words| words.contains(&ttl_ms.to_string())) {
                expiry = Some(sent + ttl_ms..received + ttl_ms);
            }
            if expiry.as_ref().is_some_and(|expiry| received >= expiry.start) {
                return Verdict::TooSlow;
            }
            clock_error = clock_error.max(received - sent + 1);
            model.keyspace.set_time(sent, clock_error);
            if let Err(mismatch) = model.check(pipeline, &replies) {
                let history: String = pipelines[..=index].iter().map(Pipeline::to_string).collect();
                panic!("{history}{mismatch}; repeat with SEQUENCES=1@{seed}");
            }
        }
        Verdict::Agrees { commands: pipelines.iter().map(|it| it.commands.len()).sum() }
    }

    /// Checks a sequence, and returns the number of its commands.
    fn check(self, seed: u64) -> usize {
        for ttl_ms in SHORT_TTLS_MS {
            if let Verdict::Agrees { commands } = self.attempt(seed, ttl_ms) {
                return commands;
            }
        }
        panic!("sequence {seed} is too slow for each of its TTLs");
    }

    fn check_all(self) {
        let share = move |index| {
            seeds().skip(index).step_by(THREADS).map(|seed| self.check(seed)).sum::<usize>()
        };
        let commands: usize = thread::scope(|scope| {
            let threads =
                Vec::from_iter((0..THREADS).map(|index| scope.spawn(move || share(index))));
            threads.into_iter().map(|thread| thread.join().expect("the sequences agree")).sum()
        });
        println!("sequences {:?} agree with the model in {commands} commands", seeds());
    }
}

fn check_cluster(nodes: u16) {
    let cluster = Cluster::start(nodes, &[&PATIENT[..], &["--workers", "4"]].concat());
    Target { addresses: [0, nodes - 1].map(|node| cluster.address(node)), is_redis: false }
        .check_all();
}

#[test]
fn model_agrees_with_redis() {
    match Redis::start(None) {
        Some(redis) => Target { addresses: [redis.address; 2], is_redis: true }.check_all(),
        None => tests::skip(&format!("check of the session model: no redis-server {VERSION}")),
    }
}

#[test]
fn model_agrees_with_one_node() {
    check_cluster(1);
}

#[test]
fn model_agrees_with_three_nodes() {
    check_cluster(3);
}
