//! The identity of an advisory, and the metadata that a provider lists for it.

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use jiff::Timestamp;
use uuid::Uuid;

use super::CsafVersion;
use super::validate::parse_timestamp;
use crate::formats::format::ParseError;
use crate::values::json::Value;

/// The metadata of an advisory, from its `document` member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advisory {
    pub standard: CsafVersion,
    /// `publisher.namespace`.
    pub namespace: String,
    /// `tracking.id`.
    pub id: String,
    pub title: String,
    /// `tracking.initial_release_date`.
    pub published: Timestamp,
    /// The year of `published` as written, which names the advisory's directory at a provider.
    pub year: String,
    /// `tracking.current_release_date`.
    pub updated: Timestamp,
    /// The object version, derived from the revision history.
    pub version: ObjectVersion,
}

impl Advisory {
    /// Reads the metadata of a CSAF document.
    ///
    /// # Errors
    /// Fails if the document lacks a publisher, an ID or release dates.
    pub fn read(document: &Value<'_>) -> Result<Self, ParseError> {
        let reason = "it lacks a publisher's namespace, a tracking ID or a release date";
        document
            .get("document")
            .and_then(Self::parse_document_metadata)
            .ok_or(ParseError::NotThisFormat { format: "CSAF", reason })
    }

    fn parse_document_metadata(head: &Value<'_>) -> Option<Self> {
        let text = |parent: &Value<'_>, key: &str| Some(parent.get(key)?.text()?.into_owned());
        let tracking = head.get("tracking")?;
        let published = text(tracking, "initial_release_date")?;
        let updated = parse_timestamp(&text(tracking, "current_release_date")?)?;

        let revisions = tracking.get("revision_history")?.members();
        let revisions: Vec<_> = revisions.filter_map(|revision| parse_timestamp(&text(&revision, "date")?)).collect();
        let latest = revisions.iter().copied().fold(updated, Timestamp::max);
        // Revisions may share a date. Each uses two version numbers, leaving one for the notice that it is superseded.
        let version = u64::try_from(latest.as_second()).unwrap_or(0) + 2 * (revisions.len() as u64).saturating_sub(1);

        Some(Self {
            standard: if text(head, "csaf_version")? == "2.1" { CsafVersion::V2_1 } else { CsafVersion::V2_0 },
            namespace: text(head.get("publisher")?, "namespace")?,
            id: text(tracking, "id")?,
            title: text(head, "title")?,
            published: parse_timestamp(&published)?,
            year: published.get(..4)?.to_owned(),
            updated,
            version: ObjectVersion(version),
        })
    }

    /// The object UUID. CSAF makes the pair of namespace and ID unique, so every hub derives the same UUID.
    pub fn uuid(&self) -> ObjectUuid {
        derive_uuid(&format!("csaf:advisory\n{}\n{}", self.namespace, self.id))
    }
}

/// The name of the file for a tracking ID, without `.json` (CSAF 2.0, section 5.1).
pub fn file_name(id: &str) -> String {
    let mut name = String::new();
    for c in id.to_lowercase().chars() {
        if matches!(c, '+' | '-' | 'a'..='z' | '0'..='9') {
            name.push(c);
        } else if !name.ends_with('_') {
            name.push('_');
        }
    }
    name
}

/// The UUID of the tracking ID's unit, derived from its [`file_name`] so that the index can look up the file.
pub fn file_uuid(name: &str) -> ObjectUuid {
    derive_uuid(&format!("csaf:file\n{name}"))
}

fn derive_uuid(name: &str) -> ObjectUuid {
    ObjectUuid(Uuid::new_v5(&Uuid::NAMESPACE_URL, name.as_bytes()).into_bytes())
}
