//! Takes a renewed certificate from its files while the listener runs. A reload would close every connection.

use std::convert::Infallible;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::RwLock;
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::certificate::ServerTlsIdentity;
use super::error::ListenerError;
use crate::config::GatewayConfig;

/// The ALPN name with which a gateway process asks for the certificate that the writer announced at its start.
pub(crate) const ANNOUNCED_CERTIFICATE: &[u8] = b"cresset-announced";
const CHECK_PERIOD: Duration = Duration::from_secs(1);

/// The certificate that a listener presents.
#[derive(Debug)]
pub struct ServerCertificate {
    /// Gateway processes pin this one, so they get it after a renewal too.
    announced: Arc<CertifiedKey>,
    current: RwLock<Arc<CertifiedKey>>,
    /// The files of certificate and key; `None` for the self-signed certificate.
    files: Option<IdentityFiles>,
}

#[derive(Debug)]
struct IdentityFiles {
    certificate: PathBuf,
    key: PathBuf,
}

impl ServerCertificate {
    pub(super) fn new(identity: ServerTlsIdentity, config: &GatewayConfig) -> Result<Arc<Self>, ListenerError> {
        let announced = to_certified_key(identity)?;
        let paths = config.certificate.clone().zip(config.key.clone());
        let files = paths.map(|(certificate, key)| IdentityFiles { certificate, key });
        Ok(Arc::new(Self { current: RwLock::new(announced.clone()), announced, files }))
    }

    /// The certificate that a client gets now, in DER.
    pub fn leaf(&self) -> Vec<u8> {
        self.current.read().cert.first().map(|leaf| leaf.to_vec()).unwrap_or_default()
    }

    /// Follows the files. While they are unreadable or do not fit together, the certificate in use stays.
    pub(super) async fn watch_for_renewal(self: Arc<Self>) -> Infallible {
        let Some(files) = &self.files else { match std::future::pending::<Infallible>().await {} };
        let mut reported = None;
        loop {
            tokio::time::sleep(CHECK_PERIOD).await;
            let this = self.clone();
            let certificate = files.certificate.clone();
            let key = files.key.clone();
            let renewed = cresset_tasks::spawn_blocking(move || this.reload_if_changed(&certificate, &key)).await;

            // A lasting problem is logged only once.
            let problem = renewed.ok().and_then(Result::err).map(format_with_cause);
            if problem.is_some() && problem != reported {
                let path = files.certificate.display();
                let error = problem.as_deref();
                tracing::warn!(%path, error, "the HTTPS certificate was not renewed; the previous one stays in use");
            }
            reported = problem;
        }
    }

    fn reload_if_changed(&self, certificate: &Path, key: &Path) -> Result<(), ListenerError> {
        let identity = ServerTlsIdentity::read(certificate, key)?;
        let is_new = identity.chain != self.current.read().cert;
        if is_new {
            let renewed = to_certified_key(identity)?;
            *self.current.write() = renewed;
            tracing::info!(path = %certificate.display(), "the renewed HTTPS certificate is in use");
        }
        Ok(())
    }
}

impl ResolvesServerCert for ServerCertificate {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_gateway = hello.alpn().is_some_and(|mut names| names.any(|name| name == ANNOUNCED_CERTIFICATE));
        Some(if is_gateway { self.announced.clone() } else { self.current.read().clone() })
    }
}

fn format_with_cause(error: ListenerError) -> String {
    match error.source() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    }
}

/// Fails unless the key belongs to the certificate.
fn to_certified_key(identity: ServerTlsIdentity) -> Result<Arc<CertifiedKey>, ListenerError> {
    Ok(Arc::new(CertifiedKey::from_der(identity.chain, identity.key, &cresset_pinning::key_exchange::provider())?))
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::net::SocketAddr;

    use axum::Router;
    use axum::extract::ConnectInfo;
    use axum_server::Handle;
    use cresset_hub::state::clock::system_clock;
    use reqwest::Client;

    use super::*;
    use crate::listener::Listener;
    use crate::outbound::pinned_tls_config;

    /// Writes a new certificate and its key, and returns the certificate in DER.
    fn issue(certificate: &Path, key: &Path) -> Vec<u8> {
        let pair = rcgen::KeyPair::generate().unwrap();
        let made = rcgen::CertificateParams::new(["at.example".to_owned()]).unwrap().self_signed(&pair).unwrap();
        fs::write(key, pair.serialize_pem()).unwrap();
        fs::write(certificate, made.pem()).unwrap();
        made.der().to_vec()
    }

    fn open(folder: &Path) -> (Listener, PathBuf, PathBuf) {
        let (certificate, key) = (folder.join("certificate"), folder.join("key"));
        issue(&certificate, &key);
        let config = GatewayConfig {
            listen: Some(([127, 0, 0, 1], 0).into()),
            certificate: Some(certificate.clone()),
            key: Some(key.clone()),
            ..GatewayConfig::default()
        };
        (Listener::open(&config, folder, "at.example", system_clock()()).unwrap().unwrap(), certificate, key)
    }

    /// A client that accepts only this certificate.
    fn client(certificate: &[u8], is_gateway: bool) -> Client {
        let mut tls = pinned_tls_config(certificate).unwrap();
        if !is_gateway {
            tls.alpn_protocols.clear();
        }
        Client::builder().use_preconfigured_tls(tls).no_proxy().build().unwrap()
    }

    #[tokio::test]
    async fn a_renewal_closes_no_connection_and_shuts_no_gateway_process_out() {
        let folder = tempfile::tempdir().unwrap();
        let (listener, certificate, key) = open(folder.path());
        let (first, presented) = (listener.certificate.clone(), listener.server_certificate().unwrap());
        let url = format!("https://{}/", listener.address());
        let routes = Router::new().fallback(async |ConnectInfo(from): ConnectInfo<SocketAddr>| from.to_string());
        cresset_tasks::spawn(listener.serve(routes, Handle::new()));
        let source = async |client: &Client| client.get(&url).send().await.unwrap().text().await.unwrap();
        let connected = client(&first, false);
        let before = source(&connected).await;

        let second = issue(&certificate, &key);
        let renewal = async {
            while presented.leaf() != second {
                assert_eq!(source(&connected).await, before);
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(120), renewal).await.unwrap();

        assert_eq!(source(&connected).await, before);
        assert!(client(&second, false).get(&url).send().await.is_ok());
        assert!(client(&first, false).get(&url).send().await.is_err());
        assert!(client(&first, true).get(&url).send().await.is_ok());
    }

    #[test]
    fn unusable_files_leave_the_certificate_in_use() {
        let folder = tempfile::tempdir().unwrap();
        let (listener, certificate, key) = open(folder.path());
        let presented = listener.server_certificate().unwrap();
        let new_key = folder.path().join("new key");
        let second = issue(&certificate, &new_key);
        assert!(matches!(presented.reload_if_changed(&certificate, &key), Err(ListenerError::Tls(_))));
        fs::remove_file(&key).unwrap();
        assert!(matches!(presented.reload_if_changed(&certificate, &key), Err(ListenerError::File { .. })));
        assert_eq!(presented.leaf(), listener.certificate);

        fs::rename(&new_key, &key).unwrap();
        presented.reload_if_changed(&certificate, &key).unwrap();
        assert_eq!(presented.leaf(), second);
    }
}
