//! What an outbound request must not do, tried with hostile mock servers.

use std::convert::Infallible;
use std::io::{ErrorKind, Write};
use std::net::TcpListener;

use axum::body::{Body, Bytes};
use axum::http::header::{AUTHORIZATION, CONTENT_ENCODING};
use axum::http::{HeaderMap, StatusCode as Status};
use axum::routing::get;
use axum::{Json, Router};
use flate2::Compression;
use flate2::write::GzEncoder;
use futures::StreamExt;
use tokio::io::AsyncReadExt;

use super::fixture::TestServer;
use super::*;

const LIMIT: usize = 1 << 20;

async fn call(address: &str, egress: &EgressSettings, path: &str) -> Result<OutboundResponse, OutboundError> {
    let remote = OutboundClient::new(address, egress)?;
    let request = remote.build_request(Method::GET, path).timeout(Duration::from_secs(5));
    remote.send(request.header(AUTHORIZATION, "secret"), LIMIT).await
}

/// The guard's decision about a server, made without connecting: a broken guard must fail the test, not dial the address.
async fn decision(address: &str, egress: &EgressSettings) -> Result<(), OutboundError> {
    let remote = OutboundClient::new(address, egress)?;
    remote.allow_list.check_resolved_host(&remote.base).await
}

#[tokio::test]
async fn every_spelling_of_a_blocked_address_is_rejected() {
    let hosts = [
        // Loopback: dotted, short, decimal, octal, hexadecimal, mixed, full width, with a dot at the end, escaped.
        "127.0.0.1",
        "127.1",
        "127.0.1",
        "2130706433",
        "017700000001",
        "0x7f000001",
        "0x7f.1",
        "0177.0.0.1",
        "0x7f.0x0.0x0.0x1",
        "127.0.0.1.",
        "１２７.０.０.１",
        "127。0。0。1",
        "%31%32%37.0.0.1",
        "127.127.127.127",
        "0.0.0.0",
        "0",
        "localhost",
        "LOCALHOST",
        "ⓛⓞⓒⓐⓛⓗⓞⓢⓣ",
        "[::1]",
        "[0:0:0:0:0:0:0:1]",
        "[::]",
        "[::ffff:127.0.0.1]",
        "[::ffff:7f00:1]",
        "[::127.0.0.1]",
        "[64:ff9b::127.0.0.1]",
        "[64:ff9b:1::7f00:1]",
        "[2002:7f00:1::]",
        "[2001:0:7f00:1::]",
        // Private, shared, link-local with the addresses of cloud metadata, multicast, documentation, reserved.
        "10.0.0.1",
        "10.1",
        "0xa000001",
        "167772161",
        "172.16.0.1",
        "172.31.255.254",
        "192.168.0.1",
        "192.168.1",
        "3232235521",
        "100.64.0.1",
        "169.254.169.254",
        "0xa9fea9fe",
        "2852039166",
        "169.254.43518",
        "[fd00:ec2::254]",
        "[fe80::1]",
        "[fc00::1]",
        "[fec0::1]",
        "[ff02::1]",
        "224.0.0.1",
        "239.1.1.1",
        "255.255.255.255",
        "240.0.0.1",
        "192.0.2.1",
        "198.51.100.1",
        "203.0.113.1",
        "[2001:db8::1]",
        "198.18.0.1",
        "192.0.0.170",
        "192.88.99.1",
    ];
    assert!(hosts.len() >= 57);
    for host in hosts {
        let outcome = decision(&format!("https://{host}"), &EgressSettings::default()).await;
        assert!(matches!(outcome, Err(OutboundError::Blocked(_))), "{host}: {outcome:?}");
    }
    for address in [
        "http://1.1.1.1",
        "ftp://1.1.1.1",
        "file:///etc/passwd",
        "gopher://1.1.1.1",
        "https://",
        "https://user@1.1.1.1",
        "https://1.1.1.1/?x",
        "https://1.1.1.1/#x",
        "//1.1.1.1",
        "1.1.1.1",
        "https://1.1.1.1@127.0.0.1",
        "https://256.1.1.1",
        "https://1.1.1.1:99999",
    ] {
        let refused = OutboundClient::new(address, &EgressSettings::default()).map(drop);
        assert!(matches!(refused, Err(OutboundError::Address(_))), "{address}: {refused:?}");
    }
}

/// The resolver checks the name again when connecting. The only reachable target is this test's listener.
#[tokio::test]
async fn a_name_of_a_blocked_address_is_not_connected_to() {
    let canary = TcpListener::bind("127.0.0.1:0").unwrap();
    canary.set_nonblocking(true).unwrap();
    let port = canary.local_addr().unwrap().port();
    for host in ["localhost", "127.0.0.1"] {
        let outcome = call(&format!("https://{host}:{port}"), &EgressSettings::default(), "x").await;
        assert!(matches!(outcome, Err(OutboundError::Blocked(_))), "{host}: {outcome:?}");
    }
    assert_eq!(canary.accept().map(drop).unwrap_err().kind(), ErrorKind::WouldBlock, "the canary heard something");
}

#[tokio::test]
async fn a_path_cannot_lead_to_another_host() {
    let server = TestServer::start(Router::new());
    let remote = OutboundClient::new(&format!("{}/below/", server.url()), &server.egress()).unwrap();
    for path in ["//192.0.2.1/x", "../../x", "https://192.0.2.1/x", "\\\\192.0.2.1\\x", "@192.0.2.1", "x?y#z"] {
        let request = remote.build_request(Method::GET, path).build().unwrap();
        assert_eq!(request.url().origin(), remote.base.origin(), "{path}");
    }
}

#[tokio::test]
async fn redirects_are_not_followed_and_keys_stay_where_they_belong() {
    let canary = TcpListener::bind("127.0.0.1:0").unwrap();
    canary.set_nonblocking(true).unwrap();
    let target = format!("https://{}/", canary.local_addr().unwrap());
    let location = target.clone();
    let redirect = move |status: Status| {
        let location = location.clone();
        get(move || async move { (status, [("location", location)]) })
    };
    let routes = [301, 302, 303, 307, 308].into_iter().fold(Router::new(), |routes, status| {
        routes.route(&format!("/{status}"), redirect(Status::from_u16(status).unwrap()))
    });
    let server = TestServer::start(routes);
    for status in ["301", "302", "303", "307", "308"] {
        let outcome = call(&server.url(), &server.egress(), status).await;
        assert!(matches!(&outcome, Err(OutboundError::Redirect(to)) if *to == target), "{status}: {outcome:?}");
    }
    assert_eq!(canary.accept().map(drop).unwrap_err().kind(), ErrorKind::WouldBlock);
}

#[tokio::test]
async fn errors_quote_no_password_or_token_of_a_url() {
    let moved = || async { (Status::FOUND, [("location", "/login?token=secret&next=https://misp.example")]) };
    let server = TestServer::start(Router::new().route("/x", get(moved)));
    let proxied = EgressSettings { proxy: Some("socks5://hub:secret@proxy.example".into()), ..server.egress() };
    let errors = [
        (
            OutboundClient::new("https://hub:secret@misp.example/a", &server.egress()).map(drop),
            "`https://...@misp.example/a`",
        ),
        (
            OutboundClient::new("https://misp.example/?key=secret", &server.egress()).map(drop),
            "`https://misp.example/?...`",
        ),
        (OutboundClient::new("https://hub:secret?secret@misp.example", &server.egress()).map(drop), "`https://"),
        (OutboundClient::new(&server.url(), &proxied).map(drop), "`socks5://...@proxy.example`"),
        (call(&server.url(), &server.egress(), "x").await.map(drop), "`/login?...`"),
    ];
    for (outcome, expected) in errors {
        let message = outcome.unwrap_err().to_string();
        assert!(message.contains(expected) && !message.contains("secret"), "{message}");
    }
}

#[tokio::test]
async fn responses_are_limited_in_size() {
    let zeros = |length: usize| {
        let mut packed = GzEncoder::new(Vec::new(), Compression::best());
        packed.write_all(&vec![0; length]).unwrap();
        Bytes::from(packed.finish().unwrap())
    };
    let bomb = zeros(64 << 20);
    let fits = zeros(LIMIT);
    assert!(bomb.len() < LIMIT);
    let packed = |body: Bytes| get(move || async move { ([(CONTENT_ENCODING, "gzip")], body) });
    let endless = || async {
        let chunks = futures::stream::repeat(Ok::<_, Infallible>(Bytes::from_static(&[b'x'; 4_096])));
        Body::from_stream(chunks)
    };
    let silent = || async { Body::from_stream(futures::stream::pending::<Result<Bytes, std::io::Error>>()) };
    let dripping = || async {
        let drops = futures::stream::repeat(()).then(|()| async {
            tokio::time::sleep(Duration::from_millis(20)).await;
            Ok::<_, std::io::Error>(Bytes::from_static(b"x"))
        });
        Body::from_stream(drops)
    };
    let routes = Router::new()
        .route("/bomb", packed(bomb))
        .route("/fits", packed(fits))
        .route("/long", get(|| async { vec![0; LIMIT + 1] }))
        .route("/endless", get(endless))
        .route("/silent", get(silent))
        .route("/dripping", get(dripping));
    let server = TestServer::start(routes);
    for path in ["bomb", "long", "endless"] {
        let outcome = call(&server.url(), &server.egress(), path).await;
        assert!(matches!(outcome, Err(OutboundError::TooLarge(LIMIT))), "{path}");
    }
    assert_eq!(call(&server.url(), &server.egress(), "fits").await.unwrap().body.len(), LIMIT);
    let remote = OutboundClient::new(&server.url(), &server.egress()).unwrap();
    for path in ["silent", "dripping"] {
        let outcome =
            remote.send(remote.build_request(Method::GET, path).timeout(Duration::from_millis(300)), LIMIT).await;
        assert!(matches!(outcome, Err(OutboundError::Timeout)), "{path}: {outcome:?}");
    }
}

/// MISP saves a whole event before it sends its first byte.
#[tokio::test]
async fn the_idle_timeout_begins_with_the_body() {
    const PAUSE_MAX: Duration = Duration::from_millis(50);
    let working = || async { tokio::time::sleep(4 * PAUSE_MAX).await };
    let stalled = || async { Body::from_stream(futures::stream::pending::<Result<Bytes, Infallible>>()) };
    let server = TestServer::start(Router::new().route("/working", get(working)).route("/stalled", get(stalled)));
    let remote =
        OutboundClient { idle_timeout: PAUSE_MAX, ..OutboundClient::new(&server.url(), &server.egress()).unwrap() };
    assert!(remote.send(remote.build_request(Method::GET, "working"), LIMIT).await.is_ok());
    assert!(matches!(
        remote.send(remote.build_request(Method::GET, "stalled"), LIMIT).await,
        Err(OutboundError::Timeout)
    ));
}

#[tokio::test]
async fn a_server_is_known_by_its_certificate() {
    let header = |headers: HeaderMap| async move { Json(headers.contains_key(AUTHORIZATION)) };
    let server = TestServer::start(Router::new().route("/x", get(header)));
    let other = TestServer::start(Router::new());
    assert_eq!(call(&server.url(), &server.egress(), "x").await.unwrap().body, b"true");
    for ca in [other.egress().ca, None] {
        let outcome = call(&server.url(), &EgressSettings { ca, ..server.egress() }, "x").await;
        assert!(matches!(outcome, Err(OutboundError::Connection(_))), "{outcome:?}");
    }
    let missing = EgressSettings { ca: Some("/nowhere".into()), ..server.egress() };
    assert!(matches!(OutboundClient::new(&server.url(), &missing).map(drop), Err(OutboundError::Authority(_))));
}

/// Blocked addresses must be rejected before the proxy is contacted. Proxy and target are this test's listeners.
#[tokio::test]
async fn a_proxy_is_asked_for_allowed_addresses_only() {
    let proxy = TcpListener::bind("127.0.0.1:0").unwrap();
    let target = TcpListener::bind("127.0.0.1:0").unwrap();
    proxy.set_nonblocking(true).unwrap();
    let port = target.local_addr().unwrap().port();
    let egress =
        EgressSettings { proxy: Some(format!("http://{}", proxy.local_addr().unwrap())), ..EgressSettings::default() };
    for address in ["https://169.254.169.254", "https://[::1]"] {
        assert!(matches!(decision(address, &egress).await, Err(OutboundError::Blocked(_))), "{address}");
    }
    let outcome = call(&format!("https://localhost:{port}"), &egress, "x").await;
    assert!(matches!(outcome, Err(OutboundError::Blocked(_))), "{outcome:?}");
    assert_eq!(proxy.accept().map(drop).unwrap_err().kind(), ErrorKind::WouldBlock);

    let egress = EgressSettings { allow_list: AllowList(vec!["127.0.0.1/32".parse().unwrap()]), ..egress };
    let address = format!("https://127.0.0.1:{port}");
    let heard = async {
        let proxy = tokio::net::TcpListener::from_std(proxy).unwrap();
        let (mut stream, _) = proxy.accept().await.unwrap();
        let mut line = [0; 17];
        stream.read_exact(&mut line).await.unwrap();
        line
    };
    let (outcome, heard) = tokio::join!(call(&address, &egress, "x"), heard);
    assert!(outcome.is_err());
    assert_eq!(&heard, b"CONNECT 127.0.0.1");
    let invalid = OutboundClient::new(&address, &EgressSettings { proxy: Some("x".into()), ..egress });
    assert!(matches!(invalid, Err(OutboundError::Proxy(_))));
}

#[tokio::test]
async fn a_closed_server_admits_only_its_client_certificate() {
    let routes = || Router::new().route("/x", get(|| async { "members only" }));
    let server = TestServer::start_closed(routes());
    let other = TestServer::start_closed(routes());
    assert_eq!(call(&server.url(), &server.egress(), "x").await.unwrap().body, b"members only");

    let anonymous = EgressSettings { certificate: None, key: None, ..server.egress() };
    for egress in [anonymous, EgressSettings { ca: server.egress().ca, ..other.egress() }] {
        assert!(matches!(call(&server.url(), &egress, "x").await, Err(OutboundError::Connection(_))));
    }
    let with_key = |key| OutboundClient::new(&server.url(), &EgressSettings { key, ..server.egress() });
    assert!(matches!(with_key(None), Err(OutboundError::IncompleteIdentity)));
    assert!(matches!(with_key(other.egress().key), Err(OutboundError::Identity(..))));
}

#[tokio::test]
async fn a_body_that_may_be_cut_off_is_refused_unless_it_is_ignored() {
    let server = TestServer::start_abrupt().await;
    let remote = OutboundClient::new(&server.url(), &server.egress()).unwrap();
    assert_eq!(remote.send_ignoring_body(remote.build_get_request()).await.unwrap().status, Status::OK);
    let download = remote.send(remote.build_get_request(), LIMIT).await;
    assert!(
        matches!(&download, Err(OutboundError::Connection(cause)) if cause.contains("close_notify")),
        "{download:?}"
    );
}

/// Passes connections on to `server`, but closes those whose first TLS record does not fit into one packet. Counts these.
async fn start_old_middlebox(server: std::net::SocketAddr) -> (u16, Arc<std::sync::atomic::AtomicUsize>) {
    let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = socket.local_addr().unwrap().port();
    let rejected = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let counter = rejected.clone();
    cresset_tasks::spawn(async move {
        loop {
            let (mut client, _) = socket.accept().await.unwrap();
            let mut header = [0; 5];
            client.read_exact(&mut header).await.unwrap();
            if u16::from_be_bytes([header[3], header[4]]) > 1_200 {
                counter.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
                continue;
            }

            let mut upstream = tokio::net::TcpStream::connect(server).await.unwrap();
            tokio::io::AsyncWriteExt::write_all(&mut upstream, &header).await.unwrap();
            cresset_tasks::spawn(async move { tokio::io::copy_bidirectional(&mut client, &mut upstream).await });
        }
    });
    (port, rejected)
}

#[tokio::test]
async fn a_hybrid_group_comes_first_and_a_peer_that_rejects_a_large_hello_still_works() {
    let server = TestServer::start(Router::new().route("/", get(|| async { "served" })));
    let direct =
        TlsEndpoint::new("127.0.0.1", server.address.port(), &server.egress()).unwrap().connect().await.unwrap();
    assert_eq!(direct.get_ref().1.negotiated_key_exchange_group().unwrap().name(), rustls::NamedGroup::X25519MLKEM768);

    let (port, rejected) = start_old_middlebox(server.address).await;
    let client = OutboundClient::new(&format!("https://127.0.0.1:{port}"), &server.egress()).unwrap();
    assert_eq!(client.send(client.build_get_request(), LIMIT).await.unwrap().body, b"served");

    let endpoint = TlsEndpoint::new("127.0.0.1", port, &server.egress()).unwrap();
    for _ in 0..2 {
        endpoint.connect().await.unwrap();
    }
    assert_eq!(rejected.load(std::sync::atomic::Ordering::SeqCst), 2, "each remembers its fallback");
}
