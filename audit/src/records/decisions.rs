//! Checks RELEASE records, and the KEYGRANT, PUBLISH and Fetch records that implement them.

use std::sync::Arc;

use cresset_policy::history::HistoryRecord;
use cresset_policy::{HubPrincipal, ReleaseAudit};
use cresset_protocol::codec;
use cresset_protocol::envelope::KeyGrantShare;
use cresset_protocol::ids::Commitment;
use cresset_protocol::log::fetch::FetchShare;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::private::{PublishAudit, ReleaseShare};
use cresset_protocol::log::record::Opening;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_protocol::object::publish_share::PublishShare;

use super::{IndexedLeaf, RecordChecker};
use crate::attachments::FetchRecord;
use crate::facts::{CheckedDecisionTable, MatchSummary};
use crate::formatting::{sanitise_for_terminal, short_format_name};
use crate::membership::format_hub_name;
use crate::policy::{ReleaseEvaluation, find_release_fault};

impl RecordChecker<'_, '_> {
    /// Checks a RELEASE record, a hub's decision to share an object, against the log so far, and reports its
    /// `evaluation`. `audit` is the table of the decision's inputs and results, if the hub exported it.
    pub(super) fn check_release(
        &mut self,
        current: &IndexedLeaf<'_>,
        evaluation: ReleaseEvaluation,
        audit: Option<&[u8]>,
    ) {
        let share = &evaluation.open.share;

        // The decision must name the policy and the member list that were in force.
        if let Some(fault) =
            find_release_fault(self.out.policies.in_force.as_deref(), share, self.cx.chain.as_ref(), &self.cx.policies)
        {
            self.report_invalid(current, fault);
        }
        self.check_and_record_release_roster(current, share);

        // The object may be an alert, whose timeline will then refer to this decision.
        self.out.alerts.record_release(current.index, current.leaf.time.0, share);

        self.report_faults_and_count_release(current, &evaluation, audit);
        if let (Some(table), Some(bytes)) = (&evaluation.table, audit) {
            self.record_top_level_tlp(table);
            if table.is_history() {
                self.check_history_release(current, share, table, bytes);
            }
            let is_confirmed = evaluation.decisions.is_some();
            let has_source =
                is_confirmed && self.cx.policies.engine(&table.bundles).is_ok_and(|engine| engine.reads_source());
            let checked = CheckedDecisionTable { audit: table, bytes, is_confirmed, has_source };
            self.out.facts.record_release(current.index, current.leaf.time.0, share, &checked);
        }
        self.check_import_and_record_release(current, &evaluation, audit);

        // The next log entries must publish exactly what was decided.
        let mut release = evaluation.open;
        self.out.attachments.record_release(
            (release.share.uuid, current.index),
            release.share.views,
            release.recipients.take(),
        );
        self.releases.insert(current.leaf.commitment, release);
        self.current_release = Some(current.leaf.commitment);
        self.remove_release_if_complete(&current.leaf.commitment);
    }

    /// Reports the faults of a re-evaluated release, and counts it as confirmed or not.
    fn report_faults_and_count_release(
        &mut self,
        current: &IndexedLeaf<'_>,
        evaluation: &ReleaseEvaluation,
        audit: Option<&[u8]>,
    ) {
        for (verdict, message) in &evaluation.faults {
            // Without a table, the only fault is its absence, which is allowed outside the audited period.
            match audit {
                Some(_) => self.report_leaf(*verdict, current.index, sanitise_for_terminal(message)),
                None => self.report_missing_record(current.index, message),
            }
        }

        match evaluation.decisions {
            Some(count) => {
                self.out.counts.releases_confirmed += 1;
                self.out.counts.decisions += count;
            }
            None => self.out.counts.releases_not_confirmed += 1,
        }
    }

    /// Adds a release to its object's history, after checking any import that its table records.
    fn check_import_and_record_release(
        &mut self,
        current: &IndexedLeaf<'_>,
        evaluation: &ReleaseEvaluation,
        audit: Option<&[u8]>,
    ) {
        let share = &evaluation.open.share;
        let import = audit.and_then(|table| self.verify_and_record_unshared_import(current, share, table));

        self.add_owner_step(current, (self.log, share.uuid, share.version), |checker| {
            checker.describe_release(evaluation, audit) + &import.map_or_default(|import| format!("; {import}"))
        });
    }

    /// Checks that a RELEASE does not use an outdated roster, and records it if its roster had expired.
    fn check_and_record_release_roster(&mut self, current: &IndexedLeaf<'_>, share: &ReleaseShare) {
        if let Some(fault) = self.roster_order.describe_outdated_roster_use(share.roster_version, current.leaf.time) {
            self.report_invalid(current, fault);
        }
        self.roster_order.record_reference(share.roster_version, share.roster_digest, current.index, current.leaf.time);

        let roster = self.cx.chain.as_ref().and_then(|chain| chain.by_digest(&share.roster_digest));
        if self.cx.period.contains(current.leaf.time)
            && roster.is_some_and(|roster| roster.body().expires <= current.leaf.time)
        {
            self.out.expired_releases.entry(share.roster_digest).or_default().push(current.leaf.time.0);
        }
    }

    /// Describes a release for the object's journey, with the reason why each active hub was left out.
    fn describe_release(&self, evaluation: &ReleaseEvaluation, audit: Option<&[u8]>) -> String {
        let mut description = sanitise_for_terminal(&evaluation.describe(audit));
        let (Some(table), Some(chain)) = (&evaluation.table, &self.cx.chain) else { return description };
        let Some(roster) = chain.by_digest(&evaluation.open.share.roster_digest) else { return description };

        for HubPrincipal { hub, status, .. } in &table.recipients {
            if *status != HubStatus::Active && roster.is_active(hub) {
                let cause = self.cx.suspensions.explain_exclusion(hub, table.situation.now);
                description += &format!("; {} left out, {cause}", format_hub_name(chain, hub));
            }
        }
        description
    }

    /// Checks that a PUBLISH record is a view that an earlier RELEASE permits, and that it went to the permitted
    /// hubs.
    pub(super) fn check_publish(&mut self, current: &IndexedLeaf<'_>, opening: &Opening, audit: Option<&[u8]>) {
        let Some(share) = self.ok_or_report_invalid(current, PublishShare::from_bytes(&opening.share)) else { return };
        let message = MatchSummary::from_publish_share(&share);
        self.check_import_and_record_publish(current, &share, message);
        self.audiences.record_view(current.index);

        // Only the record's auditor-only part says which RELEASE it belongs to.
        let Some(audit) = audit else {
            self.assign_undisclosed_leaf_to_release(current);
            let what = "the audit part of this PUBLISH, which names its RELEASE, is not shown";
            return self.report_missing_record(current.index, what);
        };
        let Some(audit) = self.ok_or_report_invalid(current, PublishAudit::decode(audit)) else { return };
        self.check_view_against_release(current, &share, &audit, message);
    }

    /// Adds a published view to its object's history, after checking its origin if it was imported.
    fn check_import_and_record_publish(
        &mut self,
        current: &IndexedLeaf<'_>,
        share: &PublishShare,
        message: Option<MatchSummary>,
    ) {
        let key = (self.log, share.uuid, share.version);
        let imported = self.verify_and_record_import(current, share).map_or_default(|origin| format!("; {origin}"));

        // Omit private-matching messages: they go to every hub daily, and would crowd shared objects out of the report.
        if message.is_some() && self.accumulator.journeys.remove_release_only_journey(&key) {
            self.out.counts.matching_views += 1;
            return;
        }

        let addressing = if current.leaf.kind == LeafKind::Publish { "to an audience" } else { "to named hubs only" };
        self.add_owner_step(current, key, |_| {
            let marking = &share.marking;
            let format = short_format_name(&share.media_type);
            format!("view published {addressing}, {} {}, format {format}{imported}", marking.tlp, marking.pap)
        });
    }

    /// Reports a PUBLISH without a RELEASE. That proves a violation only if no private record is missing.
    fn report_missing_release(&mut self, current: &IndexedLeaf<'_>) {
        if self.has_all_private_records() {
            self.report_invalid(current, "no RELEASE before it permits this PUBLISH");
        } else {
            self.report_missing_record(current.index, "the RELEASE of this PUBLISH is not shown");
        }
    }

    /// Checks that a hub sent what it had decided to send. A hub first logs its decision (the release), and then
    /// one entry for each view, which is the object as filtered for some recipients. `current` is such an entry:
    /// `share` describes the view, and `audit` names its release. Any mismatch becomes a finding.
    fn check_view_against_release(
        &mut self,
        current: &IndexedLeaf<'_>,
        share: &PublishShare,
        audit: &PublishAudit,
        message: Option<MatchSummary>,
    ) {
        // The release must come earlier in the log, and still be waiting for views.
        let Some(release) = self.releases.get_mut(&audit.release) else {
            return self.report_missing_release(current);
        };

        // Queries and the check of downloads need the view later, whether or not it was permitted.
        let format = short_format_name(&share.media_type);
        self.out.facts.record_view(release.index.0, current.index, Some((share.marking.tlp, format.as_str())), message);
        self.out.attachments.record_view((share.uuid, release.index.0), current.index, Some(share.media_type.as_str()));

        // The decision must allow a view with these handling restrictions. If it does, we learn who may get it.
        let permitted = release.count_and_match_publish(share, audit, current.leaf.kind);

        // Stop tracking the release once all its views have been seen.
        self.remove_release_if_complete(&audit.release);

        // Compare the permitted hubs with those to whom the view was really addressed.
        match permitted {
            Ok(permitted) => self.audiences.check_and_record_view(
                current.index,
                current.header,
                permitted,
                &mut self.accumulator.findings,
            ),
            Err(fault) => self.report_invalid(current, fault),
        }
    }

    /// Attributes a leaf with undisclosed content to the preceding RELEASE, if that release still expects a PUBLISH leaf.
    pub(super) fn assign_undisclosed_leaf_to_release(&mut self, current: &IndexedLeaf<'_>) {
        // Key grants stand between a RELEASE and its views, and are not views themselves.
        if current.leaf.kind == LeafKind::KeyGrant {
            return;
        }

        let Some(commitment) = self.current_release else { return };
        let permitted = self
            .releases
            .get_mut(&commitment)
            .and_then(|release| release.count_and_match_unopened_view(current.leaf.kind));
        let Some(permitted) = permitted else {
            // A hub appends a release's leaves consecutively, so this leaf ends them.
            self.current_release = None;
            return;
        };

        self.record_undisclosed_view(current, &commitment);
        self.remove_release_if_complete(&commitment);
        self.openings.record_view(current.index);
        self.audiences.check_and_record_view(current.index, current.header, permitted, &mut self.accumulator.findings);
    }

    /// Records a view with undisclosed content under its release, and in its object's history.
    fn record_undisclosed_view(&mut self, current: &IndexedLeaf<'_>, commitment: &Commitment) {
        let Some(release) = self.releases.get(commitment) else { return };
        let ReleaseShare { uuid, version, .. } = release.share;
        self.out.facts.record_view(release.index.0, current.index, None, None);
        self.out.attachments.record_view((uuid, release.index.0), current.index, None);

        if self.accumulator.journeys.find_object(&self.log, current.index).is_none() {
            let what = "view published, but the bundle does not reveal its record";
            self.add_owner_step(current, (self.log, uuid, version), |_| what.to_owned());
        }
    }

    pub(super) fn check_key_grant(&mut self, current: &IndexedLeaf<'_>, opening: &Opening) {
        let Some(share) = self.ok_or_report_invalid(current, codec::decode(&opening.share, KeyGrantShare::BYTES_MAX))
        else {
            return;
        };
        self.audiences.check_and_record_key_grant(current.index, current.header, share, &mut self.accumulator.findings);
    }

    /// Records an attachment download with the release that best justifies it. [`crate::receipts`] also searches earlier logs.
    pub(super) fn record_fetch(&mut self, current: &IndexedLeaf<'_>, opening: &Opening) {
        let Some(FetchShare { object, hub, .. }) =
            self.ok_or_report_invalid(current, FetchShare::decode(&opening.share))
        else {
            return;
        };
        let leaf = current.index;
        let time = current.leaf.time.0;
        let is_all_shown = self.has_all_private_records();
        let ground = self.out.attachments.find_release_justifying_fetch(object, &hub);
        self.out.attachments.fetches.push(FetchRecord { leaf, time, object, hub, justification: ground, is_all_shown });
    }

    fn has_all_private_records(&self) -> bool {
        self.openings.is_empty() && self.out.counts.openings_out_of_scope == 0
    }

    /// Reports released views without a PUBLISH leaf, and checks views that precede their key grant.
    pub(super) fn check_outstanding_views(&mut self) {
        (self.out.recipients, self.out.counts.audiences_confirmed) = self
            .audiences
            .finish_checks_and_take_recipients(&self.out.selection.period, &mut self.accumulator.findings);
        if !self.expects_private_records {
            return;
        }

        let mut open: Vec<_> =
            self.releases.values().map(|release| (release.index.0, release.count_outstanding_views())).collect();
        open.sort_unstable();
        for (index, outstanding) in open.into_iter().filter(|(_, outstanding)| *outstanding > 0) {
            let what = format!("{outstanding} released views have no PUBLISH leaf in the log");
            self.report_missing_record(index, &what);
        }
    }

    /// Removes a RELEASE once all its views have been seen, so that any extra view is reported.
    fn remove_release_if_complete(&mut self, commitment: &Commitment) {
        if self.releases.get(commitment).is_some_and(|release| release.count_outstanding_views() == 0) {
            self.releases.remove(commitment);
        }
    }

    fn check_history_release(
        &mut self,
        current: &IndexedLeaf<'_>,
        share: &ReleaseShare,
        table: &ReleaseAudit,
        encoded: &[u8],
    ) {
        self.out.counts.history_releases += 1;
        let record = HistoryRecord::of_table(encoded);
        if let Some(HistoryRecord { parent, .. }) = &record {
            self.check_target_leaf_hash(current, parent, (parent.log != self.log).then_some(parent.log));
        }

        if let Some(fault) = find_grant_violation(self.cx.chain.as_ref(), share, table, record.as_ref()) {
            self.report_invalid(current, fault);
        }
    }
}

/// How a release of history exceeds its grant in the roster, if it does (`protocol-spec/22-history.md`). An unknown
/// roster is reported with the decision table.
pub(crate) fn find_grant_violation(
    chain: Option<&RosterChain>,
    share: &ReleaseShare,
    table: &ReleaseAudit,
    record: Option<&HistoryRecord>,
) -> Option<String> {
    let Some(record) = record else { return Some("the history release does not name its grant and parent".to_owned()) };
    let chain = chain?;
    let roster = chain.by_digest(&share.roster_digest)?;
    let covered_classes = record.scope.covered_classes(table);

    for (position, recipient) in table.recipients.iter().enumerate() {
        let released_classes = table.released_classes(position);
        if released_classes.is_empty() {
            continue;
        }

        let is_within_grant = !recipient.named
            && has_history_grant(chain, roster, record, recipient)
            && released_classes.is_subset(&covered_classes);
        if !is_within_grant {
            return Some(format!("hub {} got history that no grant in the roster covers", recipient.hub));
        }
    }
    None
}

/// Whether the rosters grant `recipient` this history: by its date, or through a sharing group.
fn has_history_grant(
    chain: &RosterChain,
    roster: &Arc<VerifiedRoster>,
    record: &HistoryRecord,
    recipient: &HubPrincipal,
) -> bool {
    let Some(group) = &record.scope.group else {
        return roster.extensions().history_from(&recipient.hub).is_some_and(|since| since <= record.first_released);
    };

    let earlier = chain.in_force().into_iter().filter(|earlier| earlier.version() <= roster.version());
    // The release's own roster counts even if a conflicting one appeared later, which the hub could not know.
    let mut rosters = earlier.chain([roster]);
    recipient.groups.contains(group) && rosters.any(|known| known.extensions().history_groups.contains(group))
}
