//! hyper's client, as async code, against a server that is an unmodified program.

use std::io::Write as _;

use harness::{
    service::{Client, HostResult, Refusal},
    specs::{Counter, CounterRequest},
};
use http_body_util::{BodyExt as _, Empty};
use hyper::{Method, Request, body::Bytes};
use hyper_util::{client::legacy, rt::TokioExecutor};
use programs::Program;

const PYTHON: &str = "/usr/bin/python3";
/// A counter in memory, which a restart loses.
const SERVER: &str = r#"
from http.server import BaseHTTPRequestHandler, HTTPServer

class Counter(BaseHTTPRequestHandler):
    timeout, count = 1, 0

    def do_GET(self):
        Counter.count += self.command == "POST"
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"%d" % Counter.count)

    do_POST = do_GET

HTTPServer(("", 8080), Counter).serve_forever()
"#;

async fn client(client: Client<Counter>) -> HostResult {
    let http = legacy::Client::builder(TokioExecutor::new()).build(client.connector());
    loop {
        let operation = client.next().await;

        let method = if *operation.request() == CounterRequest::Increment {
            Method::POST
        } else {
            Method::GET
        };
        let request = Request::builder()
            .method(method)
            .uri("http://server:8080/")
            .body(Empty::<Bytes>::new())?;

        let count = async {
            let body = http.request(request).await.ok()?.collect().await.ok()?.to_bytes();
            str::from_utf8(&body).ok()?.parse().ok()
        };
        let count = tokio::time::timeout(std::time::Duration::from_secs(2), count).await;
        operation.complete(count.ok().flatten().ok_or(Refusal::Unknown));
    }
}

#[test]
fn async_clients_drive_a_program_and_find_what_a_restart_loses() {
    if programs::unsupported().is_some() || !std::path::Path::new(PYTHON).exists() {
        let reason = format!("a program as a server needs {PYTHON} on Linux for x86-64");
        return writeln!(std::io::stderr(), "SKIPPED: {reason}").expect("an output");
    }

    let server = Program::new(PYTHON).args(["-B", "server.py"]).file("server.py", SERVER);
    let sim = programs::cluster()
        .role(server.ready_when_listening(8080).role("server", 1..=1))
        .own_clients(Counter::default(), client)
        .requests(20)
        .shrink_runs(10);

    sim.clone().without_crashes().seeds(3).check();
    assert_eq!(crate::failure(sim).violation.property, "linearizability");
}
