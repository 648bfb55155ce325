//! A user's tests with `programs` and `hooks` of release 7922b694. They are frozen: if one fails, fix the library.

#![allow(deprecated, reason = "it uses the names of its release")]

use std::{
    collections::HashSet,
    io::Write as _,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use harness::{
    Input, Io, Node, Role, Sim,
    specs::{CounterRequest, KvRequest},
};
use programs::{
    Program, ProgramNode,
    operations::{Counter, KeyValue},
    protocol::{
        Decoded, Exchange, HttpBuilder, HttpRequest, JsonLines, Protocol, RespBuilder,
        TemplateError,
    },
};

/// A client program that is its own counter.
const COUNTER: &str = r#"
count=0
while read -r request; do
    case $request in *increment*) count=$((count + STEP)) ;; esac
    echo "{\"ok\": $count}"
done
"#;

/// Both crates support the same platforms.
fn is_supported() -> bool {
    let Some(reason) = programs::unsupported() else { return true };
    writeln!(std::io::stderr(), "SKIPPED: {reason}").expect("an output");
    false
}

fn new_directory(name: &str) -> PathBuf {
    let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("program-7922b694").join(name);
    let _ = std::fs::remove_dir_all(&directory);
    directory
}

fn idle() -> Role<ProgramNode> {
    Program::new("sh")
        .arg("idle.sh")
        .template("idle.sh", "echo {name} is ready; exec sleep 1000")
        .ready_when_logged("idle is ready")
        .ready_within(Duration::from_secs(5))
        .role("idle", 1..=1)
}

#[test]
fn cluster_of_programs_fails_only_the_wrong_counter() {
    if !is_supported() {
        return;
    }
    let run = |step: &str| {
        let client = Program::new("sh").args(["counter.sh"]).file("counter.sh", COUNTER);
        programs::cluster()
            .workload(Counter::default())
            .role(idle())
            .role(client.env("STEP", step).client("client", 1..=1, JsonLines::<Counter>::new()))
            .clients(1)
            .requests(30)
            .without_crashes()
            .seeds(2)
            .aimed_runs(0)
            .shrink_runs(5)
            .directory(new_directory("programs"))
            .run()
    };

    run("1").unwrap();
    assert_eq!(run("2").unwrap_err().violation.property, "linearizability");
}

#[test]
fn templates_encode_requests_and_classify_errors() -> Result<(), TemplateError> {
    let get = KvRequest::Get("a".into());
    let exchange = Exchange::<KeyValue>::new(&get);

    let resp = RespBuilder::new()
        .command("get", ["GET", "{key}"])
        .command("put", ["SET", "{key}", "{value}"])
        .not_applied("LOADING")
        .build::<KeyValue>()?;
    assert_eq!(resp.encode(&exchange).unwrap(), b"*2\r\n$3\r\nGET\r\n$1\r\na\r\n");
    assert!(matches!(resp.decode(&exchange, b"-LOADING\r\n"), Decoded::Failed(_)));

    let http = HttpBuilder::new()
        .request("get", HttpRequest::new("GET", "/{key:base64}").null_status(404))
        .request("put", HttpRequest::new("PUT", "/{key:base64}").body("{value}"))
        .not_applied_status(503)
        .build::<KeyValue>()?;
    assert!(http.encode(&exchange).unwrap().starts_with(b"GET /YQ"));
    let unavailable = b"HTTP/1.1 503 Unavailable\r\nContent-Length: 0\r\n\r\n";
    assert!(matches!(http.decode(&exchange, unavailable), Decoded::Failed(_)));
    Ok(())
}

/// A protocol of the user's, with one byte in each direction.
struct Bytewise;

impl Protocol for Bytewise {
    type Workload = Counter;

    fn encode(&self, exchange: &Exchange<'_, Counter>) -> Option<Vec<u8>> {
        Some(vec![u8::from(*exchange.request == CounterRequest::Increment)])
    }

    fn decode(&self, _: &Exchange<'_, Counter>, reply: &[u8]) -> Decoded<u64> {
        reply.first().map_or(Decoded::Incomplete, |&count| Decoded::Ok(count.into()))
    }
}

#[allow(dead_code, reason = "that it compiles is the test")]
fn upgrade_a_server() {
    let server = Program::new("old").upgrades_to("new").ready_when_listening(7).allows_exit();
    programs::cluster().role(server.serving("server", 3..=5, 7, Bytewise).tolerates(1)).check();
}

/// A node that sends what std's clock and hasher give it.
struct Gossiper;

impl Node for Gossiper {
    type Message = (SystemTime, Vec<u32>);
    type Record = ();
    type Spec = ();

    fn start(io: &mut Io<Self>, _: Vec<()>) -> Self {
        let shuffled = HashSet::<u32>::from_iter(0..20).into_iter().collect();
        io.broadcast((SystemTime::now(), shuffled));
        Self
    }

    fn step(&mut self, _: Input<Self>, _: &mut Io<Self>) {}
}

#[test]
fn clock_and_hasher_repeat_only_with_hooks() {
    if !is_supported() {
        return;
    }
    let sim = || Sim::<Gossiper>::new().seeds(4).aimed_runs(0).directory(new_directory("hooks"));

    sim().hooks(hooks::install()).run().unwrap();
    assert_eq!(sim().run().unwrap_err().violation.property, "determinism");
}
