//! TLS from an auditor to a hub, which it knows by the keys in the roster. The auditor shows no certificate.

use std::io;
use std::sync::Arc;

use cresset_pinning::key_exchange::hybrid_only_provider;
use cresset_protocol::hash::sha256;
use cresset_protocol::ids::SpkiDigest;
use cresset_protocol::log::audit_fetch::AUDIT_ALPN;
use cresset_protocol::membership::roster::Endpoint;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, SignatureScheme, version};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

pub(super) async fn connect(endpoint: &Endpoint, keys: &[SpkiDigest]) -> io::Result<TlsStream<TcpStream>> {
    let kx_groups = vec![cresset_pinning::key_exchange::SECP384R1_MLKEM1024];
    let provider = CryptoProvider { kx_groups, ..CryptoProvider::clone(&hybrid_only_provider()) };
    let verifier = ListedKeys { keys: keys.to_vec(), algorithms: provider.signature_verification_algorithms };

    let builder = ClientConfig::builder_with_provider(Arc::new(provider)).with_protocol_versions(&[&version::TLS13]);
    let builder = builder.map_err(io::Error::other)?.dangerous().with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = builder.with_no_client_auth();
    config.alpn_protocols = vec![AUDIT_ALPN.to_vec()];

    // rustls requires a server name. An address is not sent, and the verifier ignores it.
    let socket = TcpStream::connect((endpoint.host.as_str(), endpoint.port)).await?;
    let name = ServerName::from(socket.peer_addr()?.ip());
    TlsConnector::from(Arc::new(config)).connect(name, socket).await
}

#[derive(Debug)]
struct ListedKeys {
    keys: Vec<SpkiDigest>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for ListedKeys {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let key = SpkiDigest(sha256(&[&ParsedCertificate::try_from(certificate)?.subject_public_key_info()]));
        if self.keys.contains(&key) {
            Ok(ServerCertVerified::assertion())
        } else {
            Err(CertificateError::UnknownIssuer.into())
        }
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP384_SHA384]
    }
}
