//! What `doctor` and the rehearsal of `run` show while they work.

use std::{
    io::{BufRead as _, BufReader, Read},
    process::{Child, Command, Stdio},
};

use super::command::{Directory, can_run};

/// Logs a line that would control a terminal, and then keeps the simulator busy.
const BUSY: &str = r"printf 'loading \a{msg}\n'; while :; do : > /dev/null; done";

/// Reads updates of a status until one contains a text, and then ends its process.
fn await_status(mut child: Child, output: impl Read, separator: u8, text: &str) -> String {
    let updates = BufReader::new(output).split(separator).map(Result::unwrap);
    let found =
        updates.map(|it| String::from_utf8_lossy(&it).into_owned()).find(|it| it.contains(text));

    child.kill().unwrap();
    child.wait().unwrap();
    found.unwrap_or_else(|| panic!("no status has {text:?}"))
}

#[test]
fn rehearsal_without_a_terminal_prints_lines_during_a_set_up() {
    let text = "assertions = true\nrole = [{ name = 'db', command = ['true'], setup = [['true'], ['./busy']] }]";
    let Some(directory) = Directory::with_test(text) else { return };
    directory.write_script("busy", BUSY);

    let mut child = directory.command("run test.toml").stderr(Stdio::piped()).spawn().unwrap();
    let stderr = child.stderr.take().unwrap();
    let line = await_status(child, stderr, b'\n', "loading");
    assert!(line.contains(" s: rehearsal: set-up step 2 of db at 0."), "{line}");
    assert!(line.ends_with(r" s; db: loading \u{7}{msg}"), "{line}");
}

#[test]
fn doctor_on_a_terminal_updates_one_line_during_a_boot() {
    let text = "assertions = true\nrole = [{ name = 'db', command = ['./busy'], ready.port = 1 }]";
    let Some(directory) = Directory::with_test(text).filter(|_| can_run(&["script"])) else {
        return;
    };
    directory.write_script("busy", BUSY);

    // The end of `script` hangs up the terminal, and so ends `doctor`.
    let mut script = Command::new("script");
    script
        .args(["-qfc", r#"exec "$SIM" doctor test.toml"#, "/dev/null"])
        .current_dir(directory.path(""));
    script.envs([
        ("SIM", env!("CARGO_BIN_EXE_orrery-sim")),
        ("TERM", "xterm"),
        ("SHELL", "/bin/sh"),
    ]);
    let mut child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();

    let terminal = child.stdout.take().unwrap();
    let line = await_status(child, terminal, b'\r', "loading");
    assert!(line.contains("s rehearsal: boot at 0."), "{line}");
    assert!(line.contains(r"db: loading \u{7}{msg}"), "{line}");
}

#[test]
fn doctor_names_its_failure_before_it_shrinks_but_not_in_json() {
    let text = "assertions = true\nrole = [{ name = 'db', command = ['sleep', '0.9'] }]";
    let Some(directory) = Directory::with_test(text) else { return };

    let output = directory.run("doctor test.toml").exits_with(1);
    let announcement =
        "the run without faults fails: exit (the program of db has exited with code 0";
    assert!(output.stderr.contains(announcement), "{output:?}");
    assert!(!directory.path("regressions/test/progress").exists());

    let output = directory.run("doctor test.toml --json").exits_with(1);
    assert_eq!(output.stderr, "");
    assert_eq!(output.json()["violation"]["property"], "exit");
}
