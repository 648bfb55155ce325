//! Tests of the volumes that several nodes mount.

use std::{collections::BTreeSet, io::ErrorKind};

use crate::disk::{
    crash_points::FileCrashPoint,
    status::InodeKind,
    volume::{Volume, VolumeFault, VolumeOptions},
};

struct Node {
    disk: Volume,
    shared: Volume,
}

fn two_nodes(seed: u64) -> [Node; 2] {
    let disks = [seed, !seed].map(|seed| {
        let disk = Volume::new(VolumeOptions {
            seed,
            epoch_us: 0,
            sync_us: (1, 1),
            is_strict: false,
            has_write_back: true,
            keeps_text: true,
        });
        disk.install("own", &[]).unwrap();
        disk
    });

    let shared = disks[0].new_shared("data");
    disks.map(|disk| Node { shared: disk.mount(&shared), disk })
}

/// Returns the lengths that a file of four unsynced bytes has after some events, or `None` where it is missing.
fn outcomes(events: impl Fn(&Node, &Node)) -> BTreeSet<Option<u64>> {
    let outcome = |seed| {
        let [writer, other] = two_nodes(seed);
        writer.shared.create("file", InodeKind::File).unwrap().write_at(0, b"text").unwrap();
        events(&writer, &other);
        other.shared.open("file").and_then(|file| file.length()).ok()
    };
    (0..50).map(outcome).collect()
}

#[test]
fn power_failure_tears_only_what_the_owner_alone_has_seen() {
    let torn = outcomes(|writer, _| _ = writer.disk.crash(false));
    assert!(torn.is_superset(&[None, Some(0), Some(4)].into()), "{torn:?}");

    let intact = BTreeSet::from([Some(4)]);
    assert_eq!(outcomes(|writer, _| _ = writer.disk.crash(true)), intact);
    assert_eq!(outcomes(|_, other| _ = other.disk.crash(false)), intact);

    let after_a_read = outcomes(|writer, other| {
        other.shared.status("file").unwrap();
        writer.shared.status("file").unwrap();
        writer.disk.crash(false);
    });
    assert_eq!(after_a_read, intact);

    let after_a_minute = outcomes(|writer, _| {
        writer.disk.write_back(60_000_000);
        writer.disk.crash(false);
    });
    assert_eq!(after_a_minute, intact);
}

#[test]
fn handle_of_another_node_survives_a_power_failure() {
    let [writer, reader] = two_nodes(0);
    writer.shared.create("file", InodeKind::File).unwrap().write_at(0, b"text").unwrap();
    let file = reader.shared.open("file").unwrap();

    writer.shared.remove_file("file").unwrap();
    writer.shared.open("").unwrap().sync().unwrap();
    writer.disk.crash(false);
    assert_eq!(file.read_at(0, &mut [0; 8]).unwrap(), 4);
}

#[test]
fn shared_volume_meets_the_faults_of_its_user() {
    let [faulty, healthy] = two_nodes(0);
    let file = faulty.shared.create("file", InodeKind::File).unwrap();

    faulty.disk.set_fault(VolumeFault::Full, true);
    assert_eq!(file.write_at(0, &[1; 4_096]).unwrap_err().kind(), ErrorKind::StorageFull);
    healthy.shared.open("file").unwrap().write_at(0, &[1; 4_096]).unwrap();

    faulty.disk.set_fault(VolumeFault::FailedFsync, true);
    file.sync().unwrap_err();
    assert!(faulty.disk.corrupt().unwrap().contains("file"));

    faulty.disk.arm(FileCrashPoint { operations: 0, is_kill: true }, true);
    faulty.shared.remove_file("file").unwrap_err();
    assert!(faulty.disk.has_struck());
    faulty.disk.crash(true);
    healthy.shared.status("file").unwrap();
}
