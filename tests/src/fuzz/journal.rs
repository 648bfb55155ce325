//! Journal recovery fuzz target: writes a journal, corrupts it arbitrarily, and opens it. Recovery must return only
//! entries that were written, a second recovery must return the same, and later appends must survive. Recovery may
//! return a forged batch with a valid checksum (forging one needs the directory id, which no client knows), but must
//! still terminate.

use std::collections::BTreeSet;

use kv::{
    core::{
        env::Entry,
        record::{Record, Version},
        time::Timestamp,
        types::{Key, NodeId, Value},
    },
    journal::{
        Error,
        format::{BATCH_HEAD, BatchHead, PAGE, Pending, write_batch},
        log::{Log, Settings},
    },
};

use super::memory::{Bytes, Memory};

const DIRECTORY_ID: u64 = 0xf0;
/// Keeps each run short, so that the fuzzer covers more inputs.
const MAX_STEPS: usize = 64;

/// The fuzzer's input, consumed byte by byte. Yields zeros once exhausted.
struct FuzzInput<'a>(&'a [u8]);

impl FuzzInput<'_> {
    fn byte(&mut self) -> u8 {
        let (first, rest) = self.0.split_first().unwrap_or((&0, &[]));
        self.0 = rest;
        *first
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::from(u16::from_le_bytes([self.byte(), self.byte()])) % bound.max(1)
    }
}

fn settings(pages: u8) -> Settings {
    Settings { segment_bytes: (3 + u64::from(pages % 6)) * PAGE as u64 }
}

fn open(disk: &Memory, settings: Settings) -> (Result<Log<Memory>, Error>, Vec<Entry>) {
    let mut found = Vec::new();
    let log = Log::open(disk.clone(), settings, DIRECTORY_ID, |entry| found.push(entry));
    (log, found)
}

/// Fuzzes journal recovery. The input encodes a sequence of writes, then a sequence of corruptions.
pub fn journal(data: &[u8]) {
    let mut input = FuzzInput(data);
    let disk = Memory::default();
    let settings = settings(input.byte());
    let mut written = write(&disk, settings, &mut input);
    let mut is_forged = false;
    for _ in 0..input.below(MAX_STEPS) {
        is_forged |= corrupt(&disk, &mut input);
    }
    let (first, found) = open(&disk, settings);
    if !is_forged {
        assert!(found.iter().all(|entry| written.contains(&format!("{entry:?}"))));
    }
    let is_rejected = first.is_err();
    drop(first);
    let (second, again) = open(&disk, settings);
    assert_eq!(
        (second.is_err(), &again),
        (is_rejected, &found),
        "the second recovery differs from the first"
    );
    // A forged batch may lie inside another batch, and surface when that one is truncated.
    let Some(mut log) = second.ok().filter(|_| !is_forged) else { return };
    let mut all = found;
    let mut pending = Pending::default();
    for _ in 0..2 {
        let entry = record(&mut written);
        pending.push(&entry);
        all.push(entry);
        log.write(&mut pending).unwrap();
        log.sync().unwrap();
        drop(log);
        let (again, found) = open(&disk, settings);
        assert_eq!(found, all);
        log = again.unwrap();
    }
}

/// Creates a unique record and adds it to `written`.
fn record(written: &mut BTreeSet<String>) -> Entry {
    let number = written.len() as u64;
    let version = Version { timestamp: Timestamp(number), node: NodeId(1) };
    let value = Value::trusted(&"v".repeat((number as usize * 37) % 200));
    let key = Key::trusted(&format!("k{}", number % 7));
    let entry = Entry::Record(key, Record { version, value: Some(value) });
    written.insert(format!("{entry:?}"));
    entry
}

/// Writes a journal, reopening it at times. Returns every entry that was appended.
fn write(disk: &Memory, settings: Settings, input: &mut FuzzInput<'_>) -> BTreeSet<String> {
    let mut written = BTreeSet::new();
    let mut pending = Pending::default();
    let mut log = open(disk, settings).0.expect("an empty directory can be opened");
    for _ in 0..input.below(MAX_STEPS) {
        match input.byte() % 8 {
            0..=2 => {
                for _ in 0..input.byte() % 40 {
                    pending.push(&record(&mut written));
                }
            }
            3 => log.write(&mut pending).expect("a disk that does not fail"),
            4 | 5 => {
                log.write(&mut pending).expect("a disk that does not fail");
                log.sync().expect("a disk that does not fail");
            }
            6 => {
                // Treat every entry of the segment as live.
                let mut entries = Vec::new();
                match log.compact(|entry| entries.push(entry)).expect("nothing is corrupt yet") {
                    None => {}
                    Some(is_last) => {
                        for entry in entries.iter() {
                            pending.push(entry);
                        }
                        if is_last {
                            log.finish_compaction(&mut pending);
                        }
                    }
                }
            }
            _ => {
                pending.clear();
                log = open(disk, settings).0.expect("nothing is corrupt yet");
            }
        }
    }
    written
}

/// Applies one corruption. Returns whether it forged a batch with a valid checksum.
fn corrupt(disk: &Memory, input: &mut FuzzInput<'_>) -> bool {
    let names: Vec<String> = disk.0.borrow().keys().cloned().collect();
    let kind = input.byte() % 8;
    let mut any = || -> Option<(String, Bytes)> {
        let name = names.get(input.below(names.len()))?.clone();
        let bytes = disk.0.borrow()[&name].clone();
        Some((name, bytes))
    };
    let (Some((name, target)), Some((_, other))) = (any(), any()) else { return false };
    let mut target = target.borrow_mut();
    let page = |bytes: &[u8], input: &mut FuzzInput<'_>| input.below(bytes.len() / PAGE) * PAGE;
    match kind {
        0 | 1 => {
            let at = input.below(target.len());
            if let Some(byte) = target.get_mut(at) {
                *byte ^= input.byte() | 1;
            }
        }
        2 => {
            let from = page(&target, input);
            for byte in target.iter_mut().skip(from).take(PAGE) {
                *byte = 0;
            }
        }
        3 => {
            // A misdirected page write.
            let other = other.try_borrow().map_or_else(|_| target.clone(), |other| other.clone());
            let from = page(&other, input);
            let to = page(&target, input);
            let moved = other.iter().skip(from).take(PAGE);
            for (byte, new) in target.iter_mut().skip(to).zip(moved) {
                *byte = *new;
            }
        }
        4 => {
            let length = input.below(target.len() + 1);
            target.truncate(length);
        }
        5 => drop(disk.0.borrow_mut().remove(&name)),
        6 => {
            let number = u32::MAX >> (input.byte() % 32);
            let copy = Bytes::new(target.clone().into());
            disk.0.borrow_mut().insert(format!("segment-{number:08}"), copy);
        }
        _ => {
            let at = page(&target, input);
            let forged = forged(&name, at, input);
            for (byte, new) in target.iter_mut().skip(at).zip(forged) {
                *byte = new;
            }
            return true;
        }
    }
    false
}

/// Encodes a forged batch whose header fields may be inconsistent.
fn forged(name: &str, at: usize, input: &mut FuzzInput<'_>) -> Vec<u8> {
    let mut number = || match input.byte() {
        small @ 0..=99 => u64::from(small),
        shift @ 100..=199 => 1 << (shift % 64),
        near => u64::MAX - u64::from(255 - near),
    };
    let segment = name.trim_start_matches("segment-").parse().unwrap_or(0);
    let mut head = BatchHead {
        folder: DIRECTORY_ID,
        segment,
        page: u32::try_from(at / PAGE).expect("files are short"),
        number: number(),
        opening: number(),
        synced: number(),
        floor: number(),
        length: 0,
        count: 0,
    };
    let mut out = Vec::new();
    let mut pending = Pending::default();
    pending.push(&record(&mut BTreeSet::new()));
    write_batch(&mut head, pending.iter(), &mut out);
    debug_assert!(out.len() > BATCH_HEAD);
    out
}
