use std::time::Duration;

use harness::{
    Sim,
    net::{TcpListener, TcpStream},
    service::{Control, HostResult},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy},
    time::timeout,
};

async fn echo() -> HostResult {
    let listener = TcpListener::bind("0.0.0.0:7").await?;
    loop {
        let (stream, _) = listener.accept().await?;
        let (mut reader, mut writer) = stream.into_split();
        tokio::spawn(async move { copy(&mut reader, &mut writer).await });
    }
}

async fn client(control: Control) -> HostResult {
    let mut stream = TcpStream::connect("server:7").await?;

    // Nothing comes back during a partition.
    control.partition("client", "server").await;
    stream.write_u8(42).await?;
    assert!(timeout(Duration::from_secs(1), stream.read_u8()).await.is_err());

    // After the repair, TCP retransmits the byte.
    control.repair("client", "server").await;
    assert_eq!(stream.read_u8().await?, 42);
    Ok(())
}

#[test]
fn stream_outlasts_a_partition() {
    Sim::cluster().host("server", echo).script("client", client).seeds(10).check();
}
