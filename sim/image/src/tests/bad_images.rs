//! A bad image gets an error that names the cause, and leaves nothing behind.

use std::{fs, io::Read, path::Path};

use serde_json::{Value, json};
use tar::{EntryType, Header};

use super::{Entry, entry, file, gzip, import, layer, write_layout};
use crate::{import::read_in_memory, layer::Merger, store::Store};

#[track_caller]
fn assert_rejected(expected: &str, write: impl FnOnce(&Path)) {
    let top = tempfile::tempdir().unwrap();
    let layout = top.path().join("layout");
    write(&layout);

    let cache = top.path().join("cache");
    let error = import(&layout, &Store::open(&cache, u64::MAX).unwrap()).unwrap_err();
    assert!(error.contains(expected), "expected {expected:?} in: {error}");

    assert_eq!(fs::read_dir(top.path()).unwrap().count(), 2);
    let names = fs::read_dir(cache).unwrap().map(|entry| entry.unwrap().file_name());
    let rests: Vec<_> = names.filter(|name| name != "aliases" && name != "import.lock").collect();
    assert!(rests.is_empty(), "{rests:?}");
}

#[track_caller]
fn assert_entries_rejected(expected: &str, entries: &[Entry]) {
    assert_rejected(expected, |layout| _ = write_layout(layout, &[layer(entries)], |_| {}));
}

fn blob_path(layout: &Path, descriptor: &Value) -> std::path::PathBuf {
    layout.join("blobs").join(descriptor["digest"].as_str().unwrap().replace(':', "/"))
}

#[test]
fn other_platform_is_rejected() {
    assert_rejected("it is for linux/arm64", |layout| {
        write_layout(layout, &[], |config| config["architecture"] = json!("arm64"));
    });
}

#[test]
fn wrong_digest_is_rejected() {
    assert_rejected("layer 1 of 1: blobs/sha256/", |layout| {
        let layers = write_layout(layout, &[layer(&[file("a", "one")])], |_| {});
        fs::write(blob_path(layout, &layers[0]), layer(&[file("a", "two")])).unwrap();
    });
    assert_rejected("has a wrong digest", |layout| {
        write_layout(layout, &[], |_| {});
        for blob in fs::read_dir(layout.join("blobs/sha256")).unwrap().map(Result::unwrap) {
            fs::write(blob.path(), [fs::read(blob.path()).unwrap(), b" ".into()].concat()).unwrap();
        }
    });
}

#[test]
fn truncated_layer_is_rejected() {
    let whole = layer(&[file("a", &"text".repeat(1_000))]);
    assert_rejected("is truncated: it has 20 of", |layout| {
        let layers = write_layout(layout, std::slice::from_ref(&whole), |_| {});
        fs::write(blob_path(layout, &layers[0]), &gzip(&whole)[..20]).unwrap();
    });
    assert_rejected(r#"it is truncated: "a" has 488 of 4000 bytes"#, |layout| {
        write_layout(layout, &[whole[..1_000].into()], |_| {});
    });
}

#[test]
fn path_that_leaves_the_root_is_rejected() {
    assert_entries_rejected("leaves the root", &[file("a/../../escaped", "text")]);
    assert_entries_rejected("leaves the root", &[entry(EntryType::Link, "a", "../../etc/passwd")]);
    assert_entries_rejected("which is no file", &[entry(EntryType::Link, "a", "/etc/passwd")]);

    let up = entry(EntryType::Symlink, "up", "../../..");
    assert_entries_rejected("leaves the root, through a link", &[up, file("up/escaped", "text")]);
    let cycle = entry(EntryType::Symlink, "a", "a");
    assert_entries_rejected("more than 40 links", &[cycle, file("a/b", "text")]);
}

/// A source that repeats some bytes forever.
struct Endless(Vec<u8>, usize);

impl Read for Endless {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let count = (&self.0[self.1..]).read(buffer)?;
        self.1 = (self.1 + count) % self.0.len();
        Ok(count)
    }
}

fn header(kind: EntryType, size: u64) -> Vec<u8> {
    let mut header = Header::new_gnu();
    header.set_path("a").unwrap();
    header.set_entry_type(kind);
    header.set_size(size);
    header.set_mode(0o644);
    header.set_cksum();
    header.as_bytes().into()
}

#[test]
fn endless_layer_meets_a_limit() {
    for (kind, size, expected) in [
        (EntryType::Regular, 17 << 30, "the files exceed 16 GiB"),
        (EntryType::GNULongName, 4 << 30, "headers exceed 1 MiB"),
        (EntryType::XHeader, 4 << 30, "headers exceed 1 MiB"),
    ] {
        let error = Merger::new(None).apply(Endless(header(kind, size), 0)).unwrap_err();
        assert!(error.contains(expected), "expected {expected:?} in: {error}");
    }
}

#[test]
#[ignore = "reads 500,000 entries; run by `cargo verify --all`"]
fn endless_entries_meet_a_limit() {
    let error = Merger::new(None).apply(Endless(header(EntryType::Char, 0), 0)).unwrap_err();
    assert_eq!(error, "there are more than 500000 files and directories");
}

#[test]
fn exported_container_is_recognized() {
    let [as_archive, as_layer] = read_in_memory(&layer(&[file("bin/sh", "text")]));
    assert!(as_archive.unwrap_err().contains("and not `docker export`"));
    assert_eq!(as_layer, Ok(()));
}
