//! A session: the choice of its first moment, and the start of gdb or the wait for another debugger.

use std::{
    env, fs,
    io::{
        ErrorKind, Write as _, {self},
    },
    net::{Ipv4Addr, TcpListener},
    os::unix::{net::UnixListener, process::CommandExt as _},
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    path::Path,
    process::{
        Child, Command, Stdio, {self},
    },
    thread,
    time::Duration,
};

use harness::{Violation, low_level::text::print_stderr};
use libc::{SIGHUP, SIGINT, SIGTERM};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use signal_hook::iterator::{Handle, Signals};
use sim_image::text::shell_word;

use super::{
    choice::{Choice, Node, Occasion, choose},
    connection::GdbConnection,
    history::History,
    linker::{awaited_entry_point, executable},
    monitor::time_text,
    server::serve,
    target::{Debuggee, Movement},
    user_triggers::UserTriggers,
};
use crate::{
    platform::{playback::Halt, recording::Recording, unbound},
    supervision::debugging::DebugRequest,
};

const GDB: &str = "gdb";
/// The settings that precede gdb's connection. All paths are the host's, and gdb's own refusal of a call is clearer than a failed write.
const SETTINGS: [&str; 3] =
    ["set sysroot /", "set may-call-functions off", "set print thread-events off"];
/// The time between two checks whether gdb has connected or has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

fn remark(text: &str) {
    print_stderr(&format!("orrery-sim: {text}"));
}

fn listen(port: u16) -> Result<TcpListener, String> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))
        .map_err(|error| format!("--gdb: cannot listen on port {port}: {error}"))
}

/// Checks that a session could start, before the work of a run.
pub fn check_debugger(port: Option<u16>) -> Result<(), String> {
    if let Some(port) = port {
        return listen(port).map(drop);
    }

    let directories = env::var_os("PATH").unwrap_or_default();
    let has_gdb = env::split_paths(&directories).any(|directory| directory.join(GDB).is_file());
    let advice =
        "--gdb: gdb is not on the PATH; install it, or use --gdb=PORT for another debugger";
    has_gdb.then_some(()).ok_or_else(|| advice.into())
}

/// Lets the user debug a program of some nodes, given their names and the recordings of their starts. Returns once the debugger has gone.
pub fn debug(nodes: Vec<(String, Vec<Recording>)>, request: &DebugRequest) -> Result<(), String> {
    let node = |(name, starts): (String, Vec<Recording>)| Node {
        name,
        starts: starts.iter().map(Recording::take).collect(),
    };
    let choice = choose(nodes.into_iter().map(node).collect(), request)?;

    // The platform unwinds with a violation if it loses control of a process.
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        let mut debuggee = prepare(choice, request)?;
        match request.port {
            Some(port) => serve_port(&mut debuggee, port),
            None => serve_gdb(&mut debuggee),
        }
    }));
    outcome.unwrap_or_else(|panic| match panic.downcast::<Violation>() {
        Ok(violation) => Err(violation.what),
        Err(panic) => resume_unwind(panic),
    })
}

/// Plays the recording up to the first moment of the session, and describes that.
fn prepare(choice: Choice, request: &DebugRequest) -> Result<Debuggee<'_>, String> {
    let Choice { node, cursor, moment, occasion } = choice;
    let failure = |halt: Halt| halt.to_string();

    remark("replaying the process for the debugger");
    let mut history = History::new(cursor);
    history.cursor.seek(&moment).map_err(failure)?;
    if let Some(address) = awaited_entry_point(history.cursor.player()) {
        let mut wanted = UserTriggers::default();
        wanted.add_breakpoint(address, history.cursor.player());
        history.resume(&wanted, None).map_err(failure)?;
    }

    let cursor = &history.cursor;
    let directory = tempfile::Builder::new().prefix("orrery-gdb-").tempdir();
    let directory =
        directory.map_err(|error| format!("cannot create a temporary directory: {error}"))?;
    let name = &cursor.start().program().executable;
    let executable = executable(cursor.player(), name, directory.path())
        .ok_or_else(|| format!("cannot copy the program to {:?}", directory.path()))?;
    let selected = match occasion {
        Occasion::Stall(thread) if cursor.instruction_of(thread).is_some() => thread,
        _ => cursor.turn().thread,
    };

    let debuggee = Debuggee {
        history,
        wanted: UserTriggers::default(),
        movement: Movement::Forward { stepped: None, is_locked: false },
        selected,
        node,
        request,
        executable,
        directory,
    };
    let monitor = debuggee.monitor();
    remark(&match occasion {
        Occasion::Stall(thread) => {
            format!("stopped at {}, where thread {thread} stalls", monitor.when())
        }
        Occasion::Time(time) if debuggee.history.cursor.turn().time < time => {
            format!(
                "stopped before {} ms; the latest instruction has run at {}",
                time_text(time),
                monitor.when()
            )
        }
        Occasion::Time(_) => format!("stopped at {}", monitor.when()),
        Occasion::End => format!("stopped at the end: {}", monitor.ending()),
    });
    Ok(debuggee)
}

/// Makes a signal that ends this process remove a directory and end gdb too. The kernel ends the playback's processes.
fn handle_signals(directory: &Path, gdb: Option<&Child>) -> io::Result<Handle> {
    /// A shell adds this to the number of a fatal signal.
    const EXIT_CODE_BASE: i32 = 128;

    let directory = directory.to_owned();
    let gdb = gdb.map(|child| Pid::from_raw(child.id().cast_signed()));
    let mut signals = Signals::new([SIGHUP, SIGINT, SIGTERM])?;
    let handle = signals.handle();
    thread::Builder::new().spawn(move || {
        // The terminal sends Ctrl-C to gdb too, which passes it on.
        if let Some(number) = signals.forever().find(|number| *number != SIGINT || gdb.is_none()) {
            let _ = gdb.map(|gdb| kill(gdb, Signal::SIGTERM));
            let _ = fs::remove_dir_all(directory);
            process::exit(EXIT_CODE_BASE + number);
        }
    })?;
    Ok(handle)
}

/// A shell that ends gdb and removes the session's directory if this process is killed. It learns of that by the end of its input.
struct Watchdog(Child);

impl Watchdog {
    fn start(directory: &Path) -> io::Result<Self> {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", r#"read -r gdb; read -r end; kill "$gdb"; rm -rf "$0""#])
            .arg(directory);

        // In a group of its own, it gets no Ctrl-C from the terminal.
        command.process_group(0).stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        command.spawn().map(Self)
    }

    fn watch(&mut self, gdb: &Child) -> io::Result<()> {
        writeln!(self.0.stdin.as_mut().expect("its input is a pipe"), "{}", gdb.id())
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

fn serve_port(debuggee: &mut Debuggee<'_>, port: u16) -> Result<(), String> {
    let listener = listen(port)?;
    let failure = |error: io::Error| format!("--gdb: cannot accept a connection: {error}");
    let address = listener.local_addr().map_err(failure)?;
    handle_signals(debuggee.directory.path(), None).map_err(failure)?;
    remark(&format!(
        "listening on {address}; connect with: {GDB} -iex 'set sysroot /' -ex 'target remote {address}' {}",
        shell_word(&debuggee.executable)
    ));

    let (socket, _) = listener.accept().map_err(failure)?;
    drop(listener);
    socket.set_nodelay(true).map_err(failure)?;
    serve(debuggee, GdbConnection::new(socket.into()))
}

fn serve_gdb(debuggee: &mut Debuggee<'_>) -> Result<(), String> {
    let failure = |error: io::Error| format!("--gdb: cannot start {GDB}: {error}");
    let path = debuggee.directory.path().join(".socket");
    let listener = UnixListener::bind(&path).map_err(failure)?;

    remark("`monitor help` lists further commands");
    let mut watchdog = Watchdog::start(debuggee.directory.path()).map_err(failure)?;
    let mut gdb = unbound(|| gdb_command(&debuggee.executable, &path).spawn()).map_err(failure)?;
    watchdog.watch(&gdb).map_err(failure)?;
    let signals = handle_signals(debuggee.directory.path(), Some(&gdb)).map_err(failure)?;

    let result = match accept(&listener, &mut gdb).map_err(failure) {
        Ok(Some(connection)) => serve(debuggee, connection),
        Ok(None) => Err(format!("{GDB} has ended without a connection")),
        Err(error) => Err(error),
    };

    // gdb keeps the terminal until the user quits it.
    gdb.wait().map_err(failure)?;
    signals.close();
    result
}

fn gdb_command(executable: &Path, socket: &Path) -> Command {
    let mut command = Command::new(GDB);
    command.arg("-quiet");
    for setting in SETTINGS {
        command.args(["-iex", setting]);
    }
    command.arg("-ex").arg(format!("target remote {}", socket.display())).arg(executable);
    command
}

/// Waits for gdb's connection, unless it ends first.
fn accept(listener: &UnixListener, gdb: &mut Child) -> io::Result<Option<GdbConnection>> {
    listener.set_nonblocking(true)?;
    while gdb.try_wait()?.is_none() {
        match listener.accept() {
            Ok((socket, _)) => return Ok(Some(GdbConnection::new(socket.into()))),
            Err(error) if error.kind() == ErrorKind::WouldBlock => thread::sleep(POLL_INTERVAL),
            Err(error) => return Err(error),
        }
    }
    Ok(None)
}
