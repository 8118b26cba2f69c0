//! The restrictions that a derived object must inherit from its inputs.
//!
//! A new object is compared with the top-level unit of each input. Units that were stricter from the start are
//! ignored: the author may never have seen them, and an error would reveal that they exist.
//!
//! If a later version restricts a part of an input, a text that may quote that part inherits its new marking. Texts are
//! not searched, because they can paraphrase or defang a value. Parts that a version adds or removes do not count.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, RandomState};
use std::ops::RangeInclusive;

use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_policy::MarkingClass;
use cresset_protocol::ids::{ObjectVersion, UnixSeconds};
use cresset_protocol::object::cti::{CtiObject, UnitKind};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use crate::catalog::lineage::LineageSource;
use crate::catalog::{Catalog, CurrentVersion, decode_strictest_marking};
use crate::publish::class_index::ClassIndex;
use crate::serving::{self, Cause};
use crate::tables::Table;
use crate::text::format_utc_time;

/// Every version.
pub(crate) const ALL_VERSIONS: RangeInclusive<ObjectVersion> = ObjectVersion(0)..=ObjectVersion(u64::MAX);
/// The most later versions that are compared at once, newest first. Each is also compared when it is stored.
const LATER_VERSIONS_MAX: usize = 32;

/// The marking class of a version's container. If the version is unreadable, falls back to the strictest marking in its record.
pub(crate) fn load_container_class(
    catalog: &Catalog,
    record: &ObjectRecord,
) -> Result<Option<MarkingClass>, StoreError> {
    let class = catalog.load_summary(record)?.and_then(|summary| summary.classes.get(summary.container).cloned());
    Ok(class.or_else(|| decode_strictest_class(record)))
}

/// Whether a text with one marking may quote a part with another. It is asked when a note is written, and again for each part that
/// a later version restricts.
pub fn may_quote(text: &MarkingClass, part: &MarkingClass, now: UnixSeconds) -> bool {
    part.identifier_role <= text.identifier_role.max(IdentifierRole::Attacker)
        && find_missing_restriction(text, part, now).is_none()
}

/// The first restriction of an input that a derived object lacks, as the label or tag that states it.
pub(crate) fn find_missing_restriction(
    derived: &MarkingClass,
    input: &MarkingClass,
    now: UnixSeconds,
) -> Option<String> {
    if derived.tlp < input.tlp {
        return Some(input.tlp.to_string());
    }
    if derived.pap < input.pap {
        return Some(input.pap.to_string());
    }
    if input.exercise && !derived.exercise {
        return Some("exercise:cresset".to_owned());
    }
    if input.strip_attribution && !derived.strip_attribution {
        return Some("tlp:ex:chr".to_owned());
    }

    find_missing_recipient_limit(derived, input)
        .or_else(|| find_missing_time_limit(derived, input, now))
        .or_else(|| find_missing_use_limit(derived, input))
}

fn find_missing_recipient_limit(derived: &MarkingClass, input: &MarkingClass) -> Option<String> {
    if let Some(groups) = find_exceeded_allow_list(derived.groups.as_ref(), input.groups.as_ref()) {
        return Some(format!("the sharing group {groups}"));
    }
    if let Some(countries) = find_exceeded_allow_list(derived.releasable_to.as_ref(), input.releasable_to.as_ref()) {
        return Some(format_tag("releasable-to", &countries));
    }
    if let Some(hubs) = find_exceeded_allow_list(derived.releasable_to_hubs.as_ref(), input.releasable_to_hubs.as_ref())
    {
        return Some(format_tag("releasable-to-hubs", &hubs));
    }

    if let Some(countries) = find_unmet_deny_list(&derived.not_releasable_to, &input.not_releasable_to) {
        return Some(format_tag("not-releasable-to", &countries));
    }
    let hubs = find_unmet_deny_list(&derived.not_releasable_to_hubs, &input.not_releasable_to_hubs)?;
    Some(format_tag("not-releasable-to-hubs", &hubs))
}

fn find_missing_time_limit(derived: &MarkingClass, input: &MarkingClass, now: UnixSeconds) -> Option<String> {
    if let Some(end) = input.not_before
        && end > now
        && derived.not_before < Some(end)
    {
        return Some(format_tag("not-before", &format_utc_time(end.0)));
    }
    if let Some(limit) = input.destroy_by
        && derived.destroy_by.is_none_or(|own| own > limit)
    {
        return Some(format_tag("destroy-by", &format_utc_time(limit.0)));
    }
    None
}

fn find_missing_use_limit(derived: &MarkingClass, input: &MarkingClass) -> Option<String> {
    // This purpose is consent to match the input's own values, not a restriction to inherit.
    let purposes = input.purposes.iter().filter(|purpose| *purpose != MATCHABLE_PURPOSE);
    if let Some(purpose) = find_missing_term(&derived.purposes, purposes) {
        return Some(format_tag("purpose", &purpose));
    }
    if let Some(basis) = find_missing_term(&derived.lawful_bases, input.lawful_bases.iter()) {
        return Some(format_tag("lawful-basis", &basis));
    }

    // Many advisories and bundles use a copyright notice as their licence, which a tag cannot express.
    let licences = input.licences.iter().filter(|licence| !licence.contains(char::is_whitespace));
    let licence = find_missing_term(&derived.licences, licences)?;
    Some(format_tag("licence", &licence))
}

fn format_tag(predicate: &str, value: &str) -> String {
    format!("cresset:{predicate}=\"{}\"", value.escape_debug())
}

/// The input's list of permitted recipients, if the derived object permits others.
fn find_exceeded_allow_list<T: Ord + ToString>(
    derived: Option<&BTreeSet<T>>,
    input: Option<&BTreeSet<T>>,
) -> Option<String> {
    input.filter(|input| derived.is_none_or(|derived| !derived.is_subset(input))).map(join_with_commas)
}

/// The input's list of excluded recipients, if the derived object does not exclude them all.
fn find_unmet_deny_list<T: Ord + ToString>(derived: &BTreeSet<T>, input: &BTreeSet<T>) -> Option<String> {
    (!input.is_subset(derived)).then(|| join_with_commas(input))
}

/// The first of the input's terms that `derived` lacks. Also tries lower case, to which tags are normalised.
fn find_missing_term<'t>(derived: &BTreeSet<String>, mut input: impl Iterator<Item = &'t String>) -> Option<String> {
    input.find(|term| !derived.contains(term.as_str()) && !derived.contains(&term.to_lowercase())).cloned()
}

fn join_with_commas<T: ToString>(items: &BTreeSet<T>) -> String {
    Vec::from_iter(items.iter().map(ToString::to_string)).join(",")
}

/// The parts of a version that later ones restrict.
#[derive(Default)]
pub(crate) struct RaisedParts {
    /// Each new marking, with the most open label that a part with it had before.
    markings: BTreeMap<MarkingClass, Tlp>,
    /// The markings of versions that cannot be read here, which any part may have now.
    assumed: BTreeSet<MarkingClass>,
    /// Whether a version could not be compared, for example a pruned edition.
    pub(crate) has_gaps: bool,
}

/// The markings under which each field of a version occurs.
struct FieldMarkings {
    classes: Vec<MarkingClass>,
    /// By the hash of each field.
    fields: ClassIndex<u64>,
}

impl RaisedParts {
    /// Compares a source with its later versions in `among`, including those that wait for review or were refused.
    pub(crate) fn from_later_versions(
        catalog: &Catalog,
        source: &LineageSource,
        among: &RangeInclusive<ObjectVersion>,
        now: UnixSeconds,
    ) -> Result<Self, StoreError> {
        let copies = load_readable_copies(catalog, source)?;
        let Some(base) = select_base_copy(&copies) else { return Ok(Self { has_gaps: true, ..Self::default() }) };

        let mut raised = Self { has_gaps: base.object.version != source.version, ..Self::default() };
        let mut later = copies
            .iter()
            .rev()
            .filter(|copy| copy.object.version > base.object.version && among.contains(&copy.object.version));
        for copy in later.by_ref().take(LATER_VERSIONS_MAX) {
            let load_units = || Ok(catalog.open_if_readable(&copy.object)?.map(|view| view.units().clone()));
            raised.add_raised_markings(catalog, base, &load_classes(catalog, copy)?, load_units, now)?;
        }
        raised.has_gaps |= later.next().is_some();

        // Add the markings of later versions that were refused or lost.
        //
        // Only their strictest marking is known, and it may be that of any part. That holds after further versions too, which may have
        // dropped the part.
        // Such a marking counts only if it is stricter than the last readable version before it.
        for (version, class) in list_unreadable_versions(catalog, source, base, &copies)? {
            let before = copies.iter().rfind(|copy| copy.object.version < version).unwrap_or(base);
            if decode_strictest_class(before).is_none_or(|known| !may_quote(&known, &class, now)) {
                raised.assumed.insert(class);
            }
        }

        Ok(raised)
    }

    /// Compares a source with a version that is not published yet.
    pub(crate) fn from_draft(
        catalog: &Catalog,
        source: &LineageSource,
        draft: &CtiObject,
        now: UnixSeconds,
    ) -> Result<Self, StoreError> {
        let mut raised = Self::default();
        let copies = load_readable_copies(catalog, source)?;
        if let Some(base) = select_base_copy(&copies) {
            let classes = BTreeSet::from_iter(draft.units.markings()).into_iter().map(MarkingClass::from).collect();
            raised.add_raised_markings(catalog, base, &classes, || Ok(Some(draft.units.clone())), now)?;
        }
        Ok(raised)
    }

    /// The new markings that a text inherits if it may quote the parts up to the label `seen`.
    pub(crate) fn inherited_markings(&self, seen: Tlp) -> impl Iterator<Item = &MarkingClass> {
        self.markings.iter().filter(move |(_, before)| **before <= seen).map(|(after, _)| after).chain(&self.assumed)
    }

    /// Only the parts that a comparison has shown to be raised.
    pub(crate) fn without_assumed_markings(&self) -> Self {
        Self { markings: self.markings.clone(), assumed: BTreeSet::new(), has_gaps: self.has_gaps }
    }

    /// Whether a stored object has a unit that is more open than what it inherits.
    pub(crate) fn is_violated_by(
        &self,
        catalog: &Catalog,
        derived: &ObjectRecord,
        now: UnixSeconds,
    ) -> Result<bool, StoreError> {
        if self.markings.is_empty() && self.assumed.is_empty() {
            return Ok(false);
        }

        let is_too_open =
            |text: &MarkingClass| self.inherited_markings(text.tlp).any(|part| !may_quote(text, part, now));
        let classes = load_classes(catalog, derived)?;
        // Other hubs can read an object that is damaged here.
        Ok(classes.is_empty() || classes.iter().any(is_too_open))
    }

    /// Adds the markings that a later version raises on fields of `base`.
    fn add_raised_markings(
        &mut self,
        catalog: &Catalog,
        base: &ObjectRecord,
        later_classes: &BTreeSet<MarkingClass>,
        later_units: impl FnOnce() -> Result<Option<Units>, StoreError>,
        now: UnixSeconds,
    ) -> Result<(), StoreError> {
        // Most objects keep one marking throughout, and need not be opened.
        let base_classes = load_classes(catalog, base)?;
        self.has_gaps |= base_classes.is_empty() || later_classes.is_empty();
        if base_classes.iter().all(|before| later_classes.iter().all(|after| may_quote(before, after, now))) {
            return Ok(());
        }

        // Open both versions, and compare the markings of each field of `base`.
        // One version at a time, since either may be large.
        let hasher = RandomState::new();
        let schema = catalog.formats.schema(&base.format);
        let before = catalog
            .open_if_readable(&base.object)?
            .map(|view| FieldMarkings::from_units(schema, view.units(), &hasher));
        let after = later_units()?.map(|units| FieldMarkings::from_units(schema, &units, &hasher));
        let (Some(before), Some(after)) = (before, after) else {
            self.has_gaps = true;
            return Ok(());
        };

        for hash in before.fields.keys() {
            self.record_field_if_raised(&before.find_classes(hash), &after.find_classes(hash), now);
        }
        Ok(())
    }

    /// A field can occur under several markings. It is restricted if it gains one, and no occurrence is as open as before.
    fn record_field_if_raised(
        &mut self,
        old_classes: &[&MarkingClass],
        new_classes: &[&MarkingClass],
        now: UnixSeconds,
    ) {
        for old in old_classes {
            if new_classes.iter().any(|new| may_quote(old, new, now)) {
                continue;
            }
            for &new in new_classes.iter().filter(|new| !old_classes.contains(new)) {
                let known = self.markings.entry(new.clone()).or_insert(old.tlp);
                *known = old.tlp.min(*known);
            }
        }
    }
}

impl FieldMarkings {
    fn from_units(schema: &dyn Schema, units: &Units, hasher: &RandomState) -> Self {
        let markings = Vec::from_iter(BTreeSet::from_iter(units.markings()));
        let mut fields = Vec::new();
        for unit in units.iter() {
            let class = markings.partition_point(|marking| **marking < unit.marking) as u32;
            fields.extend(unit.attributes.iter().map(|field| (hasher.hash_one((unit.uuid, &field.value)), class)));
            // A value may return in an element with another UUID.
            fields.extend(schema.value(&unit).map(|field| (hasher.hash_one(&field.value), class)));
            if unit.kind == UnitKind::Container {
                fields.push((hasher.hash_one("container"), class));
            }
        }

        Self { classes: markings.into_iter().map(MarkingClass::from).collect(), fields: ClassIndex::new(fields) }
    }

    fn find_classes(&self, hash: u64) -> Vec<&MarkingClass> {
        self.fields.find_classes(hash).filter_map(|class| self.classes.get(class as usize)).collect()
    }
}

/// The later versions that were refused or lost, each with its strictest marking. `copies` are the readable ones.
fn list_unreadable_versions(
    catalog: &Catalog,
    source: &LineageSource,
    base: &ObjectRecord,
    copies: &[ObjectRecord],
) -> Result<Vec<(ObjectVersion, MarkingClass)>, StoreError> {
    let mut unread = Vec::new();
    for exclusion in serving::load_exclusions(&catalog.store, &source.uuid)? {
        let Some(marking) = &exclusion.marking else { continue };
        let version = exclusion.successor();
        let is_unread = match exclusion.cause {
            Cause::SuccessorDelivered => catalog.store.version_records(&source.uuid, version)?.is_empty(),
            _ => copies.iter().all(|copy| copy.object.version != version),
        };
        if is_unread && exclusion.covers(&base.object) {
            unread.push((version, MarkingClass::from(&Table::Exclusions.decode_cbor::<Marking>(marking)?)));
        }
    }

    if let CurrentVersion::Withdrawn(current) = catalog.current_version(&source.uuid)?
        && current.is_content_lost()
    {
        unread.extend(decode_strictest_class(&current).map(|class| (current.object.version, class)));
    }
    Ok(unread)
}

/// The copies of a source and of its later versions that are not destroyed, oldest first.
fn load_readable_copies(catalog: &Catalog, source: &LineageSource) -> Result<Vec<ObjectRecord>, StoreError> {
    let mut copies = catalog.store.catalog.object_records(&source.uuid)?;
    copies.retain(|copy| {
        copy.origin == source.origin && copy.object.version >= source.version && copy.data_key.is_some()
    });
    Ok(copies)
}

/// The most complete copy of the oldest version, which stands in for a source that is pruned.
fn select_base_copy(copies: &[ObjectRecord]) -> Option<&ObjectRecord> {
    copies.iter().min_by_key(|copy| (copy.object.version, std::cmp::Reverse(copy.units)))
}

pub(crate) fn decode_strictest_class(copy: &ObjectRecord) -> Option<MarkingClass> {
    decode_strictest_marking(copy).as_ref().map(MarkingClass::from)
}

/// Empty if the copy is unreadable.
fn load_classes(catalog: &Catalog, copy: &ObjectRecord) -> Result<BTreeSet<MarkingClass>, StoreError> {
    Ok(catalog.load_summary(copy)?.into_iter().flat_map(|summary| summary.classes).collect())
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{Country, GroupId};
    use cresset_protocol::object::marking::{HandlingRules, Marking, Pap, Tlp};

    use super::*;

    const NOW: UnixSeconds = UnixSeconds(1_800_000_000);

    fn green() -> HandlingRules {
        HandlingRules::new(Tlp::Green)
    }

    fn class(marking: &Marking) -> MarkingClass {
        MarkingClass::from(marking)
    }

    #[test]
    fn every_restriction_is_named_and_a_merged_marking_lacks_none() {
        let plain = Marking::new(Tlp::Green);
        let later = Some(UnixSeconds(NOW.0 + 1));
        let estonia = || BTreeSet::from([Country::parse("EE").unwrap()]);
        for (handling, words) in [
            (HandlingRules::new(Tlp::Amber), "TLP:AMBER"),
            (HandlingRules { pap: Pap::Red, ..green() }, "PAP:RED"),
            (HandlingRules { exercise: true, ..green() }, "exercise:cresset"),
            (HandlingRules { strip_attribution: true, ..green() }, "tlp:ex:chr"),
            (HandlingRules { groups: Some([GroupId([1; 16])].into()), ..green() }, "the sharing group 0101"),
            (HandlingRules { releasable_to: Some(estonia()), ..green() }, "cresset:releasable-to=\"EE\""),
            (HandlingRules { not_releasable_to: estonia(), ..green() }, "cresset:not-releasable-to=\"EE\""),
            (HandlingRules { not_before: later, ..green() }, "cresset:not-before="),
            (HandlingRules { destroy_by: later, ..green() }, "cresset:destroy-by="),
            (HandlingRules { purposes: ["defence".to_owned()].into(), ..green() }, "cresset:purpose=\"defence\""),
            (
                HandlingRules { licences: ["internal-use".to_owned()].into(), ..green() },
                "cresset:licence=\"internal-use\"",
            ),
        ] {
            let input = Marking::stated(handling).unwrap();
            let found = find_missing_restriction(&class(&plain), &class(&input), NOW).unwrap();
            assert!(found.starts_with(words), "{found}");
            assert_eq!(find_missing_restriction(&class(&plain.merge(&input)), &class(&input), NOW), None);
            assert_eq!(find_missing_restriction(&class(&input), &class(&plain), NOW), None);
        }
    }

    #[test]
    fn a_past_embargo_and_a_copyright_notice_ask_nothing() {
        let licences = ["Copyright 2027 Ferry Labs".to_owned()].into();
        let input = Marking::stated(HandlingRules { not_before: Some(NOW), licences, ..green() }).unwrap();
        assert_eq!(find_missing_restriction(&class(&Marking::new(Tlp::Green)), &class(&input), NOW), None);
    }
}
