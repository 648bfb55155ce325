//! A volume with a base behaves as one that has had the same files durably from the start.

use std::{collections::BTreeMap, io, sync::Arc};

use crate::{
    disk::{
        base::{BaseInode, BaseTree},
        status::InodeKind,
        volume::{Volume, VolumeOptions},
    },
    util::random::Random,
};

/// The path of each inode, and the contents of a file.
const INODES: [(&str, Option<&[u8]>); 6] = [
    ("", None),
    ("a", None),
    ("a/a", None),
    ("a/a/b", Some(b"deep")),
    ("a/b", Some(&[7; 600])),
    ("b", Some(b"top")),
];
/// A further name of the last.
const LINK: &str = "a/c";

struct Base;

impl BaseTree for Base {
    fn inode(&self, number: u32) -> BaseInode {
        let (path, contents) = INODES[number as usize];
        let kind = if contents.is_some() { InodeKind::File } else { InodeKind::Directory };
        let length = contents.map_or(0, |bytes| bytes.len() as u64);
        BaseInode { length, links: if path == "b" { 2 } else { 1 }, ..BaseInode::new(kind, 0o755) }
    }

    fn entry(&self, directory: u32, name: &str) -> Option<u32> {
        let path = format!("{}/{name}", INODES[directory as usize].0);
        let path = if path == LINK { "b" } else { path.trim_start_matches('/') };
        (0..).zip(INODES).find(|(_, (other, _))| *other == path).map(|(number, _)| number)
    }

    fn names(&self, directory: u32) -> Vec<String> {
        let names = ["a", "b", "c"].into_iter().filter(|it| self.entry(directory, it).is_some());
        names.map(String::from).collect()
    }

    fn read_at(&self, file: u32, at: u64, buffer: &mut [u8]) -> io::Result<()> {
        buffer.copy_from_slice(&INODES[file as usize].1.unwrap()[at as usize..][..buffer.len()]);
        Ok(())
    }
}

fn empty_volume(seed: u64) -> Volume {
    Volume::new(VolumeOptions {
        seed,
        epoch_us: 0,
        sync_us: (1, 1),
        is_strict: false,
        has_write_back: true,
        keeps_text: false,
    })
}

fn with_base(seed: u64) -> Volume {
    let volume = empty_volume(seed);
    volume.install_base(Arc::new(Base), 0);
    volume
}

fn with_copies(seed: u64) -> Volume {
    let volume = empty_volume(seed);
    for (path, contents) in INODES {
        if let Some(bytes) = contents {
            volume.install(path, bytes).unwrap();
        }
    }
    volume.install_link("b", LINK).unwrap();
    volume.settle();
    volume
}

/// Returns the number of names and the contents at each path.
fn files_of(volume: &Volume) -> BTreeMap<String, (u64, Vec<u8>)> {
    let mut files = BTreeMap::new();
    let mut pending = vec![String::new()];
    while let Some(directory) = pending.pop() {
        for (name, status) in volume.list(directory.trim_end_matches('/')).unwrap() {
            let path = format!("{directory}{name}");
            let mut bytes = vec![0; status.length as usize];
            if status.kind == InodeKind::Directory {
                pending.push(format!("{path}/"));
            } else {
                volume.open(&path).unwrap().read_at(0, &mut bytes).unwrap();
            }
            files.insert(path, (status.links, bytes));
        }
    }
    files
}

fn draw_path(random: &mut Random) -> String {
    let depth = random.random_range(1..=3);
    let names: Vec<_> = (0..depth).map(|_| ["a", "b", "c"][random.random_range(0..3)]).collect();
    names.join("/")
}

/// Takes a random step. Each change to contents is synced, so a power failure need only undo names.
fn step(volume: &Volume, random: &mut Random) -> Result<u64, io::ErrorKind> {
    let path = draw_path(random);
    let other = draw_path(random);
    let file = || {
        let file = volume.open(&path)?;
        file.read_at(0, &mut []).map(|_| file)
    };

    let result = match random.random_range(0..9) {
        0 | 1 => volume.rename(&path, &other),
        2 => volume.remove_file(&path),
        3 => volume.remove_directory(&path),
        4 => volume.create(&path, InodeKind::Directory).map(drop),
        5 => file().and_then(|file| file.write_at(2, b"new").and_then(|()| file.sync())),
        6 => file().and_then(|file| file.set_len(3).and_then(|()| file.sync())),
        7 => return volume.status(&path).map(|status| status.links).map_err(|error| error.kind()),
        _ => {
            volume.read(|tree| {
                tree.disk.names.power_off(random);
                tree.disk.invalidate_handles();
            });
            Ok(())
        }
    };
    result.map(|()| 0).map_err(|error| error.kind())
}

#[test]
fn base_equals_durable_copies_under_changes_and_power_failures() {
    let mut changed = 0;
    for seed in 0..2_000 {
        let [lazy, eager] = [with_base(seed), with_copies(seed)].map(|volume| {
            let mut random = Random::new(seed, "steps");
            let results: Vec<_> = (0..16).map(|_| step(&volume, &mut random)).collect();
            (results, files_of(&volume))
        });

        assert_eq!(lazy, eager, "seed {seed}");
        changed += u32::from(lazy.1 != files_of(&with_copies(seed)));
    }
    assert!(changed > 1_000, "only {changed} seeds change anything");
}

#[test]
fn power_failure_keeps_what_the_base_had_in_a_changed_file() {
    for seed in 0..50 {
        let volume = with_base(seed);
        volume.open("a/b").unwrap().write_at(0, b"x").unwrap();
        volume.crash(false);

        let (_, bytes) = &files_of(&volume)["a/b"];
        assert_eq!(bytes[1..], [7; 599]);
    }
}
