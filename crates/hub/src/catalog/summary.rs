//! Summaries: what a reader needs to decide policy and to list an object or a draft without opening all of it.

use std::collections::{BTreeSet, HashMap};

use cresset_interop::dates::StatedDates;
use cresset_interop::feed::FEED_TAG;
use cresset_interop::fields::{of_object, states_pap_amber, texts};
use cresset_interop::signs::unit_states_pap_amber;
use cresset_interop::stix::markings_may_state_pap_amber;
use cresset_policy::MarkingClass;
use cresset_policy::detectors::{DETECTORS_VERSION, Detectors, Victims, stated_kind_in};
use cresset_protocol::object::cti::{ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, HeldReason, IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::proven::ViewDigest;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::sector::Sectors;
use cresset_protocol::object::units::Units;
use cresset_protocol::{codec, domain};
use minicbor::{Decode, Decoder, Encode};

/// Increment this whenever the summary of an unchanged object would differ, for example with new detectors. Stored summaries of
/// other versions are ignored and recomputed, but their verification records still count.
const SUMMARY_VERSION: u8 = 2;
const TITLE_CHARS_MAX: usize = 120;
const TAGS_MAX: usize = 256;
/// Longer tags and sources are omitted from the summary.
const NAME_BYTES_MAX: usize = 1_024;

/// Marker byte appended to a stored summary to encode [`VerificationRecord::Small`].
const VERIFIED_SMALL: [u8; 1] = [1];

/// Records in a summary that its view was verified before it was stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum VerificationRecord {
    /// Summary and view share a data key that encrypts no other view, so decrypting the view proves that it is the verified one.
    Small,
    /// A larger view is read in several passes; the digest ensures that each pass sees the verified bytes.
    Digest(ViewDigest),
}

/// The marking classes of an object's units.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitClassification {
    /// The distinct marking classes, in order of first use.
    pub classes: Vec<MarkingClass>,
    /// Index into `classes` for the top-level unit. A reader who may not see that unit sees nothing of the object.
    pub container: usize,
    /// Index of each unit's class.
    pub by_unit: Vec<usize>,
}

impl UnitClassification {
    /// Classifies every unit. `None` for a view without its top-level unit.
    pub fn classify_units(units: &Units, schema: &dyn Schema) -> Option<Self> {
        Self::classify_and_visit(units, schema, &Victims::of_in(schema, units), |_, _| {})
    }

    /// Classifies some units of an object as [`Self::classify_units`] does within the whole. The victims that any unit names count for all of them.
    pub(crate) fn classify_part(units: &Units, schema: &dyn Schema, whole: &CatalogSummary) -> Option<Self> {
        let found = &whole.classes.get(whole.container)?.findings;
        let mut victims = Victims::of_in(schema, units).with_sectors(found.victim_sectors.iter().copied().collect());
        victims.countries.append(&mut found.victim_countries.clone());
        Self::classify_and_visit(units, schema, &victims, |_, _| {})
    }

    /// Groups the parts (units) of an object into classes that policy treats alike, so that it is asked once for
    /// each class instead of once for each of thousands of parts. Calls `visit` with every unit and the index of
    /// its class. `None` if the container, the top-level unit with the object's title, is missing.
    fn classify_and_visit(
        units: &Units,
        schema: &dyn Schema,
        victims: &Victims,
        mut visit: impl FnMut(&Unit, usize),
    ) -> Option<Self> {
        let container_position = units.iter().position(|unit| unit.kind == UnitKind::Container)?;
        let container_marking = units.get(container_position)?.marking.clone();

        let mut index_by_class = HashMap::<MarkingClass, usize>::new();
        let mut classes = Vec::new();
        let mut by_unit = Vec::with_capacity(units.len());
        let mut reusable: Option<(Marking, usize)> = None;
        for unit in units.iter() {
            if let Some((marking, index)) = &reusable
                && *marking == unit.marking
            {
                by_unit.push(*index);
                visit(&unit, *index);
                continue;
            }

            // A unit is marked at least as strictly as the object's top-level unit, regardless of the parser's output.
            let class = MarkingClass::of_unit_in(schema, &unit, &unit.marking.merge(&container_marking), victims);
            let is_reusable = class.depends_only_on_marking();

            // Classes are numbered in the order of their first use.
            let index = *index_by_class.entry(class).or_insert_with_key(|class| {
                classes.push(class.clone());
                classes.len() - 1
            });
            reusable = is_reusable.then(|| (unit.marking.clone(), index));
            by_unit.push(index);
            visit(&unit, index);
        }

        Some(Self { container: *by_unit.get(container_position)?, classes, by_unit })
    }
}

/// The metadata of one object version. Title, tags and source are unredacted: if policy attaches obligations to their class, read
/// them from the redacted object instead.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct CatalogSummary {
    /// Shortened, and without control characters.
    #[cbor(skip)]
    pub title: String,
    /// Index into `classes` of the title's marking.
    #[n(0)]
    pub title_class: usize,
    /// Identifier of the organisation that created it.
    #[n(1)]
    pub source: Option<String>,
    /// Name of that organisation; empty if the object does not say.
    #[n(2)]
    pub source_name: String,
    /// The kind of object, according to its tags.
    #[n(3)]
    pub kind: ObjectKind,
    /// As [`UnitClassification::classes`].
    #[n(4)]
    pub classes: Vec<MarkingClass>,
    /// As [`UnitClassification::container`].
    #[n(5)]
    pub container: usize,
    /// Distinct tags, those on the object as a whole first.
    #[n(6)]
    pub tags: Vec<SummaryTag>,
    /// Whether it has tags that are not listed.
    #[n(7)]
    pub more_tags: bool,
    /// Whether a tag, field or STIX marking may state PAP:AMBER, so that it is not only assumed.
    #[n(8)]
    pub states_pap_amber: bool,
    /// `None` where it is not needed, as in an outline.
    #[n(9)]
    pub authorship: Option<Authorship>,
}

/// Which marking classes hold an object's dates and creator, so that a reader who sees only some classes need not open it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Authorship {
    /// The dates in each class that has any, sorted by class.
    #[n(0)]
    pub dates: Vec<(usize, StatedDates)>,
    /// The classes that name the creator.
    #[n(1)]
    pub creator_classes: Vec<usize>,
}

impl Authorship {
    fn add_unit(&mut self, schema: &dyn Schema, unit: &Unit, class: usize) {
        let dates = StatedDates::of_unit_in(schema, unit);
        if !dates.is_empty() {
            self.merge_dates(class, dates);
        }

        if matches!(unit.kind, UnitKind::Container | UnitKind::Other)
            && !self.creator_classes.contains(&class)
            && texts(schema, unit, FieldRoles::CREATOR_ID | FieldRoles::CREATOR_NAME).next().is_some()
        {
            self.creator_classes.push(class);
        }
    }

    /// Merges dates into those of a class, and keeps the classes sorted.
    fn merge_dates(&mut self, class: usize, dates: StatedDates) {
        match self.dates.binary_search_by_key(&class, |(class, _)| *class) {
            Ok(at) => {
                if let Some((_, known)) = self.dates.get_mut(at) {
                    *known = known.merge(dates);
                }
            }
            Err(at) => self.dates.insert(at, (class, dates)),
        }
    }
}

/// A tag in a [`CatalogSummary`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub struct SummaryTag {
    /// Its text.
    #[n(0)]
    pub name: String,
    /// Index of the tag's marking in [`CatalogSummary::classes`].
    #[n(1)]
    pub class: usize,
    /// Whether it is on the object as a whole.
    #[n(2)]
    pub on_container: bool,
}

/// Collects up to [`TAGS_MAX`] distinct tags for a summary.
#[derive(Default)]
struct TagCollector {
    /// Each with whether it is on an element only, so that the tags of the whole object sort first and are dropped last.
    sorted: BTreeSet<(bool, SummaryTag)>,
    has_omitted: bool,
}

impl TagCollector {
    fn add_tag_unit(&mut self, schema: &dyn Schema, unit: &Unit, class: usize) {
        let on_container = texts(schema, unit, FieldRoles::OBJECT_LABEL).next().is_some();
        for name in texts(schema, unit, FieldRoles::LABEL) {
            if name.len() > NAME_BYTES_MAX {
                self.has_omitted = true;
                continue;
            }

            self.sorted.insert((!on_container, SummaryTag { name: name.to_string(), class, on_container }));
            if self.sorted.len() > TAGS_MAX {
                self.sorted.pop_last();
                self.has_omitted = true;
            }
        }
    }
}

impl CatalogSummary {
    /// Summarises an object. `None` if its top-level (container) unit is missing.
    pub fn from_units(units: &Units, schema: &dyn Schema) -> Option<Self> {
        Self::from_units_about(units, schema, Sectors::default())
    }

    /// Summarises one of our own objects, which is also about the `sectors` that its release found in assets and inputs.
    pub(super) fn from_units_about(units: &Units, schema: &dyn Schema, sectors: Sectors) -> Option<Self> {
        // While classifying, note the classes of the title, tags and creator, so that lists can apply policy to them.
        let victims = Victims::of_in(schema, units).with_sectors(sectors);
        let mut tags = TagCollector::default();
        let mut title_class = None;
        let mut authorship = Authorship::default();
        let mut names_pap_amber = false;
        let add_unit = |unit: &Unit, class| {
            names_pap_amber = names_pap_amber || unit_states_pap_amber(unit);
            authorship.add_unit(schema, unit, class);
            if unit.kind == UnitKind::Tag {
                tags.add_tag_unit(schema, unit, class);
            }
            let may_have_title = matches!(unit.kind, UnitKind::Container | UnitKind::Other);
            if title_class.is_none() && may_have_title && texts(schema, unit, FieldRoles::TITLE).next().is_some() {
                title_class = Some(class);
            }
        };
        let UnitClassification { classes, container, .. } =
            UnitClassification::classify_and_visit(units, schema, &victims, add_unit)?;

        Some(Self {
            title: extract_short_title(schema, units),
            title_class: title_class.unwrap_or(container),
            source: of_object(schema, units, FieldRoles::CREATOR_ID).filter(|id| id.len() <= NAME_BYTES_MAX),
            source_name: creator_organisation_name(schema, units),
            kind: stated_kind_in(schema, units),
            classes,
            container,
            tags: tags.sorted.into_iter().map(|(_, tag)| tag).collect(),
            more_tags: tags.has_omitted,
            states_pap_amber: names_pap_amber || states_pap_amber(schema, units) || markings_may_state_pap_amber(units),
            authorship: Some(authorship),
        })
    }

    /// Reduces it to what decides who may see the object while it waits. Policy shows a part with an unclear label to nobody until
    /// a person has looked, so such a part counts as TLP:RED, the strictest answer that they could give.
    pub fn into_outline(mut self) -> Self {
        for class in &mut self.classes {
            if matches!(class.held, Some(HeldReason::UnknownLabel | HeldReason::LookAlikeLabel)) {
                class.held = None;
                class.tlp = Tlp::Red;
            }
        }
        Self { title: String::new(), source_name: String::new(), tags: Vec::new(), authorship: None, ..self }
    }

    /// Whether the version is an edition of a named feed.
    pub fn is_feed_edition(&self) -> bool {
        self.tags.iter().any(|tag| tag.on_container && tag.name == FEED_TAG)
    }

    /// Encodes the summary without the title, which is stored separately.
    pub(super) fn to_bytes(&self, verified: Option<&VerificationRecord>) -> Vec<u8> {
        let trailer: &[u8] = match verified {
            Some(VerificationRecord::Small) => &VERIFIED_SMALL,
            Some(VerificationRecord::Digest(digest)) => digest,
            None => &[],
        };
        [&[SUMMARY_VERSION], codec::encode(self).as_slice(), trailer].concat()
    }

    pub(super) fn decode_verification_record(bytes: &[u8]) -> Option<VerificationRecord> {
        let mut decoder = Decoder::new(bytes.get(1..)?);
        decoder.skip().ok()?;
        match decoder.input().get(decoder.position()..)? {
            trailer if trailer == VERIFIED_SMALL => Some(VerificationRecord::Small),
            digest => digest.try_into().ok().map(VerificationRecord::Digest),
        }
    }

    /// Decodes a stored summary. `None` if it was written with a different [`SUMMARY_VERSION`].
    pub(super) fn from_bytes(title: String, bytes: &[u8]) -> Option<Self> {
        let summary: Self = minicbor::decode(bytes.strip_prefix(&[SUMMARY_VERSION])?).ok()?;
        Some(Self { title, ..summary })
    }
}

/// An object's title for lists; empty if it has none. A long one is cut, and ends with an ellipsis.
pub fn extract_short_title(schema: &dyn Schema, units: &Units) -> String {
    shorten_title(&of_object(schema, units, FieldRoles::TITLE).unwrap_or_default())
}

/// The name of the organisation that created an object; empty if it does not say.
pub fn creator_organisation_name(schema: &dyn Schema, units: &Units) -> String {
    strip_controls_and_truncate(of_object(schema, units, FieldRoles::CREATOR_NAME).unwrap_or_default().trim())
}

fn strip_controls_and_truncate(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(TITLE_CHARS_MAX).collect()
}

fn shorten_title(text: &str) -> String {
    let mut short = strip_controls_and_truncate(text);
    if text.chars().filter(|c| !c.is_control()).nth(TITLE_CHARS_MAX).is_some() {
        short.pop();
        short.push('…');
    }
    short
}

/// The markings of a draft, without its content.
///
/// Only restricted units, whose marking is stricter than the object's, restrict other units. A part that contains them all is therefore
/// marked like the whole if it has the same restrictions, which [`Self::merge_part`] checks.
#[derive(Clone, Debug, Encode, Decode)]
pub struct DraftProfile {
    /// Policy is asked about every class, because its decision about one can affect the whole object.
    #[n(0)]
    pub(crate) classes: BTreeSet<MarkingClass>,
    /// A digest of the object's marking, those of its restricted units, and the settings that produced them.
    #[cbor(n(1), with = "minicbor::bytes")]
    restrictions: [u8; 32],
}

impl DraftProfile {
    pub(crate) fn new(
        detectors: &Detectors,
        summary: CatalogSummary,
        marking: &Marking,
        mut restricted: Vec<Marking>,
    ) -> Self {
        restricted.sort_unstable();
        let settings = format!("{} {DETECTORS_VERSION} {:?}", env!("CARGO_PKG_VERSION"), detectors.assets.digest());
        let container = summary.classes.get(summary.container);
        let encoded =
            codec::encode(&(settings, summary.kind, container, apply_default_attacker_role(marking), restricted));
        Self {
            classes: summary.classes.into_iter().collect(),
            restrictions: domain::NATIVE.digest(&[encoded.as_slice()]),
        }
    }

    /// The markings that restrict nothing in an object with this marking: its own, and that of an attacker's identifier.
    pub fn unrestricted_markings(object: &Marking) -> [Marking; 2] {
        [object.clone(), apply_default_attacker_role(object)]
    }

    /// Adds the classes of a part, which may have new units. `None` if its restrictions differ, so that the whole must be marked.
    pub fn merge_part(mut self, part: Self) -> Option<Self> {
        self.classes.extend(part.classes);
        (self.restrictions == part.restrictions).then_some(self)
    }
}

/// States the role that a marking without one implies.
fn apply_default_attacker_role(marking: &Marking) -> Marking {
    let identifier_role = Some(IdentifierRole::Attacker);
    let role = Marking::stated(HandlingRules { identifier_role, pap: Pap::Clear, ..HandlingRules::new(Tlp::Clear) });
    role.map_or_else(|_| marking.clone(), |role| marking.merge(&role))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_cut_title_ends_with_an_ellipsis() {
        let longest = "é".repeat(TITLE_CHARS_MAX);
        assert_eq!(shorten_title(&format!("{longest}\n")), longest);
        assert_eq!(shorten_title(&format!("{longest}é")), "é".repeat(TITLE_CHARS_MAX - 1) + "…");
    }
}
