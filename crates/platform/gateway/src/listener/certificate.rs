//! The server certificate: the organisation's own, or a self-signed one, so that a first client works without a certification authority.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cresset_hub::state::data_dir::{self, DataDirError};
use cresset_hub::state::folder::StateDirectory;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_ECDSA_P384_SHA384, date_time_ymd};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::ListenerError;

const CERTIFICATE: &str = "certificate.pem";
const KEY: &str = "key.pem";
const PEM_BYTES_MAX: usize = 1 << 20;
/// Lifetime of a self-signed certificate. Clients pin it, so frequent rotation would only break them.
const SELF_SIGNED_LIFE_S: u64 = 5 * 365 * SECONDS_PER_DAY;

/// Certificate chain, leaf first, and the leaf's key.
pub(super) struct ServerTlsIdentity {
    pub(super) chain: Vec<CertificateDer<'static>>,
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
                let key = generate_and_store_certificate(folder, domain, now)?;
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

/// Generates and stores a self-signed certificate and its key. Returns the key in PEM.
fn generate_and_store_certificate(
    folder: &StateDirectory,
    domain: &str,
    now: UnixSeconds,
) -> Result<Vec<u8>, ListenerError> {
    let (certificate_pem, key_pair) = generate_self_signed(domain, now)?;
    let key = key_pair.serialize_pem().into_bytes();

    folder.remove(CERTIFICATE)?;
    folder.write_secret(KEY, &key)?;
    folder.write(CERTIFICATE, certificate_pem.as_bytes())?;
    Ok(key)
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

#[cfg(test)]
mod tests {
    use super::*;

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
}
