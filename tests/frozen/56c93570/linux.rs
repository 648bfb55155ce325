//! A user's tests with `programs` of release 56c93570. They are frozen: if one fails, fix the library.

#![allow(deprecated, reason = "it uses the names of its release")]

use std::{
    fs,
    io::Write as _,
    path::{Path, PathBuf},
    time::Duration,
};

use harness::specs::KvRequest;
use programs::{
    Check, Program,
    exec::{Command, Ending},
    operations::{KeyValue, Operation, OwnOperations},
    protocol::{Decoded, Exchange, Protocol as _, Redirection, Resp, RespBuilder, ToolBuilder},
};

const MEBIBYTE: u64 = 1 << 20;

fn is_supported() -> bool {
    let Some(reason) = programs::unsupported() else { return true };
    writeln!(std::io::stderr(), "SKIPPED: {reason}").expect("an output");
    false
}

fn emptied(name: &str) -> PathBuf {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("program-56c93570").join(name);
    let _ = fs::remove_dir_all(&directory);
    fs::create_dir_all(&directory).unwrap();
    directory
}

fn shell(script: &str) -> Command {
    Command::new("sh").args(["-c", script])
}

#[test]
fn command_has_the_memory_and_the_disk_that_it_was_given() {
    if !is_supported() {
        return;
    }
    let reader = shell("grep -q 'MemTotal: *65536 kB' /proc/meminfo").without_breakpoints();
    assert_eq!(reader.memory(64 * MEBIBYTE).run(0).unwrap().ending, Ending::Exited(0));

    let writer = shell("dd if=/dev/zero of=file bs=1M count=2");
    let ending = |bytes| writer.clone().disk(bytes).run(0).unwrap().ending;
    assert_eq!(ending(4 * MEBIBYTE), Ending::Exited(0));
    assert!(matches!(ending(MEBIBYTE), Ending::Exceeded(_)));
}

#[test]
fn listed_stall_delays_a_command_beyond_its_timeout() {
    if !is_supported() {
        return;
    }
    let file = emptied("stalls").join("stalls.toml");
    let command = shell("echo a; echo b").timeout(Duration::from_secs(1));
    let run = |stalls: &str| {
        fs::write(&file, format!("seed = 3\nstalls = [{stalls}]")).unwrap();
        command.run_with_stalls(&file).unwrap()
    };

    let prompt = run("");
    assert_eq!(prompt.seed, 3);
    assert_eq!(prompt.stdout, b"a\nb\n");

    let stalled = run(r#""call=write pass=1 us=5000000""#);
    assert_eq!(stalled.stdout, b"a\n");
    assert!(matches!(stalled.ending, Ending::TimedOut(_)), "{stalled:?}");
}

#[test]
fn only_a_failing_seed_has_an_explanation() {
    if !is_supported() {
        return;
    }
    assert!(shell("exit 0").explain(0).is_err());
    assert_ne!(shell("exit 1").explain(0).unwrap(), "");
}

#[test]
fn check_sees_the_cores_of_its_node_and_the_faults_of_its_run() {
    if !is_supported() {
        return;
    }
    let run = |cores| {
        let workload = OwnOperations::new([Operation::new("count")]).unwrap();
        let tool = ToolBuilder::new().command("count", ["sh", "-c", "nproc > cores"]);
        let tool = tool.build_for(&workload).unwrap();

        let script = "grep -q '\"faults\"' && ! grep -qs 4 cores";
        let check = Check::new("not four cores", ["sh", "-c", script]).within(Duration::ZERO);
        let node = Program::idle().cores(cores).memory(64 * MEBIBYTE).disk(MEBIBYTE);
        let node = node.without_breakpoints().check(check.reads_run());

        // The name is that of stories, and need not be static.
        let fault = ["power", "failure"].join(" ");
        programs::cluster()
            .workload(workload)
            .role(node.running("node", 1..=1, tool).reliable())
            .requests(4)
            .without_fault(&fault)
            .short_stream_timeout(false)
            .seeds(1)
            .aimed_runs(0)
            .shrink_runs(1)
            .directory(emptied("cores"))
            .run()
    };

    run(3).unwrap();
    assert_eq!(run(4).unwrap_err().violation.property, "not four cores");
}

#[test]
fn resp_follows_a_temporary_redirection_with_asking() {
    let builder = RespBuilder::new().command("get", ["GET", "{key}"]);
    let resp: Resp<KeyValue> = builder.command("put", ["SET", "{key}", "{value}"]).build().unwrap();
    let request = KvRequest::Get("a".into());
    let mut exchange = Exchange::new(&request);

    let Decoded::Redirected(redirection) = resp.decode(&exchange, b"-ASK 7 db2:81\r\n") else {
        panic!("the reply is a redirection");
    };
    let Redirection { host, port, is_temporary, reason, .. } = &redirection;
    assert_eq!((host.as_str(), *port, *is_temporary), ("db2", 81, true));
    assert!(reason.contains("ASK"), "{reason}");

    exchange.redirection = Some(&redirection);
    assert!(resp.encode(&exchange).unwrap().starts_with(b"*1\r\n$6\r\nASKING\r\n"));
}

#[allow(dead_code, reason = "that it compiles is the test")]
fn use_images(fault: String) -> (Command, ToolBuilder) {
    let database = Program::image("database.tar")
        .entrypoint(["serve"])
        .user("app:staff")
        .mount("/schema.sql", "schema.sql")
        .initializes_once()
        .test_timeout(Duration::from_secs(60));
    programs::cluster().role(database.role("database", 1..=1)).with_fault(&fault).check();

    (Command::image("database.tar"), ToolBuilder::new().in_image())
}
