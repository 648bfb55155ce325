//! A user's tests with `programs` of release e91573da. They are frozen: if one fails, fix the library.

#![allow(deprecated, reason = "it uses the names of its release")]

use std::{io::Write as _, path::Path, time::Duration};

use programs::{
    Action, Check, Program, Restart,
    exec::{Command, Ending},
    operations::{Argument, Operation, OwnOperations},
    protocol::{HttpRequest, ToolBuilder},
};

const SECOND: Duration = Duration::from_secs(1);

fn is_supported() -> bool {
    let Some(reason) = programs::unsupported() else { return true };
    writeln!(std::io::stderr(), "SKIPPED: {reason}").expect("an output");
    false
}

#[test]
fn command_passes_on_its_outputs_and_its_ending() {
    if !is_supported() {
        return;
    }
    let shell = |script: &str| Command::new("sh").args(["-c", script]);

    let greeter = shell("read name; echo $WORD $name; exit 3").env("WORD", "hi").input("you\n");
    let output = greeter.run(7).unwrap();
    assert_eq!(output.stdout, b"hi you\n");
    assert_eq!(output.ending, Ending::Exited(3));
    assert_eq!(greeter.find_failure(7..9).unwrap(), Some(output));

    let ending = shell("sleep 100").timeout(SECOND).run(0).unwrap().ending;
    assert_eq!(ending.exit_code(), 124);
}

#[test]
fn check_fails_only_the_tool_that_overwrites_the_index() {
    if !is_supported() {
        return;
    }
    let run = |file: &str| {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("program-e91573da/tool");
        let _ = std::fs::remove_dir_all(&directory);

        let save = Operation::new("save").argument("note", Argument::unique()).weight(2);
        let workload = OwnOperations::new([save]).unwrap();
        let tool = ToolBuilder::new().command("save", ["sh", "-c", ": > $0", file]);
        let tool = tool.not_applied_code(75).build_for(&workload).unwrap();

        let check = Check::new("the index is intact", ["sh", "-c", "test -s index"]);
        let laptop = Program::idle()
            .setup(["sh", "-c", "echo notes > index"])
            .check(check.within(Duration::ZERO).on_one_node());
        programs::cluster()
            .workload(workload)
            .role(laptop.running("laptop", 1..=1, tool).reliable())
            .requests(4)
            .seeds(2)
            .shrink_runs(5)
            .directory(directory)
            .run()
    };

    run("{note}").unwrap();
    assert_eq!(run("index").unwrap_err().violation.property, "the index is intact");
}

#[allow(dead_code, reason = "that it compiles is the test")]
fn steer_the_search_of_an_application() {
    let server = Program::new("server")
        .code("app", "src")
        .after("database")
        .restart(Restart::OnFailure)
        .ready_when_succeeds(["ping"])
        .forbids_log("Traceback")
        .action(Action::command("compact", ["compact"]).every(SECOND))
        .action(Action::http("reload", 80, HttpRequest::new("POST", "/reload")))
        .action(Action::resp("save", 6379, ["BGSAVE"]));
    let driver = Program::idle().assertions().ready_when_setup_complete().test_commands("tests");

    programs::cluster()
        .role(server.role("server", 3..=3))
        .role(driver.role("driver", 1..=1))
        .fault_interval(SECOND)
        .fault_length(SECOND..=2 * SECOND)
        .fault_weight("pause", 3)
        .power_failure_nodes(1)
        .known_failure("exit", "out of memory")
        .prefix_cache(false)
        .check();
}
