//! Server authentication and client certificates for outbound requests.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WantsClientCert, WebPkiServerVerifier};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, ConfigBuilder, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::{Egress, OutboundError, system_authorities};

pub(super) fn config(egress: &Egress) -> Result<ClientConfig, OutboundError> {
    let ca = egress.ca.as_deref();
    match (&egress.certificate, &egress.key) {
        (None, None) => Ok(builder(ca)?.with_no_client_auth()),
        (Some(certificate), Some(key)) => config_with_identity(ca, certificate, key),
        _ => Err(OutboundError::IncompleteIdentity),
    }
}

/// With a client certificate.
fn config_with_identity(ca: Option<&Path>, certificate: &Path, key: &Path) -> Result<ClientConfig, OutboundError> {
    let unusable = || OutboundError::Identity(certificate.to_owned(), key.to_owned());
    let chain = CertificateDer::pem_file_iter(certificate).and_then(Iterator::collect).map_err(|_| unusable())?;
    let key = PrivateKeyDer::from_pem_file(key).map_err(|_| unusable())?;
    builder(ca)?.with_client_auth_cert(chain, key).map_err(|_| unusable())
}

/// TLS 1.2 or 1.3: national servers may be old.
fn builder(ca: Option<&Path>) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, OutboundError> {
    let path = match ca {
        Some(ca) => ca,
        None => system_authorities().ok_or(OutboundError::NoAuthorities)?,
    };
    let unusable = || OutboundError::Authority(path.to_owned());
    let certificates = CertificateDer::pem_file_iter(path).map_err(|_| unusable())?;
    let certificates: Vec<CertificateDer<'static>> = certificates.collect::<Result<_, _>>().map_err(|_| unusable())?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.iter().cloned());
    let provider = Arc::new(default_provider());
    let by_authority = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
    // Only a file that the operator names can pin a server; the system's list holds authorities.
    let pinned = ca.map(|_| certificates.into_iter().map(|certificate| certificate.to_vec()).collect());
    let verifier = Verifier { pinned: pinned.unwrap_or_default(), by_authority: by_authority.map_err(|_| unusable())? };
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(config.dangerous().with_custom_certificate_verifier(Arc::new(verifier)))
}

/// Trusts one certificate.
pub(crate) fn pinned(certificate: &[u8]) -> Result<ClientConfig, Error> {
    let mut roots = RootCertStore::empty();
    roots.add(certificate.into())?;
    let provider = Arc::new(default_provider());
    let by_authority = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build();
    let by_authority = by_authority.map_err(|error| Error::General(error.to_string()))?;
    let verifier = Verifier { pinned: [certificate.to_vec()].into(), by_authority };
    let config = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    Ok(config.dangerous().with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth())
}

/// Accepts a pinned certificate, or a chain to a trusted authority.
///
/// Servers are often installed with a self-signed CA certificate for no particular name. WebPKI rejects that, but pinned byte for byte it
/// identifies the server better than any authority.
#[derive(Debug)]
struct Verifier {
    pinned: BTreeSet<Vec<u8>>,
    by_authority: Arc<WebPkiServerVerifier>,
}

impl ServerCertVerifier for Verifier {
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
