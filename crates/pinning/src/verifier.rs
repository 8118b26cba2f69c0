//! Authentication of TLS servers that have no certificate from the consortium: PostgreSQL, whatever the gateways connect to, and a
//! hub's HTTPS API.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use crate::key_exchange::provider;

/// Where common systems keep their trusted authorities.
const SYSTEM_AUTHORITIES: [&str; 3] =
    ["/etc/ssl/certs/ca-certificates.crt", "/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/cert.pem"];

/// The system's list of certificate authorities, as one PEM file.
pub fn system_ca_bundle_path() -> Option<&'static Path> {
    SYSTEM_AUTHORITIES.iter().map(Path::new).find(|path| path.is_file())
}

/// Accepts a pinned certificate, or a chain to a trusted authority.
///
/// Servers are often installed with a self-signed CA certificate for no particular name. WebPKI rejects that, but pinned byte for byte it
/// identifies the server better than any authority.
#[derive(Debug)]
pub struct PinningVerifier {
    pinned: BTreeSet<Vec<u8>>,
    by_authority: Arc<WebPkiServerVerifier>,
}

impl PinningVerifier {
    /// `None` if `authorities` has no usable certificate.
    pub fn new(authorities: &[CertificateDer<'_>], pinned: &[CertificateDer<'_>]) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(authorities.iter().cloned());
        let builder = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider());
        let pinned = pinned.iter().map(|certificate| certificate.to_vec()).collect();
        Some(Self { pinned, by_authority: builder.build().ok()? })
    }
}

impl ServerCertVerifier for PinningVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.pinned.contains(end_entity.as_ref()) {
            return Ok(ServerCertVerified::assertion());
        }
        self.by_authority.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_authority.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.by_authority.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_authority.supported_verify_schemes()
    }
}
