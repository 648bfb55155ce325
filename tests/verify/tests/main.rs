//! `cargo verify` itself, with a stub for cargo.

mod engines;
mod tiers;

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    process::{Command, Stdio},
};

/// The beginnings of the variables that locate the toolchain. Others, such as `RUSTFLAGS`, would change the output.
const INHERITED: [&str; 4] = ["PATH", "HOME", "CARGO_HOME", "RUSTUP_"];

/// Runs verify with a shell script as cargo. Returns the exit code, standard output and standard error.
fn run_with_stub(
    script: &str,
    args: &[&str],
    env: &[(&str, &str)],
) -> (Option<i32>, String, String) {
    let directory = tempfile::tempdir().unwrap();
    let cargo = directory.path().join("cargo");
    // Write the script from a child process. If this process had it open for writing while another thread forked,
    // running it would fail with ETXTBSY.
    let made = Command::new("sh")
        .args(["-c", "printf '%s' \"$1\" > \"$0\""])
        .arg(&cargo)
        .arg(format!(
            "#!/bin/sh\n[ \"$1$EXPLORES\" = loom ] && echo 'x: 1 interleavings in 0 s'\n\
             [ \"$1$EXPLORES\" = fuzz ] && echo 'Done 1 runs in 0 second(s)'\n\
             echo \"test result: ok. ${{TESTS:-10}} passed\"\n{script}\n"
        ))
        .status();
    assert!(made.unwrap().success());
    fs::set_permissions(&cargo, fs::Permissions::from_mode(0o755)).unwrap();
    let output = Command::new(env!("CARGO_BIN_EXE_verify"))
        .args(args)
        .env_clear()
        .envs(std::env::vars().filter(|(name, _)| INHERITED.iter().any(|it| name.starts_with(it))))
        .env("CARGO", &cargo)
        .envs(env.iter().copied())
        .stdin(Stdio::null())
        .output()
        .unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (output.status.code(), text(&output.stdout), text(&output.stderr))
}
