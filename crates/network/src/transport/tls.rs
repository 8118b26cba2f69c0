//! The TLS between hubs: version 1.3, group SecP384r1MLKEM1024, AES-256-GCM-SHA384, client certificates; nothing else.
//!
//! Deliberately absent: resumption, tickets, early data, SNI, key logs, any second group or cipher.

use std::fmt;
use std::sync::Arc;

use cresset_protocol::ids::{SpkiDigest, UnixSeconds};
use cresset_protocol::limits::CERTIFICATE_CHAIN_MAX;
use cresset_protocol::log::audit_fetch::AUDIT_ALPN;
use cresset_protocol::membership::digest::p384_spki;
use cresset_token::csr::p384_signature_der;
use cresset_token::keystore::{KeyName, KeyStore};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::aws_lc_rs::{cipher_suite, default_provider};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ClientHello, NoClientAuth, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::{CertifiedKey, Signer, SigningKey};
use rustls::time_provider::TimeProvider;
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, OtherError, PeerIncompatible,
    ServerConfig, SignatureAlgorithm, SignatureScheme, version,
};
use webpki::{EndEntityCert, KeyUsage};
use x509_cert::ext::pkix::SubjectAltName;

use super::membership::{Member, Membership, MembershipReader, Serial, sha256};
use super::profile::{CertificateProfile, ProfileError, has_only_dns_name};

/// Fixes the protocol and its version in the TLS handshake, so that nothing is negotiated inside or around it.
pub const ALPN: &[u8] = b"cresset/1";

/// Where the transport gets the time from.
pub type Clock = Arc<dyn Fn() -> UnixSeconds + Send + Sync>;

/// A hub's TLS identity: certificate chain, leaf first and without the root, and the token key behind the leaf.
#[derive(Clone)]
pub struct TlsIdentity {
    pub chain: Vec<CertificateDer<'static>>,
    pub keys: Arc<dyn KeyStore>,
    /// Name of the key in the store.
    pub key: KeyName,
}

impl TlsIdentity {
    /// SHA-256 of the leaf's SubjectPublicKeyInfo; names the peer.
    ///
    /// # Errors
    /// [`TlsError::NoCertificate`] or [`TlsError::BadCertificate`].
    pub fn spki_digest(&self) -> Result<SpkiDigest, TlsError> {
        spki_digest(self.chain.first().ok_or(TlsError::NoCertificate)?)
    }
}

/// SHA-256 of a certificate's SubjectPublicKeyInfo in DER.
///
/// # Errors
/// [`TlsError::BadCertificate`] if it does not parse.
pub fn spki_digest(certificate: &CertificateDer<'_>) -> Result<SpkiDigest, TlsError> {
    Ok(ShownCertificate::read(certificate)?.key)
}

/// The fields that identify the certificate a peer presented.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShownCertificate {
    /// SHA-256 of its SubjectPublicKeyInfo.
    pub key: SpkiDigest,
    /// Its serial number.
    pub serial: Serial,
}

impl ShownCertificate {
    /// Reads a certificate.
    ///
    /// # Errors
    /// [`TlsError::BadCertificate`] if it does not parse.
    pub fn read(certificate: &CertificateDer<'_>) -> Result<Self, TlsError> {
        let parsed = EndEntityCert::try_from(certificate).map_err(|_| TlsError::BadCertificate)?;
        Ok(Self { key: SpkiDigest(sha256(&parsed.subject_public_key_info())), serial: Serial::new(parsed.serial()) })
    }
}

#[derive(Clone)]
pub(crate) struct TlsConfigs {
    pub(crate) client: Arc<ClientConfig>,
    pub(crate) server: Arc<ServerConfig>,
    /// Asks for no certificate: an auditor has only an encryption key, and answers a challenge instead.
    pub(crate) for_auditors: Arc<ServerConfig>,
}

impl TlsConfigs {
    /// Builds the TLS configurations for connections between hubs. A hub both dials and accepts, so it needs one as
    /// client and one as server. Both allow only TLS 1.3, and require a certificate whose key is in the roster, the
    /// consortium's signed member list.
    pub(crate) fn new(identity: &TlsIdentity, membership: MembershipReader, clock: Clock) -> Result<Self, TlsError> {
        // A key that does not match our certificate would otherwise show up as an obscure error at the peer.
        check_key_matches(identity)?;

        // Both sides share these parts. The private key stays in its key store (token), which signs for us.
        let provider = Arc::new(build_crypto_provider());
        let time: Arc<dyn TimeProvider> = Arc::new(ClockTime(clock.clone()));
        let key = TokenKey { keys: identity.keys.clone(), name: identity.key.clone() };
        let resolver =
            Arc::new(CertificateResolver { chain: identity.chain.clone(), key, membership: membership.clone(), clock });
        let verifier = PeerVerifier::new(membership);

        // Peers are verified against the roster instead of a host name, which needs the `dangerous` API.
        let mut client = ClientConfig::builder_with_details(provider.clone(), time.clone())
            .with_protocol_versions(&[&version::TLS13])?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone())
            .with_client_cert_resolver(resolver.clone());
        client.alpn_protocols = vec![ALPN.to_vec()];
        client.resumption = Resumption::disabled();
        client.enable_sni = false;

        // Neither side resumes sessions, so every connection is checked against the current roster.
        let build_server = |alpn: &[u8], verifier: Arc<dyn ClientCertVerifier>| -> Result<_, TlsError> {
            let mut server = ServerConfig::builder_with_details(provider.clone(), time.clone())
                .with_protocol_versions(&[&version::TLS13])?
                .with_client_cert_verifier(verifier)
                .with_cert_resolver(resolver.clone());
            server.alpn_protocols = vec![alpn.to_vec()];
            server.session_storage = Arc::new(NoServerSessionStorage {});
            server.send_tls13_tickets = 0;
            server.max_early_data_size = 0;
            Ok(Arc::new(server))
        };

        Ok(Self {
            client: Arc::new(client),
            server: build_server(ALPN, verifier)?,
            for_auditors: build_server(AUDIT_ALPN, Arc::new(NoClientAuth))?,
        })
    }
}

/// Builds our chain for each handshake, because a replacement of the root changes it.
struct CertificateResolver {
    chain: Vec<CertificateDer<'static>>,
    key: TokenKey,
    membership: MembershipReader,
    clock: Clock,
}

impl CertificateResolver {
    fn build_certified_key(&self) -> Arc<CertifiedKey> {
        let chain = self.membership.borrow().trust.build_presented_chain(&self.chain, (self.clock)());
        Arc::new(CertifiedKey::new(chain, Arc::new(self.key.clone())))
    }
}

impl ResolvesClientCert for CertificateResolver {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.build_certified_key())
    }

    fn has_certs(&self) -> bool {
        true
    }
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.build_certified_key())
    }
}

impl fmt::Debug for CertificateResolver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CertificateResolver")
    }
}

fn build_crypto_provider() -> CryptoProvider {
    CryptoProvider {
        cipher_suites: vec![cipher_suite::TLS13_AES_256_GCM_SHA384],
        kx_groups: vec![cresset_pinning::key_exchange::SECP384R1_MLKEM1024],
        signature_verification_algorithms: SIGNATURE_ALGORITHMS,
        ..default_provider()
    }
}

/// Detects a key mismatch locally; otherwise it would surface as an obscure handshake error at the peer.
fn check_key_matches(identity: &TlsIdentity) -> Result<(), TlsError> {
    let leaf = identity.chain.first().ok_or(TlsError::NoCertificate)?;
    let leaf = EndEntityCert::try_from(leaf).map_err(|_| TlsError::BadCertificate)?;
    let key = identity.keys.p384(&identity.key).map_err(|_| TlsError::NoKey(identity.key.as_str().into()))?;
    if *leaf.subject_public_key_info() == *p384_spki(&key) { Ok(()) } else { Err(TlsError::KeyMismatch) }
}

struct ClockTime(Clock);

impl TimeProvider for ClockTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(std::time::Duration::from_secs((self.0)().0)))
    }
}

impl fmt::Debug for ClockTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClockTime")
    }
}

/// Why a TLS identity is unusable.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The chain is empty.
    #[error("there is no TLS certificate")]
    NoCertificate,
    /// The leaf does not parse.
    #[error("the TLS certificate cannot be parsed")]
    BadCertificate,
    /// The store has no such key, or does not answer.
    #[error("the key store has no usable key `{0}`")]
    NoKey(String),
    /// The certificate is for another key.
    #[error("the TLS certificate is not for the key in the key store")]
    KeyMismatch,
    /// rustls refused the configuration.
    #[error("the TLS configuration is inconsistent")]
    Config(#[from] Error),
}

/// The `tls` key of a key store.
#[derive(Clone)]
pub(crate) struct TokenKey {
    pub(super) keys: Arc<dyn KeyStore>,
    pub(super) name: KeyName,
}

impl SigningKey for TokenKey {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SignatureScheme::ECDSA_NISTP384_SHA384).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for TokenKey {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let sign = || self.keys.sign_p384(&self.name, message);
        // rustls signs synchronously and a token takes 1-50 ms, so move this worker's other tasks to another thread.
        let multi_threaded = tokio::runtime::Handle::try_current()
            .is_ok_and(|runtime| runtime.runtime_flavor() == tokio::runtime::RuntimeFlavor::MultiThread);
        let signature = if multi_threaded { cresset_tasks::block_in_place(sign) } else { sign() };
        match signature {
            Ok(signature) => Ok(p384_signature_der(&signature)),
            Err(error) => {
                tracing::warn!(%error, key = self.name.as_str(), "the key store did not sign a TLS handshake");
                Err(Error::General("the key store did not sign".into()))
            }
        }
    }

    fn scheme(&self) -> SignatureScheme {
        SignatureScheme::ECDSA_NISTP384_SHA384
    }
}

impl fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenKey({})", self.name.as_str())
    }
}

/// Checks the chain to the consortium's root, the certificate profile, and that the roster admits the key's hub.
///
/// Uses the membership at the time of the handshake. Ignores the server name from rustls, because the roster determines the
/// expected domain.
pub(crate) struct PeerVerifier {
    membership: MembershipReader,
}

/// ECDSA on P-384 with SHA-384, in certificates and in handshakes.
static SIGNATURE_ALGORITHMS: WebPkiSupportedAlgorithms =
    WebPkiSupportedAlgorithms { all: ALL, mapping: &[(SignatureScheme::ECDSA_NISTP384_SHA384, ALL)] };
/// The signature algorithms that certificates and revocation lists may use.
pub const ALL: &[&dyn SignatureVerificationAlgorithm] = &[webpki::aws_lc_rs::ECDSA_P384_SHA384];

/// Verifies a certificate of our own as peers will, in both roles.
pub fn judge_certificate(
    membership: MembershipReader,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), Error> {
    let verifier = PeerVerifier { membership };
    verifier.verify_member_certificate(leaf, intermediates, now, KeyUsage::server_auth())?;
    verifier.verify_member_certificate(leaf, intermediates, now, KeyUsage::client_auth())
}

impl PeerVerifier {
    pub(crate) fn new(membership: MembershipReader) -> Arc<Self> {
        Arc::new(Self { membership })
    }

    /// Decides during the TLS handshake whether to accept another hub's certificate, `leaf`. A valid certificate is
    /// not enough: its key must belong to an admitted hub in the roster, the signed member list. It must also fit
    /// our rules for certificates (the profile), and chain to the consortium's root. A revoked one passes, but is
    /// reported.
    fn verify_member_certificate(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        usage: KeyUsage,
    ) -> Result<(), Error> {
        let membership = self.membership.borrow().clone();
        if intermediates.len() >= CERTIFICATE_CHAIN_MAX {
            return Err(wrap_certificate_refusal(CertificateRefused::ChainTooLong));
        }
        let certificate = EndEntityCert::try_from(leaf).map_err(|_| CertificateError::BadEncoding)?;

        // Look the key up first. That is cheap, whereas the chain costs two signature checks.
        let member = find_admitted_key_holder(&membership, &certificate).map_err(wrap_certificate_refusal)?;

        // The certificate must name the domain that the roster lists for that hub, and no other.
        let names_member = |names: &SubjectAltName| has_only_dns_name(names, &member.domain);
        let profile = CertificateProfile::new_for_hub(ALL, &names_member);
        let profile_error = |rule| wrap_certificate_refusal(CertificateRefused::Profile(rule));
        profile.check_leaf(leaf, now).map_err(profile_error)?;

        // Verify the chain up to a root that is trusted now; the root can be replaced over time.
        let intermediates = membership.trust.append_missing_intermediates(intermediates);
        let roots = membership.trust.trusted_roots_at(UnixSeconds(now.as_secs()));
        profile.verify_path_to_root(&certificate, &intermediates, &roots, now, usage).map_err(profile_error)?;

        // Check revocation last, so that a forged certificate cannot raise this alarm. The next stage of the
        // handshake then limits the peer to roster updates.
        report_if_revoked(&membership, member, Serial::new(certificate.serial()));
        Ok(())
    }
}

/// Returns the hub to which the roster assigns the certificate's key, if that hub may connect.
fn find_admitted_key_holder<'m>(
    membership: &'m Membership,
    certificate: &EndEntityCert<'_>,
) -> Result<&'m Member, CertificateRefused> {
    let key = SpkiDigest(sha256(&certificate.subject_public_key_info()));
    let member = membership.by_key(&key).ok_or(CertificateRefused::NotInRoster)?;
    if member.may_connect() { Ok(member) } else { Err(CertificateRefused::NotAdmitted) }
}

/// Raises an alarm the first time that a hub presents a revoked certificate.
fn report_if_revoked(membership: &Membership, member: &Member, serial: Serial) {
    let revocations = membership.revocations();
    if revocations.refuses(&serial, membership.version) && revocations.note(member.hub, serial) {
        tracing::error!(
            hub = %member.hub,
            domain = member.domain,
            "the issuing CA has revoked this hub's certificate: it receives only rosters until it presents a new \
             certificate or a newer roster lists its key"
        );
    }
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_member_certificate(end_entity, intermediates, now, KeyUsage::server_auth())
            .map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(tls12_unsupported_error())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &SIGNATURE_ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SIGNATURE_ALGORITHMS.supported_schemes()
    }
}

impl ClientCertVerifier for PeerVerifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.verify_member_certificate(end_entity, intermediates, now, KeyUsage::client_auth())
            .map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(tls12_unsupported_error())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, cert, dss, &SIGNATURE_ALGORITHMS)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        SIGNATURE_ALGORITHMS.supported_schemes()
    }
}

impl fmt::Debug for PeerVerifier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PeerVerifier(roster {})", self.membership.borrow().version)
    }
}

/// Why a peer's certificate is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CertificateRefused {
    /// More certificates than [`CERTIFICATE_CHAIN_MAX`].
    #[error("the peer's certificate chain is too long")]
    ChainTooLong,
    /// The key belongs to no hub of the newest roster.
    #[error("the peer's TLS key is not in the roster")]
    NotInRoster,
    /// The hub may not connect any more.
    #[error("the peer's hub was removed or has left")]
    NotAdmitted,
    /// The certificate violates our profile.
    #[error(transparent)]
    Profile(ProfileError),
}

impl CertificateRefused {
    /// Extracts our verdict from the I/O error that rustls wrapped it in.
    pub(crate) fn from_io_error(error: &std::io::Error) -> Option<Self> {
        match error.get_ref()?.downcast_ref::<Error>()? {
            Error::InvalidCertificate(CertificateError::Other(other)) => other.0.downcast_ref::<Self>().copied(),
            _ => None,
        }
    }
}

fn wrap_certificate_refusal(reason: CertificateRefused) -> Error {
    Error::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(reason))))
}

fn tls12_unsupported_error() -> Error {
    Error::PeerIncompatible(PeerIncompatible::Tls13RequiredForQuic)
}
