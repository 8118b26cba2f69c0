//! What a line, a row or a whole list says about handling, and how that is written into a MISP event.

use cresset_protocol::object::marking::{Pap, Tlp};
use serde::Serialize;

use crate::formats::signs::{self, RestrictionSigns};
use crate::values::labelling::HELD;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ListLabels {
    signs: RestrictionSigns,
    /// The narrowest MISP distribution, if it is below 3.
    pub(super) distribution: Option<u8>,
}

#[derive(Serialize)]
pub(super) struct Tag {
    pub(super) name: String,
}

impl From<RestrictionSigns> for ListLabels {
    fn from(signs: RestrictionSigns) -> Self {
        // Victims are tracked per value, and the caller decides a restriction hint's scope.
        Self { signs: RestrictionSigns { victim: false, is_about_document: false, ..signs }, distribution: None }
    }
}

impl ListLabels {
    pub(super) fn is_empty(self) -> bool {
        self == Self::default()
    }

    pub(super) fn merge(&mut self, other: impl Into<Self>) {
        let other = other.into();
        self.signs = self.signs.and(other.signs);
        self.distribution = self.distribution.into_iter().chain(other.distribution).min();
    }

    /// The TLP that is stated as a label. TLP:RED always counts as one, since nothing is stricter.
    pub(super) fn labelled_tlp(self) -> Option<Tlp> {
        self.signs.tlp.filter(|tlp| self.signs.label.is_some() || *tlp == Tlp::Red)
    }

    /// Keeps only the restrictions, for values to which the labels may or may not apply.
    pub(super) fn keep_restrictions(self) -> Self {
        let tlp = self.signs.tlp.filter(|tlp| *tlp > Tlp::Clear);
        let pap = self.signs.pap.filter(|pap| matches!(pap, Pap::Amber | Pap::Red));
        Self { signs: RestrictionSigns { label: None, tlp, pap, ..self.signs }, ..self }
    }

    /// Sets the PAP, unless one is stated.
    pub(super) fn with_default_pap(self, pap: Option<Pap>) -> Self {
        Self { signs: RestrictionSigns { pap: self.signs.pap.or(pap), ..self.signs }, ..self }
    }

    /// Keeps only the explicit TLP and PAP labels, which permit sharing and use.
    pub(super) fn keep_explicit_labels(self) -> Self {
        RestrictionSigns {
            label: self.labelled_tlp(),
            tlp: self.labelled_tlp(),
            pap: self.signs.pap,
            ..RestrictionSigns::default()
        }
        .into()
    }

    /// Whether the stated or suspected level is TLP:AMBER or stricter.
    pub(super) fn is_amber_or_stricter(self) -> bool {
        self.signs.tlp.max(self.signs.suspected) >= Some(Tlp::Amber)
    }

    /// Whether a phrase such as "do not share" needs review, because it may be stricter than the enclosing labels `outer`.
    pub(super) fn needs_review(self, outer: Self) -> bool {
        self.signs.suspected >= Some(Tlp::Amber) && self.signs.holds(outer.signs.tlp)
    }

    /// The MISP tags for an element within `outer`. A level that is only mentioned gets a tag that restricts but does not label.
    pub(super) fn to_misp_tags(self, outer: Option<Self>) -> Vec<Tag> {
        let around = outer.unwrap_or_default();
        let is_strict_row = outer.is_some() && self.signs.tlp >= Some(Tlp::Amber);
        let label = if is_strict_row { self.signs.tlp } else { self.labelled_tlp() };
        let floor = self.signs.tlp.max(self.signs.suspected.filter(|tlp| *tlp == Tlp::Green));
        let floor = floor.filter(|tlp| *tlp > Tlp::Clear && Some(*tlp) > label.max(around.signs.tlp));

        let name = |tlp: Tlp| tlp.label().to_lowercase();
        let names = [
            label.filter(|tlp| Some(*tlp) > around.labelled_tlp()).map(name),
            floor.map(|tlp| format!("source:{}\"", name(tlp).replace(':', "=\""))),
            self.signs.pap.map(|pap| pap.label().to_owned()),
            self.signs.chatham_house.then(|| "tlp:ex:chr".to_owned()),
            self.needs_review(around).then(|| HELD.to_owned()),
        ];
        names.into_iter().flatten().map(|name| Tag { name }).collect()
    }

    /// A summary for the publish plan.
    pub(super) fn describe(self) -> Option<String> {
        let parts = [
            self.signs.tlp.map(|tlp| tlp.label().to_owned()),
            self.signs.pap.map(|pap| pap.label().to_owned()),
            self.distribution.map(|level| format!("distribution {level}")),
            self.needs_review(Self::default()).then(|| "unclear restriction".to_owned()),
        ];
        Some(parts.into_iter().flatten().collect::<Vec<_>>().join(", ")).filter(|text| !text.is_empty())
    }
}

/// The restrictions in the prose around a list, where "confidential" counts even in the middle of a sentence.
pub(super) fn find_restrictions_in_prose(text: &str) -> RestrictionSigns {
    signs::find_signs_in_list_lines(text).into_values().fold(RestrictionSigns::default(), RestrictionSigns::and)
}

/// Keeps only the restrictions, and drops any label.
pub(super) fn keep_only_restrictions(signs: RestrictionSigns) -> RestrictionSigns {
    RestrictionSigns { is_about_document: signs.is_about_document, ..ListLabels::from(signs).keep_restrictions().signs }
}

/// The restrictions in a remark or cell. A bare colour counts as a TLP level, as in `C2, red` or `C2 RED`.
pub(super) fn find_restrictions_in_remark(text: &str) -> RestrictionSigns {
    let last = text.rsplit(' ').next().filter(|word| !word.contains(char::is_lowercase));
    let parts = text.split([',', ';', '|', '\t', '\n']).flat_map(|part| part.split(" - ")).chain(last);
    // Whether a colour after `TLP` is a label depends on the whole text.
    let is_bare = |part: &&str| signs::colour(part).is_some() && !part.to_ascii_lowercase().contains("tlp");
    let colours = parts.map(str::trim).filter(|part| part.len() < text.len()).filter(is_bare);
    colours
        .map(|part| keep_only_restrictions(signs::in_cell(part)))
        .fold(signs::find_signs_in_list_cell(text), RestrictionSigns::and)
}
