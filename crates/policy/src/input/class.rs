//! The marking class: everything about a unit that policy looks at.

use std::collections::BTreeSet;
use std::ops::Not;

use cresset_protocol::codec;
use cresset_protocol::ids::{Country, GroupId, HubId, UnixSeconds};
use cresset_protocol::limits::{MARKING_LIST_MAX, MARKING_TEXT_BYTES_MAX};
use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::sector::Sector;
use minicbor::{Decode, Encode};

/// A marking and the detectors' findings, as rules see them. Equal classes have equal encodings and get equal decisions.
///
/// The text of classification marks is reduced to their presence, so that no record copies it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct MarkingClass {
    /// Who may see the content.
    #[n(0)]
    pub tlp: Tlp,
    /// What readers may do with the content.
    #[n(1)]
    pub pap: Pap,
    /// If set, the only countries that may receive the content.
    #[n(2)]
    pub releasable_to: Option<BTreeSet<Country>>,
    /// Countries that must not receive the content.
    #[cbor(n(3), skip_if = "BTreeSet::is_empty")]
    pub not_releasable_to: BTreeSet<Country>,
    /// Hubs that must not receive the content.
    #[cbor(n(4), skip_if = "BTreeSet::is_empty")]
    pub not_releasable_to_hubs: BTreeSet<HubId>,
    /// Sharing groups that it is limited to.
    #[n(5)]
    pub groups: Option<BTreeSet<GroupId>>,
    /// Purposes of processing.
    #[cbor(n(6), skip_if = "BTreeSet::is_empty")]
    pub purposes: BTreeSet<String>,
    /// Lawful bases of processing.
    #[cbor(n(7), skip_if = "BTreeSet::is_empty")]
    pub lawful_bases: BTreeSet<String>,
    /// It carries a classification mark.
    #[cbor(n(8), skip_if = "Not::not")]
    pub classified: bool,
    /// Exercise data.
    #[cbor(n(9), skip_if = "Not::not")]
    pub exercise: bool,
    /// Embargo.
    #[n(10)]
    pub not_before: Option<UnixSeconds>,
    /// Retention limit.
    #[n(11)]
    pub destroy_by: Option<UnixSeconds>,
    /// Feed licence terms.
    #[cbor(n(12), skip_if = "BTreeSet::is_empty")]
    pub licences: BTreeSet<String>,
    /// Attribution must be removed before release.
    #[cbor(n(13), skip_if = "Not::not")]
    pub strip_attribution: bool,
    /// Whether the unit's identifier belongs to an attacker, a victim or someone else.
    #[cbor(n(14), skip_if = "is_attacker")]
    pub identifier_role: IdentifierRole,
    /// The TLP is a default, because the content had no label.
    #[cbor(n(15), skip_if = "Not::not")]
    pub tlp_is_default: bool,
    /// Why the unit is held for review, if it is.
    #[n(16)]
    pub held: Option<HeldReason>,
    /// If set, the only hubs that may receive the content.
    #[n(17)]
    pub releasable_to_hubs: Option<BTreeSet<HubId>>,
    /// What detectors found in its values.
    #[cbor(n(18), skip_if = "DetectorFindings::is_empty")]
    pub findings: DetectorFindings,
}

impl From<&Marking> for MarkingClass {
    /// Copies what rules may see of a marking. The detectors' findings start empty.
    fn from(marking: &Marking) -> Self {
        Self {
            tlp: marking.tlp,
            pap: marking.pap,
            releasable_to: marking.releasable_to.clone(),
            not_releasable_to: marking.not_releasable_to.clone(),
            not_releasable_to_hubs: marking.not_releasable_to_hubs.clone(),
            groups: marking.groups.clone(),
            purposes: marking.purposes.clone(),
            lawful_bases: marking.lawful_bases.clone(),
            // Only the presence of a mark is kept, so that no log record copies its text.
            classified: !marking.classifications.is_empty(),
            exercise: marking.exercise,
            not_before: marking.not_before,
            destroy_by: marking.destroy_by,
            licences: marking.licences.clone(),
            strip_attribution: marking.strip_attribution,
            identifier_role: marking.identifier_role.unwrap_or_default(),
            tlp_is_default: marking.tlp_is_default,
            held: marking.held,
            releasable_to_hubs: marking.releasable_to_hubs.clone(),
            findings: DetectorFindings::default(),
        }
    }
}

impl MarkingClass {
    /// The canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Whether the lists and strings respect the size limits of a `Marking`.
    pub(crate) fn is_within_limits(&self) -> bool {
        let texts = [&self.purposes, &self.lawful_bases, &self.licences];
        let lists = [
            self.releasable_to.as_ref().map_or(0, BTreeSet::len),
            self.not_releasable_to.len(),
            self.releasable_to_hubs.as_ref().map_or(0, BTreeSet::len),
            self.not_releasable_to_hubs.len(),
            self.groups.as_ref().map_or(0, BTreeSet::len),
        ];
        lists.into_iter().chain(texts.map(BTreeSet::len)).all(|len| len <= MARKING_LIST_MAX)
            && texts.into_iter().flatten().all(|text| text.len() <= MARKING_TEXT_BYTES_MAX)
    }
}

fn is_attacker(role: &IdentifierRole) -> bool {
    *role == IdentifierRole::Attacker
}

/// What detectors found in the values of a unit: classes, never values.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct DetectorFindings {
    #[cbor(n(0), skip_if = "BTreeSet::is_empty")]
    pub personal_data: BTreeSet<PersonalData>,
    #[cbor(n(1), skip_if = "BTreeSet::is_empty")]
    pub victim_countries: BTreeSet<Country>,
    #[cbor(n(2), skip_if = "BTreeSet::is_empty")]
    pub victim_sectors: BTreeSet<Sector>,
    /// The generalisations available for the unit's identifier, such as network or country. Empty for an attacker's identifier.
    #[cbor(n(3), skip_if = "BTreeSet::is_empty")]
    pub coarser: BTreeSet<CoarserForm>,
}

impl DetectorFindings {
    /// Whether nothing was found.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A class of personal data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum PersonalData {
    /// An e-mail address.
    #[n(0)]
    EmailAddress,
    #[n(1)]
    IpAddress,
    /// A telephone number.
    #[n(2)]
    Telephone,
    /// A person's name.
    #[n(3)]
    Name,
    /// An account or user name.
    #[n(4)]
    Account,
    /// A bank account or payment card.
    #[n(5)]
    Payment,
    /// The number of an identity document.
    #[n(6)]
    IdentityDocument,
}
