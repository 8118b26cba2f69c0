//! Who must and who must not see each marker.

use super::state::{
    Admission, Content, Fallback, FalsePositive, ObjectState, SharedFeed, Situation, Text, WaitingVersion,
};
use super::version::{Label, Reader, Visibility};
use crate::model::marker::Marker;
use crate::model::step::{Disturbance, Format, Member};

impl ObjectState {
    /// Decides whether `reader` must, may or must not see a marker of this object.
    pub(super) fn expected_visibility(&self, marker: Marker, reader: Reader, situation: &Situation) -> Visibility {
        if self.erased.contains(&(reader.member, marker)) {
            return Visibility::MustNot;
        }
        if !self.notices.contains_key(&marker) && !situation.can_receive_from_origin(reader.member) {
            return self.decide_visibility_while_disconnected(marker, reader, situation);
        }

        let (content, created_at) = self.markers[&marker];
        match content {
            Content::Value => self.decide_value_visibility(marker, reader, situation),
            Content::CaseName if self.erased.contains(&(Member::At, marker)) => Visibility::MustNot,
            Content::CaseName
                if situation.sets_aside(created_at) && situation.has_quarantined(reader.member, Member::At) =>
            {
                Visibility::MustNot
            }
            Content::CaseName => Visibility::May,
            Content::Alert | Content::Advisory => self.notices[&marker].decide_visibility(reader, situation),
            Content::Note | Content::CaseEntry | Content::Comment | Content::Message => {
                self.decide_text_visibility(&self.texts[&marker], reader, situation)
            }
        }
    }

    /// A hub that is cut off may be out of date, but must not have new values from an origin that it has blocked.
    fn decide_visibility_while_disconnected(
        &self,
        marker: Marker,
        reader: Reader,
        situation: &Situation,
    ) -> Visibility {
        // The partner is not blocked, so a search finds what its notes and case entries quote.
        let mut shared_texts = self.texts.iter().filter(|(text, _)| self.markers[*text].0 != Content::Comment);
        if reader.finds_leftovers && shared_texts.any(|(_, text)| text.quoted == Some(marker)) {
            return Visibility::May;
        }

        let (content, created_at) = self.markers[&marker];
        let is_blocked = situation.has_begun_before(created_at, |disturbance| disturbance == Disturbance::BlockOrigin);
        if content == Content::Value && is_blocked && !self.shared.values.contains(&marker) {
            Visibility::MustNot
        } else {
            Visibility::May
        }
    }

    fn decide_value_visibility(&self, marker: Marker, reader: Reader, situation: &Situation) -> Visibility {
        let mut visibility = self.decide_visibility_in_current_version(marker, reader, situation);
        if self.is_set_aside_at(reader.member, situation) {
            let earlier = self.fallback.as_ref().map_or(Visibility::MustNot, |fallback| {
                self.decide_visibility_in_fallback(fallback, marker, reader, situation)
            });
            visibility = combine_with_fallback(visibility, earlier, reader.member, situation);
        }

        if reader.member == Member::Lu && self.may_be_destroyed_by_erasure_at_lu() {
            visibility = visibility.min(Visibility::May);
        }

        visibility = visibility.max(self.decide_visibility_in_shared_feed(marker, reader.member, situation));
        if reader.finds_leftovers && self.may_show_quoted_or_deleted(marker, reader, situation) {
            visibility = visibility.max(Visibility::May);
        }

        visibility.min(self.max_visibility_after_false_positive(marker, reader, situation))
    }

    /// An erasure destroys all of a copy that a MISP server has pulled (`docs/reference/sensitive-content.md`).
    pub(super) fn may_be_destroyed_by_erasure_at_lu(&self) -> bool {
        self.object.format != Format::Stix && self.erased.iter().any(|(member, _)| *member == Member::Lu)
    }

    /// Whether LU's policy or reviewer has kept this value of the current version out.
    pub(super) fn is_value_kept_out_of_lu(&self, marker: Marker) -> bool {
        let value = self.current.values.get(&marker);
        self.is_kept_out_of_lu && value.is_some_and(|value| value.label > Label::Green)
    }

    /// Whether a hub keeps the current version out of its outputs, because of a quarantine or a full disk.
    fn is_set_aside_at(&self, member: Member, situation: &Situation) -> bool {
        situation.uses_fallback(member, Member::At) && situation.sets_aside(self.sent_at)
    }

    /// An earlier version is served, but never what a later one restricts.
    fn decide_visibility_in_fallback(
        &self,
        fallback: &Fallback,
        marker: Marker,
        reader: Reader,
        situation: &Situation,
    ) -> Visibility {
        let Some(earlier) = fallback.version.values.get(&marker) else { return Visibility::MustNot };
        let latest = self.current.values.get(&marker).or(self.current.dropped.get(&marker)).unwrap_or(earlier);

        let was_allowed = fallback.version.allows(reader, earlier.label, situation.now);
        if !was_allowed || !self.current.allows(reader, latest.label, situation.now) {
            return Visibility::MustNot;
        }
        Visibility::must_if_promised_else_may(fallback.is_promised)
    }

    fn decide_visibility_in_shared_feed(&self, marker: Marker, member: Member, situation: &Situation) -> Visibility {
        let newest = decide_visibility_in_edition(&self.shared, marker, member);
        let is_unchanged = self.shared.values == self.earlier_shared.values;
        if is_unchanged || !situation.uses_fallback(member, self.object.other_recipient()) {
            return newest;
        }
        let earlier = decide_visibility_in_edition(&self.earlier_shared, marker, member);
        combine_with_fallback(newest, earlier, member, situation)
    }

    /// The highest visibility that a false-positive report leaves a value. It affects only the partner's detection.
    fn max_visibility_after_false_positive(&self, marker: Marker, reader: Reader, situation: &Situation) -> Visibility {
        if !reader.is_for_detection || reader.member != self.object.partner {
            return Visibility::Must;
        }

        let has_expired = self.current.has_expired(situation.now);
        match self.false_positives.get(&marker) {
            Some(FalsePositive::Reported { label, .. }) if *label <= reader.ceiling && !has_expired => {
                Visibility::MustNot
            }
            Some(_) => Visibility::May,
            None => Visibility::Must,
        }
    }

    fn may_show_quoted_or_deleted(&self, marker: Marker, reader: Reader, situation: &Situation) -> bool {
        let mut quotes = self.texts.values().filter(|text| text.quoted == Some(marker));
        if quotes.any(|text| self.decide_text_visibility(text, reader, situation) != Visibility::MustNot) {
            return true;
        }

        let keeps_deleted = self.object.uses_misp_api();
        let Some(value) = self.current.dropped.get(&marker) else { return false };
        keeps_deleted && !self.is_withdrawn && self.current.allows(reader, value.label, situation.now)
    }

    /// A later version replaces the earlier ones everywhere (`docs/reference/publishing.md`).
    pub(super) fn decide_visibility_in_current_version(
        &self,
        marker: Marker,
        reader: Reader,
        situation: &Situation,
    ) -> Visibility {
        if self.is_withdrawn || (reader.member == Member::Lu && self.is_value_kept_out_of_lu(marker)) {
            return Visibility::MustNot;
        }

        let value = self.current.values.get(&marker);
        let is_allowed = value.is_some_and(|value| self.current.allows(reader, value.label, situation.now));
        let newest = if is_allowed {
            Visibility::must_if_promised_else_may(self.holders.contains(&reader.member))
        } else {
            Visibility::MustNot
        };

        let visibility = match &self.waiting {
            Some(waiting) => self.decide_visibility_while_waiting(waiting, newest, marker, reader, situation),
            None => newest,
        };
        if self.is_kept && reader.member == Member::At { visibility.min(reader.sees_kept) } else { visibility }
    }

    /// A first version that waits is stored at the origin. A later one is not, but its restrictions apply at once.
    fn decide_visibility_while_waiting(
        &self,
        waiting: &WaitingVersion,
        newest: Visibility,
        marker: Marker,
        reader: Reader,
        situation: &Situation,
    ) -> Visibility {
        let is_first = waiting.earlier.version.values.is_empty();
        if is_first && reader.member == Member::At {
            // The stored version stays when another replaces it in the inbox.
            let is_stored = waiting.earlier.is_promised && !waiting.is_rejected && self.current.dropped.is_empty();
            return if is_stored { newest } else { Visibility::May };
        }

        let earlier = self.decide_visibility_in_fallback(&waiting.earlier, marker, reader, situation);
        let is_dropped = !self.current.values.contains_key(&marker);
        if is_dropped || !waiting.holders.contains(&reader.member) { earlier.min(Visibility::May) } else { earlier }
    }

    /// A text follows its object, and the value that it quotes (`docs/guides/cases.md`).
    fn decide_text_visibility(&self, text: &Text, reader: Reader, situation: &Situation) -> Visibility {
        let is_new = situation.sets_aside(text.written_at);
        if is_new && situation.has_quarantined(reader.member, text.author) {
            return Visibility::MustNot;
        }

        // Its author withdraws it, once that hub knows.
        if !situation.can_admit_from_origin(text.author) {
            return Visibility::May;
        }

        if let Some(quoted) = text.quoted {
            let is_erased = [Member::At, reader.member].iter().any(|member| self.erased.contains(&(*member, quoted)));
            let value = self.current.values.get(&quoted).or(self.current.dropped.get(&quoted));
            let is_allowed = value.is_some_and(|value| self.current.allows(reader, value.label, situation.now));
            if self.is_withdrawn || is_erased || !is_allowed {
                return Visibility::MustNot;
            }
        }

        // A hub that has not admitted the newest version serves none, and shows no texts about it.
        if text.quoted.is_some() && reader.member == Member::Lu && self.admission != Admission::Admitted {
            return Visibility::May;
        }

        // The version or the case that it belongs to may be set aside.
        if situation.uses_fallback(reader.member, Member::At) && (is_new || situation.sets_aside(self.sent_at)) {
            return Visibility::May;
        }

        Visibility::must_if_promised_else_may(text.holders.contains(&reader.member) && text.label <= reader.ceiling)
    }
}

fn decide_visibility_in_edition(feed: &SharedFeed, marker: Marker, member: Member) -> Visibility {
    if !feed.values.contains(&marker) {
        return Visibility::MustNot;
    }
    Visibility::must_if_promised_else_may(feed.holders.contains(&member))
}

/// A quarantine leaves only the earlier version. A hub with a full disk need serve neither, and never what the newest lacks.
fn combine_with_fallback(newest: Visibility, earlier: Visibility, member: Member, situation: &Situation) -> Visibility {
    if situation.has_full_disk(member) { newest.min(Visibility::May) } else { earlier }
}
