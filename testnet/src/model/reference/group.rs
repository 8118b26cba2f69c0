//! The sharing group. Beside AT, it has LU at first, and each change replaces that hub with the other recipient.

use super::state::{ObjectState, Situation};
use super::version::{Label, Version};
use crate::model::step::{Action, Disturbance, Member};

impl Situation {
    fn group_member(&self) -> Member {
        if self.is_regrouped { Member::Ee } else { Member::Lu }
    }

    /// A file without any recipient is not stored, and is not sent later (`docs/reference/publishing.md`).
    pub(super) fn can_release_to_group(&self) -> bool {
        use Disturbance::*;
        let shuts_out_lu = self.has_any(|ongoing| matches!(ongoing, BlockRecipient | SuspendRecipient | Recall));
        self.group_member() != Member::Lu || !shuts_out_lu
    }
}

impl ObjectState {
    /// Whether the current version went to a hub that has since left the group.
    fn has_former_member(&self, situation: &Situation) -> bool {
        self.current.is_for_group && !self.current.to.contains(&situation.group_member())
    }

    /// Whether the model knows the result of an action on an object that may be for the group.
    pub(super) fn fits_group(&self, action: Action, situation: &Situation) -> bool {
        use Action::*;
        match action {
            AddRecipient | EditUnaddressed | RaiseUnaddressed => !self.current.is_for_group,
            Publish | Note | CaseEntry | Inquiry | Sighting => !self.has_former_member(situation),
            _ => true,
        }
    }

    /// A next version goes to today's members. TLP:RED goes only to named hubs, so it names them.
    pub(super) fn address_group(&mut self, version: &mut Version, situation: &Situation) {
        if !version.is_for_group {
            return;
        }
        if self.has_former_member(situation) {
            self.stop_requiring_quotes_and_reports();
        }

        version.to = [situation.group_member()].into();
        let has_red = version.labels().any(|label| label == Label::Red);
        version.is_for_group = !has_red;
    }

    /// What is left after an erasure goes to the same hubs, so not to a new member. A former one need not get it.
    pub(super) fn stop_requiring_former_member(&mut self, situation: &Situation) {
        if self.has_former_member(situation) {
            self.holders.retain(|holder| *holder == Member::At);
        }
    }

    /// Applies a change of members to a version that another disturbance may have kept from the former member.
    pub(super) fn regroup(&mut self, situation: &Situation) {
        if !self.current.is_for_group || situation.ongoing.is_empty() {
            return;
        }

        // A restore needs the former member's copy, too.
        let restores_origin = situation.has_at(Member::At, Disturbance::is_restore);
        if self.sent_at > situation.since {
            self.holders.retain(|holder| *holder == Member::At && !restores_origin);
            self.stop_requiring_quotes_and_reports();
        }

        // What has not been signed goes to the members of the time of its release.
        if situation.is_queued(self.sent_at) {
            self.current.to = [situation.group_member()].into();
        }
    }
}
