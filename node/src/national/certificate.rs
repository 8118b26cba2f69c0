//! The certificate that clients on the national side see: the organisation's own, or a self-signed one that the hub makes
//! itself, so that a first client works before anybody has asked a certification authority.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cresset_hub::state::data_dir;
use cresset_protocol::ids::UnixSeconds;
use rcgen::{CertificateParams, DnType, KeyPair, PKCS_ECDSA_P384_SHA384, date_time_ymd};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::NationalError;

/// Life of a certificate that the hub makes. It has no authority behind it, so that clients pin it: changing it often helps nobody.
const SELF_SIGNED_LIFE_S: u64 = 5 * 365 * 86_400;

/// Certificate chain, leaf first, and the leaf's key.
pub(super) struct Identity {
    pub(super) chain: Vec<CertificateDer<'static>>,
    pub(super) key: PrivateKeyDer<'static>,
}

impl Identity {
    /// Reads the configured files.
    pub(super) fn read(certificate: &Path, key: &Path) -> Result<Self, NationalError> {
        let chain = certificates(certificate)?;
        let key = PrivateKeyDer::from_pem_slice(&read(key)?)
            .map_err(|_| NationalError::Pem { path: key.to_owned(), what: "private key" })?;
        Ok(Self { chain, key })
    }

    /// Reads the certificate that this hub made, or makes it now.
    pub(super) fn own(directory: &Path, domain: &str, now: UnixSeconds) -> Result<Self, NationalError> {
        let (certificate, key) = (own_certificate(directory), directory.join("key.pem"));
        // The certificate is written last: with it, both are there.
        if !certificate.exists() {
            let (made, pair) = self_signed(domain, now)?;
            data_dir::write(&key, pair.serialize_pem().as_bytes())?;
            data_dir::write(&certificate, made.as_bytes())?;
            tracing::info!(path = %certificate.display(), "made a self-signed certificate for the national side");
        }
        Self::read(&certificate, &key)
    }
}

/// Where the hub's own certificate is: clients need a copy of it.
pub(crate) fn own_certificate(directory: &Path) -> PathBuf {
    directory.join("certificate.pem")
}

/// All certificates of a PEM file; at least one.
pub(super) fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, NationalError> {
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&read(path)?).collect();
    match found {
        Ok(chain) if !chain.is_empty() => Ok(chain),
        _ => Err(NationalError::Pem { path: path.to_owned(), what: "certificate" }),
    }
}

fn self_signed(domain: &str, now: UnixSeconds) -> Result<(String, KeyPair), NationalError> {
    let key = KeyPair::generate_for(&PKCS_ECDSA_P384_SHA384)?;
    let names = [domain, "localhost", "127.0.0.1", "::1"].map(str::to_owned);
    let mut parameters = CertificateParams::new(names)?;
    parameters.distinguished_name.push(DnType::CommonName, domain);
    let at = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_secs(seconds);
    parameters.not_before = at(now.0.saturating_sub(3_600));
    parameters.not_after = at(now.0.saturating_add(SELF_SIGNED_LIFE_S));
    Ok((parameters.self_signed(&key)?.pem(), key))
}

fn read(path: &Path) -> Result<Vec<u8>, NationalError> {
    fs::read(path).map_err(|source| NationalError::File { path: path.to_owned(), source })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_own_certificate_is_made_once_and_read_again() {
        let directory = tempfile::tempdir().unwrap();
        let make = || Identity::own(directory.path(), "at.hub.example", UnixSeconds(1_790_000_000)).unwrap();
        let first = make();
        assert_eq!(first.chain, make().chain);
        webpki::EndEntityCert::try_from(&first.chain[0]).unwrap();
    }

    #[test]
    fn a_file_without_pem_is_refused_by_name() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("x.pem");
        fs::write(&path, "no certificate").unwrap();
        assert!(matches!(certificates(&path), Err(NationalError::Pem { what: "certificate", .. })));
    }
}
