//! The log of failed seeds. Each has its date and commit, because a seed means something else in other code.

use std::{
    fs::OpenOptions,
    io::Write as _,
    path::{Path, PathBuf},
    process::Command,
    time::SystemTime,
};

use anyhow::{Context as _, Result};
use sim_engine::low_level::sweep::Failed;

/// Returns the directory of a package of this workspace. Prefers the path that Cargo sets at run time, because the
/// workspace may have been copied or moved since the build.
fn package() -> PathBuf {
    let at_run_time = std::env::var_os("CARGO_MANIFEST_DIR");
    at_run_time.map_or_else(|| env!("CARGO_MANIFEST_DIR").into(), PathBuf::from)
}

/// Describes the current commit. Returns `None` if git is unavailable.
pub(crate) fn commit() -> Option<String> {
    let git = |arguments: &[&str]| {
        Command::new("git").arg("-C").arg(package()).args(arguments).output().ok()
    };

    let last =
        git(&["log", "-1", "--format=%h of %cs"]).filter(|output| output.status.success())?;
    let last = String::from_utf8(last.stdout).ok()?;

    // This command reports a difference through its exit status.
    let is_changed =
        git(&["diff", "--quiet", "HEAD"]).is_some_and(|output| !output.status.success());
    let since = if is_changed { ", with uncommitted changes" } else { "" };
    Some(format!("commit {}{since}", last.trim()))
}

/// Returns the path of a file in the workspace's `target/shrunk` directory.
///
/// # Errors
///
/// The directory cannot be created.
pub fn file(name: &str) -> Result<PathBuf> {
    let package = package();
    let root = package.ancestors().nth(2).context("the package is not in a workspace")?;
    let dir = root.join("target/shrunk");
    std::fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;
    let path = dir.join(name);

    // Prefer a relative path if the current directory contains the file.
    let here = std::env::current_dir().ok();
    let short = here.and_then(|here| path.strip_prefix(here).map(Path::to_path_buf).ok());
    Ok(short.unwrap_or(path))
}

/// Returns the command that replays a seed of a sweep with these flags.
pub fn replay(seed: u64, flags: &str) -> String {
    format!("cargo sim replay --seed {seed}{flags}")
}

/// Appends a tab-separated line for each failed seed: time, commit, property and replay command.
///
/// # Errors
///
/// The file cannot be written.
pub fn keep(list: &Path, all: &[Failed], flags: &str, now: SystemTime) -> Result<()> {
    let now = humantime::format_rfc3339_seconds(now);
    let commit = commit().unwrap_or_else(|| "no commit".into());
    let line = |Failed { seed, violation }: &Failed| {
        format!("{now}\t{commit}\t{}\t{}\n", violation.property, replay(*seed, flags))
    };
    let lines: String = all.iter().map(line).collect();

    let file = OpenOptions::new().create(true).append(true).open(list);
    let written = file.and_then(|mut file| file.write_all(lines.as_bytes()));
    written.with_context(|| format!("cannot write {}", list.display()))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use sim_engine::Violation;

    use super::*;

    #[test]
    fn failed_seeds_accumulate_across_sweeps() {
        let dir = tempfile::tempdir().unwrap();
        let list = dir.path().join("list");
        let failed = |seed| Failed { seed, violation: Violation::new("P3", String::new()) };
        let day = |day: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(day * 86_400);

        keep(&list, &[failed(7), failed(8)], "", day(0)).unwrap();
        keep(&list, &[failed(9)], " --focused", day(1)).unwrap();

        let text = std::fs::read_to_string(list).unwrap();
        let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split('\t').collect()).collect();
        let [_, _, last] = &lines[..] else { panic!("{text}") };
        assert_eq!(last[0], "1970-01-02T00:00:00Z");
        assert!(last[1].contains("commit"), "{text}");
        assert_eq!(last[2..], ["P3", "cargo sim replay --seed 9 --focused"]);
    }
}
