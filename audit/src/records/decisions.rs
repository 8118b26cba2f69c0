//! Checks RELEASE records, and the KEYGRANT, PUBLISH and Fetch records that implement them.

use cresset_protocol::codec;
use cresset_protocol::envelope::KeyGrantShare;
use cresset_protocol::ids::{Commitment, LeafIndex};
use cresset_protocol::log::fetch::FetchShare;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::private::{PublishAudit, ReleaseShare};
use cresset_protocol::log::record::Opening;
use cresset_protocol::object::publish_share::PublishShare;

use super::{IndexedLeaf, RecordChecker};
use crate::attachments::FetchRecord;
use crate::facts::CheckedDecisionTable;
use crate::matching::MatchSummary;
use crate::release::judge;
use crate::tiles::TreeBuilder;
use crate::views::OpenRelease;
use crate::words::{format_name, plain};

impl RecordChecker<'_, '_> {
    pub(super) fn release(
        &mut self,
        at: &IndexedLeaf<'_>,
        opening: &Opening,
        audit: Option<&[u8]>,
        tree: &TreeBuilder<'_>,
    ) {
        let Some(share) = self.or_invalid(at, ReleaseShare::decode(&opening.share)) else { return };
        if let Some(fault) = self.out.policies.fault(&share, self.cx.chain.as_ref(), &self.cx.policies) {
            self.invalid(at, fault);
        }
        if let Some(fault) = self.roster_order.check_release(share.roster_version, at.leaf.time) {
            self.invalid(at, fault);
        }
        self.roster_order.note(share.roster_version, share.roster_digest, at.index, at.leaf.time);
        let named = self.cx.chain.as_ref().and_then(|chain| chain.by_digest(&share.roster_digest));
        if self.cx.period.contains(at.leaf.time) && named.is_some_and(|roster| roster.body().expires <= at.leaf.time) {
            self.out.expired_releases.entry(share.roster_digest).or_default().push(at.leaf.time.0);
        }
        self.out.alerts.note_release(at.index, at.leaf.time.0, &share);
        let key = (self.log, share.uuid, share.version);
        let origin = self.owner.as_ref().map(|owner| owner.hub);
        let roster = self.cx.chain.as_ref();
        let policies = &self.cx.policies;
        let judged = judge(LeafIndex(at.index), at.leaf, share, audit, origin.as_ref(), roster, policies);
        for (verdict, what) in judged.faults {
            match audit {
                Some(_) => self.gathered.findings.of_leaf(verdict, &self.log, at.index, plain(&what)),
                None => self.not_shown(at.index, &what),
            }
        }
        match judged.decisions {
            Some(count) => {
                self.out.counts.releases_confirmed += 1;
                self.out.counts.decisions += count;
            }
            None => self.out.counts.releases_not_confirmed += 1,
        }
        if let Some((audit, bytes)) = judged.table.as_ref().zip(audit) {
            self.note_container(audit);
            if audit.is_history() {
                self.check_history(at, &judged.open.share, audit, bytes, tree);
            }
            let table = CheckedDecisionTable { audit, bytes, is_confirmed: judged.decisions.is_some() };
            self.out.facts.release(at.index, at.leaf.time.0, &judged.open.share, &table);
        }
        let (left_out, decided) = &judged.left_out;
        let mut words = plain(&judged.words);
        for hub in left_out {
            let name = roster.and_then(|chain| chain.current().hub(hub).map(|hub| hub.domain.clone()));
            let name = name.unwrap_or_else(|| hub.to_string());
            words.push_str(&format!("; {name} left out, {}", self.cx.suspensions.reason(hub, *decided)));
        }
        if let Some(imported) = audit.and_then(|table| self.kept_import(at, &judged.open.share, table)) {
            words.push_str(&format!("; {imported}"));
        }
        self.gathered.journeys.leaf(key, &self.by, at.index, at.leaf.time, words);
        self.out.attachments.note_release((key.1, at.index), judged.open.share.views, judged.open.hubs());
        self.releases.insert(at.leaf.commitment, judged.open);
        self.current_release = Some(at.leaf.commitment);
        self.close_if_complete(&at.leaf.commitment);
    }

    pub(super) fn publish(&mut self, at: &IndexedLeaf<'_>, opening: &Opening, audit: Option<&[u8]>) {
        let Some(share) = self.or_invalid(at, PublishShare::from_bytes(&opening.share)) else { return };
        let key = (self.log, share.uuid, share.version);
        let how = if at.leaf.kind == LeafKind::Publish { "to an audience" } else { "to named hubs only" };
        let marking = &share.marking;
        let format = format_name(&share.media_type);
        let imported = self.import(at, &share).map(|words| format!("; {words}")).unwrap_or_default();
        let message = MatchSummary::of(&share);
        // Omit private-matching messages: they go to every hub daily, and would crowd shared objects out of the report.
        if message.is_some() && self.gathered.journeys.forget(&key) {
            self.out.counts.matching_views += 1;
        } else {
            let what = format!("view published {how}, {} {}, format {format}{imported}", marking.tlp, marking.pap);
            self.gathered.journeys.leaf(key, &self.by, at.index, at.leaf.time, what);
        }
        self.audiences.note_view(at.index);
        let Some(audit) = audit else {
            self.unopened_view(at);
            let what = "the audit part of this PUBLISH, which names its RELEASE, is not shown";
            return self.not_shown(at.index, what);
        };
        let Some(audit) = self.or_invalid(at, PublishAudit::decode(audit)) else { return };
        let Some(release) = self.releases.get_mut(&audit.release) else {
            // If private records are missing, the RELEASE may be among them, so its absence does not prove a violation.
            return if self.is_all_shown() {
                self.invalid(at, "no RELEASE before it permits this PUBLISH")
            } else {
                self.not_shown(at.index, "the RELEASE of this PUBLISH is not shown")
            };
        };
        self.out.facts.view(release.index.0, at.index, Some((marking.tlp, format.as_str())), message);
        self.out.attachments.note_view((share.uuid, release.index.0), at.index, Some(share.media_type.as_str()));
        let permitted = release.publish(&share, &audit, at.leaf.kind);
        self.close_if_complete(&audit.release);
        match permitted {
            Ok(permitted) => self.audiences.view(at.index, at.header, permitted, &mut self.gathered.findings),
            Err(fault) => self.invalid(at, fault),
        }
    }

    /// Attributes a leaf with undisclosed content to the preceding RELEASE, if that release still expects a PUBLISH leaf.
    pub(super) fn unopened_view(&mut self, at: &IndexedLeaf<'_>) {
        if at.leaf.kind == LeafKind::KeyGrant {
            return;
        }
        let Some(commitment) = self.current_release else { return };
        let Some(permitted) = self.releases.get_mut(&commitment).and_then(|release| release.unopened(at.leaf.kind))
        else {
            self.current_release = None;
            return;
        };
        if let Some((uuid, version)) = self.releases.get(&commitment).map(OpenRelease::object)
            && self.gathered.journeys.object_of(&self.log, at.index).is_none()
        {
            let what = "view published, but the bundle does not reveal its record".to_owned();
            self.gathered.journeys.leaf((self.log, uuid, version), &self.by, at.index, at.leaf.time, what);
        }
        if let Some(release) = self.releases.get(&commitment) {
            self.out.facts.view(release.index.0, at.index, None, None);
            self.out.attachments.note_view((release.object().0, release.index.0), at.index, None);
        }
        self.close_if_complete(&commitment);
        self.openings.note_view(at.index);
        self.audiences.view(at.index, at.header, permitted, &mut self.gathered.findings);
    }

    pub(super) fn key_grant(&mut self, at: &IndexedLeaf<'_>, opening: &Opening) {
        let Some(share) = self.or_invalid(at, codec::decode(&opening.share, KeyGrantShare::BYTES_MAX)) else { return };
        self.audiences.grant(at.index, at.header, share, &mut self.gathered.findings);
    }

    /// Records an attachment download with the release that best justifies it. [`crate::fetches`] also searches earlier logs.
    pub(super) fn fetch(&mut self, at: &IndexedLeaf<'_>, opening: &Opening) {
        let Some(FetchShare { object, hub, .. }) = self.or_invalid(at, FetchShare::decode(&opening.share)) else {
            return;
        };
        let leaf = at.index;
        let time = at.leaf.time.0;
        let is_all_shown = self.is_all_shown();
        let ground = self.out.attachments.ground(object, &hub);
        self.out.attachments.fetches.push(FetchRecord { leaf, time, object, hub, ground, is_all_shown });
    }

    fn is_all_shown(&self) -> bool {
        self.openings.all_shown() && self.out.counts.openings_out_of_scope == 0
    }

    /// Reports released views without a PUBLISH leaf, and checks views that precede their key grant.
    pub(super) fn finish_views(&mut self) {
        (self.out.recipients, self.out.counts.audiences_confirmed) =
            self.audiences.finish(&self.out.selection.period, &mut self.gathered.findings);
        if !self.shown {
            return;
        }
        let mut open: Vec<_> = self.releases.values().map(|release| (release.index.0, release.outstanding())).collect();
        open.sort_unstable();
        for (index, outstanding) in open.into_iter().filter(|(_, outstanding)| *outstanding > 0) {
            let what = format!("{outstanding} released views have no PUBLISH leaf in the log");
            self.not_shown(index, &what);
        }
    }

    /// Removes a RELEASE once all its views have been seen, so that any extra view is reported.
    fn close_if_complete(&mut self, commitment: &Commitment) {
        if self.releases.get(commitment).is_some_and(|release| release.outstanding() == 0) {
            self.releases.remove(commitment);
        }
    }
}
