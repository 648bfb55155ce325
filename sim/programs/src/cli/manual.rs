//! `completions` and `man`.

use std::{fs, path::Path};

use clap::Command;
use clap_complete::Shell;
use sim_image::text::print;

pub(super) fn completions(mut command: Command, shell: Shell) -> Result<(), String> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "orrery-sim", &mut script);
    print(String::from_utf8_lossy(&script).trim_end())
}

/// Writes a man page for the program and for each subcommand.
pub(super) fn man_pages(command: Command, directory: &Path) -> Result<(), String> {
    fs::create_dir_all(directory)
        .and_then(|()| clap_mangen::generate_to(command, directory))
        .map_err(|error| format!("cannot write man pages to {}: {error}", directory.display()))
}
