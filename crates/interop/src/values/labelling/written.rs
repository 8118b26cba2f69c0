//! Writes markings in formats that can express only some of their parts.

use std::collections::BTreeSet;

use cresset_protocol::object::marking::{Marking, Tlp};

use crate::values::error::Loss;

/// A marking as labels of a target format, and what that format cannot express.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WrittenLabels<T> {
    pub labels: T,
    /// The parts of the marking that were lost.
    pub losses: Vec<Loss>,
}

/// A part of a marking beyond TLP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkingPart {
    Pap,
    /// Restriction to a single sharing group.
    Group,
    /// Permitted and forbidden countries and hubs.
    Releasability,
    /// Purpose and lawful basis.
    Purpose,
    /// Exercise data.
    Exercise,
    /// Embargo and retention limit.
    Dates,
    /// Terms of use.
    Terms,
    /// Language of its texts.
    Language,
    /// The source must not be named.
    Attribution,
    /// Held for review.
    Review,
}

impl MarkingPart {
    pub const ALL: [Self; 10] = [
        Self::Pap,
        Self::Group,
        Self::Releasability,
        Self::Purpose,
        Self::Exercise,
        Self::Dates,
        Self::Terms,
        Self::Language,
        Self::Attribution,
        Self::Review,
    ];

    /// A description for loss reports.
    pub const fn words(self) -> &'static str {
        match self {
            Self::Pap => "permissible actions (PAP)",
            Self::Group => "the sharing group that it is limited to",
            Self::Releasability => "the permitted and forbidden countries and hubs",
            Self::Purpose => "purpose and lawful basis",
            Self::Exercise => "that it is exercise data",
            Self::Dates => "embargo and retention limit",
            Self::Terms => "terms of use",
            Self::Language => "the language of its texts",
            Self::Attribution => "that the source must not be named",
            Self::Review => "that it is held for review",
        }
    }

    /// Whether `marking` uses this part.
    fn is_used_by(self, marking: &Marking) -> bool {
        match self {
            Self::Pap => true,
            Self::Group => marking.groups.is_some(),
            Self::Releasability => {
                marking.releasable_to.is_some()
                    || marking.releasable_to_hubs.is_some()
                    || !marking.not_releasable_to.is_empty()
                    || !marking.not_releasable_to_hubs.is_empty()
            }
            Self::Purpose => !marking.purposes.is_empty() || !marking.lawful_bases.is_empty(),
            Self::Exercise => marking.exercise,
            Self::Dates => marking.not_before.is_some() || marking.destroy_by.is_some(),
            Self::Terms => !marking.licences.is_empty(),
            Self::Language => !marking.languages.is_empty(),
            Self::Attribution => marking.strip_attribution,
            Self::Review => marking.held.is_some() || !marking.classifications.is_empty(),
        }
    }
}

/// The parts of a marking that are lost in a format that supports only `sayable`.
pub(crate) fn list_marking_losses(marking: &Marking, sayable: &[MarkingPart]) -> Vec<Loss> {
    let lost =
        MarkingPart::ALL.into_iter().filter(|part| part.is_used_by(marking) && !can_express(marking, sayable, *part));
    lost.map(|part| Loss { what: part.words().to_owned() }).collect()
}

/// The TLP to write: the marking's own, or a stricter one if the format cannot express its recipient limits.
///
/// A marking that is held or has no recipients becomes RED. Other limits become AMBER+STRICT, which forbids passing it on.
pub(crate) fn choose_tlp_to_write(marking: &Marking, sayable: &[MarkingPart]) -> Tlp {
    let nobody = |set: Option<usize>| set == Some(0);
    let withheld = MarkingPart::Review.is_used_by(marking)
        || nobody(marking.groups.as_ref().map(BTreeSet::len))
        || nobody(marking.releasable_to.as_ref().map(BTreeSet::len))
        || nobody(marking.releasable_to_hubs.as_ref().map(BTreeSet::len));
    let limited = [MarkingPart::Group, MarkingPart::Releasability]
        .into_iter()
        .any(|part| part.is_used_by(marking) && !can_express(marking, sayable, part));
    match (withheld, limited) {
        (true, _) => Tlp::Red,
        (false, true) => marking.tlp.max(Tlp::AmberStrict),
        (false, false) => marking.tlp,
    }
}

/// Whether the format can express this part. Formats can name one sharing group, but a marking may have several.
fn can_express(marking: &Marking, sayable: &[MarkingPart], part: MarkingPart) -> bool {
    let several = part == MarkingPart::Group && marking.groups.as_ref().is_some_and(|groups| groups.len() != 1);
    sayable.contains(&part) && !several
}

/// The TLP for formats with only four levels: AMBER+STRICT becomes RED, never AMBER.
pub(crate) const fn to_four_level_tlp(tlp: Tlp) -> &'static str {
    match tlp {
        Tlp::Red | Tlp::AmberStrict => "RED",
        Tlp::Amber => "AMBER",
        Tlp::Green => "GREEN",
        Tlp::Clear => "WHITE",
    }
}

/// The loss caused by [`to_four_level_tlp`], if any.
pub(crate) fn describe_four_level_tlp_loss(tlp: Tlp) -> Option<Loss> {
    (tlp == Tlp::AmberStrict).then(|| Loss { what: "TLP:AMBER+STRICT is written as RED".to_owned() })
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::GroupId;
    use cresset_protocol::object::marking::{HandlingRules, HeldReason};

    use super::*;

    #[test]
    fn limits_that_a_language_cannot_say_become_a_stricter_label() {
        let groups = |numbers: &[u8]| Some(numbers.iter().map(|number| GroupId([*number; 16])).collect());
        let check = |handling: HandlingRules, sayable: &[MarkingPart], tlp, lost: &[MarkingPart]| {
            let marking = Marking::stated(handling).unwrap();
            assert_eq!(choose_tlp_to_write(&marking, sayable), tlp, "{marking:?}");
            let words: Vec<_> = list_marking_losses(&marking, sayable).into_iter().map(|loss| loss.what).collect();
            assert_eq!(words, lost.iter().map(|part| part.words()).collect::<Vec<_>>(), "{marking:?}");
        };
        let green = || HandlingRules::new(Tlp::Green);
        check(green(), &[MarkingPart::Pap], Tlp::Green, &[]);
        check(
            HandlingRules { groups: groups(&[1]), ..green() },
            &[MarkingPart::Pap, MarkingPart::Group],
            Tlp::Green,
            &[],
        );
        check(
            HandlingRules { groups: groups(&[1]), ..green() },
            &[MarkingPart::Pap],
            Tlp::AmberStrict,
            &[MarkingPart::Group],
        );
        check(
            HandlingRules { groups: groups(&[1, 2]), ..green() },
            &[MarkingPart::Pap, MarkingPart::Group],
            Tlp::AmberStrict,
            &[MarkingPart::Group],
        );
        check(
            HandlingRules { groups: groups(&[]), ..green() },
            &[MarkingPart::Group],
            Tlp::Red,
            &[MarkingPart::Pap, MarkingPart::Group],
        );
        let countries = [cresset_protocol::ids::Country::parse("AT").unwrap()].into();
        check(
            HandlingRules { not_releasable_to: countries, ..green() },
            &[],
            Tlp::AmberStrict,
            &[MarkingPart::Pap, MarkingPart::Releasability],
        );
        check(HandlingRules::held(HeldReason::UnknownLabel), &[MarkingPart::Pap], Tlp::Red, &[MarkingPart::Review]);
    }
}
