//! Checks a release of history against the grant in the roster (`protocol-spec/22-history.md`).

use std::sync::Arc;

use cresset_policy::history::HistoryRecord;
use cresset_policy::{HubPrincipal, ReleaseAudit};
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::snapshot::VerifiedRoster;

use super::{IndexedLeaf, RecordChecker};
use crate::tiles::TreeBuilder;

pub(crate) const NO_GRANT: &str = "the history release does not name its grant and parent";

impl RecordChecker<'_, '_> {
    pub(super) fn check_history_release(
        &mut self,
        current: &IndexedLeaf<'_>,
        share: &ReleaseShare,
        table: &ReleaseAudit,
        encoded: &[u8],
        tree: &TreeBuilder<'_>,
    ) {
        self.out.counts.history_releases += 1;
        let Some(record) = HistoryRecord::of_table(encoded) else {
            return self.report_invalid(current, NO_GRANT);
        };
        let earlier_log = (record.parent.log != self.log).then_some(record.parent.log);
        self.check_target_leaf_hash(current, &record.parent, earlier_log, tree);
        if let Some(fault) = self.cx.chain.as_ref().and_then(|chain| find_grant_violation(chain, share, table, &record))
        {
            self.report_invalid(current, fault);
        }
    }
}

/// How a release exceeds its grant, if it does. An unknown roster is reported with the decision table.
pub(crate) fn find_grant_violation(
    chain: &RosterChain,
    share: &ReleaseShare,
    table: &ReleaseAudit,
    record: &HistoryRecord,
) -> Option<String> {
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
