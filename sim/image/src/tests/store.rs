//! The cache has a bound, survives a kill, and can be shared.

use std::{fs, path::Path, sync::Arc};

use harness::guest::BaseTree as _;

use super::{file, import, layer, write_layout};
use crate::{Image, root::Root, store::Store};

const FILE_BYTES: usize = 100_000;

/// Imports an image whose one file repeats a letter.
fn import_letter(top: &Path, letter: &str, store: &Store) -> Arc<Image> {
    let layout = tempfile::tempdir_in(top).unwrap();
    write_layout(layout.path(), &[layer(&[file("a", &letter.repeat(FILE_BYTES))])], |_| {});
    import(layout.path(), store).unwrap()
}

fn last_byte(image: &Arc<Image>) -> u8 {
    let root = Root::new(image, &[]);
    let mut byte = [0];
    root.read_at(root.find("/a").unwrap(), FILE_BYTES as u64 - 1, &mut byte).unwrap();
    byte[0]
}

#[test]
fn eviction_spares_images_in_use() {
    let top = tempfile::tempdir().unwrap();
    let store = Store::open(&top.path().join("cache"), FILE_BYTES as u64 * 3 / 2).unwrap();
    let used = import_letter(top.path(), "a", &store);
    let unused = import_letter(top.path(), "b", &store).digest.clone();

    // A child of another test may hold the lock of the unused one for a moment.
    let is_evicted = |number: u32| {
        import_letter(top.path(), &(number % 10).to_string(), &store);
        store.load(&unused).is_none()
    };
    assert!((0..10).any(is_evicted));
    assert_eq!(last_byte(&used), b'a');
    assert!(store.load(&used.digest).is_some());
}

#[test]
fn killed_import_and_damaged_index_are_replaced() {
    let top = tempfile::tempdir().unwrap();
    let store = Store::open(&top.path().join("cache"), u64::MAX).unwrap();

    let damages: [fn(&Path); 2] =
        [|index| fs::remove_file(index).unwrap(), |index| fs::write(index, [0; 100]).unwrap()];
    for damage in damages {
        let image = import_letter(top.path(), "a", &store);
        fs::write(image.directory.join("1"), "half").unwrap();
        damage(&image.directory.join("index"));

        assert!(store.load(&image.digest).is_none());
        assert_eq!(last_byte(&import_letter(top.path(), "a", &store)), b'a');
    }
}

#[test]
fn concurrent_imports_of_one_image_agree() {
    let top = tempfile::tempdir().unwrap();
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                let store = Store::open(&top.path().join("cache"), 0).unwrap();
                assert_eq!(last_byte(&import_letter(top.path(), "a", &store)), b'a');
            });
        }
    });
}
