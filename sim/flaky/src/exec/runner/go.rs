//! `go test`, whose hook is its flag `-exec`.

use std::{
    collections::BTreeMap,
    env, fs,
    path::Path,
    process::{Command, Stdio},
    sync::{Arc, OnceLock},
};

use super::{
    go_image,
    go_output::{self, Package},
    go_testing,
    hook::{Mode, Recording},
    interface::{
        Abilities, Build, BuiltProgram, Instrumentation, Invocation, Origin, Remarks, Runner,
        Selection,
    },
    report::Mention,
    tool::{build_failure, is_flag, run_tool},
};
use crate::exec::outcome::Ending;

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

#[derive(Default)]
pub(super) struct Go {
    /// The packages of its build, by the paths of their programs.
    packages: OnceLock<BTreeMap<String, Arc<Package>>>,
}

pub(super) fn matches(name: &str, arguments: &[String]) -> bool {
    name == "go" && first_flag(arguments).is_some()
}

pub(super) fn project_command(directory: &Path) -> Option<Vec<String>> {
    directory.join("go.mod").is_file().then(|| ["go", "test", "./..."].map(String::from).into())
}

impl Runner for Go {
    fn name(&self) -> &'static str {
        "go test"
    }

    fn build(
        &self,
        invocation: &Invocation,
        remarks: Remarks<'_>,
    ) -> Result<Option<Build>, String> {
        let build = build(&invocation.program, &invocation.arguments, remarks)?;
        let packages = build.programs.iter().map(package_of).collect::<Result<_, _>>()?;
        assert!(self.packages.set(packages).is_ok(), "a runner builds once");
        Ok(Some(build))
    }

    fn mention_in(&self, line: &str) -> Option<Mention> {
        go_output::mention_in(line)
    }

    fn abilities(&self, invocation: &Invocation) -> Abilities {
        match invocation.origin {
            Origin::Build => go_testing::abilities(invocation),
            Origin::Host | Origin::Image => Abilities::default(),
        }
    }

    fn instrument(
        &self,
        invocation: &Invocation,
        selection: &Selection,
    ) -> Option<Instrumentation> {
        match invocation.origin {
            Origin::Build => {
                let package = self.packages.get()?.get(&invocation.program)?;
                Some(go_testing::instrument(invocation, selection, package.clone()))
            }
            Origin::Image => {
                Some(go_image::instrument(invocation, first_flag(&invocation.arguments)?))
            }
            Origin::Host => None,
        }
    }

    fn exit_code(&self, ending: &Ending) -> u8 {
        // A panic ends the program with 2, which is our code for a command that cannot start.
        if matches!(ending, Ending::Exited(1..)) { 1 } else { ending.exit_code() }
    }
}

/// Returns the position among the arguments of `go` at which a flag of `test` can be added, if that is their subcommand.
fn first_flag(arguments: &[String]) -> Option<usize> {
    // `-C` must be the first flag, before or after the subcommand.
    let after_directory = |index: usize| match arguments.get(index).map(String::as_str) {
        Some("-C" | "--C") => (index + 2).min(arguments.len()),
        Some(word) if is_flag(word, &["-C", "--C"]) => index + 1,
        _ => index,
    };

    let subcommand = after_directory(0);
    (arguments.get(subcommand)? == "test").then(|| after_directory(subcommand + 1))
}

fn build(program: &str, arguments: &[String], remark: Remarks<'_>) -> Result<Build, String> {
    let (head, rest) = arguments.split_at(first_flag(arguments).expect("it is `go test`"));
    check_flags(rest)?;

    // With any `-count`, Go does not take an earlier result from its cache.
    let recording = Recording::new(Mode::Copy)?;
    let mut go = Command::new(program);
    go.args(head).args(["-count=1", "-exec", &recording.hook()]).args(rest);

    remark("go builds the tests once, on this machine, and only its test programs are simulated");
    let output = run_tool(go.stderr(Stdio::inherit()))?;

    // Go still tests the other packages if one does not compile, or fails `go vet`. It has printed the cause.
    let report = String::from_utf8_lossy(&output.stdout);
    let failed =
        report.lines().filter_map(|line| line.strip_prefix("FAIL\t")?.split(['\t', ' ']).next());
    let failures: Vec<_> = failed
        .map(|package| format!("package {package} does not build, or fails `go vet`"))
        .collect();
    if !output.status.success() && failures.is_empty() {
        return Err(build_failure("go", &output));
    }

    let here = env::current_dir().unwrap_or_default();
    let mut programs = Vec::new();
    for mut program in recording.programs()? {
        program.arguments.retain(|word| !is_flag(word, &[COVERAGE_DIRECTORY]));
        let name = package_name(&program.directory, &here);
        programs.push(BuiltProgram { label: name.clone(), name, has_doc_tests: false, program });
    }

    // Go has started them as their builds ended.
    programs.sort_by(|one, other| one.name.cmp(&other.name));
    let goes_on_after_failure =
        !rest.iter().any(|word| is_flag(word, &["-failfast", "--failfast"]));
    Ok(Build { programs, goes_on_after_failure, failures, scratch: recording.scratch })
}

/// Returns the path of a program, and its package.
fn package_of(built: &BuiltProgram) -> Result<(String, Arc<Package>), String> {
    let path = &built.program.executable;
    let bytes =
        fs::read(path).map_err(|error| format!("cannot read {}: {error}", path.display()))?;

    // The name of a kept program is that of its package, and a hash.
    let file = path.file_name().unwrap_or_default().to_string_lossy();
    let own_name = file.rsplit_once('-').map(|(name, _)| name).filter(|_| built.label == ".");
    let package = Package::new(own_name.unwrap_or(&built.label), &bytes);
    Ok((path.to_string_lossy().into_owned(), Arc::new(package)))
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
