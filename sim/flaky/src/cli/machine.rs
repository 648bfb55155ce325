//! The flags that `exec` and `flaky` share.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use harness::arguments::parse_seconds_or_duration;
use sim_linux::supervision::{resources::parse_size, stall::MAX_DELAY};

use crate::exec::target::Target;

#[derive(Args)]
pub(super) struct Machine {
    /// Keep breakpoints out of the program's code. Threads then stall only after system calls.
    #[arg(long)]
    pub(super) no_breakpoints: bool,
    /// Set a variable, or pass on one of this shell's. The command inherits no others.
    #[arg(long, value_name = "NAME[=VALUE]")]
    pub(super) env: Vec<String>,
    /// Read this part of the current directory in place, instead of copying it.
    #[arg(long, value_name = "PATH")]
    pub(super) read_only: Vec<PathBuf>,
    /// Let its files hold this much data, such as 4GiB. Holes do not count [default: 512MiB].
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub(super) disk: Option<u64>,
    /// Let it see and touch this much memory, such as 8GiB [default: it sees 2GiB, and may touch 4GiB].
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub(super) memory: Option<u64>,
    /// Run in this image, which sees nothing of the host: a name such as debian:13, or the path of an archive or a layout.
    #[arg(long, value_name = "IMAGE", conflicts_with = "read_only")]
    pub(super) image: Option<String>,
    /// Show a file or a directory at a path in the image. Changes stay in the simulation.
    #[arg(long, value_name = "SOURCE:PATH[:ro]", requires = "image")]
    pub(super) mount: Vec<String>,
    /// Run this in place of the image's entrypoint, or nothing if it is empty.
    #[arg(long, value_name = "PROGRAM", requires = "image")]
    pub(super) entrypoint: Option<String>,
    /// Run as this user of the image.
    #[arg(long, value_name = "USER[:GROUP]", requires = "image")]
    pub(super) user: Option<String>,
    /// Start in this directory of the image.
    #[arg(long, value_name = "PATH", requires = "image")]
    pub(super) workdir: Option<String>,
}

impl Machine {
    pub(super) fn target(&self, command: &[String], timeout: Option<Duration>) -> Target {
        Target {
            command: command.to_vec(),
            env: self.env.clone(),
            read_only: self.read_only.clone(),
            no_breakpoints: self.no_breakpoints,
            timeout_ms: timeout
                .map(|limit| limit.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX)),
            disk: self.disk,
            memory: self.memory,
            results: None,
            image: self.image.clone(),
            mount: self.mount.clone(),
            entrypoint: self.entrypoint.clone(),
            user: self.user.clone(),
            workdir: self.workdir.clone(),
        }
    }
}

pub(super) fn delay(text: &str) -> Result<Duration, &'static str> {
    Some(duration(text)?).filter(|time| *time <= MAX_DELAY).ok_or("a delay may last at most 10m")
}

pub(super) fn duration(text: &str) -> Result<Duration, &'static str> {
    parse_seconds_or_duration(text).ok_or("expected a time such as 90s or 10m")
}
