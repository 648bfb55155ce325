//! The bodies of the fuzz targets. They live here so that stable Rust can replay the corpora.

mod journal;
mod memory;
mod ring;
mod session;

use std::collections::BTreeMap;

use kv::{
    core::{
        conditional::RegisterMessage,
        message::Message,
        record::{Record, Version},
        ring::{Ring, slot_of},
        store::Store,
        time::Timestamp,
        types::{Key, Limits, NodeId, Value},
    },
    resp::{
        acl::Users,
        codec::frame::{Parsed, Parser},
        command::Command,
    },
    wire,
};

pub use self::{journal::journal, ring::ring, session::session};

/// A target's body.
pub type Body = fn(&[u8]);

/// The targets by name, apart from [`acl`].
pub const TARGETS: [(&str, Body); 6] = [
    ("resp", resp),
    ("session", session),
    ("wire", wire),
    ("store", store),
    ("journal", journal),
    ("ring", ring),
];

/// Fuzzes the RESP parser: splitting the input anywhere must yield the same commands, without a panic.
pub fn resp(data: &[u8]) {
    let Some((cut, data)) = data.split_first() else { return };
    let cut = usize::from(*cut).min(data.len());
    assert_eq!(commands(&[data]), commands(&[&data[..cut], &data[cut..]]), "split at {cut}");
}

fn commands(pieces: &[&[u8]]) -> Vec<String> {
    // A small limit, so that the fuzzer reaches it.
    let mut parser = Parser::new(4_096);
    let mut buffer = Vec::new();
    let mut found = Vec::new();
    for piece in pieces {
        buffer.extend_from_slice(piece);
        loop {
            match parser.parse(&buffer) {
                Ok(Parsed::Command(used)) => {
                    let command = Command::parse(parser.args(&buffer), &Limits::default());
                    found.push(format!("{command:?}"));
                    buffer.drain(..used);
                }
                Ok(Parsed::Skipped(used, reason)) => {
                    found.push(reason.to_string());
                    buffer.drain(..used);
                }
                Ok(Parsed::Nothing(used)) => drop(buffer.drain(..used)),
                Ok(Parsed::Incomplete) => break,
                Err(error) => {
                    found.push(error.to_string());
                    return found;
                }
            }
        }
    }
    found
}

/// Fuzzes the ACL parser: the users of a valid file must list as an equivalent file, and as the same file once more.
pub fn acl(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let list = |text: &str| Users::parse(text).map(|users| users.lines().collect::<Vec<_>>());
    let listed = list(&text);
    assert_eq!(list(&format!("\u{feff}{}", text.replace('\n', "\r\n"))), listed);
    // A listing has a few more rules than its file, which could exceed the limit.
    if let Some(lines) = listed.ok().filter(|_| data.len() < 1_000) {
        assert_eq!(list(&lines.join("\n")), Ok(lines));
    }
}

/// Fuzzes the peer codec: any input that decodes as a handshake, messages or a ring must re-encode to the same bytes.
pub fn wire(data: &[u8]) {
    if let Ok((handshake, rest)) = wire::decode_greeting(data) {
        let mut bytes = Vec::new();
        wire::encode(&handshake, &mut bytes);
        assert_eq!([&contents(&bytes)[..], rest].concat(), data);
    }
    if let Ok(messages) = wire::messages(data) {
        for message in &messages {
            check_bundle(message);
        }

        let mut bytes = Vec::new();
        wire::encode_messages(&messages, &mut bytes);
        // Skip long inputs, which are split into several frames, each with its own checksum.
        if let Ok(Some((content, used))) = wire::frame(&bytes)
            && used == bytes.len()
        {
            assert_eq!(content[..content.len() - 4], *data);
            assert_eq!(wire::decode_messages(content).expect("encoded messages decode"), messages);
        }
    }
    if let Ok(ring) = wire::decode::<Ring>(data) {
        let mut bytes = Vec::new();
        wire::encode(&ring, &mut bytes);
        assert_eq!(contents(&bytes), data);
        let last = ring.size() - 1;
        assert!(!ring.owners(kv::core::types::Slot(last)).all().is_empty());
    }
}

/// Checks the messages of a bundle against a decoding by postcard alone.
fn check_bundle(message: &Message) {
    let kv::core::message::Body::RegisterBundle(_) = &message.body else { return };
    let parts = message.unbatched().unwrap_or_default();
    let bytes = &tagged_bytes(message);
    let expected = match postcard::take_from_bytes::<Vec<&[u8]>>(&bytes[2..]) {
        // The number of messages takes one byte.
        Ok((contents, [])) if bytes[2] <= 64 && bytes.len() - 2 <= 16 * 1024 => contents,
        Ok(_) | Err(_) => Vec::new(),
    };
    assert_eq!(parts.len(), expected.len());

    for (part, content) in parts.into_iter().zip(expected) {
        assert_eq!(tagged_bytes(&part), [&[0, 1], content].concat());
        assert_eq!(part.epoch, message.epoch);
        // It may be malformed, but must not panic or reserve what it does not hold.
        RegisterMessage::decode(&part);
    }
}

/// Returns the bytes of a tagged message: a zero, the tag and the content.
fn tagged_bytes(message: &Message) -> Vec<u8> {
    let encoded = postcard::to_stdvec(&message.body).expect("a message has an encoding");
    let (_variant, bytes): (u8, Vec<u8>) =
        postcard::from_bytes(&encoded).expect("the message has a tag");
    bytes
}

/// Concatenates the payloads of frames.
fn contents(mut frames: &[u8]) -> Vec<u8> {
    let mut contents = Vec::new();
    while let Some((content, used)) =
        wire::frame(frames).expect("encoded frames are within the limit")
    {
        contents.extend_from_slice(content);
        frames = &frames[used..];
    }
    contents
}

/// Fuzzes the store against a last-writer-wins map. Each operation takes four bytes of input.
pub fn store(data: &[u8]) {
    const SIZE: u16 = 8;
    let mut store = Store::new(1, SIZE);
    let mut model: BTreeMap<String, Record> = BTreeMap::new();
    for step in data.chunks_exact(4) {
        let key = "k".repeat(usize::from(step[0] % 40));
        let version = Version {
            timestamp: Timestamp(u64::from(step[1])),
            node: NodeId(u32::from(step[2] % 4)),
        };
        // A version identifies one write, so derive the value from the version.
        let is_tombstone = step[1] % 5 == 0;
        let text = format!("{version}{}", "v".repeat(usize::from(step[1])));
        let value = (!is_tombstone).then(|| Value::trusted(&text));
        let record = Record { version, value };
        let wins = model.get(&key).is_none_or(|stored| version > stored.version);
        assert_eq!(store.merge(slot_of(&key, SIZE), &key, &record), wins);
        if wins {
            model.insert(key.clone(), record);
        }
        assert_eq!(store.get(&key).as_ref(), model.get(&key));
    }
    store.check();
    let all: Vec<(Key, Record)> =
        model.iter().map(|(key, record)| (Key::trusted(key), record.clone())).collect();
    assert_eq!(store.records(), all);
}
