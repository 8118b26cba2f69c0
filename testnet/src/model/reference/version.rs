//! One version of an object, and whom its labels allow (`docs/reference/tlp-matrix.md`).

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;

use crate::model::marker::Marker;
use crate::model::step::Member;

/// How long embargoes and retention last: longer than any run, unless days pass.
pub(super) const TERM_S: i64 = 2 * 86_400;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(in crate::model) enum Label {
    Green,
    Amber,
    Red,
}

impl Label {
    pub(super) fn next_stricter(self) -> Option<Self> {
        match self {
            Self::Green => Some(Self::Amber),
            Self::Amber => Some(Self::Red),
            Self::Red => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::model) enum Visibility {
    MustNot,
    /// The reader is allowed, but the manual does not promise that the hub has it.
    May,
    Must,
}

impl Visibility {
    pub(super) fn must_if_promised_else_may(is_promised: bool) -> Self {
        if is_promised { Self::Must } else { Self::May }
    }
}

/// Somebody who reads one output of one hub.
#[derive(Clone, Copy, Debug)]
pub(in crate::model) struct Reader {
    pub(in crate::model) member: Member,
    /// The strictest label that both the account and the output allow.
    pub(in crate::model) ceiling: Label,
    pub(in crate::model) may_read_embargoed: bool,
    /// The most that it sees of an object that the origin has given to no hub.
    pub(in crate::model) sees_kept: Visibility,
    /// Whether the output leaves out false positives.
    pub(in crate::model) is_for_detection: bool,
    /// Whether the output also has a dropped value in a note, or marked as deleted or revoked (`docs/reference/misp.md`).
    pub(in crate::model) finds_leftovers: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::model) struct Indicator {
    pub(in crate::model) label: Label,
    pub(in crate::model) modified: i64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::model) struct Version {
    pub(in crate::model) time: i64,
    pub(in crate::model) label: Label,
    pub(in crate::model) values: BTreeMap<Marker, Indicator>,
    /// The values that edits have taken out, as they last were.
    pub(in crate::model) dropped: BTreeMap<Marker, Indicator>,
    /// The strictest label of the MISP objects whose only attribute was erased. They are still parts of the version
    /// (`docs/reference/sensitive-content.md`).
    pub(super) emptied_label: Option<Label>,
    /// The options `--to` and `--only`.
    pub(in crate::model) to: BTreeSet<Member>,
    pub(in crate::model) only: bool,
    /// Whether `--group` names the hubs in `to`.
    pub(in crate::model) is_for_group: bool,
    /// If the options are left out: the strictest label that the recipients have had.
    pub(in crate::model) inherited_ceiling: Option<Label>,
    /// Whether a national rule keeps all above TLP:GREEN from LU.
    pub(super) is_limited: bool,
    /// Whether a standing rule gives LU all up to TLP:AMBER.
    pub(super) has_standing_rule: bool,
    pub(in crate::model) embargo_until: Option<i64>,
    pub(in crate::model) destroy_by: Option<i64>,
}

impl Version {
    /// The labels of its parts.
    pub(super) fn labels(&self) -> impl Iterator<Item = Label> {
        self.values.values().map(|value| value.label).chain(self.emptied_label)
    }

    /// Whether a part with this label is meant for a hub, apart from an embargo.
    pub(super) fn is_meant_for(&self, member: Member, label: Label) -> bool {
        if member == Member::Lu && self.is_limited && label > Label::Green {
            return false;
        }

        let is_named = self.to.contains(&member) && self.inherited_ceiling.is_none_or(|ceiling| label <= ceiling);
        let is_standing = member == Member::Lu && self.has_standing_rule && label <= Label::Amber;
        member == Member::At || is_named || is_standing || (label == Label::Green && !self.only)
    }

    /// The strictest label that a hub is given.
    pub(super) fn strictest_label_at(&self, member: Member) -> Option<Label> {
        if self.embargo_until.is_some() && member != Member::At {
            return None;
        }
        self.labels().filter(|label| self.is_meant_for(member, *label)).max()
    }

    pub(super) fn has_expired(&self, now: i64) -> bool {
        self.destroy_by.is_some_and(|limit| limit <= now)
    }

    pub(super) fn allows(&self, reader: Reader, label: Label, now: i64) -> bool {
        let is_embargoed = self.embargo_until.is_some_and(|end| end > now);
        if is_embargoed && !(reader.member == Member::At && reader.may_read_embargoed) {
            return false;
        }

        let label = label.max(self.label);
        label <= reader.ceiling && self.is_meant_for(reader.member, label) && !self.has_expired(now)
    }

    pub(super) fn raise_label(&mut self, label: Label) {
        self.label = label;
        for value in self.values.values_mut().filter(|value| value.label < label) {
            *value = Indicator { label, modified: self.time };
        }
    }

    pub(super) fn drop_value(&mut self, marker: Marker) {
        self.dropped.extend(self.values.remove_entry(&marker));
    }
}
