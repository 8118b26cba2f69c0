//! Verifies the peer's certificate, in the same way on both sides of a connection.

use std::fmt;
use std::sync::Arc;

use cresset_protocol::ids::{SpkiDigest, UnixSeconds};
use cresset_protocol::limits::CERTIFICATE_CHAIN_MAX;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, PeerIncompatible, SignatureScheme,
};
use webpki::{EndEntityCert, KeyUsage};
use x509_cert::ext::pkix::SubjectAltName;

use super::membership::{Member, Membership, MembershipReader, sha256};
use super::profile::{CertificateProfile, ProfileError, has_only_dns_name};
use super::revocation::Serial;

/// Checks the chain to the consortium's root, the certificate profile, and that the roster admits the key's hub.
///
/// Uses the membership at the time of the handshake. Ignores the server name from rustls, because the roster determines the
/// expected domain.
pub(crate) struct PeerVerifier {
    membership: MembershipReader,
}

/// ECDSA on P-384 with SHA-384, in certificates and in handshakes.
pub(crate) static SIGNATURE_ALGORITHMS: WebPkiSupportedAlgorithms =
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
#[non_exhaustive]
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
