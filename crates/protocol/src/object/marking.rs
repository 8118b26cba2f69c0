//! Markings: all handling data of a unit, and their lattice (FIRST TLP 2.0, PAP, releasability).
//!
//! [`HandlingRules`] is the editable set of rules that an owner declares; [`Marking`] is its immutable form. A marking can only
//! be created, decoded or merged, and a merge is at least as strict as both inputs. Nobody can widen another hub's marking,
//! because the attribute tree in the owner's log commits to it.

#[cfg(test)]
mod tests;

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::ops::{Deref, Not};
use std::sync::Arc;

use minicbor::{Decode, Decoder, Encode, Encoder, decode, encode};
use thiserror::Error;

use crate::ids::{Country, GroupId, HubId, UnixSeconds};
use crate::limits::{MARKING_LIST_MAX, MARKING_TEXT_BYTES_MAX, OBJECT_MARKINGS_MAX};

/// All handling data of one unit, as its owner states it.
///
/// Deliberately not `Clone`, so that a [`Marking`] cannot be copied and then weakened.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct HandlingRules {
    /// Who may see the unit.
    #[n(0)]
    pub tlp: Tlp,
    /// How the unit may be used.
    #[n(1)]
    pub pap: Pap,
    /// Countries that it may be released to; `None` is no restriction, the empty set is nobody.
    #[n(2)]
    pub releasable_to: Option<BTreeSet<Country>>,
    /// Countries that it must not be released to.
    #[cbor(n(3), skip_if = "BTreeSet::is_empty")]
    pub not_releasable_to: BTreeSet<Country>,
    /// Hubs that it must not be released to.
    #[cbor(n(4), skip_if = "BTreeSet::is_empty")]
    pub not_releasable_to_hubs: BTreeSet<HubId>,
    /// Sharing groups that it is limited to; `None` is no restriction, the empty set is nobody.
    #[n(5)]
    pub groups: Option<BTreeSet<GroupId>>,
    /// Purpose limitations for processing. All of them apply.
    #[cbor(n(6), skip_if = "BTreeSet::is_empty")]
    pub purposes: BTreeSet<String>,
    /// Lawful bases of processing.
    #[cbor(n(7), skip_if = "BTreeSet::is_empty")]
    pub lawful_bases: BTreeSet<String>,
    /// National and EU classification marks: such content is refused at intake.
    #[cbor(n(8), skip_if = "BTreeSet::is_empty")]
    pub classifications: BTreeSet<String>,
    /// Exercise data: never mixes with real data.
    #[cbor(n(9), skip_if = "Not::not")]
    pub exercise: bool,
    /// Embargo.
    #[n(10)]
    pub not_before: Option<UnixSeconds>,
    /// Retention limit.
    #[n(11)]
    pub destroy_by: Option<UnixSeconds>,
    /// Licence terms of feeds; all of them apply.
    #[cbor(n(12), skip_if = "BTreeSet::is_empty")]
    pub licences: BTreeSet<String>,
    /// `tlp:ex:chr`: strip the source's attribution.
    #[cbor(n(13), skip_if = "Not::not")]
    pub strip_attribution: bool,
    /// Languages of free text (BCP 47).
    #[cbor(n(14), skip_if = "BTreeSet::is_empty")]
    pub languages: BTreeSet<String>,
    /// Whether the value identifies an attacker, a bystander or a victim.
    #[n(15)]
    pub identifier_role: Option<IdentifierRole>,
    /// The TLP was not stated but is a default (agreed for the source, or AMBER+STRICT).
    #[cbor(n(16), skip_if = "Not::not")]
    pub tlp_is_default: bool,
    /// Why the unit is held for manual review, if it is.
    #[n(17)]
    pub held: Option<HeldReason>,
    /// Hubs that it may be released to; `None` is no restriction, the empty set is nobody.
    #[n(18)]
    pub releasable_to_hubs: Option<BTreeSet<HubId>>,
}

impl HandlingRules {
    /// Only a TLP and the default PAP (AMBER). Extend it as in `HandlingRules { exercise: true, ..HandlingRules::new(Tlp::Green) }`.
    pub fn new(tlp: Tlp) -> Self {
        Self {
            tlp,
            pap: Pap::Amber,
            releasable_to: None,
            not_releasable_to: BTreeSet::new(),
            not_releasable_to_hubs: BTreeSet::new(),
            groups: None,
            purposes: BTreeSet::new(),
            lawful_bases: BTreeSet::new(),
            classifications: BTreeSet::new(),
            exercise: false,
            not_before: None,
            destroy_by: None,
            licences: BTreeSet::new(),
            strip_attribution: false,
            languages: BTreeSet::new(),
            identifier_role: None,
            tlp_is_default: false,
            held: None,
            releasable_to_hubs: None,
        }
    }

    /// AMBER+STRICT by default: nobody stated a TLP.
    pub fn unlabelled() -> Self {
        Self { tlp_is_default: true, ..Self::new(Tlp::AmberStrict) }
    }

    /// RED and held for review: the label could not be trusted.
    pub fn held(reason: HeldReason) -> Self {
        Self { held: Some(reason), ..Self::new(Tlp::Red) }
    }

    /// Combines two sets of handling rules, taking the stricter value of each field. An indicator inside an event,
    /// for example, must obey both its own rules and the event's.
    ///
    /// Lists that allow are intersected, and lists that forbid or oblige are united. Labels such as TLP (who may
    /// see it) and PAP (what they may do with it) ascend by strictness, so `max` picks the stricter.
    fn merge_strictest(&self, other: &Self) -> Self {
        // This flag says that the TLP level was assumed, not written by the author. It follows the level that wins.
        let tlp_is_default = match self.tlp.cmp(&other.tlp) {
            Ordering::Greater => self.tlp_is_default,
            Ordering::Less => other.tlp_is_default,
            // An explicit label takes precedence over a default of the same level.
            Ordering::Equal => self.tlp_is_default && other.tlp_is_default,
        };

        Self {
            tlp: self.tlp.max(other.tlp),
            pap: self.pap.max(other.pap),
            releasable_to: intersect(&self.releasable_to, &other.releasable_to),
            not_releasable_to: &self.not_releasable_to | &other.not_releasable_to,
            not_releasable_to_hubs: &self.not_releasable_to_hubs | &other.not_releasable_to_hubs,
            groups: intersect(&self.groups, &other.groups),
            purposes: &self.purposes | &other.purposes,
            lawful_bases: &self.lawful_bases | &other.lawful_bases,
            classifications: &self.classifications | &other.classifications,
            exercise: self.exercise || other.exercise,

            // The later embargo and the earlier deadline win. `Option::min` would let "no deadline" win instead.
            not_before: self.not_before.max(other.not_before),
            destroy_by: self.destroy_by.into_iter().chain(other.destroy_by).min(),
            licences: &self.licences | &other.licences,
            strip_attribution: self.strip_attribution || other.strip_attribution,
            languages: &self.languages | &other.languages,
            identifier_role: self.identifier_role.max(other.identifier_role),
            tlp_is_default,

            // If either side must wait for a person's review, so must the result.
            held: self.held.max(other.held),
            releasable_to_hubs: intersect(&self.releasable_to_hubs, &other.releasable_to_hubs),
        }
    }
}

/// The immutable handling rules of a unit. Dereferences to [`HandlingRules`], encodes canonically, and is cheap to clone.
///
/// A field cannot be changed:
///
/// ```compile_fail,E0594
/// use cresset_protocol::object::marking::{Marking, Tlp};
/// let mut marking = Marking::new(Tlp::Red);
/// marking.tlp = Tlp::Clear;
/// ```
///
/// Nor can a weaker marking be built from the remaining fields:
///
/// ```compile_fail,E0507
/// use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};
/// let marking = Marking::new(Tlp::Red);
/// let weaker = HandlingRules { tlp: Tlp::Clear, ..*marking };
/// ```
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Marking(Arc<HandlingRules>);

impl Marking {
    /// The pointer address, which identifies the marking for as long as a clone of it is alive.
    fn pointer_address(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }

    /// Whether its address can be met again.
    fn has_clones(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }

    /// The marking that an owner states.
    ///
    /// # Errors
    /// A list or text beyond its limit.
    pub fn stated(handling: HandlingRules) -> Result<Self, MarkingError> {
        let marking = Self(Arc::new(handling));
        marking.check_limits().map(|()| marking)
    }

    /// Nothing but a TLP and the default PAP (AMBER).
    pub fn new(tlp: Tlp) -> Self {
        Self(Arc::new(HandlingRules::new(tlp)))
    }

    /// AMBER+STRICT by default: nobody stated a TLP.
    pub fn unlabelled() -> Self {
        Self(Arc::new(HandlingRules::unlabelled()))
    }

    /// RED and held for review: the label could not be trusted.
    pub fn held(reason: HeldReason) -> Self {
        Self(Arc::new(HandlingRules::held(reason)))
    }

    /// Combines two markings, taking the stricter value of each field.
    #[must_use]
    pub fn merge(&self, other: &Self) -> Self {
        if self == other { self.clone() } else { self.reuse_if_equal(self.merge_strictest(other)) }
    }

    /// Applies a source's agreed TLP if there is no explicit label. An earlier agreed TLP can only get stricter; CLEAR is ignored.
    pub(super) fn with_default_tlp(&self, agreed: Tlp) -> Self {
        if !self.tlp_is_default || agreed == Tlp::Clear {
            return self.clone();
        }
        let mut handling = self.merge_strictest(self);
        handling.tlp = if self.tlp == Tlp::AmberStrict { agreed } else { agreed.max(self.tlp) };
        self.reuse_if_equal(handling)
    }

    /// Whether `self` is at least as strict as `other`: a merge would not change it.
    pub fn at_least_as_strict_as(&self, other: &Self) -> bool {
        self == other || self.merge_strictest(other) == **self
    }

    /// Checks that no list in these handling rules has too many members, and that no text in them is too long.
    ///
    /// Merging two valid markings can exceed the limits. The error names the first field that does.
    pub fn check_limits(&self) -> Result<(), MarkingError> {
        // Pair each list with its field name, for the error.
        let text_lists = [
            ("purposes", &self.purposes),
            ("lawful_bases", &self.lawful_bases),
            ("classifications", &self.classifications),
            ("licences", &self.licences),
            ("languages", &self.languages),
        ];

        // An allow list of `None` means "no restriction", and has no members.
        let recipient_counts = [
            ("releasable_to", self.releasable_to.as_ref().map_or(0, BTreeSet::len)),
            ("not_releasable_to", self.not_releasable_to.len()),
            ("releasable_to_hubs", self.releasable_to_hubs.as_ref().map_or(0, BTreeSet::len)),
            ("not_releasable_to_hubs", self.not_releasable_to_hubs.len()),
            ("groups", self.groups.as_ref().map_or(0, BTreeSet::len)),
        ];

        // All lists have the same limit on their number of members.
        let text_counts = text_lists.map(|(field, list)| (field, list.len()));
        for (field, len) in recipient_counts.into_iter().chain(text_counts) {
            if len > MARKING_LIST_MAX {
                return Err(MarkingError::TooMany { field, len });
            }
        }

        // Recipients are ids of a fixed size, so only free text needs a limit on its length.
        for (field, list) in text_lists {
            if list.iter().any(|text| text.len() > MARKING_TEXT_BYTES_MAX) {
                return Err(MarkingError::TooLong { field });
            }
        }

        Ok(())
    }

    /// Wraps `handling`, reusing this marking's allocation if they are equal.
    fn reuse_if_equal(&self, handling: HandlingRules) -> Self {
        if handling == **self { self.clone() } else { Self(Arc::new(handling)) }
    }
}

impl Deref for Marking {
    type Target = HandlingRules;

    fn deref(&self) -> &HandlingRules {
        &self.0
    }
}

impl<C> Encode<C> for Marking {
    fn encode<W: encode::Write>(&self, e: &mut Encoder<W>, context: &mut C) -> Result<(), encode::Error<W::Error>> {
        self.0.encode(e, context)
    }
}

impl<'b, C> Decode<'b, C> for Marking {
    fn decode(d: &mut Decoder<'b>, context: &mut C) -> Result<Self, decode::Error> {
        let at = d.position();
        let handling = HandlingRules::decode(d, context)?;
        Self::stated(handling).map_err(|_| decode::Error::message("marking beyond its limits").at(at))
    }
}

fn intersect<T: Ord + Clone>(a: &Option<BTreeSet<T>>, b: &Option<BTreeSet<T>>) -> Option<BTreeSet<T>> {
    match (a, b) {
        (Some(a), Some(b)) => Some(a & b),
        (one, other) => one.clone().or_else(|| other.clone()),
    }
}

/// A marking beyond its limits.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum MarkingError {
    #[error("marking field `{field}` has {len} members where at most {MARKING_LIST_MAX} are allowed")]
    TooMany {
        field: &'static str,
        /// Its length.
        len: usize,
    },
    #[error("marking field `{field}` has a text longer than {MARKING_TEXT_BYTES_MAX} bytes")]
    TooLong { field: &'static str },
}

/// Traffic Light Protocol 2.0 (FIRST, August 2022), ascending by strictness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Tlp {
    /// No limit on disclosure.
    #[n(0)]
    Clear,
    /// The community.
    #[n(1)]
    Green,
    /// The organisation and its clients, on a need-to-know basis.
    #[n(2)]
    Amber,
    /// The organisation only.
    #[n(3)]
    AmberStrict,
    /// Named recipients only.
    #[n(4)]
    Red,
}

impl Tlp {
    /// Every label, ascending by strictness.
    pub const ALL: [Self; 5] = [Self::Clear, Self::Green, Self::Amber, Self::AmberStrict, Self::Red];

    /// Parses a label that a user gives in an option, a query or a form, such as `amber` or `TLP:AMBER+STRICT`.
    ///
    /// Case and spaces are ignored, and TLP 1.0's `white` is CLEAR. This is too lenient for labels in documents and
    /// policies, where an unknown spelling must not permit sharing.
    pub fn from_user_input(text: &str) -> Option<Self> {
        let name = text.trim().to_uppercase().replace(' ', "");
        match name.trim_start_matches("TLP:") {
            "CLEAR" | "WHITE" => Some(Self::Clear),
            "GREEN" => Some(Self::Green),
            "AMBER" => Some(Self::Amber),
            // In a query string, an unescaped `+` arrives as a space.
            "AMBER+STRICT" | "AMBER-STRICT" | "AMBERSTRICT" => Some(Self::AmberStrict),
            "RED" => Some(Self::Red),
            _ => None,
        }
    }

    /// The label as FIRST writes it.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Clear => "TLP:CLEAR",
            Self::Green => "TLP:GREEN",
            Self::Amber => "TLP:AMBER",
            Self::AmberStrict => "TLP:AMBER+STRICT",
            Self::Red => "TLP:RED",
        }
    }
}

impl fmt::Display for Tlp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

/// Permissible Actions Protocol, ascending by strictness.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum Pap {
    /// No limit on use.
    #[n(0)]
    Clear,
    /// Active actions allowed (ping, block).
    #[n(1)]
    Green,
    /// Passive cross-checks.
    #[n(2)]
    Amber,
    /// Undetectable, passive actions only.
    #[n(3)]
    Red,
}

impl Pap {
    /// Every label, ascending by strictness.
    pub const ALL: [Self; 4] = [Self::Clear, Self::Green, Self::Amber, Self::Red];

    /// The label as the PAP taxonomy writes it.
    pub const fn label(self) -> &'static str {
        match self {
            Self::Clear => "PAP:CLEAR",
            Self::Green => "PAP:GREEN",
            Self::Amber => "PAP:AMBER",
            Self::Red => "PAP:RED",
        }
    }
}

impl fmt::Display for Pap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.label())
    }
}

/// Whom an identifier belongs to; decides about personal data. Ascending by how much it needs protecting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum IdentifierRole {
    /// Attacker infrastructure or nothing personal.
    #[default]
    #[n(0)]
    Attacker,
    /// Unspecified, and possibly personal data.
    #[n(1)]
    Unknown,
    /// An uninvolved or incidental third party.
    #[n(2)]
    Bystander,
    #[n(3)]
    Victim,
}

impl IdentifierRole {
    /// The tags with which analysts declare an identifier's role.
    const TAGS: [(&str, Self); 3] = [
        ("cresset:identifier=\"attacker\"", Self::Attacker),
        ("cresset:identifier=\"bystander\"", Self::Bystander),
        ("cresset:identifier=\"victim\"", Self::Victim),
    ];

    /// The tag that declares this role. `Unknown` has none.
    pub fn tag(self) -> Option<&'static str> {
        Self::TAGS.into_iter().find(|(_, role)| *role == self).map(|(tag, _)| tag)
    }

    /// Parses a role tag.
    pub fn of_tag(tag: &str) -> Option<Self> {
        Self::TAGS.into_iter().find(|(known, _)| *known == tag).map(|(_, role)| role)
    }
}

/// Why a unit is held for manual review, in ascending severity.
///
/// A merge keeps the more severe reason. The other appears when the corrected object is published again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(index_only)]
pub enum HeldReason {
    /// An identifier whose role nobody stated.
    #[n(3)]
    UnknownRole,
    /// A `tlp:*` label that is not in TLP 2.0.
    #[n(0)]
    UnknownLabel,
    /// A label with look-alike letters, odd case or spacing.
    #[n(1)]
    LookAlikeLabel,
    /// A classification mark.
    #[n(2)]
    Classified,
}

/// Interns markings. Looks up by pointer first, because millions of units share a few markings that can be costly to compare.
#[derive(Clone, Default)]
pub(super) struct MarkingInterner {
    by_content: BTreeMap<Marking, u32>,
    /// Cache by pointer address. Each entry keeps its marking alive, so that the address cannot be reused.
    by_address: HashMap<usize, (Marking, u32)>,
    /// The marking that was cached last. A parser gives each unit its own copy, which mostly equals that one.
    last: Option<(Marking, u32)>,
}

impl MarkingInterner {
    pub(super) fn look_up_and_cache_number(&mut self, marking: &Marking) -> Option<u32> {
        if let Some((_, number)) = self.by_address.get(&marking.pointer_address()) {
            return Some(*number);
        }
        if let Some((last, number)) = &self.last
            && last == marking
            && !marking.has_clones()
        {
            return Some(*number);
        }

        let number = *self.by_content.get(marking)?;
        self.cache_address(marking, number);
        Some(number)
    }

    /// Assigns the next number to a marking for which [`Self::look_up_and_cache_number`] returned `None`.
    pub(super) fn assign_next_number(&mut self, marking: &Marking) -> u32 {
        let number = self.by_content.len() as u32;
        self.by_content.insert(marking.clone(), number);
        self.cache_address(marking, number);
        number
    }

    fn cache_address(&mut self, marking: &Marking, number: u32) {
        if self.by_address.len() >= OBJECT_MARKINGS_MAX {
            self.by_address.clear();
        }
        self.last = Some((marking.clone(), number));
        self.by_address.insert(marking.pointer_address(), (marking.clone(), number));
    }
}
