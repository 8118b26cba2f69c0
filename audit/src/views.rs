//! Checks the PUBLISH leaves after a RELEASE against the views (per-recipient versions of the object) that policy permitted.

use std::collections::BTreeSet;

use cresset_policy::ReleaseAudit;
use cresset_protocol::envelope::RelayScope;
use cresset_protocol::ids::{HubId, LeafIndex, ObjectUuid, ObjectVersion};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::private::{PublishAudit, ReleaseShare};
use cresset_protocol::object::marking::{Pap, Tlp};
use cresset_protocol::object::publish_share::PublishShare;

#[derive(Clone)]
pub(crate) struct PermittedView {
    tlp: Tlp,
    pap: Pap,
    /// The widest set of hubs that may relay the encrypted view.
    pub(crate) relay: RelayScope,
    pub(crate) hubs: BTreeSet<HubId>,
}

impl PermittedView {
    fn list_from_decision_table(table: &ReleaseAudit) -> Vec<Self> {
        let view = |classes: Vec<u32>, hubs: Vec<HubId>| {
            let markings = classes.iter().filter_map(|class| table.classes.get(*class as usize));
            let (tlp, pap) =
                markings.map(|class| (class.tlp, class.pap)).reduce(|a, b| (a.0.max(b.0), a.1.max(b.1)))?;
            let relay = classes.iter().filter_map(|class| table.relay.get(*class as usize)).min()?;
            Some(Self { tlp, pap, relay: (*relay).into(), hubs: hubs.into_iter().collect() })
        };
        let groups = table.groups_of_recipients().into_iter();
        groups.filter_map(|(classes, hubs)| view(classes.into_keys().collect(), hubs)).collect()
    }

    /// TLP:RED views go directly to named hubs and are logged as PRIVATE leaves. All others use an audience key.
    fn leaf_kind(&self) -> LeafKind {
        if self.tlp == Tlp::Red { LeafKind::Private } else { LeafKind::Publish }
    }
}

/// A RELEASE whose PUBLISH leaves are still to come.
pub(crate) struct OpenRelease {
    pub(crate) index: LeafIndex,
    pub(crate) share: ReleaseShare,
    /// `None` if the bundle lacks the decision table.
    views: Option<Vec<PermittedView>>,
    /// The number of views seen so far.
    published: u32,
    /// How many of those views were logged as PRIVATE leaves.
    direct: u32,
}

impl OpenRelease {
    pub(crate) fn new(index: LeafIndex, share: ReleaseShare, table: Option<&ReleaseAudit>) -> Self {
        Self { index, share, views: table.map(PermittedView::list_from_decision_table), published: 0, direct: 0 }
    }

    /// Counts one PUBLISH and returns the permitted views that it matches. Empty if the decision table is missing.
    pub(crate) fn count_and_match_publish(
        &mut self,
        share: &PublishShare,
        audit: &PublishAudit,
        kind: LeafKind,
    ) -> Result<Vec<PermittedView>, &'static str> {
        self.increment_published_view_counts(kind);

        if (share.uuid, share.version) != (self.share.uuid, self.share.version) {
            return Err("its RELEASE is for another object");
        }
        if share.marking.tlp > audit.strictest.tlp || share.marking.pap > audit.strictest.pap {
            return Err("the view is marked more strictly than its object");
        }
        self.find_permitted_views(share, kind)
    }

    /// Returns the permitted views that have the marking of `share`, if they belong in this `kind` of leaf.
    fn find_permitted_views(&self, share: &PublishShare, kind: LeafKind) -> Result<Vec<PermittedView>, &'static str> {
        let Some(views) = &self.views else { return Ok(Vec::new()) };
        let has_same_marking = |view: &&PermittedView| (view.tlp, view.pap) == (share.marking.tlp, share.marking.pap);
        let permitted: Vec<PermittedView> = views.iter().filter(has_same_marking).cloned().collect();

        // Views with the same marking need the same kind of leaf, so the first stands for all.
        match permitted.first() {
            None => Err("its RELEASE permits no view of this marking"),
            Some(view) if view.leaf_kind() == kind => Ok(permitted),
            Some(_) if kind == LeafKind::Publish => Err("a TLP:RED view was published under an audience key"),
            Some(_) => Err("a view below TLP:RED is logged as a PRIVATE leaf, which hides its audience"),
        }
    }

    /// Counts an undisclosed leaf as a PUBLISH if the release still expects one of this kind. Returns the candidate views.
    pub(crate) fn count_and_match_unopened_view(&mut self, kind: LeafKind) -> Option<Vec<PermittedView>> {
        if self.count_outstanding_views() == 0 {
            return None;
        }

        let views = self.views.as_ref()?;
        let permitted: Vec<PermittedView> = views.iter().filter(|view| view.leaf_kind() == kind).cloned().collect();
        let seen = if kind == LeafKind::Private { self.direct } else { self.published - self.direct };
        if permitted.len() <= seen as usize {
            return None;
        }

        self.increment_published_view_counts(kind);
        Some(permitted)
    }

    pub(crate) fn object_uuid_and_version(&self) -> (ObjectUuid, ObjectVersion) {
        (self.share.uuid, self.share.version)
    }

    /// The hubs that receive any view; `None` if the decision table is missing.
    pub(crate) fn recipient_hubs(&self) -> Option<BTreeSet<HubId>> {
        Some(self.views.as_ref()?.iter().flat_map(|view| &view.hubs).copied().collect())
    }

    pub(crate) fn count_outstanding_views(&self) -> u32 {
        self.share.views.saturating_sub(self.published)
    }

    fn increment_published_view_counts(&mut self, kind: LeafKind) {
        self.published = self.published.saturating_add(1);
        self.direct = self.direct.saturating_add(u32::from(kind == LeafKind::Private));
    }
}
