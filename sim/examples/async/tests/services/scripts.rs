//! Scripts, which drive a run by hand.

use std::time::Duration;

use harness::{
    Input, Io, Node, Outcome, Role, Roles, Sim,
    net::{TcpListener, TcpStream, UdpSocket},
    service::{Control, HostResult},
    specs::{Counter, CounterRequest},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy},
    time::{sleep, timeout},
};

use crate::{assert_same_logs_in_another_process, failure};

const SECOND: Duration = Duration::from_secs(1);

async fn echo() -> HostResult {
    let listener = TcpListener::bind("0.0.0.0:7").await?;
    loop {
        let (mut reader, mut writer) = listener.accept().await?.0.into_split();
        tokio::spawn(async move { copy(&mut reader, &mut writer).await });
    }
}

pub fn with_echo<F: Future<Output = HostResult> + 'static>(script: fn(Control) -> F) -> Sim<Roles> {
    Sim::cluster().host("server", echo).script("client", script).seeds(10)
}

#[track_caller]
fn assert_fails(sim: Sim<Roles>, property: &str, cause: &str) {
    let failure = failure(sim);
    assert_eq!(failure.violation.property, property, "{failure}");
    assert!(failure.violation.what.contains(cause), "{failure}");
}

async fn partition_and_hold(control: Control) -> HostResult {
    let mut stream = TcpStream::connect("server:7").await?;

    control.partition("client", "server").await;
    stream.write_u8(1).await?;
    assert!(timeout(SECOND, stream.read_u8()).await.is_err());
    control.repair("server", "client").await;
    assert_eq!(stream.read_u8().await?, 1);

    control.hold("client", "server").await;
    stream.write_u8(2).await?;
    assert!(timeout(SECOND, stream.read_u8()).await.is_err());
    control.release("client", "server").await;
    assert_eq!(stream.read_u8().await?, 2);

    control.pause("server").await;
    stream.write_u8(3).await?;
    assert!(timeout(SECOND, stream.read_u8()).await.is_err());
    control.resume("server").await;
    assert_eq!(stream.read_u8().await?, 3);
    Ok(())
}

#[test]
fn faults_last_until_the_script_ends_them() {
    with_echo(partition_and_hold).check();
}

#[test]
fn script_gives_the_same_logs_in_another_process() {
    assert_same_logs_in_another_process(with_echo(partition_and_hold));
}

#[test]
fn killed_host_refuses_and_crashed_host_is_silent() {
    with_echo(|control| async move {
        control.kill("server").await;
        let error = TcpStream::connect("server:7").await.unwrap_err();
        assert_eq!(error.kind(), std::io::ErrorKind::ConnectionRefused);

        control.restart("server").await;
        TcpStream::connect("server:7").await?;

        control.crash("server").await;
        assert!(timeout(SECOND, TcpStream::connect("server:7")).await.is_err());
        control.restart("server").await;
        TcpStream::connect("server:7").await?;
        Ok(())
    })
    .check();
}

#[test]
fn failed_assertion_has_a_story_and_a_report() {
    let failure = failure(with_echo(|control| async move {
        control.partition("client", "server").await;
        assert!(TcpStream::connect("server:7").await.is_ok(), "no connection");
        Ok(())
    }));
    assert!(failure.violation.what.starts_with("client panicked: no connection"), "{failure}");
    assert!(failure.story.unwrap().contains("client -> server"));
    assert!(failure.report.is_some());
}

#[test]
fn mistakes_in_a_script_name_their_cause() {
    let waits = with_echo(|control| async move {
        control.wait_until("pigs fly", |_| false).await;
        Ok(())
    });
    assert_fails(waits.script_limit(2 * SECOND), "script", "It waits until \"pigs fly\"");
    assert_fails(with_echo(|_| std::future::pending()), "script", "an await without a timeout");

    let unknown_host = with_echo(|_| async { Ok(TcpStream::connect("sever:7").await.map(drop)?) });
    assert_fails(unknown_host, "script", "the hosts are server, client");

    let unknown_target = with_echo(|control| async move {
        control.crash("sever").await;
        Ok(())
    });
    assert_fails(unknown_target, "invariant", "there is no host named \"sever\"");

    let spins = with_echo(|control| async move {
        loop {
            control.repair("client", "server").await;
        }
    });
    assert_fails(spins.seeds(1), "runaway", "calls of `Control`");

    let floods = with_echo(|_| async {
        let socket = UdpSocket::bind("0.0.0.0:0").await?;
        loop {
            socket.send_to(&[0; 60_000], "server:1").await?;
        }
    });
    assert_fails(floods.seeds(1).step_timeout(60 * SECOND), "runaway", "in one step");

    let revives = with_echo(|control| async move {
        control.stop("server").await;
        control.restart("server").await;
        Ok(())
    });
    assert_fails(revives, "misuse", "has stopped for good");

    let exits = with_echo(|_| async { Ok(()) }).host("broken", || async { Err("no luck".into()) });
    assert_fails(exits, "invariant", "broken has exited with an error: no luck");
}

/// A durable counter, which also answers any message with its count.
struct Tally(u64);

impl Node for Tally {
    type Message = u64;
    type Record = ();
    type Spec = Counter;

    fn start(_: &mut Io<Self>, recovered: Vec<()>) -> Self {
        Self(recovered.len() as u64)
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Input::Request(id, request) => {
                if request == CounterRequest::Increment {
                    self.0 += 1;
                    io.append(());
                }
                io.reply_after_sync(id, self.0);
            }
            Input::Message(from, _) => io.send(from, self.0),
            _ => {}
        }
    }
}

#[test]
fn script_drives_state_machines() {
    let script = |wipes: bool| {
        move |control: Control| async move {
            assert_eq!(
                control.request::<Tally>("tally1", CounterRequest::Increment).await,
                Outcome::Ok(1)
            );
            control.restart("tally1").await;
            control.send_message::<Tally>(1, 0);
            assert_eq!(control.receive_message::<Tally>().await, (1, 1));

            control.start("tally2").await;
            control.wait_until("two run", |nodes| nodes.role::<Tally>("tally").len() == 2).await;
            control.stop("tally2").await;
            assert_eq!(
                control.request::<Tally>(2, CounterRequest::Read).await,
                Outcome::Failed("node down")
            );

            if wipes {
                control.wipe("tally1").await;
            }
            sleep(SECOND).await;
            Ok(())
        }
    };
    let sim = |wipes| {
        Sim::cluster()
            .role(Role::<Tally>::new("tally", 1..=1).spares(1))
            .script("test", script(wipes))
    };

    sim(false).seeds(10).check();
    assert_fails(sim(true), "linearizability", "Read returned 0");
}
