//! What one log says of attachments: who was given their manifests, and who was served their content
//! (`protocol-spec/20-attachments.md`).

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{HubId, ObjectUuid};

use crate::facts::{Hubs, intern};

const MEDIA_TYPE: &str = "application/vnd.cresset.attachment+json";

/// A RELEASE by its object and leaf.
type Key = (ObjectUuid, u64);

/// The releases that may be of attachments, and the Fetch records.
#[derive(Default)]
pub(crate) struct AttachmentRecords {
    /// A release stays here unless one of its views shows another format.
    releases: BTreeMap<Key, Given>,
    /// Their views that are not withdrawn, by leaf.
    views: BTreeMap<u64, Key>,
    hub_sets: BTreeSet<Hubs>,
    pub(crate) fetches: Vec<Fetch>,
}

struct Given {
    /// `None` where another finding says why that is unknown.
    hubs: Option<Hubs>,
    /// Views that are not withdrawn.
    standing: u32,
}

/// A Fetch record.
#[derive(Clone, Copy)]
pub(crate) struct Fetch {
    pub(crate) leaf: u64,
    pub(crate) time: u64,
    pub(crate) object: ObjectUuid,
    pub(crate) hub: HubId,
    /// By the leaves before it in its own log; `None` if they have no release of the attachment.
    pub(crate) ground: Option<Ground>,
    /// Whether every private opening before it is shown.
    pub(crate) is_all_shown: bool,
}

/// The release that speaks most for a fetch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Ground {
    pub(crate) standing: Standing,
    pub(crate) release: u64,
}

/// What a release means for a fetch, worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Standing {
    NotGiven,
    Withdrawn,
    Given,
}

impl AttachmentRecords {
    pub(crate) fn note_release(&mut self, key: Key, views: u32, hubs: Option<BTreeSet<HubId>>) {
        if views > 0 {
            let hubs = hubs.map(|hubs| intern(&mut self.hub_sets, hubs));
            self.releases.insert(key, Given { hubs, standing: views });
        }
    }

    /// Takes a view, with its media type if its opening is shown.
    pub(crate) fn note_view(&mut self, key: Key, leaf: u64, media_type: Option<&str>) {
        if media_type.is_some_and(|media_type| media_type != MEDIA_TYPE) {
            self.releases.remove(&key);
        } else {
            self.views.insert(leaf, key);
        }
    }

    pub(crate) fn note_withdrawal(&mut self, view: u64) {
        if let Some(given) = self.views.remove(&view).and_then(|key| self.releases.get_mut(&key)) {
            given.standing = given.standing.saturating_sub(1);
        }
    }

    /// What the releases so far say to serving a hub.
    pub(crate) fn ground(&self, object: ObjectUuid, hub: &HubId) -> Option<Ground> {
        let standing = |given: &Given| {
            if given.hubs.as_ref().is_some_and(|hubs| !hubs.contains(hub)) {
                Standing::NotGiven
            } else if given.standing == 0 {
                Standing::Withdrawn
            } else {
                Standing::Given
            }
        };
        let releases = self.releases.range((object, 0)..=(object, u64::MAX));
        releases.map(|((_, release), given)| Ground { standing: standing(given), release: *release }).max()
    }
}
