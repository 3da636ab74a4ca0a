//! How a worker reads and writes the records of TLS 1.2 and 1.3.

use std::io::{Read, Write};

use rustls::version::{TLS12, TLS13};
use rustls::{AlertDescription, ClientConnection, SupportedProtocolVersion};
use tokio::net::TcpSocket;

use super::*;

const VERSIONS: [&SupportedProtocolVersion; 2] = [&TLS12, &TLS13];
/// Most plaintext in a record.
const RECORD_BYTES: usize = 16_384;
/// With this and [`narrow`], the kernel takes less than [`KERNEL_BYTES`] for a client.
const SMALL_BUFFER: [&str; 2] = ["--send-buffer-bytes", "4096"];
const KERNEL_BYTES: usize = 14_000;
/// A masked frame with `pusher:ping`. The mask is zero.
const PING: &[u8] = b"\x81\x97\0\0\0\0{\"event\":\"pusher:ping\"}";

/// A client that decides where records begin, and sees those of the server.
struct Records {
    socket: TcpStream,
    tls: ClientConnection,
}

impl Records {
    async fn connect(
        certificate: &Certificate,
        server: &Dev,
        version: &'static SupportedProtocolVersion,
    ) -> Result<Self> {
        let socket = TcpStream::connect(&server.clients).await?;
        let (socket, tls) = certificate.encrypt(socket, version).await?.into_inner();
        Ok(Self { socket, tls })
    }

    /// Opens a WebSocket, and reads its greeting.
    async fn open(&mut self) -> Result<()> {
        self.send(&[upgrade().as_bytes()]).await?;
        self.until("connection_established", 1).await.map(drop)
    }

    /// Sends records in one packet.
    async fn send(&mut self, records: &[&[u8]]) -> Result<()> {
        for record in records {
            self.tls.writer().write_all(record)?;
        }
        let mut packet = Vec::new();
        while self.tls.wants_write() {
            self.tls.write_tls(&mut packet)?;
        }
        Ok(self.socket.write_all(&packet).await?)
    }

    /// The plaintext of the next record. `None`: it was `close_notify`.
    async fn next(&mut self) -> Result<Option<String>> {
        let mut record = vec![0; 5];
        timeout(WAIT_TIMEOUT, self.socket.read_exact(&mut record)).await??;
        let length = u16::from_be_bytes([record[3], record[4]]);
        record.resize(5 + usize::from(length), 0);
        timeout(WAIT_TIMEOUT, self.socket.read_exact(&mut record[5..])).await??;
        let mut rest = &record[..];
        while !rest.is_empty() {
            self.tls.read_tls(&mut rest)?;
        }
        let state = self.tls.process_new_packets()?;
        let mut text = vec![0; state.plaintext_bytes_to_read()];
        self.tls.reader().read_exact(&mut text)?;
        Ok((!state.peer_has_closed()).then(|| String::from_utf8_lossy(&text).into_owned()))
    }

    /// The records until a text has occurred this often.
    async fn until(&mut self, text: &str, count: usize) -> Result<Vec<String>> {
        let mut records = Vec::<String>::new();
        while records.concat().matches(text).count() < count {
            records.push(self.next().await?.context("the connection has ended")?);
        }
        Ok(records)
    }
}

fn upgrade() -> String {
    format!(
        "GET /app/{KEY}?protocol=7 HTTP/1.1\r\nhost: localhost\r\nconnection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\nsec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
    )
}

/// A subscriber with the smallest buffer for input.
async fn narrow(
    certificate: &Certificate,
    server: &Dev,
    version: &'static SupportedProtocolVersion,
) -> Result<Client> {
    let socket = TcpSocket::new_v4()?;
    socket.set_recv_buffer_size(1)?;
    // The window of this buffer can shrink to 392 bytes. If no whole segment fitted into it, the
    // server's kernel would send only every 200 ms.
    socket2::SockRef::from(&socket).set_tcp_mss(256)?;
    let socket = socket.connect(server.clients.parse()?).await?;
    follow(certificate.encrypt(socket, version).await?, "news").await
}

#[tokio::test]
async fn at_most_one_record_waits_outside_the_outbox() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&SMALL_BUFFER).await?;
    let mut stalled = narrow(&certificate, &server, &TLS13).await?;
    let data = "x".repeat(60_000);
    publish(&certificate, &server, &data).await?;
    eventually("the rest waits in the outbox", async || {
        let waiting = metric(&server, "dunlin_outbox_bytes", &[]).await.ok()?;
        (waiting as usize >= data.len() - RECORD_BYTES).then_some(())
    })
    .await;
    assert_eq!(frame(&mut stalled).await?["data"], data);
    Ok(())
}

#[tokio::test]
async fn the_last_record_is_sent_when_the_socket_has_room() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&SMALL_BUFFER).await?;
    for version in VERSIONS {
        let mut stalled = narrow(&certificate, &server, version).await?;
        let data = "x".repeat(KERNEL_BYTES + 2_000);
        publish(&certificate, &server, &data).await?;
        assert_eq!(frame(&mut stalled).await?["data"], data);
    }
    Ok(())
}

#[tokio::test]
async fn a_client_that_does_not_read_the_last_record_is_too_slow() -> Result<()> {
    let certificate = Certificate::new()?;
    let arguments = [SMALL_BUFFER, ["--outbox-age-max-s", "1"]].concat();
    let server = certificate.serve(&arguments).await?;
    let _stalled = narrow(&certificate, &server, &TLS13).await?;
    publish(&certificate, &server, &"x".repeat(KERNEL_BYTES + 2_000)).await?;
    reaches(&server, "dunlin_slow_consumers_total", "disconnected", 1).await;
    eventually("the log has the address of the client", async || {
        let log = server.log();
        let warning = log.lines().find(|line| line.contains("too slowly"))?;
        warning.contains("127.0.0.1").then_some(())
    })
    .await;
    Ok(())
}

#[tokio::test]
async fn a_slow_reader_receives_everything_in_order() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&SMALL_BUFFER).await?;
    let mut slow = narrow(&certificate, &server, &TLS13).await?;
    // Messages end at many places of a record.
    let data = |number: usize| format!("{number} {}", "x".repeat(number * 1_237 % 20_000));
    for number in 0..40 {
        publish(&certificate, &server, &data(number)).await?;
        if number % 2 == 1 {
            assert_eq!(frame(&mut slow).await?["data"], data(number / 2));
        }
    }
    for number in 20..40 {
        assert_eq!(frame(&mut slow).await?["data"], data(number));
    }
    Ok(())
}

#[tokio::test]
async fn frames_that_wait_together_share_a_record() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&[]).await?;
    for version in VERSIONS {
        let mut client = Records::connect(&certificate, &server, version).await?;
        client.open().await?;
        client.send(&[&PING.repeat(20)]).await?;
        let records = client.until("pusher:pong", 20).await?;
        assert_eq!(records.len(), 1, "{records:?}");
    }
    Ok(())
}

#[tokio::test]
async fn frames_in_the_packet_of_the_upgrade_are_read_in_order() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&[]).await?;
    for version in VERSIONS {
        for with_request in [0, 9, PING.len()] {
            let mut client = Records::connect(&certificate, &server, version).await?;
            let frames = PING.repeat(5);
            let (early, late) = frames.split_at(with_request);
            let first = [upgrade().as_bytes(), early].concat();
            let records: Vec<_> = [&first[..]].into_iter().chain(late.chunks(17)).collect();
            client.send(&records).await?;
            client.until("pusher:pong", 5).await?;
        }
    }
    Ok(())
}

#[tokio::test]
async fn input_beyond_the_read_buffer_is_not_left_behind() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&[]).await?;
    let mut client = Records::connect(&certificate, &server, &TLS13).await?;
    client.open().await?;
    let text = format!("{:<1$}", r#"{"event":"pusher:ping"}"#, RECORD_BYTES - 8);
    let length = u16::try_from(text.len())?.to_be_bytes();
    let full = [&[0x81, 0xfe], &length[..], &[0; 4], text.as_bytes()].concat();
    client.send(&[&full, PING]).await?;
    client.until("pusher:pong", 2).await.map(drop)
}

#[tokio::test]
async fn a_client_can_update_its_keys() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&[]).await?;
    let mut client = Records::connect(&certificate, &server, &TLS13).await?;
    client.open().await?;
    for _ in 0..3 {
        client.tls.refresh_traffic_keys()?;
        client.send(&[PING]).await?;
        let records = client.until("pusher:pong", 1).await?;
        assert_eq!(records[0], "", "the server updates its keys first");
    }
    Ok(())
}

#[tokio::test]
async fn a_damaged_record_is_answered_with_an_alert() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&[]).await?;
    for version in VERSIONS {
        let mut client = Records::connect(&certificate, &server, version).await?;
        client.open().await?;
        let damaged = [&[23, 3, 3, 0, 40][..], &[0; 40]].concat();
        client.socket.write_all(&damaged).await?;
        let alert = rustls::Error::AlertReceived(AlertDescription::BadRecordMac);
        assert_eq!(
            client.next().await.unwrap_err().downcast_ref(),
            Some(&alert)
        );
    }
    reaches(&server, "dunlin_connected_clients", "websocket", 0).await;
    Ok(())
}

#[tokio::test]
async fn the_server_ends_with_close_notify() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&[]).await?;
    for version in VERSIONS {
        let mut client = Records::connect(&certificate, &server, version).await?;
        client.open().await?;
        client.send(&[b"\x88\x80\0\0\0\0"]).await?;
        client.next().await?.context("a close frame")?;
        assert_eq!(client.next().await?, None);

        let mut client = Records::connect(&certificate, &server, version).await?;
        client.open().await?;
        client.tls.send_close_notify();
        client.send(&[]).await?;
        assert_eq!(client.next().await?, None);
    }
    Ok(())
}

#[tokio::test]
async fn an_end_without_close_notify_is_an_ordinary_loss() -> Result<()> {
    let certificate = Certificate::new()?;
    let server = certificate.serve(&[]).await?;
    let mut client = Records::connect(&certificate, &server, &TLS13).await?;
    client.open().await?;
    drop(client);
    let labels = ["websocket", "client_gone"];
    eventually("the client is gone", async || {
        let gone = metric(&server, "dunlin_disconnects_total", &labels).await;
        (gone.ok()? == 1.0).then_some(())
    })
    .await;
    assert!(!server.log().contains("close_notify"), "{}", server.log());
    Ok(())
}
