//! Reads and writes MISP labels: an element's tags, distribution and sharing group.

use std::borrow::Cow;
use std::collections::BTreeSet;

use cresset_protocol::ids::{GroupId, ObjectUuid};
use cresset_protocol::object::marking::{IdentifierRole, Marking, Tlp};

use crate::formats::format::{ParseError, Warning};
use crate::values::json::{Kind, Value};
use crate::values::labelling::{
    LabelCollector, MarkingPart, StatedHandling, WrittenLabels, choose_tlp_to_write, list_marking_losses,
};

/// Reads an element's labels and combines them with the inherited labels `outer`.
pub(super) fn read_element_labels(
    element: &Value<'_>,
    place: &str,
    outer: &StatedHandling,
    warnings: &mut Vec<Warning>,
) -> Result<StatedHandling, ParseError> {
    let from_tags = read_handling_from_tags(element, place, warnings)?;
    let from_distribution = read_handling_from_distribution(element, place, warnings);
    let combined = from_tags.merge(outer).merge(&from_distribution);

    // A distribution implies a least TLP level, its floor.
    if let Some(floor) = from_distribution.floor
        && Some(floor) > outer.floor
    {
        // Warn if the TLP level that a distribution implies restricts more than the label would suggest.
        let place = place.to_owned();
        match combined.tlp {
            Some(label) if label < floor => warnings.push(Warning::NarrowedByDistribution { place, label, floor }),
            None if floor == Tlp::AmberStrict => warnings.push(Warning::DistributionAlone { place }),
            _ => {}
        }
    }
    Ok(combined)
}

/// Reads the labels in an element's own tags. A malformed tag holds the element for review.
fn read_handling_from_tags(
    element: &Value<'_>,
    place: &str,
    warnings: &mut Vec<Warning>,
) -> Result<StatedHandling, ParseError> {
    let mut collector = LabelCollector::new(place, warnings);
    for tag in TAG_KEYS.into_iter().filter_map(|key| element.get(key)).flat_map(list_tags) {
        match tag.as_deref().and_then(tag_name) {
            Some(name) if name.len() > LABEL_BYTES_MAX => return Err(ParseError::LabelTooLong(name.len())),
            Some(name) => collector.add_tag(&name),
            None => collector.hold_as_malformed("Tag"),
        }
    }

    // Scripts also write labels under other keys, such as `tags`.
    collect_nonstandard_labels(element, &|key| !TAG_KEYS.contains(&key), &mut collector);
    Ok(collector.finish())
}

/// Reads restrictions from labels next to the `Event` wrapper.
pub(super) fn read_labels_outside_event_wrapper(document: &Value<'_>, warnings: &mut Vec<Warning>) -> StatedHandling {
    let mut reading = LabelCollector::new("document", warnings);
    collect_nonstandard_labels(document, &|_| true, &mut reading);
    reading.finish()
}

/// Reads labels under non-standard keys that scripts write, such as `"tags": ["tlp:red"]`. They can only restrict.
fn collect_nonstandard_labels(element: &Value<'_>, is_stray: &dyn Fn(&str) -> bool, reading: &mut LabelCollector<'_>) {
    const KEYS: [&str; 7] = ["tag", "tags", "eventtag", "attributetag", "labels", "marking", "tlp"];
    for (key, field) in element.fields() {
        if !KEYS.iter().any(|known| key.eq_ignore_ascii_case(known)) || !is_stray(key) || is_empty_value(field) {
            continue;
        }
        let single = matches!(field.kind, Kind::Scalar | Kind::Object(_)).then_some(Cow::Borrowed(field));
        for name in single.into_iter().chain(field.members()).filter_map(|label| tag_name(&label)) {
            reading.add_mentioned_restrictions(&format!("{key}: {name}"));
        }
    }
}

/// Combines all labels found anywhere inside an unknown field; `None` if there are none.
pub(super) fn read_nested_labels(
    field: &Value<'_>,
    place: &str,
    outer: &StatedHandling,
    warnings: &mut Vec<Warning>,
) -> Result<Option<StatedHandling>, ParseError> {
    let has_own = TAG_KEYS.iter().any(|key| field.get(key).is_some_and(|tags| !is_empty_value(tags)));
    let mut all = if has_own { Some(read_element_labels(field, place, outer, warnings)?) } else { None };
    for child in field.fields().map(|(_, child)| Cow::Borrowed(child)).chain(field.members()) {
        let inside = read_nested_labels(&child, place, outer, warnings)?;
        all = all.into_iter().chain(inside).reduce(|earlier, labels| earlier.merge(&labels));
    }
    Ok(all)
}

/// Whether a value is one of the forms that exporters write for an empty list.
pub(super) fn is_empty_value(value: &Value<'_>) -> bool {
    match &value.kind {
        Kind::Array(members) => members.is_empty(),
        Kind::Object(members) => members.is_empty(),
        Kind::Long(_) => false,
        Kind::Scalar => matches!(value.raw, "null" | "\"\"" | "false"),
    }
}

pub fn is_true(value: Option<&Value<'_>>) -> bool {
    value.is_some_and(|value| matches!(value.raw, "true" | "1" | "\"1\"" | "\"true\""))
}

pub fn uuid_at(element: &Value<'_>, field: &str) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(&element.get(field)?.text()?).ok()
}

/// Longest label that is read; MISP's own column holds 255 characters.
const LABEL_BYTES_MAX: usize = 4096;

/// Reads the restrictions from distribution and sharing group. Numeric group IDs are server-local and ignored.
fn read_handling_from_distribution(element: &Value<'_>, place: &str, warnings: &mut Vec<Warning>) -> StatedHandling {
    let group = read_sharing_group(element);
    let level = element.get("distribution");
    let distribution = match (level.and_then(Value::text_or_number).as_deref(), group) {
        (Some("0"), _) => Distribution::Organisation,
        (Some("1"), _) => Distribution::Community,
        (Some("2"), _) => Distribution::ConnectedCommunities,
        (Some("3"), _) => Distribution::All,
        (Some("4"), Some(group)) => Distribution::SharingGroup(group),
        (Some("5" | ""), _) => Distribution::Inherit,
        (None, _) if level.is_none_or(|level| level.raw == "null") => Distribution::Inherit,
        // A level that cannot be understood counts as the narrowest one.
        (level, _) => {
            let place = place.to_owned();
            warnings.push(if level == Some("4") {
                Warning::SharingGroupWithoutUuid { place }
            } else {
                Warning::UnknownDistribution { place }
            });
            Distribution::Organisation
        }
    };

    // A sharing group restricts the element even if the level does not refer to it.
    match (group, distribution) {
        (None, _) | (_, Distribution::SharingGroup(_)) => distribution.to_handling(),
        (Some(group), _) => {
            warnings.push(Warning::UnusedSharingGroup { place: place.to_owned() });
            distribution.to_handling().merge(&Distribution::SharingGroup(group).to_handling())
        }
    }
}

pub(super) fn read_sharing_group(element: &Value<'_>) -> Option<GroupId> {
    let nested = element.get("SharingGroup").and_then(|group| group.get("uuid"));
    let uuid = nested.or_else(|| element.get("sharing_group_uuid"))?;
    ObjectUuid::parse_hyphenated(&uuid.text()?).ok().map(|uuid| GroupId(uuid.0))
}

/// The keys of an element's tag list, in current and older MISP versions.
pub const TAG_KEYS: [&str; 4] = ["Tag", "EventTag", "AttributeTag", "GalaxyClusterRelationTag"];

pub fn tag_names(element: &Value<'_>) -> impl Iterator<Item = String> {
    let tags = TAG_KEYS.into_iter().filter_map(|key| element.get(key)).flat_map(list_tags);
    tags.filter_map(|tag| tag.as_deref().and_then(tag_name))
}

/// The members of a tag list, or a single `None` if the value is not a list.
fn list_tags<'v, 'a>(list: &'v Value<'a>) -> Vec<Option<Cow<'v, Value<'a>>>> {
    match &list.kind {
        Kind::Array(_) | Kind::Long(_) => list.members().map(Some).collect(),
        _ if list.raw == "null" => Vec::new(),
        _ => vec![None],
    }
}

/// Name of a tag: `{"name": ..}`, `{"Tag": {"name": ..}}`, or the bare name.
pub fn tag_name(tag: &Value<'_>) -> Option<String> {
    let inner = tag.get("Tag").unwrap_or(tag);
    inner.get("name").unwrap_or(inner).text().map(|name| name.into_owned())
}

/// A marking expressed as MISP tags and a distribution level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MispLabels {
    /// Names of tags.
    pub tags: Vec<String>,
    /// For the element's `distribution`.
    pub distribution: Distribution,
}

/// What the receiving MISP does to the distribution that it is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MispReceiver {
    /// The server pulls, and lowers the distribution by one hop.
    Pulls,
    /// The server receives a push or an edit, and stores the distribution unchanged.
    Stores,
}

/// Converts a marking to MISP labels. The tags and the distribution each enforce the marking independently.
pub fn write_labels(marking: &Marking, receiver: MispReceiver) -> WrittenLabels<MispLabels> {
    let tlp = choose_tlp_to_write(marking, &SAYABLE);
    let mut tags = vec![tlp.label().to_lowercase()];
    tags.extend(non_tlp_marking_tags(marking));

    let group = marking.groups.as_ref().filter(|groups| groups.len() == 1).and_then(|groups| groups.first());
    let distribution = match (tlp, group, receiver) {
        // TLP does not cover personal data, and MISP forwards whatever the distribution allows.
        _ if marking.identifier_role > Some(IdentifierRole::Attacker) => Distribution::Organisation,
        (Tlp::Clear | Tlp::Green | Tlp::Amber, Some(group), _) => Distribution::SharingGroup(*group),
        (Tlp::Clear, None, _) => Distribution::All,
        (Tlp::Green, None, MispReceiver::Pulls) => Distribution::ConnectedCommunities,
        (Tlp::Green, None, MispReceiver::Stores) => Distribution::Community,
        // MISP cannot express need-to-know or named recipients, so further sharing is left to the organisation.
        _ => Distribution::Organisation,
    };
    WrittenLabels { labels: MispLabels { tags, distribution }, losses: list_marking_losses(marking, &SAYABLE) }
}

/// The parts of a marking, other than TLP, that MISP can express.
pub const SAYABLE: [MarkingPart; 4] =
    [MarkingPart::Pap, MarkingPart::Group, MarkingPart::Exercise, MarkingPart::Attribution];

/// Tags for the parts of a marking other than TLP. Other formats use the same tags.
pub(crate) fn non_tlp_marking_tags(marking: &Marking) -> Vec<String> {
    let mut tags = vec![marking.pap.label().to_owned()];
    if marking.strip_attribution {
        tags.push("tlp:ex:chr".to_owned());
    }
    if marking.exercise {
        tags.push("exercise:cresset".to_owned());
    }
    tags
}

/// Who may see an element in MISP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Distribution {
    /// 0: the owning organisation only.
    Organisation,
    /// 1: organisations of this server, and those whose servers synchronise with it.
    Community,
    /// 2: this community and directly connected communities.
    ConnectedCommunities,
    /// 3: everybody.
    All,
    /// 4: the members of a sharing group, by its UUID.
    SharingGroup(GroupId),
    /// 5: inherited from the parent element.
    Inherit,
}

impl Distribution {
    /// MISP's numeric level.
    pub const fn level(self) -> u8 {
        match self {
            Self::Organisation => 0,
            Self::Community => 1,
            Self::ConnectedCommunities => 2,
            Self::All => 3,
            Self::SharingGroup(_) => 4,
            Self::Inherit => 5,
        }
    }

    pub fn to_level_string(self) -> String {
        self.level().to_string()
    }

    /// The level that the next server stores after synchronisation.
    #[must_use]
    pub const fn after_hop(self) -> Self {
        match self {
            Self::Community => Self::Organisation,
            Self::ConnectedCommunities => Self::Community,
            other => other,
        }
    }

    /// The restrictions that this level implies for an element shared beyond its server.
    fn to_handling(self) -> StatedHandling {
        let groups = match self {
            Self::Organisation => Some(BTreeSet::new()),
            Self::SharingGroup(group) => Some([group].into()),
            _ => None,
        };
        // Recipients are one hop away, so use the TLP level that matches the distribution after that hop.
        let floor = match self {
            Self::Community => Some(Tlp::AmberStrict),
            Self::ConnectedCommunities => Some(Tlp::Green),
            _ => None,
        };
        StatedHandling { groups, floor, ..StatedHandling::default() }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use cresset_protocol::object::marking::{HandlingRules, HeldReason, Pap};

    use super::*;
    use crate::values::json::parse;

    fn read(tags: &[&str]) -> (Marking, Vec<Warning>) {
        let tags: Vec<_> = tags.iter().map(|name| serde_json::json!({ "name": name })).collect();
        let text = serde_json::json!({ "Tag": tags }).to_string();
        let mut warnings = Vec::new();
        let stated =
            read_element_labels(&parse(text.as_bytes()).unwrap(), "event", &StatedHandling::default(), &mut warnings);
        (stated.unwrap().to_marking().unwrap(), warnings)
    }

    #[test]
    fn the_labels_of_tlp_2_are_read_exactly() {
        let check = |name, tlp| assert_eq!(read(&[name]), (Marking::new(tlp), vec![]), "{name}");
        check("tlp:red", Tlp::Red);
        check("tlp:amber+strict", Tlp::AmberStrict);
        check("tlp:amber", Tlp::Amber);
        check("tlp:green", Tlp::Green);
        check("tlp:clear", Tlp::Clear);
        check("tlp:white", Tlp::Clear);
    }

    #[test]
    fn case_and_spaces_never_matter() {
        let check = |name, tlp| assert_eq!(read(&[name]), (Marking::new(tlp), vec![]), "{name}");
        for green in ["TLP:GREEN", "Tlp:green", "tlp: green", " tlp:green ", "tlp : green", "TLP:\u{a0}Green\r\n"] {
            check(green, Tlp::Green);
        }
        check("TLP:AMBER + STRICT", Tlp::AmberStrict);
        check("TLP:RED", Tlp::Red);
        assert!(read(&["TLP:EX:CHR"]).0.strip_attribution);
    }

    #[test]
    fn a_colour_inside_a_tag_restricts_and_never_widens() {
        for (tag, tlp) in [
            ("Threat tlp:Red ", Tlp::Red),
            ("marking:TLP_RED", Tlp::Red),
            ("case/TLPRED", Tlp::Red),
            ("RED (TLP)", Tlp::Red),
            ("Traffic Light Protocol: red", Tlp::Red),
            ("see tl\u{440}:r\u{435}d", Tlp::Red),
            ("PAP:GREEN TLP:RED", Tlp::Red),
            ("exercise:tlp=\"red\"", Tlp::Red),
            ("was tlp:green, now tlp:red", Tlp::Red),
            ("vendor:TLPMarking=\"AMBER\"", Tlp::Amber),
            ("vendor:tlp=\"amber+strict\"", Tlp::AmberStrict),
            ("vendor:tlp=\"green\"", Tlp::Green),
            ("nis2:impact-severity=\"red\"", Tlp::Clear),
        ] {
            assert_eq!(read(&["tlp:clear", tag]).0.tlp, tlp, "{tag}");
        }
        assert_eq!(read(&["vendor:tlp=\"clear\"", "x tlp:green"]).0, Marking::unlabelled());
        assert_eq!(read(&["x tlp:amber"]).0, Marking::new(Tlp::AmberStrict));
        assert_eq!(read(&["x tlp:red"]).0, Marking::new(Tlp::Red));
        assert_eq!(read(&["tlp:clear", "vendor:tlp=\"rouge\""]).0.held, Some(HeldReason::UnknownLabel));
        assert_eq!(read(&["tlp:clear", "PAP:CLEAR", "source PAP:RED"]).0.pap, Pap::Red);
        assert!(read(&["tlp:clear", "source tlp:ex:chr"]).0.strip_attribution);
    }

    #[test]
    fn a_label_that_is_not_exactly_one_is_held_as_red() {
        let check = |name: &str, reason| {
            let (marking, warnings) = read(&["tlp:clear", name]);
            assert_eq!((marking.tlp, marking.held), (Tlp::Red, Some(reason)), "{name}");
            assert_eq!(warnings.len(), 1);
        };
        for unknown in ["tlp:unclear", "tlp:purple", "tlp:amber-strict", "tlp:", "tlp:\"red\"", "tlp"] {
            check(unknown, if unknown == "tlp" { HeldReason::LookAlikeLabel } else { HeldReason::UnknownLabel });
        }
        for odd in [
            "tlp-green",
            "tlp=green",
            "TLP GREEN!",
            "tlр:green",
            "тlp:green",
            "t1p:clear",
            "tІp:clear",
            "tlp：clear",
            "ｔｌｐ:clear",
            "t\u{200b}lp:clear",
            "tlp:gr\u{435}en",
            "tlp:green\u{200b}",
            "τlp:white",
            "tlp∶clear",
            "tĺp:clear",
            "tlpred",
            "tIp:red",
            "TIP:WHITE",
            "TLP R\u{415}D",
            "TLP \u{410}MBER",
            "tlp gr\u{435}\u{435}n",
            "TLP \u{421}LEAR",
        ] {
            check(odd, HeldReason::LookAlikeLabel);
        }
    }

    #[test]
    fn ordinary_tags_say_nothing_about_disclosure() {
        for name in [
            "misp-galaxy:tool=\"x\"",
            "tlpx",
            "osint:source-type=\"blog\"",
            "papers",
            "TIP:vendor",
            "tip:red-team",
            "t",
            "",
        ] {
            assert_eq!(read(&[name]), (Marking::unlabelled(), vec![]), "{name}");
        }
    }

    #[test]
    fn of_two_labels_the_strictest_counts_and_the_owner_is_warned() {
        let (marking, warnings) = read(&["tlp:green", "tlp:amber"]);
        assert_eq!(marking, Marking::new(Tlp::Amber));
        assert_eq!(warnings, [Warning::SeveralLabels { scheme: "TLP", place: "event".into() }]);
        let (marking, warnings) = read(&["PAP:GREEN", "PAP:RED", "tlp:clear"]);
        assert_eq!((marking.pap, warnings.len()), (Pap::Red, 1));
    }

    #[test]
    fn pap_defaults_to_amber_and_an_unknown_one_is_red() {
        assert_eq!(read(&["tlp:clear"]).0.pap, Pap::Amber);
        assert_eq!(read(&["tlp:clear", "PAP:CLEAR"]).0.pap, Pap::Clear);
        assert_eq!(read(&["tlp:clear", "pap: green"]).0.pap, Pap::Green);
        assert_eq!(read(&["tlp:clear", "PAP:BLUE"]).0.pap, Pap::Red);
    }

    #[test]
    fn chatham_house_exercise_and_classification_are_kept_apart_from_tlp() {
        assert!(read(&["tlp:green", "tlp:ex:chr"]).0.strip_attribution);
        assert!(read(&["exercise:cyber-europe=\"2026\""]).0.exercise);
        let (marking, _) = read(&["tlp:clear", "de-vs:einstufung=\"VS-NfD\""]);
        assert_eq!((marking.tlp, marking.held), (Tlp::Red, Some(HeldReason::Classified)));
        assert_eq!(marking.classifications, BTreeSet::from(["de-vs".to_owned()]));
    }

    #[test]
    fn only_the_french_tags_for_unprotected_content_are_no_classification() {
        for (value, expected) in [
            ("NON-CLASSIFIEES", Tlp::Green),
            ("NON-PROTEGE", Tlp::Green),
            ("DIFFUSION_RESTREINTE", Tlp::Red),
            ("NON-PROTEGE SECRET", Tlp::Red),
        ] {
            let tag = format!("fr-classif:non-classifiees=\"{value}\"");
            let (marking, _) = read(&["tlp:green", tag.as_str()]);
            assert_eq!((marking.tlp, marking.classifications.is_empty()), (expected, expected == Tlp::Green), "{tag}");
        }
    }

    #[test]
    fn tags_that_are_not_shaped_as_tags_hold_their_element() {
        let check = |json: &str, held: bool| {
            let mut warnings = Vec::new();
            let stated = read_element_labels(
                &parse(json.as_bytes()).unwrap(),
                "event",
                &StatedHandling::default(),
                &mut warnings,
            )
            .unwrap();
            assert_eq!((stated.held.is_some(), warnings.len()), (held, usize::from(held)), "{json}");
        };
        for usual in [r#"{"Tag":null}"#, r#"{"Tag":[]}"#, r#"{"EventTag":[{"Tag":{"name":"tlp:green"}}]}"#] {
            check(usual, false);
        }
        for odd in
            [r#"{"Tag":{"name":"tlp:red"}}"#, r#"{"Tag":"tlp:red"}"#, r#"{"Tag":[{"name":5}]}"#, r#"{"EventTag":[7]}"#]
        {
            check(odd, true);
        }
    }

    #[test]
    fn a_hostile_label_is_escaped_in_its_warning() {
        let (_, warnings) = read(&["tlp:\u{1b}[31mred"]);
        assert!(!warnings[0].to_string().contains('\u{1b}'));
    }

    #[test]
    fn distribution_limits_and_never_widens() {
        let check = |json: &str, expected: Option<Vec<GroupId>>, warned: usize| {
            let mut warnings = Vec::new();
            let stated = read_element_labels(
                &parse(json.as_bytes()).unwrap(),
                "event",
                &StatedHandling::default(),
                &mut warnings,
            )
            .unwrap();
            let expected = expected.map(BTreeSet::from_iter);
            assert_eq!((stated.to_marking().unwrap().groups.clone(), warnings.len()), (expected, warned), "{json}");
        };
        check("{}", None, 0);
        check(r#"{"distribution":"3"}"#, None, 0);
        check(r#"{"distribution":5}"#, None, 0);
        check(r#"{"distribution":0}"#, Some(vec![]), 0);
        check(r#"{"distribution":"0"}"#, Some(vec![]), 0);
        check(r#"{"distribution":"4","sharing_group_id":"7"}"#, Some(vec![]), 1);
        check(r#"{"distribution":"9"}"#, Some(vec![]), 1);
        check(r#"{"distribution":true}"#, Some(vec![]), 1);
        let group = GroupId([0x11; 16]);
        check(
            r#"{"distribution":"4","SharingGroup":{"uuid":"11111111-1111-1111-1111-111111111111"}}"#,
            Some(vec![group]),
            0,
        );
    }

    #[test]
    fn a_level_lets_the_next_hub_do_what_a_hop_leaves_of_it() {
        let check = |level: u8, tag: &str, tlp, warned: usize| {
            let text = format!(r#"{{"distribution":"{level}","Tag":[{{"name":"{tag}"}}]}}"#);
            let mut warnings = Vec::new();
            let stated = read_element_labels(
                &parse(text.as_bytes()).unwrap(),
                "event",
                &StatedHandling::default(),
                &mut warnings,
            )
            .unwrap();
            assert_eq!((stated.to_marking().unwrap().tlp, warnings.len()), (tlp, warned), "{text}");
        };
        check(1, "tlp:clear", Tlp::AmberStrict, 1);
        check(1, "tlp:red", Tlp::Red, 0);
        check(2, "tlp:clear", Tlp::Green, 1);
        check(2, "tlp:green", Tlp::Green, 0);
        check(2, "no label", Tlp::AmberStrict, 0);
        check(3, "tlp:clear", Tlp::Clear, 0);
    }

    #[test]
    fn a_sharing_group_limits_also_where_the_level_does_not_use_it() {
        let text = r#"{"distribution":"3","SharingGroup":{"uuid":"11111111-1111-1111-1111-111111111111"}}"#;
        let mut warnings = Vec::new();
        let stated =
            read_element_labels(&parse(text.as_bytes()).unwrap(), "event", &StatedHandling::default(), &mut warnings)
                .unwrap();
        assert_eq!(stated.to_marking().unwrap().groups, Some([GroupId([0x11; 16])].into()));
        assert_eq!(warnings, [Warning::UnusedSharingGroup { place: "event".into() }]);
    }

    #[test]
    fn the_written_level_is_the_narrowest_that_says_the_truth_after_the_hop() {
        let check = |marking: &Marking, receiver, expected| {
            assert_eq!(write_labels(marking, receiver).labels.distribution, expected, "{marking:?}");
            let pulled = write_labels(marking, MispReceiver::Pulls).labels.distribution.after_hop();
            assert_eq!(pulled, write_labels(marking, MispReceiver::Stores).labels.distribution, "{marking:?}");
        };
        for receiver in [MispReceiver::Pulls, MispReceiver::Stores] {
            check(&Marking::new(Tlp::Clear), receiver, Distribution::All);
            for tlp in [Tlp::Amber, Tlp::AmberStrict, Tlp::Red] {
                check(&Marking::new(tlp), receiver, Distribution::Organisation);
            }
        }
        check(&Marking::new(Tlp::Green), MispReceiver::Pulls, Distribution::ConnectedCommunities);
        check(&Marking::new(Tlp::Green), MispReceiver::Stores, Distribution::Community);
        let groups = |numbers: &[u8]| Some(numbers.iter().map(|number| GroupId([*number; 16])).collect());
        let limited = |tlp, groups| Marking::stated(HandlingRules { groups, ..HandlingRules::new(tlp) }).unwrap();
        check(&limited(Tlp::Amber, groups(&[1])), MispReceiver::Stores, Distribution::SharingGroup(GroupId([1; 16])));
        check(&limited(Tlp::Amber, groups(&[1, 2])), MispReceiver::Stores, Distribution::Organisation);
        check(&limited(Tlp::AmberStrict, groups(&[1])), MispReceiver::Stores, Distribution::Organisation);
    }

    #[test]
    fn personal_data_is_for_the_own_organisation_whatever_its_colour() {
        for role in [IdentifierRole::Unknown, IdentifierRole::Bystander, IdentifierRole::Victim] {
            let marking =
                Marking::stated(HandlingRules { identifier_role: Some(role), ..HandlingRules::new(Tlp::Clear) });
            let written = write_labels(&marking.unwrap(), MispReceiver::Pulls);
            assert_eq!(written.labels.distribution, Distribution::Organisation, "{role:?}");
        }
    }

    #[test]
    fn tags_are_written_as_the_taxonomies_write_them() {
        let marking = HandlingRules { strip_attribution: true, exercise: true, ..HandlingRules::new(Tlp::AmberStrict) };
        let marking = Marking::stated(marking).unwrap();
        let written = write_labels(&marking, MispReceiver::Stores);
        assert_eq!(written.labels.tags, ["tlp:amber+strict", "PAP:AMBER", "tlp:ex:chr", "exercise:cresset"]);
        assert_eq!(written.losses, []);
    }
}
