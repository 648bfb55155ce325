//! Ring performance with 100 members: replica lookup, building the owner table, and token allocation.
//!
//! Each is compared with a baseline that is measured in the same run.

use std::{
    collections::BTreeMap,
    hint::black_box,
    io::{self, Write as _},
    sync::Arc,
    time::Instant,
};

use clap::Args;

use kv::core::{
    ring::{Member, MemberState, RING_SIZE, Ring, allocate, slot_of},
    types::{NodeId, Slot},
};

use crate::support::{Result, median};

const MEMBERS: usize = 100;
const KEYS: usize = 100_000;

#[derive(Args)]
pub struct Options {
    /// Measurements of each operation.
    #[arg(long, default_value_t = 15, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
}

/// Builds a ring of three members, and adds the other 97 one at a time.
fn grow_ring(replication: usize) -> Ring {
    let addresses: Vec<String> = (1..=3).map(|n| format!("host{n}:17001")).collect();
    let mut ring = Ring::form(&addresses, replication.min(3), RING_SIZE).expect("a small ring");

    for id in 4..=MEMBERS {
        let mut members = ring.members().clone();
        let tokens =
            allocate::join(&members, 1, replication, RING_SIZE).expect("the ring has free slots");
        for tokens in tokens {
            let id = u32::try_from(id).expect("the id fits in u32");
            let address = format!("host{id}:17001");
            let client = String::new();
            members.insert(
                NodeId(id),
                Member { address, client, instance: 0, state: MemberState::Active, tokens },
            );
        }
        ring = ring.next(members).expect("a member with tokens of its own");
    }
    ring
}

/// Returns the first distinct members clockwise from `slot`. This is the baseline: a ring without an owner table.
fn walk(tokens: &BTreeMap<Slot, NodeId>, slot: Slot, replication: usize) -> Vec<NodeId> {
    let mut owners = Vec::with_capacity(replication);
    for (_, id) in tokens.range(slot..).chain(tokens.range(..slot)) {
        if owners.len() == replication {
            break;
        }
        if !owners.contains(id) {
            owners.push(*id);
        }
    }
    owners
}

/// Times two functions alternately, and returns their medians in nanoseconds.
fn medians(rounds: u16, mut subject: impl FnMut(), mut baseline: impl FnMut()) -> (f64, f64) {
    let time = |work: &mut dyn FnMut()| {
        let start_time = Instant::now();
        work();
        start_time.elapsed().as_nanos() as f64
    };
    let (subjects, baselines): (Vec<f64>, Vec<f64>) =
        (0..rounds).map(|_| (time(&mut subject), time(&mut baseline))).unzip();
    (median(subjects), median(baselines))
}

pub fn run(options: Options) -> Result<()> {
    let rounds = options.rounds;
    let mut out = io::stdout();
    let keys: Vec<String> = (0..KEYS).map(|n| format!("user:{n:08}")).collect();
    writeln!(out, "{MEMBERS} members, medians of {rounds} rounds")?;

    for replication in [3, 5] {
        let ring = at_replication(&grow_ring(replication), replication);
        let tokens: BTreeMap<Slot, NodeId> = (ring.members().iter())
            .flat_map(|(id, member)| member.tokens.iter().map(|token| (*token, *id)))
            .collect();
        writeln!(
            out,
            "R = {replication}: {} tokens, {} owner sets",
            tokens.len(),
            ring.owner_sets().count()
        )?;

        let lookup = || {
            for key in &keys {
                black_box(Arc::as_ref(ring.owners(ring.slot_of(black_box(key)))).all());
            }
        };
        let hash = || {
            for key in &keys {
                black_box(slot_of(black_box(key), RING_SIZE));
            }
        };
        let tree = || {
            for key in &keys {
                black_box(walk(&tokens, slot_of(black_box(key), RING_SIZE), replication));
            }
        };

        let per_key = |total: f64| total / KEYS as f64;
        let (subject, baseline) = medians(rounds, lookup, hash);
        let subject = per_key(subject);
        let baseline = per_key(baseline);
        writeln!(
            out,
            "  key to owners   {subject:>9.1} ns  {:>6.2} of the CRC alone ({baseline:.1} ns)",
            subject / baseline
        )?;

        let (subject, baseline) = medians(rounds, lookup, tree);
        let subject = per_key(subject);
        let baseline = per_key(baseline);
        writeln!(
            out,
            "                  {subject:>9.1} ns  {:>6.2} of a token-tree walk ({baseline:.1} ns)",
            subject / baseline
        )?;

        let rebuild = || {
            black_box(ring.next(black_box(ring.members()).clone()).expect("the same members"));
        };
        let walks = || {
            for slot in 0..RING_SIZE {
                black_box(walk(&tokens, Slot(slot), replication));
            }
        };
        let (subject, baseline) = medians(rounds, rebuild, walks);
        let subject = subject / 1e3;
        let baseline = baseline / 1e3;
        writeln!(
            out,
            "  owner table     {subject:>9.1} us  {:>6.2} of one walk per slot ({baseline:.1} us)",
            subject / baseline
        )?;

        let join = || {
            black_box(
                allocate::join(ring.members(), 1, replication, RING_SIZE)
                    .expect("the ring has free slots"),
            );
        };
        let (subject, baseline) = medians(rounds, join, walks);
        let subject = subject / 1e3;
        let baseline = baseline / 1e3;
        writeln!(
            out,
            "  token allocation{subject:>9.1} us  {:>6.2} of one walk per slot ({baseline:.1} us)",
            subject / baseline
        )?;
    }
    Ok(())
}

/// Returns a ring with the same members and the given replication factor.
fn at_replication(ring: &Ring, replication: usize) -> Ring {
    let addresses: Vec<String> = (1..=replication).map(|n| format!("host{n}:17001")).collect();
    let base = Ring::form(&addresses, replication, RING_SIZE).expect("a small ring");
    base.next(ring.members().clone()).expect("the same members")
}
