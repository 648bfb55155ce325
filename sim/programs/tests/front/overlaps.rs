//! Faults at sites, what happens meanwhile, and the burst of requests at the end of a run.

use super::{command::Directory, scenario::Scenario, search::compiled};

/// A tool that reports when its write to a file has taken more than a second.
const TIMED: &str = r#"role = [{ name = "node", reliable = true, forbidden_logs = ["too slow"] }]
workload = { operations.ping = {}, requests = 8 }
action = [{ name = "nap", command = ["sh", "-c", ":"] }]
budget.shrink_runs = 0
client.tool.concurrent = true
client.tool.requests.ping = ["sh", "-c", """
read start rest < /proc/uptime; echo > file; read end rest < /proc/uptime
[ $((${end%.*} - ${start%.*})) -le 1 ] || echo too slow >&2"""]
"#;

/// Replays a scenario that passes, and returns its event log.
#[track_caller]
fn replay(scenario: &Scenario, directory: &Directory) -> Log {
    replay_with_code(scenario, directory, 0)
}

fn replay_with_code(scenario: &Scenario, directory: &Directory, code: i32) -> Log {
    directory.write("test.ron", scenario.text());
    directory.run("replay test.toml test.ron --log log").exits_with(code);
    Log(directory.read("log"))
}

struct Log(String);

impl Log {
    /// Returns the time in milliseconds of each line that contains `part`.
    fn times(&self, part: &str) -> Vec<f64> {
        let lines = self.0.lines().filter(|line| line.contains(part));
        lines.filter_map(|line| line.split_whitespace().next()?.parse().ok()).collect()
    }
}

/// Returns a scenario of nine seconds, in which a fault waits from 1.5 s on.
fn at_site(site: &str, effect: &str, effect_ms: u64, meanwhile: &str) -> Scenario {
    let fault = format!(
        "AtSite((nodes: [1], site: {site}, effect: {effect}, effect_us: {effect_ms}000, meanwhile: [{meanwhile}]))"
    );
    Scenario::of_one_node().heal_at(9_000).fault(1_500, 7_000, &fault)
}

#[test]
fn search_stalls_a_thread_at_a_call_and_other_work_meets_it() {
    let Some(directory) = Directory::with_test(TIMED) else { return };
    let failure = directory.assert_violates("forbidden log", "too slow");

    // Only the search knows the number of a site.
    let found = directory.read(failure["scenario"].as_str().unwrap());
    let stall = found.lines().find(|line| line.contains("Call(") && line.contains("effect: Stall"));
    let (_, rest) = stall.expect(&found).split_once("site: ").unwrap();
    let (site, _) = rest.split_once(',').unwrap();

    let ping = r#"{"op": "ping"}"#;
    let scenario = at_site(site, "Stall", 500, r#"Requests(1), Action("nap", 1)"#)
        .request(2_000, 1, ping)
        .request(6_000, 1, ping)
        .request(7_000, 1, ping);
    let log = replay(&scenario, &directory);

    // The second request is advanced into the stall, and the third is not.
    let stall = log.times("stalls for 500")[0];
    let requests = log.times("ping()");
    assert!((-2.0..2.0).contains(&(requests[1] - stall)), "{stall} {requests:?}");
    assert_eq!(requests[2..], [7_000.0]);
    assert!((-2.0..2.0).contains(&(log.times("starts the action")[0] - stall)), "{}", log.0);
}

#[test]
fn effect_that_its_site_cannot_have_is_refused() {
    let Some(directory) = Directory::with_test(TIMED) else { return };
    for (scenario, error) in [
        (at_site("Reply", "Stall", 1, ""), "the effect Stall needs the site Call or Instruction"),
        (at_site("Reply", "Reset", 1, ""), "the effect Reset needs the site Send or Ack"),
        (at_site("Reply", "Pause", 1, "Reset(1, 7)"), "refers to node 7"),
        (at_site("Reply", "Pause", 1, &"Kill,".repeat(17)), "the length of a fault's meanwhile"),
    ] {
        directory.write("test.ron", scenario.text());
        directory.run("replay test.toml test.ron").assert_error(error);
    }
}

/// One thread computes at intervals. With the argument `writes`, another changes a file at intervals.
const WORKER: &str = r#"#include <fcntl.h>
#include <pthread.h>
#include <string.h>
#include <unistd.h>
static volatile long total[64];
#define ADD(n) total[n] += n; total[n + 1] += n; total[n + 2] += n; total[n + 3] += n;
static void *compute(void *unused) {
    for (;; usleep(300000)) { ADD(0) ADD(4) ADD(8) ADD(12) ADD(16) ADD(20) ADD(24) ADD(28) ADD(32) ADD(36) }
}
int main(int count, char **arguments) {
    pthread_t other;
    pthread_create(&other, 0, compute, 0);
    int file = open("file", O_WRONLY | O_CREAT, 0666);
    if (strcmp(arguments[1], "writes")) pause();
    for (;; usleep(200000)) write(file, "x", 1);
}"#;

#[test]
fn crash_ends_a_stall_at_an_instruction_only_if_a_file_has_changed() {
    let Some(directory) = compiled(WORKER) else { return };
    let scenario = at_site("Instruction(3)", "Stall", 800, "Kill");

    // Without its kill, the scenario has no verdict.
    for (mode, kills, code) in [("writes", 1, 0), ("idles", 0, 2)] {
        let text = format!(
            "role = [{{ name = 'node', command = ['./program', '{mode}'] }}]\nassertions = true"
        );
        directory.write("test.toml", text);
        let log = replay_with_code(&scenario, &directory, code);

        let stalls = log.times("stalls for 800");
        assert_eq!(stalls.len(), 1, "{}", log.0);
        let delays: Vec<_> =
            log.times("fault begins: Kill").iter().map(|at| (at - stalls[0]).round()).collect();
        assert_eq!(delays, vec![700.0; kills]);
    }
}

#[test]
fn stall_at_a_site_ends_when_the_faults_heal() {
    let Some(directory) = compiled(WORKER) else { return };
    directory.write(
        "test.toml",
        "role = [{ name = 'node', command = ['./program', 'idles'] }]\nassertions = true",
    );

    let log = replay(&at_site("Instruction(3)", "Stall", 60_000, ""), &directory);
    let within_load = log.times("stalls for 6.").len() + log.times("stalls for 7.").len();
    assert_eq!(within_load, 1, "{}", log.0);
}

/// Answers each request with 0, or with the argument `stuck` only those of its first connection. With `pool` it is a client that
/// keeps three connections busy. Both log the connections that fail.
const SERVER: &str = r#"#include <arpa/inet.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>
static long first;
static void *serve(void *argument) {
    long stream = (long)argument, length;
    char request[99];
    while ((length = read(stream, request, sizeof request)) > 0)
        if (!first || stream == first) write(stream, ":0\r\n", 4);
    if (length < 0) fputs("server end has failed\n", stderr);
    return 0;
}
static void use_pool(struct sockaddr_in *address) {
    int pool[3];
    char reply[9];
    address->sin_addr.s_addr = inet_addr("10.0.0.1");
    for (int index = 0; index < 3; index++)
        connect(pool[index] = socket(AF_INET, SOCK_STREAM, 0), (void *)address, sizeof *address);
    for (;; usleep(300000))
        for (int index = 0; index < 3; index++)
            if (pool[index] && (send(pool[index], "x", 1, MSG_NOSIGNAL) < 0 || read(pool[index], reply, 9) <= 0)) {
                fputs("client end has failed\n", stderr);
                pool[index] = 0;
            }
}
int main(int count, char **arguments) {
    struct sockaddr_in address = {AF_INET, htons(7000)};
    if (!strcmp(arguments[1], "pool")) use_pool(&address);
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    bind(listener, (void *)&address, sizeof address);
    listen(listener, 9);
    for (pthread_t thread;;) {
        long stream = accept(listener, 0, 0);
        if (!first && !strcmp(arguments[1], "stuck")) first = stream;
        pthread_create(&thread, 0, serve, (void *)stream);
    }
}"#;

#[test]
fn reset_of_a_connection_spares_the_others() {
    let Some(directory) = compiled(SERVER) else { return };
    let text = r#"assertions = true
role = [
    { name = "server", command = ["./program", "healthy"], ready.port = 7000 },
    { name = "user", command = ["./program", "pool"], after = ["server"] },
]"#;
    directory.write("test.toml", text);

    for (kind, failures) in
        [("ConnectionReset(from: 2, to: 1, sent_us: 4000000)", 1), ("StreamReset(2, 1)", 3)]
    {
        let roles = r#"(name: "server", nodes: 1, spares: 0), (name: "user", nodes: 1, spares: 0)"#;
        directory
            .write("test.ron", Scenario::new(roles).heal_at(7_000).fault(4_000, 0, kind).text());
        directory.run(&format!("replay test.toml test.ron --logs {failures}")).exits_with(0);

        assert_eq!(
            directory.read(&format!("{failures}/user.log")).matches("client end").count(),
            failures,
            "{kind}"
        );
        if failures == 1 {
            assert_eq!(directory.read("1/server.log").matches("server end").count(), 1);
        }
    }
}

#[test]
fn final_burst_shows_connections_that_are_stuck() {
    let Some(directory) = compiled(SERVER) else { return };
    let text = r#"role = [{ name = "node", command = ["./program", "stuck"] }]
workload = { name = "counter", liveness = "2s" }
client.resp = { port = 7000, requests = { read = ["read"], increment = ["increment"] } }"#;
    directory.write("test.toml", text);

    replay(&Scenario::of_one_node().cluster("thorough_reads: true"), &directory);

    let with = Scenario::of_one_node().cluster("thorough_reads: true, final_burst: 3");
    directory.write("test.ron", with.text());
    let failure = directory.run("replay test.toml test.ron --json").exits_with(1).json();
    let what = failure["violation"]["what"].as_str().unwrap();
    assert!(what.contains("has not answered 2 of 3 concurrent ones"), "{what}");

    directory.edit("test.toml", "\"stuck\"", "\"healthy\"");
    replay(&with, &directory);
}

/// Serves one connection until its client leaves, or with an argument one request at a time, for that many microseconds.
const SERIAL_SERVER: &str = r#"#include <arpa/inet.h>
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static int latency;
static void *serve(void *argument) {
    long stream = (long)argument;
    for (char request[99]; read(stream, request, sizeof request) > 0;) {
        pthread_mutex_lock(&lock);
        usleep(latency);
        pthread_mutex_unlock(&lock);
        send(stream, ":0\r\n", 4, MSG_NOSIGNAL);
    }
    close(stream);
    return 0;
}
int main(int count, char **arguments) {
    struct sockaddr_in address = {AF_INET, htons(7000)};
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    bind(listener, (void *)&address, sizeof address);
    listen(listener, 99);
    latency = count > 1 ? atoi(arguments[1]) : 0;
    for (pthread_t thread;;) {
        void *stream = (void *)(long)accept(listener, 0, 0);
        if (latency) pthread_create(&thread, 0, serve, stream);
        else serve(stream);
    }
}"#;

/// A test of a server that only has to answer.
fn test_of_reads(command: &str) -> String {
    format!(
        r#"role = [{{ name = "node", command = {command}, reliable = true }}]
workload = {{ operations.read = {{}}, final_reads = ["read"] }}
client.resp = {{ port = 7000, requests.read = ["read"] }}
budget.shrink_runs = 0"#
    )
}

#[test]
fn final_burst_passes_a_server_that_takes_one_connection_at_a_time() {
    let Some(directory) = compiled(SERIAL_SERVER) else { return };
    directory.write("test.toml", test_of_reads(r#"["./program"]"#));

    let scenario = Scenario::of_one_node().cluster("thorough_reads: true, final_burst: 16");
    replay(&scenario, &directory);
}

#[test]
fn load_leaves_a_slow_server_time_for_the_final_reads() {
    let Some(directory) = compiled(SERIAL_SERVER) else { return };
    directory.write("test.toml", test_of_reads(r#"["./program", "600000"]"#));

    directory.run("run test.toml --seeds 10").assert_passes_with("10 seeds passed");
}

#[test]
fn final_burst_does_not_count_as_planned_requests() {
    let Some(directory) = compiled(SERVER) else { return };
    let text = r#"role = [{ name = "node", command = ["./program", "healthy"], reliable = true }]
workload = { operations.read = {}, final_reads = ["read"], requests = 8 }
client.resp = { port = 7000, requests.read = ["read"] }
check = [{ name = "nothing", command = ["true"] }]"#;
    directory.write("test.toml", text);

    directory.run("run test.toml --seeds 4").assert_passes_with("planned requests: 64 of 64 were");
}
