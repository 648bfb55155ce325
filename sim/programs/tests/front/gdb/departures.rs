//! A debugger that interrupts, is killed, disconnects or sends nonsense.

use std::{
    fs,
    path::PathBuf,
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};

use super::{
    dialog::converse_with,
    instructions,
    remote::{RIP, Remote, word},
    with_tour,
};
use crate::front::{command::Directory, debugging::assert_contains};

const POLL_INTERVAL: Duration = Duration::from_millis(5);
const TIMEOUT: Duration = Duration::from_secs(120);
const PAGE_BYTES: u64 = 4_096;
/// The position of the user time among the fields of `stat` that follow the name.
const USER_TICKS: usize = 11;

/// The tour, with a temporary directory of its own.
struct Sandbox {
    directory: Directory,
    temporary: Directory,
}

impl Sandbox {
    fn new() -> Option<Self> {
        Some(Self { directory: with_tour("cc")?, temporary: Directory::new() })
    }

    fn command(&self, arguments: &str) -> Command {
        let mut command = self.directory.command(arguments);
        command.env("TMPDIR", self.temporary.path(""));
        command
    }

    /// Connects to a session, and asserts that its traces are visible.
    fn connect(&self, arguments: &str) -> Remote {
        let remote = Remote::connect(self.command(arguments));
        assert!(!self.processes().is_empty());
        assert_eq!(self.session_directories().len(), 1);
        remote
    }

    /// Returns the directories in `/proc` of the processes that run this copy of the tour.
    fn processes(&self) -> Vec<PathBuf> {
        let program = self.directory.path("tour").canonicalize().unwrap();
        let has_program = |process: &PathBuf| {
            let maps = fs::read_to_string(process.join("maps")).unwrap_or_default();
            maps.contains(program.to_str().unwrap())
        };
        let all = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
        all.filter(has_program).collect()
    }

    fn session_directories(&self) -> Vec<String> {
        let entries = fs::read_dir(self.temporary.path("")).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.filter(|name| name.starts_with("orrery-gdb-")).collect()
    }

    fn user_ticks(&self) -> u64 {
        let ticks = |process: &PathBuf| {
            let stat = fs::read_to_string(process.join("stat")).ok()?;
            stat.rsplit_once(") ")?.1.split(' ').nth(USER_TICKS)?.parse::<u64>().ok()
        };
        self.processes().iter().filter_map(ticks).sum()
    }

    /// Continues, and returns once the program computes.
    fn enter_loop(&self, remote: &mut Remote) {
        let before = self.user_ticks();
        remote.send("vCont;c");
        wait_until("the program computes", || self.user_ticks() > before + 5);
    }

    #[track_caller]
    fn assert_is_clean(&self) {
        assert_eq!(self.session_directories(), [""; 0]);
        wait_until("no process is left", || self.processes().is_empty());
    }
}

#[track_caller]
fn wait_until(goal: &str, condition: impl Fn() -> bool) {
    let began = Instant::now();
    while !condition() {
        assert!(began.elapsed() < TIMEOUT, "timed out before {goal}");
        sleep(POLL_INTERVAL);
    }
}

#[test]
fn killed_gdb_leaves_nothing_behind() {
    let Some(sandbox) = Sandbox::new() else { return };
    let dialog = r#"
        (gdb) break all_wait
        (gdb) reverse-continue
        all_wait ()
        (gdb) shell ls "$TMPDIR"; kill -KILL $PPID
        orrery-gdb-"#;
    let command = sandbox.command("exec --gdb -- ./tour threads");

    let session = converse_with(&sandbox.directory, command, dialog).exits_with(0);
    assert!(!session.stdout.contains("detached"), "{}", session.stdout);
    sandbox.assert_is_clean();
}

#[test]
fn terminated_session_leaves_nothing_behind() {
    let Some(sandbox) = Sandbox::new() else { return };
    let remote = sandbox.connect("exec --gdb=0 -- ./tour threads");
    assert!(Command::new("kill").arg(remote.process_id().to_string()).status().unwrap().success());

    wait_until("the directory is gone", || sandbox.session_directories().is_empty());
    sandbox.assert_is_clean();
}

#[test]
fn invalid_packet_ends_the_session_with_its_cause() {
    let Some(sandbox) = Sandbox::new() else { return };
    let huge = [b"$".as_slice(), &[b'm'; 1 << 20]].concat();

    for (bytes, cause) in [
        (b"GET / HTTP/1.1\r\n\r\n".as_slice(), "not gdb's remote protocol"),
        (&huge, "a packet has more than"),
        (b"$g#00", "hecksum"),
    ] {
        let mut remote = sandbox.connect("exec --gdb=0 -- ./tour threads");
        remote.send_bytes(bytes);

        let (code, messages) = remote.hang_up();
        assert_eq!(code, 2, "{messages}");
        assert_contains(&messages, &["the debugger has sent an invalid request", cause]);
        sandbox.assert_is_clean();
    }
}

#[test]
fn absurd_length_reads_no_more_than_is_mapped() {
    let Some(sandbox) = Sandbox::new() else { return };
    let mut remote = sandbox.connect("exec --gdb=0 -- ./tour crash");
    let registers = remote.registers(1000);
    let instruction = word(&registers, RIP);

    let reply = remote.request(&format!("m{instruction:x},7fffffffffffffff"));
    assert!(reply.len() < 1 << 24, "{} bytes", reply.len());
    assert!(remote.request("mffffffffffffff00,ffffffffffffffff").starts_with('E'));
    assert_eq!(remote.registers(1000), registers);

    let (code, messages) = remote.hang_up();
    assert_eq!(code, 139, "{messages}");
    sandbox.assert_is_clean();
}

#[test]
#[ignore = "takes ten seconds or more; run by `cargo verify --long`"]
fn endless_loop_yields_to_an_interrupt_and_to_a_disconnection() {
    // A node is a runaway after much less CPU time than a lone command.
    const TEST: &str = r#"role = [{ name = "node", command = ["./tour", "endless"] }]
assertions = true
budget.aimed_runs = 0"#;
    let Some(sandbox) = Sandbox::new() else { return };
    sandbox.directory.write("test.toml", TEST);
    let mut remote = sandbox.connect("replay test.toml --seed 0 --gdb=0 --stop-at 0");

    sandbox.enter_loop(&mut remote);
    remote.send_bytes(b"\x03");
    let stop = remote.receive();
    assert!(stop.starts_with("T02"), "{stop}: {}", remote.console);

    // The program is loaded at some page.
    let instruction = word(&remote.registers(1000), RIP);
    let function = instructions(&sandbox.directory, "tour", "endless");
    let is_there = |(address, _): &(u64, String)| address % PAGE_BYTES == instruction % PAGE_BYTES;
    assert!(function.iter().any(is_there), "{instruction:#x} is not in {function:#x?}");

    sandbox.enter_loop(&mut remote);
    let (code, messages) = remote.hang_up();
    assert_eq!(code, 1, "{messages}");
    sandbox.assert_is_clean();
}
