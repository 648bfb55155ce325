//! A user's async hosts and clients for release 7922b694. They are frozen: if they fail to compile, fix the library.

#![allow(deprecated, reason = "it uses the names of its release")]
#![allow(dead_code, reason = "that it compiles is the test")]

use harness::{
    Sim,
    net::{TcpListener, TcpStream},
    service::{Client, Control, HostResult, Refusal},
    specs::{Counter, CounterRequest},
};

async fn server() -> HostResult {
    let listener = TcpListener::bind("0.0.0.0:7").await?;
    loop {
        listener.accept().await?;
    }
}

async fn script(control: Control) -> HostResult {
    control.partition("client", "server").await;
    control.restart("server").await;
    control.repair("client", "server").await;

    TcpStream::connect("server:7").await?;
    Ok(())
}

async fn client(client: Client<Counter>) -> HostResult {
    loop {
        let operation = client.next().await;
        let outcome = match operation.request() {
            CounterRequest::Read => Ok(0),
            CounterRequest::Increment => Err(Refusal::Rejected),
        };
        operation.complete(outcome);
    }
}

fn check() {
    Sim::cluster().host("server", server).script("client", script).check();
    Sim::cluster().host("server", server).own_clients(Counter::default(), client).check();
}
