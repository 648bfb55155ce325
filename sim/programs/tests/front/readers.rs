//! The fuzz targets of the readers, on seeded mutations of their corpus.

use std::{fs, path::Path};

use harness::Random;
use programs::fuzz;

const MUTATIONS: u64 = 2_000;
const TOKENS: [&str; 20] = [
    "[",
    "]",
    "{",
    "}",
    "\"",
    "\\",
    "#",
    ":",
    "\n",
    "\r\n",
    "-",
    "0",
    "nil",
    "é",
    "\u{1b}",
    "\\u001b",
    "\u{202e}",
    "1e999",
    "4294967296",
    "18446744073709551615",
];

fn mutate(bytes: &mut Vec<u8>, random: &mut Random) {
    let start = random.random_range(0..=bytes.len());
    let end = bytes.len().min(start + random.random_range(0..3_usize));
    let source = random.random_range(0..=bytes.len());

    let replacement = match random.random_range(0..8_u32) {
        0 => Vec::new(),
        1 => vec![random.random_range(0..256_u32) as u8],
        2 => bytes[source..bytes.len().min(source + 12)].to_vec(),
        _ => TOKENS[random.random_range(0..TOKENS.len())].into(),
    };
    bytes.splice(start..end, replacement);
}

/// Asserts that a target survives mutations of the samples with a prefix, and that it accepts some and rejects others.
fn assert_survives(prefix: &str, target: fn(&[u8]) -> bool) {
    let corpus =
        fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz/corpus/readers"))
            .unwrap();
    let files =
        corpus.flatten().filter(|file| file.file_name().to_string_lossy().starts_with(prefix));
    let mut samples = Vec::from_iter(files.map(|file| fs::read(file.path()).unwrap()));
    samples.sort();

    let mut accepted = 0;
    for (seed, sample) in (0..MUTATIONS).zip(samples.iter().cycle()) {
        let mut random = Random::new(seed, prefix);
        let mut bytes = sample.clone();
        for _ in 0..random.random_range(1..=2_u32) {
            mutate(&mut bytes, &mut random);
        }

        let result = std::panic::catch_unwind(|| target(&bytes));
        accepted +=
            u64::from(result.unwrap_or_else(|_| panic!("the input is {}", bytes.escape_ascii())));
    }
    assert!((10..MUTATIONS - 10).contains(&accepted), "{accepted} were accepted");
}

#[test]
fn mutated_histories_get_a_verdict_or_an_error() {
    assert_survives("history", fuzz::history);
}

#[test]
fn mutated_files_load_or_get_an_error() {
    assert_survives("file", fuzz::test_file);
}

#[test]
fn mutated_replies_are_decoded_or_rejected() {
    assert_survives("reply", fuzz::reply);
}

#[test]
fn mutated_images_are_read_or_get_an_error() {
    assert_survives("image", fuzz::image);
}

#[test]
fn mutated_junit_reports_are_read_or_get_an_error() {
    assert_survives("junit", fuzz::junit_report);
}
