//! History: a version that was released earlier is released again, to hubs that joined the consortium or a sharing group since
//! (`protocol-spec/22-history.md`). Hubs and auditors share these limits, which no policy can widen.

use std::collections::BTreeSet;

use cresset_protocol::codec;
use cresset_protocol::ids::{GroupId, UnixSeconds};
use cresset_protocol::limits::RELEASE_AUDIT_BYTES_MAX;
use cresset_protocol::log::slot::LeafRef;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::publish_share::{ParentRef, PublishShare};
use minicbor::{Decode, Encode};

use crate::input::MarkingClass;
use crate::release::{Approver, ReleaseAudit, ReleaseError};

/// The extension key of history, both in a decision table and in a PUBLISH share.
const EXTENSION_KEY: u64 = 1002;

/// The grant under which history is released.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct HistoryScope {
    /// The sharing group, or `None` for what went to the whole consortium.
    #[n(0)]
    pub group: Option<GroupId>,
    /// The operator who approved the release of the group's TLP:AMBER.
    #[n(1)]
    pub approver: Option<Approver>,
}

impl HistoryScope {
    /// The marking classes of a decision table that this grant covers.
    pub fn covered_classes(&self, table: &ReleaseAudit) -> BTreeSet<u32> {
        let is_addressed = self.is_group_among(&table.situation.addressed_groups);

        // A release that was not addressed to the group counts only if it was not limited by `--only`, and is in
        // scope.
        let is_in_scope = self.group.is_none() || table.classes.iter().any(|class| self.is_marked_for_group(class));
        if !is_addressed && (table.situation.only || !is_in_scope) {
            return BTreeSet::new();
        }

        let covered = (0u32..).zip(&table.classes).filter(|(_, class)| self.covers_class(class, is_addressed));
        covered.map(|(index, _)| index).collect()
    }

    /// Returns whether the grant covers a marking class. `is_addressed` says that the release went to the grant's group.
    fn covers_class(&self, class: &MarkingClass, is_addressed: bool) -> bool {
        let is_marked = self.is_marked_for_group(class);
        let is_for_other_groups = class.groups.is_some() && !is_marked;
        if is_for_other_groups {
            return false;
        }

        match class.tlp {
            Tlp::Clear | Tlp::Green => true,
            Tlp::Amber => self.approver.is_some() && (is_addressed || is_marked),
            Tlp::AmberStrict | Tlp::Red => false,
        }
    }

    /// Returns whether the marking names the grant's sharing group.
    fn is_marked_for_group(&self, class: &MarkingClass) -> bool {
        class.groups.as_ref().is_some_and(|groups| self.is_group_among(groups))
    }

    /// Returns whether the grant is for one of `groups`.
    fn is_group_among(&self, groups: &BTreeSet<GroupId>) -> bool {
        self.group.is_some_and(|group| groups.contains(&group))
    }

    /// The covered classes of an earlier release that went to a hub that was not named. Empty unless the container's is among them.
    pub fn eligible_classes(&self, earlier: &ReleaseAudit) -> BTreeSet<u32> {
        let mut released = BTreeSet::new();
        let mut released_to_unnamed = BTreeSet::new();
        for (index, hub) in earlier.recipients.iter().enumerate() {
            let classes = earlier.released_classes(index);
            if !hub.named {
                released_to_unnamed.extend(&classes);
            }
            released.extend(classes);
        }
        let eligible = &self.covered_classes(earlier) & &released_to_unnamed;

        let is_anonymous =
            |index: &u32| earlier.classes.get(*index as usize).is_some_and(|class| class.strip_attribution);
        // A view without the anonymous units would name the author whom they hide.
        let names_author = released.iter().any(is_anonymous) && !eligible.iter().any(is_anonymous);
        let has_container = earlier.container_class().is_some_and(|container| eligible.contains(&container));
        if has_container && !names_author { eligible } else { BTreeSet::new() }
    }
}

/// What a history release states beside its decision table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct HistoryRecord {
    /// The grant.
    #[n(0)]
    pub scope: HistoryScope,
    /// A PUBLISH leaf of the earlier release.
    #[n(1)]
    pub parent: LeafRef,
    /// The time of that leaf.
    #[n(2)]
    pub first_released: UnixSeconds,
}

impl HistoryRecord {
    /// Reads the record from an encoded decision table.
    pub fn of_table(table: &[u8]) -> Option<Self> {
        #[derive(Decode)]
        #[cbor(map)]
        struct Extensions {
            #[n(1002)]
            history: Option<HistoryRecord>,
        }
        minicbor::decode::<Extensions>(table).ok()?.history
    }

    /// Adds the record to an encoded decision table.
    ///
    /// # Errors
    /// Fails if the table becomes too large.
    pub fn add_to_table(&self, table: &mut Vec<u8>) -> Result<(), ReleaseError> {
        codec::append_extension(table, EXTENSION_KEY, self);
        if table.len() > RELEASE_AUDIT_BYTES_MAX { Err(ReleaseError::TooLarge { len: table.len() }) } else { Ok(()) }
    }

    /// Encodes the share of a view of this release, with its parent and the time of the earlier release.
    pub fn encode_share(&self, mut share: PublishShare) -> Vec<u8> {
        share.parents = Some(vec![ParentRef { log: self.parent.log, leaf: self.parent.leaf }]);
        let mut bytes = share.to_bytes();
        codec::append_extension(&mut bytes, EXTENSION_KEY, &self.first_released);
        bytes
    }
}

/// If an encoded PUBLISH share belongs to history, the time of the earlier release.
pub fn first_released(share: &[u8]) -> Option<UnixSeconds> {
    #[derive(Decode)]
    #[cbor(map)]
    struct Extensions {
        #[n(1002)]
        first_released: Option<UnixSeconds>,
    }
    minicbor::decode::<Extensions>(share).ok()?.first_released
}
