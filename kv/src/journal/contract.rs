//! Conformance tests for [`Disk`]. The tests of each implementation run them.

use std::io::ErrorKind;

use super::disk::{Disk, DiskFile};

/// Runs all conformance tests on a disk whose directory is empty, and leaves it empty.
///
/// # Panics
///
/// The disk violates the contract of [`Disk`].
pub fn check(disk: &impl Disk) {
    assert_eq!(names(disk), [""; 0], "the directory must start empty");
    check_names(disk);
    check_reads_and_writes(disk);
    check_open_files_outlive_names(disk);
    assert_eq!(names(disk), [""; 0], "the directory must end empty");
}

fn names(disk: &impl Disk) -> Vec<String> {
    disk.names().expect("names")
}

fn content(file: &impl DiskFile) -> Vec<u8> {
    let mut bytes =
        vec![
            7;
            usize::try_from(file.length().expect("length")).expect("the length fits in usize") + 9
        ];
    let count = file.read_at(0, &mut bytes).expect("read");
    assert!(
        bytes[count..].iter().all(|byte| *byte == 7),
        "the read changed bytes beyond its count"
    );
    bytes.truncate(count);
    bytes
}

fn check_names(disk: &impl Disk) {
    let missing =
        |result: std::io::Result<()>| assert_eq!(result.unwrap_err().kind(), ErrorKind::NotFound);
    missing(disk.open("b").map(drop));
    missing(disk.remove("b"));
    missing(disk.rename("b", "a"));
    for (name, text) in [("b", "first"), ("a", "second")] {
        disk.create(name).expect("create").write_at(0, text.as_bytes()).expect("write");
    }
    assert_eq!(names(disk), ["a", "b"], "names are sorted");
    let again = disk.create("b").map(drop).unwrap_err();
    assert_eq!(again.kind(), ErrorKind::AlreadyExists);
    assert_eq!(content(&disk.open("b").expect("open")), b"first", "a failed create keeps the file");
    disk.rename("b", "c").expect("rename");
    assert_eq!(names(disk), ["a", "c"]);
    disk.rename("c", "a").expect("rename over another");
    assert_eq!(names(disk), ["a"]);
    assert_eq!(content(&disk.open("a").expect("open")), b"first");
    disk.sync_names().expect("sync");
    disk.remove("a").expect("remove");
    disk.sync_names().expect("sync");
    missing(disk.open("a").map(drop));
}

fn check_reads_and_writes(disk: &impl Disk) {
    let file = disk.create("bytes").expect("create");
    assert_eq!(content(&file), b"");
    file.sync().expect("an empty file can be synced");
    file.write_at(0, b"").expect("an empty write succeeds");
    file.write_at(3, b"de").expect("beyond the end");
    assert_eq!(content(&file), b"\0\0\0de");
    file.write_at(1, b"bc").expect("within");
    file.write_at(4, b"EFG").expect("over the end");
    assert_eq!(content(&file), b"\0bcdEFG");
    assert_eq!(file.length().expect("length"), 7);
    file.sync().expect("sync");
    let mut two = [0; 2];
    for (at, expected) in [(2, &b"cd"[..]), (6, b"G"), (7, b""), (900, b"")] {
        let count = file.read_at(at, &mut two).expect("read");
        assert_eq!(&two[..count], expected, "at {at}");
    }
    // Larger than a sector, a page of the cache, and what one system call may transfer.
    let large: Vec<u8> =
        (0..100_003_u32).map(|n| n.to_le_bytes()[0] ^ n.to_le_bytes()[1]).collect();
    file.write_at(4_093, &large).expect("a large write");
    let other = disk.open("bytes").expect("open again");
    let read_back = content(&other);
    assert_eq!(read_back.len(), 4_093 + large.len());
    assert!(read_back[7..4_093].iter().all(|byte| *byte == 0), "a hole reads as zeros");
    assert!(read_back[4_093..] == large, "a large write reads back intact");
    file.write_at(0, b"A").expect("write");
    assert_eq!(content(&other)[..2], *b"Ab", "two handles share one file");
    disk.remove("bytes").expect("remove");
}

fn check_open_files_outlive_names(disk: &impl Disk) {
    let file = disk.create("old").expect("create");
    file.write_at(0, b"one").expect("write");
    disk.rename("old", "new").expect("rename");
    file.write_at(3, b"two").expect("a renamed file stays writable");
    assert_eq!(content(&disk.open("new").expect("open")), b"onetwo");
    disk.remove("new").expect("remove");
    file.write_at(6, b"six").expect("a removed file stays writable");
    assert_eq!(content(&file), b"onetwosix");
    file.sync().expect("sync");
    let next = disk.create("new").expect("the name is free");
    assert_eq!(content(&next), b"", "the name refers to a new file");
    disk.remove("new").expect("remove");
}
