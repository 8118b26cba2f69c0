//! Which private records the auditor expects of a log: all, or those of a period, or those that concern some hubs.

use std::ops::Range;

use cresset_protocol::log::bundle::{BundledLog, LogPaths, decode_leaves, leaf_bundles};

use crate::bundle::Bundle;
use crate::context::ReplayContext;

/// The private records that the bundle of a log's owner must contain.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExpectedRecords {
    /// The leaves of the audited period.
    pub(crate) period: Range<u64>,
    /// Whether the auditor accepts the hub's signed claim that the omitted records concern none of the selected hubs.
    pub(crate) is_by_hub: bool,
}

impl ExpectedRecords {
    pub(super) fn for_log(cx: &ReplayContext<'_>, bundle: &Bundle<'_>, listed: &BundledLog) -> Self {
        if !listed.own {
            return Self { period: 0..listed.size.0, is_by_hub: false };
        }

        let period = if cx.period.is_unbounded() {
            0..listed.size.0
        } else {
            // Read errors can be ignored here, because the replay itself fails on them.
            let paths = LogPaths(listed.log);
            let leaves = |(number, width)| decode_leaves(&bundle.require(&paths.leaves(number, width)).ok()?).ok();
            cx.period.leaves(leaf_bundles(listed.size).map_while(leaves).flatten().map(|leaf| leaf.time))
        };

        let signed = cx.signatures.get(&bundle.digest());
        Self {
            period,
            is_by_hub: signed.is_some_and(|signed| signed.covers_hubs_and_period(&cx.concerning, &cx.period)),
        }
    }

    /// Whether the bundle may omit this leaf's private record.
    pub(super) fn may_omit(&self, index: u64) -> bool {
        self.is_by_hub || !self.period.contains(&index)
    }
}
