//! `exec`: connects a command to this process's input, outputs and exit code.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    env, fs,
    io::{self, Cursor, ErrorKind, Read, Write},
    path::Path,
    process::ExitCode,
    rc::Rc,
};

use harness::low_level::text::{count, one_line, print_stderr};

use super::arguments::Exec;
use crate::{
    exec::{Command, Ending},
    supervision::{Event, Input, MAX_GAPS},
    text::shell_word,
};

/// The maximum size of the input that several seeds share.
const MAX_INPUT_MEBIBYTES: usize = 64;
/// The end of a command whose reader has gone: by SIGPIPE, of which a shell prints nothing.
const BROKEN_PIPE: Ending = Ending::Signaled(13);

/// The standard input, as far as any seed has read it. A command that reads none never waits for it.
#[derive(Default)]
struct RecordedInput {
    bytes: Cursor<Vec<u8>>,
    has_ended: bool,
}

impl Read for RecordedInput {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.bytes.read(buffer)?;
        if count > 0 || self.has_ended || buffer.is_empty() {
            return Ok(count);
        }

        let count = io::stdin().read(buffer)?;
        self.has_ended = count == 0;
        self.bytes.write_all(&buffer[..count])?;
        if self.bytes.get_ref().len() > MAX_INPUT_MEBIBYTES << 20 {
            let limit = format!("with --seeds it may have at most {MAX_INPUT_MEBIBYTES} MiB");
            return Err(io::Error::other(limit));
        }
        Ok(count)
    }
}

pub(super) fn run(arguments: &Exec) -> Result<ExitCode, String> {
    let mut job = command_of(arguments)?.prepare()?;
    job.traces = arguments.calls;
    if let Some(directory) = &arguments.cores {
        create_core_directory(directory)
            .map_err(|error| format!("--cores: cannot create {directory:?}: {error}"))?;
        job.core_directory = Some(directory.clone());
    }

    let recorded = Rc::new(RefCell::new(RecordedInput::default()));
    let seeds = arguments.seeds.unwrap_or(1);
    let input: Input =
        if seeds > 1 { recorded.clone() } else { Rc::new(RefCell::new(io::stdin())) };
    let last = arguments.seed.checked_add(seeds - 1).ok_or("the last seed must be below 2^64")?;

    let mut reported = BTreeSet::new();
    for seed in arguments.seed..=last {
        recorded.borrow_mut().bytes.set_position(0);
        let output =
            job.run(seed, input.clone(), &mut |event| pass_on(event, arguments.verbose))?;

        for gap in output.not_checked {
            if reported.len() < MAX_GAPS && reported.insert(gap.clone()) {
                remark(&format!("not checked: {}", one_line(&gap)));
            }
        }
        if arguments.verbose {
            remark(&format!("seed {seed} has the hash {:016x}", output.hash));
        }
        if !output.ending.is_success() {
            report_failure(arguments, seed, &output.ending);
            return Ok(output.ending.exit_code().into());
        }
    }

    if arguments.seeds.is_some() {
        remark(&format!("{} passed", count(seeds, "seed")));
    }
    Ok(ExitCode::SUCCESS)
}

/// Creates it if it is missing, with the tag that keeps later runs from copying it. Cores would exceed the limit of that copy.
fn create_core_directory(directory: &Path) -> io::Result<()> {
    if directory.is_dir() {
        return Ok(());
    }

    fs::create_dir_all(directory)?;
    fs::write(directory.join("CACHEDIR.TAG"), "Signature: 8a477f597d28d172789f06886806bc55\n")
}

fn command_of(arguments: &Exec) -> Result<Command, String> {
    let (program, words) = arguments.command.split_first().expect("the command is required");
    let mut command = Command::new(program).args(words).directory(".");

    for variable in &arguments.env {
        command = match variable.split_once('=') {
            Some((name, value)) => command.env(name, value),
            None => {
                let value =
                    env::var(variable).map_err(|error| format!("--env {variable}: {error}"));
                command.env(variable, value?)
            }
        };
    }
    for path in &arguments.read_only {
        command = command.read_only(path);
    }
    if let Some(limit) = arguments.timeout {
        command = command.timeout(limit);
    }
    Ok(command)
}

fn pass_on(event: Event, is_verbose: bool) -> Result<(), Ending> {
    let line = |text: String| io::stderr().write_all(format!("orrery-sim: {text}\n").as_bytes());
    let written = match event {
        Event::Stdout(bytes) => io::stdout().write_all(&bytes).and_then(|()| io::stdout().flush()),
        Event::Stderr(bytes) => io::stderr().write_all(&bytes),
        Event::Call(call) if is_verbose => line(call.to_string()),
        Event::Call(call) => line(call.text),
        Event::Core(Ok(core)) => line(format!("open the core with: {core}")),
        Event::Core(Err(error)) => line(error),
        Event::Gap(gap) if is_verbose => line(format!("not checked here: {}", one_line(&gap))),
        Event::Gap(_) => Ok(()),
    };

    written.map_err(|error| match error.kind() {
        ErrorKind::BrokenPipe => BROKEN_PIPE,
        _ => Ending::Exceeded(format!("cannot write its output: {error}")),
    })
}

fn report_failure(arguments: &Exec, seed: u64, ending: &Ending) {
    if arguments.seeds.is_some() {
        remark(&format!("seed {seed} failed: {ending}"));
        remark(&format!("repeat it with: {}", repeating_command(arguments, seed)));
    } else if !matches!(ending, Ending::Exited(_)) && *ending != BROKEN_PIPE {
        remark(&ending.to_string());
    }
}

fn repeating_command(arguments: &Exec, seed: u64) -> String {
    // Every field is named, so that a new flag cannot be dropped.
    let Exec {
        seed: _,
        seeds: _,
        env,
        read_only,
        timeout,
        calls: _,
        cores: _,
        verbose: _,
        command,
    } = arguments;

    let mut words = vec![format!("orrery-sim exec --seed {seed}")];
    words.extend(env.iter().map(|variable| format!("--env {}", shell_word(variable.as_ref()))));
    words.extend(read_only.iter().map(|path| format!("--read-only {}", shell_word(path))));
    words.extend(timeout.map(|limit| format!("--timeout {}ms", limit.as_millis())));
    words.push("--".into());
    words.extend(command.iter().map(|word| shell_word(word.as_ref())));
    words.join(" ")
}

/// Prints a line of our own among the command's errors.
fn remark(text: &str) {
    print_stderr(&format!("orrery-sim: {text}"));
}
