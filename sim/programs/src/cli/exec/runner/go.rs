//! `go test`, whose hook is its flag `-exec`.

use std::{
    env,
    path::Path,
    process::{Command, Stdio},
};

use harness::low_level::text::print_stderr;

use super::{
    hook::{Build, Recording},
    tool::{build_failure, is_flag},
};
use crate::cli::exec::printer::remark;

/// The flags that cannot work, with the reason.
const REJECTED_FLAGS: [(&[&str], &str); 5] = [
    (&["c", "list", "n"], "no test would run"),
    (&["exec"], "orrery-sim needs that flag itself"),
    (&["fuzz"], "it would not end"),
    (&["json"], "Go does not see the output of the tests, and so cannot convert it; use -v"),
    (
        &["blockprofile", "coverprofile", "cpuprofile", "memprofile", "mutexprofile", "trace"],
        "no file leaves the simulation",
    ),
];
/// The argument with which Go names a directory that it then deletes. Without it, a program makes its own.
const COVERAGE_DIRECTORY: &str = "-test.gocoverdir";

/// Returns the position among the arguments of `go` at which a flag of `test` can be added, if that is their subcommand.
pub(super) fn first_flag(arguments: &[String]) -> Option<usize> {
    // `-C` must be the first flag, before or after the subcommand.
    let after_directory = |index: usize| match arguments.get(index).map(String::as_str) {
        Some("-C" | "--C") => (index + 2).min(arguments.len()),
        Some(word) if is_flag(word, &["-C", "--C"]) => index + 1,
        _ => index,
    };

    let subcommand = after_directory(0);
    (arguments.get(subcommand)? == "test").then(|| after_directory(subcommand + 1))
}

pub(super) fn build(program: &str, arguments: &[String]) -> Result<Build, String> {
    let (head, rest) = arguments.split_at(first_flag(arguments).expect("it is `go test`"));
    check_flags(rest)?;

    // With any `-count`, Go does not take an earlier result from its cache.
    let recording = Recording::new()?;
    let mut go = Command::new(program);
    go.args(head).args(["-count=1", "-exec", &Recording::hook()]).args(rest);
    recording.keep_programs(&mut go);

    remark("go builds the tests once, on this machine, and only its test programs are simulated");
    let output = recording.run(go.stderr(Stdio::inherit()))?;
    if !output.status.success() {
        // It reports `ok` for each package that has only been recorded.
        let report = String::from_utf8_lossy(&output.stdout);
        for line in report.lines().filter(|line| !line.starts_with("ok ")) {
            print_stderr(line);
        }
        return Err(build_failure("go", &output));
    }

    let here = env::current_dir().unwrap_or_default();
    let mut programs = Vec::new();
    for mut program in recording.programs()? {
        program.arguments.retain(|word| !is_flag(word, &[COVERAGE_DIRECTORY]));
        programs.push((package_name(&program.directory, &here), program));
    }

    // Go has started them as their builds ended.
    programs.sort_by(|(one, _), (other, _)| one.cmp(other));
    Ok(Build { programs, scratch: recording.scratch })
}

fn check_flags(arguments: &[String]) -> Result<(), String> {
    let own =
        arguments.iter().take_while(|word| !matches!(word.as_str(), "-args" | "--args" | "--"));
    for word in own.filter(|word| word.starts_with('-')) {
        let flag = word.trim_start_matches('-');
        if let Some((_, reason)) = REJECTED_FLAGS.iter().find(|(flags, _)| is_flag(flag, flags)) {
            return Err(format!("`go test {word}` cannot be simulated: {reason}"));
        }
    }
    Ok(())
}

/// Returns the directory of a package, as a user would pass it to Go.
fn package_name(directory: &Path, here: &Path) -> String {
    match directory.strip_prefix(here) {
        Ok(_) if directory == here => ".".into(),
        Ok(relative) => format!("./{}", relative.display()),
        Err(_) => directory.display().to_string(),
    }
}
