//! The only path by which a principal obtains an attachment's key. All other reads return the manifest without the key.

use cresset_interop::attachment::{ContentKey, Manifest};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::handle::ObjectHandle;
use super::reader::Reader;

/// What a principal may see of an attachment's manifest.
pub struct AuthorisedManifest {
    /// The visible fields.
    pub manifest: Manifest,
    /// The content key, for decryption only. Content cannot be redacted, so this is `None` unless the whole manifest is visible.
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
