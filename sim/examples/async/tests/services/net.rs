//! The sockets of `harness::net` beside tokio's: the same code must give the same transcript on both.

use std::sync::Mutex;

use harness::Sim;

/// Defines a function that exercises the sockets of the module `$net`, and returns what it has seen.
macro_rules! transcript {
    ($name:ident, $net:path) => {
        async fn $name() -> std::io::Result<Vec<String>> {
            use net::{TcpListener, TcpStream, UdpSocket, lookup_host};
            use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
            use $net as net;

            let mut seen = Vec::new();
            let mut record = |value: &dyn std::fmt::Debug| seen.push(format!("{value:?}"));
            let kind = |error: std::io::Error| error.kind();

            let listener = TcpListener::bind("127.0.0.1:0").await?;
            let address = listener.local_addr()?;
            record(&(address.ip(), address.port() > 0));
            record(&TcpListener::bind(address).await.map(drop).map_err(kind));
            record(&TcpListener::bind("no port").await.map(drop).map_err(kind));
            record(&lookup_host(("127.0.0.1", 9)).await?.collect::<Vec<_>>());

            let client = TcpStream::connect(address).await?;
            let (mut server, peer) = listener.accept().await?;
            record(&[
                client.local_addr()? == peer,
                client.peer_addr()? == address,
                server.local_addr()? == address,
            ]);
            client.set_nodelay(true)?;
            record(&[client.nodelay()?, server.nodelay()?]);

            let (mut reader, mut writer) = client.into_split();
            writer.write_all(b"ping").await?;
            drop(writer);
            let (mut server_reader, mut server_writer) = server.split();
            let mut text = String::new();
            server_reader.read_to_string(&mut text).await?;
            server_writer.write_all(b"pong").await?;
            drop(server);
            reader.read_to_string(&mut text).await?;
            record(&text);

            let one = UdpSocket::bind("127.0.0.1:0").await?;
            let other = UdpSocket::bind("127.0.0.1:0").await?;
            let stranger = UdpSocket::bind("127.0.0.1:0").await?;
            record(&UdpSocket::bind(one.local_addr()?).await.map(drop).map_err(kind));
            record(&one.peer_addr().map_err(kind));
            record(&one.send_to(&vec![0; 70_000], other.local_addr()?).await.is_err());

            let mut buffer = [0; 3];
            record(&one.send_to(b"hello", other.local_addr()?).await?);
            let (length, sender) = other.recv_from(&mut buffer).await?;
            record(&(length, buffer, sender == one.local_addr()?));

            one.connect(other.local_addr()?).await?;
            stranger.send_to(b"no", one.local_addr()?).await?;
            other.send_to(b"", one.local_addr()?).await?;
            record(&one.recv(&mut buffer).await?);
            Ok(seen)
        }
    };
}

transcript!(real, tokio::net);
transcript!(simulated, harness::net);

#[test]
fn sockets_give_the_transcript_of_real_ones() {
    static SEEN: Mutex<Vec<String>> = Mutex::new(Vec::new());
    let script = |_| async {
        let seen = simulated().await?;
        *SEEN.lock().unwrap() = seen;
        Ok(())
    };
    Sim::cluster().host("idle", || async { Ok(()) }).script("test", script).seeds(1).check();

    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    assert_eq!(*SEEN.lock().unwrap(), runtime.block_on(real()).unwrap());
}

#[test]
fn hosts_meet_by_name_except_on_a_loopback_address() {
    use harness::net::{TcpListener, TcpStream, UdpSocket, lookup_host};

    let serve = || async {
        let _local = TcpListener::bind("localhost:1").await?;
        let socket = UdpSocket::bind("0.0.0.0:53").await?;
        loop {
            let (_, peer) = socket.recv_from(&mut []).await?;
            socket.send_to(peer.ip().to_string().as_bytes(), peer).await?;
        }
    };
    let script = |_| async {
        assert_eq!(lookup_host("server:53").await?.collect::<Vec<_>>(), ["10.0.0.1:53".parse()?]);
        assert_eq!(
            TcpStream::connect("server:1").await.unwrap_err().kind(),
            std::io::ErrorKind::ConnectionRefused
        );

        let socket = UdpSocket::bind("0.0.0.0:0").await?;
        socket.send_to(b"", "server:53").await?;
        let mut buffer = [0; 16];
        let length = socket.recv(&mut buffer).await?;
        assert_eq!(&buffer[..length], b"10.0.0.2");
        Ok(())
    };
    Sim::cluster().host("server", serve).script("client", script).seeds(3).check();
}
