//! Tracks which hubs received an attachment's manifest and which fetched its content (`protocol-spec/20-attachments.md`).

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{HubId, ObjectUuid};

use crate::facts::{SharedHubSet, intern};

const MEDIA_TYPE: &str = "application/vnd.cresset.attachment+json";

/// Identifies a RELEASE record by its object and leaf index.
type AttachmentReleaseKey = (ObjectUuid, u64);

/// A log's Fetch records, and the releases that may concern attachments.
#[derive(Default)]
pub(crate) struct AttachmentRecords {
    /// Releases that may be attachments. One is removed as soon as its PUBLISH record shows a different media type.
    releases: BTreeMap<AttachmentReleaseKey, AttachmentRelease>,
    /// Maps the leaf index of each per-recipient view to its release. Withdrawn views are removed.
    views: BTreeMap<u64, AttachmentReleaseKey>,
    hub_sets: BTreeSet<SharedHubSet>,
    pub(crate) fetches: Vec<FetchRecord>,
}

struct AttachmentRelease {
    /// The recipients, or `None` if they are unknown. A separate finding then reports why.
    hubs: Option<SharedHubSet>,
    /// The number of the release's per-recipient views that are not withdrawn.
    live_views: u32,
}

impl AttachmentRelease {
    fn fetch_permission_for_hub(&self, hub: &HubId) -> FetchPermission {
        if self.hubs.as_ref().is_some_and(|hubs| !hubs.contains(hub)) {
            FetchPermission::NotGiven
        } else if self.live_views == 0 {
            FetchPermission::Withdrawn
        } else {
            FetchPermission::Given
        }
    }
}

#[derive(Clone, Copy)]
pub(crate) struct FetchRecord {
    pub(crate) leaf: u64,
    pub(crate) time: u64,
    pub(crate) object: ObjectUuid,
    pub(crate) hub: HubId,
    /// The earlier release in this log that comes closest to permitting the fetch; `None` if the attachment has no release.
    pub(crate) justification: Option<FetchJustification>,
    /// Whether the bundle reveals the private records of all earlier leaves.
    pub(crate) is_all_shown: bool,
}

/// The release that comes closest to permitting a hub's download of an attachment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct FetchJustification {
    pub(crate) permission: FetchPermission,
    pub(crate) release: u64,
}

/// Whether a release permits a fetch, ordered from worst to best.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum FetchPermission {
    NotGiven,
    Withdrawn,
    Given,
}

impl AttachmentRecords {
    pub(crate) fn record_release(&mut self, key: AttachmentReleaseKey, views: u32, hubs: Option<BTreeSet<HubId>>) {
        if views > 0 {
            let hubs = hubs.map(|hubs| intern(&mut self.hub_sets, hubs));
            self.releases.insert(key, AttachmentRelease { hubs, live_views: views });
        }
    }

    /// Records a per-recipient view. `media_type` is `None` if the bundle does not reveal its PUBLISH record.
    pub(crate) fn record_view(&mut self, key: AttachmentReleaseKey, leaf: u64, media_type: Option<&str>) {
        if media_type.is_some_and(|media_type| media_type != MEDIA_TYPE) {
            self.releases.remove(&key);
        } else {
            self.views.insert(leaf, key);
        }
    }

    pub(crate) fn record_withdrawal(&mut self, view: u64) {
        if let Some(release) = self.views.remove(&view).and_then(|key| self.releases.get_mut(&key)) {
            release.live_views = release.live_views.saturating_sub(1);
        }
    }

    /// Returns the release recorded so far that best justifies serving `object` to `hub`.
    pub(crate) fn find_release_justifying_fetch(&self, object: ObjectUuid, hub: &HubId) -> Option<FetchJustification> {
        self.releases
            .range((object, 0)..=(object, u64::MAX))
            .map(|((_, leaf), release)| FetchJustification {
                permission: release.fetch_permission_for_hub(hub),
                release: *leaf,
            })
            .max()
    }
}
