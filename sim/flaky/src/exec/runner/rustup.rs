//! The user's installation of Rust.
//!
//! Cargo and rustup look for their files in the home directory, and a node has its own. So a command that may start them gets the
//! variables that name the user's.

use std::{
    env,
    path::{Path, PathBuf},
    process::Command,
};

use super::tool::run_tool;

/// The programs that need the installation. So does each subcommand of cargo, whose name begins with `cargo-`.
const TOOLS: [&str; 5] = ["cargo", "rustc", "rustdoc", "rustfmt", "rustup"];

/// Returns the variables with which a command finds the installation that it would use on the host, as far as that exists. A command
/// that is not one of Rust's tools gets none.
pub(crate) fn rust_variables(command: &[String]) -> Vec<(&'static str, String)> {
    let Some((_, arguments)) = command.split_first().filter(|(program, _)| is_tool(program)) else {
        return Vec::new();
    };
    let choice = arguments.first().filter(|word| word.starts_with('+'));

    let directories = [
        ("CARGO_HOME", home("CARGO_HOME", ".cargo")),
        ("RUSTUP_HOME", home("RUSTUP_HOME", ".rustup")),
        // A path has an alias, whereas one release has several names.
        ("RUSTUP_TOOLCHAIN", toolchain(choice)),
    ];
    let real_path = |path: PathBuf| path.canonicalize().ok()?.into_os_string().into_string().ok();
    directories.into_iter().filter_map(|(name, path)| Some((name, real_path(path?)?))).collect()
}

fn is_tool(program: &str) -> bool {
    let name = Path::new(program).file_name().unwrap_or_default().to_string_lossy();
    TOOLS.contains(&&*name) || name.starts_with("cargo-")
}

fn home(variable: &str, default_name: &str) -> Option<PathBuf> {
    match env::var_os(variable).filter(|path| !path.is_empty()) {
        Some(path) => Some(path.into()),
        None => Some(env::home_dir()?.join(default_name)),
    }
}

/// Returns the toolchain that rustup chooses in the current directory. `choice` is an argument such as `+nightly`.
fn toolchain(choice: Option<&String>) -> Option<PathBuf> {
    let mut rustup = Command::new("rustup");
    rustup.args(choice).args(["which", "rustc"]).env("RUSTUP_AUTO_INSTALL", "0");

    let output = run_tool(&mut rustup).ok().filter(|output| output.status.success())?;
    let compiler = String::from_utf8(output.stdout).ok()?;
    Path::new(compiler.trim_end()).ancestors().nth(2).map(Into::into)
}
