//! The commands that a replay may take from a file.
//!
//! A saved failure is data, and may come from anyone. Most commands run only in the simulation. But a build tool runs on the host,
//! and its path or a flag such as `--config` or `-toolexec` would choose a program there. So a file may name such a tool only as
//! the user's `PATH` has it, and only with words that choose among the project's own tests. The user types any other command.

use std::path::{Component, Path};

use sim_image::host::executable::locate;

/// The programs that build or install on the host.
const HOST_TOOLS: [&str; 8] = ["cargo", "go", "npm", "npx", "pnpm", "poetry", "uv", "yarn"];

/// Their flags that name no program, no other project and no configuration.
const PLAIN_FLAGS: &str = "--all --all-features --all-targets --bench --benches --bin --bins --doc \
    --example --examples --exclude --features --filterset --frozen --lib --locked --no-default-features \
    --no-fail-fast --offline --quiet --release --retries --silent --test --tests --workspace -E -F -q -r -v \
    -count -cpu -failfast -parallel -race -run -short -shuffle -skip -tags -timeout";
/// To `npx` and `uv`, these name a package to install, or an interpreter.
const PLAIN_FLAGS_OF_BUILDS: [&str; 2] = ["--package", "-p"];

/// Returns whether a command can choose no program on the host, beside the build of the current project.
pub(crate) fn is_data(command: &[String]) -> bool {
    let Some((program, arguments)) = command.split_first() else { return true };
    let path = Path::new(program);
    let name = path.file_name().unwrap_or_default();
    let is_on_path = path == name || locate(name.as_ref()).is_ok_and(|found| found == path);

    // The shim of a version manager makes the program beside it run on the host.
    if !HOST_TOOLS.iter().any(|tool| name == *tool) {
        return is_on_path || !path.parent().is_some_and(|parent| parent.ends_with("shims"));
    }

    // Cargo passes the words after `--` to the test programs.
    let is_build = name == "cargo" || name == "go";
    let mut own = arguments.iter().take_while(|word| name != "cargo" || *word != "--");
    is_on_path && own.all(|word| is_plain(word, is_build))
}

fn is_plain(word: &str, is_build: bool) -> bool {
    if word.starts_with('-') {
        let flag = word.split_once('=').map_or(word, |(flag, _)| flag);
        return PLAIN_FLAGS.split(' ').any(|plain| plain == flag)
            || is_build && PLAIN_FLAGS_OF_BUILDS.contains(&flag);
    }

    let is_inside = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    let is_toolchain_path = word.starts_with('+') && word.contains('/');
    Path::new(word).components().all(is_inside) && !is_toolchain_path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_chooses_no_program_on_the_host() {
        for (command, expected) in [
            ("cargo test", true),
            ("cargo +nightly test -p pool --features=slow -- --include-ignored", true),
            ("go test -race -run Pool ./...", true),
            ("npm test", true),
            ("uv run pytest tests/unit", true),
            ("/opt/environment/bin/pytest -p plugin", true),
            ("./cargo test", false),
            ("cargo +/tmp/toolchain test", false),
            ("cargo test --config build.rustc-wrapper='x'", false),
            ("cargo test --manifest-path other/Cargo.toml", false),
            ("go test -toolexec=x", false),
            ("go test ../other", false),
            ("npx -p other jest", false),
            ("uv run --with other pytest", false),
            ("other/pyenv/shims/pytest", false),
        ] {
            let words: Vec<_> = command.split(' ').map(String::from).collect();
            assert_eq!(is_data(&words), expected, "{command}");
        }
    }
}
