//! Streams across long pauses and partitions.

use std::{io::ErrorKind, time::Duration};

use harness::{
    net::TcpStream,
    service::{Control, HostResult},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    time::{Instant, sleep, timeout},
};

use crate::scripts::with_echo;

const SECOND: Duration = Duration::from_secs(1);

async fn connect_during_a_pause(control: Control) -> HostResult {
    sleep(SECOND).await;
    control.pause("server").await;

    let mut stream = timeout(SECOND, TcpStream::connect("server:7")).await??;
    stream.write_u8(1).await?;
    assert!(timeout(40 * SECOND, stream.read_u8()).await.is_err(), "no task of the server runs");

    control.resume("server").await;
    assert_eq!(timeout(SECOND, stream.read_u8()).await??, 1);
    Ok(())
}

#[test]
fn kernel_of_a_paused_service_accepts_and_acknowledges() {
    with_echo(connect_during_a_pause).check();
}

async fn reconnect_throughout_a_pause(control: Control) -> HostResult {
    sleep(SECOND).await;
    control.pause("server").await;

    let mut accepted = 0;
    while timeout(SECOND, TcpStream::connect("server:7")).await.is_ok() {
        accepted += 1;
    }
    assert!((128..256).contains(&accepted), "{accepted}");
    Ok(())
}

#[test]
fn backlog_of_a_paused_service_fills_before_the_limit_on_streams() {
    with_echo(reconnect_throughout_a_pause).seeds(2).check();
}

async fn write_during_a_partition(control: Control) -> HostResult {
    let mut stream = TcpStream::connect("server:7").await?;
    stream.write_u8(1).await?;
    stream.read_u8().await?;

    control.partition("client", "server").await;
    let began = Instant::now();
    stream.write_u8(2).await?;
    sleep(20 * SECOND).await;
    control.repair("client", "server").await;

    // The seventh retransmission is due after 25.4 s.
    assert_eq!(stream.read_u8().await?, 2);
    assert_eq!(began.elapsed().as_secs(), 25);

    control.partition("client", "server").await;
    let began = Instant::now();
    stream.write_u8(3).await?;
    assert_eq!(stream.read_u8().await.unwrap_err().kind(), ErrorKind::TimedOut);
    assert_eq!(began.elapsed().as_secs(), 924);
    Ok(())
}

#[test]
fn backoff_outlasts_a_partition_and_ends_after_15_minutes() {
    let sim = with_echo(write_during_a_partition).short_stream_timeout(false);
    sim.script_limit(1_000 * SECOND).seeds(2).check();
}
