//! The public files `root.pem` and `issuing.pem`, which follow the roster when it replaces the root.

use std::path::Path;
use std::sync::{Mutex, PoisonError};

use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::root_handover::CaCertificates;
use x509_cert::der::Encode;

use crate::ceremony::{ISSUING_FILE, ROOT_FILE};
use crate::certificate::{CertificateError, not_after, parse, parse_pem, to_pem, verify_issuer_and_validity};
use crate::error::{PkiError, Result};
use crate::files;
use crate::issuing::PEM_BYTES_MAX;

/// The certificates under the roster's root: those in `folder`, or else those that the chain carries. They may have expired.
pub(crate) fn load_current(chain: &RosterChain, folder: &Path) -> Result<CaCertificates> {
    read_and_verify(chain, folder).or_else(|error| chain.ca_certificates().cloned().ok_or(error))
}

/// Brings the files in `folder` up to date after a replacement of the root.
pub(crate) fn update_after_root_replacement(chain: &RosterChain, folder: &Path) -> Result<()> {
    // The issuing service calls this for concurrent requests.
    static WRITING: Mutex<()> = Mutex::new(());
    let _writing = WRITING.lock().unwrap_or_else(PoisonError::into_inner);

    let Some(carried) = chain.ca_certificates() else { return Ok(()) };
    if read_and_verify(chain, folder).is_ok() {
        return Ok(());
    }

    files::write(&folder.join(ROOT_FILE), to_pem(&[&carried.root])?.as_bytes())?;
    // The new root may already have renewed the issuing CA's certificate.
    if read_and_verify(chain, folder).is_err() {
        files::write(&folder.join(ISSUING_FILE), to_pem(&[&carried.issuing])?.as_bytes())?;
    }
    Ok(())
}

fn read_and_verify(chain: &RosterChain, folder: &Path) -> Result<CaCertificates> {
    let der = |name: &str| -> Result<Vec<u8>> {
        let certificate = parse_pem(&files::read(&folder.join(name), PEM_BYTES_MAX)?)?;
        Ok(certificate.to_der().map_err(CertificateError::from)?)
    };
    let found = CaCertificates { root: der(ROOT_FILE)?, issuing: der(ISSUING_FILE)? };
    if found.root_digest() != chain.effective().body().root_certificate {
        return Err(PkiError::WrongAuthority("root certificate of the roster"));
    }
    let root = parse(&found.root)?;
    let issuing = parse(&found.issuing)?;
    // Expired certificates must remain replaceable, so check them at the last moment when both were valid.
    let last_valid = not_after(&root).min(not_after(&issuing));
    verify_issuer_and_validity(&issuing, &root, last_valid)?;
    Ok(found)
}
