//! The key of an attachment's content, and how it is kept out of every output.

use std::fmt;

use cresset_protocol::object::cti::{Attribute, PathStep};
use cresset_protocol::object::view::VerifiedView;

use super::manifest::{ATTACHMENT_MEDIA_TYPE, Manifest, digest};
use crate::values::fields;

/// The member of a manifest that holds the key.
const KEY: &str = "key";

/// An AES-256 key. It is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct ContentKey(pub [u8; 32]);

impl ContentKey {
    /// The key in a view of a manifest; `None` if it was withheld or removed.
    pub fn from_view(view: &VerifiedView) -> Option<Self> {
        if view.share().media_type != ATTACHMENT_MEDIA_TYPE {
            return None;
        }
        view.units().iter().find_map(|unit| {
            let field = unit.attributes.iter().find(|field| field.path.len() == 1 && is_content_key_field(field))?;
            digest::parse(&fields::text(field)?).map(Self)
        })
    }

    pub(super) fn from_document(document: &serde_json::Value) -> Option<Self> {
        digest::parse(document.get(KEY)?.as_str()?).map(Self)
    }
}

impl fmt::Debug for ContentKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ContentKey(..)")
    }
}

impl Manifest {
    /// The document to publish. No other form of the manifest contains the key.
    pub fn document(&self, key: &ContentKey) -> serde_json::Value {
        let mut document = serde_json::to_value(self).unwrap_or_default();
        if let Some(members) = document.as_object_mut() {
            members.insert(KEY.to_owned(), data_encoding::HEXLOWER.encode(&key.0).into());
        }
        document
    }
}

/// Removes the key from a manifest's view. Views of other formats are unchanged.
pub fn without_key(view: VerifiedView) -> VerifiedView {
    if view.share().media_type == ATTACHMENT_MEDIA_TYPE {
        view.only(|_, _, field| !is_content_key_field(field))
    } else {
        view
    }
}

pub(super) fn is_content_key_field(field: &Attribute) -> bool {
    matches!(field.path.first(), Some(PathStep::Key(key)) if key == KEY)
}
