//! Combines the handling labels of an element and its ancestors into a marking.
//!
//! The default for unlabelled elements applies only if no ancestor states a TLP, so it never overrides a stated one.

use std::collections::BTreeSet;

use cresset_protocol::ids::GroupId;
use cresset_protocol::limits::MARKING_TEXT_BYTES_MAX;
use cresset_protocol::object::marking::{HandlingRules, HeldReason, IdentifierRole, Marking, MarkingError, Pap, Tlp};

use crate::values::labelling::conditions::UsageCondition;
use crate::values::labelling::iep_terms::{LIMITS, pap_from_permitted_actions};
use crate::values::labelling::label::Label;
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
        let groups = match (&self.groups, &other.groups) {
            (Some(one), Some(other)) => Some(one & other),
            (one, other) => one.clone().or_else(|| other.clone()),
        };

        // Conditions of use, such as an embargo, apply if either side states them.
        let conditions = match (&self.conditions, &other.conditions) {
            (Some(one), Some(other)) => Some(one.merge(other)),
            (one, other) => one.clone().or_else(|| other.clone()),
        };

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
            Label::AtLeast(floor) => self.raise_minimum_tlp(floor, written),
            Label::NoSync => self.merge_handling(&StatedHandling::default().limit_to_own_organisation()),
            Label::Pap(pap) => self.merge_handling(&StatedHandling { pap: Some(pap), ..StatedHandling::default() }),

            // Fail safe: an unknown PAP counts as RED, and unreadable or classified labels hold the element for
            // review.
            Label::UnknownPap => {
                self.merge_handling(&StatedHandling { pap: Some(Pap::Red), ..StatedHandling::default() });
                self.warn(Warning::UnknownPap { label: escape_for_display(written), place: self.place.to_owned() });
            }
            Label::Held(reason) => {
                self.merge_handling(&StatedHandling { held: Some(reason), ..StatedHandling::default() });
                let place = self.place.to_owned();
                self.warn(match written {
                    HELD => Warning::HeldText { place },
                    _ => Warning::HeldLabel { label: escape_for_display(written), place },
                });
            }
            Label::Classified(scheme) => {
                let held = Some(HeldReason::Classified);
                self.merge_handling(&StatedHandling {
                    held,
                    classifications: [scheme].into(),
                    ..StatedHandling::default()
                });
            }

            // Under the Chatham House Rule, the information may be used but its source not named.
            Label::ChathamHouse => self.stated.strip_attribution = true,
            Label::Exercise => self.stated.exercise = true,
            Label::Iep { field, value } => add_iep_term(self, field, value),

            // Any other tag may still be a condition of use, such as an embargo.
            Label::Other => self.add_condition(written),
        }
    }

    /// Raises the lowest TLP that the element can get, with a warning from TLP:AMBER upwards.
    fn raise_minimum_tlp(&mut self, floor: Tlp, written: &str) {
        self.stated.floor = self.stated.floor.max(Some(floor));
        if floor >= Tlp::Amber {
            self.warn(Warning::ColourInTag { label: escape_for_display(written), place: self.place.to_owned(), floor });
        }
    }

    fn add_condition(&mut self, tag: &str) {
        match UsageCondition::from_tag(tag) {
            UsageCondition::None => {}
            // Once a limit is exceeded the document will be rejected, so stop accumulating.
            UsageCondition::Stated(_)
                if self.stated.conditions.as_ref().is_some_and(|all| all.check_limits().is_err()) => {}
            UsageCondition::Stated(marking) => {
                self.merge_handling(&StatedHandling { conditions: Some(marking), ..StatedHandling::default() })
            }
            UsageCondition::Invalid => self.add_label(Label::Held(HeldReason::UnknownLabel), tag),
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
        ("permitted_actions", actions) => {
            pap_from_permitted_actions(actions).map_or(Label::Held(HeldReason::UnknownLabel), Label::Pap)
        }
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
