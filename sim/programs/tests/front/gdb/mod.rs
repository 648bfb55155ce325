//! `--gdb`: sessions of the real gdb, and of a client that speaks its remote protocol.
#![cfg(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"))]

mod cluster;
mod departures;
mod dialog;
mod patches;
mod races;
mod remote;
mod servers;
mod tour;
mod walks;

use std::{fs, path::Path, process::Command};

use super::{
    command::{Directory, can_run},
    images::{built, succeed},
    races::{run_tool, with_linked_cache},
};

const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/front/gdb/programs");
const TOUR: &str = include_str!("programs/tour.c");

/// Returns a directory with one of the programs, and runs the command that builds it there.
fn with_program(source: &str, build: &str) -> Option<Directory> {
    let compiler = build.split(' ').next().unwrap();
    let directory = can_run(&[compiler, "gdb", "objdump"]).then(with_linked_cache)?;
    fs::copy(Path::new(PROGRAMS).join(source), directory.path(source)).unwrap();
    run_tool(&directory, build);
    Some(directory)
}

/// Returns a directory with `tour` and its library. The tests share one build for each compiler.
fn with_tour(compiler: &str) -> Option<Directory> {
    let directory = can_run(&[compiler, "gdb", "objdump"]).then(with_linked_cache)?;
    for (source, flags, name) in
        [("tour.c", "-pthread -fPIE -pie", "tour"), ("plugin.c", "-shared -fPIC", "plugin.so")]
    {
        let sources = [Path::new(PROGRAMS).join(source)];
        let file = built(&format!("gdb-{compiler}-{name}"), &sources, |path| {
            let mut command = Command::new(compiler);
            command.arg("-g").args(flags.split(' ')).arg(&sources[0]).arg("-o").arg(path);
            succeed(&mut command);
        });
        fs::copy(file, directory.path(name)).unwrap();
    }
    Some(directory)
}

/// Returns the number of the first line that contains a text.
#[track_caller]
fn line_of(source: &str, text: &str) -> usize {
    1 + source.lines().position(|line| line.contains(text)).expect(text)
}

/// Returns the address and the text of each instruction of a function.
fn instructions(directory: &Directory, program: &str, function: &str) -> Vec<(u64, String)> {
    let command = format!("objdump --no-show-raw-insn --disassemble={function} {program}");
    let instruction = |line: &str| {
        let (address, text) = line.trim_start().split_once(":\t")?;
        Some((u64::from_str_radix(address, 16).ok()?, text.to_owned()))
    };
    run_tool(directory, &command).lines().filter_map(instruction).collect()
}

/// Returns the address of the last instruction of a function that names a variable.
fn last_access(directory: &Directory, program: &str, function: &str, variable: &str) -> u64 {
    let label = format!("<{variable}>");
    let instructions = instructions(directory, program, function);
    instructions.iter().rfind(|(_, text)| text.ends_with(&label)).expect(variable).0
}

/// Returns the hash that follows some words.
#[track_caller]
fn hash_after<'a>(text: &'a str, words: &str) -> &'a str {
    let (_, rest) = text.split_once(words).unwrap_or_else(|| panic!("no {words:?} in {text}"));
    &rest[..16]
}
