//! The two events whose order fails a program with an event loop.

use crate::front::command::{Directory, can_run};

/// The server's call of `umask` gives a stall its place. It is in a child process, or else in the client's own loop.
const PING: &str = "const net = require('net');
const answer = (client) => {
  process.umask(0);
  client.write('pong');
};
const handle = (client) => require('fs').stat('/', () => answer(client));
const serve = (ready) => {
  net.createServer((client) => client.on('data', () => handle(client))).listen(8080, '127.0.0.1', ready);
};
const ping = () => {
  const connection = net.connect(8080, '127.0.0.1', () => {
    setTimeout(() => process.exit(1), 50);
    connection.write('ping');
  });
  connection.on('data', () => process.exit(0));
};
if (process.argv[2] === 'server') serve(() => console.log('ready'));
if (process.argv[2] === 'alone') serve(ping);
if (process.argv[2] === 'client') {
  require('child_process').spawn(process.execPath, [__filename, 'server']).stdout.once('data', ping);
}
";

/// Returns the report of a run of Node with one stall, which fails it.
fn report(script: &str, argument: &str, stall: &str) -> Option<String> {
    let directory = can_run(&["node"]).then(Directory::new)?;
    directory.write("test.js", script);
    directory.write("stalls", format!("seed = 0\nstalls = ['{stall} us=100000']"));

    let output = directory.run(&format!("exec --stalls stalls -- node test.js {argument}"));
    Some(output.exits_with(1).stderr)
}

#[test]
fn stall_of_a_server_puts_a_timer_before_its_reply() {
    let Some(report) = report(PING, "client", "call=umask") else { return };
    let order = " ms fires before the reply on the connection to 127.0.0.1:8080 arrives";
    assert!(report.contains(order), "{report}");
    assert!(report.contains("after umask(…)\n"), "the engine's frames are shown: {report}");
}

#[test]
fn stall_of_the_loop_itself_makes_its_timer_due() {
    let Some(report) = report(PING, "alone", "call=umask") else { return };
    let order = " ms is due before the reply on the connection to 127.0.0.1:8080 arrives";
    assert!(report.contains(order), "{report}");
}

#[test]
fn timer_for_which_the_loop_has_never_waited_has_no_length() {
    let script = PING.replace("=> handle(client)", "=> answer(client)");
    let Some(report) = report(&script, "alone", "call=umask") else { return };
    assert!(report.contains("any timer that has become due fires before the reply on"), "{report}");
}

#[test]
fn worker_that_holds_the_loop_up_makes_its_timers_due() {
    // The loop waits for the threads of its pool to start. The first of those is the eighth of the process.
    const SCRIPT: &str = "let isLate = false;
setTimeout(() => isLate = true, 20);
require('fs').stat('/', () => process.exit(isLate ? 1 : 0));
";
    let Some(report) = report(SCRIPT, "", "thread=7 call=start") else { return };
    assert!(report.contains(" before the result of thread 1007 arrives"), "{report}");
}

#[test]
fn late_event_is_the_first_input_after_the_stall() {
    const SCRIPT: &str = "let isLate = false;
require('fs').chmod(__filename, 0o600, () => process.exit(isLate ? 1 : 0));
setTimeout(() => isLate = true, 20);
";
    let Some(report) = report(SCRIPT, "", "call=chmod") else { return };
    assert!(report.contains(" ms fires before the result of thread 10"), "{report}");
}
