//! Generated sequences of operations give the same results on simulated files and in a real directory.

use std::{
    io::{self, Read as _, Seek as _, SeekFrom, Write as _},
    os::unix::fs::FileExt as _,
    path::Path,
};

use harness::Random;

use super::run_without_faults;

const PATHS: [&str; 8] = ["a", "b", "d", "e", "d/a", "d/d", "e/a", "d/d/a"];
const OPERATIONS: usize = 60;

fn outcome<T: std::fmt::Debug>(result: io::Result<T>) -> String {
    format!("{:?}", result.map_err(|error| error.kind()))
}

/// Defines a function that runs the sequence of a seed on a module with the names of `std::fs`, and describes each result.
macro_rules! interpreter {
    ($name:ident, $($module:ident)::+) => {
        fn $name(seed: u64, root: &Path) -> Vec<String> {
            use $($module)::+ as fs;

            let mut random = Random::new(seed, "files");
            let mut files: Vec<fs::File> = Vec::new();
            let mut results = Vec::new();
            for _ in 0..OPERATIONS {
                let names = [(); 2].map(|()| PATHS[random.random_range(0..PATHS.len()).min(random.random_range(0..12))]);
                let [path, other] = names.map(|name| root.join(name));
                let number = random.random_range(0..1_500_u64);
                let bytes = vec![number as u8; random.random_range(0..700)];
                let flags = [0.7, 0.7, 0.2, 0.2, 0.6, 0.1].map(|share| random.random_bool(share));
                let choice = random.random_range(0..if files.is_empty() { 15 } else { 28_u32 });
                let index = random.random_range(0..files.len().max(1));
                let mut buffer = vec![0; bytes.len() + 1];
                // The offsets, lengths and locks of a directory depend on its file system.
                let is_directory = files.get(index).is_some_and(|file| file.metadata().unwrap().is_dir());

                let result = match choice {
                    0..=3 => {
                        let [read, write, append, truncate, create, create_new] = flags;
                        let mut options = fs::File::options();
                        options.read(read).write(write).append(append).truncate(truncate);
                        outcome(options.create(create).create_new(create_new).open(path).map(|file| files.push(file)))
                    }
                    4 => outcome(fs::create_dir(path)),
                    5 => outcome(fs::create_dir_all(path)),
                    6 | 7 => outcome(fs::rename(path, other)),
                    8 => outcome(fs::remove_file(path)),
                    9 if flags[0] => outcome(fs::remove_dir(path)),
                    9 => outcome(fs::remove_dir_all(path)),
                    10 => outcome(fs::hard_link(path, other)),
                    11 => outcome(fs::read(path)),
                    12 => outcome(fs::write(path, &bytes)),
                    13 => outcome(fs::metadata(path).map(|it| it.is_file().then_some(it.len()))),
                    14 => outcome(fs::read_dir(path).map(|entries| {
                        std::collections::BTreeSet::from_iter(entries.map(|entry| entry.unwrap().file_name()))
                    })),
                    15 => outcome(files[index].sync_all()),
                    16 => outcome(files[index].read(&mut buffer).map(|count| buffer[..count].to_vec())),
                    17 => outcome(files[index].try_clone().map(|file| files.push(file))),
                    18 => outcome(Ok(drop(files.remove(index)))),
                    _ if is_directory => String::new(),
                    19 | 20 => outcome(files[index].write(&bytes)),
                    21 => outcome(files[index].write_at(&bytes, number)),
                    22 => outcome(files[index].read_at(&mut buffer, number).map(|count| buffer[..count].to_vec())),
                    23 => outcome(files[index].set_len(number)),
                    24 => outcome(files[index].seek(SeekFrom::Start(number))),
                    25 if flags[0] => outcome(files[index].seek(SeekFrom::End(500 - number as i64))),
                    25 => outcome(files[index].seek(SeekFrom::Current(500 - number as i64))),
                    26 if flags[2] => outcome(files[index].unlock()),
                    26 => outcome(files[index].try_lock_shared().map_err(io::Error::from)),
                    _ => outcome(files[index].try_lock().map_err(io::Error::from)),
                };
                results.push(format!("operation {choice} on {names:?} or file {index}, with {flags:?}: {result}"));
            }
            results
        }
    };
}

interpreter!(run_real, std::fs);
interpreter!(run_simulated, harness::fs);

fn compare(seeds: std::ops::Range<u64>) {
    let directory = tempfile::tempdir().unwrap();
    let mut real = Vec::new();
    for seed in seeds {
        let root = directory.path().join(seed.to_string());
        std::fs::create_dir(&root).unwrap();
        real.push((seed, run_real(seed, &root)));
    }

    let kinds = [
        "AlreadyExists",
        "DirectoryNotEmpty",
        "InvalidInput",
        "IsADirectory",
        "NotADirectory",
        "NotFound",
        "WouldBlock",
    ];
    for kind in kinds {
        assert!(
            real.iter().flat_map(|(_, results)| results).any(|result| result.contains(kind)),
            "{kind}"
        );
    }

    run_without_faults(move || {
        for (seed, expected) in &real {
            harness::fs::create_dir("root").unwrap();
            for (simulated, real) in run_simulated(*seed, Path::new("root")).iter().zip(expected) {
                assert_eq!(simulated, real, "seed {seed}");
            }
            harness::fs::remove_dir_all("root").unwrap();
        }
    });
}

#[test]
#[ignore = "slow without optimization; run by `cargo verify --all`"]
fn files_give_the_results_of_a_real_directory() {
    compare(0..200);
}

#[test]
#[ignore = "a campaign"]
fn files_campaign_gives_the_results_of_a_real_directory() {
    compare(200..5_000);
}
