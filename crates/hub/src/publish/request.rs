//! A request to publish, as the control API and the gateways send it.

use std::sync::Arc;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::compressed::CompressedBuffer;
use crate::inputs::DerivationInputs;

/// `POST /v1/publish?media_type=&format=&title=&encoding=&columns=&not_inspected=&group=&to=&only=&label=&distribution=&lane=&hold_s=&destroy_by=&retention=&matchable=&seen=&replaces=&new=&feed=&pap=&max_drop=&confirm_edition=&derived_from=&derived_from_bytes=&dry_run=&policy_bytes=&plan_out=&plan_bytes=` with the native document as body.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct PublishQuery {
    /// The format of the document. Without a registered media type it is MISP.
    pub media_type: Option<String>,
    /// For `publish_file`, instead of `media_type`: the name of the file's format. Without both it is recognised by its content.
    pub format: Option<String>,
    /// For `publish_file`: the title of a list, a rule file or a signed file.
    pub title: Option<String>,
    /// For `publish_file`: the code page of a list that is not Unicode, such as `windows-1250`. Without it, such a list is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encoding: Option<String>,
    /// For `publish_file`: release a signed file although the hub cannot read all of it for labels.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub not_inspected: bool,
    /// For `publish_file`: what columns of a list mean, as `NAME=MEANING`, separated by `;` or line breaks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub columns: Option<String>,
    /// Sharing groups by name or hexadecimal id, comma-separated.
    pub group: Option<String>,
    /// Hubs by country, domain or hexadecimal id, comma-separated. Also `constituents`, and `all`, which lifts the limits of the
    /// earlier version. Without `to`, `group` and `only`, its recipients are inherited.
    pub to: Option<String>,
    /// Release GREEN and CLEAR to the addressed hubs only.
    pub only: bool,
    /// TLP for events without one: `clear`, `green`, `amber`, `amber+strict` or `red`.
    pub label: Option<String>,
    /// MISP distribution for events with a narrower one: `connected` or `all`.
    pub distribution: Option<String>,
    /// `urgent` or `normal`.
    pub lane: Lane,
    /// Seconds until release. If absent, the configured hold window, which does not apply to the URGENT lane.
    pub hold_s: Option<u64>,
    /// When every holder has to destroy it: an RFC 3339 time, a date, or `none`. If absent, as for the earlier version.
    pub destroy_by: Option<String>,
    /// Sets the destroy-by time from a retention class: a name in `[publish.retention]`, or a period such as `90d`.
    pub retention: Option<String>,
    /// Include the values in this hub's offer for private matching, and store the objects even if no other hub gets them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub matchable: bool,
    /// Whether the caller makes a person read a list's text that the hub does not understand. No request can set it.
    #[serde(skip)]
    pub asks_about_text: bool,
    /// The connector or organisation that supplies the document; the operators if absent. No request can set it.
    #[serde(skip)]
    pub source: Option<String>,
    /// The user number of the account that sends the request. No request can set it.
    #[serde(skip)]
    pub account: Option<u32>,
    /// For `publish_file`: the date for undated values in a list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seen: Option<String>,
    /// For `publish_file`: publish the list as the next edition of the feed with this name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub feed: Option<String>,
    /// The UUID of the object whose next version a list, a rule file or a signed file is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replaces: Option<String>,
    /// Such a file replaces nothing, even if it resembles a stored one.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub new: bool,
    /// With `feed`: the PAP of a list that states none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pap: Option<String>,
    /// By how many per cent an edition may be shorter without confirmation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_drop: Option<u8>,
    /// Publish an edition although it looks cut off.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub confirm_edition: bool,
    /// What each object of the document is derived from; this hub withdraws it when one of them is withdrawn. If absent, a new version
    /// keeps the inputs of the earlier one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub derived_from: Option<DerivationInputs>,
    /// For `publish_file`: the body starts with this many bytes of further inputs, ahead of policies. A URL has no room for a long list.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub derived_from_bytes: Option<u64>,
    /// Confirm in advance all withdrawals that this publish causes by restricting other objects.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub confirm_withdrawals: bool,
    /// Decide and explain, release nothing.
    pub dry_run: bool,
    /// With `dry_run`: the body starts with this many bytes of Cedar text, used in place of the national policies.
    pub policy_bytes: Option<u64>,
    /// With `dry_run`: also give the plan as a file.
    pub plan_out: bool,
    /// With `plan_out`: the plan also waits in the inbox, as it does unless it is a preview. No request can set it.
    #[serde(skip)]
    pub saves_plan: bool,
    /// The body starts with a plan file of this many bytes. Exactly that plan is released, or nothing.
    pub plan_bytes: Option<u64>,
}

impl PublishQuery {
    pub fn names_recipients_or_lane(&self) -> bool {
        self.group.is_some() || self.to.is_some() || self.only || self.lane != Lane::Normal
    }
}

/// The priority of a publish.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Lane {
    /// Signed within about a second.
    #[default]
    Normal,
    /// Signed at once.
    Urgent,
}

/// Smaller documents are not worth compressing.
const COMPRESSED_BYTES_MIN: usize = 16 << 20;

/// A normalised document. Clones share its memory.
///
/// A large one is compressed during the publish, because only a retry reads it again.
#[derive(Clone)]
pub struct PublishDocument(Arc<Mutex<DocumentStorage>>);

enum DocumentStorage {
    Plain(Arc<Vec<u8>>),
    Compressed(CompressedBuffer),
}

impl PublishDocument {
    /// Returns the bytes. Drop them promptly, because the document cannot be compressed while they are in use.
    pub fn bytes(&self) -> Arc<Vec<u8>> {
        match &*self.0.lock() {
            DocumentStorage::Plain(bytes) => bytes.clone(),
            DocumentStorage::Compressed(buffer) => Arc::new(buffer.decompress()),
        }
    }

    pub(super) fn compress_if_large_and_unshared(&self) {
        let mut form = self.0.lock();
        if let DocumentStorage::Plain(bytes) = &mut *form
            && bytes.len() >= COMPRESSED_BYTES_MIN
            && let Some(unshared) = Arc::get_mut(bytes)
        {
            *form = DocumentStorage::Compressed(std::mem::take(unshared).into());
        }
    }
}

impl<B: Into<Arc<Vec<u8>>>> From<B> for PublishDocument {
    fn from(bytes: B) -> Self {
        Self(Arc::new(Mutex::new(DocumentStorage::Plain(bytes.into()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_reads_the_same_bytes_after_a_large_document_was_compressed() {
        let bytes = || b"0123456789abcdef".repeat(COMPRESSED_BYTES_MIN / 16);
        let document = PublishDocument::from(bytes());
        let clone = document.clone();
        document.compress_if_large_and_unshared();
        assert!(matches!(&*clone.0.lock(), DocumentStorage::Compressed(_)));
        assert!(*clone.bytes() == bytes());
    }
}
