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
    pub fn open_manifest(&self, handle: &ObjectHandle) -> Result<Option<AuthorisedManifest>, StoreError> {
        let Some(grant) = self.resolve_visibility(handle)?.grant() else { return Ok(None) };
        let Some(whole) = self.access.open_unredacted(handle)? else { return Ok(None) };

        let may_decrypt = grant.shows_all_unchanged() && !self.decider.output.is_assistant();
        let key = if may_decrypt { ContentKey::from_view(&whole) } else { None };
        let is_anonymous = grant.is_anonymous();

        let Some(authorised) = self.redact_view_for_grant(handle, grant, whole) else { return Ok(None) };
        let Some(manifest) = Manifest::from_view(authorised.view()) else { return Ok(None) };
        self.log_read_if_red(manifest.tlp == Tlp::Red, handle)?;
        Ok(Some(AuthorisedManifest { manifest, key, is_anonymous }))
    }
}
