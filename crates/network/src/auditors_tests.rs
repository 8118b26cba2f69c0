//! An auditor at a hub's endpoint, and those who only claim to be one.

use std::fs::File;
use std::io::{Seek, Write};

use cresset_crypto::{EncryptionKeyPair, encryption_key_id, hpke_open};
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, Country};
use cresset_protocol::limits::{AUDIT_ARCHIVES_PER_HOUR_MAX, AUDIT_MESSAGE_BYTES_MAX};
use cresset_protocol::log::audit_fetch::{
    AUDIT_ALPN, AUDIT_EXPORTER_LABEL, ArchiveHead, AuditRefusal, AuditResponse, CHALLENGE_BYTES, ExportPosition,
    challenge_info,
};
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::membership::associate::{Associate, AssociateRole};
use futures::{AsyncReadExt, AsyncWriteExt};
use futures_rustls::TlsConnector;
use futures_rustls::client::TlsStream;
use rustls::ClientConfig;
use tokio::net::TcpStream;
use tokio_util::compat::{Compat, TokioAsyncReadCompatExt};

use super::*;

/// Larger than one chunk.
const ARCHIVE_BYTES: usize = 300_000;

/// Fills each archive with the requested roster version.
#[derive(Default)]
struct Archives {
    written: AtomicUsize,
}

impl AuditHandler for Archives {
    fn export(&self, _: &Associate, _: &str, position: &ExportPosition) -> Result<(ArchiveHead, File), AuditRefusal> {
        self.written.fetch_add(1, Ordering::SeqCst);
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&vec![position.roster.0 as u8; ARCHIVE_BYTES]).unwrap();
        file.rewind().unwrap();
        Ok((ArchiveHead { bytes: ARCHIVE_BYTES as u64, period: Period::default(), is_last: true }, file))
    }
}

/// A hub whose roster lists the auditors `court` and `other`, and the coordinator `office`.
struct AuditedHub {
    consortium: Consortium,
    address: SocketAddr,
    node: RunningNetwork,
    archives: Arc<Archives>,
    client: Arc<ClientConfig>,
    court: EncryptionKeyPair,
    other: EncryptionKeyPair,
    office: EncryptionKeyPair,
}

impl AuditedHub {
    async fn start() -> Self {
        let (mut consortium, addresses) = on_loopback(2);
        let [court, office, other] = [(); 3].map(|()| EncryptionKeyPair::generate().unwrap());
        let associate = |name: &str, role, key: &EncryptionKeyPair| Associate {
            name: name.to_owned(),
            role,
            jurisdiction: Country::parse("EU").unwrap(),
            encryption: key.public().clone(),
            vet_again: UnixSeconds(u64::MAX),
        };
        consortium.roster.associates = vec![
            associate("court", AssociateRole::Auditor, &court),
            associate("office", AssociateRole::Coordinator, &office),
            associate("other", AssociateRole::Auditor, &other),
        ];

        let node = start(&consortium, 0, vec![addresses[0]], consortium.membership());
        let archives = Arc::new(Archives::default());
        let (handle, handler) = (node.network.handle.clone(), archives.clone());
        let mut serving = Box::pin(async move { handle.serve_auditors(handler).await });
        assert!(futures::poll!(&mut serving).is_pending());
        cresset_tasks::spawn(serving);

        // The client has a member's certificate, which must not help it.
        let member = consortium.handshaker(1, consortium.membership()).credentials();
        let mut client = ClientConfig::clone(&member.configs.client);
        client.alpn_protocols = vec![AUDIT_ALPN.to_vec()];
        Self { consortium, address: addresses[0], node, archives, client: Arc::new(client), court, other, office }
    }

    fn remove_associate(&mut self, name: &str) {
        self.consortium.roster.associates.retain(|associate| associate.name != name);
        self.node.membership.send_replace(Arc::new(self.consortium.membership()));
    }

    /// Connects, and claims to hold `key`.
    async fn call(&self, key: &EncryptionKeyPair) -> std::io::Result<Call> {
        let socket = TcpStream::connect(self.address).await?;
        socket.set_nodelay(true)?;
        let connector = TlsConnector::from(self.client.clone());
        let mut call = Call(connector.connect("hub.invalid".try_into().unwrap(), socket.compat()).await?);
        call.send(encryption_key_id(key.public()).as_bytes()).await;
        Ok(call)
    }

    async fn fetch(&self, key: &EncryptionKeyPair) -> Result<Vec<u8>, AuditRefusal> {
        let mut call = self.call(key).await.unwrap();
        let sealed = call.read_challenge().await?;
        call.request(&call.open(key, &sealed).unwrap()).await
    }

    fn written(&self) -> usize {
        self.archives.written.load(Ordering::SeqCst)
    }
}

struct Call(TlsStream<Compat<TcpStream>>);

impl Call {
    async fn send(&mut self, bytes: &[u8]) {
        self.0.write_all(bytes).await.unwrap();
        self.0.flush().await.unwrap();
    }

    async fn read_response(&mut self) -> Result<AuditResponse, AuditRefusal> {
        let mut length = [0; 4];
        self.0.read_exact(&mut length).await.unwrap();
        let mut message = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut message).await.unwrap();
        match codec::decode(&message, AUDIT_MESSAGE_BYTES_MAX).unwrap() {
            AuditResponse::Refused(refusal) => Err(refusal),
            response => Ok(response),
        }
    }

    async fn read_challenge(&mut self) -> Result<Vec<u8>, AuditRefusal> {
        let AuditResponse::Challenge(sealed) = self.read_response().await? else { panic!("no challenge") };
        Ok(sealed)
    }

    fn open(&self, key: &EncryptionKeyPair, sealed: &[u8]) -> Option<Vec<u8>> {
        let exporter = self.0.get_ref().1.export_keying_material([0; CHALLENGE_BYTES], AUDIT_EXPORTER_LABEL, None);
        let info = challenge_info(&ConsortiumId([7; 32]), &exporter.unwrap());
        hpke_open(key, &info, &[], sealed).ok().map(|secret| secret.to_vec())
    }

    async fn request(&mut self, answer: &[u8]) -> Result<Vec<u8>, AuditRefusal> {
        let position = codec::encode(&ExportPosition { roster: RosterVersion(9), ..ExportPosition::default() });
        self.send(&[answer, &(position.len() as u32).to_be_bytes(), &position].concat()).await;

        let AuditResponse::Archive(head) = self.read_response().await? else { panic!("no archive") };
        let mut archive = Vec::new();
        self.0.read_to_end(&mut archive).await.unwrap();
        assert_eq!(archive.len() as u64, head.bytes);
        Ok(archive)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_an_auditor_of_the_newest_roster_is_served() {
    let mut hub = AuditedHub::start().await;
    assert_eq!(hub.fetch(&hub.court).await, Ok(vec![9; ARCHIVE_BYTES]));
    assert_eq!(hub.fetch(&hub.office).await, Err(AuditRefusal::NotListed));
    assert_eq!(hub.fetch(&EncryptionKeyPair::generate().unwrap()).await, Err(AuditRefusal::NotListed));

    // The removal also ends a fetch that has already been challenged.
    let mut begun = hub.call(&hub.court).await.unwrap();
    let sealed = begun.read_challenge().await.unwrap();
    hub.remove_associate("court");
    assert_eq!(begun.request(&begun.open(&hub.court, &sealed).unwrap()).await, Err(AuditRefusal::NotListed));
    assert_eq!(hub.fetch(&hub.court).await, Err(AuditRefusal::NotListed));

    hub.remove_associate("other");
    let error = hub.call(&hub.other).await.err().unwrap();
    assert!(error.to_string().contains("NoApplicationProtocol"), "{error}");
    assert_eq!(hub.written(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_answer_or_challenge_of_one_connection_is_useless_on_another() {
    let hub = AuditedHub::start().await;
    let mut first = hub.call(&hub.court).await.unwrap();
    let mut second = hub.call(&hub.court).await.unwrap();
    let sealed = first.read_challenge().await.unwrap();
    second.read_challenge().await.unwrap();

    assert_eq!(second.open(&hub.court, &sealed), None);
    assert_eq!(first.open(&hub.other, &sealed), None);
    let answer = first.open(&hub.court, &sealed).unwrap();
    assert_eq!(second.request(&answer).await, Err(AuditRefusal::WrongAnswer));
    assert_eq!(hub.written(), 0);
    assert!(first.request(&answer).await.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_auditor_over_a_limit_gets_nothing_and_holds_up_no_other() {
    let hub = AuditedHub::start().await;
    let mut call = hub.call(&hub.court).await.unwrap();
    let sealed = call.read_challenge().await.unwrap();
    let too_long = (AUDIT_MESSAGE_BYTES_MAX as u32 + 1).to_be_bytes();
    call.send(&[call.open(&hub.court, &sealed).unwrap().as_slice(), &too_long].concat()).await;
    assert!(call.0.read_exact(&mut [0]).await.is_err());
    assert_eq!(hub.written(), 0);

    // The budget refills while it is being spent.
    let budget = AUDIT_ARCHIVES_PER_HOUR_MAX as usize;
    while hub.fetch(&hub.court).await.is_ok() {
        assert!(hub.written() < 2 * budget);
    }
    assert!(hub.written() >= budget);
    assert!(hub.fetch(&hub.other).await.is_ok());
}
