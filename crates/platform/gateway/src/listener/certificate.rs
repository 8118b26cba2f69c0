//! The server certificate: the organisation's own, or a self-signed one, so that a first client works without a certification authority.
//!
//! A renewed one is taken from its files while the listener runs, because a reload would close every connection.

use std::convert::Infallible;
use std::error::Error;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cresset_hub::state::data_dir::{self, DataDirError};
use cresset_hub::state::folder::StateDirectory;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use parking_lot::RwLock;
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_ECDSA_P384_SHA384, date_time_ymd};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;

use super::error::ListenerError;
use crate::config::GatewayConfig;

const CERTIFICATE: &str = "certificate.pem";
const KEY: &str = "key.pem";
const PEM_BYTES_MAX: usize = 1 << 20;
/// Lifetime of a self-signed certificate. Clients pin it, so frequent rotation would only break them.
const SELF_SIGNED_LIFE_S: u64 = 5 * 365 * SECONDS_PER_DAY;

/// Certificate chain, leaf first, and the leaf's key.
pub(super) struct ServerTlsIdentity {
    chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
}

impl ServerTlsIdentity {
    pub(super) fn read(certificate: &Path, key: &Path) -> Result<Self, ListenerError> {
        Self::parse((certificate, &read_file(certificate)?), (key, &read_file(key)?))
    }

    /// Loads the server's self-signed TLS certificate and its key from `folder`, and generates them on first use.
    ///
    /// This lets a new hub serve HTTPS before it has a certificate from an authority. `folder` is either a
    /// directory on disk or, when several processes share it, kept in PostgreSQL.
    pub(super) fn load_or_generate(
        folder: &StateDirectory,
        domain: &str,
        now: UnixSeconds,
    ) -> Result<Self, ListenerError> {
        let client_copy = self_signed_certificate_path(folder.directory());

        // The certificate is written last: if it exists, so does the key.
        let key = match (folder.has_file(CERTIFICATE)?, folder.read_and_migrate_secret(KEY, PEM_BYTES_MAX)?) {
            (true, Some(key)) => key,

            // A file was lost, and the store may still have the key.
            (true, None) if !folder.has_store() => {
                return Err(DataDirError::Missing { path: folder.path(KEY) }.into());
            }

            // Either this is the first start, or the key is lost for good, along with the keys that encrypted
            // its copy. Generate a new pair.
            _ => {
                let (certificate_pem, key_pair) = generate_self_signed(domain, now)?;
                let key = key_pair.serialize_pem().into_bytes();

                folder.remove(CERTIFICATE)?;
                folder.write_secret(KEY, &key)?;
                folder.write(CERTIFICATE, certificate_pem.as_bytes())?;

                tracing::info!(path = %client_copy.display(), "generated a self-signed HTTPS certificate");
                key
            }
        };

        // A shared folder is kept in the database, but clients need the certificate as a file.
        let certificate = folder.read(CERTIFICATE, PEM_BYTES_MAX)?;
        if folder.is_in_postgres() {
            write_certificate_if_absent(&client_copy, &certificate)?;
        }

        Self::parse((&folder.path(CERTIFICATE), &certificate), (&folder.path(KEY), &key))
    }

    fn parse(certificate: (&Path, &[u8]), (key_path, key): (&Path, &[u8])) -> Result<Self, ListenerError> {
        let chain = parse_certificates(certificate.0, certificate.1)?;
        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|_| ListenerError::Pem { path: key_path.to_owned(), what: "private key" })?;
        Ok(Self { chain, key })
    }
}

/// Writes the certificate to a file for clients to pin. An existing file is kept: it may belong to another listener.
fn write_certificate_if_absent(path: &Path, certificate: &[u8]) -> Result<(), ListenerError> {
    match fs::read(path) {
        Ok(found) if found == certificate => {}
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => data_dir::write_atomically(path, certificate)?,
        _ => tracing::warn!(
            path = %path.display(),
            "the self-signed certificate is not copied here because another file exists; if it is unused, remove it and restart"
        ),
    }
    Ok(())
}

/// The path of the self-signed certificate; clients need a copy.
pub fn self_signed_certificate_path(directory: &Path) -> PathBuf {
    directory.join(CERTIFICATE)
}

/// All certificates of a PEM file; at least one.
pub fn read_pem_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, ListenerError> {
    parse_certificates(path, &read_file(path)?)
}

fn parse_certificates(path: &Path, pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, ListenerError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let chain = found.ok().filter(|chain| !chain.is_empty());
    chain.ok_or_else(|| ListenerError::Pem { path: path.to_owned(), what: "certificate" })
}

fn generate_self_signed(domain: &str, now: UnixSeconds) -> Result<(String, KeyPair), ListenerError> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384)?;
    let names = [domain, "localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let mut parameters = CertificateParams::new(names)?;
    parameters.distinguished_name.push(DnType::CommonName, domain);
    let at = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    parameters.not_before = at(now.0.saturating_sub(3_600));
    parameters.not_after = at(now.0.saturating_add(SELF_SIGNED_LIFE_S));
    Ok((parameters.self_signed(&key)?.pem(), key))
}

fn read_file(path: &Path) -> Result<Vec<u8>, ListenerError> {
    fs::read(path).map_err(|source| ListenerError::File { path: path.to_owned(), source })
}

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
    files: Option<(PathBuf, PathBuf)>,
}

impl ServerCertificate {
    pub(super) fn new(identity: ServerTlsIdentity, config: &GatewayConfig) -> Result<Arc<Self>, ListenerError> {
        let announced = to_certified_key(identity)?;
        let files = config.certificate.clone().zip(config.key.clone());
        Ok(Arc::new(Self { current: RwLock::new(announced.clone()), announced, files }))
    }

    /// The certificate that a client gets now, in DER.
    pub fn leaf(&self) -> Vec<u8> {
        self.current.read().cert.first().map_or_default(|leaf| leaf.to_vec())
    }

    /// Follows the files. While they are unreadable or do not fit together, the certificate in use stays.
    pub(super) async fn watch_for_renewal(self: Arc<Self>) -> Infallible {
        let Some(files @ (path, _)) = &self.files else { match std::future::pending::<Infallible>().await {} };
        let mut reported = None;
        loop {
            tokio::time::sleep(CHECK_PERIOD).await;
            let this = self.clone();
            let (certificate, key) = files.clone();
            let renewed = cresset_tasks::spawn_blocking(move || this.reload_if_changed(&certificate, &key)).await;

            // A lasting problem is logged only once.
            let problem = renewed.ok().and_then(Result::err).map(format_with_cause);
            if problem.is_some() && problem != reported {
                let path = path.display();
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

    #[test]
    fn the_self_signed_certificate_is_generated_once() {
        let directory = tempfile::tempdir().unwrap();
        let make = || {
            ServerTlsIdentity::load_or_generate(&directory.path().into(), "at.hub.example", UnixSeconds(1_790_000_000))
                .unwrap()
        };
        let first = make();
        assert_eq!(first.chain, make().chain);
        webpki::EndEntityCert::try_from(&first.chain[0]).unwrap();
    }

    #[test]
    fn a_copy_replaces_no_other_certificate() {
        let directory = tempfile::tempdir().unwrap();
        let path = self_signed_certificate_path(directory.path());
        write_certificate_if_absent(&path, b"first").unwrap();
        write_certificate_if_absent(&path, b"second").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"first");
    }

    #[test]
    fn a_file_without_pem_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x.pem");
        fs::write(&path, "no certificate").unwrap();
        assert!(matches!(read_pem_certificates(&path), Err(ListenerError::Pem { what: "certificate", .. })));
    }

    /// Writes a new certificate and its key, and returns the certificate in DER.
    fn issue(certificate: &Path, key: &Path) -> Vec<u8> {
        let pair = KeyPair::generate().unwrap();
        let made = CertificateParams::new(["at.example".to_owned()]).unwrap().self_signed(&pair).unwrap();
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
