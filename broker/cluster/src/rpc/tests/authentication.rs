use lockgate_common::clock::ManualClock;
use lockgate_trust::IssuedCertificate;
use lockgate_trust::tls::{ListenerTls, ListenerTlsSettings};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::*;

/// Whether a broker with this TLS configuration is accepted.
async fn is_heard(tls: Arc<PeerTls>, by: &mut Broker) -> bool {
    let timeouts = PeerTimeouts { connect: LONG, delivery: LONG, propose: LONG, ..PeerTimeouts::default() };
    // A refused message must not be repeated when the broker is accepted later.
    let stop = CancellationToken::new();
    let _stop = stop.clone().drop_guard();
    let mesh = PeerMesh::with_timeouts("stranger:1".into(), tls, stop, timeouts);
    mesh.send(by.address.clone(), ask(1));
    match mesh.propose(&by.address, CatalogProposal { version: 1, records: Vec::new() }).await {
        Ok(version) => {
            assert_eq!((version, by.next().await.1), (2, ask(1)));
            true
        }
        Err(_) => {
            assert!(by.received.try_recv().is_err());
            false
        }
    }
}

#[tokio::test]
async fn only_brokers_of_the_same_cluster_are_accepted() {
    let cluster = Cluster::new().await;
    let mut broker = cluster.broker().await;
    assert!(is_heard(cluster.tls().await, &mut broker).await, "a broker of the cluster");
    assert!(!is_heard(Cluster::new().await.tls().await, &mut broker).await, "one of another authority");
    assert!(
        !is_heard(cluster.with_same_authority().await.tls().await, &mut broker).await,
        "one of another cluster by the same authority"
    );
    assert!(is_heard(cluster.tls().await, &mut broker).await, "and still a broker of the cluster");
}

/// Whether the listener responds to a caller that offers these ALPN names, with this client certificate or without one.
async fn gets_an_answer(
    cluster: &Cluster,
    certificate: Option<IssuedCertificate>,
    protocols: &[&[u8]],
    to: &Broker,
) -> bool {
    let mut config = open_client(cluster, certificate);
    config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    let stream = TcpStream::connect(&*to.address).await.expect("the listener accepts");
    let name = ServerName::try_from("lockgate").expect("a name");
    let Ok(mut stream) = TlsConnector::from(Arc::new(config)).connect(name, stream).await else { return false };
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    if stream.write_all(preface).await.is_err() {
        return false;
    }
    timeout(LONG, stream.read(&mut [0; 9])).await.expect("an answer or an end").is_ok_and(|count| count > 0)
}

/// A TLS client that accepts the listener, with any client certificate.
fn open_client(cluster: &Cluster, certificate: Option<IssuedCertificate>) -> ClientConfig {
    let provider = Arc::new(lockgate_common::crypto::ring_provider());
    let mut roots = RootCertStore::empty();
    roots.add(cluster.trust.authority_certificate()).expect("an authority");
    let verifier = super::super::verifier::BrokerVerifier::new(roots, cluster.trust.broker_uri_prefix(), &provider);
    let builder = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .expect("TLS 1.3")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier.expect("a verifier")));
    match certificate {
        Some(IssuedCertificate { certificate, key, .. }) => {
            builder.with_client_auth_cert(vec![certificate], key).expect("they belong together")
        }
        None => builder.with_no_client_auth(),
    }
}

#[tokio::test]
async fn listener_certificates_and_missing_ones_are_refused() {
    let cluster = Cluster::new().await;
    let broker = cluster.broker().await;
    let checked = [super::super::tls::CHECKED_HTTP2];
    let peer = || cluster.trust.issue_broker_certificate(Uuid::new_v4()).expect("issued");
    assert!(gets_an_answer(&cluster, Some(peer()), &checked, &broker).await, "a broker's");
    assert!(!gets_an_answer(&cluster, Some(peer()), &[], &broker).await, "a broker's, without the bucket check");
    let listener = cluster.trust.issue_server_certificate().expect("issued");
    assert!(!gets_an_answer(&cluster, Some(listener), &checked, &broker).await, "a listener's");
    assert!(!gets_an_answer(&cluster, None, &checked, &broker).await, "none");
}

#[tokio::test]
async fn connection_to_client_listener_is_refused() {
    let cluster = Cluster::new().await;
    let clock = Arc::new(SystemClock);
    let listener = ListenerTls::new(ListenerTlsSettings::default(), cluster.trust.clone(), clock).expect("TLS");
    let socket = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address: Address = socket.local_addr().expect("bound").to_string().into();
    let accepted = tokio::spawn(async move {
        let (stream, _) = socket.accept().await.expect("a connection");
        tokio_rustls::TlsAcceptor::from(listener.config()).accept(stream).await.is_ok()
    });
    let mesh = PeerMesh::new("own:1".into(), cluster.tls().await, CancellationToken::new());
    let refused = mesh.propose(&address, CatalogProposal { version: 1, records: Vec::new() }).await;
    assert!(
        matches!(&refused, Err(ProposeError::NoController(reason)) if reason.contains("does not belong to a broker")),
        "{refused:?}"
    );
    assert!(!accepted.await.expect("no panic"));
}

#[tokio::test]
async fn garbage_and_idle_connections_do_not_block_brokers() {
    let cluster = Cluster::new().await;
    let one = cluster.broker().await;
    let mut two = cluster.broker().await;
    let mut silent = Vec::new();
    for _ in 0..2 * lockgate_common::limits::PEER_HANDSHAKES {
        silent.push(TcpStream::connect(&*two.address).await.expect("the listener accepts"));
    }
    for garbage in [&b"GET / HTTP/1.1\r\n\r\n"[..], &[0xff; 10_000], b"\x16\x03\x01\xff\xff\x01"] {
        let mut stream = TcpStream::connect(&*two.address).await.expect("the listener accepts");
        let _ = stream.write_all(garbage).await;
    }
    until_one_arrives(&one, &mut two).await;
    // Sends garbage over TLS with a valid certificate.
    let stream = TcpStream::connect(&*two.address).await.expect("the listener accepts");
    let config = cluster.tls().await.client().config;
    let name = ServerName::try_from("lockgate").expect("a name");
    let mut stream = TlsConnector::from(config).connect(name, stream).await.expect("a handshake");
    stream.write_all(&[0x55; 4_096]).await.expect("written");
    let mut rest = Vec::new();
    let _ = timeout(LONG, stream.read_to_end(&mut rest)).await.expect("the connection is closed");
    until_one_arrives(&one, &mut two).await;
    one.stop().await;
    two.stop().await;
}

#[tokio::test]
async fn expired_certificates_and_removed_authorities_are_refused() {
    let now_ms = SystemClock.now_ms();
    let day_ms = 24 * 3_600 * 1_000;
    let cluster = Cluster::new().await;
    let clock = Arc::new(ManualClock::at(now_ms));
    let tls = cluster.tls_by(clock.clone()).await;
    assert!(!tls.reload_if_stale().await.expect("nothing to do"));
    let mut broker = Broker::start("127.0.0.1:0", tls.clone()).await;
    let before = cluster.tls().await;
    assert!(is_heard(before.clone(), &mut broker).await);

    // The other brokers' certificates have expired on the listener's clock.
    clock.advance(8 * day_ms);
    assert!(!is_heard(before.clone(), &mut broker).await);
    clock.advance(-3 * day_ms);
    let ended = tls.expires_at_ms();
    assert!(tls.reload_if_stale().await.expect("renewed"), "after two thirds of seven days");
    assert!(tls.expires_at_ms() - ended < day_ms, "the authority's clock has not moved");
    clock.advance(-5 * day_ms);

    // A renewed certificate does not close connections.
    let mesh = PeerMesh::new("own:1".into(), before.clone(), CancellationToken::new());
    let mut watch = mesh.watch_catalog(&broker.address, 0);
    let update = CatalogUpdate { base: Some(1), version: 2, records: Vec::new() };
    for now in [0, 6] {
        clock.advance(now * day_ms);
        assert_eq!(tls.reload_if_stale().await.expect("renewed"), now > 0);
        broker.updates.send(update.clone()).expect("sent");
        let received = timeout(LONG, watch.next()).await.expect("an update");
        assert!(matches!(received, Some(Ok(received)) if received == update));
        clock.advance(-now * day_ms);
    }

    // After the authority was replaced, brokers with certificates of the old one are refused and disconnected.
    let other = Cluster::new().await;
    let bundle = |cluster: &Cluster| cluster.folder.path().join("public/ca.pem");
    let old = std::fs::read(bundle(&cluster)).expect("read");
    let new = std::fs::read(bundle(&other)).expect("read");
    std::fs::write(bundle(&cluster), &new).expect("written");
    assert!(tls.reload_if_stale().await.expect("reread"));
    assert!(matches!(timeout(LONG, watch.next()).await.expect("an end"), None | Some(Err(_))));
    assert!(!is_heard(before.clone(), &mut broker).await);
    // With both authorities, certificates of either are accepted.
    std::fs::write(bundle(&cluster), [old, new].concat()).expect("written");
    assert!(tls.reload_if_stale().await.expect("reread"));
    assert!(is_heard(before.clone(), &mut broker).await);
    // An invalid bundle changes nothing.
    std::fs::write(bundle(&cluster), "").expect("written");
    assert!(tls.reload_if_stale().await.is_err());
    assert!(is_heard(before, &mut broker).await);
}

#[tokio::test]
async fn certificate_not_valid_yet_is_renewed() {
    let cluster = Cluster::new().await;
    // The clock was a month ahead when the certificate was issued, and is correct now.
    let tls = cluster.tls_by(Arc::new(ManualClock::at(SystemClock.now_ms() - 30 * 24 * 3_600 * 1_000))).await;
    let first = tls.client().config;
    // The renewal does not need the bundle of authorities.
    std::fs::remove_file(cluster.folder.path().join("public/ca.pem")).expect("removed");
    let stop = CancellationToken::new();
    let watching = tokio::spawn(tls.clone().watch(stop.clone()));
    let replaced = async {
        while Arc::ptr_eq(&tls.client().config, &first) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(LONG, replaced).await.expect("a new one, long before authorities are read again");
    stop.cancel();
    watching.await.expect("no panic");
}
