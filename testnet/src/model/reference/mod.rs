//! The reference model. It is written from the manual, and uses no code of the product.

mod actions;
mod fallback;
mod feedback;
mod group;
mod national;
mod notices;
mod operation;
mod overlap;
mod state;
mod version;
mod visibility;

use std::collections::BTreeMap;

pub(super) use self::operation::Operation;
use self::state::{Admission, Destruction, FalsePositive};
pub(super) use self::state::{Content, ObjectState, Situation};
pub(super) use self::version::{Indicator, Label, Reader, Version, Visibility};
use super::marker::Marker;
use super::step::{Action, Channel, Disturbance, Member, Object};

/// How far [`Disturbance::DaysPass`] moves the clock: past embargoes, retention and the 72 hours until destruction.
pub(super) const DAYS_S: i64 = 74 * 3_600;

#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub(super) situation: Situation,
    pub(super) objects: BTreeMap<u32, ObjectState>,
    /// The objects when LU was last known to be up to date, while a disturbance lasts.
    known_to_lu: BTreeMap<u32, ObjectState>,
}

impl Model {
    /// Sets the time. It always advances, so that times order the steps.
    pub(super) fn advance_to(&mut self, now: i64) {
        self.situation.now = now.max(self.situation.now + 1);
    }

    /// Applies an action, and returns what to do at the hubs. `None` if it is not possible now.
    pub(super) fn apply_action(&mut self, object: Object, action: Action) -> Option<Operation> {
        if !self.situation.is_active(Member::At) || self.situation.ended.is_some() {
            return None;
        }
        let is_stopped = self.situation.has(Disturbance::EmergencyStop);
        if (is_stopped || self.situation.has_full_disk(Member::At)) && needs_release_by_origin(action) {
            return None;
        }

        // The API and the console work on the stored version, and not on one in the queue.
        let is_direct =
            object.channel == Channel::Command || matches!(action, Action::WithdrawError | Action::WithdrawPersonal);
        if self.situation.has(Disturbance::UnsignedOrigin) && (!is_direct || action == Action::AllClear) {
            return None;
        }

        let (state, operation) = match self.objects.get(&object.number).cloned() {
            Some(mut state) => {
                let was_kept = state.is_kept;
                let operation = state.apply_action(action, &self.situation)?;

                // An object stays kept until a hub gets it, and the model does not know when a shut-out hub does.
                if was_kept && !state.is_kept && !self.situation.can_receive_from_origin(object.partner) {
                    return None;
                }

                state.update_fallback(action);
                if action != Action::Edit {
                    state.stop_requiring_earlier_version();
                }
                (state, operation)
            }
            None if action == Action::Publish => ObjectState::create_by_first_publish(object, &self.situation)?,
            None => return None,
        };
        self.objects.insert(object.number, state);
        Some(operation)
    }

    /// Decides whether `reader` must, may or must not see a marker of an object.
    pub(super) fn expected_visibility(&self, state: &ObjectState, marker: Marker, reader: Reader) -> Visibility {
        if self.situation.is_lu_alone {
            return self.decide_visibility_while_alone(state, marker, reader);
        }

        match self.situation.ended {
            Some(ended) => self.decide_visibility_after_first_end(ended, state, marker, reader),
            None => state.expected_visibility(marker, reader, &self.situation),
        }
    }

    /// Returns whether the disturbance is possible beside the one that lasts, if any.
    pub(super) fn begin_disturbance(&mut self, disturbance: Disturbance) -> bool {
        if !self.situation.can_begin(disturbance) {
            return false;
        }
        if disturbance == Disturbance::LateMember && std::mem::replace(&mut self.situation.has_late_member, true) {
            return false;
        }

        // An officer can suspend a hub only once in 30 days.
        if disturbance.is_suspension() && !self.situation.once_suspended.insert(disturbance.affected_member()) {
            return false;
        }

        self.remember_what_lu_knows(disturbance);
        if self.situation.ongoing.is_empty() {
            self.situation.since = self.situation.now;
        }
        if !self.situation.has_any(Disturbance::sets_versions_aside) {
            self.objects.values_mut().for_each(ObjectState::remember_fallback);
        }

        if disturbance == Disturbance::Regroup {
            self.situation.is_regrouped = !self.situation.is_regrouped;
            for state in self.objects.values_mut() {
                state.regroup(&self.situation);
            }
        }

        self.situation.ongoing.push((disturbance, self.situation.now));
        self.relax_admission_in_overlap();
        if disturbance == Disturbance::DaysPass {
            self.situation.now += DAYS_S;
        }
        true
    }

    /// Ends the disturbance at this position among those that last. Returns whether that is possible now.
    pub(super) fn end_disturbance(&mut self, position: usize) -> bool {
        if !self.situation.can_end(position) {
            return false;
        }

        self.situation.is_lu_alone = false;
        let (disturbance, since) = self.situation.ongoing.remove(position);
        let other = self.situation.ended.or(self.situation.ongoing.first().map(|(other, _)| *other));
        self.situation.ended = (!self.situation.ongoing.is_empty()).then_some(disturbance);

        for state in self.objects.values_mut() {
            update_expectations_after_disturbance(state, disturbance, other, since);
            state.answer_group(disturbance, self.situation.now);

            // What was queued leaves only now.
            if disturbance == Disturbance::UnsignedOrigin && state.sent_at > since {
                state.sent_at = self.situation.now;
            }
        }
        true
    }
}

/// Updates which hubs must hold an object, at the end of a disturbance that began at `since` and overlapped `other`.
fn update_expectations_after_disturbance(
    state: &mut ObjectState,
    disturbance: Disturbance,
    other: Option<Disturbance>,
    since: i64,
) {
    if disturbance.is_restore() {
        relax_expectations_after_restore(state, disturbance.affected_member(), since);
        state.relax_after_overlapped_restore(disturbance.affected_member(), other, since);
    }
    if disturbance.is_restore() || disturbance == Disturbance::ApprovalAfterRestore {
        state.relax_notices_after_restore(disturbance, since);
    }

    // Only a person's rejection outlasts the policy. A restored origin may send the version as a new one.
    let ends_policy = matches!(disturbance, Disturbance::Review | Disturbance::Refusal);
    let restores_origin = disturbance.is_restore() && disturbance.affected_member() == Member::At;
    if (ends_policy || restores_origin) && state.sent_at > since {
        state.is_kept_out_of_lu = false;
    }
    state.is_record_lost |= disturbance == Disturbance::RestoreOriginEarly && state.sent_at > since;

    // What went only to named hubs is not history (`docs/guides/history.md`).
    if disturbance == Disturbance::LateMember && (state.current.to.contains(&Member::Ee) || state.is_record_lost) {
        state.holders.remove(&Member::Pt);
    }
    if state.admission == Admission::Held {
        state.admission = Admission::Admitted;
        state.holders.insert(Member::Lu);
    }
}

fn needs_release_by_origin(action: Action) -> bool {
    use Action::*;
    !matches!(
        action,
        WithdrawError
            | WithdrawPersonal
            | Share
            | Note
            | Comment
            | FalsePositive
            | EraseAtRecipient
            | ConfirmDestruction
            | Sighting
    )
}

/// Stops requiring what `member` may lose when it is restored from a backup made at `backup_time`.
///
/// Shared objects come back from the other hubs. TLP:RED, unshared parts and drafts since the backup may be lost,
/// but no restriction is (`docs/guides/recovery.md`).
fn relax_expectations_after_restore(state: &mut ObjectState, member: Member, backup_time: i64) {
    make_unshared_version_optional(state, member, backup_time);
    state.is_file_forgotten |= member == Member::At && state.sent_at > backup_time;
    state.may_have_lost_version |= state.is_file_forgotten;

    // No hub gives back what is withdrawn.
    if member == Member::Lu && state.sent_at > backup_time && state.destruction == Destruction::Scheduled {
        state.destruction = Destruction::NotAsked;
    }

    // Only the partner writes draft comments and reports false positives.
    if member == state.object.partner {
        make_recent_annotations_optional(state, backup_time);
    }
}

/// Stops requiring a version at `member` if it is newer than the backup and no peer can return all of it.
fn make_unshared_version_optional(state: &mut ObjectState, member: Member, backup_time: i64) {
    let version = &state.current;
    let strictest = version.strictest_label_at(member);
    let was_shared_whole = [Member::Lu, Member::Ee].iter().any(|other| version.strictest_label_at(*other) == strictest);

    // MISP's API keeps a dropped value as a deleted attribute, and names no recipients for one above TLP:GREEN.
    let has_unshared_deletion = member == Member::At
        && state.object.uses_misp_api()
        && version.dropped.values().any(|value| value.label > Label::Green);

    let is_recoverable = strictest != Some(Label::Red) && was_shared_whole && !has_unshared_deletion;
    if state.sent_at > backup_time && !is_recoverable {
        state.holders.remove(&member);
        if member == Member::At {
            // The late member gets its history from the origin.
            state.holders.remove(&Member::Pt);
        }
        for text in state.texts.values_mut() {
            text.holders.remove(&member);
        }
    }
}

/// Stops requiring the draft comments and false-positive reports that are newer than the backup.
fn make_recent_annotations_optional(state: &mut ObjectState, backup_time: i64) {
    for (marker, text) in &mut state.texts {
        if text.written_at > backup_time && state.markers[marker].0 == Content::Comment {
            text.holders.clear();
        }
    }
    state.sightings.retain(|_, time| *time <= backup_time);
    for report in state.false_positives.values_mut() {
        if matches!(*report, FalsePositive::Reported { time, .. } if time > backup_time) {
            *report = FalsePositive::Uncertain;
        }
    }
}
