//! The HTTP endpoint: its counters, its limits and its logins.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::Shutdown,
    process::Command,
};

use serde_json::Value;
use tests::{
    cluster::{Cluster, ask, read_all, stream},
    process::{Process, eventually, orrery},
};

use crate::{free_addresses, get, get_with, send, strings};

const HTTP: [&str; 2] = ["--http", "127.0.0.1:0"];

#[test]
fn commands_are_counted_by_name_level_and_outcome_without_keys() {
    let mut cluster = Cluster::start_with_data(2, &[HTTP, ["--request-timeout", "100ms"]].concat());
    let http = cluster.nodes[0].http_address();
    let client = cluster.stream(0);
    let commands = "SET secret 1\r\nGET secret\r\nCONSISTENCY READ one\r\nGET secret\r\nGET\r\nsecret\r\nCLIENT ID\r\n";
    eventually("a write at both replicas", || {
        (ask(&cluster.stream(1), "SET warm 1\r\n") == ["+OK"]).then_some(())
    });
    assert_eq!(ask(&client, commands)[..4], ["+OK", "1", "+OK", "1"]);
    cluster.nodes[1].kill();
    let failure = ask(&client, "SET secret 2\r\n").remove(0);
    let code = failure[1..].split(' ').next().unwrap();

    let (_, metrics) = get(http, "/metrics");
    for (command, level, outcome) in [
        ("set", "linearizable", "ok"),
        ("set", "linearizable", &code.to_lowercase()),
        ("get", "linearizable", "ok"),
        ("get", "one", "ok"),
        ("get", "one", "err"),
        ("unknown", "none", "err"),
        ("client|id", "none", "ok"),
    ] {
        let labels = format!(r#"{{command="{command}",level="{level}",outcome="{outcome}"}} 1"#);
        for name in ["orrery_commands_total", "orrery_command_duration_seconds_count"] {
            assert!(metrics.contains(&format!("\n{name}{labels}\n")), "{name}{labels}: {metrics}");
        }
    }
    assert!(!metrics.contains("secret"));
    assert!(!metrics.contains("\norrery_fsync_duration_seconds_count 0\n"));

    let info = ask(&client, "INFO all\r\n").remove(0);
    let received = commands.len() + "SET secret 2\r\n".len();
    for line in [
        "cmdstat_get:calls=3,".into(),
        "errorstat_ERR:count=2\r".into(),
        format!("errorstat_{code}:count=1\r"),
        "total_error_replies:3\r".into(),
        format!("total_net_input_bytes:{received}\r"),
    ] {
        assert!(info.contains(&line), "{line}: {info}");
    }
    assert!(!ask(&client, "INFO\r\n")[0].contains("cmdstat_"));
}

/// The latency alert and the dashboard select the commands that have a level.
#[test]
fn scripts_and_transactions_are_measured_with_a_level() {
    let cluster = Cluster::start(1, &[HTTP, ["--default-read", "all"]].concat());
    let http = cluster.nodes[0].http_address();
    let mut client = cluster.connect(0);
    for (command, level) in [
        ("eval return 1 key", "linearizable"),
        ("evalsha 0 1 key", "linearizable"),
        ("eval_ro return 1 key", "all"),
        ("evalsha_ro 0 1 key", "all"),
        ("watch key", "all"),
        ("multi", "none"),
        ("incr key", "none"),
        ("set key 1", "none"),
        ("exec", "linearizable"),
    ] {
        let words: Vec<&str> = command.split(' ').collect();
        // The level does not depend on the outcome.
        let _ = redis::Cmd::new().arg(&words).exec(&mut client);
        let series = format!(r#"_seconds_count{{command="{}",level="{level}","#, words[0]);
        let (_, metrics) = get(http, "/metrics");
        assert!(metrics.contains(&series), "{series}: {metrics}");
    }
}

#[test]
fn half_closed_probe_gets_its_response() {
    let cluster = Cluster::start(1, &HTTP);
    let http = cluster.nodes[0].http_address();
    for version in ["1.0", "1.1"].repeat(50) {
        let request = format!("GET /healthz HTTP/{version}\r\nHost: test\r\n\r\n");
        let mut probe = stream(http);
        probe.write_all(request.as_bytes()).unwrap();
        probe.shutdown(Shutdown::Write).unwrap();
        assert!(read_all(&probe).ends_with(b"\r\n\r\nok\n"));
    }
}

#[test]
fn node_outside_a_ring_is_alive_and_not_ready() {
    let [client, peer] = free_addresses();
    let [_, nowhere] = free_addresses();
    let args =
        ["serve", "--client", &client, "--peer", &peer, "--join", &nowhere, HTTP[0], HTTP[1]];
    let node = Process::start("joiner", &strings(&args));
    let http = node.http_address();
    assert_eq!(get(http, "/healthz").0, 200);
    let (code, reason) = get(http, "/readyz");
    assert_eq!(code, 503, "{reason}");
    assert!(reason.ends_with("\r\n\r\nnot serving: loading\n"), "{reason}");
    assert!(get(http, "/metrics").1.contains("\norrery_ready 0\n"));
    let status = get(http, "/status.json").1;
    let status: Value = serde_json::from_str(status.split_once("\r\n\r\n").unwrap().1).unwrap();
    assert_eq!((&status["health"], &status["ring"]), (&"loading".into(), &Value::Null));
}

#[test]
fn bad_requests_are_rejected_and_idle_connections_block_no_probe() {
    let cluster = Cluster::start(1, &HTTP);
    let http = cluster.nodes[0].http_address();
    let post = "POST /metrics HTTP/1.1\r\nHost: test\r\nConnection: close\r\nContent-Length: 999999999999\r\n\r\n";
    assert_eq!(send(http, post).unwrap().0, 405);
    assert_eq!(send(http, "SET a b\r\n\r\n").unwrap().0, 400);
    assert_eq!(get(http, "/../etc/passwd").0, 404);
    let padding = format!("Padding: {}\r\n", "x".repeat(17 * 1024));
    assert_eq!(eventually("a response", || get_with(http, "/", &padding).ok()).0, 431);

    let mut idle: Vec<_> = (0..100).map(|_| stream(http)).collect();
    assert_eq!(get_with(http, "/healthz", "").unwrap().0, 200);
    assert_eq!(idle[0].read(&mut [0]).unwrap(), 0, "the oldest connection is closed");
}

#[test]
fn users_guard_everything_but_the_probes() {
    let dir = tempfile::tempdir().unwrap();
    let acl = dir.path().join("users.acl");
    fs::write(&acl, "user default off\nuser scraper on >pw +info\nuser admin on >pw +@all\n")
        .unwrap();
    let cluster = Cluster::start(1, &[HTTP, ["--acl-file", acl.to_str().unwrap()]].concat());
    let http = cluster.nodes[0].http_address();
    let codes = |token: &str| {
        let header = if token.is_empty() {
            String::new()
        } else {
            format!("Authorization: Basic {token}\r\n")
        };
        ["/healthz", "/metrics", "/status.json", "/"]
            .map(|path| get_with(http, path, &header).unwrap().0)
    };
    // Base64 of scraper:pw, admin:pw and admin:no.
    let [scraper, admin, wrong] = ["c2NyYXBlcjpwdw==", "YWRtaW46cHc=", "YWRtaW46bm8="];
    assert_eq!(codes(""), [200, 401, 401, 401]);
    assert_eq!(codes(scraper), [200, 200, 403, 403]);
    assert_eq!(codes(admin), [200; 4]);
    assert_eq!(codes(wrong), [200, 401, 401, 401]);
    eventually("guesses are throttled", || codes(wrong).contains(&429).then_some(()));
}

#[test]
fn endpoint_of_a_node_with_tls_accepts_no_plaintext() {
    let dir = tempfile::tempdir().unwrap();
    let path = |name: &str| dir.path().join(name).display().to_string();
    assert_eq!(orrery(&["certs", "--dir", &path(""), "localhost,127.0.0.1"]).0, Some(0));
    let [ca, cert, key] = ["ca.crt", "localhost.crt", "localhost.key"].map(path);
    let tls = ["--tls-ca", &ca, "--tls-cert", &cert, "--tls-key", &key];
    let cluster = Cluster::start(1, &[&HTTP[..], &tls].concat());
    let http = cluster.nodes[0].http_address();
    assert!(!get_with(http, "/metrics", "").is_ok_and(|(code, _)| code == 200));
    let url = format!("https://{http}/metrics");
    let curl =
        Command::new("curl").args(["-sSf", "--noproxy", "*", "--cacert", &ca, &url]).output();
    let Ok(curl) = curl else { return tests::skip("HTTPS needs curl") };
    let metrics = String::from_utf8_lossy(&curl.stdout);
    assert!(metrics.contains("\norrery_certificate_expiry_timestamp_seconds "), "{curl:?}");
}
