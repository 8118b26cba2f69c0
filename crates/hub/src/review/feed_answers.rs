//! Reviewers' answers about a feed. Its source cannot add tags, so the hub writes them into each edition.

use std::collections::{BTreeMap, BTreeSet};

use cresset_interop::feed::{Edition, FeedAnswers, list_comments};
use cresset_interop::signs::Fingerprint;
use cresset_policy::detectors::has_identifier;
use cresset_protocol::domain;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use minicbor::{Decode, Encode};

/// The answers that hold for the next edition. They have only UUIDs and digests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct EditionAnswers {
    /// The role of each value, with the digest of the comment that the reviewer saw.
    #[n(0)]
    roles: BTreeMap<ObjectUuid, (IdentifierRole, Fingerprint)>,
    /// The label that each unclear line was given.
    #[n(1)]
    labels: BTreeMap<Fingerprint, Tlp>,
    /// The version of the last edition and its unclear lines, which are not in its document.
    #[n(2)]
    asked: Option<(ObjectVersion, BTreeSet<Fingerprint>)>,
}

impl EditionAnswers {
    /// Records the role of some values of the edition `native`.
    pub(super) fn record_role(&mut self, native: &[u8], values: &BTreeSet<ObjectUuid>, role: IdentifierRole) {
        for (value, comment) in list_comments(native).into_iter().filter(|(value, _)| values.contains(value)) {
            self.roles.insert(value, (role, digest_comment(&value, &comment)));
        }
    }

    /// Records a label for the unclear lines of the edition with this version. Returns whether those are known.
    pub(super) fn record_label(&mut self, version: ObjectVersion, label: Tlp) -> bool {
        let Some((_, lines)) = self.asked.as_ref().filter(|(asked, _)| *asked <= version) else { return false };
        self.labels = lines.iter().map(|line| (*line, label)).collect();
        true
    }

    /// Forgets the values that a new edition lacks, and notes what a reviewer of it would be asked.
    pub(super) fn advance_to(&mut self, edition: &Edition, version: ObjectVersion) {
        self.roles.retain(|value, _| edition.values.contains(value));
        self.asked =
            edition.header.unclear_lines.clone().filter(|lines| !lines.is_empty()).map(|lines| (version, lines));
    }

    /// Makes no label wider than the one that the publisher sets now.
    pub(crate) fn raise_labels_to(&mut self, floor: Tlp) {
        self.labels.values_mut().for_each(|label| *label = floor.max(*label));
    }
}

impl FeedAnswers for EditionAnswers {
    fn find_role(&self, value: &ObjectUuid, comment: &str) -> Option<IdentifierRole> {
        let (role, seen) = self.roles.get(value)?;

        // The tag covers the comment too, so it must not release somebody whom a new comment names.
        let names_others = has_identifier(comment) && *seen != digest_comment(value, comment);
        if *role == IdentifierRole::Attacker && names_others { None } else { Some(*role) }
    }

    fn find_label(&self, unclear_lines: &BTreeSet<Fingerprint>) -> Option<Tlp> {
        let labels: Option<Vec<Tlp>> = unclear_lines.iter().map(|line| self.labels.get(line).copied()).collect();
        labels?.into_iter().max()
    }
}

fn digest_comment(value: &ObjectUuid, comment: &str) -> Fingerprint {
    domain::NATIVE.digest(&[value.0.as_slice(), comment.as_bytes()]).first_chunk().copied().unwrap_or_default()
}
