//! Tests of the simulated network's guarantees and faults.

#![cfg(madsim)]

use std::{
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
    time::Duration,
};

use madsim::{
    runtime::Runtime,
    task::spawn,
    time::{Instant, sleep, timeout},
};
use pipes::{Link, Network, TcpListener, TcpStream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

const SERVER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));
/// The host of tasks that belong to no simulated process.
const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 255, 0, 1));
const PORT: &str = "10.0.0.1:7000";

/// Runs a test for several seeds, each with its own network.
fn for_some_seeds<F: Future<Output = ()>>(link: Link, run: impl Fn(Arc<Network>) -> F) {
    for seed in 0..20 {
        let runtime = Runtime::with_seed_and_config(seed, madsim::Config::default());
        runtime.block_on(async { run(Network::install(link)).await });
    }
}

/// Opens a connection, and returns its client and server ends.
async fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind(PORT).await.unwrap();
    let connecting = spawn(TcpStream::connect(PORT));
    let (accepted, _) = listener.accept().await.unwrap();
    (connecting.await.unwrap().unwrap(), accepted)
}

#[test]
fn short_reads_and_writes_preserve_bytes_and_order() {
    let link = Link { cuts: 50, ..Link::default() };
    for_some_seeds(link, |_| async {
        let (mut one, mut other) = connection().await;
        // Send more than the window holds.
        let sent: Vec<u8> = (0..200_000_u32).map(|number| (number % 251) as u8).collect();
        let expected = sent.clone();
        let sending = spawn(async move { one.write_all(&sent).await });
        let mut found = Vec::new();
        other.read_to_end(&mut found).await.unwrap();
        sending.await.unwrap().unwrap();
        assert!(found == expected, "{} bytes of {}", found.len(), expected.len());
    });
}

#[test]
#[should_panic = "the step limit is exceeded: streams had 100 writes"]
fn endless_sender_exceeds_the_limit_on_writes() {
    for_some_seeds(Link::default(), |network| async move {
        network.limit_writes(100);
        let (mut sender, _receiver) = connection().await;
        for _ in 0..200 {
            sender.write_all(b"again").await.unwrap();
        }
    });
}

#[test]
fn cut_link_delays_data_and_eventually_resets_the_stream() {
    for_some_seeds(Link::default(), |network| async move {
        let (mut one, mut other) = connection().await;
        let mut found = [0; 5];
        let cut = |is_cut| network.change(CLIENT, SERVER, |link| link.is_cut = is_cut);
        cut(true);
        one.write_all(b"hello").await.unwrap();
        let waits = timeout(Duration::from_secs(1), other.read_exact(&mut found)).await;
        assert!(waits.is_err(), "data crossed a cut link: {found:?}");
        cut(false);
        other.read_exact(&mut found).await.unwrap();
        assert_eq!(&found, b"hello");

        // The timeout of the first cut passes during the second.
        cut(true);
        let waits = timeout(Duration::from_millis(4_500), other.read(&mut found)).await;
        assert!(waits.is_err(), "the stream was reset early");
        sleep(Duration::from_secs(1)).await;
        let broken = other.read(&mut found).await.unwrap_err();
        assert_eq!(broken.kind(), ErrorKind::ConnectionReset);
    });
}

#[test]
fn killing_a_process_frees_its_ports_and_closes_its_streams() {
    for_some_seeds(Link::default(), |network| async move {
        let serve = || async {
            let listener = TcpListener::bind(PORT).await.expect("the port is free");
            let (mut accepted, _) = listener.accept().await.unwrap();
            accepted.write_all(b"ready").await.unwrap();
            sleep(Duration::from_secs(3_600)).await;
        };
        let mut last = network.start(SERVER);
        for _ in 0..3 {
            drop(last.spawn(serve()));
            sleep(Duration::from_millis(10)).await;
            let mut stream = TcpStream::connect(PORT).await.unwrap();
            let mut found = [0; 5];
            stream.read_exact(&mut found).await.unwrap();
            assert_eq!(&found, b"ready");
            network.kill(&last);
            last = network.start(SERVER);
            let ended = timeout(Duration::from_secs(1), stream.read(&mut found)).await.unwrap();
            assert_eq!(ended.unwrap(), 0);
        }
        assert!(TcpStream::connect(PORT).await.is_err(), "the port has no listener");
    });
}

/// Sends 1,000 bytes one at a time, and counts those that take longer than any latency of the link.
async fn count_late_bytes() -> usize {
    let (mut one, mut other) = connection().await;
    let mut late = 0;
    for byte in (0..=u8::MAX).cycle().take(1_000) {
        let sent = Instant::now();
        one.write_u8(byte).await.unwrap();
        assert_eq!(other.read_u8().await.unwrap(), byte);
        late += usize::from(sent.elapsed() > Duration::from_millis(20));
    }
    late
}

#[test]
fn loss_and_reordering_delay_their_share_of_the_segments() {
    let clean = Link { latency_us: (5_000, 5_000), ..Link::default() };
    let cases = [
        (clean, 0..1),
        (Link { loss: 50, ..clean }, 25..80),
        (Link { reorder: 300, ..clean }, 240..360),
    ];
    for (link, expected) in cases {
        for_some_seeds(link, |_| async {
            let late = count_late_bytes().await;
            assert!(expected.contains(&late), "{late} bytes were late on {link:?}");
        });
    }
}

#[test]
fn total_loss_breaks_the_stream_at_both_ends() {
    for_some_seeds(Link { loss: 1_000, ..Link::default() }, |_| async {
        let (mut one, mut other) = connection().await;
        assert_eq!(one.write_u8(1).await.unwrap_err().kind(), ErrorKind::TimedOut);
        assert_eq!(other.read_u8().await.unwrap_err().kind(), ErrorKind::TimedOut);
    });
}

#[test]
fn healing_ends_the_delay_of_segments_in_flight() {
    for_some_seeds(Link::default(), |network| async move {
        let (mut one, mut other) = connection().await;
        network.change(CLIENT, SERVER, |link| link.latency_us = (9_000_000, 9_000_000));
        one.write_u8(7).await.unwrap();
        network.heal();
        assert_eq!(timeout(Duration::from_millis(10), other.read_u8()).await.unwrap().unwrap(), 7);
    });
}
