//! The checks of a leaf that need no other leaf: its commitment, its audit part, and the decisions or statements in that.
//!
//! They are most of a replay's work, and any thread can do them. They report nothing, so that findings keep their order.

use cresset_policy::BundleSet;
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, HubId, LeafIndex};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::bundle::{BundledLog, LogPaths, SidecarItem};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::log::record::{AuditPart, Opening};
use cresset_protocol::log::slot::{SlotAudit, SlotShare, SlotStatement};
use cresset_protocol::membership::chain::RosterChain;

use crate::bundle::{Bundle, BundleReadError};
use crate::formatting::format_error;
use crate::policy::{ReleaseEvaluation, decode_audit_part, evaluate_release};

pub(crate) struct LeafInspector<'a> {
    pub(crate) consortium: ConsortiumId,
    pub(crate) chain: Option<&'a RosterChain>,
    pub(crate) policies: &'a BundleSet,
    pub(crate) bundle: &'a Bundle<'a>,
    pub(crate) listed: &'a BundledLog,
    pub(crate) owner: Option<HubId>,
    /// Whether the bundle has the auditor-only part of any record of this log.
    pub(crate) has_audit: bool,
}

/// What the inspection of a leaf has found. The first fault ends it.
pub(crate) enum Inspection {
    /// The part that every hub sees is broken.
    InvalidEntry(String),
    /// The bundle does not reveal the record.
    Unopened,
    /// The private record is not the leaf's.
    InvalidOpening(String),
    Unreadable(Box<BundleReadError>),
    /// The record is the leaf's. An error is about its audit part or its content.
    Opened(Result<InspectedRecord, String>),
}

pub(crate) struct InspectedRecord {
    pub(super) audit: Option<AuditPart>,
    pub(super) content: Content,
}

pub(super) enum Content {
    Release(Box<ReleaseEvaluation>),
    /// `None` without the audit part.
    Slot(Option<Vec<SlotStatement>>),
    Other,
}

impl Inspection {
    /// The size of its audit part, with which its memory grows.
    pub(crate) fn audit_bytes(&self) -> usize {
        match self {
            Self::Opened(Ok(InspectedRecord { audit: Some(part), .. })) => part.audit.len(),
            _ => 0,
        }
    }
}

impl LeafInspector<'_> {
    pub(crate) fn inspect(&self, index: u64, leaf: &Leaf, item: Option<&SidecarItem>) -> Inspection {
        if let Err(fault) = self.check_public_entry(leaf, item) {
            return Inspection::InvalidEntry(fault);
        }
        let Some(opening) = item.and_then(|item| item.opening.as_ref()) else { return Inspection::Unopened };

        // A hub can reveal only its own records, and each must match the commitment in its leaf.
        if !leaf.kind.opening_is_public() {
            if !self.listed.own {
                return Inspection::InvalidOpening("unexpected private opening for another hub's log".to_owned());
            }
            if let Err(error) = opening.check(&self.consortium, &self.listed.log, leaf) {
                return Inspection::InvalidOpening(format_error(error));
            }
        }

        let index = LeafIndex(index);
        let file = if self.has_audit { self.bundle.read(&LogPaths(self.listed.log).audit(index)) } else { Ok(None) };
        match file {
            Ok(file) => Inspection::Opened(self.inspect_record(index, leaf, opening, file)),
            Err(error) => Inspection::Unreadable(Box::new(error)),
        }
    }

    /// Checks the entry as other hubs see it: with its header, and with its opening only if that is public.
    fn check_public_entry(&self, leaf: &Leaf, item: Option<&SidecarItem>) -> Result<(), String> {
        let is_public = leaf.kind.opening_is_public();
        if !is_public && !leaf.flags.header_follows && item.is_none() {
            return Ok(());
        }

        let opening = if is_public { item.and_then(|item| item.opening.clone()) } else { None };
        let entry = Entry { leaf: *leaf, header: item.and_then(|item| item.header.clone()), opening };
        entry.check(&self.consortium, &self.listed.log).map_err(format_error)?;
        Ok(())
    }

    fn inspect_record(
        &self,
        index: LeafIndex,
        leaf: &Leaf,
        opening: &Opening,
        audit_file: Option<Vec<u8>>,
    ) -> Result<InspectedRecord, String> {
        let audit = audit_file.map(|bytes| decode_audit_part(&bytes, opening)).transpose()?;
        let bytes = audit.as_ref().map(|part| part.audit.as_slice());

        let content = match RecordKind::of_share(&opening.share).filter(|kind| kind.rule(leaf.kind).is_some()) {
            Some(RecordKind::Release) => {
                let share = ReleaseShare::decode(&opening.share).map_err(format_error)?;
                let Self { owner, chain, policies, .. } = *self;
                Content::Release(Box::new(evaluate_release(index, leaf, share, bytes, owner.as_ref(), chain, policies)))
            }
            Some(RecordKind::Slot) => {
                let share = codec::decode(&opening.share, SHARE_BYTES_MAX).map_err(format_error)?;
                Content::Slot(bytes.map(|bytes| verify_statements(&share, bytes)).transpose()?)
            }
            _ => Content::Other,
        };
        Ok(InspectedRecord { audit, content })
    }
}

fn verify_statements(share: &SlotShare, audit: &[u8]) -> Result<Vec<SlotStatement>, String> {
    let part = SlotAudit::decode(audit).map_err(format_error)?;
    if part.slot(share.start).map_err(format_error)?.share(share.suite) != *share {
        return Err("the statements do not match the time slot's commitment".to_owned());
    }
    Ok(part.statements)
}
