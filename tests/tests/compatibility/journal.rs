//! Golden bytes of journal format 4.

use kv::{
    core::{
        conditional::Register,
        env::Entry,
        record::Hint,
        ring::Acceptor,
        types::{Epoch, Incarnation, NodeId},
    },
    journal::format::{
        BATCH_HEAD, BatchHead, PAGE, ParsedHead, Pending, SegmentHead, read_batch_head,
        read_entries, read_segment_head, segment_head, write_batch,
    },
};

use crate::{
    golden::{Samples, check, hex, samples, unhex, wrap},
    values::*,
};

const BATCH: BatchHead = BatchHead {
    folder: 0x0102_0304_0506_0708,
    segment: 9,
    page: 10,
    number: 14,
    opening: 11,
    synced: 13,
    floor: 12,
    length: 0,
    count: 0,
};

pub fn entries() -> Samples<Entry> {
    let accepted = Acceptor { promised: Some(HIGHER_BALLOT), accepted: Some((BALLOT, ring())) };
    samples!(Entry {
        Opened => [Entry::Opened(Incarnation(130))],
        Member => [Entry::Member(NodeId(131))],
        ClockFloor => [Entry::ClockFloor(HORIZON)],
        Record => [
            Entry::Record(key("a"), record()),
            Entry::Record(key("b"), expiring()),
            Entry::Record(key("c"), tombstone()),
        ],
        Dropped => [Entry::Dropped(SLOT, keys())],
        Ring => [Entry::Ring(ring())],
        Acceptor => [
            Entry::Acceptor(Epoch(199), Acceptor { promised: None, accepted: None }),
            Entry::Acceptor(Epoch(199), accepted),
        ],
        Collected => [Entry::Collected(SLOT, HORIZON, keys())],
        Hint => [Entry::Hint(NodeId(4), key("a"), Hint::Held(VERSION))],
        HintsDropped => [Entry::HintsDropped(NodeId(4), keys())],
        Register => [Register::to_entry(SLOT, None)],
        Correction => [kv::wire::decode(&[9, 0xff, 0xff, 0xff, 0xff, 0x0f, 1, 1, 0]).unwrap()],
    })
}

fn encode(entry: &Entry) -> Vec<u8> {
    let mut pending = Pending::default();
    pending.push(entry);
    pending.iter().next().unwrap().to_vec()
}

fn decode(bytes: &[u8]) -> Entry {
    let mut head = BATCH;
    let mut batch = Vec::new();
    write_batch(&mut head, [bytes].into_iter(), &mut batch);
    read_entries(&head, &batch[BATCH_HEAD..]).next().unwrap().unwrap()
}

/// A page that starts with these bytes.
fn page(start: &str) -> Vec<u8> {
    let mut page = unhex(start);
    page.resize(PAGE, 0);
    page
}

#[test]
fn every_journal_entry_has_its_released_bytes() {
    let hints = samples!(Hint { Held => [Hint::Held(VERSION)], Kept => [Hint::Kept(record())] });
    let all = [entries(), wrap(hints, |hint| Entry::Hint(NodeId(5), key("b"), hint))].concat();
    check(include_str!("golden/entries.txt"), &all, encode, decode);
}

#[test]
fn segment_header_has_its_released_bytes() {
    const RELEASED: &str = "\
        6f7272657279206a6f75726e616c0a0004000000001000000807060504030201090000003a8c5383";
    let head = SegmentHead { version: 4, folder: BATCH.folder, segment: 9 };
    assert_eq!(hex(&segment_head(head)), hex(&page(RELEASED)));
    assert_eq!(read_segment_head(&page(RELEASED)), ParsedHead::Segment(head));
}

#[test]
fn batch_header_and_checksums_have_their_released_bytes() {
    const RELEASED: &str = "\
        6f4261797afb66100807060504030201090000000a0000000e000000000000000b00000000000000\
        0d000000000000000c0000000000000028000000000000000200000003000000defbb5ec01830115\
        000000f4fac9680301618180d09de9ceb8fd18ac02010576616c7565";
    let entries = [Entry::Member(NodeId(131)), Entry::Record(key("a"), record())];
    let mut head = BATCH;
    let mut batch = Vec::new();
    write_batch(&mut head, entries.each_ref().map(encode).iter().map(Vec::as_slice), &mut batch);
    let released = page(RELEASED);
    assert_eq!(hex(&batch), hex(&released));
    assert_eq!(read_batch_head(&released), Some(head));
    assert_eq!(read_entries(&head, &released[BATCH_HEAD..]).collect::<Vec<_>>(), entries.map(Ok));
}
