//! A bug of rusty-leveldb, without the harness: the test tears the log of a real directory by hand.

use std::{
    fs::{self, File},
    path::Path,
};

use rusty_leveldb::{DB, Options};

/// Opens the database, writes one key, and closes it, which flushes the write.
fn put(directory: &Path, options: &Options, key: &[u8]) {
    let mut database = DB::open(directory, options.clone()).unwrap();
    database.put(key, b"value").unwrap();
    database.close().unwrap();
}

/// Cuts off the last byte of the write-ahead log, as a crash within the last write can.
fn tear_log(directory: &Path) {
    let mut paths = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    let path = paths.find(|path| path.extension().is_some_and(|it| it == "log")).unwrap();
    let log = File::options().write(true).open(path).unwrap();
    log.set_len(log.metadata().unwrap().len() - 1).unwrap();
}

/// Returns whether a write that follows the recovery from a torn log survives a clean restart.
fn keeps_write_after_torn_tail(options: Options) -> bool {
    let directory = tempfile::tempdir().unwrap();
    put(directory.path(), &options, b"torn");
    tear_log(directory.path());

    put(directory.path(), &options, b"acknowledged");

    DB::open(directory.path(), options).unwrap().get(b"acknowledged").is_some()
}

#[test]
fn reused_log_loses_the_write_after_a_torn_tail() {
    assert!(!keeps_write_after_torn_tail(Options::default()));
}

#[test]
fn new_log_keeps_the_write_after_a_torn_tail() {
    assert!(keeps_write_after_torn_tail(Options { reuse_logs: false, ..Options::default() }));
}
