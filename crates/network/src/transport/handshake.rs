//! Turns an accepted or dialled TCP stream into an authenticated session: TLS, then the hello's four frames.
//!
//! Order on the wire: dialer's body, listener's body, dialer's proof, listener's proof. The listener sends its proof only after
//! accepting the dialer, so both ends agree that the hello succeeded. With TLS 1.3 alone, a dialer would consider itself
//! connected before its certificate was verified.
//!
//! Limits on concurrent handshakes: per direction, so that an inbound flood never stops us from dialling, and per
//! source, so that one sender cannot fill the inbound limit.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use cresset_protocol::ids::{HubId, SpkiDigest};
use cresset_protocol::limits::{
    CERTIFICATE_CHAIN_MAX, HANDSHAKES_CONCURRENT_MAX, HANDSHAKES_PER_SOURCE_MAX, HELLO_FRAME_BYTES_MAX,
};
use cresset_protocol::signing::{MlDsa65PublicKey, MlDsa65Signature, SignatureVerifier};
use cresset_token::error::KeyStoreError;
use cresset_token::keystore::{KeyName, KeyStore};
use futures::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use futures_rustls::{LazyConfigAcceptor, StartHandshake, TlsConnector, TlsStream};
use libp2p::Multiaddr;
use libp2p::core::multiaddr::Protocol;
use parking_lot::{Mutex, RwLock};
use rustls::AlertDescription;
use rustls::pki_types::ServerName;
use rustls::server::Acceptor;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::TlsIdentity;
use super::audit_door::{AuditDoor, AuditError};
use super::hello::{AuthenticatedPeer, EXPORTER_BYTES, EXPORTER_LABEL, Hello, HelloAgreed, HelloError, Role};
use super::membership::MembershipReader;
use super::tls::{ALPN, CertificateRefused, Clock, ShownCertificate, TlsConfigs, TlsError};

/// A byte stream that TLS can run over.
pub(crate) trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> Socket for S {}

pub(crate) type HandshakeResult<S> = Result<(AuthenticatedPeer, TlsStream<S>), HandshakeError>;

/// State shared by all handshakes.
pub(crate) struct Handshaker {
    credentials: RwLock<Arc<LocalCredentials>>,
    membership: MembershipReader,
    clock: Clock,
    verifier: Arc<dyn SignatureVerifier + Send + Sync>,
    pub(crate) audit_door: AuditDoor,
}

/// The identity that this hub presents. A handshake keeps the one that it began with.
pub(crate) struct LocalCredentials {
    pub(crate) configs: TlsConfigs,
    pub(crate) own_key: SpkiDigest,
    hub: HubId,
    keys: Arc<dyn KeyStore>,
    authentication_keys: Vec<(MlDsa65PublicKey, KeyName)>,
}

impl LocalCredentials {
    fn new(identity: &Identity, membership: MembershipReader, clock: Clock) -> Result<Self, TlsError> {
        let public = |name: &KeyName| match identity.keys.ml_dsa_65(name) {
            Ok(key) => Ok((key, name.clone())),
            Err(_) => Err(TlsError::NoKey(name.as_str().into())),
        };
        Ok(Self {
            own_key: identity.tls.spki_digest()?,
            configs: TlsConfigs::new(&identity.tls, membership, clock)?,
            hub: identity.hub,
            keys: identity.keys.clone(),
            authentication_keys: identity.authentication_keys.iter().map(public).collect::<Result<_, _>>()?,
        })
    }

    /// The name of the key that a peer expects; the first key if none matches, which the peer will refuse.
    fn select_authentication_key(&self, expected: Option<&MlDsa65PublicKey>) -> Option<KeyName> {
        let matching = self.authentication_keys.iter().find(|(public, _)| Some(public) == expected);
        matching.or(self.authentication_keys.first()).map(|(_, name)| name.clone())
    }

    async fn sign(&self, name: KeyName, message: Vec<u8>) -> Result<MlDsa65Signature, HandshakeError> {
        let keys = self.keys.clone();
        let signed = cresset_tasks::spawn_blocking(move || keys.sign_ml_dsa_65(&name, &message)).await;
        Ok(signed.map_err(|_| HandshakeError::Session)??)
    }
}

impl Handshaker {
    pub(crate) fn new(
        identity: &Identity,
        membership: MembershipReader,
        clock: Clock,
        verifier: Arc<dyn SignatureVerifier + Send + Sync>,
    ) -> Result<Self, TlsError> {
        let credentials = LocalCredentials::new(identity, membership.clone(), clock.clone())?;
        let audit_door = AuditDoor::new(membership.clone());
        Ok(Self { credentials: RwLock::new(Arc::new(credentials)), membership, clock, verifier, audit_door })
    }

    /// Presents another certificate or other keys from the next handshake on.
    pub(crate) fn set_identity(&self, identity: &Identity) -> Result<(), TlsError> {
        let credentials = LocalCredentials::new(identity, self.membership.clone(), self.clock.clone())?;
        *self.credentials.write() = Arc::new(credentials);
        Ok(())
    }

    pub(crate) fn credentials(&self) -> Arc<LocalCredentials> {
        self.credentials.read().clone()
    }

    /// Runs TLS and the hello as the dialer. The caller must apply a timeout, as for the listener's two steps.
    pub(crate) async fn handshake_as_dialer<S: Socket>(&self, stream: S) -> HandshakeResult<S> {
        // rustls requires a server name. It is neither sent (SNI is off) nor checked.
        let name = ServerName::try_from("hub.invalid").map_err(|_| HandshakeError::Session)?;
        let credentials = self.credentials();
        let tls = TlsConnector::from(credentials.configs.client.clone()).connect(name, stream).await?;
        self.authenticate_or_send_refusal(tls.into(), Role::Dialer, &credentials).await
    }

    /// Reads the ClientHello. Costs no cryptography.
    pub(crate) async fn read_client_hello<S: Socket>(&self, stream: S) -> Result<StartHandshake<S>, HandshakeError> {
        Ok(LazyConfigAcceptor::new(Acceptor::default(), stream).await?)
    }

    /// Runs the rest of TLS and the hello as the listener.
    pub(crate) async fn finish_handshake_as_listener<S: Socket>(
        &self,
        client: StartHandshake<S>,
    ) -> HandshakeResult<S> {
        let credentials = self.credentials();
        let tls = client.into_stream(credentials.configs.server.clone()).await?;
        self.authenticate_or_send_refusal(tls.into(), Role::Listener, &credentials).await
    }

    async fn authenticate_or_send_refusal<S: Socket>(
        &self,
        mut tls: TlsStream<S>,
        role: Role,
        own: &LocalCredentials,
    ) -> HandshakeResult<S> {
        let (peer, exporter) = validate_and_extract_tls_binding(&tls)?;
        let membership = self.membership.borrow().clone();
        let (hello, body) = Hello::start(membership, role, exporter, own.hub, own.own_key, peer);
        let outcome = self.exchange_hello_frames(&mut tls, role, hello, &body, own).await;

        // Best effort: tell the peer's operator the reason, and ignore write errors.
        if let Err(HandshakeError::Hello(reason)) = &outcome
            && !matches!(reason, HelloError::Refused { .. })
        {
            let _ = write_frame(&mut tls, &reason.refusal()).await;
            let _ = tls.close().await;
        }
        Ok((outcome?, tls))
    }

    /// Runs the hello, the exchange after TLS in which two hubs also authenticate each other with post-quantum
    /// keys. Each sends its claimed identity (`body`), and then its proof: a signature that is tied to this TLS
    /// session. Returns the peer once its proof is verified.
    async fn exchange_hello_frames<S: Socket>(
        &self,
        tls: &mut TlsStream<S>,
        role: Role,
        hello: Hello,
        body: &[u8],
        credentials: &LocalCredentials,
    ) -> Result<AuthenticatedPeer, HandshakeError> {
        // Bodies are small enough for any socket buffer, so sending first on both sides cannot deadlock.
        write_frame(tls, body).await?;
        let peer_body = read_frame(tls).await?;

        // Check the peer's claim against the member list. It is not proven yet.
        let agreed = hello.on_body(&peer_body, (self.clock)())?;

        // We may have several keys during a key change, so choose the one that the peer expects.
        let message = agreed.message_to_sign();
        let key =
            credentials.select_authentication_key(agreed.own_authentication_key()).ok_or(HandshakeError::Session)?;

        // The dialer goes first. The listener signs only for a verified peer, so its proof also means "accepted".
        match role {
            Role::Dialer => {
                let proof = HelloAgreed::proof(credentials.sign(key, message).await?);
                write_frame(tls, &proof).await?;

                let peer_proof = read_frame(tls).await?;
                Ok(agreed.on_proof(&peer_proof, &*self.verifier)?)
            }
            Role::Listener => {
                let peer_proof = read_frame(tls).await?;
                let peer = agreed.on_proof(&peer_proof, &*self.verifier)?;

                let proof = HelloAgreed::proof(credentials.sign(key, message).await?);
                write_frame(tls, &proof).await?;
                Ok(peer)
            }
        }
    }
}

/// Checks the ALPN and chain length, and returns the peer's certificate and the TLS exporter value.
fn validate_and_extract_tls_binding<S>(
    tls: &TlsStream<S>,
) -> Result<(ShownCertificate, [u8; EXPORTER_BYTES]), HandshakeError> {
    let (_, common) = tls.get_ref();
    if common.alpn_protocol() != Some(ALPN) {
        return Err(HandshakeError::Alpn);
    }

    let chain = common.peer_certificates().unwrap_or_default();
    if chain.len() > CERTIFICATE_CHAIN_MAX {
        return Err(HandshakeError::Session);
    }
    let certificate = ShownCertificate::read(chain.first().ok_or(HandshakeError::Session)?)?;

    let buffer = [0; EXPORTER_BYTES];
    let exporter = match tls {
        TlsStream::Client(stream) => stream.get_ref().1.export_keying_material(buffer, EXPORTER_LABEL, None),
        TlsStream::Server(stream) => stream.get_ref().1.export_keying_material(buffer, EXPORTER_LABEL, None),
    };
    Ok((certificate, exporter.map_err(|_| HandshakeError::Session)?))
}

/// Length as u32 big-endian, then that many bytes.
async fn write_frame<W: AsyncWrite + Unpin>(stream: &mut W, frame: &[u8]) -> io::Result<()> {
    let length = u32::try_from(frame.len()).map_err(|_| ErrorKind::InvalidInput)?;
    stream.write_all(&[&length.to_be_bytes(), frame].concat()).await?;
    stream.flush().await
}

async fn read_frame<R: AsyncRead + Unpin>(stream: &mut R) -> Result<Vec<u8>, HandshakeError> {
    let mut head = [0; 4];
    stream.read_exact(&mut head).await?;
    let length = u32::from_be_bytes(head) as usize;
    if length > HELLO_FRAME_BYTES_MAX {
        return Err(HandshakeError::FrameTooLarge { length });
    }

    let mut frame = vec![0; length];
    stream.read_exact(&mut frame).await?;
    Ok(frame)
}

/// Why a connection did not become a session.
#[derive(Debug, thiserror::Error)]
pub enum HandshakeError {
    /// TCP or TLS failed; the source says which alert or rule.
    #[error("the TLS handshake failed")]
    Io(#[source] io::Error),
    /// We refuse the peer's certificate.
    #[error("the peer's certificate is refused")]
    Certificate(#[source] CertificateRefused),
    /// The peer's certificate cannot be parsed after the TLS handshake.
    #[error("the peer's certificate is unusable")]
    Tls(#[from] TlsError),
    /// The peer did not choose our protocol.
    #[error("the peer does not speak `cresset/1`")]
    Alpn,
    /// The session lacks a certificate or an exporter.
    #[error("the TLS session is unusable")]
    Session,
    /// A hello frame beyond its limit.
    #[error("a hello frame of {length} bytes is too large")]
    FrameTooLarge {
        /// The announced length.
        length: usize,
    },
    #[error("hub authentication (hello) failed")]
    Hello(#[from] HelloError),
    /// Our key store failed to sign.
    #[error("the key store did not sign the hello")]
    KeyStore(#[from] KeyStoreError),
    /// Too many unfinished handshakes of one source.
    #[error("`{sender}` has too many unfinished handshakes")]
    TooMany {
        /// Address, or start of the IPv6 subnet.
        sender: IpAddr,
    },
    /// The connection was an auditor's, and has been passed on.
    #[error("the peer is an auditor")]
    Auditor,
    #[error("an auditor was not admitted")]
    AuditorRefused(#[from] AuditError),
    #[error("the handshake took too long")]
    TimedOut,
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        CertificateRefused::from_io_error(&error).map_or(Self::Io(error), Self::Certificate)
    }
}

/// This hub's identity on the wire.
#[derive(Clone)]
pub struct Identity {
    /// Our hub.
    pub hub: HubId,
    /// Certificate and TLS key.
    pub tls: TlsIdentity,
    /// The key store with the authentication keys.
    pub keys: Arc<dyn KeyStore>,
    /// Names of the hub's ML-DSA-65 authentication keys. The roster determines which is used.
    pub authentication_keys: Vec<KeyName>,
}

pub(crate) fn describe_io_error(error: &io::Error) -> String {
    let cause = match error.kind() {
        ErrorKind::ConnectionRefused => "connection refused (nothing listens there, or a firewall rejects it)",
        ErrorKind::TimedOut => "no response in time (the machine is down, or a firewall drops the packets)",
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => "no route to the host",
        ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe | ErrorKind::WriteZero => {
            "the other end closed the connection"
        }
        _ => return error.to_string(),
    };
    cause.to_owned()
}

pub(super) fn describe_handshake_error(error: &HandshakeError) -> String {
    match error {
        HandshakeError::Io(cause) => {
            let tls = cause.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
            match tls.and_then(describe_tls_error) {
                Some(description) => description.to_owned(),
                None => format!("{error}: {}", describe_io_error(cause)),
            }
        }
        HandshakeError::Hello(cause) => cause.to_string(),
        _ => match std::error::Error::source(error) {
            Some(cause) => format!("{error}: {cause}"),
            None => error.to_string(),
        },
    }
}

fn describe_tls_error(error: &rustls::Error) -> Option<&'static str> {
    match error {
        rustls::Error::AlertReceived(
            AlertDescription::CertificateUnknown
            | AlertDescription::BadCertificate
            | AlertDescription::CertificateExpired,
        ) => Some(
            "the peer refuses this hub's certificate (it is expired by the peer's clock, or not in the peer's roster)",
        ),
        rustls::Error::AlertReceived(AlertDescription::HandshakeFailure | AlertDescription::NoApplicationProtocol)
        | rustls::Error::InvalidMessage(_)
        | rustls::Error::PeerIncompatible(_) => {
            Some("the other end is not a hub (another service listens there, or a firewall inspects TLS)")
        }
        _ => None,
    }
}

/// Host bits of an IPv6 address, which the owner of a subnet can choose freely.
const SUBNET_BITS: u32 = 64;

#[derive(Clone)]
pub(crate) struct HandshakeSlots {
    inbound: Arc<Semaphore>,
    outbound: Arc<Semaphore>,
    sources: HandshakesPerSource,
}

/// Inbound connections that have not finished their handshake, by source.
#[derive(Clone, Default)]
struct HandshakesPerSource(Arc<Mutex<BTreeMap<IpAddr, usize>>>);

/// One inbound connection counted against its source until dropped.
pub(crate) struct HandshakeCountGuard {
    sources: HandshakesPerSource,
    source: Option<IpAddr>,
}

impl HandshakeSlots {
    pub(crate) fn new() -> Self {
        let new_pool = || Arc::new(Semaphore::new(HANDSHAKES_CONCURRENT_MAX));
        Self { inbound: new_pool(), outbound: new_pool(), sources: HandshakesPerSource::default() }
    }

    /// Waits for a free slot in its direction.
    pub(crate) async fn acquire(&self, role: Role) -> Result<OwnedSemaphorePermit, HandshakeError> {
        let slots = match role {
            Role::Dialer => &self.outbound,
            Role::Listener => &self.inbound,
        };
        slots.clone().acquire_owned().await.map_err(|_| HandshakeError::Session)
    }

    /// Counts an inbound connection. Loopback is exempt, or a local proxy would make all hubs one source.
    pub(crate) fn register_inbound_handshake(&self, from: &Multiaddr) -> Result<HandshakeCountGuard, HandshakeError> {
        let source = extract_source_ip(from).filter(|ip| !ip.is_loopback()).map(mask_ipv6_to_subnet);
        if let Some(source) = source {
            let mut counts = self.sources.0.lock();
            let count = counts.entry(source).or_default();
            if *count >= HANDSHAKES_PER_SOURCE_MAX {
                return Err(HandshakeError::TooMany { sender: source });
            }
            *count += 1;
        }
        Ok(HandshakeCountGuard { sources: self.sources.clone(), source })
    }
}

impl Drop for HandshakeCountGuard {
    fn drop(&mut self) {
        let Some(source) = self.source else { return };
        let mut counts = self.sources.0.lock();
        if let Some(count) = counts.get_mut(&source) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                counts.remove(&source);
            }
        }
    }
}

fn extract_source_ip(address: &Multiaddr) -> Option<IpAddr> {
    match address.iter().next()? {
        Protocol::Ip4(ip) => Some(ip.into()),
        Protocol::Ip6(ip) => Some(IpAddr::from(ip).to_canonical()),
        // Carried connections count as one source, so that they cannot crowd out direct ones.
        _ => Some(Ipv4Addr::UNSPECIFIED.into()),
    }
}

fn mask_ipv6_to_subnet(ip: IpAddr) -> IpAddr {
    match ip {
        IpAddr::V4(_) => ip,
        IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() >> SUBNET_BITS << SUBNET_BITS).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(
        places: &HandshakeSlots,
        from: impl Fn(usize) -> String,
    ) -> Result<Vec<HandshakeCountGuard>, HandshakeError> {
        (0..=HANDSHAKES_PER_SOURCE_MAX).map(|n| places.register_inbound_handshake(&from(n).parse().unwrap())).collect()
    }

    #[test]
    fn one_source_has_no_more_than_its_share_and_gets_it_back() {
        let places = HandshakeSlots::new();
        let full = |from: fn(usize) -> String| matches!(fill(&places, from), Err(HandshakeError::TooMany { .. }));
        // The counts of a failed attempt are dropped with it, so each line starts afresh.
        assert!(full(|n| format!("/ip4/192.0.2.1/tcp/{}", 1_000 + n)));
        assert!(full(|n| format!("/ip4/192.0.2.1/tcp/{}", 1_000 + n)));
        assert!(full(|n| format!("/ip6/2001:db8::{n:x}/tcp/1")), "a subnet is one source");
        assert!(full(|n| format!("/ip6/::ffff:192.0.2.1/tcp/{}", 1_000 + n)));
        assert!(!full(|n| format!("/ip4/192.0.2.{n}/tcp/1")));
        assert!(!full(|n| format!("/ip4/127.0.0.1/tcp/{}", 1_000 + n)));
        assert!(places.sources.0.lock().is_empty());
    }

    #[tokio::test]
    async fn a_flood_from_outside_leaves_every_place_for_dialling() {
        let places = HandshakeSlots::new();
        let mut taken = Vec::new();
        for _ in 0..HANDSHAKES_CONCURRENT_MAX {
            taken.push(places.acquire(Role::Listener).await.unwrap());
        }
        assert_eq!(places.inbound.available_permits(), 0);
        assert_eq!(places.outbound.available_permits(), HANDSHAKES_CONCURRENT_MAX);
        assert!(places.acquire(Role::Dialer).await.is_ok());
    }
}
