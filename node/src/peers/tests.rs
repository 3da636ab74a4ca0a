use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio::net::UdpSocket;

use super::*;

/// A connection to a server that can hold back large datagrams. Small ones overtake them,
/// and when those are acknowledged, the large ones count as lost.
struct Relay {
    address: SocketAddr,
    holds: watch::Sender<bool>,
    held: watch::Receiver<u64>,
}

impl Relay {
    async fn start(server: SocketAddr) -> Self {
        let near = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let far = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        far.connect(server).await.unwrap();
        let address = near.local_addr().unwrap();
        let (holds, mut told) = watch::channel(false);
        let (count, held) = watch::channel(0);
        tokio::spawn(async move {
            let (mut there, mut back) = ([0; 65_536], [0; 65_536]);
            let (mut client, mut waiting) = (None, Vec::new());
            loop {
                tokio::select! {
                    Ok((length, from)) = near.recv_from(&mut there) => {
                        client = Some(from);
                        let datagram = &there[..length];
                        if *told.borrow() && length > 1_000 {
                            waiting.push(datagram.to_vec());
                        } else {
                            far.send(datagram).await.unwrap();
                        }
                    }
                    Ok(length) = far.recv(&mut back) => {
                        near.send_to(&back[..length], client.unwrap()).await.unwrap();
                    }
                    Ok(()) = told.changed() => {}
                    else => return,
                }
                if !*told.borrow() {
                    for datagram in waiting.drain(..) {
                        far.send(&datagram).await.unwrap();
                    }
                }
                count.send_replace(waiting.len() as u64);
            }
        });
        Self {
            address,
            holds,
            held,
        }
    }
}

/// A client, and the configuration of a server that it trusts.
fn client_and_server() -> (Endpoint, ServerConfig) {
    let own = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let certificate = own.cert.der().clone();
    let key = PrivatePkcs8KeyDer::from(own.signing_key.serialize_der());
    let config = ServerConfig::with_single_cert(vec![certificate.clone()], key.into());
    let any = (Ipv4Addr::LOCALHOST, 0).into();
    let mut roots = rustls::RootCertStore::empty();
    roots.add(certificate).unwrap();
    let mut client = Endpoint::client(any).unwrap();
    client
        .set_default_client_config(ClientConfig::with_root_certificates(Arc::new(roots)).unwrap());
    (client, config.unwrap())
}

#[tokio::test]
async fn a_restarted_node_resets_the_connections_of_its_crashed_process() {
    let (client, config) = client_and_server();
    let socket = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let address = socket.local_addr().unwrap();
    let start = Arc::new(move || {
        let (socket, runtime) = (socket.try_clone().unwrap(), Arc::new(quinn::TokioRuntime));
        Endpoint::new(
            endpoint_config(&[7; 32]),
            Some(config.clone()),
            socket,
            runtime,
        )
        .unwrap()
    });
    let start_first = Arc::clone(&start);
    // Its runtime ends before the connection is dropped, so it closes nothing.
    let crashes = tokio::task::spawn_blocking(move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build();
        runtime
            .unwrap()
            .block_on(async { start_first().accept().await.unwrap().await.unwrap() })
    });
    let connection = client.connect(address, "localhost").unwrap().await.unwrap();
    let _crashed = crashes.await.unwrap();
    let _restarted = start();
    for _ in 0..200 {
        if connection.send_datagram(vec![0; 100].into()).is_err() {
            break;
        }
        sleep(Duration::from_millis(50)).await;
    }
    assert_eq!(
        connection.close_reason(),
        Some(quinn::ConnectionError::Reset)
    );
}

/// Data that is repeated on a slow connection, and therefore arrives twice, is read once.
#[tokio::test]
async fn a_call_that_comes_twice_is_read_once() {
    let (client, config) = client_and_server();
    let server = Endpoint::server(config, (Ipv4Addr::LOCALHOST, 0).into()).unwrap();
    let relay = Relay::start(server.local_addr().unwrap()).await;
    let (here, there) = tokio::join!(
        async {
            let connecting = client.connect(relay.address, "localhost").unwrap();
            connecting.await.unwrap()
        },
        async { server.accept().await.unwrap().await.unwrap() }
    );
    let said: Vec<u8> = (0..3_000_u32).map(|byte| byte as u8).collect();
    let mut held = relay.held.clone();
    for _ in 0..10 {
        relay.holds.send_replace(true);
        let (mut send, receive) = here.open_bi().await.unwrap();
        send.write_all(&said).await.unwrap();
        send.finish().unwrap();
        let again = *held.wait_for(|held| *held >= 5).await.unwrap();
        let expected = there.stats().udp_rx.datagrams + again;
        relay.holds.send_replace(false);
        drop(receive);
        let (_, mut receive) = there.accept_bi().await.unwrap();
        while there.stats().udp_rx.datagrams < expected {
            tokio::task::yield_now().await;
        }
        let mut first = [0];
        receive.read_exact(&mut first).await.unwrap();
        let heard = read_to_end(first.to_vec(), &mut receive).await;
        assert!(heard.is_ok_and(|heard| heard == said));
    }
}

#[tokio::test]
async fn connection_attempt_restarts_when_the_peer_connects() {
    let attempts = std::cell::Cell::new(0);
    let connect = async || {
        attempts.set(attempts.get() + 1);
        if attempts.get() == 1 {
            // The first attempt was sent before the other node was listening.
            std::future::pending::<()>().await;
        }
        attempts.get()
    };
    assert_eq!(connected(connect, async {}).await, Some(2));
    let answered = async || 1;
    assert_eq!(connected(answered, async {}).await, Some(1), "for nothing");
}

#[test]
fn repeated_attempts_do_not_fill_the_log() {
    let mut complaints = RecentErrors::default();
    let (one, other) = ([127, 0, 0, 1].into(), [127, 0, 0, 2].into());
    let now = Instant::now();
    assert!(complaints.is_due(one, "why", now));
    assert!(!complaints.is_due(one, "why", now + COMPLAIN / 2));
    assert!(complaints.is_due(one, "another why", now));
    assert!(complaints.is_due(other, "why", now));
    assert!(complaints.is_due(one, "why", now + COMPLAIN));
    for number in 0..10_000 {
        complaints.is_due(one, &number.to_string(), now);
    }
    assert!(complaints.0.len() <= COMPLAINTS_MAX);
}

/// A new directory, which is removed at the end.
struct Folder(PathBuf);

impl Folder {
    fn new(name: &str) -> Self {
        let folder = std::env::temp_dir().join(format!("dunlin-{name}-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        Self(folder)
    }

    /// Trusts these authorities.
    fn trust(&self, authorities: &[&Authority]) {
        let all: String = authorities
            .iter()
            .map(|authority| authority.0.pem())
            .collect();
        fs::write(self.0.join("ca.crt"), all).unwrap();
    }

    fn load(&self, node: &str) -> Result<Tls, tls::Error> {
        Tls::load(&self.0, &node.parse().unwrap())
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Writes a certificate for a node, and its key.
    fn sign(&self, directory: &Path, file: &str, node: &str) {
        let any = tls::ANY_NODE;
        let params = CertificateParams::new([any.to_owned(), format!("{node}.{any}")]).unwrap();
        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.0).unwrap();
        fs::write(directory.join(format!("{file}.crt")), certificate.pem()).unwrap();
        fs::write(directory.join(format!("{file}.key")), key.serialize_pem()).unwrap();
    }
}

#[test]
fn the_files_of_a_node_come_before_those_of_cert_manager() {
    let (folder, authority) = (Folder::new("certificate-files"), Authority::new());
    folder.trust(&[&Authority::new(), &authority]);
    let missing = folder.load("n").unwrap_err().to_string();
    let neither = "neither n.crt and n.key nor tls.crt and tls.key";
    assert!(missing.contains(neither), "{missing}");
    authority.sign(&folder.0, "tls", "n");
    assert!(folder.load("n").unwrap().expires.is_some());
    authority.sign(&folder.0, "n", "other");
    let other = folder.load("n").unwrap_err().to_string();
    assert!(other.contains("n.crt") && other.contains("not valid for a node named n"));
    fs::remove_file(folder.0.join("n.crt")).unwrap();
    let half = folder.load("n").unwrap_err().to_string();
    assert!(
        half.contains("n.crt"),
        "the key is not used with another certificate: {half}"
    );
}

/// Accepts all nodes.
struct AcceptAll(&'static str);

impl PeerHandler for AcceptAll {
    fn hello(&self) -> Hello {
        Hello {
            cluster: "test".parse().unwrap(),
            member_of: None,
            name: self.0.parse().unwrap(),
            raft_id: 1,
            address: String::new(),
        }
    }

    fn format(&self) -> Format {
        Format::LATEST
    }

    fn check_hello(&self, _: &Hello) -> Result<(), Refusal> {
        Ok(())
    }

    fn serve(self: Arc<Self>, _: Hello, _: Call) -> BoxFuture<'static, Reply> {
        Box::pin(async { Reply::Reported })
    }

    fn accept_stream(&self, _: Hello, _: streams::Stream) {}

    fn receive_beat(&self, _: &Hello, _: &[u8]) {}
}

fn start(folder: &Folder, name: &'static str) -> (Peers, String) {
    let (datagrams, _) = mpsc::channel(1);
    let (tls, node) = (folder.load(name).unwrap(), Arc::new(AcceptAll(name)));
    let any = (Ipv4Addr::LOCALHOST, 0).into();
    let peers = Peers::bind(any, tls, &[0; 32], node, datagrams).unwrap();
    let address = peers.local_address().unwrap().to_string();
    (peers, address)
}

#[tokio::test]
async fn new_certificates_are_for_new_connections_in_both_directions() {
    let (old, new) = (Authority::new(), Authority::new());
    let folders = ["a", "b", "c"].map(|name| Folder::new(&format!("renewal-{name}")));
    let [a, b, c] = &folders;
    for (folder, name, authority) in [(a, "a", &old), (b, "b", &old), (c, "c", &new)] {
        folder.trust(&[authority]);
        authority.sign(&folder.0, name, name);
    }
    let answers = async |from: &Peers, to: &str| {
        let answer = from.call(to, &Call::Leader, CONNECT).await;
        matches!(answer, Ok(Reply::Reported))
    };
    let ((near, _), (renewed, address)) = (start(a, "a"), start(b, "b"));
    assert!(answers(&near, &address).await);
    assert!(!answers(&start(c, "c").0, &address).await);

    b.trust(&[&old, &new]);
    new.sign(&b.0, "b", "b");
    renewed.renew(b.load("b").unwrap());
    let (far, back) = start(c, "c");
    assert!(answers(&far, &address).await);
    assert!(answers(&renewed, &back).await);
    assert!(answers(&near, &address).await, "its connection stays open");
    assert!(!answers(&start(a, "a").0, &address).await);
}
