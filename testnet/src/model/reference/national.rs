//! What the origin's national rules do to an object (`docs/guides/write-your-policy.md`).

use super::state::{Fallback, ObjectState, Situation, WaitingVersion};
use super::version::{Label, Version};
use crate::model::step::{Action, Channel, Disturbance, FirstLabel, Member};

impl ObjectState {
    /// Whether the model knows the result of an action under the rules, now and earlier.
    pub(super) fn fits_national_rules(&self, action: Action, situation: &Situation) -> bool {
        use Action::*;
        let is_withdrawal = matches!(action, WithdrawError | WithdrawPersonal);
        let is_next_file = matches!(
            action,
            Edit | EditWithRed | RaiseObject | RaiseToRed | RaiseValue | FewerRecipients | RemoveValue
        );

        if let Some(waiting) = &self.waiting {
            // MISP's API edits the stored version, not the one that waits.
            let can_wait = situation.has_any(Disturbance::lets_versions_wait);
            let can_replace = can_wait && self.object.channel != Channel::Api;
            return !self.is_withdrawn && !waiting.is_rejected && (is_withdrawal || (is_next_file && can_replace));
        }

        // These release the same content again, to recipients that the hub remembers.
        let repeats_release = matches!(action, Publish | AddRecipient | Erase | EditUnaddressed | RaiseUnaddressed);
        let has_rules = situation.has_any(Disturbance::has_national_rules);
        if repeats_release && (has_rules || self.current.is_limited || self.current.has_standing_rule) {
            return false;
        }

        let has_other_cause =
            matches!(action, Embargo | Advisory | Inquiry) || self.current.embargo_until.is_some() || self.is_withdrawn;
        !(has_rules && has_other_cause)
    }

    /// Decides a new version under the rules in force. Call it before the version becomes the current one.
    pub(super) fn apply_national_rules(&mut self, version: &mut Version, situation: &Situation) {
        version.is_limited = situation.has(Disturbance::Recall);
        version.has_standing_rule = situation.has(Disturbance::StandingRule) && self.follows_standing_rule(version);

        // The end of a rule restricts, as its beginning does.
        if version.is_limited || self.current.has_standing_rule {
            self.stop_requiring_quotes_and_reports();
        }

        // An embargo replaces the queued first version, so no hub ever gets one.
        let is_all_queued = self.markers.values().all(|(_, time)| situation.is_queued(*time));
        self.is_kept |= is_all_queued && version.embargo_until.is_some();

        if !self.must_wait(version, situation) {
            self.waiting = None;
            self.is_kept = self.stays_kept(version);
            return;
        }

        let is_first_version = self.current.values.is_empty();
        self.is_kept |= is_first_version;

        // A first version on hold is not even stored.
        let is_promised = !is_first_version || situation.needs_second_person();
        let earlier = Fallback { version: self.current.clone(), is_promised };
        self.waiting.get_or_insert(WaitingVersion { earlier, holders: self.holders.clone(), is_rejected: false });
    }

    fn must_wait(&self, version: &Version, situation: &Situation) -> bool {
        if situation.has(Disturbance::Hold) {
            let is_released = [Member::Lu, Member::Ee].iter().any(|hub| version.strictest_label_at(*hub).is_some());
            return is_released && self.object.channel != Channel::Api;
        }

        // MISP's API keeps a dropped value as a deleted attribute.
        let has_deleted_amber =
            self.object.uses_misp_api() && version.dropped.values().any(|value| value.label > Label::Green);
        let has_amber = has_deleted_amber || version.labels().any(|label| label > Label::Green);
        has_amber && situation.needs_second_person() && !self.stays_kept(version)
    }

    /// Whether the object is still kept once this version has stopped waiting.
    fn stays_kept(&self, version: &Version) -> bool {
        let has_recipients = !version.to.is_empty() || version.has_standing_rule;
        self.is_kept
            && (version.embargo_until.is_some() || self.object.first_label == FirstLabel::Kept && !has_recipients)
    }

    /// Holders keep the earlier version, unless the one that waits restricts it.
    pub(super) fn stop_requiring_earlier_version(&mut self) {
        if let Some(waiting) = &mut self.waiting {
            waiting.earlier.is_promised = false;
        }
    }

    /// A person answers the group of the rule, which is then dropped. That changes nothing, since nobody answers again.
    pub(super) fn answer_group(&mut self, disturbance: Disturbance, now: i64) {
        if self.is_withdrawn {
            return;
        }

        match disturbance {
            Disturbance::Approval | Disturbance::ApprovalAfterRestore | Disturbance::Hold => self.approve(now),
            Disturbance::Denial => self.reject(),
            Disturbance::Recall if self.current.embargo_until.is_none_or(|end| end <= now) => self.recall(),
            Disturbance::StandingRule if self.follows_standing_rule(&self.current) => self.share(),
            _ => {}
        }
    }

    fn approve(&mut self, now: i64) {
        if self.waiting.take_if(|waiting| !waiting.is_rejected).is_some() {
            self.is_kept = self.stays_kept(&self.current);
            self.sent_at = now;
        }
    }

    fn reject(&mut self) {
        let Some(waiting) = &mut self.waiting else { return };
        waiting.is_rejected = true;

        // The manual does not say whether a late member gets the version before as history.
        waiting.holders.remove(&Member::Pt);
        self.stop_requiring_quotes_and_reports();
    }

    fn recall(&mut self) {
        // The version that was released before a rejected one may be recalled too.
        self.stop_requiring_earlier_version();
        if self.current.strictest_label_at(Member::Lu) > Some(Label::Green) {
            // The origin recalls only what it knows to have released.
            self.current.is_limited |= self.holders.contains(&Member::At) && !self.is_record_lost;
            self.holders.remove(&Member::Lu);
            self.holders.remove(&Member::Pt);
            self.stop_requiring_quotes_and_reports();
        }
    }

    fn share(&mut self) {
        if self.current.labels().all(|label| label == Label::Green) || self.waiting.is_some() {
            return;
        }

        self.current.has_standing_rule = true;
        let is_shared = self.current.strictest_label_at(Member::Lu).is_some();
        if self.is_kept && is_shared && self.holders.contains(&Member::At) {
            self.holders.insert(Member::Lu);
        }
        self.is_kept &= self.current.label == Label::Red;
    }

    /// Stated and inherited recipients come before the rule, whose source is the operators.
    fn follows_standing_rule(&self, version: &Version) -> bool {
        version.to.is_empty() && self.object.channel != Channel::Api
    }
}
