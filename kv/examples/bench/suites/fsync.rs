//! The cost of a small durable write: fdatasync against O_DSYNC and O_DIRECT.
//!
//! Overwrites preallocated pages of a file in the working directory, as the journal does.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::Path,
    time::{Duration, Instant},
};

use clap::Args;
use rustix::{
    fs::OFlags,
    time::{ClockId, clock_gettime},
};

use crate::support::{Result, median};

#[derive(Args)]
pub struct Options {
    /// Measurements of each method.
    #[arg(long, default_value_t = 7, value_parser = clap::value_parser!(u16).range(1..))]
    rounds: u16,
    /// Writes per measurement.
    #[arg(long, default_value_t = 400, value_parser = clap::value_parser!(u16).range(1..))]
    writes: u16,
}

const PAGE: usize = 4096;
/// File size in pages.
const PAGES: usize = 512;

/// A way to make a write durable.
struct Method {
    name: &'static str,
    flags: OFlags,
    /// Whether fdatasync follows each write.
    syncs: bool,
}

const METHODS: [Method; 4] = [
    Method { name: "fdatasync", flags: OFlags::empty(), syncs: true },
    Method { name: "O_DSYNC", flags: OFlags::DSYNC, syncs: false },
    Method { name: "O_DIRECT, fdatasync", flags: OFlags::DIRECT, syncs: true },
    Method { name: "O_DIRECT, O_DSYNC", flags: OFlags::DIRECT.union(OFlags::DSYNC), syncs: false },
];

fn cpu() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.unsigned_abs(), u32::try_from(time.tv_nsec).unwrap_or(0))
}

fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    let flags = i32::try_from(flags.bits()).map_err(io::Error::other)?;
    OpenOptions::new().write(true).custom_flags(flags).open(path)
}

/// Returns the wall time and the CPU time per write of `size` bytes, in microseconds.
fn measure(file: &File, size: usize, syncs: bool, writes: u16) -> io::Result<(f64, f64)> {
    // O_DIRECT requires a page-aligned buffer.
    let memory = vec![b'x'; size + PAGE];
    let start = memory.as_ptr().align_offset(PAGE);
    let bytes = &memory[start..start + size];

    let begin = Instant::now();
    let before = cpu();
    for index in 0..usize::from(writes) {
        file.write_all_at(bytes, (index * size % (PAGES * PAGE)) as u64)?;
        if syncs {
            file.sync_data()?;
        }
    }

    let per_write = |total: Duration| total.as_secs_f64() * 1e6 / f64::from(writes);
    Ok((per_write(begin.elapsed()), per_write(cpu() - before)))
}

pub fn run(options: Options) -> Result<()> {
    let Options { rounds, writes } = options;
    let directory = tempfile::tempdir_in(".")?;
    let path = directory.path().join("pages");
    let mut file = File::create(&path)?;
    file.write_all(&vec![0; PAGES * PAGE])?;
    file.sync_all()?;

    let mut out = io::stdout();
    writeln!(out, "medians of {rounds} rounds, {writes} writes each")?;
    writeln!(out, "{:<22} {:>7} {:>9} {:>9}", "", "bytes", "us", "CPU us")?;

    for size in [PAGE, 16 * PAGE] {
        let mut measured = vec![Vec::new(); METHODS.len()];
        for _ in 0..rounds {
            for (method, measured) in METHODS.iter().zip(&mut measured) {
                // Some file systems do not support O_DIRECT.
                if let Ok(file) = open(&path, method.flags) {
                    measured.push(measure(&file, size, method.syncs, writes)?);
                }
            }
        }

        for (Method { name, .. }, measured) in METHODS.iter().zip(measured) {
            if measured.is_empty() {
                writeln!(out, "{name:<22} is not supported here")?;
                continue;
            }
            let (time, cpu): (Vec<f64>, Vec<f64>) = measured.into_iter().unzip();
            writeln!(out, "{name:<22} {size:>7} {:>9.1} {:>9.1}", median(time), median(cpu))?;
        }
    }
    Ok(())
}
