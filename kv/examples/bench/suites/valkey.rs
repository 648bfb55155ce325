//! One node in memory against valkey-server: counters and large values.

use clap::Args;

use super::{
    pairs::{self, ONE_WORKER, PIPELINE},
    redis::{measure, test},
};
use crate::support::{Result, Server, binary, require, require_or_skip};

pub const VALKEY: &str = "valkey-server";
const LARGE_VALUE: usize = 32 * 1024;
const LARGE_KEYS: u32 = 1_000;

#[derive(Args)]
pub struct Options {
    #[command(flatten)]
    pairs: pairs::Options,
}

/// Returns whether Valkey is installed, and otherwise reports that its comparison is skipped.
pub fn has_valkey() -> Result<bool> {
    require_or_skip(VALKEY, "conda install -c conda-forge valkey-server")
}

pub fn run(Options { pairs }: &Options) -> Result<()> {
    require("redis-benchmark", "redis-tools")?;
    if !has_valkey()? {
        return Ok(());
    }

    let directory = tempfile::tempdir_in(".")?;
    let flags = [ONE_WORKER, &["--max-value", "64KiB"]].concat();
    let servers = [
        Server::orrery(&binary()?, 1, None, &flags)?,
        Server::redis(VALKEY, 0, directory.path(), &[])?,
    ];

    pairs.print_heading("orrery / valkey in memory, one thread per server")?;
    let counters = [None, Some(pairs.keys())]
        .map(|keys| ("counters", test("incr", PIPELINE, keys), 1_000_000));
    // The SETs come first, so that every GET finds a value.
    let large = [("set", 1), ("set", PIPELINE), ("get", 1), ("get", PIPELINE)]
        .map(|(command, pipeline)| test(command, pipeline, Some(LARGE_KEYS)))
        .map(|workload| ("32 KiB values", workload.with_value(LARGE_VALUE), 40_000));

    for (name, workload, operations) in counters.into_iter().chain(large) {
        let once = |side: usize| {
            measure(&servers[side], &[], workload, pairs.operations(operations), false)
        };
        pairs.compare(name, &workload.label(), once)?;
    }
    Ok(())
}
