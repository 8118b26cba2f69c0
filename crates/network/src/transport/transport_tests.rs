//! Handshakes over real TLS: in memory, and against OpenSSL over loopback TCP.

use std::process::{Command, Stdio};

use cresset_pinning::key_exchange::GROUP_CODE;
use cresset_protocol::ids::{RosterVersion, UnixSeconds};
use cresset_protocol::limits::HELLO_FRAME_BYTES_MAX;
use cresset_protocol::membership::root_handover::CaCertificates;
use cresset_protocol::membership::roster::HubStatus;
use futures::{AsyncWriteExt, FutureExt};
use futures_rustls::{TlsConnector, TlsStream};
use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, IsCa, KeyUsagePurpose, date_time_ymd};
use rustls::ClientConfig;
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::{self, kx_group};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::io::{DuplexStream, duplex};
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt};

use super::fixture::{Consortium, NOW, hub_params, name};
use super::tls::{PeerVerifier, TokenKey};
use super::*;

type Wire = Compat<DuplexStream>;
type Outcome = Result<(AuthenticatedPeer, TlsStream<Wire>), HandshakeError>;

fn wire() -> (Wire, Wire) {
    let (a, b) = duplex(64 << 10);
    (a.compat(), b.compat())
}

async fn meet(dialer: &Handshaker, listener: &Handshaker) -> (Outcome, Outcome) {
    let (a, b) = wire();
    tokio::join!(dialer.run(a, Role::Dialer), listener.run(b, Role::Listener))
}

impl Handshaker {
    async fn run<S>(&self, stream: S, role: Role) -> Result<(AuthenticatedPeer, TlsStream<S>), HandshakeError>
    where
        S: futures::AsyncRead + futures::AsyncWrite + Unpin + Send,
    {
        match role {
            Role::Dialer => self.handshake_as_dialer(stream).await,
            Role::Listener => self.finish_handshake_as_listener(self.read_client_hello(stream).await?).await,
        }
    }
}

fn group_of(tls: &TlsStream<Wire>) -> u16 {
    tls.get_ref().1.negotiated_key_exchange_group().unwrap().name().into()
}

/// The whole chain of causes, as an operator would read it.
fn words(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text = format!("{text}: {cause}");
        source = cause.source();
    }
    text
}

fn refused(outcome: Outcome) -> String {
    match outcome {
        Ok((peer, _)) => panic!("accepted {peer:?}"),
        Err(error) => words(&error),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn two_hubs_authenticate_over_the_hybrid_group() {
    let consortium = Consortium::found(2);
    let dialer = consortium.handshaker(0, consortium.membership());
    let listener = consortium.handshaker(1, consortium.membership());
    let (a, b) = meet(&dialer, &listener).await;
    let (peer_of_a, tls_a) = a.unwrap();
    let (peer_of_b, tls_b) = b.unwrap();
    assert_eq!((peer_of_a.hub, peer_of_b.hub), (consortium.hubs[1].id, consortium.hubs[0].id));
    assert!(!peer_of_a.limited && !peer_of_b.limited);
    assert_eq!((group_of(&tls_a), group_of(&tls_b)), (GROUP_CODE, GROUP_CODE));
    assert_eq!(GROUP_CODE, 0x11ed);
    let cipher = tls_a.get_ref().1.negotiated_cipher_suite().unwrap().suite();
    assert_eq!(cipher, rustls::CipherSuite::TLS13_AES_256_GCM_SHA384);
}

/// A member with valid keys and certificate whose TLS offers other groups.
async fn dial_with_groups(groups: Vec<&'static dyn rustls::crypto::SupportedKxGroup>) -> String {
    let consortium = Consortium::found(2);
    let listener = consortium.handshaker(1, consortium.membership());
    let identity = consortium.identity(0);
    let key = CertifiedKey::new(identity.tls.chain, Arc::new(TokenKey { keys: identity.tls.keys, name: name("tls") }));
    let provider = CryptoProvider { kx_groups: groups, ..aws_lc_rs::default_provider() };
    let (_sender, reader) = consortium.reader();
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(PeerVerifier::new(reader))
        .with_client_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    config.alpn_protocols = vec![ALPN.to_vec()];
    let (a, b) = wire();
    let dialling = TlsConnector::from(Arc::new(config)).connect(ServerName::try_from("hub.invalid").unwrap(), a);
    let (dialled, listened) = tokio::join!(dialling, listener.run(b, Role::Listener));
    // The dialer reads the listener's alert, or finds the connection closed.
    let error = dialled.unwrap_err();
    assert!(matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof), "{error:?}");
    refused(listened)
}

#[tokio::test(flavor = "multi_thread")]
async fn classical_and_other_hybrid_groups_are_refused() {
    for groups in [
        vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1],
        vec![kx_group::X25519MLKEM768],
        vec![kx_group::MLKEM1024],
    ] {
        let text = dial_with_groups(groups).await;
        assert!(text.contains("NoKxGroupsInCommon"), "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn openssl_cannot_complete_a_handshake() {
    if Command::new("openssl").arg("version").stdout(Stdio::null()).status().is_err() {
        return cresset_test_support::report_skip_or_panic("openssl", "the program `openssl`");
    }
    let consortium = Consortium::found(2);
    let listener = consortium.handshaker(1, consortium.membership());
    let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap().to_string();
    for version in ["-tls1_3", "-tls1_2"] {
        let address = address.clone();
        let client = cresset_tasks::spawn_blocking(move || {
            let arguments = ["s_client", "-connect", &address, version, "-alpn", "cresset/1"];
            Command::new("openssl").args(arguments).stdin(Stdio::null()).output().unwrap()
        });
        let (stream, _) = socket.accept().await.unwrap();
        assert!(matches!(listener.run(stream.compat(), Role::Listener).await, Err(HandshakeError::Io(_))), "{version}");
        let output = client.await.unwrap();
        assert!(!output.status.success(), "{version}");
        assert!(String::from_utf8_lossy(&output.stdout).contains("(NONE)"), "{version}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_that_the_roster_does_not_list_is_refused() {
    let mut consortium = Consortium::found(3);
    let stranger = consortium.handshaker(2, consortium.membership());
    consortium.roster.hubs.truncate(2);
    let listener = consortium.handshaker(1, consortium.membership());
    let (_, listened) = meet(&stranger, &listener).await;
    assert!(refused(listened).contains("not in the roster"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_removed_hub_is_refused_on_both_sides() {
    let mut consortium = Consortium::found(2);
    let removed = consortium.handshaker(0, consortium.membership());
    consortium.roster.hubs[0].status = HubStatus::Removed;
    let member = consortium.handshaker(1, consortium.membership());
    let (_, listened) = meet(&removed, &member).await;
    assert!(refused(listened).contains("removed"));
    let (dialled, _) = meet(&member, &removed).await;
    assert!(refused(dialled).contains("removed"));
}

#[tokio::test(flavor = "multi_thread")]
async fn every_departure_from_the_certificate_profile_is_refused() {
    type Spoil = fn(&mut CertificateParams);
    let cases: [(Spoil, &str); 8] = [
        (|p| p.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained), "is a CA certificate"),
        (
            |p| p.subject_alt_names = CertificateParams::new(vec!["other.example".into()]).unwrap().subject_alt_names,
            "domain",
        ),
        (|p| p.subject_alt_names.extend(p.subject_alt_names.clone()), "domain"),
        (|p| p.not_after = date_time_ymd(2026, 2, 1), "expired or not yet valid"),
        (|p| p.not_before = date_time_ymd(2027, 12, 1), "expired or not yet valid"),
        (|p| drop(p.extended_key_usages.pop()), "extended key usage"),
        (|p| p.extended_key_usages.push(ExtendedKeyUsagePurpose::CodeSigning), "extended key usage"),
        (|p| p.key_usages.push(KeyUsagePurpose::KeyCertSign), "key usage"),
    ];
    for (spoil, expected) in cases {
        let mut consortium = Consortium::found(2);
        let mut params = hub_params("hub-0.example");
        spoil(&mut params);
        let point = consortium.hubs[0].keys.p384(&name("tls")).unwrap();
        consortium.hubs[0].chain[0] = consortium.issue(&params, point.as_bytes());
        let dialer = consortium.handshaker(0, consortium.membership());
        let listener = consortium.handshaker(1, consortium.membership());
        let (_, listened) = meet(&dialer, &listener).await;
        let text = refused(listened);
        assert!(text.contains(expected), "`{expected}` not in `{text}`");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chain_to_another_root_or_without_its_issuer_is_refused() {
    let mut consortium = Consortium::found(2);
    let rogue = Consortium::found(1);
    let listener = consortium.handshaker(1, consortium.membership());
    let point = consortium.hubs[0].keys.p384(&name("tls")).unwrap();
    let forged = vec![rogue.issue(&hub_params("hub-0.example"), point.as_bytes()), rogue.issuing.clone()];
    let alone = vec![consortium.hubs[0].chain[0].clone()];
    let surplus: Vec<CertificateDer<'static>> =
        consortium.hubs[0].chain.iter().cloned().chain((0..4).map(|_| consortium.issuing.clone())).collect();
    for (chain, expected) in [(forged, "root"), (alone, "root"), (surplus, "too long")] {
        consortium.hubs[0].chain = chain;
        let dialer = consortium.handshaker(0, consortium.membership());
        let (_, listened) = meet(&dialer, &listener).await;
        let text = refused(listened);
        assert!(text.contains(expected), "`{expected}` not in `{text}`");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_authentication_key_is_refused_and_the_dialer_learns_why() {
    let mut consortium = Consortium::found(2);
    let dialer = consortium.handshaker(0, consortium.membership());
    // The TLS key was stolen, the authentication key was not.
    consortium.roster.hubs[0].authentication_key = consortium.roster.hubs[1].authentication_key.clone();
    let listener = consortium.handshaker(1, consortium.membership());
    let (dialled, listened) = meet(&dialer, &listener).await;
    assert!(refused(listened).contains("does not verify"));
    assert!(refused(dialled).contains("the peer rejected the connection: our keys do not match its roster"));
}

/// A peer with an older roster authenticates with that roster's key; with equal rosters only the newest key is valid.
#[tokio::test(flavor = "multi_thread")]
async fn hubs_meet_while_an_authentication_key_changes() {
    let mut consortium = Consortium::found(2);
    let before = consortium.roster.clone();
    let next = consortium.hubs[0].keys.generate_ml_dsa_65(&name("auth-2")).unwrap();
    consortium.roster.version.0 += 1;
    consortium.roster.hubs[0].authentication_key = next.clone();
    let old = || consortium.membership_of(&before, cresset_protocol::ids::ConsortiumId([7; 32]));
    let new = || consortium.membership().with_former_keys([&before, &consortium.roster]);
    let former = before.hubs[0].authentication_key.clone();
    for (changing, other, key, limited) in
        [(new(), old(), &former, true), (old(), new(), &former, true), (new(), new(), &next, false)]
    {
        let dialer = consortium.handshaker(0, changing);
        let listener = consortium.handshaker(1, other);
        let (a, b) = meet(&dialer, &listener).await;
        let a = a.unwrap().0;
        let b = b.unwrap().0;
        assert_eq!((&b.authentication_key, a.limited, b.limited), (key, limited, limited));
        let newest = new();
        assert!(b.roster == RosterRelation::PeerAhead || b.stands(&newest));
        // A full session becomes invalid when its key is replaced.
        assert!(!AuthenticatedPeer { limited: false, authentication_key: former.clone(), ..b }.stands(&newest));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn another_certificate_and_key_are_shown_from_the_next_handshake_on() {
    let mut consortium = Consortium::found(2);
    let point = consortium.hubs[0].keys.generate_p384(&name("tls-2")).unwrap();
    let leaf = consortium.issue(&hub_params("hub-0.example"), point.as_bytes());
    let shown = ShownCertificate::read(&leaf).unwrap();
    consortium.roster.hubs[0].tls_keys.push(shown.key);
    let dialer = consortium.handshaker(0, consortium.membership());
    let listener = consortium.handshaker(1, consortium.membership());
    assert_eq!(meet(&dialer, &listener).await.1.unwrap().0.key, consortium.hubs[0].key);
    let mut identity = consortium.identity(0);
    identity.tls.chain[0] = leaf;
    assert!(matches!(dialer.set_identity(&identity), Err(TlsError::KeyMismatch)));
    identity.tls.key = name("tls-2");
    dialer.set_identity(&identity).unwrap();
    let peer = meet(&dialer, &listener).await.1.unwrap().0;
    assert_eq!((peer.key, peer.certificate), (shown.key, shown.serial));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_certificate_gives_rosters_only_until_the_next_one() {
    let mut consortium = Consortium::found(2);
    let version = consortium.roster.version;
    let serial = ShownCertificate::read(&consortium.hubs[0].chain[0]).unwrap().serial;
    let revocations = Arc::new(Revocations::new([(serial, version)]));
    let dialer = consortium.handshaker(0, consortium.membership());
    let session = meet(&dialer, &consortium.handshaker(1, consortium.membership())).await.1.unwrap().0;
    let warned = consortium.membership().with_revocations(revocations.clone());
    assert!(!session.stands(&warned));
    let limited = meet(&dialer, &consortium.handshaker(1, warned.clone())).await.1.unwrap().0;
    assert!(limited.limited && limited.stands(&warned));
    assert!(!limited.stands(&consortium.membership()), "a full one takes its place");
    assert!(revocations.refused(version).contains(&consortium.hubs[0].id));

    consortium.roster.version.0 += 1;
    let dialer = consortium.handshaker(0, consortium.membership());
    let overruled = consortium.membership().with_revocations(revocations.clone());
    assert!(meet(&dialer, &consortium.handshaker(1, overruled)).await.1.is_ok());
    assert!(revocations.refused(consortium.roster.version).is_empty());
}

#[test]
fn every_departure_from_the_profile_of_revocation_lists_is_refused() {
    let consortium = Consortium::found(1);
    let other = Consortium::found(0);
    let serial = rcgen::SerialNumber::from(77);
    let entry = rcgen::RevokedCertParams {
        serial_number: serial,
        revocation_time: date_time_ymd(2026, 12, 1),
        reason_code: None,
        invalidity_date: None,
    };
    let good = rcgen::CertificateRevocationListParams {
        this_update: date_time_ymd(2027, 1, 1),
        next_update: date_time_ymd(2027, 1, 8),
        crl_number: rcgen::SerialNumber::from(9),
        issuing_distribution_point: None,
        revoked_certs: vec![entry],
        key_identifier_method: rcgen::KeyIdMethod::Sha256,
    };
    let read = |der: &[u8]| RevocationList::read(der, &consortium.issuing, SIGNATURES, NOW);
    let der = consortium.revocation_list(&good);
    let list = read(&der).unwrap();
    assert_eq!(list.entries[0].0, Serial::new(&[77]));
    let later = rcgen::CertificateRevocationListParams { crl_number: rcgen::SerialNumber::from(300), ..good.clone() };
    assert!(read(&consortium.revocation_list(&later)).unwrap().follows(&list));

    assert_eq!(read(&der[..der.len() - 1]), Err(ListError::Encoding));
    let mut changed = der.clone();
    let at = der.windows(2).position(|window| window == [1, 77]).unwrap();
    changed[at + 1] = 78;
    assert_eq!(read(&changed), Err(ListError::Signature));
    assert_eq!(read(&other.revocation_list(&good)), Err(ListError::Signature));
    let future = rcgen::CertificateRevocationListParams {
        this_update: date_time_ymd(2027, 12, 1),
        next_update: date_time_ymd(2027, 12, 8),
        ..good.clone()
    };
    assert_eq!(read(&consortium.revocation_list(&future)), Err(ListError::FromTheFuture));
    let distribution_point = rcgen::CrlDistributionPoint { uris: vec!["http://crl.example".into()] };
    let partial = rcgen::CertificateRevocationListParams {
        issuing_distribution_point: Some(rcgen::CrlIssuingDistributionPoint { distribution_point, scope: None }),
        ..good
    };
    assert_eq!(read(&consortium.revocation_list(&partial)), Err(ListError::Partial));
}

#[tokio::test(flavor = "multi_thread")]
async fn another_consortium_is_refused() {
    let consortium = Consortium::found(2);
    let elsewhere = consortium.membership_of(&consortium.roster, cresset_protocol::ids::ConsortiumId([8; 32]));
    let dialer = consortium.handshaker(0, elsewhere);
    let listener = consortium.handshaker(1, consortium.membership());
    let (dialled, listened) = meet(&dialer, &listener).await;
    assert!(refused(listened).contains("consortium"));
    assert!(refused(dialled).contains("consortium"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_roster_gives_a_limited_session_on_both_sides() {
    let mut consortium = Consortium::found(2);
    let stale = consortium.handshaker(0, consortium.membership());
    consortium.roster.version = RosterVersion(6);
    let current = consortium.handshaker(1, consortium.membership());
    let (a, b) = meet(&stale, &current).await;
    let a = a.unwrap().0;
    let b = b.unwrap().0;
    assert_eq!((a.roster, a.limited), (RosterRelation::PeerAhead, true));
    assert_eq!((b.roster, b.limited), (RosterRelation::PeerBehind, true));
}

/// A silent connection holds no handshake slot and is dropped well before the handshake timeout.
#[tokio::test(flavor = "multi_thread")]
async fn a_silent_connection_takes_no_place_and_ends_soon() {
    let consortium = Consortium::found(2);
    let listener = consortium.handshaker(1, consortium.membership());
    let places = handshake::HandshakeSlots::new();
    let endpoint = ConnectedPoint::Listener {
        local_addr: "/ip4/192.0.2.1/tcp/1".parse().unwrap(),
        send_back_addr: "/ip4/192.0.2.2/tcp/2".parse().unwrap(),
    };
    let (_silent, stream) = wire();
    // Two timers of one runtime fire in order, however late.
    let before_the_limit = Duration::from_secs(HANDSHAKE_SECONDS_MAX - 1);
    let stream = IdleTimeout::new(stream, IDLE_TIMEOUT);
    let outcome = tokio::time::timeout(before_the_limit, authenticate(&listener, &places, stream, &endpoint)).await;
    assert!(matches!(outcome, Ok(Err(HandshakeError::TimedOut))));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_oversized_hello_frame_is_refused_before_it_is_read() {
    let consortium = Consortium::found(2);
    let dialer = consortium.handshaker(0, consortium.membership());
    let listener = consortium.handshaker(1, consortium.membership());
    let (a, b) = wire();
    let dialling = async {
        let name = ServerName::try_from("hub.invalid").unwrap();
        let mut tls = TlsConnector::from(dialer.credentials().configs.client.clone()).connect(name, a).await.unwrap();
        let _ = tls.write_all(&(HELLO_FRAME_BYTES_MAX as u32 + 1).to_be_bytes()).await;
        let _ = tls.flush().await;
        tls
    };
    let (_tls, listened) = tokio::join!(dialling, listener.run(b, Role::Listener));
    assert!(matches!(listened, Err(HandshakeError::FrameTooLarge { length }) if length == HELLO_FRAME_BYTES_MAX + 1));
}

#[test]
fn an_identity_whose_certificate_is_for_another_key_is_refused_at_start() {
    let consortium = Consortium::found(2);
    let mut identity = consortium.identity(0).tls;
    identity.chain = consortium.hubs[1].chain.clone();
    let (_sender, reader) = consortium.reader();
    let built = tls::TlsConfigs::new(&identity, reader.clone(), Arc::new(|| NOW));
    assert!(matches!(built, Err(TlsError::KeyMismatch)));
    identity.chain.clear();
    assert!(matches!(tls::TlsConfigs::new(&identity, reader, Arc::new(|| NOW)), Err(TlsError::NoCertificate)));
}

#[test]
fn a_peer_id_is_the_multihash_of_the_key() {
    let key = cresset_protocol::ids::SpkiDigest([5; 32]);
    let peer = peer_id(&key);
    assert_eq!(peer.to_bytes(), [&[0x12, 0x20][..], &[5; 32]].concat());
}

#[test]
fn a_root_that_the_roster_does_not_name_is_refused() {
    let consortium = Consortium::found(1);
    let other = Consortium::found(0);
    let digest = cresset_protocol::ids::RosterDigest([0; 32]);
    let built = Membership::new(cresset_protocol::ids::ConsortiumId([7; 32]), digest, &consortium.roster, &other.root);
    assert!(matches!(built, Err(MembershipError::WrongRoot)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replaced_root_is_trusted_only_during_the_overlap() {
    let mut consortium = Consortium::found(2);
    let outdated = consortium.handshaker(0, consortium.membership());
    let old = CaCertificates { root: consortium.root.to_vec(), issuing: consortium.issuing.to_vec() };
    consortium.replace_root();
    // Hub 1 has renewed its certificate since the replacement, and hub 0 has not.
    consortium.hubs[1].chain[1] = consortium.issuing.clone();
    let updated = |hub: usize, overlap_left: u64, is_issuer_certified: bool| {
        let mut membership = consortium.membership();
        if is_issuer_certified {
            membership.trust.add_intermediate(&consortium.issuing);
        }
        membership.trust.add_replaced_root(&old, UnixSeconds(NOW.0 + overlap_left)).unwrap();
        consortium.handshaker(hub, membership)
    };
    let connected = |(dialer, listener): (Outcome, Outcome)| dialer.is_ok() && listener.is_ok();
    assert!(connected(meet(&outdated, &updated(1, 1, true)).await));
    assert!(connected(meet(&updated(1, 1, true), &outdated).await));
    assert!(connected(meet(&updated(0, 0, true), &updated(1, 0, true)).await));
    // An issuing key that only the old root has certified.
    assert!(connected(meet(&updated(1, 1, false), &updated(0, 1, false)).await));
    let (dialer, _) = meet(&updated(1, 0, false), &updated(0, 0, false)).await;
    assert!(refused(dialer).contains("does not chain"));
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_hybrid_group_is_offered_and_no_session_is_resumed_or_logged() {
    let consortium = Consortium::found(2);
    let dialer = consortium.handshaker(0, consortium.membership());
    let listener = consortium.handshaker(1, consortium.membership());
    let client = dialer.credentials().configs.client.clone();
    let server = listener.credentials().configs.server.clone();

    let offered: Vec<u16> = client.crypto_provider().kx_groups.iter().map(|group| group.name().into()).collect();
    assert_eq!(offered, [GROUP_CODE]);
    assert_eq!((client.enable_early_data, server.max_early_data_size, server.send_tls13_tickets), (false, 0, 0));
    assert_eq!(format!("{:?} {:?}", client.key_log, server.key_log), "NoKeyLog NoKeyLog");

    for _ in 0..2 {
        let (dialled, _listened) = meet(&dialer, &listener).await;
        let (_, tls) = dialled.unwrap();
        assert_eq!(tls.get_ref().1.handshake_kind(), Some(rustls::HandshakeKind::Full));
    }
}

#[tokio::test]
async fn frames_wait_for_each_other_and_the_last_one_is_sent() {
    let mut stream = CoalescingStream::new(Vec::new(), 16);
    for frame in [b"one", b"two"] {
        stream.write_all(frame).await.unwrap();
        assert!(stream.flush().now_or_never().is_none());
    }
    assert!(stream.stream.get_ref().is_empty());
    stream.write_all(b"three").await.unwrap();
    stream.flush().await.unwrap();
    assert_eq!(stream.stream.get_ref(), b"onetwothree");
}
