//! What recipients say and do about an object: requests, sightings and the destruction of a withdrawn copy.

use std::collections::BTreeSet;

use super::operation::Operation;
use super::state::{Admission, Content, Destruction, ObjectState, Situation, Text};
use super::version::Label;
use crate::model::marker::Marker;
use crate::model::step::{Disturbance, Format, Member};

impl ObjectState {
    /// A message takes the label of its object, and is withdrawn with it (`docs/guides/alerts.md`).
    pub(super) fn ask_and_answer(&mut self, value: Marker, situation: &Situation) -> Option<Operation> {
        // With several labels, the manual does not say who gets the answer.
        let label = self.current.label;
        let dropped_labels = self.current.dropped.values().map(|dropped| dropped.label);
        let has_one_label = self.current.labels().chain(dropped_labels).all(|other| other == label);
        let knows_holders = self.holders.contains(&Member::At) && !self.is_record_lost;
        // An answer for all holders is refused whole if policy gives its copy to none of the others.
        if !has_one_label || !knows_holders || !situation.can_receive_from_origin(self.object.other_recipient()) {
            return None;
        }

        let request = self.record_partner_text(Content::Message, Some(value), situation)?;
        let mut holders = BTreeSet::from([Member::At, self.object.partner]);
        if label > Label::Green && situation.has_any(Disturbance::limits_admission) {
            holders.remove(&Member::Lu);
        }

        let answer = self.register_new_marker(Content::Message, situation.now);
        let text = Text { author: Member::At, quoted: Some(value), label, written_at: situation.now, holders };
        self.texts.insert(answer, text);
        Some(Operation::Inquiry { request, answer: answer.to_remark(Some(value)) })
    }

    /// The partner's hub tells the owner (`docs/guides/scores.md`).
    pub(super) fn report_sighting(&mut self, value: Marker, situation: &Situation) -> Option<Operation> {
        let partner = self.object.partner;
        let is_event = matches!(self.object.format, Format::Misp | Format::MispObjects);
        if !is_event || situation.has_full_disk(partner) || !self.can_read(partner, value, Label::Amber, situation) {
            return None;
        }

        self.sightings.insert(value, situation.now);
        Some(Operation::Sighting(value))
    }

    /// Whether the origin must list a sighting of a value that it serves.
    pub(in crate::model) fn must_list_sighting(&self, value: Marker, situation: &Situation) -> bool {
        let is_served = !self.is_withdrawn && !self.current.has_expired(situation.now);
        let has_value = self.current.values.contains_key(&value) && self.holders.contains(&Member::At);
        self.sightings.contains_key(&value) && is_served && has_value && situation.ongoing.is_empty()
    }

    /// Call it for a withdrawal of personal data. LU has nothing to destroy if it could not yet admit the object.
    pub(super) fn schedule_destruction(&mut self, situation: &Situation) {
        let has_arrived = situation.can_admit_from_origin(Member::Lu) || self.sent_at < situation.since;
        if has_arrived && self.waiting.is_none() {
            self.destruction = Destruction::Scheduled;
        }
    }

    /// A person at LU confirms a withdrawal of personal data, which destroys the copy (`docs/guides/withdraw.md`).
    pub(super) fn confirm_destruction(&mut self, situation: &Situation) -> Option<Operation> {
        let has_copy = self.holders.contains(&Member::Lu) && self.admission == Admission::Admitted;
        let knows_withdrawal = situation.can_admit_from_origin(Member::Lu);
        if self.destruction != Destruction::Scheduled || !has_copy || !knows_withdrawal {
            return None;
        }

        self.destruction = Destruction::Confirmed;
        Some(Operation::ConfirmDestruction)
    }

    pub(in crate::model) fn is_destroyed_at_lu(&self) -> bool {
        self.destruction == Destruction::Confirmed
    }
}
