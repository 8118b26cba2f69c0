//! What an officer sends to a hub and takes from it. A mock on loopback plays the hub.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use assert_cmd::Command;
use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::packet::{PacketPart, PartKind};
use cresset_protocol::membership::proposals::ProposalMessage;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::support::machines::Machines;

#[derive(Default)]
struct MockHub {
    response: ProposalMessage,
    checkpoint_times: Vec<(HubId, UnixSeconds)>,
    received: Vec<PartKind>,
}

/// Starts a hub that has the founding roster, and connects officer-3 to it.
fn connect(machines: &Machines) -> Arc<Mutex<MockHub>> {
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate = rcgen::CertificateParams::default().self_signed(&key).unwrap();
    fs::write(machines.consortium.path("hub.pem"), certificate.pem()).unwrap();
    fs::write(machines.consortium.path("hub.key"), "\u{feff}secret\r\n").unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::Pkcs8(key.serialize_der().into()));
    let config = Arc::new(config.unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let command = format!("connect https://{} --key-file ../hub.key --ca", listener.local_addr().unwrap());
    let hub = Arc::new(Mutex::new(MockHub::default()));
    hub.lock().unwrap().response.rosters =
        RosterFile::from_bytes(machines.last_packet().rosters().unwrap()).unwrap().rosters;
    let served = hub.clone();
    std::thread::spawn(move || {
        while let Ok((socket, _)) = listener.accept() {
            // The handshake fails when the officer does not trust the certificate.
            let _ = serve(StreamOwned::new(ServerConnection::new(config.clone()).unwrap(), socket), &served);
        }
    });
    assert!(machines.expect("officer-3", &format!("{command} exchange/root.pem"), 1).1.contains("peer certificate"));
    machines.expect("officer-3", &format!("{command} ../hub.pem"), 0);
    hub
}

fn serve(stream: StreamOwned<ServerConnection, TcpStream>, hub: &Mutex<MockHub>) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head)? > "\r\n".len() {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.ok_or(std::io::ErrorKind::UnexpectedEof)?.parse::<usize>().unwrap()];
    stream.read_exact(&mut body)?;
    let mut hub = hub.lock().unwrap();
    hub.received.extend(ProposalMessage::from_bytes(&body).unwrap().parts.iter().map(|part| part.kind));
    let response = hub.response.to_bytes_with_checkpoint_times(&hub.checkpoint_times);
    let mut stream = stream.into_inner();
    write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n", response.len())?;
    stream.write_all(&response)?;
    stream.flush()
}

#[test]
fn a_hub_neither_supplies_nor_learns_what_no_officer_has_signed_for() {
    let mut machines = Machines::founded();
    let hub = connect(&machines);
    machines.consortium.write_request(&machines.consortium.hub("AT", machines.now()), "AT.request");
    machines.expect("officer-3", "roster next --renew --out ../unsigned", 0);
    let part = |kind, name: &str| PacketPart { kind, bytes: fs::read(machines.consortium.path(name)).unwrap() };
    hub.lock().unwrap().response.parts =
        vec![part(PartKind::JOIN_REQUEST, "AT.request"), part(PartKind::PROPOSAL, "unsigned")];
    let shown = machines.run("officer-3", "continue");
    assert!(!shown.contains("at.hub.example") && !shown.contains("Version 1"), "{shown}");

    assert!(machines.run("officer-3", "continue ../AT.request --evidence ../plan.toml").contains("Not approved"));
    assert!(hub.lock().unwrap().received.is_empty());
    assert!(machines.run("officer-3", "continue").contains("Posted to"));
    assert_eq!(hub.lock().unwrap().received, [PartKind::DECISION, PartKind::JOIN_REQUEST]);
    assert_eq!(machines.next_reader, None);

    // When the hub fails, the packet goes by file.
    hub.lock().unwrap().response.rosters[0].body.pop();
    assert!(machines.run("officer-3", "continue").contains("its roster is refused"));
    assert_eq!(machines.next_reader.as_deref(), Some("officer-1"));
}

#[test]
fn a_hub_gets_a_policy_bundle_only_with_a_signature() {
    let mut machines = Machines::founded();
    let hub = connect(&machines);
    fs::write(machines.consortium.path("rule.cedar"), "// A draft.\n").unwrap();
    machines.expect("officer-3", "policy bundle ../rule.cedar --version 1 -o draft.bundle", 0);
    machines.expect("officer-3", "roster next --policy draft.bundle", 0);
    let mut decline = Command::new(env!("CARGO_BIN_EXE_cresset-pki"));
    decline.current_dir(machines.consortium.path("officer-3")).arg("continue").write_stdin("no\n").assert().success();
    assert!(hub.lock().unwrap().received.is_empty());

    machines.run("officer-3", "continue");
    assert!(hub.lock().unwrap().received.contains(&PartKind::POLICY));
}

#[test]
fn an_officer_is_warned_if_the_hub_to_recover_still_signs() {
    let mut machines = Machines::founded();
    let (member, _) = machines.join("AT");
    let hub = connect(&machines);
    machines.write_recovery(&member, "request", |_| {});

    for (age_seconds, expected) in [(600, "at.hub.example STILL SIGNED"), (7200, "note: the last signature")] {
        hub.lock().unwrap().checkpoint_times = vec![(member.body.hub, UnixSeconds(machines.now().0 - age_seconds))];
        let (_, shown) = machines.consortium.run_as("officer-3", "continue ../request", "yes\nno\n", 0);
        assert!(shown.split_once("Sign version").unwrap().0.contains(expected), "{shown}");
    }
}
