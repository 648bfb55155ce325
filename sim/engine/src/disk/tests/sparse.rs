//! Sparse bytes, compared with a plain vector, and what holes cost in a tree.

use super::random;
use crate::disk::{quota::Quota, sparse::SparseBytes, status::InodeKind, tree::Tree};

/// Some pages, so that ranges begin and end within them, at their bounds and in holes.
const SPAN: usize = 5 * 4_096;

#[test]
fn sparse_bytes_match_a_vector() {
    for seed in 0..40 {
        let mut random = random(seed);
        let mut sparse = [SparseBytes::default(), SparseBytes::default()];
        let mut plain = [Vec::new(), Vec::new()];

        for value in 1..=40 {
            sparse.swap(0, 1);
            plain.swap(0, 1);
            let [target, source] = &mut sparse;
            let [expected, plain_source] = &mut plain;

            let unit = if random.random_bool(0.5) { 1 } else { 4_096 };
            let mut bounds = [(); 2].map(|()| random.random_range(0..SPAN) / unit * unit);
            bounds.sort_unstable();
            let [start, end] = bounds;

            match random.random_range(0..4_u32) {
                0 => {
                    target.write(start, &vec![value; end - start]);
                    expected.resize(expected.len().max(end), 0);
                    expected[start..end].fill(value);
                }
                1 => {
                    target.resize(end);
                    expected.resize(end, 0);
                }
                2 if end <= expected.len().min(plain_source.len()) => {
                    target.copy_from(source, start..end);
                    expected[start..end].copy_from_slice(&plain_source[start..end]);
                }
                _ => {
                    target.replace_end(source, start);
                    if start < plain_source.len() {
                        expected.resize(start, 0);
                        expected.extend(&plain_source[start..]);
                    }
                }
            }
            assert!(target.to_vec() == *expected, "seed {seed}: the target differs");
            assert!(source.to_vec() == *plain_source, "seed {seed}: the source has changed");
        }
    }
}

#[test]
fn holes_do_not_count_toward_the_quota() {
    let mut tree = Tree::new();
    for name in ["a", "b", "c"] {
        let id = tree.create(name, InodeKind::File, 0).unwrap();
        tree.write(id, 200 << 20, &[0]).unwrap();
    }
}

#[test]
fn corruption_misses_holes() {
    let mut tree = Tree::new();
    tree.set_quota(Quota::of_guest(1 << 20, "/data"));
    let id = tree.create("sparse", InodeKind::File, 0).unwrap();
    tree.write(id, 1 << 40, &[0]).unwrap();
    tree.disk.sync(id).unwrap();

    tree.disk.flip_bit(&mut random(0)).unwrap();
    let mut byte = [0_u8];
    tree.disk.read(id, 1 << 40, &mut byte);
    assert_eq!(byte[0].count_ones(), 1);
}

#[test]
fn power_failure_leaves_any_length_of_a_huge_file() {
    const END: usize = 1 << 40;
    let surviving_length = |seed| {
        let mut tree = Tree::new();
        tree.set_quota(Quota::of_guest(1 << 20, "/data"));
        let id = tree.create("sparse", InodeKind::File, 0).unwrap();
        tree.disk.names.sync();
        tree.write(id, END as u64 - 1, &[1]).unwrap();

        tree.disk.power_off(&mut random(seed));
        tree.disk.content(id).file_length()
    };

    let lengths: Vec<usize> = (0..30).map(surviving_length).collect();
    assert!(lengths.contains(&0), "{lengths:?}");
    assert!(lengths.contains(&END), "{lengths:?}");
    assert!(lengths.iter().any(|length| (1..END).contains(length)), "{lengths:?}");
}
