//! The only way for a principal to the key of an attachment. Every other read has the manifest without it.

use cresset_interop::attachment::{ContentKey, Manifest};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::handle::ObjectHandle;
use super::reader::Reader;

/// What a principal may see of an attachment's manifest.
pub struct AuthorisedManifest {
    /// The visible fields.
    pub manifest: Manifest,
    /// The key to its content, for decrypting only. Content cannot be redacted, so it is absent unless everything is shown.
    pub key: Option<ContentKey>,
    /// Whether its origin must not be named.
    pub is_anonymous: bool,
}

impl Reader<'_> {
    /// Opens the current version of a manifest unless it is hidden, and logs the read if it is TLP:RED. `None` for other formats.
    pub fn manifest(&self, handle: &ObjectHandle) -> Result<Option<AuthorisedManifest>, StoreError> {
        let Some(grant) = self.visibility(handle)?.grant() else { return Ok(None) };
        let Some(whole) = self.access.verified(handle)? else { return Ok(None) };
        let key = ContentKey::from_view(&whole).filter(|_| grant.shows_all() && !self.decider.output.is_assistant());
        let is_anonymous = grant.is_anonymous();
        let shown = self.authorise(handle, grant, whole);
        let Some(manifest) = shown.and_then(|shown| Manifest::from_view(shown.view())) else { return Ok(None) };
        self.record_read_if(manifest.tlp == Tlp::Red, handle)?;
        Ok(Some(AuthorisedManifest { manifest, key, is_anonymous }))
    }
}
