//! Our tree of seeded stacks of layers equals that of `umoci unpack`.

use std::{
    collections::BTreeMap,
    fs,
    io::Write as _,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _},
    path::Path,
    process::Command,
};

use harness::{Random, guest::BaseTree as _};
use tar::EntryType;

use super::{Entry, entry, import, layer, write_layout};
use crate::{
    Image,
    index::{Content, Escape, ROOT},
    layer::Merger,
    root::Root,
    store::Store,
};

const STACKS: u64 = 200;
const NAMES: [&str; 3] = ["a", "b", "c"];

fn pick<'a>(choices: &[&'a str], random: &mut Random) -> &'a str {
    choices[random.random_range(0..choices.len())]
}

fn draw_path(depth: usize, random: &mut Random) -> String {
    (0..depth).map(|_| pick(&NAMES, random)).collect::<Vec<_>>().join("/")
}

fn draw_entry(random: &mut Random) -> Entry {
    let parent = draw_path(random.random_range(0..=2), random);
    let start = pick(&["", "", "./", "/"], random);
    let at = |name: &str| format!("{start}{}", format!("{parent}/{name}").trim_start_matches('/'));
    let name = pick(&NAMES, random);
    let target = draw_path(random.random_range(1..=2), random);

    let drawn = match random.random_range(0..16) {
        0..=3 => entry(EntryType::Directory, &at(name), ""),
        4..=7 => entry(EntryType::Regular, &at(name), &"text".repeat(random.random_range(0..200))),
        8 => entry(EntryType::Symlink, &at(name), &target),
        9 => entry(EntryType::Symlink, &at(name), &format!("/{target}")),
        10 | 11 => entry(EntryType::Link, &at(name), &target),
        12 => entry(EntryType::Fifo, &at(name), ""),
        13 | 14 => entry(EntryType::Regular, &at(&format!(".wh.{name}")), ""),
        _ => entry(EntryType::Regular, &at(".wh..wh..opq"), ""),
    };
    Entry {
        mode: random.random_range(0..0o10_000),
        owner: (random.random_range(0..3), random.random_range(0..3)),
        modified: random.random_range(1..1 << 31),
        ..drawn
    }
}

/// Returns whether an entry is one that a build could write next: its directory exists, and it changes a name at most once.
fn is_valid(layers: &[Vec<Entry>], next: &Entry, written: &mut Vec<Vec<String>>) -> bool {
    let mut merger = Merger::new(None);
    for entries in layers {
        merger.apply(&layer(entries)[..]).unwrap();
    }

    let (parent, name) = next.path.rsplit_once('/').unwrap_or(("", &next.path));
    let Ok(mut path) = merger.index.resolve(parent, Escape::Refuse) else { return false };
    let has_directory =
        merger.index.find(&path).is_some_and(|it| merger.index.entries(it).is_some());
    path.push(name.into());

    // A hard link must outlive the name that it replaces.
    let original =
        merger.index.resolve(next.text.rsplit_once('/').map_or("", |it| it.0), Escape::Refuse);
    let replaces_original =
        next.kind.is_hard_link() && (merger.index.find(&path).is_some() || original.is_err());

    let is_valid = has_directory
        && !replaces_original
        && !written.contains(&path)
        && merger.apply(&layer(std::slice::from_ref(next))[..]).is_ok();
    written.extend(is_valid.then_some(path));
    is_valid
}

fn draw_stack(seed: u64) -> Vec<Vec<Entry>> {
    let mut random = Random::new(seed, "layers");
    let mut layers: Vec<Vec<Entry>> = Vec::new();
    for _ in 0..random.random_range(2..=4) {
        layers.push(Vec::new());
        let mut written = Vec::new();
        for _ in 0..20 {
            let next = draw_entry(&mut random);
            if is_valid(&layers, &next, &mut written) {
                layers.last_mut().unwrap().push(next);
            }
        }
    }
    layers
}

/// A line for each path. A directory's time and its number of names are left out, because unpacking changes them.
type Tree = BTreeMap<String, String>;

fn our_tree(image: &std::sync::Arc<Image>) -> Tree {
    let root = Root::new(image, &[]);
    let mut tree = Tree::new();
    let mut pending = vec![(String::new(), ROOT)];
    while let Some((directory, number)) = pending.pop() {
        for (name, &number) in image.index.entries(number).into_iter().flatten() {
            let path = format!("{directory}/{name}");
            let inode = image.index.inode(number);
            let rest = format!("{} names, at {}", inode.links, inode.modified);
            let content = match &inode.content {
                Content::Directory(_) => "directory".into(),
                Content::File { length, .. } => {
                    let mut bytes = vec![0; *length as usize];
                    root.read_at(number, 0, &mut bytes).unwrap();
                    format!("file {}, {rest}", bytes.escape_ascii())
                }
                Content::Link(target) => format!("link {target}, {rest}"),
                Content::Fifo => format!("fifo, {rest}"),
            };
            tree.insert(path.clone(), format!("{:o} {:?} {content}", inode.mode, inode.owner));
            pending.push((path, number));
        }
    }
    tree
}

fn add_real_tree(directory: &Path, prefix: &str, tree: &mut Tree) {
    for child in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let path = format!("{prefix}/{}", child.file_name().display());
        let status = child.metadata().unwrap();
        let rest = format!("{} names, at {}", status.nlink(), status.mtime());

        let content = if status.is_dir() {
            add_real_tree(&child.path(), &path, tree);
            "directory".into()
        } else if status.is_symlink() {
            format!("link {}, {rest}", fs::read_link(child.path()).unwrap().display())
        } else if status.file_type().is_fifo() {
            format!("fifo, {rest}")
        } else {
            format!("file {}, {rest}", fs::read(child.path()).unwrap().escape_ascii())
        };
        let owner = (status.uid(), status.gid());
        tree.insert(path, format!("{:o} {owner:?} {content}", status.mode() & 0o7777));
    }
}

#[test]
#[ignore = "needs root and umoci; run by `cargo verify --all`"]
fn merged_layers_equal_those_of_umoci() {
    let top = tempfile::tempdir().unwrap();
    let is_root = top.path().metadata().unwrap().uid() == 0;
    if !is_root || Command::new("umoci").arg("--version").output().is_err() {
        let _ = writeln!(std::io::stderr(), "SKIPPED: the comparison needs root and umoci");
        return;
    }

    let mut whiteouts = 0;
    for seed in 0..STACKS {
        let directory = top.path().join(seed.to_string());
        let layout = directory.join("layout");
        let stack = draw_stack(seed);
        whiteouts += stack.concat().iter().filter(|entry| entry.path.contains(".wh.")).count();
        write_layout(&layout, &stack.iter().map(|it| layer(it)).collect::<Vec<_>>(), |_| {});

        let mut umoci = Command::new("umoci");
        umoci.args(["unpack", "--image", "layout:test", "bundle"]).current_dir(&directory);
        let output = umoci.output().unwrap();
        assert!(output.status.success(), "seed {seed}: {output:?} for {stack:#?}");
        let mut expected = Tree::new();
        add_real_tree(&directory.join("bundle/rootfs"), "", &mut expected);

        let image = import(&layout, &Store::open(&directory.join("cache"), u64::MAX).unwrap());
        assert_eq!(our_tree(&image.unwrap()), expected, "seed {seed}: {stack:?}");
    }
    assert!(whiteouts as u64 > 2 * STACKS, "there are only {whiteouts} whiteouts");
}
