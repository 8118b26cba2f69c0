//! Turns an accepted or dialled TCP stream into an authenticated session: TLS, then the hello's four frames.
//!
//! Order on the wire: dialer's body, listener's body, dialer's proof, listener's proof. The listener sends its proof only after
//! accepting the dialer, so both ends agree that the hello succeeded. With TLS 1.3 alone, a dialer would consider itself connected
//! before its certificate was verified.

use std::io;
use std::sync::Arc;

use cresset_protocol::ids::{HubId, SpkiDigest};
use cresset_protocol::limits::{CERTIFICATE_CHAIN_MAX, HELLO_FRAME_BYTES_MAX};
use cresset_protocol::signing::{MlDsa65PublicKey, MlDsa65Signature, SignatureVerifier};
use cresset_token::error::KeyStoreError;
use cresset_token::keystore::{KeyName, KeyStore};
use futures::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use futures_rustls::{LazyConfigAcceptor, StartHandshake, TlsConnector, TlsStream};
use parking_lot::RwLock;
use rustls::pki_types::ServerName;
use rustls::server::Acceptor;

use super::Identity;
use super::hello::{AuthenticatedPeer, EXPORTER_BYTES, EXPORTER_LABEL, Hello, HelloAgreed, HelloError, Role};
use super::membership::MembershipReader;
use super::tls::{ALPN, Clock, ShownCertificate, TlsConfigs, TlsError};
use super::verifier::CertificateRefused;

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
        Ok(Self { credentials: RwLock::new(Arc::new(credentials)), membership, clock, verifier })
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
    let length = u32::try_from(frame.len()).map_err(|_| io::ErrorKind::InvalidInput)?;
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
#[non_exhaustive]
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
        sender: std::net::IpAddr,
    },
    #[error("the handshake took too long")]
    TimedOut,
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        CertificateRefused::from_io_error(&error).map_or(Self::Io(error), Self::Certificate)
    }
}
