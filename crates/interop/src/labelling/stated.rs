//! What an element and everything around it state about handling, and what that adds up to.
//!
//! The default for unlabelled elements applies only where nobody around states a TLP, so that it never hides a stated one.

use std::collections::BTreeSet;

use cresset_protocol::ids::GroupId;
use cresset_protocol::limits::MARKING_TEXT_BYTES_MAX;
use cresset_protocol::object::marking::{Handling, HeldReason, IdentifierRole, Marking, MarkingError, Pap, Tlp};

use crate::format::Warning;
use crate::labelling::conditions::Condition;
use crate::labelling::iep_terms::{LIMITS, pap_of};
use crate::labelling::label::Label;

/// Handling data as stated, defaults not filled in.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stated {
    pub(crate) tlp: Option<Tlp>,
    /// No label, and still no wider than this: MISP's distribution, or a colour inside other text.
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

impl Stated {
    /// Something that nobody here can read.
    pub(crate) fn held() -> Self {
        Self { held: Some(HeldReason::UnknownLabel), ..Self::default() }
    }

    /// Limited to the own organisation: never released.
    pub(crate) fn own_organisation_only(self) -> Self {
        self.limited_to(BTreeSet::new())
    }

    /// Limited to the members of any of these groups, and to no more than before.
    pub(crate) fn limited_to(self, groups: BTreeSet<GroupId>) -> Self {
        self.and(&Self { groups: Some(groups), ..Self::default() })
    }

    /// Both together: the stricter in every respect. Holds for two labels of one element as for an element inside another.
    pub(crate) fn and(&self, other: &Self) -> Self {
        let groups = match (&self.groups, &other.groups) {
            (Some(one), Some(other)) => Some(one & other),
            (one, other) => one.clone().or_else(|| other.clone()),
        };
        let mut both = Self {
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
            conditions: match (&self.conditions, &other.conditions) {
                (Some(one), Some(other)) => Some(one.merge(other)),
                (one, other) => one.clone().or_else(|| other.clone()),
            },
        };
        other.terms.iter().for_each(|term| both.add_term(term));
        both
    }

    /// Terms of use in the source's words.
    pub(crate) fn add_term(&mut self, text: &str) {
        let term = shortened(text);
        let fits = self.terms.len() < TERMS_MAX || self.terms.contains(&term);
        self.terms.insert(if fits { term } else { FURTHER_TERMS.to_owned() });
    }

    /// The effective marking.
    ///
    /// # Errors
    /// More than a marking can hold.
    pub(crate) fn marking(&self) -> Result<Marking, MarkingError> {
        let base = match (self.held, self.tlp, self.floor) {
            (Some(reason), ..) => Handling::held(reason),
            (None, Some(tlp), floor) => Handling::new(tlp.max(floor.unwrap_or(tlp))),
            // A default that somebody agrees for the source must not lift the floor.
            (None, None, Some(floor)) if floor >= Tlp::Amber => Handling::new(floor.max(Tlp::AmberStrict)),
            (None, None, _) => Handling::unlabelled(),
        };
        let marking = Marking::stated(Handling {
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
        let marking = marking.merge(conditions);
        marking.check_limits().map(|()| marking)
    }
}

/// Terms that are kept. Every element has a copy, so that a small document with more would fill the memory.
const TERMS_MAX: usize = 8;
const FURTHER_TERMS: &str = "further terms in the document";

/// Cut to what a marking can hold, visibly.
fn shortened(text: &str) -> String {
    const MARK: &str = "…";
    if text.len() <= MARKING_TEXT_BYTES_MAX {
        return text.to_owned();
    }
    let (kept, _) = text.split_at(text.floor_char_boundary(MARKING_TEXT_BYTES_MAX - MARK.len()));
    format!("{kept}{MARK}")
}

/// Takes in the labels of one element and remembers what its owner should look at.
pub(crate) struct Reading<'r> {
    place: &'r str,
    warnings: &'r mut Vec<Warning>,
    stated: Stated,
    tlps: BTreeSet<Tlp>,
    paps: BTreeSet<Pap>,
}

impl<'r> Reading<'r> {
    /// Nothing read yet; `place` is what warnings call the element.
    pub(crate) fn new(place: &'r str, warnings: &'r mut Vec<Warning>) -> Self {
        Self { place, warnings, stated: Stated::default(), tlps: BTreeSet::new(), paps: BTreeSet::new() }
    }

    /// Takes in a label; `written` is its text for warnings.
    pub(crate) fn label(&mut self, label: Label<'_>, written: &str) {
        match label {
            Label::Tlp(tlp) => self.add(&Stated { tlp: Some(tlp), ..Stated::default() }),
            Label::AtLeast(floor) => {
                self.stated.floor = self.stated.floor.max(Some(floor));
                if floor >= Tlp::Amber {
                    self.warn(Warning::ColourInTag { label: printable(written), place: self.place.to_owned(), floor });
                }
            }
            Label::NoSync => self.add(&Stated::default().own_organisation_only()),
            Label::Pap(pap) => self.add(&Stated { pap: Some(pap), ..Stated::default() }),
            Label::UnknownPap => {
                self.add(&Stated { pap: Some(Pap::Red), ..Stated::default() });
                self.warn(Warning::UnknownPap { label: printable(written), place: self.place.to_owned() });
            }
            Label::Held(reason) => {
                self.add(&Stated { held: Some(reason), ..Stated::default() });
                self.warn(Warning::HeldLabel { label: printable(written), place: self.place.to_owned() });
            }
            Label::Classified(scheme) => {
                let held = Some(HeldReason::Classified);
                self.add(&Stated { held, classifications: [scheme].into(), ..Stated::default() });
            }
            Label::ChathamHouse => self.stated.strip_attribution = true,
            Label::Exercise => self.stated.exercise = true,
            Label::Iep { field, value } => read_term(self, field, value),
            Label::Other => self.condition(written),
        }
    }

    fn condition(&mut self, tag: &str) {
        match Condition::of_tag(tag) {
            Condition::None => {}
            // A list that is over its limit already refuses the document: it need not grow with every further tag.
            Condition::Stated(_) if self.stated.conditions.as_ref().is_some_and(|all| all.check_limits().is_err()) => {}
            Condition::Stated(marking) => self.add(&Stated { conditions: Some(marking), ..Stated::default() }),
            Condition::Invalid => self.label(Label::Held(HeldReason::UnknownLabel), tag),
        }
    }

    /// Takes in a tag: the label that it is, and any restriction that it names beside that.
    pub(crate) fn tag(&mut self, name: &str) {
        let label = Label::of_tag(name);
        self.label(label, name);
        let is_fully_read = matches!(
            label,
            Label::Tlp(_) | Label::Pap(_) | Label::ChathamHouse | Label::Held(_) | Label::Iep { field: "tlp", .. }
        );
        if !is_fully_read {
            self.mentions(name);
        }
    }

    /// Takes in the restrictions that a text names. Nothing in it widens the marking.
    pub(crate) fn mentions(&mut self, text: &str) {
        Label::mentioned_in(text).into_iter().for_each(|label| self.label(label, text));
    }

    /// Takes in a text that is a label or, if not, terms of use.
    pub(crate) fn text(&mut self, text: &str) {
        match Label::of_text(text) {
            Label::Other => self.stated.add_term(text),
            label => self.label(label, text),
        }
    }

    /// Takes in what somebody else has read.
    pub(crate) fn add(&mut self, other: &Stated) {
        self.tlps.extend(other.tlp);
        self.paps.extend(other.pap);
        self.stated = self.stated.and(other);
    }

    /// Labels of a shape that the format does not know could mean anything.
    pub(crate) fn malformed(&mut self, field: &'static str) {
        self.add(&Stated::held());
        self.warn(Warning::MalformedLabels { field, place: self.place.to_owned() });
    }

    pub(crate) fn warn(&mut self, warning: Warning) {
        self.warnings.push(warning);
    }

    /// What the element itself states.
    pub(crate) fn finish(self) -> Stated {
        for (scheme, count) in [("TLP", self.tlps.len()), ("PAP", self.paps.len())] {
            if count > 1 {
                self.warnings.push(Warning::SeveralLabels { scheme, place: self.place.to_owned() });
            }
        }
        self.stated
    }
}

/// Whether a tag limits who may have its element to fewer than TLP:GREEN does.
pub(crate) fn is_restriction(tag: &str) -> bool {
    let mut warnings = Vec::new();
    let mut reading = Reading::new("tag", &mut warnings);
    reading.tag(tag);
    let stated = reading.finish();
    stated.tlp.max(stated.floor) > Some(Tlp::Green)
        || stated.held.is_some()
        || stated.groups.is_some()
        || stated.conditions.is_some()
}

/// A label as a warning may show it: hostile text must not reach a terminal.
pub(crate) fn printable(text: &str) -> String {
    text.chars().take(80).flat_map(char::escape_default).collect()
}

/// Takes in one term.
pub(crate) fn read_term(reading: &mut Reading<'_>, field: &str, value: &str) {
    let label = match (field, value) {
        ("tlp", colour) => Label::of_colour(colour),
        ("permitted_actions", actions) => match pap_of(actions) {
            Some(pap) => Label::Pap(pap),
            None => Label::Held(HeldReason::UnknownLabel),
        },
        ("attribution" | "provider_attribution", "must-not") => Label::ChathamHouse,
        ("attribution" | "provider_attribution", "must") => return reading.text("name the provider"),
        ("affected_party_notifications", "must-not") => return reading.text("do not notify affected parties"),
        ("unmodified_resale", "must-not") => return reading.text("do not resell unmodified"),
        ("encrypt_in_transit", "must") => return reading.text("encrypt in transit"),
        ("iep_version", "2.0" | "2") => Label::Other,
        ("iep_version", _) => Label::Held(HeldReason::UnknownLabel),
        (limit, "may") if LIMITS.contains(&limit) => Label::Other,
        (limit, _) if LIMITS.contains(&limit) => Label::Held(HeldReason::UnknownLabel),
        _ => Label::Other,
    };
    reading.label(label, value);
}
