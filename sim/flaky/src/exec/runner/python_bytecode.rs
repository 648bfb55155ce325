//! The bytecode of a virtual environment.
//!
//! pip compiles each package that it installs, but uv and Poetry leave that to the first import. A run drops its changes, so each
//! would compile pytest again, which takes several times as long as starting it.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use sim_image::host::{executable::locate, generated::BYTECODE_DIRECTORY};

use super::{
    interface::{Invocation, Origin, Remarks},
    tool::run_tool,
};

/// Compiles the packages of the environment of a command, if its pytest has never run. That runs none of their code.
pub(super) fn compile_environment(invocation: &Invocation, remarks: Remarks<'_>) {
    let Some(environment) = environment_of(invocation) else { return };
    let Some(packages) = uncompiled_packages(&environment) else { return };
    remarks("compiling the packages of the virtual environment, once");

    // A package may have files for another version of Python, and the environment may be read-only. The runs only get slower.
    let mut python = Command::new(environment.join("bin/python"));
    let _ = run_tool(python.args(["-I", "-S", "-m", "compileall", "-qq", "-j0"]).arg(packages));
}

fn environment_of(invocation: &Invocation) -> Option<PathBuf> {
    if invocation.origin != Origin::Host {
        return None;
    }
    let program = locate(invocation.program.as_ref()).ok()?;
    let environment = program.ancestors().nth(2)?;
    environment.join("pyvenv.cfg").is_file().then(|| environment.into())
}

fn uncompiled_packages(environment: &Path) -> Option<PathBuf> {
    let versions = fs::read_dir(environment.join("lib")).ok()?.flatten();
    versions.map(|version| version.path().join("site-packages")).find(|packages| {
        let pytest = packages.join("_pytest");
        pytest.is_dir() && !pytest.join(BYTECODE_DIRECTORY).exists()
    })
}
