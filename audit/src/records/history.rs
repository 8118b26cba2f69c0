//! Checks a release of history against the grant in the roster (`protocol-spec/22-history.md`).

use cresset_policy::history::HistoryRecord;
use cresset_policy::{HubPrincipal, ReleaseAudit};
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::membership::chain::RosterChain;

use super::{IndexedLeaf, RecordChecker};
use crate::tiles::TreeBuilder;

pub(crate) const NO_GRANT: &str = "the history release does not name its grant and parent";

impl RecordChecker<'_, '_> {
    pub(super) fn check_history(
        &mut self,
        at: &IndexedLeaf<'_>,
        share: &ReleaseShare,
        table: &ReleaseAudit,
        encoded: &[u8],
        tree: &TreeBuilder<'_>,
    ) {
        self.out.counts.history_releases += 1;
        let Some(record) = HistoryRecord::of_table(encoded) else {
            return self.invalid(at, NO_GRANT);
        };
        let earlier_log = (record.parent.log != self.log).then_some(record.parent.log);
        self.target(at, &record.parent, earlier_log, tree);
        if let Some(fault) = self.cx.chain.as_ref().and_then(|chain| excess(chain, share, table, &record)) {
            self.invalid(at, fault);
        }
    }
}

/// How a release exceeds its grant, if it does. An unknown roster is reported with the decision table.
pub(crate) fn excess(
    chain: &RosterChain,
    share: &ReleaseShare,
    table: &ReleaseAudit,
    record: &HistoryRecord,
) -> Option<String> {
    let roster = chain.by_digest(&share.roster_digest)?;
    let is_granted = |hub: &HubPrincipal| match &record.scope.group {
        None => roster.extensions().history_from(&hub.hub).is_some_and(|since| since <= record.first_released),
        Some(group) => {
            let earlier = chain.in_force().into_iter().filter(|earlier| earlier.version() <= roster.version());
            // The release's own roster counts even if a conflicting one appeared later, which the hub could not know.
            let mut rosters = earlier.chain([roster]);
            hub.groups.contains(group) && rosters.any(|known| known.extensions().history_groups.contains(group))
        }
    };
    let covered = record.scope.covered_classes(table);
    table.recipients.iter().enumerate().find_map(|(number, hub)| {
        let released = table.released_classes(number);
        let is_within = released.is_empty() || (!hub.named && is_granted(hub) && released.is_subset(&covered));
        (!is_within).then(|| format!("hub {} got history that no grant in the roster covers", hub.hub))
    })
}
