//! Proxies on loopback that simulate network faults: one for TCP, between processes and
//! nats-server, and one for UDP, between nodes. Not every kernel can do this to packets.
//!
//! TCP repeats what a network drops, so a proxy cannot drop bytes of a connection. It can
//! *stall* a direction (as lasting packet loss does), *delay* it, or *cut* the
//! connection. The UDP proxy can drop some or all datagrams.
//!
//! Each direction is set separately, at any time. A change does not affect data that the
//! proxy has already read.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;

/// Most delayed pieces per connection. When it is reached, the proxy stops reading, as a
/// full network path would.
const LATE_PIECES: usize = 1_024;
/// Most bytes per piece.
const PIECE: usize = 16 * 1_024;
/// Most delayed datagrams. More are dropped, as by a router.
const LATE_DATAGRAMS: usize = 4_096;
/// Most senders of a UDP proxy. Datagrams of others are dropped.
const SENDERS_MAX: usize = 256;
/// Most bytes of a datagram.
const DATAGRAM: usize = 65_536;

/// A direction through a proxy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// From clients to the server.
    ToServer,
    /// From the server to clients.
    ToClient,
    Both,
}

/// A setting for each direction.
#[derive(Debug, Clone, Copy, Default)]
struct PerDirection<T> {
    to_server: T,
    to_client: T,
}

impl<T> PerDirection<T> {
    fn set(&mut self, way: Direction, change: impl Fn(&mut T)) {
        if way != Direction::ToClient {
            change(&mut self.to_server);
        }
        if way != Direction::ToServer {
            change(&mut self.to_client);
        }
    }
}

/// Aborts its task when dropped.
#[derive(Debug)]
struct Task(JoinHandle<()>);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

#[derive(Debug, Clone, Copy, Default)]
struct Flow {
    stalled: bool,
    /// The time that each byte takes.
    byte_time: Duration,
    delay: Duration,
}

#[derive(Debug, Clone, Default)]
struct TcpFaults {
    to_clients: Arc<AtomicUsize>,
    ways: PerDirection<Flow>,
    /// How often all connections have been cut.
    cuts: u64,
    refuses: bool,
}

impl TcpFaults {
    fn flow(&self, way: Direction) -> Flow {
        match way {
            Direction::ToClient => self.ways.to_client,
            _ => self.ways.to_server,
        }
    }
}

/// A TCP proxy that can misbehave. It stops when dropped.
#[derive(Debug)]
pub struct TcpProxy {
    address: String,
    faults: watch::Sender<TcpFaults>,
    _task: Task,
}

impl TcpProxy {
    /// Starts a proxy without faults. The server may start later.
    pub async fn start(server: &str) -> Result<Self> {
        let address = crate::nats::free_address()?;
        let listener = TcpListener::bind(&address).await?;
        let (faults, watching) = watch::channel(TcpFaults::default());
        let server = server.to_owned();
        let task = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                while connections.try_join_next().is_some() {}
                if !watching.borrow().refuses {
                    // Later cuts concern this connection as well.
                    let faults = watching.clone();
                    connections.spawn(connect(client, server.clone(), faults));
                }
            }
        });
        Ok(Self {
            address,
            faults,
            _task: Task(task),
        })
    }

    /// Address for clients of the proxy: `127.0.0.1:PORT`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Stops all data in this direction, in present and new connections, until
    /// [`heal`](Self::heal).
    pub fn stall(&self, way: Direction) {
        self.change(|faults| faults.ways.set(way, |flow| flow.stalled = true));
    }

    /// Delays all data in this direction.
    pub fn delay(&self, way: Direction, delay: Duration) {
        self.change(|faults| faults.ways.set(way, |flow| flow.delay = delay));
    }

    /// Limits the rate of each connection in this direction.
    pub fn throttle(&self, way: Direction, bytes_per_s: u32) {
        let byte_time = Duration::from_secs(1) / bytes_per_s;
        self.change(|faults| faults.ways.set(way, |flow| flow.byte_time = byte_time));
    }

    /// The bytes that it has written to its clients.
    pub fn bytes_to_clients(&self) -> usize {
        self.faults.borrow().to_clients.load(Ordering::Relaxed)
    }

    /// Closes all present connections.
    pub fn cut(&self) {
        self.change(|faults| faults.cuts += 1);
    }

    /// Closes all present connections, and new ones at once, until [`heal`](Self::heal).
    pub fn refuse(&self) {
        self.change(|faults| {
            faults.cuts += 1;
            faults.refuses = true;
        });
    }

    /// Removes all faults.
    pub fn heal(&self) {
        self.change(|faults| {
            faults.ways = PerDirection::default();
            faults.refuses = false;
        });
    }

    fn change(&self, change: impl FnOnce(&mut TcpFaults)) {
        self.faults.send_modify(change);
    }
}

/// Serves one connection until either side closes it or it is cut.
async fn connect(client: TcpStream, server: String, mut faults: watch::Receiver<TcpFaults>) {
    let cuts = faults.borrow().cuts;
    let carrying = carry(client, server, faults.clone());
    let cut = faults.wait_for(|faults| faults.cuts > cuts);
    tokio::select! {
        // No byte may pass once `cut` has returned.
        biased;
        _ = cut => {}
        // An error ends the connection as well.
        _ = carrying => {}
    }
}

async fn carry(
    client: TcpStream,
    server: String,
    faults: watch::Receiver<TcpFaults>,
) -> Result<()> {
    let server = crate::client::connect(&server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.into_split();
    let (from_server, to_server) = server.into_split();
    tokio::select! {
        ended = pump(from_client, to_server, Direction::ToServer, faults.clone()) => ended,
        ended = pump(from_server, to_client, Direction::ToClient, faults) => ended,
    }
}

/// Copies one direction of a connection until its sender closes it.
async fn pump(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    way: Direction,
    mut faults: watch::Receiver<TcpFaults>,
) -> Result<()> {
    let (pieces, mut late) = mpsc::channel::<(Instant, Vec<u8>)>(LATE_PIECES);
    let mut watching = faults.clone();
    let reading = async move {
        loop {
            let mut piece = Vec::with_capacity(PIECE);
            let read = from.read_buf(&mut piece).await?;
            let delay = watching.borrow_and_update().flow(way).delay;
            if read == 0 || pieces.send((Instant::now() + delay, piece)).await.is_err() {
                return anyhow::Ok(());
            }
        }
    };
    let writing = async move {
        let mut free_at = Instant::now();
        while let Some((due, piece)) = late.recv().await {
            free_at = free_at.max(due) + faults.borrow().flow(way).byte_time * piece.len() as u32;
            tokio::time::sleep_until(free_at).await;
            faults.wait_for(|faults| !faults.flow(way).stalled).await?;
            to.write_all(&piece).await?;
            if way == Direction::ToClient {
                faults
                    .borrow()
                    .to_clients
                    .fetch_add(piece.len(), Ordering::Relaxed);
            }
        }
        anyhow::Ok(())
    };
    let (read, written) = tokio::join!(reading, writing);
    read.and(written)
}

#[derive(Debug, Clone, Copy, Default)]
struct Loss {
    percent: u8,
    delay: Duration,
}

/// Faults of a UDP proxy.
#[derive(Debug, Clone, Copy, Default)]
struct Losses {
    /// The time that each byte to the server takes.
    byte_time: Duration,
    ways: PerDirection<Loss>,
    /// If set, the faults concern only this client.
    only: Option<SocketAddr>,
}

impl Losses {
    fn of(&self, client: SocketAddr, way: Direction) -> Loss {
        if self.only.is_some_and(|only| only != client) {
            return Loss::default();
        }
        match way {
            Direction::ToClient => self.ways.to_client,
            _ => self.ways.to_server,
        }
    }
}

/// A UDP proxy that can misbehave. It stops when dropped.
#[derive(Debug)]
pub struct UdpProxy {
    address: String,
    faults: watch::Sender<Losses>,
    datagrams: Arc<AtomicU64>,
    _task: Task,
}

impl UdpProxy {
    /// Starts a proxy without faults.
    pub async fn start(server: &str) -> Result<Self> {
        let socket = UdpSocket::bind("127.0.0.1:0").await?;
        let address = socket.local_addr()?.to_string();
        let (faults, watching) = watch::channel(Losses::default());
        let server = server.to_owned();
        let datagrams = Arc::<AtomicU64>::default();
        let counter = Arc::clone(&datagrams);
        let task = tokio::spawn(async move {
            // A failed socket stops the proxy; the test will notice.
            let _ = forward(Arc::new(socket), server, watching, counter).await;
        });
        Ok(Self {
            address,
            faults,
            datagrams,
            _task: Task(task),
        })
    }

    /// Address for clients of the proxy: `127.0.0.1:PORT`.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// The datagrams that have arrived so far, in both directions.
    pub fn datagrams(&self) -> u64 {
        self.datagrams.load(Ordering::Relaxed)
    }

    /// Drops this percentage of the datagrams in this direction.
    pub fn lose(&self, way: Direction, percent: u8) {
        self.faults
            .send_modify(|losses| losses.ways.set(way, |loss| loss.percent = percent));
    }

    /// Delays all datagrams in this direction.
    pub fn delay(&self, way: Direction, delay: Duration) {
        self.faults
            .send_modify(|losses| losses.ways.set(way, |loss| loss.delay = delay));
    }

    /// Limits the bandwidth to the server, for all clients together.
    pub fn throttle(&self, bytes_per_s: u32) {
        self.faults
            .send_modify(|losses| losses.byte_time = Duration::from_secs(1) / bytes_per_s);
    }

    /// Limits the faults to one client, by the address that it sends from.
    pub fn only(&self, client: SocketAddr) {
        self.faults.send_modify(|losses| losses.only = Some(client));
    }

    /// Removes all faults.
    pub fn heal(&self) {
        self.faults
            .send_modify(|losses| *losses = Losses::default());
    }
}

/// Decides which datagrams are lost. The same traffic always loses the same ones.
#[derive(Debug)]
struct Random(u64);

impl Random {
    fn lost(&mut self, percent: u8) -> bool {
        // SplitMix64: a hashed counter.
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut x = self.0;
        x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (x ^ (x >> 31)) % 100 < u64::from(percent)
    }
}

/// Sends datagrams, with a delay if one is set.
#[derive(Debug, Clone)]
struct Sender {
    socket: Arc<UdpSocket>,
    /// Receiver; `None` if the socket is connected.
    to: Option<SocketAddr>,
    room: Arc<Semaphore>,
}

impl Sender {
    fn new(socket: Arc<UdpSocket>, to: Option<SocketAddr>) -> Self {
        let room = Arc::new(Semaphore::new(LATE_DATAGRAMS));
        Self { socket, to, room }
    }

    async fn send(&self, datagram: &[u8], delay: Duration) {
        if delay.is_zero() {
            return self.send_now(datagram).await;
        }
        let Ok(place) = Arc::clone(&self.room).try_acquire_owned() else {
            return;
        };
        let (sender, datagram) = (self.clone(), datagram.to_vec());
        let due = Instant::now() + delay;
        tokio::spawn(async move {
            tokio::time::sleep_until(due).await;
            sender.send_now(&datagram).await;
            drop(place);
        });
    }

    /// A datagram that cannot be sent counts as lost.
    async fn send_now(&self, datagram: &[u8]) {
        let _ = match self.to {
            Some(to) => self.socket.send_to(datagram, to).await,
            None => self.socket.send(datagram).await,
        };
    }
}

/// Copies both directions. Each client has its own socket to the server, so that answers
/// reach the right client.
async fn forward(
    socket: Arc<UdpSocket>,
    server: String,
    faults: watch::Receiver<Losses>,
    counter: Arc<AtomicU64>,
) -> Result<()> {
    let mut senders: HashMap<SocketAddr, Sender> = HashMap::new();
    let mut answering = JoinSet::new();
    let mut dice = Random(1);
    let mut free_at = Instant::now();
    let mut datagram = vec![0; DATAGRAM];
    loop {
        // An error concerns an earlier datagram. The next one may arrive.
        let Ok((length, from)) = socket.recv_from(&mut datagram).await else {
            continue;
        };
        counter.fetch_add(1, Ordering::Relaxed);
        if !senders.contains_key(&from) && senders.len() < SENDERS_MAX {
            let own = UdpSocket::bind("127.0.0.1:0").await?;
            own.connect(&server)
                .await
                .context("cannot connect to the server")?;
            let own = Arc::new(own);
            senders.insert(from, Sender::new(Arc::clone(&own), None));
            let back = Sender::new(Arc::clone(&socket), Some(from));
            answering.spawn(answer(
                own,
                from,
                back,
                faults.clone(),
                Arc::clone(&counter),
            ));
        }
        let loss = faults.borrow().of(from, Direction::ToServer);
        if let Some(sender) = senders.get(&from)
            && !dice.lost(loss.percent)
        {
            let now = Instant::now();
            free_at = free_at.max(now) + faults.borrow().byte_time * length as u32;
            sender
                .send(&datagram[..length], loss.delay + (free_at - now))
                .await;
        }
    }
}

async fn answer(
    own: Arc<UdpSocket>,
    client: SocketAddr,
    back: Sender,
    faults: watch::Receiver<Losses>,
    counter: Arc<AtomicU64>,
) {
    let mut dice = Random(2);
    let mut datagram = vec![0; DATAGRAM];
    loop {
        match own.recv(&mut datagram).await {
            Ok(length) => {
                counter.fetch_add(1, Ordering::Relaxed);
                let loss = faults.borrow().of(client, Direction::ToClient);
                if !dice.lost(loss.percent) {
                    back.send(&datagram[..length], loss.delay).await;
                }
            }
            // The server is not running now, but may start later.
            Err(_) => tokio::task::yield_now().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{WAIT_TIMEOUT, eventually};
    use tokio::time::timeout;

    /// Longer than any answer takes that is not stalled.
    const NOTHING: Duration = Duration::from_millis(200);

    /// An echo server, a proxy in front of it, and a client.
    async fn tcp() -> Result<(Task, TcpProxy, TcpStream)> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let server = listener.local_addr()?.to_string();
        let echo = tokio::spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(async move {
                    let (mut read, mut write) = stream.into_split();
                    tokio::io::copy(&mut read, &mut write).await
                });
            }
        });
        let proxy = TcpProxy::start(&server).await?;
        let client = TcpStream::connect(proxy.address()).await?;
        Ok((Task(echo), proxy, client))
    }

    async fn comes(client: &mut TcpStream, text: &[u8]) -> Result<()> {
        let mut got = vec![0; text.len()];
        timeout(WAIT_TIMEOUT, client.read_exact(&mut got)).await??;
        assert_eq!(got, text);
        Ok(())
    }

    #[tokio::test]
    async fn stalled_data_arrives_after_the_fault() -> Result<()> {
        for way in [Direction::ToServer, Direction::ToClient, Direction::Both] {
            let (_echo, proxy, mut client) = tcp().await?;
            client.write_all(b"one").await?;
            comes(&mut client, b"one").await?;
            proxy.stall(way);
            client.write_all(b"two").await?;
            let mut byte = [0];
            let nothing = timeout(NOTHING, client.read_exact(&mut byte)).await;
            assert!(nothing.is_err(), "{way:?}");
            proxy.heal();
            comes(&mut client, b"two").await?;
        }
        Ok(())
    }

    #[tokio::test]
    async fn each_direction_has_its_own_delay() -> Result<()> {
        let (_echo, proxy, mut client) = tcp().await?;
        let late = Duration::from_millis(150);
        for (way, least) in [
            (Direction::ToServer, late),
            (Direction::ToClient, late),
            (Direction::Both, 2 * late),
        ] {
            proxy.heal();
            proxy.delay(way, late);
            let began = Instant::now();
            // The delay applies to all pieces together, not to one after the other.
            for _ in 0..10 {
                client.write_all(b"hello").await?;
            }
            comes(&mut client, &b"hello".repeat(10)).await?;
            let took = began.elapsed();
            assert!(
                took >= least && took < least + 5 * late,
                "{way:?}: {took:?}"
            );
        }
        Ok(())
    }

    #[tokio::test]
    async fn clients_can_reconnect_after_a_cut() -> Result<()> {
        let (_echo, proxy, mut client) = tcp().await?;
        client.write_all(b"one").await?;
        comes(&mut client, b"one").await?;
        proxy.cut();
        let ended = timeout(WAIT_TIMEOUT, client.read(&mut [0])).await?;
        assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
        let mut again = TcpStream::connect(proxy.address()).await?;
        again.write_all(b"two").await?;
        comes(&mut again, b"two").await?;
        proxy.refuse();
        let mut refused = TcpStream::connect(proxy.address()).await?;
        for client in [&mut again, &mut refused] {
            let ended = timeout(WAIT_TIMEOUT, client.read(&mut [0])).await?;
            assert!(matches!(ended, Ok(0) | Err(_)), "{ended:?}");
        }
        proxy.heal();
        let mut last = TcpStream::connect(proxy.address()).await?;
        last.write_all(b"three").await?;
        comes(&mut last, b"three").await
    }

    /// An echo server, a proxy in front of it, and a client.
    async fn udp() -> Result<(Task, UdpProxy, UdpSocket)> {
        let server = UdpSocket::bind("127.0.0.1:0").await?;
        let address = server.local_addr()?.to_string();
        let echo = tokio::spawn(async move {
            let mut datagram = [0; 64];
            while let Ok((length, from)) = server.recv_from(&mut datagram).await {
                let _ = server.send_to(&datagram[..length], from).await;
            }
        });
        let proxy = UdpProxy::start(&address).await?;
        let client = UdpSocket::bind("127.0.0.1:0").await?;
        client.connect(proxy.address()).await?;
        Ok((Task(echo), proxy, client))
    }

    /// Sends datagrams, and counts how many return.
    async fn back(client: &UdpSocket, count: usize) -> Result<usize> {
        for _ in 0..count {
            client.send(b"hello").await?;
            // Send few at a time, because socket buffers are small.
            tokio::task::yield_now().await;
        }
        let mut came = 0;
        while came < count {
            match timeout(NOTHING, client.recv(&mut [0; 64])).await {
                Ok(length) => came += usize::from(length? == 5),
                Err(_) => break,
            }
        }
        Ok(came)
    }

    #[tokio::test]
    async fn the_set_share_of_datagrams_is_lost() -> Result<()> {
        let (_echo, proxy, client) = udp().await?;
        assert_eq!(back(&client, 20).await?, 20);
        for way in [Direction::ToServer, Direction::ToClient, Direction::Both] {
            proxy.lose(way, 100);
            assert_eq!(back(&client, 5).await?, 0, "{way:?}");
            proxy.heal();
            assert_eq!(back(&client, 20).await?, 20, "{way:?}");
        }
        proxy.lose(Direction::ToServer, 50);
        let came = back(&client, 100).await?;
        assert!((20..80).contains(&came), "{came}");
        Ok(())
    }

    #[tokio::test]
    async fn datagrams_are_delayed() -> Result<()> {
        let (_echo, proxy, client) = udp().await?;
        let late = Duration::from_millis(100);
        proxy.delay(Direction::Both, late);
        let began = Instant::now();
        client.send(b"hello").await?;
        timeout(WAIT_TIMEOUT, client.recv(&mut [0; 64])).await??;
        assert!(began.elapsed() >= 2 * late);
        Ok(())
    }

    #[tokio::test]
    async fn faults_can_concern_one_sender() -> Result<()> {
        let (_echo, proxy, first) = udp().await?;
        let second = UdpSocket::bind("127.0.0.1:0").await?;
        second.connect(proxy.address()).await?;
        assert_eq!(back(&first, 3).await?, 3);
        assert_eq!(back(&second, 3).await?, 3);
        assert_eq!(back(&first, 3).await?, 3);
        drop(second);
        eventually("the first still gets answers", async || {
            (back(&first, 1).await.ok()? == 1).then_some(())
        })
        .await;
        Ok(())
    }
}
