//! Tests of corruption, full disks and failed fsyncs.

use std::io::ErrorKind;

use super::*;
use crate::disk::{Damage, Extent};

fn extent(file: &str, at: u64, length: u64) -> Extent {
    Extent { file: file.to_string(), at, length }
}

/// Returns a copy of a fully synced disk after a power failure.
fn after_power_loss(disk: &Disk) -> Disk {
    let copy = disk.copy();
    copy.power_off(&mut random(0));
    copy
}

#[test]
fn bit_flip_corrupts_data_at_rest_and_is_reported() {
    for seed in 0..100 {
        let disk = Disk::default();
        durable_file(&disk, "a", &sectors(3));
        durable_file(&disk, "b", &[9; 100]).write_at(0, b"x").unwrap();
        let before = disk.seen();

        let Some(Damage::Flipped { place, bit }) = disk.flip_bit(&mut random(seed)) else {
            panic!("something is at rest");
        };

        assert_eq!(place.file, "a", "the sector of b is dirty");
        let at = usize::try_from(place.at).unwrap();
        let mut expected = before.clone();
        expected.get_mut("a").unwrap()[at] ^= 1 << bit;
        assert_eq!((disk.seen(), &disk.safe()["a"]), (expected.clone(), &expected["a"]));
        assert_eq!(disk.damaged(), std::slice::from_ref(&place));
        assert_eq!(disk.damage(), [Damage::Flipped { place, bit }]);
    }

    assert_eq!(Disk::default().flip_bit(&mut random(0)), None);
}

#[test]
fn flip_bit_at_rejects_data_not_at_rest() {
    let disk = Disk::default();
    let file = durable_file(&disk, "a", &sectors(2));
    let flip = |name: &str, at, bit| disk.flip_bit_at(name, at, bit).map_err(|error| error.kind());
    assert_eq!(flip("b", 0, 0), Err(ErrorKind::NotFound));
    for (at, bit) in [(1_024, 0), (u64::MAX, 0), (0, 8)] {
        assert_eq!(flip("a", at, bit), Err(ErrorKind::InvalidInput));
    }

    file.write_at(0, b"x").unwrap();
    assert_eq!(flip("a", 9, 0), Err(ErrorKind::InvalidInput), "the sector is dirty");
    assert_eq!(flip("a", 600, 7).unwrap().to_string(), "bit 7 of 1 byte at 600 of a flips");
    assert_eq!(disk.seen()["a"][600], 2 ^ 128);
}

#[test]
fn corruption_lasts_until_durably_overwritten() {
    let disk = Disk::default();
    let file = durable_file(&disk, "a", &[1; 100]);
    disk.flip_bit_at("a", 10, 0).unwrap();

    file.write_at(100, &[1; 100]).unwrap();
    file.sync().unwrap();
    assert_eq!(disk.damaged(), [extent("a", 10, 1)], "an adjacent write repairs nothing");
    assert!(disk.is_damaged("a", &(0..11)));
    assert!(disk.is_damaged("a", &(10..200)));
    assert!(!disk.is_damaged("a", &(0..10)));
    assert!(!disk.is_damaged("a", &(11..200)));
    assert!(!disk.is_damaged("b", &(0..200)));

    disk.rename("a", "b").unwrap();
    assert_eq!(disk.damaged(), [extent("b", 10, 1)], "corruption follows a rename");

    file.write_at(10, &[1]).unwrap();
    assert!(disk.is_damaged("b", &(0..200)), "the repair is not durable yet");
    file.sync().unwrap();
    assert_eq!((disk.damaged(), disk.damage().len()), (vec![], 1));
}

#[test]
fn sector_swap_exchanges_two_sectors_at_rest() {
    let mut between_files = 0;
    for seed in 0..100 {
        let disk = Disk::default();
        durable_file(&disk, "a", &sectors(3));
        durable_file(&disk, "b", &[9; 1_024]);
        let before = disk.seen();

        let Some(Damage::Swapped(one, other)) = disk.swap_sectors(&mut random(seed)) else {
            panic!("some sectors differ");
        };

        let bytes = |from: &std::collections::BTreeMap<String, Vec<u8>>, place: &Extent| {
            let at = usize::try_from(place.at).unwrap();
            from[&place.file][at..at + 512].to_vec()
        };
        let after = disk.seen();
        assert_eq!(bytes(&after, &one), bytes(&before, &other), "seed {seed}");
        assert_eq!(bytes(&after, &other), bytes(&before, &one), "seed {seed}");
        assert!(disk.is_damaged(&one.file, &(one.at..one.at + 1)));
        assert_eq!(disk.damaged().iter().map(|place| place.length).sum::<u64>(), 1_024);
        between_files += u32::from(one.file != other.file);
    }

    assert!((10..90).contains(&between_files));
    let disk = Disk::default();
    durable_file(&disk, "a", &[1; 1_024]);
    assert_eq!(disk.swap_sectors(&mut random(0)), None, "the sectors are equal");
}

#[test]
fn misdirected_write_misses_its_target_and_overwrites_another() {
    let mut same_file = 0;
    let mut other_file = 0;
    for seed in 0..100 {
        let disk = Disk::default();
        let file = durable_file(&disk, "a", &sectors(4));
        durable_file(&disk, "b", &[9; 700]);

        disk.misdirect_next_write(&mut random(seed));
        file.write_at(512, &[77; 512]).unwrap();
        assert_eq!(disk.damage(), [], "no fsync has succeeded yet");
        file.sync().unwrap();

        let [Damage::Misdirected { meant, hit: Some(hit) }] = &disk.damage()[..] else {
            panic!("{:?}", disk.damage());
        };
        assert_eq!(*meant, extent("a", 512, 512));
        assert_eq!(disk.seen()["a"][512..1_024], [77; 512], "the cache has it");

        let after = after_power_loss(&disk);
        assert_eq!(after.seen()["a"][512..1_024], [2; 512]);
        let at = usize::try_from(hit.at).unwrap();
        let end = at + usize::try_from(hit.length).unwrap();
        assert!(after.seen()[&hit.file][at..end].iter().all(|byte| *byte == 77));
        assert_eq!(hit.at % 512, 0);
        assert_ne!(hit, meant);
        for place in [meant, hit] {
            assert!(after.is_damaged(&place.file, &(place.at..place.at + place.length)));
        }

        same_file += u32::from(hit.file == "a");
        other_file += u32::from(hit.file == "b");
    }

    assert!(same_file > 10, "{same_file} {other_file}");
    assert!(other_file > 10, "{same_file} {other_file}");
}

#[test]
fn misdirected_write_without_another_sector_is_only_lost() {
    let disk = Disk::default();
    let file = disk.create("a").unwrap();
    disk.misdirect_next_write(&mut random(1));
    file.write_at(0, b"text").unwrap();
    file.sync().unwrap();
    assert_eq!(disk.damage(), [Damage::Misdirected { meant: extent("a", 0, 4), hit: None }]);
    assert_eq!(disk.damaged(), [extent("a", 0, 4)]);
}

#[test]
fn lost_write_is_reported_durable_but_not_persisted() {
    let disk = Disk::default();
    let file = durable_file(&disk, "a", &sectors(3));

    disk.lose_next_write();
    file.write_at(512, &[7; 512]).unwrap();
    file.write_at(1_024, &[8; 512]).unwrap();
    file.sync().unwrap();

    assert_eq!(disk.damage(), [Damage::Lost(extent("a", 512, 512))]);
    assert_eq!(disk.seen()["a"], [[1; 512], [7; 512], [8; 512]].concat());
    let expected = [[1; 512], [2; 512], [8; 512]].concat();
    assert_eq!(after_power_loss(&disk).seen()["a"], expected);

    disk.drop_cache();
    assert_eq!(disk.seen()["a"], expected, "dropping the cache exposes the loss");
    assert_eq!(disk.damaged(), [extent("a", 512, 512)]);
}

#[test]
fn lost_write_before_fsync_is_not_corruption() {
    for seed in 0..50 {
        let disk = Disk::default();
        let file = durable_file(&disk, "a", &sectors(3));
        disk.lose_next_write();
        file.write_at(0, &[7; 512]).unwrap();
        disk.power_off(&mut random(seed));
        assert_eq!((&disk.seen()["a"], disk.damaged()), (&sectors(3), vec![]));
    }
}

#[test]
fn dropping_the_cache_keeps_dirty_sectors() {
    let disk = Disk::default();
    let file = durable_file(&disk, "a", &sectors(2));
    file.write_at(1_000, &[7; 1_000]).unwrap();
    let before = disk.seen();
    disk.drop_cache();
    assert_eq!(disk.seen(), before);
}

#[test]
fn full_disk_writes_the_part_that_fits() {
    let disk = Disk::default();
    let file = durable_file(&disk, "a", &[1; 100]);
    assert_eq!(disk.used_bytes(), 1_024, "one sector for the file, and one for its bytes");
    disk.set_capacity(Some(1_024 + 512));
    let full = |result: std::io::Result<()>| result.unwrap_err().kind() == ErrorKind::StorageFull;

    assert!(full(file.write_at(100, &[2; 2_000])));
    assert_eq!(disk.seen()["a"], [vec![1; 100], vec![2; 924]].concat());
    assert!(full(disk.create("b").map(drop)));
    assert!(!disk.seen().contains_key("b"));

    file.write_at(0, &[3; 1_024]).expect("an overwrite needs no space");
    assert!(full(file.write_at(5_000, b"x")));
    assert_eq!((file.length().unwrap(), disk.counts().refused), (1_024, 3));
    file.sync().expect("fsync succeeds on a full disk");

    disk.set_capacity(None);
    file.write_at(1_024, &[2; 2_000]).unwrap();
    disk.create("b").unwrap();
}

#[test]
fn unlink_frees_space_only_after_directory_fsync() {
    let disk = Disk::default();
    drop(durable_file(&disk, "a", &sectors(4)));
    disk.set_capacity(Some(disk.used_bytes()));
    disk.remove("a").unwrap();
    assert_eq!(disk.create("b").unwrap_err().kind(), ErrorKind::StorageFull);
    disk.sync_names().unwrap();
    disk.create("b").unwrap();
}

/// The trap that PostgreSQL hit in 2018: retrying a failed fsync is not enough.
#[test]
fn retried_fsync_succeeds_without_persisting_dropped_sectors() {
    let mut partly = 0;
    for seed in 0..50 {
        let disk = Disk::default();
        let file = durable_file(&disk, "a", &sectors(3));

        disk.fail_next_sync(&mut random(seed));
        file.write_at(0, &[7; 1_536]).unwrap();
        assert_eq!(file.sync().unwrap_err().kind(), ErrorKind::Other);
        assert_eq!(disk.damaged(), [], "no fsync has succeeded yet");

        file.sync().expect("the second one succeeds");
        assert_eq!(disk.seen()["a"], [7; 1_536], "reads still show it");
        let after = after_power_loss(&disk).seen().remove("a").unwrap();
        let missing = after.iter().filter(|byte| **byte != 7).count();
        assert!(missing > 0, "seed {seed}: it is not on the platter");
        assert_eq!(disk.damaged().iter().map(|place| place.length).sum::<u64>(), missing as u64);
        assert!(matches!(disk.damage()[..], [Damage::Dropped(_), ..]));
        partly += u32::from(missing < 1_536);

        file.write_at(0, &[7; 1_536]).unwrap();
        file.sync().unwrap();
        assert_eq!(after_power_loss(&disk).seen()["a"], [7; 1_536], "it was written again");
        assert_eq!((disk.damaged(), disk.counts().failed_syncs), (vec![], 1));
    }

    assert!((10..50).contains(&partly), "some sectors persist: {partly}");
}

#[test]
fn power_failure_after_failed_fsync_tears_no_sector() {
    for seed in 0..50 {
        let disk = Disk::default();
        let file = durable_file(&disk, "a", &sectors(1));

        disk.fail_next_sync(&mut random(seed));
        file.write_at(0, &[7; 600]).unwrap();
        file.sync().unwrap_err();
        disk.power_off(&mut random(seed));

        let bytes = &disk.seen()["a"];
        let is_untorn =
            |sector: &[u8]| [1, 7, 0].iter().any(|fill| sector.iter().all(|b| b == fill));
        assert!(bytes.chunks(512).all(is_untorn), "seed {seed}: the failed sync tore nothing");
        assert_eq!(disk.damaged(), []);
    }
}

#[test]
fn failed_directory_fsync_can_be_retried() {
    let disk = Disk::default();
    disk.create("a").unwrap();
    disk.fail_next_sync(&mut random(1));
    disk.sync_names().unwrap_err();
    assert_eq!(disk.safe().len(), 0);
    disk.sync_names().unwrap();
    assert_eq!(disk.safe().len(), 1);
}

#[test]
fn healing_clears_capacity_latency_and_armed_faults() {
    let disk = Disk::default();
    disk.set_capacity(Some(0));
    disk.set_latency_us(90);
    disk.lose_next_write();
    disk.fail_next_sync(&mut random(1));
    assert_eq!(disk.latency_us(), 90);

    disk.heal();
    durable_file(&disk, "a", b"text");
    assert_eq!((disk.latency_us(), disk.damage(), disk.damaged()), (0, vec![], vec![]));
}
