//! The digests that an object shares with withdrawn versions, and what they say about it.

use std::cell::OnceCell;
use std::collections::{BTreeMap, HashSet};

use cresset_interop::fingerprint::Fingerprint;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::Schema;

use super::entry::WithdrawnVersionDigests;
use super::key::KeyedDigest;
use super::list::SuppressionIndex;
use crate::catalog::SearchTerm;

pub(super) struct DigestMatch {
    /// `None` for the object as a whole.
    pub(super) source: Option<(usize, Fingerprint)>,
    pub(super) tlp: Tlp,
}

impl DigestMatch {
    /// Whether it is a value, such as a domain, that other sources find by themselves.
    fn is_technical_value(&self) -> bool {
        matches!(self.source, Some((_, Fingerprint::Value { is_personal: false, .. })))
    }

    pub(super) fn is_observation(&self) -> bool {
        matches!(self.source, Some((_, Fingerprint::Observation { .. })))
    }

    /// The term by which the catalog finds this part. It can be searched for elements and values, but not for text.
    pub(super) fn to_search_term(&self) -> Option<SearchTerm> {
        let (_, fingerprint) = self.source.as_ref()?;
        match fingerprint {
            Fingerprint::Version { element, .. } | Fingerprint::Element { element, .. } => {
                Some(SearchTerm::Element(*element))
            }
            Fingerprint::Observation { value, .. } | Fingerprint::Value { value, .. } => {
                Some(SearchTerm::Exact(value.clone()))
            }
            Fingerprint::Text(_) => None,
        }
    }
}

/// An object that has digests in common with withdrawn versions.
pub(super) struct ScreenedObject<'a> {
    pub(super) object: &'a CtiObject,
    pub(super) schema: &'a dyn Schema,
    pub(super) by_operator: bool,
    /// Whether its source has numbered it, rather than this hub.
    pub(super) has_source_version: bool,
    pub(super) is_edition: bool,
    /// Computed only if it is compared as a whole.
    pub(super) details: OnceCell<HashSet<KeyedDigest>>,
}

impl ScreenedObject<'_> {
    /// Whether this hub withdrew a version of this very object.
    pub(super) fn is_own_withdrawn_object(&self, withdrawn: &WithdrawnVersionDigests) -> bool {
        withdrawn.is_own && withdrawn.object == self.object.uuid
    }

    /// Whether only content that a restore has lost could tell a correction of `withdrawn` from a withdrawn version.
    pub(super) fn needs_lost_content_of(&self, withdrawn: &WithdrawnVersionDigests, list: &SuppressionIndex) -> bool {
        if !withdrawn.is_newest || !self.is_own_withdrawn_object(withdrawn) {
            return false;
        }

        // An erased value is refused by itself.
        if withdrawn.has_listed_value == Some(true) {
            return false;
        }

        let is_compared_by_content = !self.has_source_version || withdrawn.is_personal_data_withdrawal();
        is_compared_by_content && list.has_incomplete_version(&withdrawn.object)
    }

    /// Whether this is a feed, and something else was withdrawn for personal data.
    pub(super) fn is_feed_unrelated_to_erasure(&self, withdrawn: &WithdrawnVersionDigests) -> bool {
        self.is_edition && !self.is_own_withdrawn_object(withdrawn) && withdrawn.is_personal_data_withdrawal()
    }

    /// Whether it may be a copy of the newest withdrawn version, and has all of that one's content.
    pub(super) fn may_be_copy_of(
        &self,
        withdrawn: &WithdrawnVersionDigests,
        hits: &[(KeyedDigest, &DigestMatch)],
    ) -> bool {
        let shared = hits.iter().filter(|(digest, _)| withdrawn.content.binary_search(digest).is_ok()).count();
        if !withdrawn.is_newest || shared != withdrawn.content.len() {
            return false;
        }

        let is_comparable = withdrawn.is_personal_data_withdrawal() || !self.has_source_version;
        self.is_own_withdrawn_object(withdrawn)
            || (shared > 0 && is_comparable && !self.is_feed_unrelated_to_erasure(withdrawn))
    }
}

/// Adds a digest to `hits` if it is on the list. Of two occurrences, the one with the less restrictive TLP stays.
pub(super) fn record_hit_if_digest_listed(
    list: &SuppressionIndex,
    hits: &mut BTreeMap<KeyedDigest, DigestMatch>,
    digest: KeyedDigest,
    hit: DigestMatch,
) {
    let is_listed = list.positions_with_digest(digest).next().is_some();
    if is_listed && hits.get(&digest).is_none_or(|known| hit.tlp < known.tlp) {
        hits.insert(digest, hit);
    }
}

/// Whether a part of a withdrawn version is refused by itself, provided that nothing serves it any more.
pub(super) fn is_refused_part(
    withdrawn: &WithdrawnVersionDigests,
    digest: &KeyedDigest,
    hit: &DigestMatch,
    is_correction: bool,
) -> bool {
    let is_identity = !is_correction && withdrawn.identities.binary_search(digest).is_ok();
    let Some(correction) = &withdrawn.correction else { return is_identity };

    // The owner's next version kept this part, so it was not the reason.
    if correction.left_out.binary_search(digest).is_err() {
        return false;
    }

    // An inexact correction may have dropped a value such as a domain for ordinary reasons.
    let is_content = withdrawn.content.binary_search(digest).is_ok();
    is_identity || (is_content && (correction.is_exact || !hit.is_technical_value()))
}

/// Groups hits by the list position of each withdrawn version that has their digest.
pub(super) fn group_by_version<'h>(
    list: &SuppressionIndex,
    hits: &'h BTreeMap<KeyedDigest, DigestMatch>,
) -> BTreeMap<usize, Vec<(KeyedDigest, &'h DigestMatch)>> {
    let mut by_version = BTreeMap::<usize, Vec<_>>::new();
    for (digest, hit) in hits {
        for position in list.positions_with_digest(*digest) {
            by_version.entry(position).or_default().push((*digest, hit));
        }
    }
    by_version
}
