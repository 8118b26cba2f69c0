//! Which disturbances can overlap, and what the manual still promises then.

use super::Model;
use super::state::{Admission, Content, ObjectState, Situation};
use super::version::{Label, Reader, Visibility};
use crate::model::marker::Marker;
use crate::model::step::{Disturbance, Member};

impl Situation {
    pub(super) fn can_begin(&self, second: Disturbance) -> bool {
        let first = match self.ongoing[..] {
            [] => return true,
            [(first, _)] if self.ended.is_none() && !first.is_instant() => first,
            _ => return false,
        };

        let can_end_either = can_end_during(first, second) || can_end_during(second, first);
        !is_beyond_the_model(first, second)
            && !is_beyond_the_model(second, first)
            && can_end_either
            && list_hubs_to_begin(second).iter().all(|member| takes_orders(*member, first))
    }

    /// Whether the disturbance at this position among those that last can end now.
    pub(super) fn can_end(&self, position: usize) -> bool {
        match (position, &self.ongoing[..]) {
            (0, [_]) => true,
            (0, [(first, _), (second, _)]) => !second.is_instant() && can_end_during(*first, *second),
            (1, [(first, _), (second, _)]) => can_end_during(*second, *first),
            _ => false,
        }
    }

    /// The same time without any disturbance.
    fn undisturbed(&self) -> Self {
        Self { ongoing: Vec::new(), ended: None, is_lu_alone: false, ..self.clone() }
    }
}

/// Whether the two are of one kind, or the model does not know their joint result.
fn is_beyond_the_model(one: Disturbance, other: Disturbance) -> bool {
    let is_same_hub = one.affected_member() == other.affected_member();
    let are_both = |is_kind: fn(Disturbance) -> bool| is_kind(one) && is_kind(other);
    let is_recipients_outage = other.affected_member() == Member::Lu && (other.is_outage() || other.is_restore());

    one == other
        || are_both(Disturbance::is_restore)
        || are_both(Disturbance::limits_admission) || (is_same_hub && are_both(Disturbance::is_suspension))
        || are_both(Disturbance::sets_versions_aside)
        || (is_same_hub && are_both(Disturbance::is_outage))
        || (one.has_national_rules() && !is_recipients_outage)
        // These need the other hubs, or the origin's signature.
        || (one == Disturbance::UnsignedOrigin && needs_all_hubs_to_begin(other))
        // A suspension would end by itself.
        || (one == Disturbance::DaysPass && other.is_suspension())
}

fn needs_all_hubs_to_begin(disturbance: Disturbance) -> bool {
    use Disturbance::*;
    matches!(disturbance, RotateOrigin | LateMember | SuspendOrigin | SuspendRecipient)
}

/// Whether an operator can work at a hub during a disturbance.
fn takes_orders(member: Member, ongoing: Disturbance) -> bool {
    let is_impaired = ongoing.affected_member() == member && (ongoing.is_clock_jump() || ongoing.is_full_disk());
    !ongoing.stops(member) && !is_impaired
}

/// The hubs at which somebody has to work to begin a disturbance, or to end it.
fn list_hubs_to_begin(disturbance: Disturbance) -> Vec<Member> {
    use Disturbance::*;
    match disturbance {
        BlockOrigin | QuarantineOrigin | BreachOrigin => vec![Member::Lu],
        BlockRecipient | BreachRecipient => vec![Member::At],
        SuspendOrigin | SuspendRecipient | QuorumSuspendOrigin | DaysPass => Vec::new(),
        LateMember => vec![Member::At],
        UnsignedOrigin | RestoreRecipientAlone => vec![Member::At, Member::Lu],
        _ => vec![disturbance.affected_member()],
    }
}

fn can_end_during(ending: Disturbance, other: Disturbance) -> bool {
    let starts_hubs = ending.is_outage() || ending == Disturbance::UnsignedOrigin;
    if ending.is_instant() || starts_hubs || ending.is_clock_jump() || ending.is_full_disk() {
        return true;
    }

    // These wait for every hub.
    if (ending.has_national_rules() || ending.is_dead_token()) && other.cuts_connections() {
        return false;
    }

    // `hub recover` waits for peers, which have no session with a suspended hub.
    let is_shut_out = other.is_suspension() && other.affected_member() == ending.affected_member();
    !(ending.is_restore() && (is_shut_out || other == Disturbance::UnsignedOrigin))
        && list_hubs_to_begin(ending).iter().all(|member| takes_orders(*member, other))
}

impl Model {
    /// Call it before a disturbance begins. A crash may come before LU has learnt of the last actions.
    pub(super) fn remember_what_lu_knows(&mut self, beginning: Disturbance) {
        if self.situation.ongoing.is_empty() {
            self.known_to_lu.clear();
        }
        if self.situation.can_admit_from_origin(Member::Lu)
            && self.situation.is_active(Member::At)
            && !beginning.is_crash()
        {
            self.known_to_lu = self.objects.clone();
        }
    }

    /// Call it when the restored LU has started with no peer in reach. The end of that disturbance brings the peers back.
    pub(in crate::model) fn isolate_restored_lu(&mut self) {
        self.remember_what_lu_knows(Disturbance::RestoreRecipientAlone);
        self.situation.is_lu_alone = true;
    }

    /// Without peers, LU has only its backup and its journal. It may serve an outdated version, but nothing that it knew to be
    /// withdrawn or erased, and nothing that it had kept out.
    pub(super) fn decide_visibility_while_alone(
        &self,
        state: &ObjectState,
        marker: Marker,
        reader: Reader,
    ) -> Visibility {
        let Some(known) = self.find_state_known_to_lu(marker) else { return Visibility::May };
        let is_erased = [Member::At, Member::Lu].iter().any(|member| known.erased.contains(&(*member, marker)));
        let is_excluded = known.is_withdrawn || is_erased || known.is_value_kept_out_of_lu(marker);

        let undisturbed = self.situation.undisturbed();
        let is_hidden =
            |state: &ObjectState| state.expected_visibility(marker, reader, &undisturbed) == Visibility::MustNot;
        if known.markers[&marker].0 == Content::Value && is_excluded && is_hidden(known) && is_hidden(state) {
            return Visibility::MustNot;
        }
        Visibility::May
    }

    fn find_state_known_to_lu(&self, marker: Marker) -> Option<&ObjectState> {
        self.known_to_lu.get(&marker.object).filter(|known| known.markers.contains_key(&marker))
    }

    /// In an overlap, the model does not know under which policy LU gets to see a version.
    pub(super) fn relax_admission_in_overlap(&mut self) {
        if self.situation.ongoing.len() < 2 || !self.situation.has_any(Disturbance::limits_admission) {
            return;
        }

        // A crash may come before LU has met the version.
        let has_crash = self.situation.has_any(Disturbance::is_crash);
        for state in self.objects.values_mut().filter(|state| state.sent_at > self.situation.since) {
            state.is_kept_out_of_lu &= !has_crash;
            if state.current.strictest_label_at(Member::Lu) > Some(Label::Green) {
                state.admission = Admission::Refused;
                state.holders.remove(&Member::Lu);
            }
        }
    }

    /// Between the two ends of an overlap, LU may be behind, but it never goes back: a value that it has stopped serving stays
    /// so, and a block takes nothing away that it has admitted.
    pub(super) fn decide_visibility_after_first_end(
        &self,
        ended: Disturbance,
        state: &ObjectState,
        marker: Marker,
        reader: Reader,
    ) -> Visibility {
        // A quarantine is meant to go back.
        if !matches!(state.markers[&marker].0, Content::Value | Content::Alert)
            || ended.has_quarantine()
            || self.situation.has_any(Disturbance::has_quarantine)
        {
            return Visibility::May;
        }

        let undisturbed = self.situation.undisturbed();
        let known = self.find_state_known_to_lu(marker);
        let before = known.map(|known| known.expected_visibility(marker, reader, &undisturbed));

        match (before, state.expected_visibility(marker, reader, &undisturbed)) {
            (Some(Visibility::MustNot), Visibility::MustNot) => Visibility::MustNot,
            (Some(Visibility::Must), Visibility::Must)
                if self.situation.has(Disturbance::BlockOrigin)
                    && known.is_some_and(|known| known.sent_at == state.sent_at) =>
            {
                Visibility::Must
            }
            _ => Visibility::May,
        }
    }
}

impl ObjectState {
    /// If LU was disturbed too, the restored origin can get back only what EE has, and can send LU no more than that.
    pub(super) fn relax_after_overlapped_restore(
        &mut self,
        member: Member,
        other: Option<Disturbance>,
        backup_time: i64,
    ) {
        let Some(other) = other else { return };
        let disturbs_lu = other.affected_member() == Member::Lu || other.is_block() || other.has_quarantine();
        if member != Member::At || !disturbs_lu || self.sent_at <= backup_time {
            return;
        }

        let strictest = self.current.strictest_label_at(Member::At);
        if strictest == Some(Label::Red) || self.current.strictest_label_at(Member::Ee) != strictest {
            self.holders.retain(|holder| *holder == Member::Ee);
            self.texts.values_mut().for_each(|text| text.holders.clear());
        }
    }
}
