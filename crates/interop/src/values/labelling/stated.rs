//! Combines the handling labels of an element and its ancestors into a marking, and writes a marking in formats that
//! can express only some of its parts.
//!
//! The default for unlabelled elements applies only if no ancestor states a TLP, so it never overrides a stated one.
//!
//! Conditions of use that TLP and PAP cannot express are machine tags of the `cresset` namespace: purpose, lawful
//! basis, licence, embargo, retention and releasability. Policy rules read them as facts of the marking.

use std::collections::BTreeSet;

use cresset_protocol::ids::{Country, GroupId, HubId, UnixSeconds};
use cresset_protocol::limits::MARKING_TEXT_BYTES_MAX;
use cresset_protocol::object::marking::{HandlingRules, HeldReason, IdentifierRole, Marking, MarkingError, Pap, Tlp};
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

use super::{Label, lowercase_and_remove_whitespace, unrestricted_handling_rules};
use crate::values::error::Loss;
use crate::values::warning::Warning;

/// A deliberately invalid TLP tag, which holds its element until a reviewer assigns a label.
pub(crate) const HELD: &str = "tlp:unreadable";

/// Handling data as stated, defaults not filled in.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StatedHandling {
    pub(crate) tlp: Option<Tlp>,
    /// A minimum TLP that does not count as a label. It comes from MISP's distribution, or a level mentioned in text.
    pub(crate) floor: Option<Tlp>,
    pub(crate) pap: Option<Pap>,
    pub(crate) groups: Option<BTreeSet<GroupId>>,
    pub(crate) held: Option<HeldReason>,
    pub(crate) classifications: BTreeSet<&'static str>,
    pub(crate) strip_attribution: bool,
    pub(crate) exercise: bool,
    pub(crate) role: Option<IdentifierRole>,
    pub(crate) terms: BTreeSet<String>,
    /// Conditions of use that machine tags state, merged.
    pub(crate) conditions: Option<Marking>,
}

impl StatedHandling {
    /// The handling for an unreadable label: held for review.
    pub(crate) fn held_for_review() -> Self {
        Self { held: Some(HeldReason::UnknownLabel), ..Self::default() }
    }

    pub(crate) fn from_tag(tag: &str) -> Self {
        let mut warnings = Vec::new();
        let mut reading = LabelCollector::new("tag", &mut warnings);
        reading.add_tag(tag);
        reading.finish()
    }

    /// Limits the element to this hub's own organisation, so that it is never released.
    pub(crate) fn limit_to_own_organisation(self) -> Self {
        self.limit_to_groups(BTreeSet::new())
    }

    /// Further restricts recipients to members of these groups.
    pub(crate) fn limit_to_groups(self, groups: BTreeSet<GroupId>) -> Self {
        self.merge(&Self { groups: Some(groups), ..Self::default() })
    }

    /// Combines two sets of handling labels, such as those of an attribute and of the event around it, so that the
    /// restrictions of both apply. Each property takes the stricter value: TLP:GREEN and TLP:AMBER give TLP:AMBER.
    pub(crate) fn merge(&self, other: &Self) -> Self {
        // Only groups that both sides allow remain. `None` means no limit.
        let groups = self.groups.iter().chain(&other.groups).cloned().reduce(|one, other| &one & &other);

        // Conditions of use, such as an embargo, apply if either side states them.
        let conditions =
            self.conditions.iter().chain(&other.conditions).cloned().reduce(|one, other| one.merge(&other));

        // Stricter values sort higher, and any stated value above `None`.
        let mut merged = Self {
            tlp: self.tlp.max(other.tlp),
            floor: self.floor.max(other.floor),
            pap: self.pap.max(other.pap),
            groups,
            held: self.held.max(other.held),
            classifications: &self.classifications | &other.classifications,
            strip_attribution: self.strip_attribution || other.strip_attribution,
            exercise: self.exercise || other.exercise,
            role: self.role.max(other.role),
            terms: self.terms.clone(),
            conditions,
        };

        // Add the terms one by one, so that their number stays limited.
        for term in &other.terms {
            merged.add_terms_of_use(term);
        }
        merged
    }

    /// Adds terms of use in the source's words.
    pub(crate) fn add_terms_of_use(&mut self, text: &str) {
        let term = truncate_terms_of_use(text);
        let fits = self.terms.len() < TERMS_MAX || self.terms.contains(&term);
        self.terms.insert(if fits { term } else { FURTHER_TERMS.to_owned() });
    }

    /// Fills in the defaults and returns the effective marking. Fails if that exceeds a size limit.
    pub(crate) fn to_marking(&self) -> Result<Marking, MarkingError> {
        let base = self.choose_base_rules();
        let marking = Marking::stated(HandlingRules {
            pap: self.pap.unwrap_or(base.pap),
            groups: self.groups.clone(),
            classifications: self.classifications.iter().copied().map(str::to_owned).collect(),
            strip_attribution: self.strip_attribution,
            exercise: self.exercise,
            identifier_role: self.role,
            licences: self.terms.clone(),
            ..base
        })?;

        let Some(conditions) = &self.conditions else { return Ok(marking) };
        let merged = marking.merge(conditions);
        merged.check_limits()?;
        Ok(merged)
    }

    /// Chooses the rules that follow from the TLP, its lower bound (`floor`), and any hold for review.
    fn choose_base_rules(&self) -> HandlingRules {
        match (self.held, self.tlp, self.floor) {
            (Some(reason), ..) => HandlingRules::held(reason),
            (None, Some(tlp), floor) => HandlingRules::new(tlp.max(floor.unwrap_or(tlp))),
            // Mark it as labelled, so that a default TLP agreed for the source cannot override the floor.
            (None, None, Some(floor)) if floor >= Tlp::Amber => HandlingRules::new(floor.max(Tlp::AmberStrict)),
            (None, None, _) => HandlingRules::unlabelled(),
        }
    }
}

/// Maximum terms of use kept. Every element gets a copy, so more would let a small document exhaust memory.
const TERMS_MAX: usize = 8;
const FURTHER_TERMS: &str = "further terms in the document";

/// Truncates text to a marking's limit, with an ellipsis.
fn truncate_terms_of_use(text: &str) -> String {
    const MARK: &str = "…";
    if text.len() <= MARKING_TEXT_BYTES_MAX {
        return text.to_owned();
    }
    let (kept, _) = text.split_at(text.floor_char_boundary(MARKING_TEXT_BYTES_MAX - MARK.len()));
    format!("{kept}{MARK}")
}

/// Accumulates the labels of one element, and warnings about them.
pub(crate) struct LabelCollector<'r> {
    place: &'r str,
    warnings: &'r mut Vec<Warning>,
    stated: StatedHandling,
    tlps: BTreeSet<Tlp>,
    paps: BTreeSet<Pap>,
}

impl<'r> LabelCollector<'r> {
    /// `place` names the element in warnings.
    pub(crate) fn new(place: &'r str, warnings: &'r mut Vec<Warning>) -> Self {
        Self { place, warnings, stated: StatedHandling::default(), tlps: BTreeSet::new(), paps: BTreeSet::new() }
    }

    /// Adds the effect of one label, such as `tlp:amber`, to the restrictions collected for an element of a
    /// document. Where labels disagree, the stricter wins. If the author may not expect the effect, a warning
    /// quotes `written`, the label's original text.
    pub(crate) fn add_label(&mut self, label: Label<'_>, written: &str) {
        match label {
            Label::Tlp(tlp) => self.merge_handling(&StatedHandling { tlp: Some(tlp), ..StatedHandling::default() }),

            // A level that is only mentioned sets a minimum, but does not count as the element's label.
            Label::AtLeast(floor) => {
                self.stated.floor = self.stated.floor.max(Some(floor));
                if floor >= Tlp::Amber {
                    let place = self.place.to_owned();
                    self.warn(Warning::ColourInTag { label: escape_for_display(written), place, floor });
                }
            }
            Label::NoSync => self.merge_handling(&StatedHandling::default().limit_to_own_organisation()),
            Label::Pap(pap) => self.merge_handling(&StatedHandling { pap: Some(pap), ..StatedHandling::default() }),

            // Fail safe: an unknown PAP counts as RED, and unreadable or classified labels hold the element for
            // review.
            Label::UnknownPap => {
                self.merge_handling(&StatedHandling { pap: Some(Pap::Red), ..StatedHandling::default() });
                self.warn(Warning::UnknownPap { label: escape_for_display(written), place: self.place.to_owned() });
            }
            Label::Held(reason) => {
                self.stated.held = self.stated.held.max(Some(reason));
                let place = self.place.to_owned();
                self.warn(match written {
                    HELD => Warning::HeldText { place },
                    _ => Warning::HeldLabel { label: escape_for_display(written), place },
                });
            }
            Label::Classified(scheme) => {
                self.stated.held = self.stated.held.max(Some(HeldReason::Classified));
                self.stated.classifications.insert(scheme);
            }

            // Under the Chatham House Rule, the information may be used but its source not named.
            Label::ChathamHouse => self.stated.strip_attribution = true,
            Label::Exercise => self.stated.exercise = true,
            Label::Iep { field, value } => add_iep_term(self, field, value),

            // Any other tag may still be a condition of use, such as an embargo.
            Label::Other => self.add_condition(written),
        }
    }

    /// A mistyped embargo must not cause an early release, so an invalid condition holds the element.
    fn add_condition(&mut self, tag: &str) {
        let Some((predicate, value)) = split_condition_tag(tag) else { return };
        let Some(marking) = parse_condition(&predicate, &value) else {
            return self.add_label(Label::Held(HeldReason::UnknownLabel), tag);
        };

        // Once a limit is exceeded the document will be rejected, so stop accumulating.
        if self.stated.conditions.as_ref().is_none_or(|all| all.check_limits().is_ok()) {
            self.merge_handling(&StatedHandling { conditions: Some(marking), ..StatedHandling::default() });
        }
    }

    /// Adds a tag's label, and any other restriction that the tag mentions.
    pub(crate) fn add_tag(&mut self, name: &str) {
        let label = Label::from_tag(name);
        self.add_label(label, name);
        let is_fully_read = matches!(
            label,
            Label::Tlp(_) | Label::Pap(_) | Label::ChathamHouse | Label::Held(_) | Label::Iep { field: "tlp", .. }
        );
        if !is_fully_read {
            self.add_mentioned_restrictions(name);
        }
    }

    /// Adds the restrictions that a text mentions. This never relaxes the marking.
    pub(crate) fn add_mentioned_restrictions(&mut self, text: &str) {
        Label::find_mentioned_restrictions(text).into_iter().for_each(|label| self.add_label(label, text));
    }

    /// Adds a text as a label if it is one, and otherwise as terms of use.
    pub(crate) fn add_label_or_terms(&mut self, text: &str) {
        match Label::from_text(text) {
            Label::Other => self.stated.add_terms_of_use(text),
            label => self.add_label(label, text),
        }
    }

    pub(crate) fn merge_handling(&mut self, other: &StatedHandling) {
        self.tlps.extend(other.tlp);
        self.paps.extend(other.pap);
        self.stated = self.stated.merge(other);
    }

    /// Holds the element for review, because a malformed label field could mean anything.
    pub(crate) fn hold_as_malformed(&mut self, field: &'static str) {
        self.merge_handling(&StatedHandling::held_for_review());
        self.warn(Warning::MalformedLabels { field, place: self.place.to_owned() });
    }

    pub(crate) fn warn(&mut self, warning: Warning) {
        self.warnings.push(warning);
    }

    /// Returns the element's own labels, and warns if they conflict.
    pub(crate) fn finish(self) -> StatedHandling {
        for (scheme, count) in [("TLP", self.tlps.len()), ("PAP", self.paps.len())] {
            if count > 1 {
                self.warnings.push(Warning::SeveralLabels { scheme, place: self.place.to_owned() });
            }
        }
        self.stated
    }
}

/// Whether a tag is more restrictive than TLP:GREEN.
pub fn is_stricter_than_green(tag: &str) -> bool {
    let stated = StatedHandling::from_tag(tag);
    stated.tlp.max(stated.floor) > Some(Tlp::Green)
        || stated.held.is_some()
        || stated.groups.is_some()
        || stated.conditions.is_some()
}

/// Truncates and escapes untrusted text for display in a terminal.
pub(crate) fn escape_for_display(text: &str) -> String {
    text.chars().take(80).flat_map(char::escape_default).collect()
}

/// Adds one IEP term to `reading`.
pub(crate) fn add_iep_term(reading: &mut LabelCollector<'_>, field: &str, value: &str) {
    let label = match (field, value) {
        ("tlp", colour) => Label::from_colour(colour),
        // `none` and `contact-for-instruction` are stricter than any PAP level, so RED is the closest.
        ("permitted_actions", "none" | "contact-for-instruction" | "internally-visible-actions") => {
            Label::Pap(Pap::Red)
        }
        ("permitted_actions", "externally-visible-indirect-actions") => Label::Pap(Pap::Amber),
        ("permitted_actions", "externally-visible-direct-actions") => Label::Pap(Pap::Green),
        ("permitted_actions", _) => Label::Held(HeldReason::UnknownLabel),
        ("attribution" | "provider_attribution", "must-not") => Label::ChathamHouse,
        ("attribution" | "provider_attribution", "must") => return reading.add_label_or_terms("name the provider"),
        ("affected_party_notifications", "must-not") => {
            return reading.add_label_or_terms("do not notify affected parties");
        }
        ("unmodified_resale", "must-not") => return reading.add_label_or_terms("do not resell unmodified"),
        ("encrypt_in_transit", "must") => return reading.add_label_or_terms("encrypt in transit"),
        ("iep_version", "2.0" | "2") => Label::Other,
        ("iep_version", _) => Label::Held(HeldReason::UnknownLabel),
        (limit, "may") if LIMITS.contains(&limit) => Label::Other,
        (limit, _) if LIMITS.contains(&limit) => Label::Held(HeldReason::UnknownLabel),
        _ => Label::Other,
    };
    reading.add_label(label, value);
}

const NAMESPACE: &str = "cresset";
/// Plain tags that analysts use without a namespace, and the machine tag that each stands for.
const ALIASES: [(&str, &str, &str); 2] =
    [("coordinated-disclosure", "purpose", "coordinated-disclosure"), ("internal-use", "licence", "internal-use")];

/// The predicate and value of a condition of use, such as `cresset:not-before="2027-01-15"`. Letter case, quotes and
/// surrounding spaces do not matter.
fn split_condition_tag(tag: &str) -> Option<(String, String)> {
    if let Some((_, predicate, value)) = ALIASES.into_iter().find(|(alias, ..)| alias.eq_ignore_ascii_case(tag.trim()))
    {
        return Some((predicate.to_owned(), value.to_owned()));
    }

    let (_, rest) = tag.split_once(':').filter(|(name, _)| name.trim().eq_ignore_ascii_case(NAMESPACE))?;
    let (predicate, value) = rest.split_once('=').unwrap_or((rest, ""));
    let predicate = predicate.trim().to_ascii_lowercase();
    let value = value.trim().trim_matches('"').trim().to_lowercase();
    let is_condition = match predicate.as_str() {
        // These tags apply to the whole object, and are handled by the detectors.
        "information" => !matches!(value.as_str(), "telemetry" | "victim-notification"),
        // The publishing hub turns a retention class into a destroy-by time, and refuses one that it does not know.
        "retention" => parse_usage_term(&value).is_none(),
        _ => IdentifierRole::of_tag(&lowercase_and_remove_whitespace(tag)).is_none(),
    };
    is_condition.then_some((predicate, value))
}

/// The tags that state a marking's purposes, lawful bases, licences and dates. Limits of recipients are written as a stricter TLP.
pub(crate) fn format_condition_tags(marking: &Marking) -> Vec<String> {
    let mut tags = Vec::new();
    for (predicate, time) in [("not-before", marking.not_before), ("destroy-by", marking.destroy_by)] {
        let Some(time) = time else { continue };
        let time = i64::try_from(time.0).ok().and_then(|seconds| Timestamp::from_second(seconds).ok());
        tags.push(format!("{NAMESPACE}:{predicate}=\"{}\"", time.unwrap_or(Timestamp::MAX)));
    }
    for (predicate, terms) in
        [("purpose", &marking.purposes), ("lawful-basis", &marking.lawful_bases), ("licence", &marking.licences)]
    {
        tags.extend(terms.iter().map(|term| format!("{NAMESPACE}:{predicate}=\"{term}\"")));
    }
    tags
}

/// A marking that has this condition and no other limit.
fn parse_condition(predicate: &str, value: &str) -> Option<Marking> {
    let mut handling = unrestricted_handling_rules();
    match predicate {
        "purpose" => handling.purposes = parse_usage_term(value)?,
        "lawful-basis" => handling.lawful_bases = parse_usage_term(value)?,
        "licence" | "license" => handling.licences = parse_usage_term(value)?,
        "not-before" => handling.not_before = Some(parse_time(value)?),
        "destroy-by" => handling.destroy_by = Some(parse_time(value)?),
        "releasable-to" => handling.releasable_to = Some(parse_list(value, parse_country)?),
        "not-releasable-to" => handling.not_releasable_to = parse_list(value, parse_country)?,
        "releasable-to-hubs" => handling.releasable_to_hubs = Some(parse_list(value, parse_hub_id)?),
        "not-releasable-to-hubs" => handling.not_releasable_to_hubs = parse_list(value, parse_hub_id)?,
        _ => return None,
    }
    Marking::stated(handling).ok()
}

fn parse_usage_term(value: &str) -> Option<BTreeSet<String>> {
    let is_valid = (1..=MARKING_TEXT_BYTES_MAX).contains(&value.len()) && !value.contains(char::is_control);
    is_valid.then(|| [value.to_owned()].into())
}

/// An RFC 3339 time, or a date, which means its start in UTC. A time without an offset is ambiguous.
fn parse_time(value: &str) -> Option<UnixSeconds> {
    let time = match value.parse::<Timestamp>() {
        Ok(time) => time,
        Err(_) if value.len() == "2027-01-15".len() => {
            let date = Date::strptime("%Y-%m-%d", value).ok()?;
            date.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp()
        }
        Err(_) => return None,
    };
    time.as_second().try_into().ok().map(UnixSeconds)
}

fn parse_list<T: Ord>(value: &str, item: fn(&str) -> Option<T>) -> Option<BTreeSet<T>> {
    value.split(',').map(str::trim).map(item).collect()
}

fn parse_country(code: &str) -> Option<Country> {
    Country::parse(&code.to_ascii_uppercase()).ok()
}

fn parse_hub_id(id: &str) -> Option<HubId> {
    HubId::from_hex(id).ok()
}

/// Fields that limit what a recipient may do.
pub(crate) const LIMITS: [&str; 7] = [
    "tlp",
    "permitted_actions",
    "attribution",
    "provider_attribution",
    "affected_party_notifications",
    "unmodified_resale",
    "encrypt_in_transit",
];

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
    use serde_json::json;

    use super::*;
    use crate::Format;
    use crate::formats::misp::MispFormat;

    /// Markings of a TLP:GREEN event and of its attribute.
    fn markings(on_event: &[&str], on_attribute: &[&str]) -> (Marking, Marking) {
        let tags = |names: &[&str]| names.iter().map(|name| json!({ "name": name })).collect::<Vec<_>>();
        let event = json!({ "Event": {
            "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-000000000001", "info": "Advisory", "timestamp": "1790000000",
            "Tag": tags(&[on_event, &["tlp:green"]].concat()),
            "Attribute": [{
                "uuid": "5f1c2d8e-0d3c-4a3d-9f5e-000000000002", "type": "domain", "category": "Network activity",
                "value": "c2.example.org", "Tag": tags(on_attribute),
            }],
        }});
        let object = MispFormat.parse(event.to_string().as_bytes()).unwrap();
        let attribute = object.units.iter().find(|unit| unit.type_name == "domain").unwrap().marking.clone();
        (object.marking, attribute)
    }

    #[test]
    fn tags_supply_every_condition_of_a_marking() {
        let id = "ab".repeat(HubId::LEN);
        let (event, attribute) = markings(
            &[
                r#"cresset:purpose="Coordinated-Disclosure""#,
                r#"cresset:lawful-basis="gdpr-6-1-e""#,
                r"Cresset: License = internal-use",
                r#"cresset:not-before="2027-01-15""#,
                r#"cresset:destroy-by="2027-01-15T02:00:00+01:00""#,
                r#"cresset:releasable-to="AT, lu""#,
                r#"cresset:not-releasable-to="CH""#,
                &format!(r#"cresset:releasable-to-hubs="{id}""#),
                &format!(r#"cresset:not-releasable-to-hubs="{id}""#),
            ],
            &[],
        );
        let hubs = BTreeSet::from([HubId([0xab; HubId::LEN])]);
        let expected = HandlingRules {
            purposes: ["coordinated-disclosure".to_owned()].into(),
            lawful_bases: ["gdpr-6-1-e".to_owned()].into(),
            licences: ["internal-use".to_owned()].into(),
            not_before: Some(UnixSeconds(1_799_971_200)),
            destroy_by: Some(UnixSeconds(1_799_974_800)),
            releasable_to: Some([parse_country("AT").unwrap(), parse_country("LU").unwrap()].into()),
            not_releasable_to: [parse_country("CH").unwrap()].into(),
            releasable_to_hubs: Some(hubs.clone()),
            not_releasable_to_hubs: hubs,
            ..HandlingRules::new(Tlp::Green)
        };
        assert_eq!(*event, expected);
        assert!(attribute.at_least_as_strict_as(&event));

        let written = format_condition_tags(&event);
        let (again, _) = markings(&written.iter().map(String::as_str).collect::<Vec<_>>(), &[]);
        assert_eq!((written.len(), format_condition_tags(&again)), (5, written));
    }

    #[test]
    fn an_inner_tag_only_tightens() {
        let outer = [r#"cresset:not-before="2027-01-15""#, r#"cresset:releasable-to="AT,LU""#];
        let (event, attribute) =
            markings(&outer, &[r#"cresset:not-before="2020-01-01""#, r#"cresset:releasable-to="LU,EE""#]);
        assert_eq!(attribute.not_before, event.not_before);
        assert_eq!(attribute.releasable_to, Some([parse_country("LU").unwrap()].into()));
    }

    #[test]
    fn plain_tags_stand_for_their_machine_tags() {
        let (event, _) = markings(&["Internal-Use", "coordinated-disclosure", "internal"], &[]);
        assert_eq!(Vec::from_iter(&event.licences), ["internal-use"]);
        assert_eq!(Vec::from_iter(&event.purposes), ["coordinated-disclosure"]);
    }

    #[test]
    fn an_invalid_condition_holds_its_element() {
        for tag in [
            r#"cresset:not-before="15.01.2027""#,
            r#"cresset:not-before="27-01-15""#,
            r#"cresset:not-before="2027-01-15 12:00""#,
            r#"cresset:not-befor="2027-01-15""#,
            r#"cresset:releasable-to="Austria""#,
            r#"cresset:information="telemetri""#,
            "cresset:purpose",
        ] {
            let (event, attribute) = markings(&[], &[tag]);
            assert_eq!((event.held, attribute.held), (None, Some(HeldReason::UnknownLabel)), "{tag}");
        }
        for tag in [r#"cresset:information="telemetry""#, r#"cresset:identifier="attacker""#, "cressets:x"] {
            assert_eq!(markings(&[], &[tag]).1.held, None, "{tag}");
        }
    }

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
        let countries = [Country::parse("AT").unwrap()].into();
        check(
            HandlingRules { not_releasable_to: countries, ..green() },
            &[],
            Tlp::AmberStrict,
            &[MarkingPart::Pap, MarkingPart::Releasability],
        );
        check(HandlingRules::held(HeldReason::UnknownLabel), &[MarkingPart::Pap], Tlp::Red, &[MarkingPart::Review]);
    }
}
