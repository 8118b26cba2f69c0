//! The alert and the advisory that AT may send beside an object (`docs/guides/alerts.md`, `docs/guides/csaf.md`).

use super::operation::Operation;
use super::state::{Content, Notice, ObjectState, Situation};
use super::version::{Reader, TERM_S, Visibility};
use crate::model::marker::Marker;
use crate::model::step::{Disturbance, Member};

impl ObjectState {
    pub(super) fn send_alert(&mut self, situation: &Situation) -> Option<Operation> {
        let title = self.add_notice(Content::Alert, None, situation)?;
        Some(Operation::Alert(title))
    }

    pub(super) fn clear_alert(&mut self, situation: &Situation) -> Option<Operation> {
        let alert = self.find_notice(Content::Alert)?;
        let notice = self.notices.get_mut(&alert)?;
        if notice.is_cleared || !notice.is_promised {
            return None;
        }

        notice.is_cleared = true;
        notice.changed_at = situation.now;
        Some(Operation::AllClear)
    }

    pub(super) fn publish_advisory(&mut self, situation: &Situation) -> Option<Operation> {
        let embargo_until = situation.now + TERM_S;
        let title = self.add_notice(Content::Advisory, Some(embargo_until), situation)?;
        Some(Operation::Advisory { title, embargo_until })
    }

    /// An object has at most one of each kind.
    fn add_notice(&mut self, content: Content, embargo_until: Option<i64>, situation: &Situation) -> Option<Marker> {
        if self.find_notice(content).is_some() {
            return None;
        }

        let title = self.register_new_marker(content, situation.now);
        self.notices
            .insert(title, Notice { changed_at: situation.now, embargo_until, is_cleared: false, is_promised: true });
        Some(title)
    }

    fn find_notice(&self, content: Content) -> Option<Marker> {
        self.notices.keys().copied().find(|marker| self.markers[marker].0 == content)
    }

    /// After a restore of the origin, what was under embargo waits for a person (`docs/guides/recovery.md`).
    pub(super) fn relax_notices_after_restore(&mut self, restore: Disturbance, backup_time: i64) {
        if restore.affected_member() != Member::At {
            return;
        }

        for notice in self.notices.values_mut() {
            let is_record_lost = restore == Disturbance::RestoreOriginEarly && notice.changed_at > backup_time;
            if is_record_lost || notice.embargo_until > Some(backup_time) {
                notice.is_promised = false;
            }
        }
    }
}

impl Notice {
    /// An alert counts as visible while it is open. Both kinds are TLP:GREEN.
    pub(super) fn decide_visibility(&self, reader: Reader, situation: &Situation) -> Visibility {
        let member = reader.member;
        if self.embargo_until > Some(situation.now) {
            return if member == Member::At { Visibility::May } else { Visibility::MustNot };
        }

        let is_up_to_date = situation.can_admit_from_origin(member) && !situation.uses_fallback(member, Member::At);
        if !is_up_to_date {
            return Visibility::May;
        }
        if self.is_cleared {
            return Visibility::MustNot;
        }

        // The late member may have joined after it, and the origin releases no advisory while it is disturbed.
        let may_wait = self.embargo_until.is_some() && !situation.ongoing.is_empty();
        Visibility::must_if_promised_else_may(self.is_promised && member != Member::Pt && !may_wait)
    }
}
