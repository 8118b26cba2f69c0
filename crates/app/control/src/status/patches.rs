//! What `status` reports about patches whose base is missing.

use cresset_hub::ingest::WaitingPatch;

use super::StatusService;
use crate::limits::COUNTED_MAX;

impl StatusService {
    /// Database errors are reported elsewhere.
    pub(crate) fn list_stalled_patches(&self) -> Vec<WaitingPatch> {
        self.sync.ingest.stalled_patches(COUNTED_MAX).unwrap_or_default()
    }

    /// One warning for each log. It names no object, because a reader of the status may not be cleared for it.
    pub(crate) fn list_stalled_patch_warnings(&self) -> Vec<String> {
        let snapshot = self.log.membership.snapshot();
        let warning = |patches: &[WaitingPatch]| {
            let first = patches.first()?;
            let origin = snapshot.roster.hub_by_log(&first.object.log)?;
            let advice = if origin.id == self.log.me {
                "if it lasts, publish those objects again"
            } else {
                "earlier versions are hidden within 10 minutes; if it lasts, call that hub"
            };
            Some(format!(
                "updates from {} that build on a version which this hub lacks: {} ({}); {advice}",
                origin.domain,
                patches.len(),
                first.failure.as_ref()?.reason
            ))
        };
        self.list_stalled_patches().chunk_by(|a, b| a.object.log == b.object.log).filter_map(warning).collect()
    }
}
