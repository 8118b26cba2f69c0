//! The restrictions that a derived object must inherit from its inputs.
//!
//! A new object is compared with the top-level unit of each input. Units that were stricter from the start are
//! ignored: the author may never have seen them, and an error would reveal that they exist.

use std::collections::BTreeSet;

use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_policy::MarkingClass;
use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::object::marking::{IdentifierRole, Marking};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use crate::catalog::Catalog;
use crate::text::format_utc_time;

/// The marking class of a version's container. If the version is unreadable, falls back to the strictest marking in its record.
pub(crate) fn load_container_class(
    catalog: &Catalog,
    record: &ObjectRecord,
) -> Result<Option<MarkingClass>, StoreError> {
    let class = catalog.load_summary(record)?.and_then(|summary| summary.classes.get(summary.container).cloned());
    let strictest = || codec::decode::<Marking>(&record.marking, SHARE_BYTES_MAX).ok();
    Ok(class.or_else(|| strictest().map(|marking| MarkingClass::from(&marking))))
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

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{Country, GroupId};
    use cresset_protocol::object::marking::{HandlingRules, Pap, Tlp};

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
