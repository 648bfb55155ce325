//! `orrery completions` and `orrery man`, both generated from the definition of the command line.

use std::{fs, path::Path};

use anyhow::{Context as _, Result};
use clap::Command;
use clap_complete::Shell;

use super::client::print_line;

/// Prints the completion script for a shell.
pub fn completions(mut command: Command, shell: Shell) -> Result<bool> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "orrery", &mut script);
    print_line(&String::from_utf8_lossy(&script).trim_end()).map(|()| true)
}

/// Writes a man page for the program and for each subcommand.
pub fn man_pages(command: Command, dir: &Path) -> Result<bool> {
    fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(command, dir))
        .with_context(|| format!("cannot write man pages to {}", dir.display()))?;
    Ok(true)
}
